//! What a trim would remove, as Redis decides it (t_stream.c: `streamTrim`): whole blocks first, and single
//! entries of the next only if the trim is exact.

use super::Stream;
use effect::StreamId;

/// What a trim keeps.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Trim {
    /// At most this many entries.
    Length(u64),
    /// No entry before this one.
    Before(StreamId),
}

/// What a trim removes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Trimmed {
    /// The last entry that is removed.
    pub through: StreamId,
    /// How many there are.
    pub count: u64,
}

impl Stream {
    /// The entries that a trim removes if it passes over those that `is_needed` and over all after `end`. It
    /// ends with the first block that could not have gone whole, or before one that could exceed `limit`.
    pub fn trimmed_around(
        &self,
        trim: Trim,
        end: StreamId,
        limit: u64,
        is_needed: impl Fn(StreamId) -> bool,
    ) -> Vec<StreamId> {
        let mut ids = Vec::new();
        for (&first, block) in self.blocks.range(..=end) {
            let if_whole = (ids.len() + block.count()) as u64;
            if if_whole > limit {
                break;
            }
            for id in block.entries(first).map(|entry| entry.id()) {
                let is_done = match trim {
                    Trim::Length(len) => self.len - ids.len() as u64 <= len,
                    Trim::Before(kept) => id >= kept,
                };
                if is_done || id > end {
                    return ids;
                }
                if !is_needed(id) {
                    ids.push(id);
                }
            }
            if matches!(trim, Trim::Length(len) if self.len - if_whole < len) {
                break;
            }
        }
        ids
    }

    /// What a trim would remove, whole blocks only if it is approximate, and not more than `limit` entries in
    /// whole blocks; `None` if nothing.
    pub fn trimmed(&self, trim: Trim, is_approximate: bool, limit: Option<u64>) -> Option<Trimmed> {
        let mut count = 0;
        let mut last = None;
        let kept = |count: u64, trim| match trim {
            Trim::Length(len) => self.len - count <= len,
            Trim::Before(_) => false,
        };
        let mut blocks = self.blocks.iter().peekable();
        while let Some((&first, block)) = blocks.next() {
            let entries = block.count() as u64;
            if kept(count, trim) || limit.is_some_and(|limit| count + entries > limit) {
                break;
            }
            let is_whole = match trim {
                Trim::Length(len) => self.len - count - entries >= len,
                Trim::Before(id) => blocks.peek().is_some_and(|(next, _)| **next <= id) || block.last < id,
            };
            if is_whole {
                count += entries;
                last = Some((first, block));
                continue;
            }
            if is_approximate {
                break;
            }
            let mut through = None;
            for entry in block.entries(first) {
                if kept(count, trim) || matches!(trim, Trim::Before(id) if entry.id() >= id) {
                    break;
                }
                count += 1;
                through = Some(entry.id());
            }
            if let Some(through) = through {
                return Some(Trimmed { through, count });
            }
            break;
        }
        let (first, block) = last?;
        let through = block.entries(first).last()?.id();
        Some(Trimmed { through, count })
    }
}
