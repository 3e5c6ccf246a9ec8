//! The clients that wait in blocking commands. `route::blocking` takes them through their steps.

pub(crate) mod lookups;
pub(crate) mod poll;

use self::lookups::Lookup;
use self::poll::Polls;
use crate::base::{Delivery, Owner, ReplyTo, Slab, SlabId, wakes};
use crate::shared::Routing;
use crate::wire::frame::Argv;
use crate::wire::{Request, Scope};
use crate::worker::env::Env;
use crate::worker::queues::Queues;
use crate::worker::request::Routes;
use commands::table::Blocking;
use commands::{Args, Command};
use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap, HashMap, HashSet};
use stdx::{Mono, NodeId};

/// Up to this many timeout entries are kept without pruning those of answered commands.
const DEADLINES_MIN: usize = 1_024;

/// A client in a blocking command.
pub(crate) struct Blocked {
    pub(crate) command: &'static Command,
    pub(crate) blocking: &'static Blocking,
    pub(crate) request: Request,
    pub(crate) reply_to: ReplyTo,
    /// When the command times out, if ever.
    pub(crate) until: Option<Mono>,
    /// When it blocked, which is its position in every wait queue.
    pub(crate) since: u64,

    /// Number of the current or last attempt; deliveries for any other are stale.
    pub(crate) round: u64,
    /// The round in which it was last queued. Wake-ups carry that number.
    pub(crate) await_round: u64,
    pub(crate) polls: Polls,
    /// Whether its last request was an attempt on all its keys.
    pub(crate) has_tried_all: bool,
    /// Where it is queued.
    pub(crate) awaits: Vec<Await>,
    /// Lookups needed before the first attempt, last key first.
    pub(crate) lookups: Vec<Lookup>,
    /// Results of those lookups, by key position.
    pub(crate) answers: Vec<(usize, Vec<u8>)>,
    pub(crate) state: State,
    /// Set when the wait is to end as soon as no attempt is in flight.
    pub(crate) end: Option<End>,
}

impl Blocked {
    /// Whether its timeout has passed.
    pub(crate) fn is_over(&self, now: Mono) -> bool {
        self.until.is_some_and(|until| until <= now)
    }

    /// Whether it pushes what it pops to another key.
    pub(crate) fn moves(&self) -> bool {
        self.blocking.takes.is_some() && self.blocking.on_some.is_none()
    }

    /// Whether it uses several partitions. A first pop at one primary does not count: a poll would only delay it.
    pub(crate) fn needs_transaction(&self, routing: &Routing) -> bool {
        if !self.moves() {
            let shares = self.shares(routing);
            return shares.len() > 1
                || self.request.scope == Scope::Reattempt && shares.iter().any(|it| it.routes.len() > 1);
        }
        let argv: Vec<&[u8]> = self.request.argv.iter().collect();
        let partitions = routing.partitions_named(self.request.db, self.command, Args::new(&argv));
        partitions.first() != partitions.last() && !stdx::planted("lock-for-idle-movers")
    }

    /// Its command on the keys with these numbers.
    pub(crate) fn on_keys(&self, keys: impl Iterator<Item = usize>, scope: Scope) -> Request {
        let Some(on_some) = self.blocking.on_some else { return Request { scope, ..self.request.clone() } };
        let argv: Vec<&[u8]> = self.request.argv.iter().collect();
        let all: Vec<usize> = self.command.key_positions(Args::new(&argv)).collect();
        let own = on_some(Args::new(&argv), &keys.map(|at| all[at]).collect::<Vec<_>>());
        let argv = Argv::copy_of(&own.iter().map(Vec::as_slice).collect::<Vec<_>>());
        let Request { db, version, touch, .. } = self.request;
        Request { db, version, touch, ..Request::internal(scope, argv) }
    }

    /// Its awaited keys by primary, this node first.
    pub(crate) fn shares(&self, routing: &Routing) -> Vec<Share> {
        let argv: Vec<&[u8]> = self.request.argv.iter().collect();
        let mut shares: Vec<Share> = Vec::new();
        for (number, at) in self.command.awaited().key_positions(Args::new(&argv)).enumerate() {
            let partition = routing.layout().partition_of(self.request.db, argv[at]);
            let primary = routing.primary(partition);
            let at = shares.iter().position(|share| share.primary == primary).unwrap_or_else(|| {
                shares.push(Share { primary, keys: Vec::new(), routes: Routes::new() });
                shares.len() - 1
            });
            shares[at].keys.push(number);
            shares[at].routes.push(routing.route(partition));
        }
        for share in &mut shares {
            share.routes.sort_unstable_by_key(|route| route.partition);
            share.routes.dedup();
        }
        shares.sort_by_key(|share| share.primary != Some(routing.me));
        shares
    }
}

/// The keys of a blocked client that have one primary, by their numbers in its command.
pub(crate) struct Share {
    pub(crate) primary: Option<NodeId>,
    pub(crate) keys: Vec<usize>,
    pub(crate) routes: Routes,
}

pub(crate) enum State {
    /// The lookups before the first attempt are running, one at a time.
    LookingUp,
    Polling,
    Attempting,
    /// The result waits for `gates` commits.
    Gated {
        reply: Vec<u8>,
        gates: u32,
        by: By,
    },
    /// Waiting for data.
    Awaiting,
}

/// A part of the command that is queued at its primary.
pub(crate) struct Await {
    pub(crate) request: Request,
    pub(crate) routes: Routes,
    pub(crate) reply_to: ReplyTo,
    /// The link and the id of the request, if the primary is another node.
    pub(crate) sent: Option<(SlabId, SlabId)>,
}

/// What produced a result: an attempt, or a lookup of [`State::LookingUp`].
pub(crate) enum By {
    Attempt,
    Lookup,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum End {
    Nothing,
    Error,
}

/// Blocking commands that wait for data.
#[derive(Default)]
pub(crate) struct BlockedCommands {
    /// Blocked clients, with indexes by timeout and by connection.
    pub(crate) blocked: Slab<Blocked>,
    pub(crate) deadlines: BinaryHeap<Reverse<(Mono, u32, u32)>>,
    pub(crate) by_connection: HashMap<SlabId, SlabId>,
    /// The clients that have begun an attempt on several keys after a poll, each with the round of that.
    pub(crate) attempts: Vec<(SlabId, u64)>,
    /// The [movers](crate::shared::movers) that were announced, some of which may have ended, and their buckets.
    pub(crate) movers: HashSet<SlabId>,
    pub(crate) mover_buckets: BTreeSet<u16>,
    /// Blocked clients to retry soon, each with its time.
    retries: Vec<(Mono, ReplyTo)>,
    last_since: u64,
}

impl BlockedCommands {
    /// The [`Blocked::since`] of a new client: later than that of the one before, even by a coarse clock.
    pub(crate) fn next_since(&mut self, env: &Env) -> u64 {
        self.last_since =
            env.shared.wall_origin.wrapping_add(env.node.clock.mono().0).max(self.last_since + 1);
        self.last_since
    }

    /// Prunes the timeout entries of answered commands once they are the majority.
    pub(crate) fn forget_answered(&mut self) {
        if self.deadlines.len() > DEADLINES_MIN.max(self.blocked.len() * 2) {
            let mut deadlines = std::mem::take(&mut self.deadlines).into_vec();
            deadlines.retain(|Reverse((_, index, generation))| {
                self.blocked.get(SlabId { index: *index, generation: *generation }).is_some()
            });
            self.deadlines = deadlines.into();
        }
    }

    /// Whether no data has been popped for a blocked client, and no attempt is in flight that could pop any.
    pub(crate) fn has_nothing(&self, conn_id: SlabId) -> bool {
        let Some(key) = self.by_connection.get(&conn_id) else { return false };
        self.blocked.get(*key).is_none_or(|blocked| matches!(blocked.state, State::Awaiting))
    }

    /// Schedules a retry: the map, a lease or a link is about to change.
    pub(crate) fn wake_later(&mut self, reply_to: ReplyTo, at: Mono) {
        self.retries.push((at, reply_to));
    }

    /// How many of [`BlockedCommands::attempts`] are under way.
    pub(crate) fn count_attempts(&mut self) -> usize {
        self.attempts.retain(|(key, round)| self.blocked.get(*key).is_some_and(|it| it.round == *round));
        self.attempts.len()
    }

    /// Runs the scheduled retries.
    pub(crate) fn retry_blocked(&mut self, queues: &mut Queues, now: Mono) {
        for (_, reply_to) in self.retries.extract_if(.., |(at, _)| *at <= now) {
            queues.deliveries.push_back((reply_to, Delivery::Bytes(Vec::new())));
        }
    }

    /// Whether a connection is in a blocking command.
    pub(crate) fn has(&self, conn_id: SlabId) -> bool {
        self.by_connection.contains_key(&conn_id)
    }

    /// Whether any of them writes when it is served.
    pub(crate) fn has_writes(&self) -> bool {
        let mut all = self.blocked.keys().into_iter().filter_map(|key| self.blocked.get(key));
        all.any(|it| it.command.flags.has(commands::Flags::WRITE))
    }

    pub(crate) fn has_retries(&self) -> bool {
        !self.retries.is_empty()
    }

    /// The earlier of `next` and the first timeout.
    pub(crate) fn next_tick(&self, next: Mono) -> Mono {
        self.deadlines.peek().map_or(next, |Reverse((until, ..))| next.min(*until))
    }

    /// Holds an attempt's result until the writes it saw have committed.
    pub(crate) fn gate_blocked(
        &mut self,
        env: &Env,
        queues: &mut Queues,
        key: SlabId,
        reply: Vec<u8>,
        gates: u32,
    ) {
        let is_last =
            self.blocked.get(key).is_some_and(|blocked| blocked.request.scope == Scope::LastAttempt);
        if reply.is_empty() && !is_last {
            // An empty result is not sent to the client yet, so it need not wait.
            let round = self.blocked.get(key).map_or(0, |blocked| blocked.round);
            let reply_to = env.reply_to(Owner::Blocked(key), round);
            return queues.deliveries.push_back(wakes(crate::base::Wake::Waiter(reply_to)));
        }
        if let Some(blocked) = self.blocked.get_mut(key) {
            let by = match &mut blocked.state {
                State::LookingUp => By::Lookup,
                State::Attempting => By::Attempt,
                _ => return,
            };
            blocked.state = State::Gated { reply, gates, by };
        }
    }

    /// The final recipient of the reply, if `reply_to` is an attempt of a blocking command.
    pub(crate) fn client_of(&self, reply_to: ReplyTo) -> ReplyTo {
        let Owner::Blocked(key) = reply_to.owner else { return reply_to };
        self.blocked.get(key).map_or(reply_to, |blocked| blocked.reply_to)
    }
}
