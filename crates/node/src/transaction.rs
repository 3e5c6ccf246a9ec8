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

pub(crate) mod branch;
pub(crate) mod changes;
pub(crate) mod group;
pub(crate) mod locks;
pub(crate) mod member;
pub(crate) mod message;
pub(crate) mod operands;
pub(crate) mod participant;
pub(crate) mod plan;
pub(crate) mod round;

use commands::{Command, Flags, Run};

/// One attempt at a transaction, unique in the cluster.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub(crate) struct TransactionId {
    /// The worker that coordinates it, in this run of its process.
    pub(crate) coordinator: u64,
    /// Rises with every attempt of that worker.
    pub(crate) sequence: u64,
}

impl TransactionId {
    pub(crate) fn to_bytes(self) -> [u8; 16] {
        (u128::from(self.coordinator) << 64 | u128::from(self.sequence)).to_be_bytes()
    }

    pub(crate) fn from_bytes(bytes: [u8; 16]) -> TransactionId {
        let number = u128::from_be_bytes(bytes);
        TransactionId { coordinator: (number >> 64) as u64, sequence: number as u64 }
    }
}

/// How a key is locked.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Mode {
    /// Others may read it.
    Shared,
    /// Others may do nothing with it.
    Exclusive,
}

impl Mode {
    /// The mode that a command needs for its keys. A write takes all of them exclusively: it removes an expired source, too.
    pub(crate) fn of(command: &Command) -> Mode {
        let writes = match command.run {
            Run::Script(scripted) => !scripted.is_read_only(),
            _ => command.flags.has(Flags::WRITE),
        };
        Mode::exclusive_if(writes)
    }

    pub(crate) fn exclusive_if(is_exclusive: bool) -> Mode {
        if is_exclusive { Mode::Exclusive } else { Mode::Shared }
    }

    fn conflicts_with(self, other: Mode) -> bool {
        self == Mode::Exclusive || other == Mode::Exclusive
    }
}
