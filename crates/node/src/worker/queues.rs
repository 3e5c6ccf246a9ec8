//! The queues of a worker's turn.

use crate::base::{Delivery, Outgoing, Owner, ReplyTo, SlabId};
use crate::partition::Blocker;
use crate::shared::Mail;
use crate::wire::calls::Calls;
use crate::wire::query::SubscriptionChange;
use crate::worker::fan_out::FanOut;
use crate::worker::observe::Observer;
use crate::worker::peer::read_leases::ForPrimaries;
use crate::worker::{Env, Flush};
use commands::acl::Refused;
use std::collections::VecDeque;
use stdx::PartitionId;

/// Work that is due in this turn or the next. Parts of a worker queue it instead of calling each other.
#[derive(Default)]
pub(crate) struct Queues {
    pub(super) flush: Vec<Flush>,
    pub(super) deliveries: VecDeque<(ReplyTo, Delivery)>,
    pub(super) to_replicate: Vec<PartitionId>,
    /// Buffer for the recipients of committed replies, reused for every link.
    pub(super) released: Vec<ReplyTo>,
    /// Connections and links with work left over from this turn, and from the previous one.
    pub(super) unfinished: Vec<Flush>,
    pub(super) overdue: Vec<Flush>,
    /// A blocked client was woken: serve it before the writer's next command.
    pub(super) has_woken: bool,
    /// Connections to process again.
    pub(super) ready: Vec<SlabId>,
    /// Messages for subscribers on this node.
    pub(super) outgoing: Vec<Outgoing>,
    /// Partitions in which locks that this worker waits for were released.
    pub(super) unlocked: Vec<PartitionId>,
    /// Deferred requests are retried before the turn ends.
    pub(super) should_retry: bool,
    /// The lock that blocked the last request tried, if any.
    pub(super) blocker: Option<Blocker>,
    /// Killed connections, whose scripts on other nodes are still to be cancelled.
    pub(super) killed: Vec<SlabId>,
    /// ACL denials in scripts, for the nodes at the other end of these links to log.
    pub(super) denials: Vec<(SlabId, Refused)>,
    /// The commands that the running script or MULTI has called.
    pub(super) calls: Calls,
    pub(super) observer: Observer,
    /// Requests for read leases, and reads that replicas have answered.
    pub(super) for_primaries: ForPrimaries,
    /// Requests to many nodes that are to be started.
    pub(super) fan_outs: Vec<FanOut>,
    /// Those that have no part left to wait for.
    pub(super) ended_fan_outs: Vec<SlabId>,
    /// Subscriptions that have begun or ended.
    pub(super) subscription_changes: Vec<SubscriptionChange>,
}

impl Queues {
    /// Tells workers that locks which they wait for were released.
    pub(crate) fn wake_workers(&mut self, env: &Env, mut workers: Vec<(u16, PartitionId)>) {
        workers.sort_unstable();
        workers.dedup();
        for (worker, partition) in workers {
            match usize::from(worker) {
                worker if worker == env.index => self.unlocked.push(partition),
                worker => env.shared.post(worker, Mail::Unlocked(partition)),
            }
        }
    }

    /// Logs a script's ACL denial on the node that its client is connected to.
    #[cold]
    pub(super) fn note_denial(&mut self, env: &Env, reply_to: ReplyTo, refused: Refused) {
        match reply_to.owner {
            Owner::Link(link) => self.denials.push((link, refused)),
            _ => env.refused(refused),
        }
    }
}
