//! The blocked clients of one partition, by the keys they wait for.
//!
//! A client is queued on each of its keys, in the order in which clients blocked. When a key changes and has
//! data, the first client that pops is woken. It retries, which changes the key and wakes the next; if
//! another client was faster, it is queued again at its old position. Stream consumers take turns likewise,
//! per group. Clients that only read are woken by every change except those made by consumers. The queues are
//! under the partition's lock and do not migrate: when this node stops being primary, all clients are woken
//! and look for the new one.
//!
//! A consumer with CLAIM is also woken when an entry is released, and by the periodic sweep when one has been
//! idle for long enough.
//!
//! Clients that wait for a cache fill are all woken by a value. If the lease ends without one, they are woken
//! up to the first that takes a token. The sweep notices a lease that runs out.

use crate::base::{Owner, ReplyTo, SlabId};
use commands::Args;
use commands::context::{TOUCHED_ALL, Touched};
use commands::table::Blocking;
use effect::{Kind, StreamId};
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use stdx::Wall;
use store::{Group, Partition, Stream, ValueRef};

/// Database and hash of a key.
type Place = (u8, u64);
/// Clients that take turns: the consumers of one group of a key, or else all that pop from it.
type Line = (Place, Option<Arc<[u8]>>);

/// The blocked clients of one partition.
#[derive(Default)]
pub(crate) struct BlockedClients {
    queues: HashMap<Place, Queue>,
    /// Awaited keys that have changed since the last wake-up.
    changed: Vec<Place>,
    /// Elements reserved for woken clients; no entry is empty.
    promises: HashMap<Line, Vec<Promise>>,
}

/// An element reserved for a woken client that has not retried yet; later clients queue behind it.
struct Promise {
    who: ReplyTo,
    /// It existed at the last sweep; the next one drops it.
    is_old: bool,
}

impl Promise {
    /// A woken client sends a new request, so the slot is not compared.
    fn is_to(&self, who: ReplyTo) -> bool {
        (self.who.worker, self.who.owner) == (who.worker, who.owner)
    }
}

struct Queue {
    key: Vec<u8>,
    /// In the order in which they began to wait.
    clients: Vec<Client>,
}

/// One client in one queue.
#[derive(Clone)]
pub(crate) struct Client {
    /// When it began to wait, in nanoseconds of the wall clock of the node that it is connected to.
    since: u64,
    /// Where the wake-up goes.
    reply_to: ReplyTo,
    /// Whether it takes what it finds.
    takes: bool,
    /// The consumer group that it reads for.
    group: Option<Arc<[u8]>>,
    /// The least idle time of the pending entries that it claims.
    claim: Option<u64>,
    /// The type that it waits for; `None` if any change concerns it.
    kind: Option<Kind>,
    /// If it waits for a cache fill: whether it takes a token.
    wants_token: Option<bool>,
}

impl Client {
    /// One that waits with this command.
    pub(crate) fn new(blocking: &Blocking, args: Args<'_>, since: u64, reply_to: ReplyTo) -> Client {
        let consuming = blocking.group.map(|group| group(args));
        let (group, claim) = (consuming.map(|it| it.group.into()), consuming.and_then(|it| it.claim));
        let wants_token = blocking.wants_token.map(|wants| wants(args));
        Client { since, reply_to, takes: blocking.takes, group, claim, kind: blocking.kind, wants_token }
    }
}

impl BlockedClients {
    pub(crate) fn is_empty(&self) -> bool {
        self.queues.is_empty() && self.promises.is_empty()
    }

    /// Whether `who` may pop from this key: it was woken for it, or no woken client is outstanding.
    pub(crate) fn may_take(&mut self, place: Place, who: ReplyTo) -> bool {
        let line = (place, None);
        let Some(promises) = self.promises.get_mut(&line) else { return true };
        let before = promises.len();
        promises.retain(|promise| !promise.is_to(who));
        let was_woken = promises.len() < before;
        if promises.is_empty() {
            self.promises.remove(&line);
        }
        was_woken
    }

    /// A woken consumer has retried. Drops one reservation only: others may share its link.
    pub(crate) fn has_come(&mut self, place: Place, group: &[u8], who: ReplyTo) {
        let line = (place, Some(group.into()));
        let Some(promises) = self.promises.get_mut(&line) else { return };
        if let Some(at) = promises.iter().position(|promise| promise.is_to(who)) {
            promises.remove(at);
        }
        if promises.is_empty() {
            self.promises.remove(&line);
        }
    }

    /// Number of awaited keys, and of those with a client that is to be woken if the key is deleted.
    pub(crate) fn keys(&self) -> (u64, u64) {
        let is_missed = |queue: &&Queue| queue.clients.iter().any(|client| client.kind.is_none());
        (self.queues.len() as u64, self.queues.values().filter(is_missed).count() as u64)
    }

    /// One more client waits for a key.
    pub(crate) fn add(&mut self, place: Place, key: &[u8], client: Client) {
        let queue =
            self.queues.entry(place).or_insert_with(|| Queue { key: key.to_vec(), clients: Vec::new() });
        let at = queue.clients.partition_point(|other| other.since <= client.since);
        queue.clients.insert(at, client);
    }

    /// Removes a client from a key's queue.
    pub(crate) fn remove(&mut self, place: Place, reply_to: ReplyTo) {
        if let Some(queue) = self.queues.get_mut(&place) {
            queue.clients.retain(|client| client.reply_to != reply_to);
            if queue.clients.is_empty() {
                self.queues.remove(&place);
            }
        }
    }

    /// Removes the clients that blocked over a link that is gone.
    pub(crate) fn forget_link(&mut self, worker: u16, link: SlabId) {
        self.keep_promises(|Promise { who, .. }| (who.worker, who.owner) != (worker, Owner::Link(link)));
        self.queues.retain(|_, queue| {
            queue.clients.retain(|Client { reply_to, .. }| {
                (reply_to.worker, reply_to.owner) != (worker, Owner::Link(link))
            });
            !queue.clients.is_empty()
        });
    }

    /// These keys have changed.
    pub(crate) fn note(&mut self, touched: &[Touched]) {
        for Touched { place, .. } in touched.iter().filter(|touched| touched.wakes_clients) {
            if place.1 == TOUCHED_ALL {
                self.changed.extend(self.queues.keys().filter(|(db, _)| *db == place.0));
            } else if self.queues.contains_key(place) {
                self.changed.push(*place);
            }
        }
    }

    /// Dequeues the clients of changed keys that may find data now.
    pub(crate) fn wake(&mut self, store: &Partition, now: Wall, woken: &mut Vec<ReplyTo>) {
        let mut changed = std::mem::take(&mut self.changed);
        for place in changed.drain(..) {
            self.wake_for(place, store, now, true, woken);
        }
        self.changed = changed;
    }

    /// Wakes the next clients for data whose woken client never retried, or that has become claimable.
    pub(crate) fn sweep(&mut self, store: &Partition, now: Wall, woken: &mut Vec<ReplyTo>) {
        self.keep_promises(|promise| !std::mem::replace(&mut promise.is_old, true));
        // A client that was woken a moment ago may still retry.
        let promised: HashSet<Place> = self.promises.keys().map(|(place, _)| *place).collect();
        let places: Vec<Place> =
            self.queues.keys().copied().filter(|place| !promised.contains(place)).collect();
        for place in places {
            self.wake_for(place, store, now, false, woken);
        }
    }

    /// Dequeues all clients.
    pub(crate) fn wake_all(&mut self, woken: &mut Vec<ReplyTo>) {
        self.changed.clear();
        self.promises.clear();
        woken.extend(self.queues.drain().flat_map(|(_, queue)| queue.clients).map(|client| client.reply_to));
    }

    fn keep_promises(&mut self, mut keeps: impl FnMut(&mut Promise) -> bool) {
        self.promises.retain(|_, promises| {
            promises.retain_mut(&mut keeps);
            !promises.is_empty()
        });
    }

    fn wake_for(
        &mut self,
        place: Place,
        store: &Partition,
        now: Wall,
        has_changed: bool,
        woken: &mut Vec<ReplyTo>,
    ) {
        let Some(queue) = self.queues.get_mut(&place) else { return };
        let (db, hash) = place;
        let entry = store.peek(db, &queue.key, hash, now);
        let value = entry.as_ref().map(|entry| entry.value());
        let kind = value.as_ref().and_then(kind_of);
        let stream = if let Some(ValueRef::Stream(stream)) = value { Some(stream) } else { None };
        let mut available = value.and_then(|value| value.elements_len()).unwrap_or(0).min(1);
        // Groups with new entries whose first consumer has been looked at.
        let mut seen: HashSet<Arc<[u8]>> = HashSet::new();
        // By group and idle time, the claimable entries for which no client has been woken.
        let mut claimable = HashMap::new();
        let stale = || store.peek_stale(db, &queue.key, hash, now);
        let has_value =
            entry.is_some() || stale().is_some_and(|it| matches!(it.value(), ValueRef::String(_)));
        let mut is_leased = store.cache_leases.is_held(place, now);
        queue.clients.retain(|client| {
            let is_wanted = client.kind.is_none() || client.kind == kind;
            let line = || (place, client.group.clone());
            let consumes = client.group.as_ref().and_then(|name| Some((name, stream?, stream?.group(name)?)));
            let wakes = match consumes {
                Some((name, stream, group)) => {
                    let promised = || self.promises.get(&line()).map_or(0, Vec::len);
                    let has_new = first_new(stream, group).is_some_and(|first| {
                        seen.insert(Arc::clone(name))
                            && stream.range(first, StreamId::MAX).nth(promised()).is_some()
                    });
                    has_new
                        || client.claim.is_some_and(|idle_min| {
                            let all = || stream.claimable(group, idle_min, now).skip(promised());
                            claimable.entry((Arc::clone(name), idle_min)).or_insert_with(all).next().is_some()
                        })
                }
                None if client.wants_token.is_some() => {
                    let wakes = has_value || !is_leased;
                    is_leased |= client.wants_token == Some(true);
                    wakes
                }
                None if client.takes => is_wanted && available > 0,
                None => is_wanted && has_changed,
            };
            available -= usize::from(client.takes && wakes);
            if wakes {
                woken.push(client.reply_to);
                if client.takes || consumes.is_some() {
                    self.promises
                        .entry(line())
                        .or_default()
                        .push(Promise { who: client.reply_to, is_old: false });
                }
            }
            !wakes
        });
        if queue.clients.is_empty() {
            self.queues.remove(&place);
        }
    }
}

/// The first id not yet delivered to a group, if there are such entries.
fn first_new(stream: &Stream, group: &Group) -> Option<StreamId> {
    group.last_id().next().filter(|first| stream.newest_id() >= Some(*first))
}

/// The type of a value, if clients can block on it.
fn kind_of(value: &ValueRef<'_>) -> Option<Kind> {
    match value {
        ValueRef::List(_) => Some(Kind::List),
        ValueRef::SortedSet(_) => Some(Kind::SortedSet),
        ValueRef::Stream(_) => Some(Kind::Stream),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use effect::{Effect, Elements, StreamChange};

    const NOW: Wall = Wall(1);

    fn client(number: u32, takes: bool) -> Client {
        let owner = Owner::Blocked(SlabId { index: number, generation: 0 });
        Client {
            since: u64::from(number),
            reply_to: ReplyTo { worker: 0, owner, slot: u64::from(number) },
            takes,
            group: None,
            claim: None,
            kind: takes.then_some(Kind::SortedSet),
            wants_token: None,
        }
    }

    fn put(store: &mut Partition, members: &[&[u8]]) -> Place {
        let hash = store.hash(b"key");
        let scored: Vec<&[u8]> = members.iter().flat_map(|member| [&[0; 8][..], member]).collect();
        let elements = Elements::words(&scored);
        store.apply(&Effect::PutElements { db: 0, key: b"key", kind: Kind::SortedSet, elements }, hash, NOW);
        (0, hash)
    }

    fn slots(woken: &mut Vec<ReplyTo>) -> Vec<u64> {
        woken.drain(..).map(|reply_to| reply_to.slot).collect()
    }

    #[test]
    fn those_who_take_are_woken_in_order_and_only_for_what_is_there() {
        let (mut store, mut blocked, mut woken) = (Partition::new(1), BlockedClients::default(), Vec::new());
        let place = (0, store.hash(b"key"));
        for number in [3, 1, 2, 4] {
            blocked.add(place, b"key", client(number, true));
        }
        blocked.add(place, b"key", client(9, false));
        blocked.wake(&store, NOW, &mut woken);
        assert!(woken.is_empty(), "nothing has changed");
        put(&mut store, &[b"a", b"b"]);
        blocked.note(&[(1, 7), place].map(|place| Touched {
            place,
            ends_watches: true,
            wakes_clients: true,
        }));
        blocked.wake(&store, NOW, &mut woken);
        assert_eq!(slots(&mut woken), [1, 9]);
        blocked.remove(place, client(3, true).reply_to);
        for next in [2, 4] {
            blocked.sweep(&store, NOW, &mut woken);
            assert!(woken.is_empty(), "the one before may come yet");
            blocked.sweep(&store, NOW, &mut woken);
            assert_eq!(slots(&mut woken), [next]);
        }
        let may_take = |blocked: &mut BlockedClients, number| {
            blocked.may_take(place, ReplyTo { slot: 99, ..client(number, true).reply_to })
        };
        assert_eq!([5, 2, 4].map(|number| may_take(&mut blocked, number)), [false, false, true]);
        assert!(blocked.is_empty() && may_take(&mut blocked, 5));
        blocked.add(place, b"key", client(5, true));
        blocked.add(place, b"key", client(6, false));
        blocked.wake_all(&mut woken);
        assert_eq!((slots(&mut woken), blocked.is_empty()), (vec![5, 6], true));
    }

    #[test]
    fn an_entry_wakes_one_consumer_of_each_group() {
        let (mut store, mut blocked) = (Partition::new(1), BlockedClients::default());
        let place = (0, store.hash(b"key"));
        let change = |store: &mut Partition, blocked: &mut BlockedClients, change| {
            let (effect, mut woken) = (Effect::ChangeStream { db: 0, key: b"key", change }, Vec::new());
            store.apply(&effect, place.1, NOW);
            blocked.note(&[Touched::by(&effect, place.1)]);
            blocked.wake(store, NOW, &mut woken);
            slots(&mut woken)
        };
        let id = |ms| StreamId { ms, ..StreamId::MIN };
        let append = |ms| StreamChange::Append { id: id(ms), fields: Elements::words(&[b"f", b"v"]) };
        let read = |group, ms| StreamChange::PutGroup { group, last: id(ms), read: None };
        for (group, numbers) in [(b"a", 1..6), (b"b", 11..16)] {
            change(&mut store, &mut blocked, read(group, 0));
            for number in numbers {
                blocked.add(place, b"key", Client { group: Some(group[..].into()), ..client(number, false) });
            }
        }
        assert_eq!(change(&mut store, &mut blocked, append(1)), [1, 11]);
        blocked.has_come(place, b"a", client(1, false).reply_to);
        assert!(change(&mut store, &mut blocked, read(b"a", 1)).is_empty(), "11 is still on its way");
        assert_eq!(change(&mut store, &mut blocked, append(2)), [2, 12]);
        // Client 2 never retries.
        let mut woken = Vec::new();
        blocked.sweep(&store, NOW, &mut woken);
        assert!(woken.is_empty());
        blocked.sweep(&store, NOW, &mut woken);
        assert_eq!(slots(&mut woken), [3, 13]);
        assert_eq!(change(&mut store, &mut blocked, StreamChange::RemoveGroup { group: b"a" }), [4, 5, 14]);
    }

    #[test]
    fn other_kinds_and_lost_links_are_none_of_its_business() {
        let (mut store, mut blocked, mut woken) = (Partition::new(1), BlockedClients::default(), Vec::new());
        let place = put(&mut store, &[b"a"]);
        let waits_for_list = Client { kind: Some(Kind::List), ..client(1, true) };
        let wants_all = Client { kind: None, ..client(2, false) };
        let link = SlabId { index: 7, generation: 1 };
        let over_link = Client {
            reply_to: ReplyTo { owner: Owner::Link(link), ..wants_all.reply_to },
            ..wants_all.clone()
        };
        for client in [waits_for_list, wants_all.clone(), over_link] {
            blocked.add(place, b"key", client);
        }
        blocked.forget_link(0, link);
        let change = StreamChange::RemoveConsumer { group: b"g", consumer: b"c" };
        blocked.note(&[Touched::by(&Effect::ChangeStream { db: 0, key: b"key", change }, place.1)]);
        blocked.wake(&store, NOW, &mut woken);
        assert!(woken.is_empty(), "consumers are nothing to wait for");
        blocked.note(&[Touched { place, ends_watches: true, wakes_clients: true }]);
        blocked.wake(&store, NOW, &mut woken);
        assert_eq!(woken, [wants_all.reply_to]);
        blocked.sweep(&store, NOW, &mut woken);
        assert_eq!((woken.len(), blocked.is_empty()), (1, false));
    }
}
