//! Copies of long byte strings.
//!
//! From 2 KiB on, glibc's `memcpy` may use `rep movsb`, which AMD processors run at a tenth of the speed when
//! the destination's page offset is slightly above the source's (glibc bug 30994, fixed in 2.40). Large
//! allocations are page-aligned and values follow short headers, so that is the usual case. Shorter pieces
//! are copied with vector instructions, which is equally fast everywhere.

/// Below every threshold of glibc, the lowest of which is 2,112 bytes.
pub(crate) const PIECE_BYTES: usize = 2_048;

/// Appends `bytes` to `out`.
#[inline]
pub fn append(out: &mut Vec<u8>, bytes: &[u8]) {
    if bytes.len() <= PIECE_BYTES {
        return out.extend_from_slice(bytes);
    }
    out.reserve(bytes.len());
    bytes.chunks(PIECE_BYTES).for_each(|piece| out.extend_from_slice(piece));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_length_is_copied_whole() {
        let bytes: Vec<u8> = (0..3 * PIECE_BYTES + 1).map(|number| (number % 251) as u8).collect();
        for len in [0, 1, PIECE_BYTES - 1, PIECE_BYTES, PIECE_BYTES + 1, 2 * PIECE_BYTES, bytes.len()] {
            let mut out = vec![7];
            append(&mut out, &bytes[..len]);
            assert_eq!(out[1..], bytes[..len]);
            assert_eq!(*crate::heap::Buffer::of(&bytes[..len]), bytes[..len]);
        }
    }
}
