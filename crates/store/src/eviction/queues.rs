//! LRU, S3-FIFO and the choice between them, over one set of queues.
//!
//! ```text
//!   new --> [ ring of ticks ] --used twice or more--> [ main ] --used--> back to its end
//!                 |      ^                               |
//!          not used      '------ while LRU is followed --'
//!                 v                                      v not used
//!            evicted, remembered in the ghost         evicted
//! ```
//! Under S3-FIFO (Yang et al., SOSP 2023) the ring is the small FIFO queue, a tenth of the keys. Under LRU it
//! holds all keys, and a key used since it was queued moves to its tick ([`Ring`]). So a switch moves nothing
//! at once: the main queue drains into the ring over the next evictions, or fills from it.
//!
//! A key has one eight-byte token. The steps of one search are bounded; the next goes on where it stopped.

use crate::access::seconds_of;
use crate::eviction::access_clock::AccessClock;
use crate::eviction::chunks::{Chunks, Queue, Region};
use crate::eviction::dead::Dead;
use crate::eviction::entries::Entries;
use crate::eviction::ghost::Ghost;
use crate::eviction::policy::Rule;
use crate::eviction::ring::Ring;
use crate::eviction::shadow::Shadows;
use crate::eviction::token::Token;

/// Most keys that one search examines.
const LOOKS_MAX: u32 = 32;
/// Most dead tokens that one eviction drops.
const DROPS_MAX: u32 = 1_024;
/// Tokens that move from the main queue to the ring per eviction, while LRU is followed.
const MOVES: u32 = 4;
/// Under S3-FIFO the small queue holds 1/N of the keys.
const SMALL_SHARE: u64 = 10;
/// Uses in the small queue that promote a key to the main queue.
const PROMOTED_USES: u8 = 2;
/// Keys that the ghost remembers, in tenths of those there are.
const GHOST_TENTHS: u64 = 9;
/// Ticks of the clock, while S3-FIFO is followed, per turn of the cache.
const TICKS_PER_TURN: u64 = 8;

const USES_MASK: u8 = 3;

/// What the rules `Lru`, `S3Fifo` and `Adaptive` need.
#[derive(Debug)]
pub(crate) struct Queues {
    chunks: Chunks,
    ring: Ring,
    main: Queue,
    ghost: Ghost,
    shadows: Option<Shadows>,
    /// Whether LRU is followed, and nothing else ever is: then no ghost is needed.
    is_lru: bool,
    /// Whether LRU is followed.
    by_recency: bool,
    has_evicted: bool,
}

impl Queues {
    pub(crate) fn new(rule: Rule) -> Queues {
        Queues {
            chunks: Chunks::default(),
            ring: Ring::new(),
            main: Queue::new(Region::Main),
            ghost: Ghost::default(),
            shadows: (rule == Rule::Adaptive).then(Shadows::default),
            is_lru: rule == Rule::Lru,
            by_recency: rule == Rule::Lru,
            has_evicted: false,
        }
    }

    /// Tokens, those of removed keys included.
    pub(crate) fn len(&self) -> u64 {
        self.chunks.len(Region::Small) + self.chunks.len(Region::Main)
    }

    pub(crate) fn bytes(&self) -> usize {
        size_of::<Queues>()
            + self.chunks.bytes()
            + self.ghost.bytes()
            + self.shadows.as_ref().map_or(0, Shadows::bytes)
    }

    pub(crate) fn is_by_recency(&self) -> bool {
        self.by_recency
    }

    pub(crate) fn insert(&mut self, token: Token, access_clock: &AccessClock) {
        self.ring.catch_up(access_clock, &mut self.chunks);
        if !self.by_recency && self.has_evicted && self.ghost.take(token.key()) {
            self.chunks.push(&mut self.main, token);
        } else {
            self.ring.push(token, &mut self.chunks);
        }
        // Until the first eviction, all but the newest keys go to the main queue, so that overflow cannot
        // push out the first keys (a looping scan would otherwise never hit).
        if !self.by_recency && !self.has_evicted && self.is_small_full() {
            let oldest = self.ring.pop(&mut self.chunks);
            oldest.into_iter().for_each(|token| self.chunks.push(&mut self.main, token));
        }
        if self.shadows.is_some() && access_clock.is_sampled_token(token) {
            self.written(token, access_clock);
        }
    }

    /// Like `insert`, for a key that has already outlived the small queue of another evictor.
    pub(crate) fn enrol(&mut self, token: Token, access_clock: &AccessClock) {
        if self.by_recency {
            return self.insert(token, access_clock);
        }
        self.chunks.push(&mut self.main, token);
        if access_clock.is_sampled_token(token) {
            self.choose_rule(access_clock);
        }
        if let Some(shadows) = self.shadows.as_mut().filter(|_| access_clock.is_sampled_token(token)) {
            shadows.enrol(token.key());
        }
    }

    /// A sampled key was set.
    pub(crate) fn written(&mut self, token: Token, access_clock: &AccessClock) {
        self.choose_rule(access_clock);
        if let Some(shadows) = self.shadows.as_mut().filter(|_| access_clock.is_sampled_token(token)) {
            shadows.write(token.key());
        }
    }

    /// A sampled key was read.
    pub(crate) fn read(&mut self, token: Token, exists: bool, access_clock: &AccessClock) {
        // The sample may have become smaller since this was noted.
        if let Some(shadows) = self.shadows.as_mut().filter(|_| access_clock.is_sampled_token(token)) {
            shadows.read(token.key(), exists);
        }
        self.choose_rule(access_clock);
    }

    /// A sampled key was missed before its last write.
    pub(crate) fn missed_earlier(&mut self, token: Token) {
        if let Some(shadows) = &mut self.shadows {
            shadows.read_before_write(token.key());
        }
    }

    /// A sampled key was removed, other than by eviction.
    pub(crate) fn removed(&mut self, token: Token) {
        if let Some(shadows) = &mut self.shadows {
            shadows.remove(token.key());
        }
    }

    /// Drops the tokens that `dead` knows out of one chunk; how many tokens it had.
    pub(crate) fn sweep(&mut self, dead: &mut Dead) -> usize {
        self.chunks.sweep(&mut |token| dead.drops(token))
    }

    /// Takes the token of the key to be evicted. `None` if there is none, or only dead and used ones were met.
    pub(crate) fn victim(
        &mut self,
        entries: &mut impl Entries,
        dead: &mut Dead,
        access_clock: &AccessClock,
    ) -> Option<Token> {
        self.has_evicted = true;
        self.ring.catch_up(access_clock, &mut self.chunks);
        let keys = self.len();
        if !self.is_lru {
            self.ghost.set_keys_max(keys * GHOST_TENTHS / 10);
        }
        if self.by_recency {
            self.ring.regulate(access_clock, keys);
            self.drain_main(entries, dead);
            return self.least_recent(entries, dead, access_clock);
        }
        access_clock.set_uses_per_tick(u32::try_from(keys / TICKS_PER_TURN).unwrap_or(u32::MAX));
        self.least_used(entries, dead)
    }

    /// Takes a victim by LRU.
    fn least_recent(
        &mut self,
        entries: &mut impl Entries,
        dead: &mut Dead,
        access_clock: &AccessClock,
    ) -> Option<Token> {
        let (mut looks, mut drops) = (0, 0);
        while looks < LOOKS_MAX && drops < DROPS_MAX {
            let token = self.ring.pop(&mut self.chunks)?;
            let is_overdue = self.ring.is_newer_than_oldest(token);
            let Some(facts) = dead.facts(token, entries) else {
                drops += 1;
                continue;
            };
            looks += 1;
            // Another thread may have moved the clock on: ages are counted from what the entry can have seen.
            self.ring.catch_up(access_clock, &mut self.chunks);
            let used = token.with_tick(facts.bits >> USES_MASK.count_ones());
            // The clock may have come round to the tick of a token that has waited in a merged queue.
            let is_used_again = || {
                let used_at = seconds_of(entries.now()).saturating_sub(facts.idle_seconds);
                used_at + u32::from(facts.bits & USES_MASK > 0) > access_clock.began(token.tick())
            };
            if used == token && !(is_overdue && is_used_again()) {
                self.ghost.insert(token.key());
                return Some(token);
            }
            self.ring.push(used, &mut self.chunks);
        }
        None
    }

    /// Takes a victim by S3-FIFO.
    fn least_used(&mut self, entries: &mut impl Entries, dead: &mut Dead) -> Option<Token> {
        let (mut looks, mut drops) = (0, 0);
        while looks < LOOKS_MAX && drops < DROPS_MAX {
            let small = self.is_small_full() || self.chunks.len(Region::Main) == 0;
            let token =
                if small { self.ring.pop(&mut self.chunks) } else { self.chunks.pop(&mut self.main) }?;
            let Some(facts) = dead.facts(token, entries) else {
                drops += 1;
                continue;
            };
            looks += 1;
            let uses = facts.bits & USES_MASK;
            let stays = if small { uses >= PROMOTED_USES } else { uses > 0 };
            if stays {
                let left = if small { 0 } else { uses - 1 };
                entries.set_bits(token, facts.bits & !USES_MASK | left);
                self.chunks.push(&mut self.main, token);
                continue;
            }
            if small {
                self.ghost.insert(token.key());
            }
            return Some(token);
        }
        None
    }

    /// Moves some of the main queue to the ring, each to its tick.
    fn drain_main(&mut self, entries: &mut impl Entries, dead: &mut Dead) {
        for _ in 0..MOVES {
            let Some(token) = self.chunks.pop(&mut self.main) else { return };
            if let Some(facts) = dead.facts(token, entries) {
                let used = token.with_tick(facts.bits >> USES_MASK.count_ones());
                self.ring.push(used, &mut self.chunks);
            }
        }
    }

    fn is_small_full(&self) -> bool {
        self.chunks.len(Region::Small) * SMALL_SHARE > self.len()
    }

    /// Switches to the rule that does better in the shadow caches.
    fn choose_rule(&mut self, access_clock: &AccessClock) {
        let Some(shadows) = &mut self.shadows else { return };
        let keys = self.chunks.len(Region::Small) + self.chunks.len(Region::Main);
        let shift = shadows.next_shift(keys);
        access_clock.sample(shift);
        // Until the real cache evicts, the shadow caches are unbounded too.
        let keys_max = if self.has_evicted { keys >> shift } else { u64::MAX };
        shadows.set_keys_max(keys_max, (1 << shift) - 1);
        self.by_recency = shadows.prefer_recency();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::eviction::policy::{Policy, Scope};
    use stdx::PartitionId;
    use stdx::hash::mix64;

    #[test]
    #[cfg_attr(miri, ignore)]
    fn shadows_follow_the_sample_whenever_notes_are_taken_in() {
        let access_clock = AccessClock::new(Policy::Evict(Scope::All, Rule::Adaptive));
        let mut queues = Queues::new(Rule::Adaptive);
        let token = |number: u64| Token::new(PartitionId(0), 0, mix64(number));
        // All were noted while every key was sampled, and are processed in one go, as after a long pause.
        (0..20_000).for_each(|number| {
            queues.insert(token(number), &access_clock);
            queues.read(token(number / 2), true, &access_clock);
            queues.written(token(number / 3), &access_clock);
        });
        let sampled = (0..20_000).filter(|number| access_clock.is_sampled_token(token(*number))).count();
        assert!((1_024..2_048).contains(&sampled), "{sampled}");
        let shadows = queues.shadows.as_ref().expect("adaptive has them");
        assert_eq!(shadows.lens(), (sampled, sampled));
    }
}
