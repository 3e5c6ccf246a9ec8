//! A participant's side of moving large values: the tasks of [`crate::transaction::parts`].

use super::copies::CallWithCopies;
use super::{Step, Stop, UNAVAILABLE, Wanted, find, run_of};
use crate::execute::Executor;
use crate::partition::State;
use crate::transaction::Operation;
use crate::transaction::parts::{Need, Part, Task, append_tail};
use crate::wire::Route;
use commands::Args;
use commands::context::Parts;
use commands::error::NO_ROOM;
use effect::{Effect, RecordBuilder};
use protocol::Reply;
use smallvec::SmallVec;
use store::Partition;

impl Executor<'_> {
    #[cold]
    pub(super) fn part(&mut self, step: &mut Step, operation: Operation, part: Part<'_>) -> Result<(), Stop> {
        step.locked_db = Some(self.db);
        let wanted = Wanted { lock: self.lock_of(part.key), key: Some(part.key) };
        let route = step.route(wanted.lock.0).ok_or(UNAVAILABLE)?;
        let id = step.header.id;
        self.with_locks(step, &[wanted], operation.mode, |executor, states, out| {
            let state = &mut *states[0].1;
            // The coordinator reports a read without a result.
            match part.task {
                Task::Describe | Task::ReadValue | Task::ReadKey => {
                    executor.reveal_expired_for(operation);
                    _ = executor.read_part(part, &state.store, out);
                }
                Task::ReadResult
                    if let Some(workspace) = state.workspace(id, part.name)
                        && let Some(effects) = workspace.result.pop_front() =>
                {
                    out.extend_from_slice(&effects);
                    // The staged value may grow on this node faster than free pages are purged.
                    executor.shared.node.platform.release_block(effects.into());
                    let is_last = workspace.result.is_empty();
                    append_tail(if is_last { b"" } else { b"more" }, out);
                    if is_last {
                        state.drop_workspace(id, part.name);
                    }
                }
                _ => {}
            }
        })?;
        let fits = match part.task {
            Task::Stage => {
                self.beside_branch(step, route, |it, step, state| it.stage(step, route, state, part))?
            }
            Task::Import => {
                self.beside_branch(step, route, |it, step, state| it.import(step, state, part))?
            }
            _ => true,
        };
        if !fits {
            Reply::new(&mut step.out, operation.version).error(NO_ROOM);
        }
        Ok(())
    }

    /// Runs a command with its workspace. If its result needs room first, it runs again once there is some.
    #[cold]
    pub(super) fn run_in_parts(
        &mut self,
        step: &mut Step,
        operation: Operation,
        arguments: &[&[u8]],
    ) -> Result<(), Stop> {
        let (part, argv) = Part::decode(arguments).filter(|(_, argv)| !argv.is_empty()).ok_or(UNAVAILABLE)?;
        let (command, args) = (find(argv)?, Args::new(argv));
        self.begin_command(step, command, args, true)?;
        let run = run_of(operation, command).ok_or(UNAVAILABLE)?;
        let mut locks = SmallVec::new();
        let foreign = self.find_locks(step, command, args, &mut locks);
        let call = CallWithCopies {
            command,
            run: &run,
            args,
            version: operation.version,
            copies: part.data,
            foreign: &foreign,
        };
        let route = step.route(self.lock_of(part.key).0).ok_or(UNAVAILABLE)?;
        let id = step.header.id;
        self.await_freeing(step)?;
        // The result is not in the data heap, so it cannot reuse the pages of a value that was just deleted.
        self.shared.node.platform.purge_before_burst(self.shared.memory.usage.limit());
        let Some(bytes_max) =
            self.beside_branch(step, route, |it, step, state| it.room_for_result(step, state, part))?
        else {
            Reply::new(&mut step.out, operation.version).error(NO_ROOM);
            // No effects, and no large value.
            append_tail(b"", &mut step.out);
            append_tail(b"", &mut step.out);
            return Ok(());
        };
        let mut ran = None;
        self.with_locks(step, &locks, operation.mode, |executor, states, out| {
            let Some(at) = states.iter().position(|(partition, _)| *partition == route.partition) else {
                return;
            };
            let workspace = states[at].1.workspace(id, part.name);
            let mut operands = workspace.map(|it| std::mem::take(&mut it.operands)).unwrap_or_default();
            let part_bytes = executor.shared.memory.usage.part_bytes();
            executor.parts =
                Some(Box::new(Parts { name: part.name.to_vec(), part_bytes, bytes_max, ..Parts::default() }));
            ran = executor.run_with_copies(call, states, &mut operands, out).map(|()| operands);
        })?;
        let result = self.parts.take().filter(|parts| parts.key.is_some());
        let operands = ran.ok_or(UNAVAILABLE)?;
        self.beside_branch(step, route, |_, step, state| {
            state.workspace(id, part.name).ok_or(UNAVAILABLE)?.operands = operands;
            step.shortage.result_bytes =
                result.as_ref().map(|it| it.bytes).filter(|bytes| *bytes > bytes_max);
            if step.shortage.result_bytes.is_some() {
                return Err(Stop::Wait(None));
            }
            state.drop_workspace(id, part.name);
            let mut tail = Vec::new();
            if let Some(parts) = result {
                let workspace = state.workspace(id, part.name).ok_or(UNAVAILABLE)?;
                workspace.reserve(parts.bytes);
                workspace.result = parts.effects;
                tail.extend(
                    parts.memory_bytes.to_le_bytes().into_iter().chain(parts.key.unwrap_or_default()),
                );
            }
            append_tail(&tail, &mut step.out);
            Ok(())
        })
    }

    /// The next part waits until the replicas have this one. Returns how many commits that takes.
    #[inline]
    pub(super) fn await_staged(&mut self, step: &mut Step) -> Result<u32, Stop> {
        let Some(route) = step.staged_in.take() else { return Ok(0) };

        self.beside_branch(step, route, |it, _, state| Ok(it.gate_last(state)))
    }

    /// How large a result may be; `None` if it was found to be larger than there is room for.
    fn room_for_result(
        &self,
        step: &mut Step,
        state: &mut State,
        part: Part<'_>,
    ) -> Result<Option<u64>, Stop> {
        let Some(bytes) = step.shortage.result_bytes else { return Ok(Some(self.workspace_room_at_hand())) };
        let held = state.workspace(step.header.id, part.name).ok_or(UNAVAILABLE)?.reserved_bytes();
        let fits = self.fits_in_workspace(step, held, Need { bytes, ..part.need })?;
        step.shortage.result_bytes = None;
        Ok(fits.then_some(u64::MAX))
    }

    fn read_part(&self, part: Part<'_>, store: &Partition, out: &mut Vec<u8>) -> Option<()> {
        let (db, key) = (self.db, part.key);
        let entry = store.peek(db, key, store.hash(key), self.wall)?;
        let mut effects = RecordBuilder::new();
        let mut position = Vec::new();
        if let Some((to_db, numbers)) = part.data.split_first() {
            position.extend(numbers.as_chunks().0.iter().copied().map(u64::from_le_bytes));
            let name = if part.task == Task::ReadKey { key } else { part.name };
            entry.read_part(*to_db, name, &mut position, self.shared.memory.usage.part_bytes(), &mut effects);
        }
        if part.task != Task::ReadValue && position.is_empty() {
            effects.push(&Effect::ExpireAt { db, key, at: entry.expire_at() });
            if let Some(attributes) = store.attributes(db, entry) {
                effects.push(&Effect::SetAttributes { db, key, attributes: attributes.borrowed() });
            }
        }
        out.extend_from_slice(effects.bytes());
        append_tail(&position.into_iter().flat_map(u64::to_le_bytes).collect::<Vec<_>>(), out);
        Some(())
    }

    /// False if there is no room.
    fn stage(
        &mut self,
        step: &mut Step,
        route: Route,
        state: &mut State,
        part: Part<'_>,
    ) -> Result<bool, Stop> {
        let fits = self.fits_in_store(step, state, part.need)?;
        if fits && !part.data.is_empty() {
            state.stage(self.db, part.data, self.now).map_err(|_| UNAVAILABLE)?;
            self.queue_replication(route.partition, state);
            step.staged_in = Some(route);
        }
        Ok(fits)
    }

    /// False if there is no room.
    fn import(&self, step: &mut Step, state: &mut State, part: Part<'_>) -> Result<bool, Stop> {
        let workspace = state.workspace(step.header.id, part.name).ok_or(UNAVAILABLE)?;
        if part.need.bytes > 0 && !self.fits_in_workspace(step, workspace.reserved_bytes(), part.need)? {
            return Ok(false);
        }
        workspace.reserve(part.need.bytes);
        for effect in effect::decode(part.data) {
            let effect = effect.map_err(|_| UNAVAILABLE)?;
            let (partition, hash) = self.lock_of(effect.key().ok_or(UNAVAILABLE)?);
            let store = workspace
                .operands
                .entry(partition)
                .or_insert_with(|| Partition::new(self.shared.node.hash_seed()));
            store.apply(&effect, hash, self.wall).then_some(()).ok_or(UNAVAILABLE)?;
        }
        Ok(true)
    }

    /// Runs `body` in a partition where the transaction has a branch, whose changes its own are not.
    fn beside_branch<T>(
        &mut self,
        step: &mut Step,
        route: Route,
        body: impl FnOnce(&mut Self, &mut Step, &mut State) -> Result<T, Stop>,
    ) -> Result<T, Stop> {
        let mut state = self.partition_locks.get(route.partition).ok_or(UNAVAILABLE)?.state.lock();
        if state.check_primary(route.primary_epoch).is_err() || !state.branches.has(step.header.id) {
            return Err(UNAVAILABLE);
        }
        let result = body(self, step, &mut state);
        let garbage = state.store.take_garbage();
        drop(state);
        self.shared.node.free(garbage);
        result
    }
}
