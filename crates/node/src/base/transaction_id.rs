//! The id of a transaction, and the modes in which it locks keys.

use commands::{Command, Flags, Properties, Run};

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
    /// The lock mode for a command's keys. A write locks all exclusively: it may delete an expired source.
    pub(crate) fn of(command: &Command) -> Mode {
        let writes = match command.run {
            Run::Script(scripted) => !scripted.is_read_only(),
            _ => command.flags.has(Flags::WRITE) || command.has(Properties::GRANTS_TOKEN),
        };
        Mode::exclusive_if(writes)
    }

    pub(crate) fn exclusive_if(is_exclusive: bool) -> Mode {
        if is_exclusive { Mode::Exclusive } else { Mode::Shared }
    }

    pub(crate) fn conflicts_with(self, other: Mode) -> bool {
        self == Mode::Exclusive || other == Mode::Exclusive
    }
}
