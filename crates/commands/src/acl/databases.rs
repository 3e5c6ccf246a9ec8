//! The databases that a selector allows: Valkey's rules `alldbs`, `resetdbs` and `db=1,2`.

use super::check::Permission;
use super::rule::RuleError;
use crate::flags::{Categories, KeyFlags};
use crate::{Args, Command};
use protocol::parse_i64;
use std::collections::BTreeSet;

/// Some of the databases.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(super) struct Databases(BTreeSet<i64>);

impl Databases {
    /// Parses what follows `db=`.
    pub(super) fn parse(list: &[u8]) -> Result<Databases, RuleError> {
        let number = |text| match parse_i64(text) {
            Some(number) if (0..=i64::from(i32::MAX)).contains(&number) => Ok(number),
            Some(_) => Err(RuleError::DatabaseRange),
            None => Err(RuleError::Syntax),
        };
        list.split(|byte| *byte == b',').map(number).collect::<Result<_, _>>().map(Databases)
    }

    /// The rule that allows exactly these.
    pub(super) fn rule(&self) -> String {
        let numbers: Vec<String> = self.0.iter().map(i64::to_string).collect();
        if numbers.is_empty() { "resetdbs".to_owned() } else { format!("db={}", numbers.join(",")) }
    }

    /// The argument that names another database; 0 if the command needs all, or the selected one is another.
    pub(super) fn denied(&self, selected: u8, command: &Command, args: Args<'_>) -> Option<usize> {
        const DATA: Categories = Categories::KEYSPACE.with(Categories::READ).with(Categories::WRITE);
        let has_keys = command.keys.specs().iter().any(|spec| !spec.flags.has(KeyFlags::NOT_KEY));
        if (has_keys || command.acl().has_any(DATA)) && !self.0.contains(&i64::from(selected)) {
            return Some(0);
        }
        match command.permission {
            Permission::AllDatabases => Some(0),
            Permission::DatabasesFrom(first) => (usize::from(first)..args.len())
                .find(|at| parse_i64(args.at(*at)).is_some_and(|db| !self.0.contains(&db))),
            _ => None,
        }
    }
}

/// Whether `ACL SETUSER` has a rule that restricts databases, also inside a selector.
pub(super) fn are_restricted(args: Args<'_>) -> bool {
    let words = args.tail(3).iter().flat_map(|arg| arg.split(u8::is_ascii_whitespace));
    let mut rules = words.map(|word| word.strip_prefix(b"(").unwrap_or(word).to_ascii_lowercase());
    rules.any(|rule| rule.starts_with(b"db=") || rule.starts_with(b"resetdbs"))
}
