//! Blocking commands under their partitions' locks: queueing clients, and serving them in order.

use crate::base::ReplyTo;
use crate::execute::{Executor, access};
use crate::partition::blocked_clients::{Client, ClientKey, Intent};
use crate::partition::{Blocker, LockedState, Refusal, State};
use crate::transaction::locks::Mode;
use crate::wire::Route;
use crate::wire::poll::{Finding, Polled};
use commands::table::Blocking;
use commands::{Access, Args, Command, Properties, ReadCtx};
use std::sync::atomic::Ordering;
use std::time::Duration;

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
        let is_ready = self.is_ready(blocking, args, &mut states);
        // What is there may be an older client's, so one that would take it is queued, and woken in its turn.
        if is_ready && blocking.takes.is_none() && blocking.wants_token.is_none() {
            return Ok(true);
        }
        let mut client = client.clone();
        client.queued_at = self.shared.node.clock.mono();
        client.moves = command.key_positions(args).count() > command.awaited().key_positions(args).count();
        self.each_key(command, args, &mut states, |executor, state, place, key| {
            client.is_behind_transaction = state.has_locked_elements(place, key, executor.wall);
            state.blocked.add(place, key, client.clone());
            if is_ready {
                state.wake_blocked_on(place, executor.wall, executor.woken);
            }
        });
        self.shared.clients.has_blocked.store(true, Ordering::Relaxed);
        Ok(false)
    }

    /// What the keys of a pop hold for `client`. It takes no key locks and waits for none.
    pub(crate) fn poll(
        &mut self,
        command: &Command,
        args: Args<'_>,
        routes: &[Route],
        client: &Client,
    ) -> Result<Polled, Refusal> {
        let mut locked = self.lock(routes)?;
        let mut states = locked.states(routes);
        self.now = self.shared.node.clock.mono();
        self.admit(routes, &states)?;
        let mut polled = Polled { findings: Vec::new(), queued_for: Some(Duration::MAX) };
        self.each_key(command, args, &mut states, |executor, state, place, key| {
            let (finding, queued_at) = state.poll(place, key, client, executor.wall, executor.now);
            polled.findings.push(finding);
            polled.queued_for = polled.queued_for.min(queued_at.map(|at| executor.now.since(at)));
        });
        if polled.findings.len() != command.awaited().key_positions(args).count()
            || self.layout.closed() == Some(self.db)
        {
            return Err(Refusal::Stale);
        }
        if self.refuses_write(&states, command) {
            polled.findings.fill(Finding::NeedsAttempt);
        }
        Ok(polled)
    }

    /// Whether the key of a claim is no longer reserved for its client.
    pub(super) fn is_late_claim(
        &mut self,
        command: &Command,
        args: Args<'_>,
        states: &mut [LockedState<'_>],
    ) -> bool {
        let mut is_late = false;
        self.each_key(command, args, states, |executor, state, place, _| {
            is_late |= !state.blocked.is_reserved_for(place, executor.client());
        });
        is_late && !stdx::planted("claim-without-a-reservation")
    }

    /// Whether this attempt can be skipped: its client is already blocked, and there is no value of the type
    /// that it waits for.
    pub(crate) fn finds_nothing(
        &self,
        blocking: &Blocking,
        args: Args<'_>,
        states: &mut [LockedState<'_>],
    ) -> bool {
        self.scope.is_reattempt() && blocking.kind.is_some() && !self.is_ready(blocking, args, states)
    }

    /// Takes a blocked client that has made its attempt out of the queues of its keys.
    pub(super) fn end_attempt(&mut self, command: &Command, args: Args<'_>, states: &mut [LockedState<'_>]) {
        let Some(client) = self.client() else { return };
        let mut destinations =
            command.key_positions(args).skip(command.awaited().key_positions(args).count());
        // A mover at a node of release 0.1.0 sends no cancel.
        let wakes_mover = self.routing.map.feature_level() >= cluster::FeatureLevel::V0_2
            && destinations.any(|at| {
                states
                    .iter()
                    .any(|(_, state)| state.blocked.has_mover((self.db, state.store.hash(args.at(at)))))
            });
        self.each_key(command, args, states, |executor, state, place, _| {
            if wakes_mover {
                state.blocked.await_chain(place, client);
            }
            state.end_attempt(place, client, executor.wall, executor.woken);
        });
    }

    /// Whether no woken client is to be served from a key of this command first.
    #[cold]
    pub(super) fn check_reservations(
        &self,
        states: &mut [LockedState<'_>],
        command: &Command,
        args: Args<'_>,
        mode: Mode,
    ) -> Result<(), Refusal> {
        if command.run.is_everywhere() {
            // Some key may always be reserved; a transaction waits only for the reservations before it.
            let waits = mode.writes() && states.iter().any(|(_, it)| it.blocked.has_reservations());
            return if waits { Err(Refusal::NeedsTransaction) } else { Ok(()) };
        }
        let intent = self.intent(mode, command.properties);
        for key in command.key_positions(args).filter_map(|at| args.get(at)) {
            let id = self.layout.partition_of(self.db, key);
            let Ok(at) = states.binary_search_by_key(&id, |(id, _)| *id) else { continue };
            let state = &mut *states[at].1;
            let place = (self.db, state.store.hash(key));
            if state.is_reserved(place, &intent, self.wall) {
                let is_moving = state.blocked.is_moving(place, self.wall);
                return Err(Refusal::Locked(if is_moving { Blocker::MovingQueue } else { Blocker::Ending }));
            }
        }
        Ok(())
    }

    /// The current request's use of a key.
    pub(crate) fn intent(&self, mode: Mode, properties: Properties) -> Intent {
        Intent { client: self.client(), worker: self.reply_to.worker, mode, properties, is_in_burst: false }
    }

    pub(crate) fn client(&self) -> Option<ClientKey> {
        ClientKey::of(self.reply_to, self.client_tag)
    }

    pub(crate) fn is_ready(
        &self,
        blocking: &Blocking,
        args: Args<'_>,
        states: &mut [LockedState<'_>],
    ) -> bool {
        let mut accesses: Vec<Access<'_>> =
            states.iter_mut().map(|(id, state)| access(*id, state, self.encodes)).collect();
        let mut context = ReadCtx::new(self.db, self.wall, self.partition_locks.len(), &mut accesses);
        context.follow(self.layout.prefix_rules());
        context.touch = false;
        (blocking.ready)(&mut context, args)
    }

    /// Undoes [`Executor::await_data`].
    pub(crate) fn cancel_await(
        &mut self,
        command: &Command,
        args: Args<'_>,
        routes: &[Route],
        blocked_at: u64,
        reply_to: ReplyTo,
    ) -> Result<(), Refusal> {
        let mut locked = self.lock(routes)?;
        let mut states = locked.states(routes);
        for key in command.awaited().key_positions(args).filter_map(|index| args.get(index)) {
            // An await is cancelled where it was registered, even if its key has been placed anew since.
            let known = self.layout.is_original().then(|| self.layout.partition_of(self.db, key));
            for (_, state) in states.iter_mut().filter(|(held, _)| known.is_none_or(|id| id == *held)) {
                let place = (self.db, state.store.hash(key));
                state.cancel_await(place, blocked_at, reply_to, self.wall, self.woken);
            }
        }
        Ok(())
    }

    fn each_key(
        &mut self,
        command: &Command,
        args: Args<'_>,
        states: &mut [LockedState<'_>],
        mut visit: impl FnMut(&mut Self, &mut State, (u8, u64), &[u8]),
    ) {
        for key in command.awaited().key_positions(args).filter_map(|index| args.get(index)) {
            let id = self.layout.partition_of(self.db, key);
            if let Some((_, state)) = states.iter_mut().find(|(held, _)| *held == id) {
                let hash = state.store.hash(key);
                let place = (self.db, hash);
                visit(self, state, place, key);
            }
        }
    }
}
