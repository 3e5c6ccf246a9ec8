//! The host of a script that runs as one step: mainly, it runs the script's commands.
//!
//! The script is abandoned as soon as it needs a key of another node, a key that a transaction has locked, or
//! more time. The worker then undoes it and restarts it as a transaction.

use super::Ran;
use crate::admit::NodeView;
use crate::base::KeyLocation;
use crate::execute::{Executor, INLINE_MAX, LockSet, NodeHost, Rules};
use crate::observation::wire::calls::LastError;
use crate::transaction::locks::Mode;
use commands::acl::{check_command, without_token};
use commands::generic::sort;
use commands::{Args, Command, Flags, Placed, Properties};
use protocol::Reply;
use scripting::{Host, Level, Refusal, Tick};
use smallvec::SmallVec;
use std::cell::RefCell;
use std::time::Duration;
use stdx::{DatabaseSet, Mono, PartitionId};

/// Target interval between two clock readings.
const TICK_TIME: Duration = Duration::from_millis(1);
/// Most declared keys that are searched for the key of a call; hashing it again is cheaper than more.
const SEARCHED_KEYS_MAX: usize = 4;
/// With more effects beside its largest write, a script becomes a transaction, whose memory has a limit.
const EFFECT_BYTES_MAX: usize = 1024 * 1024;
/// The error of every call once the script is abandoned; no client sees the result.
const GIVEN_UP: &str = "ERR the script starts again as a transaction";

/// One run.
pub(super) struct ScriptHost<'h, 'a> {
    executor: &'h mut Executor<'a>,
    reached: &'h mut LockSet<'a>,
    rules: Rules,
    /// The database that it began in, its declared keys, and their locations there if known.
    pub(super) declared: (u8, &'h [&'h [u8]], &'h [KeyLocation]),
    started: Mono,
    ticked_at: Mono,
    /// Its effects so far, and the most of one command.
    effect_bytes: usize,
    largest_bytes: usize,
    last_error: LastError,
    ran: Ran,
}

impl Host for ScriptHost<'_, '_> {
    fn call(&mut self, argv: &[&[u8]], reply: &mut Reply<'_>) {
        let before = reply.len();
        let dialect = &self.executor.shared.dialect;
        let args = Args::new(argv);
        let ran = if let Some(command) = dialect.find_untranslated(args.name(), args.get(1), args.len()) {
            self.run(Some(command), args, reply)
        } else if let Some(argv) = dialect.translate(argv) {
            self.run(None, Args::new(&argv), reply)
        } else {
            Err(Refusal::UnknownCommand.text().to_owned())
        };
        if let Err(refused) = ran {
            reply.truncate(before);
            reply.error(&refused);
        }
        self.last_error.note(self.executor.calls, &reply.buffer()[before..]);
    }

    fn acl_check(&mut self, argv: &[&[u8]]) -> Option<bool> {
        let argv = self.executor.shared.dialect.translate(argv)?;
        let args = Args::new(&argv);
        let command = commands::find(args).ok()?;
        Some(
            self.rules
                .caller
                .as_ref()
                .is_none_or(|caller| check_command(&caller.user, self.executor.db, command, args).is_ok()),
        )
    }

    fn log(&mut self, level: Level, text: &[u8]) {
        crate::shared::script_cache::log(level, text);
    }

    fn clock(&mut self) -> Duration {
        self.executor.shared.node.clock.cpu_time()
    }

    fn tick(&mut self) -> Tick {
        self.ticked_at = self.executor.shared.node.clock.mono();
        self.ran.is_given_up |= self.ticked_at.since(self.started) > INLINE_MAX;
        if self.ran.is_given_up { Tick::Kill } else { Tick::Continue }
    }

    fn is_slow(&mut self) -> bool {
        self.executor.shared.node.clock.mono().since(self.ticked_at) > TICK_TIME
    }
}

impl<'h, 'a> ScriptHost<'h, 'a> {
    pub(super) fn new(
        executor: &'h mut Executor<'a>,
        reached: &'h mut LockSet<'a>,
        rules: Rules,
    ) -> ScriptHost<'h, 'a> {
        let ran = Ran { is_given_up: false, databases: DatabaseSet::from_iter([executor.db]) };
        let now = executor.now;
        ScriptHost {
            executor,
            reached,
            rules,
            declared: (0, &[], &[]),
            started: now,
            ticked_at: now,
            effect_bytes: 0,
            largest_bytes: 0,
            last_error: LastError::default(),
            ran,
        }
    }

    /// The script has ended with this reply.
    pub(super) fn end(mut self, reply: &[u8]) -> Ran {
        self.last_error.end(self.executor.calls, reply);
        self.ran
    }

    /// Runs a command of the script; the error is the whole reply.
    fn run(
        &mut self,
        found: Option<&'static Command>,
        args: Args<'_>,
        reply: &mut Reply<'_>,
    ) -> Result<(), String> {
        if self.ran.is_given_up {
            return Err(GIVEN_UP.to_owned());
        }
        let Executor { shared, routing, limits, reply_to, now, db, refused, calls, .. } = &mut *self.executor;
        let node = NodeView { shared, routing, limits, worker: reply_to.worker, now: *now };
        let command = match found {
            Some(command) => self.rules.check(node, *db, command, args, refused),
            None => self.rules.find(node, *db, args, refused),
        };
        let command = command.inspect_err(|_| calls.count_refusal(args))?;
        let reduced =
            self.rules.caller.as_ref().and_then(|caller| without_token(&caller.user, *db, command, args));
        let args = reduced.as_deref().map_or(args, Args::new);
        let started = self.executor.shared.node.clock.mono();
        let before = reply.len();
        let has_run = if command.run.is_keyed() {
            self.run_on_keys(command, args, reply).is_some()
        } else {
            self.ask_node(command, args, reply);
            !self.reached.locked.has_skipped
        };
        if !has_run {
            self.ran.is_given_up = true;
            return Err(GIVEN_UP.to_owned());
        }
        self.executor.count(command, args, started, &reply.buffer()[before..]);
        self.executor.calls.show(self.executor.wall, self.executor.db, command, args);
        Ok(())
    }

    /// `None` if it needs a transaction.
    fn run_on_keys(
        &mut self,
        command: &'static Command,
        args: Args<'_>,
        reply: &mut Reply<'_>,
    ) -> Option<()> {
        let layout = self.executor.layout;
        let db = self.executor.db;
        if layout.closed() == Some(db) || command.awaits_closed_prefix(args, layout) {
            return None;
        }
        let mut run = command.run;
        let (mut states, placed) = if let Some(location) = self.location_of(command, args) {
            let state = (location.partition, self.reached.one(location.partition)?);
            (
                SmallVec::inline([state]),
                Some(Placed { key: args.at(1), locator: location.locator, access: 0 }),
            )
        } else {
            let ids = self.reach_keys(command, args)?;
            if self.executor.is_too_early(self.reached, command, args) {
                return None;
            }
            run = sort::in_script(command);
            (self.reached.some(&ids), None)
        };
        if self.executor.refuses_write(&states, command) && !self.executor.awaits_takeover(&states) {
            let cannot_persist = self.executor.shared.node.shortcuts.cannot_persist();
            reply.error(if cannot_persist {
                crate::base::errors::CANNOT_PERSIST
            } else {
                crate::partition::NO_REPLICAS
            });
            return Some(());
        }
        self.executor.check_locks(&mut states, command, args, Mode::of(command)).ok()?;
        self.rules.has_written |= command.flags.has(Flags::WRITE);
        let before = effect_bytes(&states);
        self.executor.run_on(command, &run, &mut states, placed.as_slice(), args, reply);
        let added = effect_bytes(&states).saturating_sub(before);
        self.effect_bytes += added;
        self.largest_bytes = self.largest_bytes.max(added);
        (self.effect_bytes - self.largest_bytes <= EFFECT_BYTES_MAX).then_some(())
    }

    /// The location of a command's only key, if the script has declared it: its partition is locked then.
    fn location_of(&self, command: &Command, args: Args<'_>) -> Option<&'h KeyLocation> {
        let (db, keys, locations) = self.declared;
        if db != self.executor.db || !command.is_single_key_fast() {
            return None;
        }
        locations.get(keys.iter().take(SEARCHED_KEYS_MAX).position(|key| *key == args.at(1))?)
    }

    /// Locks the partitions that a command needs, and returns them.
    fn reach_keys(&mut self, command: &Command, args: Args<'_>) -> Option<SmallVec<PartitionId, 2>> {
        let mut ids = SmallVec::new();
        command.add_partitions(args, self.executor.layout, self.executor.db, &mut ids);
        if ids.is_empty() {
            // Any will do for a command without keys.
            let count = self.executor.partition_locks.len();
            let routing = self.executor.routing;
            ids.push((0..count).map(PartitionId).find(|id| routing.own_primary_epoch(*id).is_some())?);
        }
        ids.iter().try_for_each(|id| self.reach(*id))?;
        Some(ids)
    }

    /// Locks a partition unless the script already holds it.
    fn reach(&mut self, id: PartitionId) -> Option<()> {
        if self.reached.has(id) {
            return Some(());
        }
        let routing = self.executor.routing;
        let route = routing.own_primary_epoch(id).map(|_| routing.route(id))?;
        self.executor.reach(self.reached, route).ok()
    }

    fn ask_node(&mut self, command: &Command, args: Args<'_>, reply: &mut Reply<'_>) {
        let script_time_us =
            command.has(Properties::READS_CLOCK).then(|| self.executor.script_time_us(self.reached));
        let Executor { shared, reply_to, outgoing, published, db, .. } = &mut *self.executor;
        let mut host = NodeHost {
            script_time_us,
            held: Some(RefCell::new(&mut self.reached.locked)),
            ..NodeHost::new(shared, reply_to.worker, &mut outgoing.messages, shared.node.clock.mono())
        };
        self.rules.ask_node(&mut host, db, published, command, args, reply);
        self.ran.databases.insert(*db);
    }
}

fn effect_bytes(states: &[crate::partition::LockedState<'_>]) -> usize {
    states.iter().map(|(_, state)| state.record.bytes().len()).sum()
}
