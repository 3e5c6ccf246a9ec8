//! The ids under which forwarded writes take effect exactly once (`docs/internals/design/0030-exactly-once.md`).

/// One sending of a request, unique in the cluster. A request that is sent again gets a new id.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct RequestId {
    /// The worker that has sent it, in this run of its process.
    pub(crate) sender: u64,
    pub(crate) sequence: u64,
}

/// Some requests of one sender.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct RequestSet {
    pub(crate) sender: u64,
    /// Ascending.
    pub(crate) sequences: Vec<u64>,
}

impl RequestId {
    pub(crate) const BYTES: usize = 16;

    #[inline]
    pub(crate) fn to_bytes(self) -> [u8; Self::BYTES] {
        (u128::from(self.sequence) << 64 | u128::from(self.sender)).to_le_bytes()
    }

    #[inline]
    pub(crate) fn from_bytes(bytes: [u8; Self::BYTES]) -> RequestId {
        let number = u128::from_le_bytes(bytes);
        RequestId { sender: number as u64, sequence: (number >> 64) as u64 }
    }
}

impl RequestSet {
    pub(crate) fn contains(&self, id: RequestId) -> bool {
        id.sender == self.sender && self.sequences.binary_search(&id.sequence).is_ok()
    }

    pub(crate) fn to_bytes(&self) -> Vec<u8> {
        [self.sender].iter().chain(&self.sequences).flat_map(|number| number.to_le_bytes()).collect()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Option<RequestSet> {
        let ([sender, sequences @ ..], []) = bytes.as_chunks() else { return None };
        let sequences: Vec<u64> = sequences.iter().copied().map(u64::from_le_bytes).collect();
        sequences.is_sorted().then(|| RequestSet { sender: u64::from_le_bytes(*sender), sequences })
    }
}
