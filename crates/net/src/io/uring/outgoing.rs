//! The buffer of a send, which the ring owns until the send completes.

/// Bytes on their way out.
#[derive(Debug, Default)]
pub struct Outgoing {
    bytes: Vec<u8>,
    sent: usize,
}

impl Outgoing {
    /// Bytes of which none has been sent.
    pub fn new(bytes: Vec<u8>) -> Outgoing {
        Outgoing { bytes, sent: 0 }
    }

    /// What is still to be sent.
    pub fn unsent(&self) -> &[u8] {
        self.bytes.get(self.sent..).unwrap_or_default()
    }

    /// Records that `len` more bytes were sent.
    pub(super) fn sent(&mut self, len: usize) {
        self.sent = (self.sent + len).min(self.bytes.len());
    }

    /// How many bytes have been sent.
    pub fn len_sent(&self) -> usize {
        self.sent
    }

    /// The allocation, emptied.
    pub fn into_buffer(self) -> Vec<u8> {
        let mut bytes = self.bytes;
        bytes.clear();
        bytes
    }
}
