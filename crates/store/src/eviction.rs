//! Eviction: which key to remove when memory is short.
//!
//! An [`Evictor`] belongs to a node, not to a partition: a cache may have only a few keys per partition, so
//! keys are ranked across all of them. Partitions attached to its [`AccessClock`] report inserts and removals
//! through an inbox. Reads report nothing; they only store the current tick (the clock advances by uses) and
//! a use count in the entry's counter byte. When memory is short, the caller asks for one [`Token`] at a
//! time, and the evictor examines a few entries through [`Entries`] to choose it. The removal is an ordinary
//! effect, which the caller applies.
//!
//! ```text
//!   Partition --notes--> AccessClock --inbox--> Evictor --Token--> caller: Effect::Remove { cause: Evicted }
//!       ^ tick, uses (in entries) --------- Entries ---------^
//! ```
//! - `queues.rs`: `lru`, `s3fifo` and `adaptive`, which follows whichever of the two is better at the
//!   time by simulating both on a sample of the keys.
//! - `gdsf.rs`: `gdsf`, a heap of priorities by size and uses.
//! - `sampled.rs`: `lfu` and `random` sample keys from the tables. `ttl` uses the expiry index.
//!
//! A new rule gets its names in `policy.rs`, its choice in `evictor.rs`, and its way to count uses in `access_clock.rs`.
//! A node of an older release ignores a name that it does not know, so a store may take it only from the new feature level on.
//!
//! A tracked key takes eight bytes of queue and about three of ghost; sampling policies take nothing. Without
//! a policy nothing is stored or reported. One eviction examines at most 32 keys. Left out: admission (a
//! write is never refused in favour of older keys, because Redis clients expect to read what they wrote), and
//! value sizes under any rule but `gdsf`. Reasons and measurements: `docs/internals/design/0007-eviction.md`.

mod access_clock;
mod census;
mod chunks;
mod dead;
mod entries;
mod evictor;
mod gdsf;
mod ghost;
#[cfg(test)]
mod model;
mod policy;
mod queues;
mod removed;
mod ring;
mod sampled;
mod shadow;
mod tick_times;
mod token;

pub use access_clock::AccessClock;
pub use entries::{Entries, Facts};
pub use evictor::Evictor;
pub use policy::{Policy, Rule, Scope};
pub use token::Token;

pub(crate) use access_clock::Note;
