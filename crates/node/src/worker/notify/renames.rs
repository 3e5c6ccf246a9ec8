//! `rename_to` follows its `rename_from`, although two primaries publish them.
//!
//! Each primary sends a mark with its event. The subscribers' node holds back the events of the new key, from
//! `rename_to` on, until it has shown `rename_from`. Other keys go on. These waits follow the serial order of
//! the renames, so they form no cycle. No command or lock waits for them.
//!
//! The same marks chain the events of a pipeline whose commands share a transaction.

use crate::base::Outgoing;
use crate::wire::message::RenameMark;
use commands::events::database_of_channel;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use stdx::Mono;

/// Longest wait for the other event of a rename, which may be lost with its primary.
const WAIT_MAX: Duration = Duration::from_secs(1);

/// A database and a key.
type Key = (u8, Vec<u8>);

enum Entry {
    Messages(Vec<Outgoing>),
    Mark(RenameMark),
}

/// The half of a rename that has come first.
enum Half {
    Shown,
    /// The events of this key wait.
    Awaited(Key),
}

/// The renames of which this node has seen one half, and the events that wait for them.
#[derive(Default)]
pub(crate) struct Renames {
    held: BTreeMap<Key, VecDeque<Entry>>,
    /// A script that renames one key several times uses one id for all.
    halves: BTreeMap<u64, VecDeque<Half>>,
    /// When each half is given up, the earliest first.
    deadlines: VecDeque<(Mono, u64)>,
}

impl Renames {
    /// Passes the `copies` of a message on to `out`, unless it is an event of a key that is held back.
    pub(crate) fn show(
        &mut self,
        channel: &[u8],
        message: &[u8],
        copies: Vec<Outgoing>,
        out: &mut Vec<Outgoing>,
    ) {
        let key = if self.held.is_empty() { None } else { key_of(channel, message) };
        match key.and_then(|key| self.held.get_mut(&key)) {
            Some(entries) => entries.push_back(Entry::Messages(copies)),
            None => out.extend(copies),
        }
    }

    /// Takes a mark in its place among the events of `key`.
    pub(crate) fn mark(&mut self, key: Key, mark: RenameMark, now: Mono, out: &mut Vec<Outgoing>) {
        let is_waiting = self.held.contains_key(&key);
        self.held.entry(key.clone()).or_default().push_back(Entry::Mark(mark));
        if !is_waiting {
            self.release(key, now, out);
        }
    }

    /// Gives up the renames whose other half is overdue.
    #[inline]
    pub(crate) fn time_out(&mut self, now: Mono, out: &mut Vec<Outgoing>) {
        while let Some((_, id)) = self.deadlines.pop_front_if(|(deadline, _)| *deadline <= now) {
            for half in self.halves.remove(&id).unwrap_or_default() {
                if let Half::Awaited(key) = half {
                    self.release(key, now, out);
                }
            }
        }
    }

    /// Shows the events of a key up to its next wait, and those of the keys that have waited for them.
    fn release(&mut self, key: Key, now: Mono, out: &mut Vec<Outgoing>) {
        let mut released = vec![key];
        while let Some(key) = released.last().cloned() {
            match self.held.get_mut(&key).and_then(VecDeque::pop_front) {
                Some(Entry::Messages(copies)) => out.extend(copies),
                Some(Entry::Mark(RenameMark::From(id))) => {
                    if let Some(Half::Awaited(other)) = self.pair(id, Half::Shown, now) {
                        released.push(other);
                    }
                }
                Some(Entry::Mark(RenameMark::To(id))) => {
                    if self.pair(id, Half::Awaited(key), now).is_none() {
                        released.pop();
                    }
                }
                None => {
                    self.held.remove(&key);
                    released.pop();
                }
            }
        }
    }

    /// Takes the other half of a rename, or keeps this one for it.
    fn pair(&mut self, id: u64, half: Half, now: Mono) -> Option<Half> {
        let halves = self.halves.entry(id).or_default();
        let other = halves.pop_front_if(|other| matches!(other, Half::Shown) != matches!(half, Half::Shown));
        if other.is_none() {
            halves.push_back(half);
            self.deadlines.push_back((now + WAIT_MAX, id));
        } else if halves.is_empty() {
            self.halves.remove(&id);
        }
        other
    }
}

/// The key that a message is about, if it is a keyspace event.
fn key_of(channel: &[u8], message: &[u8]) -> Option<Key> {
    fn split(text: &[u8], separator: u8) -> Option<(&[u8], &[u8])> {
        let at = text.iter().position(|byte| *byte == separator)?;
        Some((&text[..at], &text[at + 1..]))
    }
    let db = database_of_channel(channel)?;
    let (_, name) = split(channel, b':')?;
    let key = match split(channel, b'@')?.0 {
        b"__keyevent" => message,
        b"__subkeyevent" => {
            let (len, rest) = split(message, b':')?;
            rest.get(..usize::try_from(protocol::parse_i64(len)?).ok()?)?
        }
        b"__subkeyspaceitem" => split(name, b'\n')?.0,
        b"__subkeyspaceevent" => split(name, b'|')?.1,
        _ => name,
    };
    Some((db, key.to_vec()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_form_of_event_names_its_key() {
        for (channel, message) in [
            ("__keyspace@3__:a:|b", "hset"),
            ("__keyevent@3__:hset", "a:|b"),
            ("__subkeyspace@3__:a:|b", "hset|1:f"),
            ("__subkeyevent@3__:hset", "4:a:|b|1:f"),
            ("__subkeyspaceitem@3__:a:|b\nf", "hset"),
            ("__subkeyspaceevent@3__:hset|a:|b", "1:f"),
        ] {
            assert_eq!(
                key_of(channel.as_bytes(), message.as_bytes()),
                Some((3, b"a:|b".to_vec())),
                "{channel}"
            );
        }
        assert_eq!(key_of(b"news@3:a", b"a"), None);
    }
}
