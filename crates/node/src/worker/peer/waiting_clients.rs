//! A peer's clients whose requests have not taken effect here yet: their later requests wait behind those.

use crate::base::{IdHasher, Owner, ReplyTo};
use crate::worker::peer::PeerLinks;
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::hash::BuildHasherDefault;

type ById<V> = HashMap<u64, V, BuildHasherDefault<IdHasher>>;

/// The waiting clients of one link, by client number.
#[derive(Default)]
pub(crate) struct WaitingClients {
    /// Per client, how many requests are deferred and how many are part of a transaction.
    counts: ById<Counts>,
    /// The client of each request in a transaction, by request id.
    in_transactions: ById<u32>,
    /// Those requests whose clients were killed.
    cancelled: Vec<u64>,
}

/// The waiting requests of one client.
#[derive(Default, PartialEq)]
struct Counts {
    deferred: u32,
    in_transactions: u32,
}

impl PeerLinks {
    /// The client number of this request of a transaction; 0 unless it came over a link.
    pub(crate) fn client_in_transaction(&self, reply_to: ReplyTo) -> u32 {
        let Owner::Link(link) = reply_to.owner else { return 0 };
        self.links.get(link).and_then(|it| it.waiting.in_transactions.get(&reply_to.slot)).map_or(0, |it| *it)
    }
}

impl WaitingClients {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.counts.is_empty()
    }

    pub(crate) fn has(&self, client: u32) -> bool {
        self.counts.contains_key(&u64::from(client))
    }

    pub(crate) fn has_deferred(&self, client: u32) -> bool {
        self.counts.get(&u64::from(client)).is_some_and(|counts| counts.deferred > 0)
    }

    /// How many requests of a client are part of a transaction.
    pub(crate) fn in_transaction(&self, client: u32) -> u32 {
        self.counts.get(&u64::from(client)).map_or(0, |counts| counts.in_transactions)
    }

    /// The requests that are part of a transaction, each with its client.
    pub(crate) fn in_transactions(&self) -> impl Iterator<Item = (u64, u32)> {
        self.in_transactions.iter().map(|(id, client)| (*id, *client))
    }

    pub(crate) fn defer(&mut self, client: u32) {
        self.counts.entry(u64::from(client)).or_default().deferred += 1;
    }

    pub(crate) fn undefer(&mut self, client: u32) {
        self.take(client, Counts { deferred: 1, in_transactions: 0 });
    }

    pub(crate) fn begin_transaction(&mut self, id: u64, client: u32) {
        self.counts.entry(u64::from(client)).or_default().in_transactions += 1;
        let former = self.in_transactions.insert(id, client);
        debug_assert_eq!(former, None, "a request that is counted twice would hold its client up for ever");
    }

    /// Marks a request's client as killed; false if the request is not part of a transaction.
    pub(crate) fn cancel(&mut self, id: u64) -> bool {
        let is_known = self.in_transactions.contains_key(&id);
        if is_known && !self.is_cancelled(id) {
            self.cancelled.push(id);
        }
        is_known
    }

    pub(crate) fn is_cancelled(&self, id: u64) -> bool {
        self.cancelled.contains(&id)
    }

    /// Removes an answered request; returns whether other requests of its client waited for its transaction.
    #[inline]
    pub(crate) fn answered(&mut self, id: u64) -> bool {
        let client = if self.is_empty() { None } else { self.in_transactions.remove(&id) };
        client.is_some_and(|client| {
            self.cancelled.retain(|cancelled| *cancelled != id);
            self.take(client, Counts { deferred: 0, in_transactions: 1 })
        })
    }

    /// Decrements a client's counts; returns whether it has requests left.
    fn take(&mut self, client: u32, ended: Counts) -> bool {
        let Entry::Occupied(mut counts) = self.counts.entry(u64::from(client)) else { return false };
        counts.get_mut().deferred -= ended.deferred;
        counts.get_mut().in_transactions -= ended.in_transactions;
        let are_left = *counts.get() != Counts::default();
        if !are_left {
            counts.remove();
        }
        are_left
    }
}
