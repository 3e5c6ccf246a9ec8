//! Prefix rules: the beginning of a key's name acts as a hash tag. See `docs/internals/design/0038-prefix-rules.md`.

use crate::crc16::{SLOTS, crc16, hash_tag};
use crate::{PartitionId, Slot};
use serde::{Deserialize, Serialize};

/// What ends a part of a key's name.
pub const SEPARATOR: u8 = b':';
/// Longest prefix of a rule.
pub const PREFIX_BYTES_MAX: usize = 256;
/// Most rules of a cluster.
pub const PREFIX_RULES_MAX: usize = 1_024;

/// The keys that begin with `prefix` are placed by that prefix and the next `parts` parts of their names.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PrefixRule {
    /// Never empty.
    pub prefix: String,
    /// With 0, all its keys are in one partition.
    pub parts: u8,
}

impl PrefixRule {
    /// The beginning of a matching key that acts as its hash tag.
    fn tag_of<'k>(&self, key: &'k [u8]) -> &'k [u8] {
        let start = self.prefix.len();
        let Some(last) = self.parts.checked_sub(1) else { return &key[..start] };
        let mut ends = (start..key.len()).filter(|at| key[*at] == SEPARATOR);
        &key[..ends.nth(last.into()).unwrap_or(key.len())]
    }
}

/// The rules of a cluster, ordered by prefix.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PrefixRules(Vec<PrefixRule>);

/// No rule: every key is placed by its slot.
pub static NO_PREFIX_RULES: PrefixRules = PrefixRules(Vec::new());

impl PrefixRules {
    /// All of them.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &PrefixRule> {
        self.0.iter()
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The parts of the rule for exactly this prefix.
    pub fn parts_of(&self, prefix: &str) -> Option<u8> {
        self.position(prefix).ok().map(|at| self.0[at].parts)
    }

    /// Adds or replaces the rule for a prefix, or with `None` removes it.
    pub fn set(&mut self, prefix: &str, parts: Option<u8>) {
        match (self.position(prefix), parts) {
            (Ok(at), Some(parts)) => self.0[at].parts = parts,
            (Ok(at), None) => drop(self.0.remove(at)),
            (Err(at), Some(parts)) => self.0.insert(at, PrefixRule { prefix: prefix.to_owned(), parts }),
            (Err(_), None) => {}
        }
    }

    fn position(&self, prefix: &str) -> Result<usize, usize> {
        self.0.binary_search_by(|rule| rule.prefix.as_str().cmp(prefix))
    }

    /// What turns these rules into `wanted`: each prefix with its new parts, or `None` to remove it.
    pub fn changes_to<'a>(&'a self, wanted: &'a PrefixRules) -> impl Iterator<Item = (&'a str, Option<u8>)> {
        let removed = self.iter().filter(|rule| wanted.parts_of(&rule.prefix).is_none());
        let set = wanted.iter().filter(|rule| self.parts_of(&rule.prefix) != Some(rule.parts));
        removed.map(|rule| (&*rule.prefix, None)).chain(set.map(|rule| (&*rule.prefix, Some(rule.parts))))
    }

    /// The rule with the longest prefix that this name begins with.
    pub fn matching(&self, name: &[u8]) -> Option<&PrefixRule> {
        // Most rules differ from it in their first byte.
        let is_before =
            |prefix: &[u8]| prefix.first().cmp(&name.first()).then_with(|| prefix.cmp(name)).is_le();
        let before = &self.0[..self.0.partition_point(|rule| is_before(rule.prefix.as_bytes()))];
        let mut near = before.iter().rev().take_while(|rule| rule.prefix.as_bytes().first() == name.first());
        near.find(|rule| name.starts_with(rule.prefix.as_bytes()))
    }

    /// The slot whose partition holds a key. A hash tag in the key wins over the rules.
    pub fn slot_of(&self, key: &[u8]) -> Slot {
        let tag = match hash_tag(key) {
            tag if tag.len() < key.len() => tag,
            _ => self.matching(key).map_or(key, |rule| rule.tag_of(key)),
        };
        Slot(crc16(tag) % SLOTS)
    }

    /// The partition of a key in a database that is spread over so many.
    pub fn partition_of(&self, key: &[u8], partitions: u16) -> PartitionId {
        PartitionId::of_slot(self.slot_of(key), partitions)
    }
}

impl<'a> FromIterator<(&'a str, u8)> for PrefixRules {
    fn from_iter<I: IntoIterator<Item = (&'a str, u8)>>(all: I) -> PrefixRules {
        let mut rules = PrefixRules::default();
        all.into_iter().for_each(|(prefix, parts)| rules.set(prefix, Some(parts)));
        rules
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::crc16::slot_of;

    #[test]
    fn a_key_is_placed_as_if_its_beginning_were_a_hash_tag() {
        let rules = PrefixRules::from_iter([("bull:", 1), ("bull:big:", 2), ("bull:a", 0), ("all", 0)]);
        for (key, tag) in [
            ("bull:mail:17:logs", "bull:mail"),
            ("bull:mail:", "bull:mail"),
            ("bull:mail", "bull:mail"),
            ("bull:", "bull:"),
            ("bull::x", "bull:"),
            ("bull:big:a:b:c", "bull:big:a:b"),
            ("bull:big:a", "bull:big:a"),
            ("bull:bigger:1", "bull:bigger"),
            ("bull:ab:1", "bull:a"),
            ("allowed:1", "all"),
            ("bull:mail:{own}", "own"),
            ("bull:mail:{}", "bull:mail"),
            ("bul", "bul"),
            ("Bull:mail:1", "Bull:mail:1"),
            ("bum:mail:1", "bum:mail:1"),
            ("", ""),
        ] {
            assert_eq!(rules.slot_of(key.as_bytes()), slot_of(tag.as_bytes()), "{key}");
        }
    }

    #[test]
    fn the_changes_lead_to_the_wanted_rules() {
        let mut own = PrefixRules::from_iter([("same", 1), ("other", 1), ("gone", 0)]);
        let wanted = PrefixRules::from_iter([("same", 1), ("other", 2), ("new", 0)]);
        let before = own.clone();
        let changes = Vec::from_iter(before.changes_to(&wanted));
        assert_eq!(changes, [("gone", None), ("new", Some(0)), ("other", Some(2))]);
        changes.into_iter().for_each(|(prefix, parts)| own.set(prefix, parts));
        assert_eq!(own, wanted);
    }
}
