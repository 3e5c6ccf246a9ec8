//! Appending a short bulk string: header, bytes and line end with a single capacity check.
//!
//! Nearly every reply of a cache is a value of a few dozen bytes. Appended separately, the three parts of its
//! bulk cost three capacity checks and a variable-length `memcpy`; here capacity is reserved once and the
//! copies have fixed sizes. `unsafe`, because bytes are written before the buffer's length is set.
#![allow(unsafe_code)]

use std::ptr::copy_nonoverlapping;

/// Most bytes of a short bulk: its length has two digits.
pub(crate) const SHORT_BYTES_MAX: usize = 99;
/// Size of a short bulk's header, padded for a single word store.
const HEADER_ROOM_BYTES: usize = 8;
const LINE_END: [u8; 2] = *b"\r\n";
/// The headers of all short bulks, padded with zeros.
static HEADERS: [[u8; HEADER_ROOM_BYTES]; SHORT_BYTES_MAX + 1] = headers();

/// Appends a bulk of at most [`SHORT_BYTES_MAX`] bytes.
///
/// # Panics
/// If there are more.
#[inline]
pub(crate) fn short_bulk(out: &mut Vec<u8>, bytes: &[u8]) {
    let len = bytes.len();
    let header = *HEADERS.get(len).expect("a longer bulk has another header");
    let header_len = 4 + usize::from(len >= 10);
    out.reserve(HEADER_ROOM_BYTES + len + LINE_END.len());
    // SAFETY: capacity is reserved for an eight-byte header (four or five count), the bytes and the line end.
    // It is the buffer's own, so `bytes` cannot overlap it. All up to the new length is written.
    unsafe {
        let start = out.as_mut_ptr().add(out.len());
        start.cast::<[u8; HEADER_ROOM_BYTES]>().write_unaligned(header);
        let body = start.add(header_len);
        copy_short(bytes.as_ptr(), body, len);
        body.add(len).cast::<[u8; LINE_END.len()]>().write_unaligned(LINE_END);
        out.set_len(out.len() + header_len + len + LINE_END.len());
    }
}

const fn headers() -> [[u8; HEADER_ROOM_BYTES]; SHORT_BYTES_MAX + 1] {
    let mut headers = [[0; HEADER_ROOM_BYTES]; SHORT_BYTES_MAX + 1];
    let mut len = 0;
    while len <= SHORT_BYTES_MAX {
        let tens = b'0' + len as u8 / 10;
        let ones = b'0' + len as u8 % 10;
        headers[len] = if len < 10 {
            [b'$', ones, b'\r', b'\n', 0, 0, 0, 0]
        } else {
            [b'$', tens, ones, b'\r', b'\n', 0, 0, 0]
        };
        len += 1;
    }
    headers
}

/// Copies in pieces of fixed sizes that overlap in the middle.
///
/// # Safety
/// As [`copy_nonoverlapping`].
#[inline(always)]
unsafe fn copy_short(from: *const u8, to: *mut u8, len: usize) {
    /// The first and the last `N` bytes.
    ///
    /// # Safety
    /// As [`copy_nonoverlapping`], and `len` is at least `N`.
    #[inline(always)]
    unsafe fn ends<const N: usize>(from: *const u8, to: *mut u8, len: usize) {
        // SAFETY: both ends are within the `len` bytes that the caller promises.
        unsafe {
            let last = from.add(len - N).cast::<[u8; N]>().read_unaligned();
            copy_nonoverlapping(from, to, N);
            to.add(len - N).cast::<[u8; N]>().write_unaligned(last);
        }
    }
    // SAFETY: each length is at least that of an end and at most that of two.
    unsafe {
        if len > 64 {
            copy_nonoverlapping(from, to, len);
        } else if len > 32 {
            ends::<32>(from, to, len);
        } else if len > 16 {
            ends::<16>(from, to, len);
        } else if len >= 8 {
            ends::<8>(from, to, len);
        } else {
            copy_nonoverlapping(from, to, len);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_length_behind_any_beginning() {
        let bytes: Vec<u8> = (0..=u8::MAX).collect();
        for len in 0..=SHORT_BYTES_MAX {
            for (start, room) in [(0, 0), (3, 0), (64, 7), (1, 200)] {
                let body = &bytes[len..2 * len];
                let mut out = Vec::with_capacity(start + room);
                out.extend_from_slice(&bytes[..start]);
                short_bulk(&mut out, body);
                let header = format!("${len}\r\n");
                assert_eq!(out, [&bytes[..start], header.as_bytes(), body, b"\r\n"].concat(), "{len}");
            }
        }
    }

    #[test]
    #[should_panic(expected = "a longer bulk has another header")]
    fn a_longer_one_is_refused() {
        short_bulk(&mut Vec::new(), &[0; SHORT_BYTES_MAX + 1]);
    }
}
