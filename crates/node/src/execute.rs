//! Runs one command on partitions this node is primary of: lock, check, run, log, unlock.
//!
//! The order of the checks is that of [`crate::partition::serving`].

mod blocking;
mod commit;
mod completions;
pub(crate) mod expiry;
pub(crate) mod host;
pub(crate) mod invalidation;
mod keyspace_events;
mod preconditions;
mod readers;
pub(crate) mod script;
pub(crate) mod tag_search;

pub(crate) use self::host::NodeHost;
pub(crate) use self::script::{INLINE_MAX, LockSet, Prepared, Rules, Runner, ScriptCall, Suspended};
pub(crate) use crate::transaction::participant::Stop;

use crate::base::{KeyLocation, Limits, Published, ReplyTo, Stats, Wake};
use crate::observation::base::stats::HeldLookups;
use crate::observation::wire::calls::Calls;
use crate::partition::{ALL_KEYS, Locked, LockedState, PartitionLocks, Refusal, State};
use crate::shared::LARGE_BYTES;
use crate::shared::Shared;
use crate::shared::message_queue::MessageQueue;
use crate::transaction::locks::Mode;
use crate::wire::{Route, Scope};
use commands::acl::Refused;
use commands::error::TOO_MUCH;
use commands::events::Event;
use commands::generic::scan;
use commands::server::standby;
use commands::{Access, Args, Command, Gather, Placed, ReadCtx, Run, WriteCtx};
use protocol::Reply;
use smallvec::SmallVec;
use stdx::limits::COPIED_BYTES_MAX;
use stdx::{Layout, Mono, PartitionId, Random, Wall};
use store::Garbage;
use store::eviction::Policy;

/// The outcome of running a command.
#[derive(Debug, Default)]
pub(crate) struct Executed {
    /// Number of partitions whose commits the reply has to wait for.
    pub(crate) gates: u32,
    /// The lease expired while the command ran, or a partition stopped, so its reply must not be sent. A read
    /// may be retried; a write may or may not survive.
    pub(crate) lease_lost: bool,
    pub(crate) has_stopped: bool,
    /// Whether the command changed anything.
    pub(crate) wrote: bool,
    /// What it left to be freed.
    pub(crate) garbage: Vec<Garbage>,
}

/// Whether a read may keep a large reply while memory in transit is over its budget.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum ReplyRoom {
    /// It may: memory is reserved, or the caller decides.
    #[default]
    Given,
    /// It may not.
    Unreserved,
    /// It was refused for that reason, and its reply had this many bytes.
    Missing(usize),
}

/// The things every execution needs.
pub(crate) struct Executor<'a> {
    pub(crate) shared: &'a Shared,
    pub(crate) partition_locks: &'a PartitionLocks,
    pub(crate) layout: &'a Layout,
    pub(crate) routing: &'a crate::shared::Routing,
    pub(crate) db: u8,
    pub(crate) touch: bool,
    pub(crate) stores: &'a stdx::stores::Stores,
    pub(crate) now: Mono,
    pub(crate) wall: Wall,
    /// Outside of attempts, a blocking command that finds no data replies at once.
    pub(crate) scope: Scope,
    /// Where the reply goes after the commit.
    pub(crate) reply_to: ReplyTo,
    /// The number of the request's client on its link, where reservations need it; else 0.
    pub(crate) client_tag: u32,
    /// Partitions that have something to send; the caller hands them to their workers.
    pub(crate) to_replicate: &'a mut Vec<PartitionId>,
    /// No client waits for these records: replicas get them with the next record, or on a timer.
    pub(crate) defers_replication: bool,
    /// Whether a reply waits for the commit of what it wrote or saw.
    pub(crate) waits_for_replicas: bool,
    /// Whether keyspace events are wanted, and those collected.
    pub(crate) notes_events: bool,
    pub(crate) events: &'a mut Vec<Event>,
    /// Whether effects are encoded even if no replica or journal needs them.
    pub(crate) encodes: bool,
    /// The command that produced the effects being applied.
    pub(crate) origin: Option<&'static Command>,
    /// Takes the result of the next write, if that is large.
    pub(crate) parts: Option<Box<commands::context::Parts>>,
    /// Workers that wait for locks which were released, each with the partition.
    pub(crate) unlocked: &'a mut Vec<(u16, PartitionId)>,
    /// The script interpreter, created on first use.
    pub(crate) engine: &'a mut Option<Box<Runner>>,
    /// Messages for subscribers here, and what the running script or MULTI has published.
    pub(crate) outgoing: &'a mut MessageQueue,
    pub(crate) published: &'a mut Published,
    /// ACL denials in scripts.
    pub(crate) refused: &'a mut Vec<Refused>,
    /// Blocked clients that may find data now.
    pub(crate) woken: &'a mut Vec<Wake>,
    pub(crate) reply_room: &'a mut ReplyRoom,
    /// The id of a forwarded request, until it has a completion record.
    pub(crate) request_id: &'a mut Option<crate::base::RequestId>,
    /// Whether hits and misses are counted.
    pub(crate) counts_lookups: bool,
    /// Where they collect while what runs may be undone and run again.
    pub(crate) held_lookups: Option<HeldLookups>,
    /// The limits that a new stream gets.
    pub(crate) idempotence: effect::IdempotenceLimits,
    /// The commands that a script or MULTI has run.
    pub(crate) calls: &'a mut Calls,
    /// Where errors, hits and misses are counted.
    pub(crate) stats: &'a Stats,
    /// The limits in force, such as the slow log threshold.
    pub(crate) limits: &'a Limits,
}

/// Runs the commands of a MULTI. Returns the database and name of every key they use (no name: the whole
/// database), or `None` if they have to run as a distributed transaction.
type TogetherFn<'f, 'a> =
    dyn FnMut(&mut Executor<'a>, &mut LockSet<'a>, &mut Vec<u8>) -> Option<Vec<(u8, Option<Vec<u8>>)>> + 'f;

impl<'a> Executor<'a> {
    /// Runs a `Read` or `Write` on the partitions of its keys. `routes` are sorted by partition, without
    /// duplicates; `locations` may give the keys' locations.
    pub(crate) fn keys(
        &mut self,
        command: &Command,
        run: &Run,
        args: Args<'_>,
        locations: &[KeyLocation],
        routes: &[Route],
        reply: &mut Reply<'_>,
    ) -> Result<Executed, Refusal> {
        let mut locked = self.lock(routes)?;
        let mut states = locked.states(routes);
        self.admit(routes, &states)?;
        if routes.len() > 1 && self.writes_several(command, args) && self.shared.needs_prepare() {
            return Err(Refusal::NeedsTransaction);
        }
        self.check_locks(&mut states, command, args, Mode::of(command))?;
        let start = reply.len();
        let finds_nothing = matches!(run, Run::Blocking(it) if self.finds_nothing(it, args, &mut states))
            || self.scope == Scope::Claim && self.is_late_claim(command, args, &mut states);
        let keys = command.key_positions(args).filter_map(|index| args.get(index));
        if !finds_nothing {
            let placed = place(routes, locations, keys.clone());
            self.run_on(command, run, &mut states, &placed, args, reply);
        }
        // Before the reply is registered for a commit, which cannot be taken back.
        if *self.reply_room == ReplyRoom::Unreserved
            && reply.len() > LARGE_BYTES
            && self.shared.memory.usage.transit_bytes() > self.shared.memory.usage.transit_budget()
        {
            *self.reply_room = ReplyRoom::Missing(reply.len());
            return Err(Refusal::NotNow);
        }
        if self.scope.is_reattempt() {
            self.end_attempt(command, args, &mut states);
            if finds_nothing && self.scope != Scope::LastAttempt {
                drop(states);
                return Ok(self.finish(locked, Executed::default()));
            }
        }
        let db = self.db;
        let executed = self.close_request(&mut states, &reply.buffer()[start..], |_, state| match command
            .derives_keys()
        {
            true => state.dirty_counter_of_all(db),
            false => {
                keys.clone().map(|key| state.dirty_counter(db, state.store.hash(key))).max().unwrap_or(0)
            }
        })?;
        drop(states);
        Ok(self.finish(locked, executed))
    }

    /// Runs a stale read on local data, in any role and without a lease; false if some data is incomplete.
    pub(crate) fn copies(
        &mut self,
        command: &Command,
        args: Args<'_>,
        routes: &[Route],
        reply: &mut Reply<'_>,
    ) -> bool {
        let Ok(mut locked) = self.lock(routes) else { return false };
        let mut states = locked.states(routes);
        let emptied_at = if self.layout.is_original() { 0 } else { self.shared.stores().emptied_at(self.db) };
        let is_usable = |(_, state): &LockedState<'_>| {
            state.has_whole_copy() && state.store.stores_version() >= emptied_at
        };
        if states.len() != routes.len()
            || self.layout.closed() == Some(self.db)
            || command.awaits_closed_prefix(args, self.layout)
            || !states.iter().all(is_usable)
        {
            return false;
        }
        states.iter_mut().for_each(|(_, state)| state.hide_branches());
        let mut accesses: Vec<Access<'_>> =
            states.iter_mut().map(|(id, state)| access(*id, state, false)).collect();
        self.run(command, &command.run, &mut accesses, &[], args, reply);
        true
    }

    /// Runs one partition's part of a command over partitions.
    pub(crate) fn partition(
        &mut self,
        command: &Command,
        local: commands::table::PartitionFn,
        args: Args<'_>,
        route: Route,
        mode: Mode,
        gather: &mut Gather,
    ) -> Result<Executed, Refusal> {
        self.one(route, command.only_database(self.db), mode, |db, wall, partitions, access| {
            local(&mut WriteCtx::new(db, wall, partitions, &mut [access]), args, gather);
        })
    }

    /// Checks that all these partitions could run a command now. For a command that locks them one at a time
    /// and cannot be undone once started.
    pub(crate) fn check(&self, routes: &[Route]) -> Result<(), Refusal> {
        routes.iter().try_for_each(|route| {
            let mut locked = self.lock(&[*route])?;
            self.admit(&[*route], &locked.states(&[*route]))
        })
    }

    /// Runs `read` on one partition (SCAN).
    pub(crate) fn read_partition(
        &mut self,
        route: Route,
        read: &mut dyn FnMut(&mut ReadCtx<'_>),
    ) -> Result<Executed, Refusal> {
        self.one(route, Some(self.db), Mode::Shared, |db, wall, partitions, access| {
            read(&mut ReadCtx::new(db, wall, partitions, &mut [access]));
        })
    }

    /// Like [`Executor::partition`] for many partitions at once, where none takes long.
    pub(crate) fn partitions(
        &mut self,
        command: &Command,
        local: commands::table::PartitionFn,
        args: Args<'_>,
        routes: &[Route],
        gather: &mut Gather,
    ) -> Result<Executed, Refusal> {
        let mut locked = self.lock(routes)?;
        let mut states = locked.states(routes);
        self.admit(routes, &states)?;
        states.iter_mut().try_for_each(|(_, state)| {
            self.check_lock(state, command.only_database(self.db), ALL_KEYS, Mode::Shared)
        })?;
        let db = self.db;
        let wall = self.wall;
        let count = self.partition_locks.len();
        let encodes = self.encodes;
        for (id, state) in &mut states {
            local(&mut WriteCtx::new(db, wall, count, &mut [access(*id, state, encodes)]), args, gather);
        }
        let executed = self.close(&mut states, |_, state| state.dirty_counter_of_all(db));
        drop(states);
        Ok(self.finish(locked, executed))
    }

    fn one(
        &mut self,
        route: Route,
        locked_db: Option<u8>,
        mode: Mode,
        run: impl FnOnce(u8, Wall, u16, Access<'_>),
    ) -> Result<Executed, Refusal> {
        let mut locked = self.lock(&[route])?;
        let mut states = locked.states(&[route]);
        self.admit(&[route], &states)?;
        let db = self.db;
        let wall = self.wall;
        let partitions = self.partition_locks.len();
        if let [(id, state)] = &mut states[..] {
            self.check_lock(state, locked_db, ALL_KEYS, mode)?;
            if !mode.writes() {
                self.expire_listed(*id, state, wall)?;
            }
            run(db, wall, partitions, access(*id, state, self.encodes));
        }
        let executed = self.close(&mut states, |_, state| state.dirty_counter_of_all(db));
        drop(states);
        Ok(self.finish(locked, executed))
    }

    /// Runs the commands of a MULTI atomically. `body` runs each with [`Executor::run`], or as a script.
    pub(crate) fn together(
        &mut self,
        routes: &[Route],
        has_scripts: bool,
        out: &mut Vec<u8>,
        body: &mut TogetherFn<'_, 'a>,
    ) -> Result<Executed, Refusal> {
        let mut reached = self.hold(routes, has_scripts)?;
        let db = self.db;
        let start = out.len();
        let keys = body(self, &mut reached, out);
        self.db = db;
        self.keep_or_undo(&mut reached, keys.is_some())?;
        let keys = keys.unwrap_or_default();
        let mut places: Vec<(Option<PartitionId>, u8, &[u8])> = Vec::with_capacity(keys.len());
        places.extend(keys.iter().map(|(db, key)| {
            let key = key.as_deref();
            (key.map(|key| self.layout.partition_of(*db, key)), *db, key.unwrap_or_default())
        }));
        places.sort_unstable();
        let of = |id: Option<PartitionId>| {
            let first = places.partition_point(|(place, ..)| *place < id);
            places[first..].iter().take_while(move |(place, ..)| *place == id)
        };
        let executed = self.close_request(&mut reached.all(), &out[start..], |id, state| {
            let everything = of(None).map(|(_, db, _)| state.dirty_counter_of_all(*db));
            let own = of(Some(id)).map(|(_, db, key)| state.dirty_counter(*db, state.store.hash(key)));
            everything.chain(own).max().unwrap_or(0)
        })?;
        Ok(self.finish(reached.locked, executed))
    }

    /// Counts a command of a script or transaction in the statistics; returns the nanoseconds it took.
    pub(crate) fn count(
        &mut self,
        command: &'static Command,
        args: Args<'_>,
        started: Mono,
        reply: &[u8],
    ) -> u64 {
        let nanos = self.shared.node.clock.mono().0 - started.0;
        self.calls.count(command, nanos, reply);
        self.calls.log_if_slow(self.limits, command, args, nanos);
        nanos
    }

    /// Runs one `Read` or `Write` over the partitions of these states.
    pub(crate) fn run_on(
        &mut self,
        command: &Command,
        run: &Run,
        states: &mut [LockedState<'_>],
        placed: &[Placed<'_>],
        args: Args<'_>,
        reply: &mut Reply<'_>,
    ) {
        if let Some(error) = command.refusal_between_databases(args, self.layout, self.db) {
            return reply.error(error);
        }
        let home = command.home(self.layout, self.db);
        let states = match home.and_then(|home| states.iter().position(|(id, _)| *id == home)) {
            Some(at) => &mut states[at..=at],
            None => states,
        };
        let encodes = self.encodes;
        match states {
            [(id, state)] => {
                self.run(command, run, &mut [access(*id, state, encodes)], placed, args, reply);
                // The next command of a script or MULTI has to see what this one has allocated.
                state.count_data();
            }
            several => {
                let mut all: Vec<Access<'_>> =
                    several.iter_mut().map(|(id, state)| access(*id, state, encodes)).collect();
                self.run(command, run, &mut all, placed, args, reply);
            }
        }
    }

    /// Runs one `Read` or `Write` over locked partitions.
    pub(crate) fn run<'g>(
        &mut self,
        command: &Command,
        run: &Run,
        accesses: &'g mut [Access<'g>],
        placed: &'g [Placed<'g>],
        args: Args<'_>,
        reply: &mut Reply<'_>,
    ) where
        'a: 'g,
    {
        match run {
            Run::Read(read) => {
                let mut context = ReadCtx::new(self.db, self.wall, self.layout.width(self.db), accesses);
                context.follow(self.layout.prefix_rules());
                context.touch = self.touch;
                context.policy = self.policy();
                context.place(placed);
                self.ask_for_misses(context.lookups());
                let mark = self.mark(reply);
                read(&mut context, args, reply);
                self.track(command, args, mark, reply);
                self.note_lookups(context.lookups());
            }
            // The transaction or script has already changed too much.
            Run::Write(_) if accesses.iter().any(|a| a.record.bytes().len() > COPIED_BYTES_MAX) => {
                reply.error(TOO_MUCH);
            }
            Run::Write(_) if self.shared.node.topology.is_too_new(command, args) => {
                reply.error(crate::base::errors::TOO_NEW);
            }
            Run::Write(write) => {
                let mut context = WriteCtx::new(self.db, self.wall, self.layout.width(self.db), accesses);
                context.follow(self.layout.prefix_rules());
                context.idempotence = self.idempotence;
                if self.shared.node.is_standby() {
                    standby::adapt(&mut context, command, &self.routing.site);
                }
                std::mem::swap(&mut context.parts, &mut self.parts);
                context.touch = self.touch;
                context.place(placed);
                let mark = self.mark(reply);
                if self.notes_events {
                    self.write_noting(command, *write, &mut context, args, reply);
                } else {
                    write(&mut context, args, reply);
                    self.note_lookups(context.lookups());
                }
                std::mem::swap(&mut context.parts, &mut self.parts);
                self.track(command, args, mark, reply);
            }
            Run::Fanout { local, .. } => self.run(command, local, accesses, placed, args, reply),
            Run::Blocking(_) if self.is_blocked_write_on_standby(command) => reply.error(standby::READ_ONLY),
            Run::Blocking(blocking) => self.run_once(command, blocking, accesses, placed, args, reply),
            Run::Partitions { local, merge, validate } => match validate(args) {
                Ok(()) => self.gather(*local, accesses, args).finish(*merge, reply),
                Err(text) => reply.error(&text),
            },
            Run::Scan => self.scan(command, accesses, args, reply),
            _ => unreachable!("the dispatcher sends only keyed commands here"),
        }
    }

    /// Runs a blocking command without a wait.
    fn run_once<'g>(
        &mut self,
        command: &Command,
        blocking: &commands::table::Blocking,
        accesses: &'g mut [Access<'g>],
        placed: &'g [Placed<'g>],
        args: Args<'_>,
        reply: &mut Reply<'_>,
    ) where
        'a: 'g,
    {
        // Validate the timeout even where the command cannot block.
        if !self.scope.is_attempt()
            && let Err(text) = (blocking.wait)(args)
        {
            return reply.error(&text);
        }
        let before = reply.len();
        self.run(command, &blocking.attempt, accesses, placed, args, reply);
        if reply.len() == before && !self.scope.is_attempt() {
            (blocking.nothing)(reply, false);
        }
    }

    /// Runs a command of a transaction on the partitions of its keys, or on all locked partitions if its
    /// arguments do not name the keys.
    pub(crate) fn run_on_held(
        &mut self,
        command: &Command,
        reached: &mut LockSet<'a>,
        args: Args<'_>,
        reply: &mut Reply<'_>,
    ) {
        let mut ids: SmallVec<PartitionId, 2> = SmallVec::new();
        // Most transactions hold one partition, and all their keys are there.
        if reached.holds_several() {
            let keys = command.key_positions(args).filter_map(|index| args.get(index));
            ids.extend(keys.map(|key| self.layout.partition_of(self.db, key)));
        }
        let mut states = match ids.is_empty() || command.derives_keys() || command.run.is_everywhere() {
            true => reached.all(),
            false => reached.some(&ids),
        };
        self.run_on(command, &command.run, &mut states, &[], args, reply);
    }

    /// Runs `local` on each of the locked partitions.
    fn gather<'g>(
        &self,
        local: commands::table::PartitionFn,
        accesses: &'g mut [Access<'g>],
        args: Args<'_>,
    ) -> Gather {
        let mut gather = Gather::new(Random::system());
        for one in accesses.chunks_mut(1) {
            local(&mut WriteCtx::new(self.db, self.wall, self.partition_locks.len(), one), args, &mut gather);
        }
        gather
    }

    /// The eviction policy of the selected database.
    fn policy(&self) -> Policy {
        let store =
            self.shared.memory.eviction.has_store_policies().then(|| self.stores.of_db(self.db)).flatten();
        store.and_then(|store| Policy::of_store(&store.rules)).unwrap_or(self.limits.eviction)
    }

    /// The time and the length of the reply before a command, while hot keys are tracked.
    fn mark(&self, reply: &Reply<'_>) -> Option<(Mono, usize)> {
        self.shared.telemetry.is_tracking_hot_keys().then(|| (self.shared.node.clock.mono(), reply.len()))
    }

    /// Charges the command's keys with the time and bytes since `mark`.
    fn track(&self, command: &Command, args: Args<'_>, mark: Option<(Mono, usize)>, reply: &Reply<'_>) {
        if let Some((started, before)) = mark {
            self.shared.telemetry.track_hot_keys(command, args, started, reply.len() - before);
        }
    }

    /// SCAN with every partition locked.
    fn scan<'g>(
        &self,
        command: &Command,
        accesses: &'g mut [Access<'g>],
        args: Args<'_>,
        reply: &mut Reply<'_>,
    ) {
        let layout = self.layout;
        let count = self.layout.width(self.db);
        let request = match scan::parse_scan(command, args, layout, self.db) {
            Ok(request) => request,
            Err(text) => return reply.error(&text),
        };
        let (first, begin) = scan::split_cursor(request.cursor);
        let mut keys = Vec::new();
        let mut looked_at = 0;
        let mut cursor = 0;
        for one in accesses.chunks_mut(1) {
            let Some(id) = layout.rank(self.db, one[0].id).filter(|id| *id >= first) else { continue };
            let budget = request.count.saturating_sub(looked_at).max(1);
            let context = ReadCtx::new(self.db, self.wall, count, one);
            // Another primary may have the partition of the cursor.
            let from = if id == first { begin } else { 0 };
            let inner = scan::scan_partition(
                &context,
                &request,
                layout.prefix_rules(),
                from,
                budget,
                &mut looked_at,
                &mut keys,
            );
            cursor = scan::cursor_after(id, inner, count);
            if inner != 0 || looked_at >= request.count {
                break;
            }
        }
        request.form.reply(cursor, &keys, reply);
    }

    pub(crate) fn lock(&self, routes: &[Route]) -> Result<Locked<'a>, Refusal> {
        let partition_locks: &'a PartitionLocks = self.partition_locks;
        partition_locks.lock(routes).ok_or(Refusal::Behind)
    }
}

/// Pairs the keys with their `locations`, which are in key order or empty.
fn place<'k>(
    routes: &[Route],
    locations: &[KeyLocation],
    keys: impl Iterator<Item = &'k [u8]>,
) -> SmallVec<Placed<'k>, 4> {
    let place = |(key, location): (&'k [u8], &KeyLocation)| {
        let access = routes.binary_search_by_key(&location.partition, |route| route.partition).ok()?;
        Some(Placed { key, locator: location.locator, access })
    };
    keys.zip(locations).map_while(place).collect()
}

/// `encodes`: encode the effects even if no replica or journal needs them.
pub(crate) fn access<'s>(id: PartitionId, state: &'s mut State, encodes: bool) -> Access<'s> {
    let log = encodes || state.is_logged();
    let State { store, record, touched, .. } = state;
    Access { id, store, record, touched, log }
}
