//! Blocking commands under their partitions' locks: queueing clients, and serving them in order.

use crate::base::ReplyTo;
use crate::execute::{Executor, access};
use crate::partition::blocked_clients::Client;
use crate::partition::{LockedState, Refusal, State};
use crate::wire::{Route, Scope};
use commands::table::Blocking;
use commands::{Access, Args, Command, ReadCtx};
use std::sync::atomic::Ordering;
use stdx::PartitionId;

impl Executor<'_> {
    /// Blocks `client` on the keys of a command; returns true instead if it might find data now.
    pub(crate) fn await_data(
        &mut self,
        command: &Command,
        blocking: &Blocking,
        args: Args<'_>,
        routes: &[Route],
        client: &Client,
    ) -> Result<bool, Refusal> {
        let mut locked = self.lock(routes)?;
        let mut states = locked.states(routes);
        self.admit(routes, &states)?;
        if self.is_ready(blocking, args, &mut states)
            && (!blocking.takes || self.may_take(command, args, &mut states))
        {
            return Ok(true);
        }
        self.each_key(command, args, &mut states, |state, place, key| {
            state.blocked.add(place, key, client.clone());
        });
        self.shared.clients.has_blocked.store(true, Ordering::Relaxed);
        Ok(false)
    }

    /// Whether this attempt can be skipped: other clients come first, or its client is already blocked and
    /// there is no value of the type that it waits for.
    pub(crate) fn finds_nothing(
        &self,
        (command, blocking): (&Command, &Blocking),
        args: Args<'_>,
        states: &mut [LockedState<'_>],
    ) -> bool {
        if self.scope.is_attempt() && blocking.takes && !self.may_take(command, args, states) {
            return true;
        }
        self.scope.is_reattempt() && blocking.kind.is_some() && !self.is_ready(blocking, args, states)
    }

    /// Notes that a woken consumer of a group has retried. Unlike with lists, a new consumer is not held
    /// back: its first attempt also creates the consumer, or returns an error.
    pub(crate) fn note_consumer(
        &self,
        (command, blocking): (&Command, &Blocking),
        args: Args<'_>,
        states: &mut [LockedState<'_>],
    ) {
        if let (true, Some(group)) = (self.scope.is_reattempt(), blocking.group) {
            let group = group(args).group;
            self.each_key(command, args, states, |state, place, _| {
                state.blocked.has_come(place, group, self.reply_to);
            });
        }
    }

    fn is_ready(&self, blocking: &Blocking, args: Args<'_>, states: &mut [LockedState<'_>]) -> bool {
        let mut accesses: Vec<Access<'_>> =
            states.iter_mut().map(|(id, state)| access(*id, state, self.encodes)).collect();
        let mut context = ReadCtx::new(self.db, self.wall, self.cells.len(), &mut accesses);
        context.touch = false;
        (blocking.ready)(&mut context, args)
    }

    /// Whether an attempt may take data that no other client was woken for. A later client waits, as it would
    /// if the earlier ones had been served at once.
    pub(crate) fn may_take(&self, command: &Command, args: Args<'_>, states: &mut [LockedState<'_>]) -> bool {
        if states.iter().all(|(_, state)| state.blocked.is_empty()) {
            return true;
        }
        let mut may_take = self.scope == Scope::LastAttempt;
        self.each_key(command, args, states, |state, place, _| {
            may_take |= state.blocked.may_take(place, self.reply_to);
        });
        may_take
    }

    /// Undoes [`Executor::await_data`].
    pub(crate) fn cancel_await(
        &mut self,
        command: &Command,
        args: Args<'_>,
        routes: &[Route],
        reply_to: ReplyTo,
    ) -> Result<(), Refusal> {
        let mut locked = self.lock(routes)?;
        let mut states = locked.states(routes);
        self.scope = Scope::Cancel;
        self.each_key(command, args, &mut states, |state, place, _| state.blocked.remove(place, reply_to));
        Ok(())
    }

    fn each_key(
        &self,
        command: &Command,
        args: Args<'_>,
        states: &mut [LockedState<'_>],
        mut visit: impl FnMut(&mut State, (u8, u64), &[u8]),
    ) {
        let is_cancel = self.scope == Scope::Cancel;
        for key in command.awaited().key_positions(args).filter_map(|index| args.get(index)) {
            // An await is cancelled where it was registered, even if the store has been placed anew since.
            let id = match states {
                [(only, _)] if is_cancel => *only,
                _ if is_cancel => PartitionId::of_key(key, self.cells.len()),
                _ => self.layout.partition_of(self.db, key),
            };
            if let Some((_, state)) = states.iter_mut().find(|(held, _)| *held == id) {
                let hash = state.store.hash(key);
                visit(state, (self.db, hash), key);
            }
        }
    }
}
