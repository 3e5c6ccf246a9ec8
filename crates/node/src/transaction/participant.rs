//! A participant runs the operations of a step: each locks its keys and executes in the transaction's branch.
//!
//! An operation that has to wait has only taken some of its locks, and is run again. Partition mutexes are
//! held for one operation at a time.

mod completions;
mod copies;
mod ending;
mod locking;
mod observation;
mod parts;
mod reservations;
mod room;
mod time;

use self::copies::CallWithCopies;
use self::time::StepTime;
use crate::base::{ArgvIter, ReplyTo, SlabId};
use crate::execute::{Executor, access};
use crate::followers::wire::backup::Begun;
use crate::memory::store_limits::Verdict;
use crate::partition::LockName;
use crate::partition::{ALL_KEYS, Blocker, LockedState};
use crate::transaction::locks::Mode;
use crate::transaction::message::{Action, End, Header, Kind, Refused, Response};
use crate::transaction::message::{LIMITED_RESULTS_BYTES_MAX, SKIPPED, digest_in_any_order, digest_of};
use crate::transaction::multi::token_from;
use crate::transaction::parts::Part;
use crate::transaction::speculation::Speculation;
use crate::transaction::{Conflict, Operation};
use crate::wire::{Route, Scope};
use commands::generic::sort;
use commands::table::{Blocking, ValueFrom, lookup};
use commands::{Args, Command, Gather, Properties, Run, WriteCtx, cross_shard};
use protocol::Reply;
use smallvec::SmallVec;
use std::collections::BTreeMap;
use stdx::Mono;
use stdx::hash::hash64;
use stdx::{PartitionId, Random, planted};

/// Why a step has stopped before its end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Stop {
    /// It waits for a lock or, with `None`, for a lease, a newer map or the end of a hand-over.
    Wait(Option<Blocker>),
    Refused(Refused),
}

const UNAVAILABLE: Stop = Stop::Refused(Refused::Unavailable);

/// A key, or all keys, of a partition.
type Lock = (PartitionId, u64);

/// A lock that an operation needs, with the name of its key if it has one.
#[derive(Clone, Copy)]
struct Wanted<'a> {
    lock: Lock,
    key: Option<&'a [u8]>,
}

/// A step and its progress.
pub(crate) struct Step {
    pub(crate) header: Header,
    pub(crate) routes: SmallVec<Route, 1>,
    /// The worker and the link that it came over.
    pub(crate) link: Option<(u16, SlabId)>,
    /// The number of its client on a link. Only a woken client's matters, whose attempt has its own step.
    pub(crate) client_tag: u32,
    /// Bytes of its operations that have been run.
    done_bytes: usize,
    /// What it has read without locks, with the database.
    unlocked: SmallVec<(Lock, u8), 4>,
    /// Whether the current operation is a write.
    is_write: bool,
    /// Whether it is a plain SET, for which the former state of its key does not matter.
    only_overwrites: bool,
    /// Whether the transaction may have held locks before this step, or takes some elsewhere meanwhile.
    held_locks: bool,
    time: StepTime,
    /// The current operation's action and request, and the properties of its command.
    action: Action,
    member: u16,
    properties: Properties,
    /// The database of its locks; `None` for all.
    locked_db: Option<u8>,
    is_script: bool,
    orders_events: bool,
    is_in_burst: bool,
    /// The lock at which it has just stopped, and since when that has been held.
    pub(crate) awaited: Option<(Conflict, Mono)>,
    /// The first refusal that it leaves to the coordinator: see [`Response::add_overtaking`].
    overtaking: Option<Refused>,
    /// The id for the events of the current operation, should it be a rename.
    rename_id: Option<u64>,
    /// The nanoseconds of each operation that has run.
    times: SmallVec<[u8; 8], 4>,
    /// The partition in which it has staged a part.
    staged_in: Option<Route>,
    pub(crate) shortage: room::Shortage,
    /// Its id on a link, and the encoded records of [`Action::Complete`].
    pub(crate) request_id: Option<crate::base::RequestId>,
    completions: Vec<u8>,
    /// Those are logged even if it changes no key.
    has_messages: bool,
    /// What [`Action::Publish`] has brought.
    publication: Vec<u8>,
    /// Its reply so far.
    pub(crate) out: Vec<u8>,
}

impl Step {
    pub(crate) fn new(header: Header, routes: SmallVec<Route, 1>, link: Option<(u16, SlabId)>) -> Step {
        Step {
            header,
            routes,
            link,
            client_tag: 0,
            done_bytes: 0,
            unlocked: SmallVec::new(),
            is_write: false,
            only_overwrites: false,
            held_locks: header.holds_locks,
            time: StepTime::default(),
            action: Action::Run,
            member: 0,
            properties: Properties::NONE,
            locked_db: None,
            is_script: false,
            orders_events: false,
            is_in_burst: false,
            awaited: None,
            overtaking: None,
            rename_id: None,
            staged_in: None,
            request_id: None,
            completions: Vec::new(),
            has_messages: false,
            publication: Vec::new(),
            shortage: room::Shortage::default(),
            times: SmallVec::new(),
            out: Response::begin(),
        }
    }

    fn is_unlocked(&self) -> bool {
        self.header.kind == Kind::Step(End::Unlocked)
    }

    /// What a lock of the current operation covers in its partition.
    fn name_of(&self, hash: u64) -> LockName {
        LockName { db: self.locked_db, hash }
    }

    /// A lock of the current operation, as the coordinator knows it.
    fn conflict(&self, lock: Lock) -> Conflict {
        Conflict { partition: lock.0, key: lock.1, db: self.locked_db }
    }

    /// Names a rename by its request and former key, which the primaries of both keys know.
    fn id_of_rename(&self, args: Args<'_>) -> Option<u64> {
        let source =
            if self.action == Action::Apply { cross_shard::Change::decode(args).source } else { args.get(1) };
        Some(hash64(hash64(self.member.into(), &self.header.id.to_bytes()), source?))
    }

    /// See [`Action::Expect`].
    fn expect(&self, expectations: &[u8]) -> Result<(), Stop> {
        let mut results = (0u32..).zip(Response::results_in(&self.out));
        let is_met = |expectation: &[u8; 12]| {
            let (index, digest) = expectation.split_at(4);
            let result = results.find(|(at, _)| at.to_le_bytes() == index).map(|(_, result)| result);
            let is_equal = |result| digest == digest_of(result).to_le_bytes();
            result.is_some_and(|result| {
                if is_equal(None) {
                    !result.starts_with(b"-")
                } else {
                    is_equal(Some(result)) || digest == digest_in_any_order(result).to_le_bytes()
                }
            })
        };
        let are_met =
            expectations.as_chunks().0.iter().all(is_met) || planted("commit-on-an-unchecked-assumption");
        if are_met { Ok(()) } else { Err(Stop::Refused(Refused::Mispredicted)) }
    }

    /// The locks on all keys of its partitions.
    fn all_keys(&self) -> Vec<Wanted<'static>> {
        self.routes.iter().map(|route| Wanted { lock: (route.partition, ALL_KEYS), key: None }).collect()
    }

    fn route(&self, partition: PartitionId) -> Option<Route> {
        let at = self.routes.binary_search_by_key(&partition, |route| route.partition).ok()?;
        Some(self.routes[at])
    }
}

impl Executor<'_> {
    /// Runs the rest of a step; `body` follows its header. Returns how many commits its reply waits for.
    /// `clients` has that of each request, as the queues of blocked clients know it; the last covers further requests.
    pub(crate) fn step(&mut self, step: &mut Step, body: &[u8], clients: &[ReplyTo]) -> Result<u32, Stop> {
        if self.partition_locks.len() == 0 {
            // This node has no map yet.
            return Err(Stop::Wait(None));
        }
        debug_assert!(
            step.routes.is_sorted_by(|a, b| a.partition < b.partition),
            "routes are searched by bisection"
        );
        self.client_tag = step.client_tag;
        self.held_lookups.get_or_insert_default();
        self.resume_time(step)?;
        let mut argv = ArgvIter { bytes: body };
        let participants = argv.next().ok_or(UNAVAILABLE)?;
        let operations = argv.bytes;
        let reply_to = self.reply_to;
        self.now = self.shared.node.clock.mono();
        while let Some(rest) = operations.get(step.done_bytes..).filter(|rest| !rest.is_empty()) {
            let mut argv = ArgvIter { bytes: rest };
            let (operation, arguments) = Operation::decode(&mut argv).ok_or(UNAVAILABLE)?;
            let start = step.out.len();
            step.out.extend_from_slice(&[0; 4]);
            let client = clients.get(usize::from(operation.member)).or(clients.last());
            self.reply_to = client.copied().unwrap_or(reply_to);
            self.counts_lookups = !operation.is_uncounted;
            let started = self.now;
            let may_skip = step.header.is_awaited && Speculation::logs(operation.action);
            let ran = if may_skip && start > LIMITED_RESULTS_BYTES_MAX {
                step.out.extend_from_slice(SKIPPED);
                Ok(())
            } else {
                self.operation(step, operation, &arguments)
            };
            self.now = self.shared.node.clock.mono();
            (self.reply_to, self.counts_lookups) = (reply_to, true);
            if let Err(stop) = ran {
                // An operation that waits runs again from its start.
                step.out.truncate(start);
                return Err(stop);
            }
            if step.header.limits_results
                && !step.header.is_awaited
                && step.out.len() > LIMITED_RESULTS_BYTES_MAX
            {
                return Err(Stop::Refused(Refused::TooLarge));
            }
            let len =
                u32::try_from(step.out.len() - start - 4).map_err(|_| Stop::Refused(Refused::TooLarge))?;
            step.out[start..start + 4].copy_from_slice(&len.to_le_bytes());
            step.done_bytes = operations.len() - argv.bytes.len();
            step.times.push((self.now.0 - started.0).to_le_bytes());
        }
        // It has all its locks: what it waits for from here on is no reason to start again.
        step.time.waiting = None;
        let times = std::mem::take(&mut step.times);
        Response::add_times(&mut step.out, &times);
        step.overtaking.take().into_iter().for_each(|it| Response::add_overtaking(&mut step.out, it));
        self.end_step(step, participants)
    }

    fn operation(&mut self, step: &mut Step, operation: Operation, arguments: &[&[u8]]) -> Result<(), Stop> {
        (self.db, self.touch, self.origin) = (operation.db, operation.touch, None);
        (step.is_write, step.only_overwrites) = (false, false);
        step.action = operation.action;
        step.member = operation.member;
        step.orders_events = operation.orders_events;
        step.is_in_burst = operation.is_in_burst;
        step.properties = Properties::NONE;
        step.locked_db = None;
        step.is_script = !operation.has_no_script;
        self.scope = match operation.action {
            Action::Attempt => Scope::Attempt,
            Action::Reattempt => Scope::Reattempt,
            Action::LastAttempt => Scope::LastAttempt,
            _ => Scope::Keys,
        };
        let (first, rest) =
            arguments.split_first().filter(|_| !self.is_closed_to(operation)).ok_or(UNAVAILABLE)?;
        let row = |name: &[u8]| lookup(name).expect("it is in the table");
        let (command, argv, copies) = match operation.action {
            Action::Lock => {
                let Conflict { partition, key, db } = Conflict::decode(first).ok_or(UNAVAILABLE)?;
                step.locked_db = db;
                let lock = Wanted { lock: (partition, key), key: None };
                return self.with_locks(step, &[lock], operation.mode, |_, _, _| {});
            }
            Action::Part => return self.part(step, operation, Part::decode(arguments).ok_or(UNAVAILABLE)?.0),
            Action::RunInParts => return self.run_in_parts(step, operation, arguments),
            Action::Clock => return self.read_clock(step),
            Action::Complete => {
                step.completions = first.to_vec();
                step.has_messages = operation.has_messages();
                return Ok(());
            }
            Action::Publish => {
                step.publication = first.to_vec();
                return Ok(());
            }
            Action::Expect => return step.expect(first),
            Action::Undo => return self.undo_branches(step),
            Action::Watch => return self.compare_watched(step, operation.mode, first, rest),
            Action::Checkpoint => return self.checkpoint(step, operation, first),
            // These commands take their key at the same argument position.
            Action::Fetch => (row(b"dump"), arguments, None),
            Action::Apply => (row(b"restore"), arguments, None),
            Action::RunWithCopies if !rest.is_empty() => (find(rest)?, rest, Some(*first)),
            _ => (find(arguments)?, arguments, None),
        };
        let args = Args::new(argv);
        if command.awaits_closed_prefix(args, self.layout) {
            return Err(UNAVAILABLE);
        }
        self.begin_command(step, command, args, copies.is_some())?;
        if command.run.is_everywhere() {
            return self.run_everywhere(step, operation, command, args);
        }
        self.run_on_keys(step, operation, command, args, copies)
    }

    /// Notes what the locks and the statistics need to know of a command, and waits while its store is full.
    #[inline(always)]
    fn begin_command(
        &mut self,
        step: &mut Step,
        command: &Command,
        args: Args<'_>,
        has_copies: bool,
    ) -> Result<(), Stop> {
        step.is_write = command.flags.has(commands::Flags::WRITE);
        step.properties = command.properties;
        step.locked_db = self.routing.database_to_lock(command, self.db);
        step.only_overwrites = command.shortcut_for(args.len()) == commands::Shortcut::Set;
        // A write counts only its sources. Copied keys were counted when they were fetched.
        self.counts_lookups =
            (self.counts_lookups || step.is_write) && !has_copies && !step.header.is_counted;
        if step.is_write
            && self.shared.memory.store_limits.exist()
            && self.shared.memory.store_limits.verdict(self.db) == Verdict::Wait
        {
            return Err(Stop::Wait(None));
        }
        Ok(())
    }

    /// Adds the locks of a command's keys in the partitions of the step, and returns the partitions of the others.
    #[inline(always)]
    fn find_locks<'k>(
        &self,
        step: &Step,
        command: &Command,
        args: Args<'k>,
        locks: &mut SmallVec<Wanted<'k>, 4>,
    ) -> Vec<PartitionId> {
        let mut foreign = Vec::new();
        for key in command.key_positions(args).filter_map(|at| args.get(at)) {
            let lock = self.lock_of(key);
            if step.route(lock.0).is_some() {
                locks.push(Wanted { lock, key: Some(key) });
            } else {
                foreign.push(lock.0);
            }
        }
        if command.derives_keys_from(args) {
            // The coordinator sends it here only if BY and GET stay in the slot of the sorted key.
            locks.push(Wanted { lock: (self.lock_of(args.at(1)).0, ALL_KEYS), key: None });
        }
        foreign.sort_unstable();
        foreign.dedup();
        foreign
    }

    /// Runs a command under the locks of its keys. `copies` has those of its keys that other nodes hold.
    fn run_on_keys(
        &mut self,
        step: &mut Step,
        operation: Operation,
        command: &'static Command,
        args: Args<'_>,
        copies: Option<&[u8]>,
    ) -> Result<(), Stop> {
        let run = run_of(operation, command).ok_or(UNAVAILABLE)?;
        let mut locks = SmallVec::<Wanted<'_>, 4>::new();
        let foreign = self.find_locks(step, command, args, &mut locks);
        if locks.is_empty() || (copies.is_none() && !foreign.is_empty()) {
            return Err(UNAVAILABLE);
        }
        self.origin =
            (operation.action == Action::Apply).then(|| cross_shard::Change::decode(args).origin).flatten();
        step.rename_id = self.notes_events.then(|| step.id_of_rename(args)).flatten();
        let mut refused = None;
        // A long script is not restarted; a further pass of the invalidation sees what it writes.
        let may_restart = !step.header.is_long();
        let id = step.header.id;
        self.with_locks(step, &locks, operation.mode, |executor, states, out| {
            refused = may_restart
                .then(|| executor.key_being_invalidated(states, command, args))
                .flatten()
                .map(Refused::Conflict);
            if copies.is_none() && executor.needs_parts(states, command, args) {
                refused = Some(Refused::NeedsParts);
            }
            if refused.is_some() {
                return;
            }
            if command.has(Properties::DRAWS_AT_RANDOM) {
                states[0].1.seed_draws(id, locks[0].lock.1);
            }
            if let Some(copies) = copies {
                let call = CallWithCopies {
                    command,
                    run: &run,
                    args,
                    version: operation.version,
                    copies,
                    foreign: &foreign,
                };
                let ran = executor.run_with_copies(call, states, &mut BTreeMap::new(), out);
                refused = ran.map_or(Some(Refused::Unavailable), |()| executor.count_effects(id, states));
                return;
            }
            if matches!((run, operation.action), (Run::Read(_), Action::Run)) {
                executor.reveal_expired_for(operation);
            }
            let reply = &mut Reply::new(out, operation.version);
            match run {
                Run::Blocking(it) if operation.action == Action::Probe => {
                    if executor.is_ready(it, args, states) {
                        reply.ok();
                    }
                }
                Run::Blocking(it) if executor.finds_nothing(it, args, states) => {}
                _ => executor.run_on(command, &run, states, &[], args, reply),
            }
            if !operation.has_no_script
                || executor.origin.unwrap_or(command).value_from != ValueFrom::Arguments
            {
                refused = executor.count_effects(id, states);
            }
        })?;
        refused.map_or(Ok(()), |refused| Err(Stop::Refused(refused)))
    }

    /// Whether an operation needs the database whose store is being dropped or placed.
    fn is_closed_to(&self, operation: Operation) -> bool {
        self.layout.closed().is_some_and(|db| db == operation.db || operation.action == Action::Checkpoint)
    }

    fn lock_of(&self, key: &[u8]) -> Lock {
        self.layout.locate(self.layout.slot_map(self.db), self.shared.node.hash_seed(), key)
    }

    fn compare_watched(
        &mut self,
        step: &mut Step,
        mode: Mode,
        token: &[u8],
        rest: &[&[u8]],
    ) -> Result<(), Stop> {
        let (Some(token), [key]) = (token_from(token), rest) else { return Err(UNAVAILABLE) };
        step.locked_db = lookup(b"watch").and_then(|watch| self.routing.database_to_lock(watch, self.db));
        self.with_locks(
            step,
            &[Wanted { lock: self.lock_of(key), key: Some(key) }],
            mode,
            |executor, states, out| {
                let is_intact =
                    |(_, state): &LockedState<'_>| state.unchanged(executor.db, key, &token, executor.wall);
                if states.iter().all(is_intact) || planted("skip-the-watch") {
                    out.push(1);
                }
            },
        )
    }

    /// Runs a command over all keys, in every partition of the step.
    fn run_everywhere(
        &mut self,
        step: &mut Step,
        operation: Operation,
        command: &Command,
        args: Args<'_>,
    ) -> Result<(), Stop> {
        if command.refusal_between_databases(args, self.layout, self.db).is_some() {
            return Err(UNAVAILABLE);
        }
        let locks = step.all_keys();
        if crate::execute::expiry::lists_keys(command) {
            // Before the locks, under which nothing can be removed.
            for route in step.routes.clone() {
                let mut locked = self.lock(&[route]).map_err(|_| Stop::Wait(None))?;
                let mut states = locked.states(&[route]);
                self.admit_step(&step.header, &[route], &states)?;
                let time = self.time_of_step(step, &states);
                for (id, state) in &mut states {
                    self.expire_listed(*id, state, time).map_err(|_| Stop::Wait(None))?;
                }
            }
        }
        let Run::Partitions { local, merge, .. } = command.run else {
            return self.with_locks(step, &locks, operation.mode, |executor, states, out| {
                let reply = &mut Reply::new(out, operation.version);
                executor.run_on(command, &command.run, states, &[], args, reply);
            });
        };
        // Take all locks, then one mutex at a time: KEYS is slow, and the control plane needs the mutexes.
        self.with_locks(step, &locks, operation.mode, |_, _, _| {})?;
        let mut gather = Gather::new(Random::system());
        for lock in locks {
            let ran = self.with_locks(step, &[lock], operation.mode, |executor, states, _| {
                let db = executor.db;
                let wall = executor.wall;
                let count = executor.partition_locks.len();
                for (id, state) in states {
                    local(
                        &mut WriteCtx::new(db, wall, count, &mut [access(*id, state, true)]),
                        args,
                        &mut gather,
                    );
                }
            });
            // A part of it is done, so it cannot be run again.
            ran.map_err(|stop| if matches!(stop, Stop::Wait(_)) { UNAVAILABLE } else { stop })?;
        }
        gather.finish(merge, &mut Reply::new(&mut step.out, operation.version));
        Ok(())
    }

    /// Begins the checkpoints of a backup. Under the locks, no other transaction has changes in the stores.
    fn checkpoint(&mut self, step: &mut Step, operation: Operation, backup: &[u8]) -> Result<(), Stop> {
        let locks = step.all_keys();
        self.with_locks(step, &locks, Mode::Shared, |_, _, _| {})?;
        let id = step.header.id;
        let partitions = locks.iter().map(|it| it.lock.0).collect();
        let keys = self.shared.backups.begin_checkpoints(backup, id, partitions, self.now, self.wall);
        let (wishes, mut cuts) = (crate::followers::wire::backup::Wishes::of(backup), Vec::new());
        if let Some(follower) = wishes.follower {
            // No write comes between, so the checkpoints hold exactly this cut.
            let cut = self.shared.cuts.present();
            self.shared.followers.keep_changes_for(follower, cut);
            let bytes_max = self.shared.followers.backlog_bytes_max();
            for handle in step.routes.iter().filter_map(|route| self.partition_locks.get(route.partition)) {
                let mut state = handle.state.lock();
                state.begin_backlog(cut, wishes.whole_json, bytes_max, self.now);
                self.queue_replication(handle.id, &mut state);
                cuts.push((handle.id, cut));
            }
            self.shared.cuts.observe(cut + 1);
        }
        Begun { node: self.shared.node.me(), id, keys, cuts }
            .encode(&mut Reply::new(&mut step.out, operation.version));
        Ok(())
    }
}

fn find(argv: &[&[u8]]) -> Result<&'static Command, Stop> {
    commands::find(Args::new(argv)).map_err(|_| UNAVAILABLE)
}

/// What runs for an action; `None` if the command is not one for it.
fn run_of(operation: Operation, command: &Command) -> Option<Run> {
    let run = if operation.is_in_script { sort::in_script(command) } else { command.run };
    match (operation.action, run) {
        (Action::Fetch, _) => Some(Run::Read(copies::fetch)),
        (Action::Apply, _) => Some(Run::Write(cross_shard::apply)),
        (Action::Try, Run::Blocking(blocking)) => Some(blocking.attempt),
        (Action::KeyLookup, Run::Blocking(Blocking { key_lookup, .. })) => {
            Some(Run::Read((*key_lookup)?.find))
        }
        (_, run @ (Run::Read(_) | Run::Write(_) | Run::Fanout { .. } | Run::Blocking(_))) => Some(run),
        _ => None,
    }
}
