//! Cluster-wide state besides partition ownership: ACL users and function libraries. The map treats both as
//! opaque tables of text by name.
//!
//! Only users changed at run time are stored here. Every node starts with the users of its own configuration
//! and overlays these, so a node that joins or returns gets the changes that it missed.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

use super::Refusal;

/// Maximum total bytes of user names and descriptions: every map snapshot carries every table.
pub const USERS_BYTES_MAX: usize = 1 << 20;
/// Most bytes of all names and texts of libraries together.
pub const LIBRARIES_BYTES_MAX: usize = 4 << 20;

/// Texts by name.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct AgreedTable {
    /// Raised by one with every change.
    pub version: u64,
    /// The version that last replaced all entries (0: never). After that, nodes' local entries are ignored.
    pub whole_since: u64,
    /// Text by name; `None` marks a deleted entry, and overrides a node's local one.
    pub entries: BTreeMap<String, Option<String>>,
}

/// A change of some entries, or of all.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct AgreedUpdate {
    /// The table's version that it was worked out from; at another one it is refused.
    pub expected: u64,
    /// Whether `entries` replaces the whole table.
    pub replaces: bool,
    /// Text by name; `None` deletes the entry.
    pub entries: Vec<(String, Option<String>)>,
}

impl AgreedTable {
    /// Whether nothing was ever changed.
    pub fn is_untouched(&self) -> bool {
        self.version == 0
    }

    /// Makes a change that leaves at most `bytes_max` bytes of names and texts; whether anything has changed.
    pub(super) fn change(&mut self, update: &AgreedUpdate, bytes_max: usize) -> Result<bool, Refusal> {
        if self.is_result_of(update) {
            return Ok(false);
        }
        if self.version != update.expected {
            return Err(Refusal::StaleTable);
        }
        let mut table = self.clone();
        table.version += 1;
        if update.replaces {
            table.entries.clear();
            table.whole_since = table.version;
        }
        for (name, text) in &update.entries {
            // Once local entries are ignored, a deletion needs no tombstone.
            if text.is_none() && table.whole_since > 0 {
                table.entries.remove(name);
            } else {
                table.entries.insert(name.clone(), text.clone());
            }
        }
        if table.bytes() > bytes_max {
            return Err(Refusal::Invalid);
        }
        *self = table;
        Ok(true)
    }

    /// Whether the table is already the result of `update`, which is then a duplicate.
    fn is_result_of(&self, update: &AgreedUpdate) -> bool {
        self.version == update.expected + 1
            && (!update.replaces || self.whole_since == self.version)
            && update.entries.iter().all(|(name, text)| self.entries.get(name).cloned().flatten() == *text)
    }

    fn bytes(&self) -> usize {
        let of = |(name, text): (&String, &Option<String>)| name.len() + text.as_ref().map_or(0, String::len);
        self.entries.iter().map(of).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::map::{ClusterMap, MapCommand};

    fn update(expected: u64, replaces: bool, entries: &[(&str, Option<&str>)]) -> AgreedUpdate {
        let own = |(name, text): &(&str, Option<&str>)| ((*name).to_owned(), text.map(str::to_owned));
        AgreedUpdate { expected, replaces, entries: entries.iter().map(own).collect() }
    }

    #[test]
    fn entries_change_in_order_and_once() {
        let mut map = ClusterMap::default();
        map.apply(&MapCommand::bootstrap(1, 1, 1));
        let version = map.version;
        let users = |update| MapCommand::SetUsers(update);
        let first = users(update(0, false, &[("a", Some("on")), ("b", None)]));
        assert_eq!(map.apply(&first).refused, None);
        assert_eq!(map.apply(&first).refused, None, "a proposal may come twice");
        assert_eq!((map.users.version, map.version.0), (1, version.0 + 1));
        let stale = users(update(0, false, &[("a", Some("off"))]));
        assert_eq!(map.apply(&stale).refused, Some(Refusal::StaleTable));
        map.apply(&users(update(1, true, &[("c", Some("on"))])));
        assert_eq!((map.users.whole_since, map.users.entries.len()), (2, 1));
        map.apply(&users(update(2, false, &[("c", None)])));
        assert!(map.users.entries.is_empty() && map.users.version == 3);
        let long = "x".repeat(USERS_BYTES_MAX + 1);
        let too_long = update(3, false, &[("d", Some(&long))]);
        assert_eq!(map.apply(&users(too_long)).refused, Some(Refusal::Invalid));
        let library = MapCommand::SetLibraries(update(0, true, &[("d", Some(&long))]));
        assert_eq!(map.apply(&library).refused, None, "libraries have a table and a limit of their own");
        assert_eq!((map.users.version, map.libraries.version), (3, 1));
        let text = serde_json::to_string(&map).expect("plain data");
        assert_eq!(serde_json::from_str::<ClusterMap>(&text).expect("its own text"), map);
    }
}
