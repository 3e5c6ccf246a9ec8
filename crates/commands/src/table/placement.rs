//! What the placement of stores means for a command: which partitions it needs, and whether it can run.

use crate::acl::Permission;
use crate::generic::sort;
use crate::stores::placement::{APART, CLOSED};
use crate::{Args, Command, ConnectionOp, Run};
use stdx::{Layout, PartitionId};

impl Command {
    /// Whether it may read or write the selected database.
    pub fn uses_database(&self) -> bool {
        self.run.is_keyed()
            || matches!(self.run, Run::Script(_) | Run::Search(_))
            || self.is(ConnectionOp::Watch)
    }

    /// The one partition that has all keys which it can reach from `db`, if one has.
    #[inline]
    pub fn home(&self, layout: &Layout, db: u8) -> Option<PartitionId> {
        let reaches_others = || {
            self.run.is_everywhere()
                && matches!(self.permission, Permission::AllDatabases | Permission::DatabasesFrom(_))
        };
        layout.home(db).filter(|_| !reaches_others())
    }

    /// The one database that it can reach from `db`, unless it may reach others.
    #[inline]
    pub fn only_database(&self, db: u8) -> Option<u8> {
        match self.permission {
            Permission::AllDatabases
            | Permission::ReportsAllDatabases
            | Permission::DatabasesFrom(_)
            | Permission::DatabaseZero
            | Permission::Store => None,
            _ => Some(db),
        }
    }

    /// Adds the partitions that it needs in `db`, in any order and with repeats.
    pub fn add_partitions(
        &self,
        args: Args<'_>,
        layout: &Layout,
        db: u8,
        partitions: &mut impl Extend<PartitionId>,
    ) {
        if let Some(home) = self.home(layout, db) {
            partitions.extend([home]);
        } else if self.run.is_everywhere()
            || (self.derives_keys() && sort::reaches_other_slots(args, layout.prefix_rules()))
        {
            partitions.extend(layout.all());
        } else {
            let keys = self.key_positions(args).filter_map(|at| args.get(at));
            partitions.extend(keys.map(|key| layout.partition_of(db, key)));
        }
    }

    /// Whether it has to wait because it might read or move keys with the closed prefix without naming them.
    #[inline]
    pub fn awaits_closed_prefix(&self, args: Args<'_>, layout: &Layout) -> bool {
        layout.has_closed_prefix()
            && (self.derives_keys_from(args) || self.run.is_everywhere() && self.first_database().is_some())
    }

    /// The argument from which on every number names a database, if it takes any.
    #[inline]
    pub fn first_database(&self) -> Option<usize> {
        match self.permission {
            Permission::DatabasesFrom(first) => Some(usize::from(first)),
            _ => None,
        }
    }

    /// Why it cannot move keys between the databases that it names.
    #[inline]
    pub fn refusal_between_databases(&self, args: Args<'_>, layout: &Layout, db: u8) -> Option<&'static str> {
        let first = self.first_database().filter(|_| !layout.is_original())?;
        let named = args.tail(first).iter().filter_map(|arg| u8::try_from(protocol::parse_i64(arg)?).ok());
        let all: Vec<u8> = named.chain((!self.run.is_everywhere()).then_some(db)).collect();
        if all.iter().all(|other| Some(other) == all.first()) {
            None
        } else if layout.closed().is_some_and(|closed| all.contains(&closed)) {
            Some(CLOSED)
        } else {
            all.iter().any(|db| layout.home(*db).is_some()).then_some(APART)
        }
    }
}
