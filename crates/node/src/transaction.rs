//! Transactions: one mechanism for every request that cannot run as one step under its partitions' mutexes.
//!
//! That is a command, MULTI or script whose keys have several primaries, one that writes to several
//! partitions (each has its own log and replicas), a multi-key one that meets a lock, or a long script.
//!
//! ```text
//!  coordinator (a worker)                        participants (the primaries of the partitions)
//!     |-- Step: operations ------------------------> lock keys, execute, keep undo and effects
//!     |<------------------------------ results --|   (repeated while operations depend on results)
//!     |-- Step: operations, Prepare ---------------> log a prepare record in each partition
//!     |<--------------- once replicas confirm ---|
//!   reply to the client: the transaction has committed
//!     |-- Commit ----------------------------------> log the effects and an outcome record, unlock
//!     |-- Forget, in batches ----------------------> remove the outcome record
//! ```
//!
//! **Isolation** is strict two-phase locking of keys (`transaction::locks`). Conflicts are settled by age
//! (wait-die): the younger transaction is undone and restarts with its former age, unseen by its client. A
//! multi-key read first tries without locks, and is valid if no key has changed for as long as the round trip
//! took (`transaction::partition::change_times`).
//!
//! **Atomicity.** The prepare records are the decision, as in Sinfonia: a transaction has committed if and
//! only if every participant has one confirmed by its replicas. The coordinator keeps no log. It aborts only
//! before it has asked for a prepare, or when a participant has refused one. A participant with an undecided
//! prepare asks all others; one that has none promises never to make one (`transaction::worker::recovery`).
//!
//! A transaction's work in one partition is its *branch* (`transaction::partition::branch`). Its changes are in the
//! primary's store, hidden by locks, and are replicated only at commit, so undo logs never leave the primary.
//!
//! **Time** is frozen for a transaction, and follows the serial order ([`time`]).
//!
//! **Messages** are published between the prepare and the commit ([`publication`]).
//!
//! **Rounds** follow the depth of dependence: an attempt goes on with predicted results ([`speculation`]).
//!
//! Requests of one worker for the same keys run in sequence as one transaction
//! (`transaction::worker::group`): they share locks, prepare and commit.
//!
//! # Parts
//!
//! [`plan`] turns commands into operations. The [`coordinator`], the [`participant`] and the count of [`votes`] are
//! state machines that need no worker; `tests.rs` drives them by hand. [`worker`] gives them links, timers and clients.
//!
//! # Left out
//!
//! Deadlock detection (wait-die needs none), and keyspace events of a transaction that a new primary commits:
//! their subscribers are disconnected instead (`worker::peer::messages_at_risk`).

pub(crate) mod common_prefix;
mod coordinator;
pub(crate) mod id;
pub(crate) mod locks;
pub(crate) mod message;
pub(crate) mod multi;
pub(crate) mod operands;
pub(crate) mod participant;
pub(crate) mod partition;
pub(crate) mod parts;
pub(crate) mod plan;
pub(crate) mod publication;
pub(crate) mod round;
pub(crate) mod shared;
pub(crate) mod speculation;
#[cfg(test)]
mod tests;
pub(crate) mod time;
pub(crate) mod timers;
mod votes;
pub(crate) mod worker;

pub(crate) use self::message::{Conflict, Operation};
pub(crate) use self::multi::{Watched, decode_transaction, encode_token};
pub(crate) use self::operands::Scratch;
pub(crate) use self::plan::Planner;
pub(crate) use self::round::Rounds;
