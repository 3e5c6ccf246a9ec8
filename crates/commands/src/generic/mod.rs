//! The generic family: commands on keys whatever their type, one file per concern.

pub mod cluster_scan;
pub mod dump;
pub mod expire;
pub mod keys;
pub mod keyspace;
pub mod object;
pub mod rename;
pub mod scan;
pub mod sort;
pub mod ttl;

pub(crate) use dump::dumped;
pub(crate) use object::MEMORY_USAGE;

use crate::Command;
use crate::table::{Categories, Group};

/// Defaults for every row of the family.
pub(crate) const ROW: Command =
    Command { categories: Categories::KEYSPACE, group: Group::Generic, ..Command::BLANK };
