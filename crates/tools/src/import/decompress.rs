//! Reads the LZ4 blocks that a standby gets. A timeout of the stream loses nothing.

use commands::server::sync::BLOCK_BYTES_MAX;
use std::io::{self, Cursor, Read};

const READ_BYTES: usize = 64 * 1024;

pub(super) struct Decompressor {
    input: Vec<u8>,
    output: Cursor<Vec<u8>>,
}

impl Decompressor {
    /// `input` has been read from the stream already.
    pub(super) fn new(input: Vec<u8>) -> Decompressor {
        Decompressor { input, output: Cursor::default() }
    }

    pub(super) fn read(&mut self, stream: &mut impl Read, out: &mut [u8]) -> io::Result<usize> {
        let mut filled = 0;
        loop {
            filled += self.output.read(&mut out[filled..])?;
            if filled < out.len() && self.next_block()? {
                continue;
            }
            if filled > 0 || out.is_empty() {
                return Ok(filled);
            }
            let room = out.len().min(READ_BYTES);
            match stream.read(&mut out[..room])? {
                0 => return Ok(0),
                count => self.input.extend_from_slice(&out[..count]),
            }
        }
    }

    /// Whether one has arrived.
    fn next_block(&mut self) -> io::Result<bool> {
        let Some((len, rest)) = self.input.split_first_chunk() else { return Ok(false) };
        let len = u32::from_le_bytes(*len) as usize;
        if len > 2 * BLOCK_BYTES_MAX {
            return Err(io::Error::other("a compressed block is too long"));
        }
        let Some(block) = rest.get(..len) else { return Ok(false) };
        self.output =
            Cursor::new(lz4_flex::block::decompress(block, BLOCK_BYTES_MAX).map_err(io::Error::other)?);
        self.input.drain(..4 + len);
        Ok(true)
    }
}
