//! What the standard library does not have: ids, clock, randomness, hashing and limits.
//!
//! Must not know any product concept beyond the ids and definitions that many crates share. Time and
//! randomness enter the whole system here, so that the same code runs in production, under test and in the
//! simulator.

pub mod allocator;
pub mod clock;
pub mod copying;
pub mod crc16;
pub mod geo;
pub mod hash;
pub mod heap;
pub mod id;
pub mod key;
pub mod limits;
pub mod planted;
pub mod prefetch;
pub mod prefix_rules;
pub mod random;
pub mod stores;

mod carryless;
mod cursor;
mod database_set;
mod layout;
mod shared_part;

pub use clock::{Clock, Mono, Wall};
pub use cursor::{Cursor, Part};
pub use database_set::DatabaseSet;
pub use id::{Epoch, MapVersion, NodeId, PartitionId, Seq, Slot};
pub use layout::{Layout, SlotMap};
pub use planted::planted;
pub use prefix_rules::PrefixRules;
pub use random::Random;
pub use shared_part::SharedPart;
