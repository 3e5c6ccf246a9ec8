//! A lost read cannot be sent again once a later write of its pipeline may have run.
//!
//! So it is repeated ahead of that write, with an id. The primary records the reply, and replicates that record
//! with the write. Reads that no write follows cost the primary nothing, and no write has to wait.

use commands::Run;
use stdx::planted;

use crate::base::SlabId;
use crate::wire::{Request, Scope};
use crate::worker::peer::Forward;
use crate::worker::peer::request_ids::{Read, Tracking};
use crate::worker::send::Sender;

impl Sender<'_> {
    /// To be called before the forward `key` of a connection goes on its link.
    pub(super) fn order_with_reads(&mut self, conn_id: SlabId, key: SlabId, tag: u64) {
        if self.env.routing.has_zone() {
            self.recall_nearby_reads(conn_id, key);
        }
        let Some(forward) = self.peers.forwards.get(key) else { return };
        let Some(request) = forward.message.as_command() else { return };
        let reads = self.peers.ids.reads_of(conn_id, &self.peers.forwards);
        if forward.tracking == Tracking::Read {
            return reads.extend(forward.routes.iter().map(|it| Read {
                forward: key,
                partition: it.partition,
                hash: None,
                is_nearby: request.scope == Scope::Replica,
            }));
        }
        if reads.is_empty() || forward.tracking == Tracking::None || planted("repeat-an-overtaken-read") {
            return;
        }
        let is_anywhere = request.scope == Scope::Multi
            || request.command().is_some_and(|it| matches!(it.run, Run::Script(_)));
        let mut overtaken = Vec::new();
        reads.retain(|read| {
            let is_overtaken = is_anywhere || forward.routes.iter().any(|it| it.partition == read.partition);
            overtaken.extend(is_overtaken.then_some(read.forward));
            !is_overtaken
        });
        for read in overtaken {
            self.repeat_read(read, tag);
        }
    }

    /// Sends the reads of its partitions that are at nearby replicas to its primary, ahead of the forward `key`.
    fn recall_nearby_reads(&mut self, conn_id: SlabId, key: SlabId) -> Option<()> {
        let later = self
            .peers
            .forwards
            .get(key)
            .filter(|it| !it.is_nearby() && !planted("overtake-a-nearby-read"))?;
        let (link, routes) = (later.link, later.routes.clone());
        for read in self.peers.take_nearby_reads(conn_id, &routes).into_iter().map(Forward::for_primary) {
            self.forward(link, read.routes, read.message, read.reply_to, read.deadline);
        }
        Some(())
    }

    fn repeat_read(&mut self, key: SlabId, tag: u64) -> Option<()> {
        let read = self.peers.forwards.get_mut(key).filter(|it| it.tracking == Tracking::Read)?;
        read.tracking = self.peers.ids.begin(self.env.now);
        let repetition = Forward {
            message: Request { touch: false, ..read.message.as_command()?.clone() }.into(),
            routes: read.routes.clone(),
            reply_to: self.env.discarded_reply(),
            part_of: None,
            batch: None,
            tracking: Tracking::Repetition(self.peers.ids.id_of(read.tracking)?.sequence),
            ..*read
        };
        let link = repetition.link;
        let key = self.peers.add_forward(repetition);
        self.peers.send_request(self.env, key, tag);
        self.peers.queue_link_flush(self.queues, link);
        Some(())
    }
}
