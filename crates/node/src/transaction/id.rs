//! The id of a transaction.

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
