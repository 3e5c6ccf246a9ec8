//! Policies that sample keys: a random key, or the least frequently used of a sample.
//!
//! Under `allkeys-` nothing is kept per key: the tables are sampled directly. Under `volatile-` there is a
//! list of the keys with a TTL, eight bytes each, because they may be a small minority.

use crate::eviction::census::Census;
use crate::eviction::dead::Dead;
use crate::eviction::entries::{Entries, Facts};
use crate::eviction::policy::Scope;
use crate::eviction::token::Token;
use stdx::Random;

/// Keys sampled per eviction, as Redis's `maxmemory-samples`.
const SAMPLES: usize = 5;
/// Best candidates kept from earlier samples, as in Redis's eviction pool.
const POOL: usize = 16;
/// Most dead tokens that one eviction drops.
const DROPS_MAX: u32 = 1_024;
/// Tokens of a chunk of the list.
const CHUNK: usize = 512;

/// What the rules `Lfu` and `Random` need.
#[derive(Debug)]
pub(crate) struct Sampled {
    list: Option<List>,
    /// Used when there is no list.
    census: Census,
    /// The best of earlier samples, the best last.
    pool: Vec<Candidate>,
}

/// A sampled key with its rank at that time: the lower the rank, the better to evict.
#[derive(Clone, Copy, Debug)]
struct Candidate {
    rank: (u8, u32),
    token: Token,
}

impl Candidate {
    fn new(token: Token, facts: Facts) -> Candidate {
        Candidate { rank: (facts.frequency, u32::MAX - facts.idle_seconds), token }
    }
}

/// Unordered tokens to sample from.
#[derive(Debug, Default)]
struct List {
    chunks: Vec<Box<[Token]>>,
    len: usize,
    sweep_at: usize,
}

impl Sampled {
    pub(crate) fn new(scope: Scope) -> Sampled {
        Sampled {
            list: (scope == Scope::Volatile).then(List::default),
            census: Census::default(),
            pool: Vec::new(),
        }
    }

    /// Tokens, those of removed keys included.
    pub(crate) fn len(&self) -> u64 {
        self.list.as_ref().map_or(0, |list| list.len as u64)
    }

    pub(crate) fn bytes(&self) -> usize {
        let chunks = self.list.as_ref().map_or(0, |list| list.chunks.len());
        chunks * (CHUNK * size_of::<Token>() + size_of::<Box<[Token]>>())
            + self.pool.capacity() * size_of::<Candidate>()
            + self.census.bytes()
    }

    pub(crate) fn insert(&mut self, token: Token) {
        if let Some(list) = &mut self.list {
            list.push(token);
        }
    }

    /// Drops the tokens that `dead` knows out of a part of the list; how many tokens that had.
    pub(crate) fn sweep(&mut self, dead: &mut Dead) -> usize {
        self.list.as_mut().map_or(0, |list| list.sweep(dead))
    }

    /// A random key.
    pub(crate) fn any(
        &mut self,
        entries: &mut impl Entries,
        dead: &mut Dead,
        random: &mut Random,
    ) -> Option<Token> {
        let Some(list) = &mut self.list else {
            let mut sampled = None;
            self.census.sample(entries, 1, random, |token, _| sampled = Some(token));
            return sampled;
        };
        let (at, _) = list.draw(entries, dead, random)?;
        list.take(at)
    }

    /// The least frequently used key of a new sample and the pool.
    pub(crate) fn least_frequent(
        &mut self,
        entries: &mut impl Entries,
        dead: &mut Dead,
        random: &mut Random,
    ) -> Option<Token> {
        let mut offer = |token, facts| {
            if self.pool.iter().all(|known| known.token != token) {
                let candidate = Candidate::new(token, facts);
                self.pool.insert(self.pool.partition_point(|known| known.rank > candidate.rank), candidate);
            }
        };
        match &mut self.list {
            None => self.census.sample(entries, SAMPLES, random, offer),
            Some(list) => {
                for _ in 0..SAMPLES {
                    if let Some((at, facts)) = list.draw(entries, dead, random) {
                        offer(list.at(at), facts);
                    }
                }
            }
        }
        // Used since it was sampled, but still the best if the rest of the pool is gone.
        let mut passed_over: Option<Candidate> = None;
        while let Some(least) = self.pool.pop() {
            // A pooled key may since have been removed, used, or lost its TTL.
            let facts = entries.facts(least.token).filter(|facts| facts.expires || self.list.is_none());
            let Some(now) = facts.map(|facts| Candidate::new(least.token, facts)) else { continue };
            if now.rank <= least.rank || self.pool.last().is_none_or(|next| now.rank <= next.rank) {
                let surplus = self.pool.len().saturating_sub(POOL);
                self.pool.drain(..surplus);
                return Some(least.token);
            }
            passed_over = passed_over.into_iter().chain([now]).min_by_key(|candidate| candidate.rank);
        }
        passed_over.map(|candidate| candidate.token)
    }

    /// Whether it keeps tokens.
    pub(crate) fn has_list(&self) -> bool {
        self.list.is_some()
    }
}

impl List {
    fn push(&mut self, token: Token) {
        if self.len == self.chunks.len() * CHUNK {
            self.chunks.push(vec![token; CHUNK].into());
        }
        self.chunks[self.len / CHUNK][self.len % CHUNK] = token;
        self.len += 1;
    }

    fn at(&self, at: usize) -> Token {
        self.chunks[at / CHUNK][at % CHUNK]
    }

    /// Takes a token out; the last takes its place.
    fn take(&mut self, at: usize) -> Option<Token> {
        let last = self.len.checked_sub(1)?;
        let (taken, moved) = (self.at(at), self.at(last));
        self.chunks[at / CHUNK][at % CHUNK] = moved;
        self.len = last;
        self.chunks.truncate(self.len / CHUNK + 2);
        Some(taken)
    }

    /// The position of a random live token, and the facts about its key.
    fn draw(
        &mut self,
        entries: &mut impl Entries,
        dead: &mut Dead,
        random: &mut Random,
    ) -> Option<(usize, Facts)> {
        for _ in 0..DROPS_MAX {
            if self.len == 0 {
                return None;
            }
            let at = random.below(self.len as u64) as usize;
            if let Some(facts) = dead.facts(self.at(at), entries) {
                return Some((at, facts));
            }
            self.take(at);
        }
        None
    }

    fn sweep(&mut self, dead: &mut Dead) -> usize {
        let mut looked = 0;
        while looked < 64 && self.len > 0 {
            self.sweep_at =
                if self.sweep_at == 0 || self.sweep_at > self.len { self.len } else { self.sweep_at };
            self.sweep_at -= 1;
            if dead.drops(self.at(self.sweep_at)) {
                self.take(self.sweep_at);
            }
            looked += 1;
        }
        looked
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::eviction::model::Model;

    #[test]
    #[cfg_attr(miri, ignore)]
    fn seldom_used_keys_go_first() {
        for scope in [Scope::All, Scope::Volatile] {
            let (mut sampled, mut dead) = (Sampled::new(scope), Dead::default());
            let (mut model, mut random) = (Model::default(), Random::seeded(1));
            for key in 0..1_000u64 {
                sampled.insert(model.add(key, (key / 10) as u8, 1));
            }
            let mut evict = || {
                let token =
                    sampled.least_frequent(&mut model, &mut dead, &mut random).expect("there are keys");
                if scope == Scope::Volatile {
                    dead.remove(token);
                }
                model.take(token)
            };
            let frequent = (0..300).filter(|_| evict() >= 600).count();
            assert!(frequent < 5, "{scope:?}: {frequent} of the most used two fifths");
        }
    }

    #[test]
    #[cfg_attr(miri, ignore)]
    fn the_list_draws_every_key_and_forgets_the_dead() {
        let (mut sampled, mut dead) = (Sampled::new(Scope::Volatile), Dead::default());
        let (mut model, mut random) = (Model::default(), Random::seeded(1));
        for key in 0..2_000u64 {
            sampled.insert(model.add(key, 0, 1));
        }
        for key in 0..1_000 {
            dead.remove(model.token(key));
            model.take(model.token(key));
        }
        (0..20).for_each(|_| assert!(sampled.sweep(&mut dead) <= 64));
        let mut met = Vec::new();
        while let Some(token) = sampled.any(&mut model, &mut dead, &mut random) {
            met.push(model.take(token));
        }
        met.sort_unstable();
        assert_eq!(met, Vec::from_iter(1_000..2_000));
        assert_eq!((sampled.len(), dead.len()), (0, 0));
    }
}
