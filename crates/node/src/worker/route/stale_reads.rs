//! Reads without a quorum, for those who have asked for them (`cluster-on-quorum-loss stale-reads`): from whatever copy there is.
//!
//! Only once the control plane has given the lease up for lost, so that an ordinary fail-over never shows old data. A read is
//! answered from this node's own copies, or by another node that has a copy of all its keys. Nobody confirms it, so it may miss
//! writes that were acknowledged elsewhere, and show some that never were.
//!
//! Left out are scripts, transactions, what waits for data, and commands over all keys: of those a part would look like the whole.

use super::dispatch::{Meta, Outcome, Routes};
use crate::base::errors::CLUSTER_DOWN;
use crate::base::reply_to::ReplyTo;
use crate::base::slab::SlabId;
use crate::base::stats::Counter;
use crate::wire::frame::{Request, Scope};
use crate::worker::Worker;
use crate::worker::peer::rows::find;
use commands::{Args, Command, Run};
use protocol::Reply;
use smallvec::SmallVec;
use stdx::{NodeId, PartitionId};

/// Whether it does nothing but read the keys that it names.
pub(crate) fn only_reads(command: &Command) -> bool {
    matches!(command.run, Run::Read(_) | Run::Fanout { local: Run::Read(_), .. }) && !command.derives_keys()
}

impl Worker {
    /// Answers a read from copies if nothing better is to be had and that is wanted; `None` if not, or if there are none.
    pub(crate) fn attempt_copies(
        &mut self,
        command: &'static Command,
        args: Args<'_>,
        meta: &Meta<'_>,
        reply_to: ReplyTo,
        out: &mut Vec<u8>,
    ) -> Option<Outcome> {
        let is_wanted = self.limits.stale_reads && meta.scope == Scope::Keys;
        if !is_wanted || !only_reads(command) {
            return None;
        }
        let partitions = self.partitions_of(command, args, meta)?;
        if self.read_copies(command, args, meta, &partitions, reply_to, out) {
            self.stat(Counter::StaleReads, 1);
            return Some(Outcome::Ready);
        }
        let link = self.link_to_copies(&partitions)?;
        let request = Request { scope: Scope::Copy, ..meta.request(args) };
        self.forward(link, Routes::new(), request, reply_to, meta.deadline);
        Some(Outcome::Elsewhere)
    }

    /// Answers a read that another node could not answer from its own copies.
    pub(crate) fn answer_from_copies(
        &mut self,
        command: &'static Command,
        args: Args<'_>,
        meta: &Meta<'_>,
        reply_to: ReplyTo,
        out: &mut Vec<u8>,
    ) {
        let keys = Meta { scope: Scope::Keys, ..*meta };
        let partitions = self.partitions_of(command, args, &keys).unwrap_or_default();
        let is_read = only_reads(command) && !partitions.is_empty();
        if is_read && self.read_copies(command, args, meta, &partitions, reply_to, out) {
            self.stat(Counter::StaleReads, 1);
        } else {
            out.extend_from_slice(CLUSTER_DOWN);
        }
    }

    /// Answers a read from this node's copies; false if it does not have them all.
    pub(crate) fn read_copies(
        &mut self,
        command: &'static Command,
        args: Args<'_>,
        meta: &Meta<'_>,
        partitions: &[PartitionId],
        reply_to: ReplyTo,
        out: &mut Vec<u8>,
    ) -> bool {
        let routes: Routes = partitions.iter().map(|id| self.routing.route(*id)).collect();
        self.executor(meta, reply_to, |executor| {
            executor.copies(command, args, &routes, &mut Reply::new(out, meta.version))
        })
    }

    /// The link to a node that has copies of all these partitions, as the last map says.
    fn link_to_copies(&self, partitions: &[PartitionId]) -> Option<SlabId> {
        let in_sync =
            |id: &PartitionId| self.routing.map.assignment(*id).map(|deferred| &deferred.in_sync[..]);
        let has_all = |node: &&NodeId| {
            partitions.iter().all(|id| in_sync(id).is_some_and(|in_sync| in_sync.contains(node)))
        };
        in_sync(partitions.first()?)?.iter().filter(has_all).find_map(|node| self.link_to(*node))
    }

    /// Whether a request that nobody could run is to be given up at once: without a quorum nobody will, but for reads of copies.
    pub(crate) fn is_hopeless(&self, request: &Request) -> bool {
        if !self.shared.is_cut_off() {
            return false;
        }
        let words: SmallVec<[&[u8]; 16]> = request.words.iter().collect();
        let is_read = find(request.scope, Args::new(&words)).is_some_and(only_reads);
        !(is_read && self.limits.stale_reads)
    }
}
