//! Transactions whose keys have different primaries, and scripts that need such keys ([`super::wide_script`]).
//!
//! One step under the locks of all partitions, as in [`super::transaction`], is not to be had there. So the node that was
//! asked first has the partitions reserved, by one primary after the other in the order of their ids, which keeps two
//! transactions from waiting for each other. Watched keys are compared as their partitions are reserved. Then the commands
//! run, each as it would alone, and whatever others want of these partitions is held until they are released: nobody sees a
//! part of the transaction. Until all are reserved nothing has happened, and a map that changes only makes it begin anew.
//!
//! There is no way back from a failure in the middle: where a primary fails, some commands are done and others are not, and the client is told
//! `INDOUBT`. If it is the node that was asked, its reservations end by themselves.

mod line;

pub(super) use self::line::Line;
use super::dispatch::{CROSS_SLOT, Meta, Outcome, Routes};
use super::each::can_try_each;
use super::gather::{Gathering, Kind};
use super::transaction::wire::{WireCommand, WirePlan, decode_transaction, encode_token, token_from};
use super::{IN_DOUBT, OUT_OF_MEMORY, TRY_AGAIN, Worker, is_refusal};
use crate::execute::{Executor, Refusal};
use crate::frame::{Request, Route, Scope, Status, Words};
use crate::partition::{Door, WatchToken};
use crate::routing::Destination;
use crate::target::{Delivery, Key, Owner, Target};
use commands::transaction::EXEC_REFUSED;
use commands::{Args, Command, Run};
use protocol::{Reply, Version};
use smallvec::SmallVec;
use std::collections::{BTreeMap, VecDeque};
use std::num::NonZeroU64;
use std::sync::atomic::Ordering;
use stdx::{Mono, NodeId, PartitionId};

/// The reply of [`Scope::Reserve`].
const RESERVED: &[u8] = b"+OK\r\n";
/// The same of a primary that has no room for more data.
const RESERVED_FULL: &[u8] = b"+FULL\r\n";
/// Its reply when a watched key has changed.
const CHANGED: &[u8] = b"+CHANGED\r\n";

/// A transaction under way.
pub(super) struct ReservePlan {
    /// As [`Scope::Transaction`] has it.
    request: Request,
    deadline: Mono,
    pass: NonZeroU64,
    /// By primary, in the order of their ids.
    shares: Vec<Share>,
    /// How many of them are reserved, or have been asked to be.
    asked: usize,
    /// Whether one of their primaries was out of memory.
    pub(super) is_full: bool,
    /// Commands that have not been started; `None` until all is reserved.
    left: Option<VecDeque<Request>>,
    /// The replies of the others, in order.
    replies: Vec<Vec<u8>>,
}

/// What is to be reserved at one primary.
struct Share {
    node: NodeId,
    partitions: Vec<PartitionId>,
    /// The version of the map by which the partitions were divided, [`Reservation::is_whole`], and watched keys, each behind its database and token.
    words: Words,
}

/// Partitions that this worker has reserved.
pub(super) struct Reservation {
    partitions: SmallVec<[PartitionId; 8]>,
    /// The connection of whoever reserved them.
    owner: Owner,
    until: Mono,
    /// For a transaction or a script: whether there is room for it is decided before it begins, and none of its commands is refused.
    pub(super) is_whole: bool,
}

impl ReservePlan {
    /// Whether it is a transaction with a command that is refused while memory is full.
    fn needs_room(&self) -> bool {
        let words: SmallVec<[&[u8]; 16]> = self.request.words.iter().collect();
        self.request.scope == Scope::Transaction
            && decode_transaction(Args::new(&words)).is_some_and(|plan| plan.needs_room())
    }

    /// The commands, as requests that may run on the reserved partitions.
    fn commands(&self) -> VecDeque<Request> {
        let words: SmallVec<[&[u8]; 16]> = self.request.words.iter().collect();
        let Request { scope, db, .. } = self.request;
        // Without keys, as when their number is wrong, any partition will do that is reserved; those on all are routed by
        // themselves.
        let any = self.shares.iter().find_map(|share| share.partitions.first());
        let request = |queued: &WireCommand<'_>| {
            let WireCommand { db, has_caller, words, .. } = queued;
            let command = find(words);
            let is_routed =
                command.run.is_everywhere() || command.key_positions(Args::new(words)).next().is_some();
            Request {
                scope: match scope {
                    Scope::Attempt | Scope::Reattempt => scope,
                    _ if *has_caller => Scope::Limited,
                    _ => Scope::Keys,
                },
                db: *db,
                partitions: any.filter(|_| !is_routed).copied().into_iter().collect(),
                pass: Some(self.pass),
                words: Words::copy_of(words),
                ..self.request
            }
        };
        let transaction = transaction_of(scope, db, Args::new(&words));
        let commands = transaction.iter().flat_map(|transaction| &transaction.commands);
        commands.map(request).collect()
    }
}

impl Worker {
    /// Runs a transaction, or a single script, on partitions of several primaries. `None` if it cannot run now.
    pub(super) fn attempt_reserved(
        &mut self,
        args: Args<'_>,
        meta: &Meta<'_>,
        target: Target,
        out: &mut Vec<u8>,
    ) -> Option<Outcome> {
        let Some(plan) = transaction_of(meta.scope, meta.db, args) else {
            Reply::new(out, meta.version).error("ERR malformed transaction");
            return Some(Outcome::Ready);
        };
        let found = || plan.commands.iter().map(|command| (find(command.words), Args::new(command.words)));
        if !found().all(|(command, args)| !self.is_split(command, args) || can_span(command)) {
            Reply::new(out, meta.version).error(CROSS_SLOT);
            return Some(Outcome::Ready);
        }
        // A script may ask for any key, and so may SORT.
        let wants_all =
            found().any(|(command, _)| matches!(command.run, Run::Script(_)) || command.derives_keys());
        let all = (0..self.routing.partitions()).map(PartitionId);
        let partitions: Vec<PartitionId> = if wants_all { all.collect() } else { meta.partitions.to_vec() };
        let mut shares: BTreeMap<NodeId, Share> = BTreeMap::new();
        let version = self.routing.version().0.to_le_bytes();
        let is_whole = [u8::from(meta.scope == Scope::Transaction || plan.has_scripts())];
        for partition in partitions {
            let node = self.routing.primary(partition)?;
            let new =
                || Share { node, partitions: Vec::new(), words: Words::copy_of(&[&version, &is_whole]) };
            shares.entry(node).or_insert_with(new).partitions.push(partition);
        }
        for (db, key, token) in &plan.watches {
            let node = self.routing.primary(PartitionId::of_key(key, self.routing.partitions()))?;
            let words = &mut shares.get_mut(&node)?.words;
            words.push(&[&[*db][..], &encode_token(token)].concat());
            words.push(key);
        }
        let plan = ReservePlan {
            request: meta.request(args),
            deadline: meta.deadline,
            pass: NonZeroU64::new(self.random.next_u64()).unwrap_or(NonZeroU64::MIN),
            shares: shares.into_values().collect(),
            asked: 0,
            is_full: false,
            left: None,
            replies: Vec::new(),
        };
        self.line.join(plan, target, self.routing.partitions());
        self.begin_waiting();
        // What follows on the connection must find what the transaction does.
        Some(Outcome::Held)
    }

    /// Whether the keys of a command have different primaries.
    pub(super) fn is_split(&self, command: &Command, args: Args<'_>) -> bool {
        let count = self.routing.partitions();
        let keys = command.key_positions(args).filter_map(|at| args.get(at));
        let partitions: SmallVec<[PartitionId; 4]> =
            keys.map(|key| PartitionId::of_key(key, count)).collect();
        self.routing.destination(&partitions) == Destination::Split
    }

    /// Whether the map has changed since partitions were divided among primaries. In another order two transactions might wait
    /// for each other.
    pub(super) fn is_outdated(&self, args: Args<'_>) -> bool {
        args.name() != self.routing.version().0.to_le_bytes()
    }

    /// Begins the transactions whose turn it is.
    fn begin_waiting(&mut self) {
        while let Some((plan, target)) = self.line.begin() {
            if self.now < plan.deadline {
                self.reserve_next(plan, target);
            } else {
                self.line.end(&plan);
                self.deliveries.push_back((target, Delivery::Bytes(TRY_AGAIN.to_vec())));
            }
        }
    }

    fn reserve_next(&mut self, mut plan: ReservePlan, target: Target) {
        let (version, deadline) = (plan.request.version, plan.deadline);
        let Some(share) = plan.shares.get(plan.asked) else {
            // How long it has waited does not count: it would be given up in the middle.
            (plan.left, plan.deadline) = (Some(plan.commands()), self.deadline());
            return self.run_reserved(plan, target);
        };
        let request = Request {
            scope: Scope::Reserve,
            partitions: share.partitions.clone(),
            pass: Some(plan.pass),
            words: share.words.clone(),
            ..plan.request
        };
        plan.asked += 1;
        let command = commands::table::lookup(b"watch").expect("WATCH is in the table");
        let key = self.gatherings.insert(Gathering::new(target, version, Kind::Reserve(Box::new(plan)), 1));
        self.start_part(key, 0, command, request, deadline);
    }

    /// All partitions are reserved: the next commands run. Those that take several steps run alone.
    fn run_reserved(&mut self, mut plan: ReservePlan, target: Target) {
        let (version, deadline) = (plan.request.version, plan.deadline);
        let takes_steps = |worker: &Worker, request: &Request| {
            let words: SmallVec<[&[u8]; 16]> = request.words.iter().collect();
            let (command, args) = (find(&words), Args::new(&words));
            match command.run {
                Run::Script(_) | Run::Partitions { .. } | Run::Scan => true,
                Run::Fanout { .. } => false,
                _ => command.derives_keys() || worker.is_split(command, args),
            }
        };
        let left = plan.left.get_or_insert_default();
        let at_once = left.iter().take_while(|request| !takes_steps(self, request)).count();
        let batch: Vec<Request> = left.drain(..at_once.max(1).min(left.len())).collect();
        if batch.is_empty() {
            self.release(&plan);
            let reply = match plan.request.scope {
                Scope::Transaction => together(&plan.replies, version),
                _ => plan.replies.swap_remove(0),
            };
            return self.deliveries.push_back((target, Delivery::Bytes(reply)));
        }
        let kind = Kind::Reserve(Box::new(plan));
        let key = self.gatherings.insert(Gathering::new(target, version, kind, batch.len()));
        for (part, request) in batch.into_iter().enumerate() {
            let words: SmallVec<[&[u8]; 16]> = request.words.iter().collect();
            let command = find(&words);
            drop(words);
            self.start_part(key, part, command, request, deadline);
        }
    }

    /// A primary has answered, or some commands have.
    pub(super) fn go_on_reserved(&mut self, mut plan: ReservePlan, target: Target, parts: Vec<Vec<u8>>) {
        if plan.left.is_some() {
            plan.replies.extend(parts);
            return self.run_reserved(plan, target);
        }
        let is_full = parts[0] == RESERVED_FULL;
        plan.is_full |= is_full;
        let is_granted = parts[0] == RESERVED || (is_full && !plan.needs_room());
        // What its client sent before may have been given back meanwhile, and comes first.
        if is_granted && !self.is_behind_held(target) {
            return self.reserve_next(plan, target);
        }
        self.release(&plan);
        let ReservePlan { request, deadline, .. } = plan;
        let mut bytes = Vec::new();
        if parts[0] == CHANGED {
            Reply::new(&mut bytes, request.version).null_array();
        } else if is_full && !is_granted {
            Reply::new(&mut bytes, request.version).error(&format!("{EXEC_REFUSED}{OUT_OF_MEMORY}"));
        } else if self.now < deadline {
            return match target.owner {
                // Who sent it has it still, and routes it anew.
                Owner::Link(link) => self.respond(link, target.slot, Status::Stale, &[]),
                _ => self.hold(request, target, deadline),
            };
        } else {
            // Of a reservation that was not granted in time nothing comes back.
            bytes.extend_from_slice(if parts[0].starts_with(b"-") { &parts[0] } else { TRY_AGAIN });
        }
        self.deliveries.push_back((target, Delivery::Bytes(bytes)));
    }

    /// A transaction is under way no longer, however far it has come.
    fn release(&mut self, plan: &ReservePlan) {
        for share in plan.shares.iter().take(plan.asked) {
            if share.node == self.routing.me {
                self.end_reservation(plan.pass);
            } else if let Some(way) = self.way_to(share.node, self.nobody()) {
                let request = Request {
                    scope: Scope::Release,
                    partitions: Vec::new(),
                    pass: Some(plan.pass),
                    words: Words::copy_of(&[b"RELEASE"]),
                    ..plan.request
                };
                self.forward(way, Routes::new(), request, self.nobody(), self.deadline());
            }
        }
        self.line.end(plan);
        self.begin_waiting();
    }

    /// At a primary: reserves partitions, or finds that a watched key has changed.
    pub(super) fn run_reserve(
        &mut self,
        args: Args<'_>,
        meta: &Meta<'_>,
        routes: &[Route],
        target: Target,
        out: &mut Vec<u8>,
    ) -> Result<Outcome, Refusal> {
        let Some(pass) = meta.pass else { return Err(Refusal::Over) };
        let meta = Meta { pass: None, ..*meta };
        if self.shared.longest_wait.is_before(pass, self.now) {
            self.shared.has_refused.store(true, Ordering::Relaxed);
            return Err(Refusal::NotNow);
        }
        let is_whole = args.get(1) == Some(&[1]);
        // Before: nothing is evicted from a partition that is reserved.
        let granted = if is_whole && self.is_out_of_memory() { RESERVED_FULL } else { RESERVED };
        let reserved = self.executor(&meta, target, |executor| executor.reserve(args, routes, pass));
        match reserved {
            Err(Refusal::NotNow) => self.shared.longest_wait.refused(pass, self.now),
            _ => self.shared.longest_wait.ended(pass),
        }
        let is_reserved = reserved?;
        if is_reserved {
            let partitions = routes.iter().map(|route| route.partition).collect();
            // Whoever reserves gives up before: it has that time once for the other reservations and once for its commands.
            let until = self.now + 2 * self.shared.config.forward_timeout;
            self.reservations.insert(pass, Reservation { partitions, owner: target.owner, until, is_whole });
        }
        out.extend_from_slice(if is_reserved { granted } else { CHANGED });
        Ok(Outcome::Ready)
    }

    /// Lets others run their commands again.
    pub(super) fn end_reservation(&mut self, pass: NonZeroU64) {
        self.shared.longest_wait.ended(pass);
        let Some(reservation) = self.reservations.remove(&pass) else { return };
        for cell in reservation.partitions.iter().filter_map(|id| self.cells.get(*id)) {
            let mut state = cell.state.lock();
            if state.door == Door::Reserved(pass) {
                state.door = Door::Open;
            }
        }
        if self.shared.has_refused.swap(false, Ordering::Relaxed) {
            self.shared.changed();
        }
    }

    /// Ends reservations of those who seem to have failed: their time is over, or their link is gone.
    pub(super) fn end_reservations(&mut self, lost: Option<Key>) {
        let lost = lost.map(Owner::Link);
        let is_over = |(pass, reservation): (&NonZeroU64, &Reservation)| {
            (reservation.until <= self.now || Some(reservation.owner) == lost).then_some(*pass)
        };
        let over: SmallVec<[NonZeroU64; 4]> = self.reservations.iter().filter_map(is_over).collect();
        over.into_iter().for_each(|pass| self.end_reservation(pass));
    }
}

impl Executor<'_> {
    /// Reserves partitions; false if one of the watched keys in `args` has changed.
    fn reserve(&mut self, args: Args<'_>, routes: &[Route], pass: NonZeroU64) -> Result<bool, Refusal> {
        let mut locked = self.lock(routes)?;
        let mut states = locked.states(routes);
        // The answer to the first request may have been lost.
        if states.len() == routes.len() && states.iter().all(|(_, state)| state.door == Door::Reserved(pass))
        {
            return Ok(true);
        }
        self.admit(routes, &states)?;
        for watched in args.tail(2).chunks_exact(2) {
            let [db, token @ ..] = watched[0] else { return Ok(false) };
            let (id, token): (_, Option<WatchToken>) =
                (PartitionId::of_key(watched[1], self.cells.len()), token_from(token));
            let state = states.iter().find(|(other, _)| *other == id);
            let is_intact = token
                .zip(state)
                .is_some_and(|(token, (_, state))| state.unchanged(*db, watched[1], &token, self.wall));
            if !is_intact {
                return Ok(false);
            }
        }
        states.iter_mut().for_each(|(_, state)| state.door = Door::Reserved(pass));
        Ok(true)
    }
}

/// The transaction that a request is: one of its own, or a single command.
fn transaction_of(scope: Scope, db: u8, args: Args<'_>) -> Option<WirePlan<'_>> {
    match scope {
        Scope::Transaction => decode_transaction(args),
        _ => Some(WirePlan {
            watches: Vec::new(),
            commands: vec![WireCommand::new(db, scope.has_caller(), args.as_slice())],
        }),
    }
}

fn find(words: &[&[u8]]) -> &'static Command {
    commands::find(Args::new(words)).expect("only commands that exist are queued")
}

/// Whether a command can run although its keys have different primaries.
fn can_span(command: &Command) -> bool {
    matches!(command.run, Run::Fanout { .. } | Run::Script(_))
        || can_try_each(command)
        || super::across::can_span(command)
}

/// The replies as one array, unless some commands were not executed.
fn together(parts: &[Vec<u8>], version: Version) -> Vec<u8> {
    let missing = parts.iter().filter(|part| is_refusal(part)).count();
    if missing > 0 && missing == parts.len() {
        return TRY_AGAIN.to_vec();
    }
    if missing > 0 || parts.iter().any(|part| part == IN_DOUBT) {
        return IN_DOUBT.to_vec();
    }
    let mut bytes = Vec::new();
    let mut reply = Reply::new(&mut bytes, version);
    reply.array(parts.len());
    parts.iter().for_each(|part| reply.raw(part));
    bytes
}
