//! TLS on byte buffers, without I/O: received bytes go in, bytes to send come out.

use rustls::Connection;
use std::io::{BufRead, Write};

/// Most bytes of a record (RFC 8446, section 5.1).
const RECORD_BYTES: usize = 16 * 1024;
/// A larger buffer is not kept while there is nothing to encrypt.
const SPARE_BYTES_MAX: usize = 16 * 1024;

/// One end of a TLS session whose handshake is complete.
pub struct Session {
    connection: Connection,
    /// Reusable buffer for the next encrypted output.
    spare: Vec<u8>,
}

impl Session {
    /// Takes over a connection whose handshake is complete.
    pub fn new(connection: impl Into<Connection>) -> Session {
        Session { connection: connection.into(), spare: Vec::new() }
    }

    /// Decrypts received bytes onto the end of `plain`. Returns whether more can follow: false after the
    /// peer's `close_notify` or a TLS error.
    pub fn open(&mut self, mut sealed: &[u8], plain: &mut Vec<u8>) -> bool {
        loop {
            let processed = self.connection.process_new_packets();
            let mut reader = self.connection.reader();
            // An empty buffer is reported as an error.
            while let Ok(piece @ [_, ..]) = reader.fill_buf() {
                plain.extend_from_slice(piece);
                let length = piece.len();
                reader.consume(length);
            }
            match processed {
                Ok(state) if state.peer_has_closed() => return false,
                Ok(_) if sealed.is_empty() => return true,
                Ok(_) => {}
                Err(error) => {
                    tracing::debug!(%error, "a TLS connection broke");
                    return false;
                }
            }
            if !matches!(self.connection.read_tls(&mut sealed), Ok(1..)) {
                tracing::debug!("a TLS record has an impossible length");
                return false;
            }
        }
    }

    /// Encrypts what is to be sent, along with pending TLS messages.
    pub fn seal(&mut self, mut plain: Vec<u8>) -> Vec<u8> {
        let mut sealed = std::mem::take(&mut self.spare);
        for record in plain.chunks(RECORD_BYTES) {
            if let Err(error) = self.connection.writer().write_all(record) {
                // The peer broke the session earlier; it gets an alert, and the connection is closed.
                tracing::debug!(%error, "nothing can be sent over TLS");
                break;
            }
            self.take(&mut sealed);
        }
        self.take(&mut sealed);
        if plain.capacity() <= SPARE_BYTES_MAX {
            plain.clear();
            self.spare = plain;
        }
        sealed
    }

    /// The `close_notify` alert, by which the peer knows that nothing was truncated.
    pub fn end(&mut self) -> Vec<u8> {
        self.connection.send_close_notify();
        self.seal(Vec::new())
    }

    fn take(&mut self, sealed: &mut Vec<u8>) {
        while self.connection.wants_write() {
            self.connection.write_tls(sealed).expect("a vector takes everything");
        }
    }
}
