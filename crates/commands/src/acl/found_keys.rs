//! Permissions for keys that a command finds rather than names, as a search does.

use super::selector::{Access, Selector};
use super::user::User;
use crate::args::Args;
use crate::table::{Command, Flags};

/// The keys that a user may reach by one command.
pub struct FoundKeys {
    /// Those that allow the command in its database.
    selectors: Vec<Selector>,
    access: Access,
}

impl FoundKeys {
    /// `None` if it may reach all.
    pub fn of(user: &User, db: u8, command: &Command, args: Args<'_>) -> Option<FoundKeys> {
        let write = command.flags.has(Flags::WRITE);
        let selectors: Vec<Selector> = user
            .all_selectors()
            .filter(|it| it.check(db, command, args, &[], &[]).is_ok())
            .cloned()
            .collect();
        (write || !selectors.iter().any(Selector::reads_all_keys))
            .then_some(FoundKeys { selectors, access: Access { read: !write, write } })
    }

    /// Whether all keys with this prefix are among them.
    pub fn allows_prefix(&self, prefix: &[u8]) -> bool {
        self.selectors.iter().any(|selector| selector.allows_prefix(prefix, self.access))
    }

    /// Whether this is one of them.
    pub fn allows(&self, key: &[u8]) -> bool {
        self.selectors.iter().any(|selector| selector.allows_key(key, self.access))
    }
}
