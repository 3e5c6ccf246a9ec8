//! Makes a control link fail on a path that silently drops large packets.
//!
//! No data gets through such a path, but leases and heartbeats would. So now and then a JSON frame ends with
//! spaces, which every release skips.

use super::{FRAME_HEAD_BYTES, FrameKind};
use std::time::Duration;
use tokio::time::Instant;

/// More than a jumbo frame holds.
const PADDED_BYTES: u16 = 9_216;
const PERIOD: Duration = Duration::from_secs(2);
const LENGTH_BYTES: usize = 4;

/// For one direction of one link.
#[derive(Default)]
pub(super) struct Padding {
    padded_at: Option<Instant>,
}

impl Padding {
    pub(super) fn apply(&mut self, mut frame: Vec<u8>) -> Vec<u8> {
        let kind = FrameKind::of(frame[LENGTH_BYTES + FRAME_HEAD_BYTES - 1]);
        if matches!(kind, Some(FrameKind::Request | FrameKind::Answer))
            && frame.len() < usize::from(PADDED_BYTES)
            && self.padded_at.is_none_or(|at| at.elapsed() >= PERIOD)
        {
            self.padded_at = Some(Instant::now());
            frame.resize(LENGTH_BYTES + usize::from(PADDED_BYTES), b' ');
            frame[..LENGTH_BYTES].copy_from_slice(&u32::from(PADDED_BYTES).to_be_bytes());
        }
        frame
    }
}
