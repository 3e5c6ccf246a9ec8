//! Requests on an index of hashes in memory, whose partitions two primaries share.

mod answers;
mod costs;
mod model;
mod primaries;
