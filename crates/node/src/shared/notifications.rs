//! Shared state beside partitions: keyspace events, shutdown, `CLIENT PAUSE` and lazy free.

use super::mail::Mail;
use super::{Paused, Shared};
use crate::base::slab::SlabId;
use commands::events::{Event, Events};
use commands::host::Pause;
use std::collections::HashSet;
use std::sync::atomic::Ordering;
use stdx::Mono;
use store::Garbage;

impl Shared {
    /// Which keyspace events are published.
    #[inline]
    pub(crate) fn events(&self) -> Events {
        Events::from_bits(self.events.load(Ordering::Relaxed))
    }

    /// Reloads the enabled events from the configuration.
    pub(crate) fn refresh_events(&self) {
        let events = self.platform.limits().events;
        self.events.store(events.bits(), Ordering::Relaxed);
        if !events.is_on() {
            self.happened.lock().clear();
        }
    }

    /// Queues events for publishing. Their partitions must be locked, to keep the order of changes.
    pub(crate) fn note_events(&self, events: &mut Vec<Event>) {
        if !events.is_empty() {
            self.happened.lock().append(events);
        }
    }

    /// Asks full nodes to take replicas without waiting for a down member: this stopping node has the last.
    pub fn ask_for_copies(&self) {
        self.post(0, Mail::AskForCopies);
    }

    /// Makes the [`crate::Coordinator`] hand over every partition that has a replica, before shutdown.
    pub fn hand_over_all(&self) {
        self.hands_over_all.store(true, Ordering::Release);
    }

    /// Whether [`Shared::hand_over_all`] has been called.
    pub(crate) fn is_stopping(&self) -> bool {
        self.hands_over_all.load(Ordering::Acquire)
    }

    /// Begins a `CLIENT PAUSE`, or extends the time or scope of the current one.
    pub(crate) fn pause(&self, until: Mono, what: Pause, now: Mono) {
        let mut paused = self.paused.lock();
        match paused.as_mut().filter(|present| present.until > now) {
            Some(present) => {
                (present.until, present.what) = (present.until.max(until), present.what.max(what));
            }
            None => *paused = Some(Paused { until, what, clients: HashSet::new() }),
        }
        self.is_paused.store(true, Ordering::Release);
        drop(paused);
        self.changed();
    }

    /// Ends a `CLIENT PAUSE`.
    pub(crate) fn unpause(&self) {
        let mut paused = self.paused.lock();
        *paused = None;
        self.is_paused.store(false, Ordering::Release);
        drop(paused);
        self.changed();
    }

    /// Clients whose commands wait: for data, for replicas, or for the end of a `CLIENT PAUSE`.
    pub(crate) fn waiting_clients(&self) -> HashSet<(u16, SlabId)> {
        let mut waiting = self.blocked.lock().clone();
        if let Some(paused) = &*self.paused.lock() {
            waiting.extend(&paused.clients);
        }
        waiting
    }

    /// Ends a pause that has expired.
    pub(crate) fn end_pause(&self, now: Mono) {
        let mut present = self.paused.lock();
        if present.take_if(|paused| paused.until <= now).is_some() {
            self.is_paused.store(false, Ordering::Release);
            drop(present);
            self.changed();
        }
    }

    /// Frees what changes have left behind, here if that is quick. No partition must be locked.
    pub(crate) fn free(&self, garbage: Garbage) {
        if garbage.is_slow_to_free() {
            self.platform.discard(garbage);
        }
    }
}
