//! Gives back the capacity that a burst has left in the log's buffers, which would count against `maxmemory` for good.

use std::time::Duration;
use stdx::Mono;

/// A peak is remembered for one to two of these.
const PERIOD: Duration = Duration::from_millis(200);
const KEPT_BYTES_MIN: usize = 64 * 1024;

/// The longest writes of the last period and of this one.
#[derive(Default)]
pub(crate) struct Peaks {
    bytes: [usize; 2],
    since: Mono,
}

impl Peaks {
    /// Notes the length of a buffer that was just written, and shrinks it if it is far larger than recent writes need.
    pub(crate) fn trim(&mut self, buffer: &mut Vec<u8>, now: Mono) {
        if now.since(self.since) >= PERIOD {
            *self = Peaks { bytes: [self.bytes[1], 0], since: now };
        }
        self.bytes[1] = self.bytes[1].max(buffer.len());
        let needed = self.bytes[0].max(self.bytes[1]).max(KEPT_BYTES_MIN);
        if buffer.capacity() > 4 * needed {
            buffer.shrink_to(needed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_buffer_outlasts_a_pause_but_not_the_end_of_a_burst() {
        let (mut peaks, mut buffer) = (Peaks::default(), vec![0; 3 << 20]);
        let mut capacity_at = |millis| {
            peaks.trim(&mut buffer, Mono(0) + Duration::from_millis(millis));
            buffer.truncate(100);
            buffer.capacity()
        };
        assert_eq!([0, 100, 200, 300].map(&mut capacity_at), [3 << 20; 4]);
        assert_eq!(capacity_at(400), KEPT_BYTES_MIN);
    }
}
