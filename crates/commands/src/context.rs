//! What a handler may touch: the partitions of its keys, to read or to write.
//!
//! A read context cannot mutate. A write context has [`WriteCtx::emit`], which applies the effect to the
//! store, encodes it into the partition's record and notes the key for WATCH in one step, so that no handler
//! can forget one of them. For filters, [`WriteCtx::change_filter`] makes the change first and then encodes
//! and notes its result. Most commands touch one partition; then no slot is computed, because the router has
//! already done so.

mod attributes;
mod cache_leases;
mod default_ttl;
mod new_value;

pub(crate) use self::new_value::NewValue;
pub use self::new_value::Parts;
use crate::error::{Outcome, copies};
use crate::events::Event;
use crate::filter::FilterChange;
use effect::{Cause, Effect, Elements, IdempotenceLimits, Kind, RecordBuilder};
use stdx::prefix_rules::NO_PREFIX_RULES;
use stdx::{PartitionId, PrefixRules, Random, Slot, Wall};
use store::eviction::Policy;
use store::{EntryRef, FilterMut, Locator, Partition, Use};

/// In a list of touched keys: every key of the database. A key may hash to the same number; it is then noted
/// as touched once too often, which WATCH allows.
pub const TOUCHED_ALL: u64 = u64::MAX;

/// A key that has been changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Touched {
    /// Its database, and its hash or [`TOUCHED_ALL`].
    pub place: (u8, u64),
    /// Whether the change invalidates a WATCH on the key.
    pub ends_watches: bool,
    /// Whether clients blocked on the key must check it again.
    pub wakes_clients: bool,
}

impl Touched {
    /// The key with this hash, changed by this effect.
    #[inline(always)]
    pub fn by(effect: &Effect<'_>, hash: u64) -> Touched {
        Touched {
            place: (effect.db(), hash),
            ends_watches: effect.ends_watches(),
            wakes_clients: effect.wakes_clients(),
        }
    }
}

/// One locked partition, and where its changes are noted.
pub struct Access<'a> {
    /// Which partition this is.
    pub id: PartitionId,
    /// Its keys and values.
    pub store: &'a mut Partition,
    /// The effects of the command, encoded in the order in which they were applied.
    pub record: &'a mut RecordBuilder,
    /// Every key that was changed.
    pub touched: &'a mut Vec<Touched>,
    /// Whether effects are encoded; false if nothing replicates, persists or observes them.
    pub log: bool,
}

impl Access<'_> {
    /// Applies an effect, encodes it and marks the key at `at` as touched. An effect without a key has the
    /// hash [`TOUCHED_ALL`].
    #[inline(always)]
    pub(crate) fn emit(&mut self, effect: &Effect<'_>, at: Locator, now: Wall) {
        if self.store.has_default_ttls() {
            return self.emit_with_default_ttl(effect, at, now);
        }
        self.emit_exactly(effect, at, now);
    }

    /// Like `emit`, without the store's default TTL.
    #[inline(always)]
    fn emit_exactly(&mut self, effect: &Effect<'_>, at: Locator, now: Wall) {
        if !self.store.apply(effect, at, now) {
            self.record.mark_corrupt();
        }
        self.note(effect, at);
    }

    /// Encodes a change that has been made and notes the key as touched.
    #[inline(always)]
    fn note(&mut self, effect: &Effect<'_>, at: Locator) {
        if self.log {
            self.record.push(effect);
        }
        self.touched.push(Touched::by(effect, at.hash()));
        self.note_for_leases(effect, at.hash());
    }

    /// Like `note`, for a value that was stored without an effect.
    fn note_value(&mut self, db: u8, key: &[u8], at: Locator) {
        if self.log {
            self.store.with_key(db, key, at, &mut |effect| self.record.push(&effect));
        }
        self.touched.push(Touched { place: (db, at.hash()), ends_watches: true, wakes_clients: true });
        self.store.cache_leases.void((db, at.hash()));
    }
}

/// What the router already knows about one key of a command.
#[derive(Clone, Copy, Debug)]
pub struct Placed<'a> {
    /// The key: the same bytes in memory as the command's argument, not merely equal ones.
    pub key: &'a [u8],
    /// Its hash, see [`Partition::hash`], and where it was seen.
    pub locator: Locator,
    /// Index of the key's partition among the accesses.
    pub access: usize,
}

/// What a command that reads may use.
pub struct ReadCtx<'a> {
    /// The database that the client has selected.
    pub db: u8,
    /// The time of the whole command: a key is expired or not, never both.
    pub now: Wall,
    /// Whether looking at a key counts as an access; false for a client in NO-TOUCH mode.
    pub touch: bool,
    /// The eviction policy, which decides which accesses are tracked. No eviction unless the caller sets it.
    pub policy: Policy,
    set: AccessSet<'a>,
}

/// What a command that writes may use: all that a read may, and [`WriteCtx::emit`].
pub struct WriteCtx<'a> {
    /// The database that the client has selected.
    pub db: u8,
    /// The time of the whole command.
    pub now: Wall,
    /// Whether looking at a key counts as an access; false for a client in NO-TOUCH mode.
    pub touch: bool,
    /// The limits that a new stream gets.
    pub idempotence: IdempotenceLimits,
    /// The command comes from the source of a standby.
    pub(crate) is_standby: bool,
    /// If the caller has put this here, a large result is left in it instead of being stored.
    pub parts: Option<Box<Parts>>,
    set: AccessSet<'a>,
}

struct AccessSet<'a> {
    partitions: u16,
    rules: &'a PrefixRules,
    accesses: &'a mut [Access<'a>],
    /// Keys in the order in which the command will most likely ask for them.
    placed: &'a [Placed<'a>],
    /// Index of the placed key that was requested last.
    at: usize,
    lookups: Lookups,
}

/// A command's reads of keys: INFO's keyspace_hits and keyspace_misses, and the `keymiss` events.
#[derive(Default)]
pub struct Lookups {
    /// Those that found their key.
    pub hits: u64,
    /// Those that did not.
    pub misses: u64,
    /// Whether the command asked about a key without accessing it.
    pub has_inspected: bool,
    /// The events of the misses; collected only if the caller has put a list here.
    pub events: Option<Vec<Event>>,
}

impl Lookups {
    #[inline]
    fn count(&mut self, is_hit: bool) {
        *(if is_hit { &mut self.hits } else { &mut self.misses }) += 1;
    }
}

impl<'a> AccessSet<'a> {
    /// The index of a key's access, its locator, and its index among the placed keys.
    #[inline]
    fn find(&self, key: &[u8]) -> (usize, Locator, usize) {
        // Commands take their keys in order, and some look at one twice.
        for at in [self.at, self.at + 1] {
            if let Some(placed) = self.placed.get(at)
                && std::ptr::eq(placed.key, key)
            {
                return (placed.access, placed.locator, at);
            }
        }
        self.search(key)
    }

    #[cold]
    #[inline(never)]
    fn search(&self, key: &[u8]) -> (usize, Locator, usize) {
        let index = match &*self.accesses {
            [_] => 0,
            several => {
                let id = self.rules.partition_of(key, self.partitions);
                several.binary_search_by_key(&id, |access| access.id).expect(ROUTED)
            }
        };
        (index, self.accesses[index].store.hash(key).into(), self.at)
    }

    #[inline]
    fn of(&mut self, key: &[u8]) -> (&mut Access<'a>, Locator) {
        let (index, locator, at) = self.find(key);
        self.at = at;
        (&mut self.accesses[index], locator)
    }

    #[inline]
    fn of_ref(&self, key: &[u8]) -> (&Access<'a>, Locator) {
        let (index, locator, _) = self.find(key);
        (&self.accesses[index], locator)
    }
}

const ROUTED: &str = "the dispatcher locks the partition of every key that the command's row names";

macro_rules! reads {
    ($context:ident $(, $field:ident: $value:expr)*) => {
        impl<'a> $context<'a> {
            /// A context over the locked partitions of the command's keys.
            ///
            /// `partitions` is the number of partitions of the cluster; `accesses` are in their order.
            #[inline]
            pub fn new(db: u8, now: Wall, partitions: u16, accesses: &'a mut [Access<'a>]) -> $context<'a> {
                assert!(!accesses.is_empty(), "a command runs on at least one partition");
                let (rules, lookups) = (&NO_PREFIX_RULES, Lookups::default());
                let set = AccessSet { partitions, rules, accesses, placed: &[], at: 0, lookups };
                $context { db, now, touch: true, $($field: $value,)* set }
            }

            /// Supplies the rules by which keys are found in several partitions.
            #[inline]
            pub fn follow(&mut self, rules: &'a PrefixRules) {
                self.set.rules = rules;
            }

            /// Supplies keys that are already located, to save look-ups. Any subset will do, but each must be
            /// correct.
            #[inline]
            pub fn place(&mut self, placed: &'a [Placed<'a>]) {
                self.set.placed = placed;
            }

            /// The entry of `key`; `touch` makes it an access, and `is_read` a hit or a miss.
            #[inline(always)]
            fn look_up(&mut self, key: &[u8], touch: bool, is_read: bool) -> Option<EntryRef<'_>> {
                let (db, now) = (self.db, self.now);
                let (index, at, place) = self.set.find(key);
                self.set.at = place;
                let AccessSet { accesses, lookups, .. } = &mut self.set;
                let store = &mut *accesses[index].store;
                store.free_plain_copies(db, Some(key));
                let entry = store.look_up(store::Reader { db, touch, now }, key, at);
                if is_read {
                    lookups.count(entry.is_some());
                    if let (None, Some(events)) = (&entry, &mut lookups.events) {
                        events.push(Event::missed(db, key));
                    }
                }
                entry
            }

            /// A random generator for a command that samples `key`.
            pub(crate) fn random(&mut self, key: &[u8]) -> Random {
                let (access, _) = self.set.of(key);
                Random::seeded(access.store.draw())
            }

            /// The reads of keys so far.
            pub fn lookups(&mut self) -> &mut Lookups {
                &mut self.set.lookups
            }

            /// The entry of `key` without counting as an access.
            pub fn peek(&self, key: &[u8]) -> Option<EntryRef<'_>> {
                self.peek_in(self.db, key)
            }

            /// As `peek`, in another database.
            pub fn peek_in(&self, db: u8, key: &[u8]) -> Option<EntryRef<'_>> {
                let (access, at) = self.set.of_ref(key);
                access.store.peek(db, key, at, self.now)
            }

            /// Whether the command was given every key: of this slot, or of all slots.
            pub(crate) fn holds(&self, slot: Option<Slot>) -> bool {
                let AccessSet { partitions, accesses, .. } = &self.set;
                match slot {
                    None => accesses.len() == usize::from(*partitions),
                    Some(slot) => {
                        let id = PartitionId::of_slot(slot, *partitions);
                        accesses.iter().any(|access| *partitions == 1 || access.id == id)
                    }
                }
            }

            /// The store of a partition of this command, to look at.
            ///
            /// # Panics
            /// If the command was not given that partition.
            pub fn access(&self, id: PartitionId) -> &Partition {
                self.set.accesses.iter().find(|access| access.id == id).expect(ROUTED).store
            }

            /// The store of the only partition that a command of `Run::Partitions` or `Run::Scan` is given.
            pub fn only(&self) -> &Partition {
                debug_assert_eq!(self.set.accesses.len(), 1);
                self.set.accesses[0].store
            }
        }
    };
}

reads!(ReadCtx, policy: Policy::NoEviction);
reads!(WriteCtx, idempotence: IdempotenceLimits::INITIAL, is_standby: false, parts: None);

impl ReadCtx<'_> {
    /// The entry of `key`, if there is one that has not expired; counts as an access, and as a hit or miss.
    #[inline]
    pub fn get(&mut self, key: &[u8]) -> Option<EntryRef<'_>> {
        self.look_up(key, self.touch, true)
    }

    /// As `get`, but no access: for questions about a key rather than its value.
    #[inline]
    pub(crate) fn inspect(&mut self, key: &[u8]) -> Option<EntryRef<'_>> {
        self.set.lookups.has_inspected = true;
        self.look_up(key, false, true)
    }

    /// As `inspect`, but a miss raises no event.
    pub(crate) fn inspect_quietly(&mut self, key: &[u8]) -> Option<EntryRef<'_>> {
        self.set.lookups.has_inspected = true;
        self.set.lookups.count(self.peek(key).is_some());
        self.peek(key)
    }
}

impl WriteCtx<'_> {
    /// The entry of `key`, if there is one that has not expired; counts as an access.
    #[inline]
    pub fn get(&mut self, key: &[u8]) -> Option<EntryRef<'_>> {
        self.look_up(key, self.touch, false)
    }

    /// As `get`, and counts as a hit or miss: for a key whose value the command returns or takes as a source.
    #[inline]
    pub(crate) fn read(&mut self, key: &[u8]) -> Option<EntryRef<'_>> {
        self.look_up(key, self.touch, true)
    }

    /// Makes a change: applies it to the partition of its key, encodes it and notes the key as touched.
    ///
    /// A `Flush` goes to the only partition of the context.
    ///
    /// # Panics
    /// If the partition of the key is not locked: a bug in routing or in the command's row.
    #[inline]
    pub fn emit(&mut self, effect: Effect<'_>) {
        let now = self.now;
        let (access, at) = match effect.key() {
            None => {
                debug_assert_eq!(self.set.accesses.len(), 1);
                (&mut self.set.accesses[0], Locator::from(TOUCHED_ALL))
            }
            Some(key) => self.set.of(key),
        };
        access.emit(&effect, at, now);
    }

    /// Renames a large value, replacing the destination. The value is copied only if effects are logged.
    /// Returns false and does nothing if the value is not large.
    pub(crate) fn move_large(&mut self, db: u8, key: &[u8], to_db: u8, to: &[u8]) -> Outcome<bool> {
        let now = self.now;
        let (access, at) = self.set.of(key);
        if access.log {
            let bytes = access.store.peek(db, key, at, now).map_or(0, |entry| entry.plain_memory_bytes());
            copies(usize::try_from(bytes).unwrap_or(usize::MAX))?;
        }
        let Some(moved) = access.store.take_large(db, key, at, now) else { return Ok(false) };
        let (access, to_at) = self.set.of(to);
        access.store.put_large(to_db, to, to_at, moved, now);
        access.note_value(to_db, to, to_at);
        access.give_default_ttl(to_db, to, to_at, now);
        let (access, at) = self.set.of(key);
        access.note(&Effect::Remove { db, key, cause: Cause::Deleted }, at);
        Ok(true)
    }

    /// Changes the filter at `key`, which the caller has looked up, and encodes the change that `change`
    /// reports; `None` if the key holds no filter.
    pub(crate) fn change_filter<'b, T>(
        &mut self,
        key: &[u8],
        change: impl FnOnce(&mut FilterMut<'_>) -> (T, FilterChange<'b>),
    ) -> Option<T> {
        let (db, now) = (self.db, self.now);
        let (access, at) = self.set.of(key);
        let (outcome, changed) = access.store.change_filter(db, key, at, now, change)?;
        changed.with_effect(db, key, |effect| access.note(effect, at));
        Some(outcome)
    }

    /// Sets the access time or frequency of `key`. No effect carries it: access clocks are local to a node.
    pub(crate) fn set_use(&mut self, key: &[u8], used: Use) {
        let (db, now) = (self.db, self.now);
        let (access, at) = self.set.of(key);
        access.store.set_use(db, key, at, used, now);
    }

    /// Runs `body` with a read context over the same partitions.
    pub fn reading<T>(&mut self, policy: Policy, body: impl FnOnce(&mut ReadCtx<'_>) -> T) -> T {
        let nothing = AccessSet {
            partitions: 0,
            rules: &NO_PREFIX_RULES,
            accesses: &mut [],
            placed: &[],
            at: 0,
            lookups: Lookups::default(),
        };
        let set = std::mem::replace(&mut self.set, nothing);
        let mut context = ReadCtx { db: self.db, now: self.now, touch: self.touch, policy, set };
        let outcome = body(&mut context);
        self.set = context.set;
        outcome
    }

    /// Runs `body` and visits the effects that it has had in each partition, encoded.
    pub fn noting_effects(&mut self, body: impl FnOnce(&mut Self), mut visit: impl FnMut(&[u8])) {
        let lens: Vec<usize> = self.set.accesses.iter().map(|access| access.record.bytes().len()).collect();
        body(self);
        for (access, before) in self.set.accesses.iter().zip(lens) {
            let effects = access.record.bytes().get(before..).unwrap_or_default();
            if !effects.is_empty() {
                visit(effects);
            }
        }
    }

    /// Sets the key to this string.
    #[inline]
    pub fn set_string(&mut self, key: &[u8], value: &[u8], expire_at: Option<Wall>) {
        self.emit(Effect::SetString { db: self.db, key, value, expire_at });
    }

    /// Puts these elements into the collection at `key`. Unless the caller has seen that it `exists`, it is
    /// created, and an expired value is removed first.
    pub(crate) fn put_elements(&mut self, key: &[u8], kind: Kind, exists: bool, elements: &[&[u8]]) {
        if !exists {
            self.bury_expired(key);
        }
        self.emit(Effect::PutElements { db: self.db, key, kind, elements: Elements::words(elements) });
    }

    /// As [`WriteCtx::drop_elements`], for members that the command did not name.
    pub(crate) fn take_members(
        &mut self,
        key: &[u8],
        kind: Kind,
        members: &[&[u8]],
        len: usize,
    ) -> Outcome<()> {
        if members.len() < len {
            copies(Elements::words(members).encoded_bytes())?;
        }
        if !members.is_empty() {
            self.drop_elements(key, kind, members, len);
        }
        Ok(())
    }

    /// Removes these elements from the collection of length `len` at `key`; the last one takes the key too.
    pub(crate) fn drop_elements(&mut self, key: &[u8], kind: Kind, elements: &[&[u8]], len: usize) {
        if elements.len() >= len {
            return self.remove(key);
        }
        self.emit(Effect::DropElements { db: self.db, key, kind, elements: Elements::words(elements) });
    }

    /// Sets or clears the expiry time of these fields of the hash at `key`.
    pub(crate) fn expire_fields(&mut self, key: &[u8], fields: &[&[u8]], at: Option<Wall>) {
        self.emit(Effect::ExpireFields { db: self.db, key, at, fields: Elements::words(fields) });
    }

    /// Removes the key, which the caller has seen to exist.
    pub fn remove(&mut self, key: &[u8]) {
        self.emit(Effect::Remove { db: self.db, key, cause: Cause::Deleted });
    }
}
