//! Eviction hooks: what a partition reports to the evictor, and how a token finds a key.

use super::changes::KeyChange;
use super::hash_range::{place, place_of};
use crate::access::{Counting, Moment, seconds_of};
use crate::deadlines::TICKET_BYTES;
use crate::eviction::{AccessClock, Facts, Note, Scope, Token};
use crate::key_record::KeyRecord;
use crate::segment::SLOT_BYTES;
use crate::table::POSITIONS;
use crate::{Locator, PLACE_END, Partition, Use};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use stdx::{DatabaseSet, PartitionId, Random, Wall};

/// Keys of one sample.
const SAMPLE_KEYS_MAX: usize = 8;

/// A partition's connection to an evictor's access clock.
#[derive(Debug)]
pub(crate) struct EvictionHooks {
    access_clock: Arc<AccessClock>,
    /// The partition's id.
    id: PartitionId,
    /// Its uses, counted from its id, so that evenly used partitions do not all report at once.
    uses: Cell<u32>,
    /// The evictor knows of the keys before this place, and of no others.
    enrolled: Cell<u64>,
    /// The keys that it had when it was attached.
    brought: u64,
}

impl Drop for EvictionHooks {
    fn drop(&mut self) {
        self.access_clock.detach(self.brought);
    }
}

/// The evictors that a partition reports to.
#[derive(Debug, Default)]
pub(crate) struct Hooks {
    /// For all databases but those in `own`.
    common: Option<EvictionHooks>,
    own: Option<Box<OwnHooks>>,
}

/// The databases with a policy of their own; without hooks if that tracks no keys.
#[derive(Debug, Default)]
struct OwnHooks(BTreeMap<u8, Option<EvictionHooks>>);

impl Hooks {
    #[inline(always)]
    pub(crate) fn is_attached(&self) -> bool {
        self.common.is_some() || self.own.is_some()
    }

    #[inline(always)]
    pub(crate) fn of(&self, db: u8) -> Option<&EvictionHooks> {
        if self.own.is_none() { self.common.as_ref() } else { self.search(db) }
    }

    #[cold]
    #[inline(never)]
    fn search(&self, db: u8) -> Option<&EvictionHooks> {
        self.own.as_ref().and_then(|own| own.0.get(&db)).unwrap_or(&self.common).as_ref()
    }

    /// Hooks whose evictor does not know all of its keys yet.
    fn enrolling(&self) -> Option<&EvictionHooks> {
        let own = self.own.iter().flat_map(|own| own.0.values());
        own.chain([&self.common]).flatten().find(|hooks| hooks.enrolled.get() != PLACE_END)
    }
}

/// Whether these are the hooks that [`EvictionHooks::new`] would make for the clock.
fn reports_to(hooks: Option<&EvictionHooks>, access_clock: &Arc<AccessClock>) -> bool {
    hooks.map_or(access_clock.tracked().is_none(), |hooks| Arc::ptr_eq(&hooks.access_clock, access_clock))
}

impl EvictionHooks {
    /// `None` if the policy tracks no keys.
    fn new(access_clock: Arc<AccessClock>, id: PartitionId, brought: u64) -> Option<EvictionHooks> {
        access_clock.tracked()?;
        access_clock.attach(brought);
        let enrolled = Cell::new(if brought > 0 { 0 } else { PLACE_END });
        Some(EvictionHooks { access_clock, id, uses: Cell::new(id.0.into()), enrolled, brought })
    }

    fn flushed(&self, db: u8) {
        self.access_clock.note(Note::Flushed(self.token(db, 0)));
    }

    #[inline]
    pub(crate) fn is_sampled(&self, hash: u64) -> bool {
        self.access_clock.is_sampled(hash)
    }

    /// Counts a use, and returns what to record in the entry.
    #[inline]
    pub(crate) fn use_at(&self, seconds: u32) -> Moment {
        let uses = self.uses.get().wrapping_add(1);
        let spill = self.access_clock.spill();
        self.uses.set(uses);
        if uses & (spill - 1) == 0 {
            self.access_clock.count(spill, seconds);
        }
        self.access_clock.moment(seconds)
    }

    /// Like `use_at`, for a read; reports the read if the key is sampled.
    #[inline(never)]
    pub(crate) fn read_at(&self, db: u8, hash: u64, exists: bool, seconds: u32) -> Moment {
        if self.is_sampled(hash) {
            self.access_clock.note(Note::Read(self.token(db, hash), exists));
        }
        self.use_at(seconds)
    }

    /// Reports a miss of a sampled key that has been written since.
    pub(crate) fn missed_earlier(&self, db: u8, hash: u64) {
        self.access_clock.note(Note::MissedEarlier(self.token(db, hash)));
    }

    fn inserted(&self, db: u8, hash: u64, record: &KeyRecord) {
        let token = self.token(db, hash).with_tick(record.access().uses() >> 2);
        self.access_clock.note(Note::Inserted(token, bytes_of(record)));
    }

    fn enrol(&self, db: u8, hash: u64, record: &KeyRecord, now: Wall) {
        record.set_access(self.access_clock.adopt(record.access(), seconds_of(now)));
        let token = self.token(db, hash).with_tick(record.access().uses() >> 2);
        self.access_clock.note(Note::Enrolled(token, bytes_of(record)));
    }

    fn token(&self, db: u8, hash: u64) -> Token {
        Token::new(self.id, db, hash)
    }
}

impl Partition {
    /// Attaches the partition to this clock's evictor, which is told of inserts and removals from now on.
    /// `None` detaches it, and the evictor forgets its keys. `id` is this partition's.
    ///
    /// A policy that tracks no keys acts like `None`, and costs the partition nothing.
    ///
    /// Existing keys are reported by [`Partition::enrol`]. Call this when the policy is set, and when the
    /// partition's keys become evictable on this node or cease to be.
    pub fn watch(&mut self, access_clock: Option<(Arc<AccessClock>, PartitionId)>) {
        self.used_databases().for_each(|db| self.note_flush(db));
        let common = access_clock.and_then(|(clock, id)| EvictionHooks::new(clock, id, self.len_all()));
        self.hooks = Hooks { common, own: None };
        self.refresh_write_path();
    }

    /// Like [`Partition::watch`], where some databases have evictors of their `own`. An evictor that stays
    /// keeps its order of keys, unless it gains a database that has some.
    pub fn watch_each<'a>(
        &mut self,
        id: PartitionId,
        common: &Arc<AccessClock>,
        own: impl Iterator<Item = (u8, &'a Arc<AccessClock>)>,
    ) {
        let mut before = self.hooks.own.take().unwrap_or_default().0;
        let mut after = BTreeMap::new();
        for (db, clock) in own {
            if !before.contains_key(&db) {
                self.note_flush(db);
            }
            let kept = before.remove(&db).filter(|hooks| reports_to(hooks.as_ref(), clock));
            after.insert(db, kept.unwrap_or_else(|| EvictionHooks::new(Arc::clone(clock), id, self.len(db))));
        }
        if !reports_to(self.hooks.common.as_ref(), common) || before.keys().any(|db| self.len(*db) > 0) {
            self.watch(Some((Arc::clone(common), id)));
        }
        self.hooks.own = (!after.is_empty()).then(|| Box::new(OwnHooks(after)));
        self.refresh_write_path();
    }

    /// Whether all existing keys have been reported to the evictor.
    pub fn is_enrolled(&self) -> bool {
        self.hooks.enrolling().is_none()
    }

    /// Reports up to about `keys_max` more existing keys to the evictor. Call until the partition [is
    /// enrolled](Partition::is_enrolled); it may change in any way in between.
    pub fn enrol(&mut self, keys_max: usize, now: Wall) {
        let Some((hooks, scope)) =
            self.hooks.enrolling().and_then(|hooks| Some((hooks, hooks.access_clock.tracked()?)))
        else {
            return;
        };
        let mut seen = 0;
        while seen < keys_max {
            let Some((db, database, from)) = self.database_from(hooks.enrolled.get()) else {
                return hooks.enrolled.set(PLACE_END);
            };
            if !self.hooks.of(db).is_some_and(|its| std::ptr::eq(its, hooks)) {
                hooks.enrolled.set(place(db, POSITIONS));
                continue;
            }
            let next = database.table().walk(from % POSITIONS..POSITIONS, |record| {
                let hash = self.hash(record.key());
                // Homes shift when the table is resized, so the first may start before `from`.
                if place_of(db, hash) >= from && is_in(scope, record) {
                    hooks.enrol(db, hash, record, now);
                }
                seen += 1;
                if seen < keys_max { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            });
            hooks.enrolled.set(place(db, next));
            // Empty segments take time as well.
            seen += 1;
        }
    }

    /// The key that a token leads to, and its hash.
    pub fn key_of(&self, token: Token) -> Option<(&[u8], u64)> {
        let (record, hash) = self.database(token.db())?.find_token(token)?;
        Some((record.key(), hash))
    }

    /// The facts about the key that a token leads to; `None` if there is no such key.
    pub fn facts(&self, token: Token, now: Wall) -> Option<Facts> {
        let (record, _) = self.database(token.db())?.find_token(token)?;
        Some(facts_of(record, now))
    }

    /// Sets the use counter byte of the key that a token leads to.
    pub fn set_bits(&mut self, token: Token, bits: u8) {
        let database = self.database_mut_if_any(token.db());
        if let Some(record) = database.and_then(|database| database.find_token_mut(token)) {
            record.set_access(record.access().with_uses(bits));
        }
    }

    /// Moves a victim that is not evicted to the newest tick. Its idle time stays.
    pub fn spare(&mut self, token: Token) {
        if let Some(Counting::Ticks(tick)) =
            self.hooks.of(token.db()).map(|hooks| hooks.access_clock.moment(0).counting)
            && let Some((record, _)) =
                self.database(token.db()).and_then(|database| database.find_token(token))
        {
            record.set_access(record.access().with_tick(tick));
        }
    }

    /// Sets a restored key's idle time or frequency.
    pub fn set_use(&mut self, db: u8, key: &[u8], at: Locator, used: Use, now: Wall) {
        let counting =
            self.hooks.of(db).map_or(Counting::Logarithmic, |hooks| hooks.access_clock.moment(0).counting);
        let database = self.database_mut_if_any(db);
        let Some(record) = database.and_then(|database| database.find_mut(at, key)) else { return };
        record.set_access(match used {
            Use::Idle { seconds } => record.access().idle_for(seconds, seconds_of(now)),
            Use::Frequency(frequency) if counting == Counting::Logarithmic => {
                record.access().with_uses(frequency)
            }
            Use::Frequency(_) => return,
        });
    }

    /// Keys of all databases.
    pub fn len_all(&self) -> u64 {
        self.databases.len()
    }

    /// How many keys have been added to a database since its last flush.
    pub fn inserts(&self, db: u8) -> u64 {
        self.database(db).map_or(0, |database| database.inserts.into())
    }

    /// Keys of these databases.
    pub fn len_within(&self, databases: DatabaseSet) -> u64 {
        if databases == DatabaseSet::ALL {
            return self.len_all();
        }
        self.used_databases().filter(|db| databases.contains(*db)).map(|db| self.len(db)).sum()
    }

    /// As [`Partition::next_deadline`], for these databases.
    pub(crate) fn next_deadline_within(&self, databases: DatabaseSet) -> Option<Wall> {
        let used = self.used_databases().filter(|db| databases.contains(*db));
        used.filter_map(|db| self.database(db)?.deadlines().bound()).min()
    }

    /// Visits `count` keys, eight at most, of one of `databases`; none if they are empty. Each of their
    /// keys is about equally likely, and may come twice. `id` is this partition's.
    pub fn sample(
        &self,
        id: PartitionId,
        databases: DatabaseSet,
        count: usize,
        random: &mut Random,
        now: Wall,
        mut visit: impl FnMut(Token, Facts),
    ) {
        let mut at = random.below(self.len_within(databases));
        let sampled = self.lens().filter(|(db, ..)| databases.contains(*db)).find(|&(_, len, _)| {
            let is_here = at < len;
            at -= at.min(len);
            is_here
        });
        let Some((db, database)) = sampled.and_then(|(db, ..)| Some((db, self.database(db)?))) else {
            return;
        };
        // All are asked for before the first is read, so that their cache misses overlap.
        let mut records = [None; SAMPLE_KEYS_MAX];
        for record in records.iter_mut().take(count) {
            *record = database.table().random(random, |_| true).inspect(|record| record.prefetch());
        }
        for record in records.into_iter().flatten() {
            visit(Token::new(id, db, self.hash(record.key())), facts_of(record, now));
        }
    }

    /// The earliest expiry time in `databases`, and its key's token. `id` is this partition's.
    pub fn soonest_token(&mut self, id: PartitionId, databases: DatabaseSet) -> Option<(Wall, Token)> {
        let soonest = self.used_databases().filter(|db| databases.contains(*db)).filter_map(|db| {
            let (at, hash) = self.database_mut_if_any(db)?.soonest()?;
            Some((at, Token::new(id, db, hash)))
        });
        soonest.min_by_key(|(at, _)| *at)
    }

    /// Tracked keys of a database. A change of this count shows that one was added or removed.
    #[inline]
    pub(crate) fn tracked_len(&self, db: u8) -> u64 {
        match self.hooks.of(db).and_then(|hooks| hooks.access_clock.tracked()) {
            None => 0,
            Some(Scope::All) => self.len(db),
            Some(Scope::Volatile) => self.expires_len(db),
        }
    }

    /// Reports a key's change to the evictor; `before` is the earlier `tracked_len`.
    #[inline]
    pub(super) fn note_change(&self, db: u8, key: &[u8], at: Locator, change: KeyChange<'_>, before: u64) {
        let Some(hooks) = self.hooks.of(db) else { return };
        if place_of(db, at.hash()) >= hooks.enrolled.get() {
            return;
        }
        let after = self.tracked_len(db);
        let token = hooks.token(db, at.hash());
        if after < before {
            hooks.access_clock.note(Note::Removed(token));
        } else if after > before {
            let record = self.database(db).and_then(|database| database.table().find(at, key));
            let Some(record) = record else { return };
            hooks.inserted(db, at.hash(), record);
        } else if hooks.is_sampled(at.hash()) && change.is_of_value() {
            hooks.access_clock.note(Note::Written(token));
        }
    }

    /// Reports that a flush or its rollback has replaced all keys of a database.
    pub(super) fn note_replaced(&self, db: u8) {
        self.note_flush(db);
        let Some((hooks, scope)) =
            self.hooks.of(db).and_then(|hooks| Some((hooks, hooks.access_clock.tracked()?)))
        else {
            return;
        };
        let records = self.database(db).into_iter().flat_map(|database| database.table().iter());
        for record in records.filter(|record| is_in(scope, record)) {
            let hash = self.hash(record.key());
            if place_of(db, hash) < hooks.enrolled.get() {
                hooks.inserted(db, hash, record);
            }
        }
    }

    /// Has the evictor forget the keys of a database, and learn its new ones step by step. It learns keys in the order
    /// of their databases, so the same goes for all later ones that it has.
    pub(super) fn enrol_again(&self, db: u8) {
        let Some(hooks) = self.hooks.of(db) else { return };
        let is_alike =
            |later: &u8| *later > db && self.hooks.of(*later).is_some_and(|its| std::ptr::eq(its, hooks));
        let databases = self.used_databases().filter(is_alike).chain([db]);
        // Of those, it may have forgotten some already.
        databases.filter(|db| place(*db, 0) < hooks.enrolled.get()).for_each(|db| hooks.flushed(db));
        hooks.enrolled.set(hooks.enrolled.get().min(place(db, 0)));
        self.room.iter().for_each(|room| room.expect_enrolment());
    }

    /// Reports that a database is empty.
    fn note_flush(&self, db: u8) {
        if let Some(hooks) = self.hooks.of(db) {
            hooks.flushed(db);
        }
    }
}

fn is_in(scope: Scope, record: &KeyRecord) -> bool {
    scope == Scope::All || record.expire_at().is_some()
}

fn facts_of(record: &KeyRecord, now: Wall) -> Facts {
    let access = record.access();
    Facts {
        bits: access.uses(),
        frequency: access.frequency(seconds_of(now)),
        idle_seconds: access.idle_seconds(seconds_of(now)),
        bytes: u64::from(bytes_of(record)),
        expires: record.expire_at().is_some(),
    }
}

fn bytes_of(record: &KeyRecord) -> u32 {
    let ticket_bytes = if record.expire_at().is_some() { TICKET_BYTES } else { 0 };
    u32::try_from(record.bytes() + SLOT_BYTES + ticket_bytes).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::evictable::{Group, Partitions};
    use crate::eviction::{Evictor, Policy};
    use effect::{Cause, Effect};

    const NOW: Wall = Wall(1_000_000);

    struct Several(Vec<Partition>);

    impl Partitions for Several {
        fn len(&self) -> u16 {
            self.0.len() as u16
        }

        fn with<R>(&mut self, id: PartitionId, f: impl FnOnce(&mut Partition) -> R) -> Option<R> {
            self.0.get_mut(usize::from(id.0)).map(f)
        }
    }

    fn set(partition: &mut Partition, db: u8, key: &[u8], expire_at: Option<Wall>) -> u64 {
        let hash = partition.hash(key);
        partition.apply(&Effect::SetString { db, key, value: b"v", expire_at }, hash, NOW);
        hash
    }

    #[test]
    fn tokens_lead_to_keys_and_back() {
        let mut partition = Partition::new(3);
        let evictor = Evictor::new(Policy::parse("allkeys-lru").expect("a policy"), 1);
        partition.watch(Some((Arc::clone(evictor.access_clock()), PartitionId(5))));
        let keys: Vec<String> = (0..if cfg!(miri) { 40 } else { 500 }).map(|i| format!("key:{i}")).collect();
        for (db, key) in keys.iter().enumerate().map(|(i, key)| ((i % 3) as u8, key.as_bytes())) {
            let hash = set(&mut partition, db, key, None);
            let token = Token::new(PartitionId(5), db, hash);
            assert_eq!(partition.key_of(token), Some((key, hash)));
            let facts = partition.facts(token, NOW).expect("it is there");
            assert_eq!((facts.bits & 3, facts.idle_seconds, facts.expires), (0, 0, false));
            assert!((16..100).contains(&facts.bytes));
            assert!(partition.get(db, key, hash, NOW).is_some());
            assert_eq!(partition.facts(token, NOW).map(|facts| facts.bits & 3), Some(1));
            partition.set_bits(token, 3);
            assert_eq!(partition.facts(token, NOW).map(|facts| facts.bits), Some(3));
            assert!(partition.facts(Token::new(PartitionId(5), 3, hash), NOW).is_none());
            partition.set_bits(Token::new(PartitionId(5), 3, hash), 1);
            partition.apply(&Effect::Remove { db, key, cause: Cause::Deleted }, hash, NOW);
            assert_eq!(partition.key_of(token), None);
        }
        assert_eq!(partition.len_all(), 0);
        partition.sample(PartitionId(5), DatabaseSet::ALL, 1, &mut Random::seeded(1), NOW, |_, _| {
            panic!("it is empty")
        });
    }

    #[test]
    fn frequencies_are_untouched_without_a_policy() {
        let mut partition = Partition::new(3);
        let evictor = Evictor::new(Policy::default(), 1);
        partition.watch(Some((Arc::clone(evictor.access_clock()), PartitionId(0))));
        let hash = set(&mut partition, 0, b"a", None);
        assert_eq!(partition.get(0, b"a", hash, NOW).map(|entry| entry.frequency()), Some(6));
    }

    #[test]
    #[cfg_attr(miri, ignore)]
    fn any_key_is_drawn_alike_from_large_and_small_partitions() {
        let mut several = Several((0..16).map(|_| Partition::new(3)).collect());
        // A thousand keys in one, ten in another, of two databases.
        for i in 0..1_000u32 {
            set(&mut several.0[3], (i % 2) as u8, &i.to_le_bytes(), None);
        }
        for i in 0..10u32 {
            set(&mut several.0[9], 0, &i.to_le_bytes(), None);
        }
        let mut evictor = Evictor::new(Policy::parse("allkeys-random").expect("a policy"), 8);
        let mut met = [0; 16];
        for _ in 0..10_000 {
            let token = evictor.victim(&mut Group::new(&mut several, NOW)).expect("there are keys");
            met[usize::from(token.partition().0)] += 1;
        }
        assert_eq!(met[3] + met[9], 10_000);
        assert!((30..400).contains(&met[9]), "{}", met[9]);
        assert_eq!(evictor.victim(&mut Group::new(&mut Several(Vec::new()), NOW)), None);
    }

    #[test]
    #[cfg_attr(miri, ignore)]
    fn the_soonest_key_is_found_over_partitions_and_databases() {
        let mut several = Several((0..8).map(|_| Partition::new(3)).collect());
        let mut evictor = Evictor::new(Policy::parse("volatile-ttl").expect("a policy"), 8);
        assert_eq!(evictor.victim(&mut Group::new(&mut several, NOW)), None);
        set(&mut several.0[1], 0, b"never", None);
        for i in 0..200u64 {
            let at = Some(Wall(NOW.0 + 1_000 + (i * 37) % 200));
            set(&mut several.0[(i % 8) as usize], (i % 5) as u8, &i.to_le_bytes(), at);
        }
        for expected in 0..200 {
            let token = evictor.victim(&mut Group::new(&mut several, NOW)).expect("some are left");
            let partition = &mut several.0[usize::from(token.partition().0)];
            let (key, hash) = partition.key_of(token).expect("it is there");
            let key = key.to_vec();
            let at = partition.peek(token.db(), &key, hash, NOW).and_then(|entry| entry.expire_at());
            assert_eq!(at, Some(Wall(NOW.0 + 1_000 + expected)));
            partition.apply(&Effect::Remove { db: token.db(), key: &key, cause: Cause::Evicted }, hash, NOW);
        }
        assert_eq!(evictor.victim(&mut Group::new(&mut several, NOW)), None);
    }
}
