//! A large value in an output that has not been copied there, so that it can be sent from the store.

use crate::copying;
use crate::heap::Buffer;
use std::sync::Arc;

/// Bytes that belong at an offset of a buffer.
#[derive(Debug)]
pub struct SharedPart {
    /// The offset.
    pub at: usize,
    /// A writer of the value gets a copy of its own, so they never change.
    pub bytes: Arc<Buffer>,
}

impl SharedPart {
    /// What the buffer stands for, in order.
    pub fn pieces<'a>(&'a self, buffer: &'a [u8]) -> [&'a [u8]; 3] {
        let (before, after) = buffer.split_at(self.at);
        [before, &self.bytes, after]
    }

    /// Makes the buffer hold all of that but its first `sent` bytes.
    #[cold]
    pub fn copy_into(self, buffer: &mut Vec<u8>, sent: usize) {
        let after = buffer.split_off(self.at);
        buffer.drain(..sent.min(self.at));
        let skipped = sent.saturating_sub(self.at);
        let rest = self.bytes.get(skipped..).unwrap_or_default();
        buffer.reserve(rest.len() + after.len());
        copying::append(buffer, rest);
        buffer.extend_from_slice(&after[skipped.saturating_sub(self.bytes.len())..]);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_not_sent_is_copied() {
        let whole = b"$5\r\nvalue\r\n+OK\r\n";
        for sent in 0..=whole.len() {
            let part = SharedPart { at: 4, bytes: Arc::new(Buffer::of(b"value")) };
            let mut buffer = b"$5\r\n\r\n+OK\r\n".to_vec();
            assert_eq!(part.pieces(&buffer).concat(), whole);
            part.copy_into(&mut buffer, sent);
            assert_eq!(buffer, whole[sent..]);
        }
    }
}
