//! The clock and the reports of [cuts](crate::cuts), on links.

use crate::base::SlabId;
use crate::cuts::wire::Message;
use crate::wire::frame::Malformed;
use crate::worker::env::Env;
use crate::worker::peer::PeerLinks;
use crate::worker::peer::links::{Link, LinkPeer};
use crate::worker::queues::Queues;

impl Link {
    /// Before a message that the receiver may act on: what it then logs must not get an earlier cut.
    #[inline(always)]
    pub(crate) fn tell_cut(&mut self, env: &Env) {
        let cut = env.memory.usage.data.clock.get();
        if cut != self.told_cut {
            self.told_cut = cut;
            Message::Clock(cut).encode(&mut self.output);
        }
    }
}

impl PeerLinks {
    pub(crate) fn take_cuts(
        &mut self,
        env: &Env,
        link_id: SlabId,
        peer: LinkPeer,
        message: Result<Message, Malformed>,
    ) {
        match message {
            Ok(Message::Clock(cut)) => env.shared.cuts.observe(cut),
            Ok(Message::Report(report)) => env.shared.cuts.take_report(peer.node, report, env.now),
            Err(Malformed) => self.refuse(link_id, peer),
        }
    }

    pub(crate) fn report_cuts(&mut self, env: &Env, queues: &mut Queues) {
        let follows = env.node.is_standby() && env.shared.sites.runs_site_tasks();
        let Some(report) = env.shared.cuts.close(follows, env.now) else { return };
        for node in env.routing.map.members.keys() {
            if let Some(key) = self.link_to(*node)
                && let Some(link) = self.link_mut(key)
            {
                link.tell_cut(env);
                Message::Report(report).encode(&mut link.output);
                self.queue_link_flush(queues, key);
            }
        }
    }
}
