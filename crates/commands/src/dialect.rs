//! The command names and databases that one server offers: `rename-command` and `databases`.
//!
//! A command is translated once, where a client or a script hands it in. Behind that point it has its own
//! name and may use any of 256 databases, so nodes with different directives understand each other, and logs
//! never show a secret name.

use crate::lookup::{self, lookup_top_level};
use crate::{Args, Command};
use std::borrow::Cow;
use std::sync::{PoisonError, RwLock};
use stdx::DatabaseSet;
use stdx::limits::{DATABASES_DEFAULT, DATABASES_MAX};
use stdx::stores::Stores;

/// Replaces a database that is not offered. The handler then fails where Redis's would, also within MULTI.
const NO_DATABASE: &[u8] = b"-1";

/// That of a server with neither directive.
pub static DEFAULT: Dialect = Dialect::new(DATABASES_DEFAULT);

/// What one server offers. It is not `Debug`, because new names are secrets.
pub struct Dialect {
    databases: u16,
    /// Those of stores, which are offered whatever their numbers.
    stores: RwLock<DatabaseSet>,
    /// The own and the new name of each renamed command; none if it is disabled.
    renamed: Vec<(&'static str, Option<Vec<u8>>)>,
}

impl Clone for Dialect {
    fn clone(&self) -> Dialect {
        Dialect {
            databases: self.databases,
            stores: RwLock::new(self.stores()),
            renamed: self.renamed.clone(),
        }
    }
}

impl Default for Dialect {
    fn default() -> Dialect {
        DEFAULT.clone()
    }
}

impl Dialect {
    /// All commands under their own names, and this many databases.
    pub const fn new(databases: u16) -> Dialect {
        Dialect { databases, stores: RwLock::new(DatabaseSet::EMPTY), renamed: Vec::new() }
    }

    /// Offers the databases of these stores from now on.
    pub fn offer_stores(&self, stores: &Stores) {
        *self.stores.write().unwrap_or_else(PoisonError::into_inner) =
            stores.iter().map(|it| it.db).collect();
    }

    fn stores(&self) -> DatabaseSet {
        *self.stores.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// The number of databases that clients can select.
    pub fn databases(&self) -> u16 {
        self.databases
    }

    /// Renames the command that is now called `name`. An empty `new_name` disables it.
    pub fn rename(&mut self, name: &[u8], new_name: &[u8]) -> Result<(), &'static str> {
        let find = |name| self.own_name(name).and_then(lookup_top_level).map(|command| command.name);
        let own = find(name).ok_or("there is no such command")?;
        if find(new_name).is_some_and(|other| other != own) {
            return Err("another command has the new name");
        }
        self.renamed.retain(|(other, _)| *other != own);
        if !new_name.eq_ignore_ascii_case(own.as_bytes()) {
            self.renamed.push((own, (!new_name.is_empty()).then(|| new_name.to_vec())));
        }
        Ok(())
    }

    /// Whether the command with this own name is renamed or disabled.
    #[inline]
    pub fn is_renamed(&self, name: &[u8]) -> bool {
        self.renamed.iter().any(|(own, _)| name.eq_ignore_ascii_case(own.as_bytes()))
    }

    /// Like [`lookup::find_row`], but `None` for a command that needs [`Dialect::translate`].
    #[inline]
    pub fn find_untranslated(
        &self,
        name: &[u8],
        second: Option<&[u8]>,
        argc: usize,
    ) -> Option<&'static Command> {
        lookup::find_row(name, second, argc)
            .filter(|row| row.first_database().is_none() && !self.is_renamed(name))
    }

    /// The arguments as all nodes understand them; `None` if their command no longer has this name.
    pub fn translate<'v, 'a>(&self, argv: &'v [&'a [u8]]) -> Option<Cow<'v, [&'a [u8]]>> {
        let name = *argv.first()?;
        let mut argv = Cow::Borrowed(argv);
        let own = self.own_name(name)?;
        if !std::ptr::eq(own, name) {
            argv.to_mut()[0] = own;
        }
        Some(self.limit_databases(argv))
    }

    /// The part of [`Dialect::translate`] that concerns databases.
    pub fn limit_databases<'v, 'a>(&self, mut argv: Cow<'v, [&'a [u8]]>) -> Cow<'v, [&'a [u8]]> {
        for at in databases_from(self.databases, Args::new(&argv)) {
            if !self.stores().iter().any(|db| protocol::parse_i64(argv[at]) == Some(db.into())) {
                argv.to_mut()[at] = NO_DATABASE;
            }
        }
        argv
    }

    /// Like [`lookup::lookup`], by the name that clients use.
    pub(crate) fn lookup(&self, name: &[u8]) -> Option<&'static Command> {
        let mut parts = name.splitn(2, |byte| *byte == b'|');
        let command = lookup_top_level(self.own_name(parts.next()?)?)?;
        parts.next().map_or(Some(command), |name| lookup::lookup_subcommand(command, name))
    }

    /// The rows that are not disabled, subcommands included.
    pub(crate) fn all(&self) -> impl Iterator<Item = &'static Command> {
        lookup::all().iter().filter(|row| {
            !self.renamed.iter().any(|(own, new)| new.is_none() && row.name.split('|').next() == Some(*own))
        })
    }

    /// The commands that are not disabled.
    pub(crate) fn table(&self) -> impl Iterator<Item = &'static Command> {
        self.all().filter(|row| !row.name.contains('|'))
    }

    fn own_name<'a>(&self, name: &'a [u8]) -> Option<&'a [u8]> {
        let is_it = |new: &Vec<u8>| new.eq_ignore_ascii_case(name);
        match self.renamed.iter().find(|(_, new)| new.as_ref().is_some_and(is_it)) {
            Some((own, _)) => Some(own.as_bytes()),
            None => (!self.is_renamed(name)).then_some(name),
        }
    }
}

/// The indices of the arguments that name a database from `first` on.
fn databases_from(first: u16, args: Args<'_>) -> Vec<usize> {
    let Some(from) = lookup::lookup(args.name()).and_then(Command::first_database) else {
        return Vec::new();
    };
    let range = i64::from(first)..i64::from(DATABASES_MAX);
    let is_in_range = |at| protocol::parse_i64(args.at(at)).is_some_and(|db| range.contains(&db));
    (from..args.len()).filter(|at| is_in_range(*at)).collect()
}
