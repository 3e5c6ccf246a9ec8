//! Transactions: one mechanism for every request that cannot run as one step under the mutexes of its partitions.
//!
//! That is a command, MULTI or script whose keys have several primaries, one that writes to several partitions (each has its own
//! log and replicas), one with several keys that meets a lock, and a script that runs for long.
//!
//! ```text
//!  coordinator (a worker)                        participants (the primaries of the partitions)
//!     |-- Step: operations ------------------------> lock keys, execute, keep undo and effects
//!     |<------------------------------ results --|   (as often as later operations depend on earlier results)
//!     |-- Step: operations, Prepare ---------------> log a prepare record in each partition
//!     |<--------------- once replicas confirm ---|
//!   reply to the client: the transaction has committed
//!     |-- Commit ----------------------------------> log the effects and an outcome record, unlock
//!     |-- Forget, in batches ----------------------> remove the outcome record
//! ```
//!
//! **Isolation** is strict two-phase locking of keys ([`locks`]). Conflicts are settled by age (wait-die): the younger
//! transaction is undone and starts again with its former age, unseen by its client. A read of several keys first tries without
//! locks, and counts if no key has changed for as long as the round trip took ([`changes`]).
//!
//! **Atomicity.** The prepare records are the decision, as in Sinfonia: a transaction has committed if and only if every
//! participant has one confirmed by its replicas. The coordinator keeps no log. It aborts only before it has asked for a prepare,
//! or when a participant has refused one. A participant that is left with an undecided prepare asks all others, and one that has none
//! promises never to make one (`worker::transaction::recovery`).
//!
//! What a transaction has done in one partition is its *branch* ([`branch`]). Its changes are in the primary's store, hidden by
//! locks, and reach log and replicas only at commit. Undo logs therefore never leave the primary.
//!
//! Requests of one worker that want the same keys run as one transaction, one after the other ([`group`]): they share locks,
//! prepare and commit.
//!
//! # Left out
//!
//! Deadlock detection: wait-die needs none. Recovery of keyspace events: those of a transaction that a new primary commits are
//! not published.

pub(crate) mod message;
pub(crate) mod multi;
pub(crate) mod operands;
pub(crate) mod plan;
pub(crate) mod round;
