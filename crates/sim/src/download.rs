//! A backup on its way from a node, and what it holds.

use crate::network::{Client, Host, Network};
use rdb::{RdbReader, Record};
use std::collections::BTreeMap;

/// The line that announces a snapshot: `$EOF:`, a mark of 40 bytes, and its end.
const HEAD_BYTES: usize = 47;

/// The expiry time of each key, by database and name.
pub(crate) type Content = BTreeMap<(usize, String), Option<u64>>;

pub(crate) struct Download(Client);

impl Download {
    pub(crate) fn begin(network: &Network, from: Host) -> Download {
        let mut client = Client::new(network.connect(from, true));
        client.send("REPLCONF capa eof rdb-only 1;SYNC");
        Download(client)
    }

    /// The outcome, once the node has closed the connection or refused.
    pub(crate) fn finish(&mut self) -> Option<Result<Content, String>> {
        self.0.received();
        let is_closed = self.0.is_closed;
        let received = self.0.received();
        let bytes = received.strip_prefix(b"+OK\r\n").unwrap_or(received).trim_ascii_start();
        if bytes.starts_with(b"-") {
            return Some(Err(bytes.escape_ascii().to_string()));
        }
        is_closed.then(|| content_of(bytes.get(HEAD_BYTES..).unwrap_or_default()))
    }
}

fn content_of(backup: &[u8]) -> Result<Content, String> {
    let (mut reader, mut content) = (RdbReader::of_backup(backup), Content::new());
    loop {
        let (db, key, expire_at) = match reader.next_record().map_err(|error| format!("{error:?}"))? {
            Record::Key { db, key, expire_at, .. } => (db, key, expire_at),
            Record::Part(part) => (part.db, part.key, part.expire_at),
            Record::End => return Ok(content),
            _ => continue,
        };
        content.insert((db, key.escape_ascii().to_string()), expire_at);
    }
}
