//! The databases that a selector allows: Valkey's rules `alldbs`, `resetdbs` and `db=1,2`, which here
//! also takes the names of stores.

use super::check::Permission;
use super::rule::RuleError;
use crate::flags::{Categories, KeyFlags};
use crate::{Args, Command, Properties};
use protocol::parse_i64;
use std::collections::BTreeSet;
use std::sync::Arc;
use stdx::stores::{DEFAULT_STORE, Stores, is_store_name};

/// Some of the databases.
#[derive(Clone, Debug, Default)]
pub(super) struct Databases {
    numbers: BTreeSet<i64>,
    /// Names of stores, which need not exist.
    pub(super) names: BTreeSet<String>,
    /// What names mean now. No part of the rule.
    pub(super) stores: Arc<Stores>,
}

impl PartialEq for Databases {
    fn eq(&self, other: &Databases) -> bool {
        (&self.numbers, &self.names) == (&other.numbers, &other.names)
    }
}

impl Eq for Databases {}

impl Databases {
    /// Parses what follows `db=`.
    pub(super) fn parse(list: &[u8]) -> Result<Databases, RuleError> {
        let mut all = Databases::default();
        for text in list.split(|byte| *byte == b',') {
            match parse_i64(text) {
                Some(number) if (0..=i64::from(i32::MAX)).contains(&number) => all.numbers.insert(number),
                Some(_) => return Err(RuleError::DatabaseRange),
                None if is_store_name(text) => all.names.insert(String::from_utf8_lossy(text).into_owned()),
                None => return Err(RuleError::Syntax),
            };
        }
        Ok(all)
    }

    /// The rule that allows exactly these.
    pub(super) fn rule(&self) -> String {
        let all: Vec<String> = self.numbers.iter().map(i64::to_string).chain(self.names.clone()).collect();
        if all.is_empty() { "resetdbs".to_owned() } else { format!("db={}", all.join(",")) }
    }

    /// The store, if its name is all that the rule has.
    pub(super) fn only_store(&self) -> Option<&str> {
        self.names.first().filter(|_| self.names.len() == 1 && self.numbers.is_empty()).map(String::as_str)
    }

    /// That store, if it does not exist.
    pub(super) fn missing_store(&self) -> Option<&str> {
        self.only_store().filter(|it| *it != DEFAULT_STORE && self.stores.named(it.as_bytes()).is_none())
    }

    pub(super) fn allows(&self, db: i64) -> bool {
        let store = || self.stores.of_db(u8::try_from(db).ok()?);
        self.numbers.contains(&db)
            || store().is_some_and(|store| self.names.contains(&store.name))
            || (db == 0 && self.names.contains(DEFAULT_STORE))
    }

    fn allows_store(&self, name: &[u8]) -> bool {
        self.names.iter().any(|own| own.as_bytes() == name)
            || self.stores.named(name).is_some_and(|store| self.allows(store.db.into()))
    }

    /// The argument that names another database; 0 if the command needs all, or the selected one is another.
    pub(super) fn denied(&self, selected: u8, command: &Command, args: Args<'_>) -> Option<usize> {
        const DATA: Categories = Categories::KEYSPACE.with(Categories::READ).with(Categories::WRITE);
        let has_keys = command.keys.specs().iter().any(|spec| !spec.flags.has(KeyFlags::NOT_KEY));
        if (has_keys || command.acl().has_any(DATA)) && !self.allows(i64::from(selected)) {
            return Some(0);
        }
        match command.permission {
            Permission::AllDatabases => Some(0),
            Permission::Store => (!self.allows_store(args.at(2))).then_some(2),
            _ if command.has(Properties::SELECTS_DB) && is_store_name(args.at(1)) => {
                (!self.allows_store(args.at(1))).then_some(1)
            }
            Permission::DatabasesFrom(first) => (usize::from(first)..args.len())
                .find(|at| parse_i64(args.at(*at)).is_some_and(|db| !self.allows(db))),
            _ => None,
        }
    }
}
