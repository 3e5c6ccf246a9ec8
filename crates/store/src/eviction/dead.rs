//! Which queued tokens no longer refer to a key.

use crate::eviction::entries::{Entries, Facts};
use crate::eviction::removed::Removed;
use crate::eviction::token::{GENERATIONS, Token};
use std::collections::BTreeMap;

/// Removed keys, and the generation of every database.
#[derive(Debug, Default)]
pub(crate) struct Dead {
    removed: Removed,
    /// Keys without a token, because they were chosen as victims or found missing; their removal is expected.
    given_out: Removed,
    /// By database and partition; those that were never flushed may be missing.
    generations: BTreeMap<u8, Vec<u8>>,
}

impl Dead {
    /// Keys that were removed and whose tokens are still in a queue.
    pub(crate) fn len(&self) -> u64 {
        self.removed.len()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.removed.bytes()
            + self.given_out.bytes()
            + self.generations.values().map(Vec::capacity).sum::<usize>()
    }

    /// The token with its database's current generation, as it is queued.
    pub(crate) fn current(&self, token: Token) -> Token {
        token.with_generation(self.generation(token))
    }

    /// Whether a dequeued token is dead; if so, it is no longer counted.
    pub(crate) fn drops(&mut self, token: Token) -> bool {
        // Generations repeat, so a leftover count would be applied to a later key.
        let is_removed = self.removed.take(token.identity());
        is_removed || token.generation() != self.generation(token)
    }

    /// The facts about a dequeued token's key; `None` if the token is dead.
    pub(crate) fn facts(&mut self, token: Token, entries: &mut impl Entries) -> Option<Facts> {
        if self.drops(token) {
            return None;
        }
        let facts = entries.facts(token);
        if facts.is_none() {
            // Another thread has just removed the key. Its note is still to come, and must not count against
            // the key if it is set again.
            self.give_out(token);
        }
        facts
    }

    /// Records a key's removal; `false` if that was expected.
    pub(crate) fn remove(&mut self, token: Token) -> bool {
        let identity = self.current(token).identity();
        let is_news = !self.given_out.take(identity);
        if is_news {
            self.removed.add(identity);
        }
        is_news
    }

    /// Records that a key has lost its token and is about to be removed.
    pub(crate) fn give_out(&mut self, token: Token) {
        self.given_out.add(token.identity());
    }

    /// Call after processing all notes: expected removals that have not come never will, as after a flush.
    pub(crate) fn expect_nothing(&mut self) {
        if self.given_out.len() > 0 {
            self.given_out = Removed::default();
        }
    }

    /// Cancels `give_out`; `false` if the removal was not expected.
    pub(crate) fn give_back(&mut self, token: Token) -> bool {
        self.given_out.take(self.current(token).identity())
    }

    /// All keys of a database are gone.
    pub(crate) fn flush(&mut self, token: Token) {
        let generations = self.generations.entry(token.db()).or_default();
        let at = usize::from(token.partition().0);
        if at >= generations.len() {
            generations.resize(at + 1, 0);
        }
        generations[at] = (generations[at] + 1) % GENERATIONS;
    }

    fn generation(&self, token: Token) -> u8 {
        let generations = self.generations.get(&token.db());
        generations.and_then(|all| all.get(usize::from(token.partition().0))).copied().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stdx::PartitionId;

    #[test]
    fn flushes_leave_no_count_behind() {
        let (mut dead, key) = (Dead::default(), Token::new(PartitionId(1), 0, u64::MAX / 3));
        for round in 0..2 * GENERATIONS {
            let token = dead.current(key);
            assert!(!dead.drops(token), "the key is there in round {round}");
            dead.remove(key);
            dead.flush(key);
            assert!(dead.drops(token) && dead.len() == 0, "round {round}");
        }
    }
}
