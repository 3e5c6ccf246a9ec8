//! Makes a control link fail on a path that silently drops large packets.
//!
//! No data gets through such a path, but leases and heartbeats would. So now and then a JSON frame ends with
//! spaces, which every release skips.
//!
//! All links do so at the same moments, by the wall clock. If the leader's links failed one by one, it would fail
//! over a sound node while it still had a quorum, and be left with the only copies of their partitions.

use super::{FRAME_HEAD_BYTES, FrameKind};
use stdx::Wall;

/// More than a jumbo frame holds.
const PADDED_BYTES: u16 = 9_216;
const PERIOD_MS: u64 = 2_000;
const LENGTH_BYTES: usize = 4;

/// For one direction of one link.
#[derive(Default)]
pub(super) struct Padding {
    padded_period: Option<u64>,
}

impl Padding {
    pub(super) fn apply(&mut self, mut frame: Vec<u8>, now: Wall) -> Vec<u8> {
        let kind = FrameKind::of(frame[LENGTH_BYTES + FRAME_HEAD_BYTES - 1]);
        if matches!(kind, Some(FrameKind::Request | FrameKind::Answer))
            && frame.len() < usize::from(PADDED_BYTES)
            && self.padded_period != Some(now.0 / PERIOD_MS)
        {
            self.padded_period = Some(now.0 / PERIOD_MS);
            frame.resize(LENGTH_BYTES + usize::from(PADDED_BYTES), b' ');
            frame[..LENGTH_BYTES].copy_from_slice(&u32::from(PADDED_BYTES).to_be_bytes());
        }
        frame
    }
}
