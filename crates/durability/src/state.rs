//! Partition metadata in the log and snapshots: its cluster, and the epoch in which it last began empty.
//!
//! ```text
//! +---------+------------+------------+------------+
//! | 1 (u8)  | cluster u64| count  u16 | born   u64 |    little-endian
//! +---------+------------+------------+------------+
//! ```
//! The first byte is 2 for a partial copy.

use stdx::Epoch;

const FORMAT: u8 = 1;
const FORMAT_PARTIAL: u8 = 2;
const BYTES: usize = 1 + 8 + 2 + 8;

/// Kept with every partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct PartitionState {
    /// The cluster.
    pub(crate) cluster_id: u64,
    /// How many partitions it has.
    pub(crate) partitions: u16,
    /// The epoch in which the partition had begun empty.
    pub(crate) born: Epoch,
    /// Keys of stores with `PERSIST no` may be missing.
    pub(crate) is_partial: bool,
}

impl PartitionState {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(BYTES);
        bytes.push(if self.is_partial { FORMAT_PARTIAL } else { FORMAT });
        bytes.extend_from_slice(&self.cluster_id.to_le_bytes());
        bytes.extend_from_slice(&self.partitions.to_le_bytes());
        bytes.extend_from_slice(&self.born.0.to_le_bytes());
        bytes
    }

    /// `None` if it was written by a version that knew other formats.
    pub(crate) fn decode(bytes: &[u8]) -> Option<PartitionState> {
        let bytes: &[u8; BYTES] = bytes.try_into().ok()?;
        let (&[format], rest) = bytes.split_first_chunk::<1>()?;
        let (cluster_id, rest) = rest.split_first_chunk::<8>()?;
        let (partitions, rest) = rest.split_first_chunk::<2>()?;
        let born = rest.first_chunk::<8>()?;
        matches!(format, FORMAT | FORMAT_PARTIAL).then_some(PartitionState {
            cluster_id: u64::from_le_bytes(*cluster_id),
            partitions: u16::from_le_bytes(*partitions),
            born: Epoch(u64::from_le_bytes(*born)),
            is_partial: format == FORMAT_PARTIAL,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_round_trips_and_unknown_formats_are_refused() {
        let state =
            PartitionState { cluster_id: 7 << 40, partitions: 256, born: Epoch(3), is_partial: false };
        let mut bytes = state.encode();
        assert_eq!(PartitionState::decode(&bytes), Some(state));
        assert_eq!(PartitionState::decode(&bytes[1..]), None);
        bytes[0] = 2;
        assert_eq!(PartitionState::decode(&bytes), Some(PartitionState { is_partial: true, ..state }));
        bytes[0] = 3;
        assert_eq!(PartitionState::decode(&bytes), None);
    }
}
