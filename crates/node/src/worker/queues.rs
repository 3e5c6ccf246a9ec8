//! The queues of a worker's turn.

use crate::base::{Delivery, IdHasher, Owner, ReplyTo, SlabId};
use crate::execute::{NodeHost, ReplyRoom};
use crate::observation::wire::calls::Calls;
use crate::observation::worker::Observer;
use crate::partition::{Blocker, State};
use crate::shared::Mail;
use crate::shared::message_queue::MessageQueue;
use crate::wire::Request;
use crate::wire::query::SubscriptionChange;
use crate::wire::replica_reads::Ask;
use crate::worker::env::Env;
use crate::worker::fan_out::FanOut;
use crate::worker::request::log_denial;
use commands::acl::Refused;
use std::collections::{HashMap, VecDeque};
use std::hash::BuildHasherDefault;
use stdx::{NodeId, PartitionId};

/// Work that is due in this turn or the next. Parts of a worker queue it instead of calling each other.
#[derive(Default)]
pub(crate) struct Queues {
    pub(crate) searches: crate::search::worker::Searches,
    pub(super) flush: Vec<Flush>,
    /// The size of the values that outputs may still refer to until then.
    pub(super) shared_bytes_left: usize,
    pub(crate) deliveries: VecDeque<(ReplyTo, Delivery)>,
    pub(crate) to_replicate: Vec<PartitionId>,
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
    pub(crate) outgoing: MessageQueue,
    /// Partitions in which locks that this worker waits for were released.
    pub(super) unlocked: Vec<PartitionId>,
    /// Deferred requests are retried before the turn ends.
    pub(crate) should_retry: bool,
    /// The lock that blocked the last request tried, if any.
    pub(super) blocker: Option<Blocker>,
    /// Set while a deferred read runs.
    pub(super) reply_room: ReplyRoom,
    /// Set while a forwarded request runs. Whatever takes it sees to its completion record.
    pub(super) request_id: Option<crate::base::RequestId>,
    /// Killed connections, whose scripts on other nodes are still to be cancelled.
    pub(super) killed: Vec<SlabId>,
    /// ACL denials in scripts, for the nodes at the other end of these links to log.
    pub(super) denials: Vec<(SlabId, Refused)>,
    /// The commands that the running script or MULTI has called.
    pub(crate) calls: Calls,
    pub(crate) observer: Observer,
    /// Requests for read leases, and reads that replicas have answered.
    pub(super) for_primaries: ForPrimaries,
    /// Requests to many nodes that are to be started.
    pub(crate) fan_outs: Vec<FanOut>,
    /// Those that have no part left to wait for.
    pub(super) ended_fan_outs: Vec<SlabId>,
    /// Subscriptions that have begun or ended.
    pub(super) subscription_changes: Vec<SubscriptionChange>,
    pub(super) invalidations: CollectedInvalidations,
}

/// Consecutive TAG.INVALIDATEs of the connection that is being served.
#[derive(Default)]
pub(crate) struct CollectedInvalidations {
    /// The first, with the tags of all.
    pub(crate) request: Option<Request>,
    pub(crate) clients: Vec<ReplyTo>,
}

impl CollectedInvalidations {
    /// Most tags before the last command, and in it.
    pub(crate) const TAGS_MAX: usize = effect::TAGS_MAX / 8;

    pub(crate) fn has_room(&self) -> bool {
        self.request.as_ref().is_none_or(|it| (it.argv.count as usize) < Self::TAGS_MAX)
    }
}

/// Something a driver has to write out or close.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Flush {
    /// A client connection.
    Connection(SlabId),
    /// A link.
    Link(SlabId),
}

/// What a worker has yet to tell each primary.
pub(crate) type ForPrimaries = HashMap<NodeId, ForPrimary, BuildHasherDefault<IdHasher>>;

/// What it has yet to tell one.
#[derive(Default)]
pub(crate) struct ForPrimary {
    pub(crate) asks: Vec<Ask>,
    /// Encoded [`Read`]s.
    pub(crate) reads: Vec<u8>,
}

impl Queues {
    /// Tells workers that locks which they wait for were released.
    pub(crate) fn wake_workers(&mut self, env: &Env, mut workers: Vec<(u16, PartitionId)>) {
        workers.sort_unstable();
        workers.dedup();
        for (worker, partition) in workers {
            match usize::from(worker) {
                worker if worker == env.index => self.unlocked.push(partition),
                worker => env.node.post(worker, Mail::Unlocked(partition)),
            }
        }
    }

    /// Logs a script's ACL denial on the node that its client is connected to.
    #[cold]
    pub(crate) fn note_denial(&mut self, env: &Env, reply_to: ReplyTo, refused: Refused) {
        match reply_to.owner {
            Owner::Link(link) => self.denials.push((link, refused)),
            _ => log_denial(env, refused),
        }
    }

    pub(crate) fn host<'a>(&'a mut self, env: &'a Env, connection: Option<SlabId>) -> NodeHost<'a> {
        self.host_answering(env, connection, None)
    }

    /// Like `host`, for a command that may be answered later.
    pub(crate) fn host_answering<'a>(
        &'a mut self,
        env: &'a Env,
        connection: Option<SlabId>,
        later: Option<(ReplyTo, protocol::Version)>,
    ) -> NodeHost<'a> {
        let worker = env.worker();
        let later = later.map(|(reply_to, version)| (&env.shared, reply_to, version));
        NodeHost {
            connection,
            later,
            is_shard: env.is_shard_for(connection),
            subscription_changes: Some(&mut self.subscription_changes),
            ..NodeHost::new(&env.shared, worker, &mut self.outgoing.messages, env.now)
        }
    }

    /// Schedules the remaining input of a connection or link for the next turn, which starts at once.
    pub(crate) fn go_on_next_turn(&mut self, place: Flush) {
        if !self.unfinished.contains(&place) {
            self.unfinished.push(place);
        }
    }

    /// Runs `body`, and has any record that it logs sent to the replicas when the turn ends.
    pub(crate) fn replicating<T>(
        &mut self,
        id: PartitionId,
        state: &mut State,
        body: impl FnOnce(&mut State) -> T,
    ) -> T {
        let before = state.last();
        let result = body(state);
        if state.last() != before && !std::mem::replace(&mut state.is_replication_queued, true) {
            self.to_replicate.push(id);
        }
        result
    }
}
