//! Long requests and frames are read straight into the worker's input.
//!
//! A multishot receive cuts them into the ring's buffers, from which they are copied to an input that grows
//! by copying too. So a socket that sends long ones gets single receives. One brings the length; the rest is
//! read while no receive is in flight, and runs while it is in the CPU cache.
#![allow(unsafe_code)]

use crate::io::sockets::{Core, Place};
use rustix::io::Errno;
use rustix::net::{RecvFlags, recv};
use std::io;
use std::net::TcpStream;

/// Fewer missing bytes are not worth a system call.
const MISSING_BYTES_MIN: usize = 16 * 1024;
/// Read beyond the missing bytes, for the last arguments or the next length.
const AHEAD_BYTES: usize = 1024;
/// What one socket may read so before the others have their turn.
const TURN_BYTES_MAX: usize = 1024 * 1024;
/// This much in one turn may have been a long request, or else a deep pipeline.
const TRIAL_BYTES_MIN: usize = 48 * 1024;
/// Such turns that pass after a trial has found nothing long.
const TURNS_BETWEEN_TRIALS: u8 = 255;
/// Single receives without anything long after which a socket returns to multishot.
const MISSES_MAX: u8 = 8;

/// Decides how one socket receives.
#[derive(Default)]
pub(super) struct LongReads {
    single_receives: u8,
    turns_to_trial: u8,
}

impl LongReads {
    /// Whether receives should be single.
    pub(super) fn is_on(&self) -> bool {
        self.single_receives > 0
    }

    /// A multishot receive has brought this many bytes in one turn.
    #[inline]
    pub(super) fn note_received(&mut self, bytes: usize) {
        if bytes < TRIAL_BYTES_MIN || self.is_on() {
            return;
        }
        match self.turns_to_trial.checked_sub(1) {
            Some(left) => self.turns_to_trial = left,
            None => *self = LongReads { single_receives: MISSES_MAX, turns_to_trial: TURNS_BETWEEN_TRIALS },
        }
    }

    /// Reads and runs the long input that has begun. No receive may be in flight, and the next one finds the
    /// end of the stream.
    pub(super) fn read(&mut self, core: &mut Core, place: Place, stream: &TcpStream) -> io::Result<()> {
        self.single_receives = self.single_receives.saturating_sub(1);
        let mut total = 0;
        while total < TURN_BYTES_MAX
            && !core.is_choked(place)
            && let missing @ MISSING_BYTES_MIN.. = core.missing_bytes(place)
            && let Some(input) = core.input(place)
        {
            *self = LongReads { single_receives: MISSES_MAX, turns_to_trial: 0 };
            let wanted = missing.min(TURN_BYTES_MAX) + AHEAD_BYTES;
            // The worker has made as much room for a client as it trusts it with.
            if matches!(place, Place::Link(_)) {
                input.reserve(wanted);
            }
            let len = append(stream, input, wanted)?;
            core.run(place, len);
            if len < wanted {
                break;
            }
            total += len;
        }
        Ok(())
    }
}

/// Reads at most `bytes_max` into the spare capacity of `input`, without waiting.
fn append(stream: &TcpStream, input: &mut Vec<u8>, bytes_max: usize) -> io::Result<usize> {
    let spare = input.spare_capacity_mut();
    let room = spare.len().min(bytes_max);
    let len = match recv(stream, &mut spare[..room], RecvFlags::DONTWAIT) {
        Ok(((filled, _), _)) => filled.len(),
        Err(Errno::AGAIN | Errno::INTR) => 0,
        Err(error) => return Err(error.into()),
    };
    // SAFETY: `recv` has initialized the first `len` bytes of the spare capacity.
    unsafe { input.set_len(input.len() + len) };
    Ok(len)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::Write;
    use std::net::TcpListener;

    #[test]
    fn a_read_keeps_to_its_limit_and_to_the_capacity_and_never_waits() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut far = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (near, _) = listener.accept().unwrap();
        let mut input = Vec::with_capacity(8);
        assert_eq!(append(&near, &mut input, 3).unwrap(), 0);
        far.write_all(b"0123456789").unwrap();
        near.peek(&mut [0]).unwrap();
        assert_eq!([3, 100, 100].map(|bytes_max| append(&near, &mut input, bytes_max).unwrap()), [3, 5, 0]);
        assert_eq!(input, b"01234567");
    }
}
