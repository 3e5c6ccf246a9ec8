//! Whether a command may run as one step, now that the mutexes of its partitions are held.

use crate::execute::Executor;
use crate::partition::LockName;
use crate::partition::{ALL_KEYS, AccessState, Blocker, LockedState, Refusal, State, serving};
use crate::transaction::locks::Mode;
use crate::wire::Route;
use commands::table::{KeyFlags, ValueFrom};
use commands::{Args, Command, Flags, cross_shard};
use stdx::planted;

impl Executor<'_> {
    /// Whether these partitions may run a command: primary in the right epoch, no hand-over, a lease.
    pub(crate) fn admit(&self, routes: &[Route], states: &[LockedState<'_>]) -> Result<(), Refusal> {
        self.is_primary(routes, states)?;
        if self.request_id.is_some_and(|id| !self.shared.senders.may_run(self.reply_to.worker, id)) {
            return Err(Refusal::Stale);
        }
        let is_handing_over = states.iter().any(|(_, state)| state.is_handing_over);
        serving::check_available(is_handing_over, self.shared.node.may_serve(self.now))
    }

    /// Whether this node is the primary in the routes' primary epochs.
    pub(crate) fn is_primary(&self, routes: &[Route], states: &[LockedState<'_>]) -> Result<(), Refusal> {
        if states.len() != routes.len() {
            return Err(Refusal::Behind);
        }
        routes.iter().zip(states).try_for_each(|(route, (_, state))| state.check_primary(route.primary_epoch))
    }

    /// Whether no key that a command needs among these partitions is locked, or reserved for a woken client.
    /// If so, those that have expired are removed.
    pub(crate) fn check_locks(
        &mut self,
        states: &mut [LockedState<'_>],
        command: &Command,
        args: Args<'_>,
        mode: Mode,
    ) -> Result<(), Refusal> {
        if self.refuses_write(states, command)
            || self.needs_parts(states, command, args)
            || states.len() > 1
                && self.shared.read_leases.has_readers(self.now)
                && self.outruns_readers(states, command, args)
        {
            return Err(Refusal::NeedsTransaction);
        }
        let db = self.db;
        let wall = self.wall;
        let is_plain = |state: &State| {
            state.access_state == AccessState::Open
                && state.blocked.is_empty()
                && !state.store.may_have_due(db, wall)
        };
        if states.iter().all(|(_, state)| is_plain(state)) {
            return Ok(());
        }
        if states.iter().any(|(_, state)| !state.blocked.is_empty()) {
            self.check_reservations(states, command, args, mode)?;
        }
        if self.key_being_invalidated(states, command, args).is_some() {
            return Err(Refusal::Locked(Blocker::Ending));
        }
        if command.run.is_everywhere()
            || (command.derives_keys() && commands::generic::sort::derives_keys(args))
        {
            states.iter_mut().try_for_each(|(_, state)| {
                self.check_lock(state, command.only_database(db), ALL_KEYS, mode)
            })?;
            if super::expiry::lists_keys(command) {
                states.iter_mut().try_for_each(|(id, state)| self.expire_listed(*id, state, wall))?;
            }
            return Ok(());
        }
        for key in command.key_positions(args).filter_map(|at| args.get(at)) {
            let id = self.layout.partition_of(self.db, key);
            if let Ok(at) = states.binary_search_by_key(&id, |(id, _)| *id) {
                let state = &mut *states[at].1;
                let hash = state.store.hash(key);
                let is_due = state.store.due_since(db, key, hash, wall).is_some();
                self.check_lock(state, command.only_database(db), hash, mode.for_key(is_due))?;
                if is_due {
                    self.may_expire(wall)?;
                    self.expire_key(id, state, key);
                }
            }
        }
        Ok(())
    }

    /// Its client has blocked before the cluster became a standby.
    pub(super) fn is_blocked_write_on_standby(&self, command: &Command) -> bool {
        self.scope.is_attempt() && self.shared.node.is_standby() && command.flags.has(commands::Flags::WRITE)
    }

    /// Whether a command would copy more than one step may.
    #[inline]
    pub(crate) fn needs_parts(&self, states: &[LockedState<'_>], command: &Command, args: Args<'_>) -> bool {
        command.value_from != ValueFrom::Arguments
            && self.copied_bytes(states, command, args) > self.shared.memory.usage.whole_bytes_max()
    }

    /// The memory of the keys from which a command would make a value.
    #[inline(never)]
    fn copied_bytes(&self, states: &[LockedState<'_>], command: &Command, args: Args<'_>) -> u64 {
        // A value can change its key in place, unless that has to be logged or undone.
        let is_in_place =
            |(_, state): &LockedState<'_>| !self.encodes && !state.is_logged() && !state.store.is_recording();
        if !cross_shard::stores_from_keys(command, args)
            || !command.flags.has(Flags::DENYOOM) && states.iter().all(is_in_place)
        {
            return 0;
        }
        let sources = command.keys_with_flags(args).filter(|(_, flags)| !flags.has(KeyFlags::OW));
        let bytes_of = |key: &[u8]| {
            let at =
                states.binary_search_by_key(&self.layout.partition_of(self.db, key), |(id, _)| *id).ok()?;
            let store = &states[at].1.store;
            Some(store.peek(self.db, key, store.hash(key), self.wall)?.plain_memory_bytes())
        };
        sources.filter_map(|(at, _)| bytes_of(args.get(at)?)).sum()
    }

    /// Whether the disk, or `min-replicas-to-write`, forbids the command in one of these partitions.
    #[inline]
    pub(crate) fn refuses_write(&self, states: &[LockedState<'_>], command: &Command) -> bool {
        command.flags.has(Flags::WRITE)
            && (self.shared.node.shortcuts.cannot_persist()
                || self.limits.replicas_min > 0
                    && states.iter().any(|(_, state)| state.lacks_replicas(self.limits, self.now)))
    }

    /// Whether this node's disk is full, and other nodes are about to take over all these partitions.
    #[cold]
    pub(crate) fn awaits_takeover(&self, states: &[LockedState<'_>]) -> bool {
        let map = self.shared.node.map();
        let has_heir = |id| {
            map.assignment(id)
                .is_some_and(|it| it.replicas().any(|node| map.may_hold(node) && !map.has_full_disk(node)))
        };
        self.shared.is_disk_full()
            && !map.has_too_many_full_disks()
            && states.iter().all(|(id, _)| has_heir(*id))
    }

    /// Whether no transaction has locked the key of this hash, in one database or in any.
    pub(crate) fn check_lock(
        &self,
        state: &mut State,
        db: Option<u8>,
        hash: u64,
        mode: Mode,
    ) -> Result<(), Refusal> {
        if state.access_state == AccessState::Open || planted("run-a-command-through-locks") {
            return Ok(());
        }
        state
            .branches
            .locks
            .check(LockName { db, hash }, mode, self.reply_to.worker, self.now)
            .map_err(Refusal::Locked)
    }

    /// Whether a command may change keys of several partitions.
    pub(super) fn writes_several(&self, command: &Command, args: Args<'_>) -> bool {
        let is_written = |flags: KeyFlags| !flags.has(KeyFlags::RO);
        // XREADGROUP writes, and calls all its keys read-only.
        let names_some = command.keys_with_flags(args).any(|(_, flags)| is_written(flags));
        let written = command.keys_with_flags(args).filter(|(_, flags)| !names_some || is_written(*flags));
        let mut partitions =
            written.filter_map(|(at, _)| Some(self.layout.partition_of(self.db, args.get(at)?)));
        Mode::of(command).writes()
            && partitions.next().is_some_and(|first| partitions.any(|other| other != first))
    }
}
