//! The evictor, which a node asks for keys to evict.

use crate::eviction::access_clock::{AccessClock, Note};
use crate::eviction::census::Soonest;
use crate::eviction::dead::Dead;
use crate::eviction::entries::Entries;
use crate::eviction::gdsf::Gdsf;
use crate::eviction::policy::{Policy, Rule, Scope};
use crate::eviction::queues::Queues;
use crate::eviction::sampled::Sampled;
use crate::eviction::token::Token;
use std::sync::Arc;
use stdx::Random;

/// Removals for each step of a sweep, once there are more dead tokens than one in sixteen.
const REMOVALS_PER_SWEEP: u32 = 4;
const DEAD_SHARE: u64 = 16;
const DEAD_MIN: u64 = 64;
/// Capacity that the note buffer retains.
const NOTES_KEPT: usize = 1_024;
/// Steps of the sweep after a flush, per note.
const SWEEPS_PER_NOTE: u32 = 2;

/// Chooses keys to evict, by one policy, among the partitions attached to its access clock.
///
/// All work is bounded: per note, and per key evicted.
#[derive(Debug)]
pub struct Evictor {
    policy: Policy,
    access_clock: Arc<AccessClock>,
    order: Order,
    dead: Dead,
    random: Random,
    notes: Vec<Note>,
    removals: u32,
    /// Tokens that are to be looked at, because databases were flushed.
    flushed: u64,
    was_used: bool,
}

/// The state of a rule.
#[derive(Debug)]
enum Order {
    None,
    Soonest(Soonest),
    Queues(Box<Queues>),
    Gdsf(Gdsf),
    Any(Sampled),
    LeastFrequent(Sampled),
}

impl Evictor {
    /// An evictor with no partitions attached yet. `seed` drives the policy's random choices.
    pub fn new(policy: Policy, seed: u64) -> Evictor {
        let order = match policy {
            Policy::NoEviction => Order::None,
            Policy::Evict(_, rule @ (Rule::Lru | Rule::S3Fifo | Rule::Adaptive)) => {
                Order::Queues(Box::new(Queues::new(rule)))
            }
            Policy::Evict(_, Rule::Gdsf) => Order::Gdsf(Gdsf::default()),
            Policy::Evict(scope, Rule::Lfu) => Order::LeastFrequent(Sampled::new(scope)),
            Policy::Evict(scope, Rule::Random) => Order::Any(Sampled::new(scope)),
            // Only keys with a TTL can be ordered by it, whatever the scope.
            Policy::Evict(Scope::All | Scope::Volatile, Rule::Ttl) => Order::Soonest(Soonest::default()),
        };
        Evictor {
            policy,
            access_clock: Arc::new(AccessClock::new(policy)),
            order,
            dead: Dead::default(),
            random: Random::seeded(seed),
            notes: Vec::new(),
            removals: 0,
            flushed: 0,
            was_used: false,
        }
    }

    /// The policy.
    pub fn policy(&self) -> Policy {
        self.policy
    }

    /// The clock to attach partitions to.
    pub fn access_clock(&self) -> &Arc<AccessClock> {
        &self.access_clock
    }

    /// Processes the partitions' pending notes. Notes take memory, so call this regularly even while nothing
    /// is evicted, for example once per event loop iteration.
    pub fn digest(&mut self) {
        let mut notes = std::mem::take(&mut self.notes);
        self.access_clock.take_notes(&mut notes);
        self.was_used |= !notes.is_empty();
        for note in notes.drain(..) {
            self.take(note);
        }
        self.dead.expect_nothing();
        notes.shrink_to(NOTES_KEPT);
        self.notes = notes;
    }

    /// To be called regularly if several threads use the partitions. Once there are so many keys that the
    /// exact order of the newest does not matter, the threads no longer report through one lock.
    pub fn allow_for_threads(&self) {
        const KEYS_MIN: u64 = 8_192;
        if self.len() >= KEYS_MIN {
            self.access_clock.shard();
        }
    }

    /// The next key to evict. Before any other call, the caller must remove it or call
    /// [`Evictor::give_back`]. `None` if there is no victim now: under `volatile-` there may be none at all;
    /// among many removed or used keys the next call may find one.
    pub fn victim(&mut self, entries: &mut impl Entries) -> Option<Token> {
        self.digest();
        self.next_victim(entries)
    }

    /// Like [`Evictor::victim`] without a look at new notes: for the further victims of a batch.
    pub fn next_victim(&mut self, entries: &mut impl Entries) -> Option<Token> {
        let (dead, random) = (&mut self.dead, &mut self.random);
        let victim = match &mut self.order {
            Order::None => None,
            Order::Soonest(soonest) => soonest.victim(entries),
            Order::Queues(queues) => queues.victim(entries, dead, &self.access_clock),
            Order::Gdsf(gdsf) => gdsf.victim(entries, dead),
            Order::Any(sampled) => sampled.any(entries, dead, random),
            Order::LeastFrequent(sampled) => sampled.least_frequent(entries, dead, random),
        }?;
        if self.victim_leaves_queue() {
            self.dead.give_out(victim);
        }
        Some(victim)
    }

    /// Reports that the victim was not removed; it becomes a candidate again.
    pub fn give_back(&mut self, victim: Token) {
        if let Order::Soonest(soonest) = &mut self.order {
            soonest.pass_over(victim.partition());
        } else if self.victim_leaves_queue() && self.dead.give_back(victim) {
            // Size 0 makes `gdsf` evict it last, so it is not the next victim again.
            self.take(Note::Inserted(victim, 0));
        }
    }

    /// Tokens held: one per evictable key, plus dead tokens not yet dropped. 0 for policies that hold none.
    pub fn len(&self) -> u64 {
        match &self.order {
            Order::None | Order::Soonest(_) => 0,
            Order::Queues(queues) => queues.len(),
            Order::Gdsf(gdsf) => gdsf.len(),
            Order::Any(sampled) | Order::LeastFrequent(sampled) => sampled.len(),
        }
    }

    /// Whether no token is held.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether any partition has ever reported to it.
    pub fn was_used(&self) -> bool {
        self.was_used
    }

    /// Dead tokens not yet dropped.
    pub fn dead_len(&self) -> u64 {
        self.dead.len()
    }

    /// Memory that it takes, as an allocator would count it.
    pub fn memory_bytes(&self) -> u64 {
        let order = match &self.order {
            Order::None => 0,
            Order::Soonest(soonest) => soonest.bytes(),
            Order::Queues(queues) => queues.bytes(),
            Order::Gdsf(gdsf) => gdsf.bytes(),
            Order::Any(sampled) | Order::LeastFrequent(sampled) => sampled.bytes(),
        };
        (order + self.dead.bytes() + self.notes.capacity() * size_of::<Note>()) as u64
    }

    /// Whether `adaptive` follows LRU at present; `lru` always does.
    pub fn follows_recency(&self) -> bool {
        matches!(&self.order, Order::Queues(queues) if queues.is_by_recency())
    }

    /// Whether choosing a victim takes its token out of the order.
    fn victim_leaves_queue(&self) -> bool {
        match &self.order {
            Order::None | Order::Soonest(_) | Order::LeastFrequent(_) => false,
            Order::Queues(_) | Order::Gdsf(_) => true,
            Order::Any(sampled) => sampled.has_list(),
        }
    }

    fn take(&mut self, note: Note) {
        match note {
            Note::Inserted(token, bytes) => self.insert(self.dead.current(token), bytes),
            Note::Enrolled(token, bytes) => match &mut self.order {
                Order::Queues(queues) => queues.enrol(self.dead.current(token), &self.access_clock),
                _ => self.insert(self.dead.current(token), bytes),
            },
            Note::Removed(token) => self.remove(token),
            Note::Flushed(token) => {
                self.dead.flush(token);
                self.flushed = self.len();
            }
            Note::Written(token) => {
                if let Order::Queues(queues) = &mut self.order {
                    queues.written(token, &self.access_clock);
                }
            }
            Note::Read(token, exists) => {
                if let Order::Queues(queues) = &mut self.order {
                    queues.read(token, exists, &self.access_clock);
                }
            }
            Note::MissedEarlier(token) => {
                if let Order::Queues(queues) = &mut self.order {
                    queues.missed_earlier(token);
                }
            }
        }
        for _ in 0..SWEEPS_PER_NOTE {
            if self.flushed > 0 {
                let swept = self.sweep();
                self.flushed = self.flushed.saturating_sub(swept).min(self.len());
            }
        }
    }

    fn insert(&mut self, token: Token, bytes: u32) {
        match &mut self.order {
            Order::None | Order::Soonest(_) => {}
            Order::Queues(queues) => queues.insert(token, &self.access_clock),
            Order::Gdsf(gdsf) => gdsf.insert(token, u64::from(bytes)),
            Order::Any(sampled) | Order::LeastFrequent(sampled) => sampled.insert(token),
        }
    }

    fn remove(&mut self, token: Token) {
        if !self.dead.remove(token) {
            return;
        }
        if let Order::Queues(queues) = &mut self.order
            && self.access_clock.is_sampled_token(token)
        {
            queues.removed(token);
        }
        self.removals += 1;
        if self.removals >= REMOVALS_PER_SWEEP && self.dead.len() > DEAD_MIN.max(self.len() / DEAD_SHARE) {
            self.removals = 0;
            self.sweep();
        }
    }

    fn sweep(&mut self) -> u64 {
        let dead = &mut self.dead;
        let looked = match &mut self.order {
            Order::None | Order::Soonest(_) => 0,
            Order::Queues(queues) => queues.sweep(dead),
            Order::Gdsf(gdsf) => gdsf.sweep(dead),
            Order::Any(sampled) | Order::LeastFrequent(sampled) => sampled.sweep(dead),
        };
        looked as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evictors_may_be_shared_among_threads() {
        fn is_send<T: Send>() {}
        fn is_sync<T: Sync>() {}
        is_send::<Evictor>();
        is_sync::<AccessClock>();
    }

    #[test]
    fn without_tokens_nothing_is_held() {
        for name in ["noeviction", "allkeys-lfu", "allkeys-random", "volatile-ttl"] {
            let mut evictor = Evictor::new(Policy::parse(name).expect("a policy"), 1);
            evictor.digest();
            assert_eq!((evictor.len(), evictor.is_empty(), evictor.dead_len()), (0, true, 0));
            assert!(evictor.access_clock().tracked().is_none() && !evictor.follows_recency());
            assert!(evictor.memory_bytes() < 10_000, "{}", evictor.memory_bytes());
        }
    }
}
