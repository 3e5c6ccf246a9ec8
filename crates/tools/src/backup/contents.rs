//! Reads a backup to its checksum, and says what it holds.

use crate::import::progress::{Progress, bytes};
use anyhow::{Result, bail, ensure};
use rdb::backup::{FORMAT, FORMAT_FIELD, KEYS_FIELD, has_field_ttls};
use rdb::{RdbReader, Record};
use site::standby::Metadata;
use std::collections::BTreeSet;
use std::fmt;
use std::io::BufRead;

/// What a sound backup holds.
#[derive(Default)]
pub(crate) struct Contents {
    pub(crate) bytes: u64,
    keys: u64,
    /// Keys that cannot expire.
    pub(crate) lasting_keys: u64,
    /// The databases that have keys.
    pub(crate) databases: BTreeSet<usize>,
    pub(crate) metadata: Metadata,
}

impl Contents {
    /// Reads one backup, and leaves what follows it in `input`. `doing` begins the lines of progress.
    pub(crate) fn read(input: impl BufRead, doing: &str, progress: &mut Progress) -> Result<Contents> {
        let mut reader = RdbReader::of_backup(input);
        let mut contents = Contents::default();
        let mut expected = 0;
        match reader.next_record()? {
            Record::Field(name, format) if name == FORMAT_FIELD.as_bytes() => ensure!(
                format == FORMAT.as_bytes(),
                "it has format {}, which needs a newer release",
                format.escape_ascii()
            ),
            _ => bail!("it is no backup of HyperCache; `hypercache import` loads the RDB files of Redis"),
        }
        loop {
            match reader.next_record()? {
                Record::Key { db, expire_at, code, .. } => {
                    contents.count(db, expire_at.is_some() || has_field_ttls(code));
                }
                Record::Part(part) if part.is_last => contents.count(part.db, part.expire_at.is_some()),
                Record::Part(_) => {}
                // It is too large to keep for a check.
                Record::Unreadable { db, .. } => contents.count(db, true),
                Record::Field(name, value) if name == KEYS_FIELD.as_bytes() => {
                    expected = protocol::parse_i64(&value).unwrap_or_default();
                }
                Record::End => return Ok(Contents { bytes: reader.offset(), ..contents }),
                record => contents.metadata.note(record)?,
            }
            if let Some(rate) = progress.is_due(contents.keys) {
                let keys = contents.keys;
                let size = bytes(reader.offset());
                let share = keys * 100 / expected.unsigned_abs().max(keys).max(1);
                progress.say(&format!("{doing}: {keys} keys ({share}%), {size}, {rate}"));
            }
        }
    }

    fn count(&mut self, db: usize, may_expire: bool) {
        self.databases.insert(db);
        self.keys += 1;
        self.lasting_keys += u64::from(!may_expire);
    }
}

impl fmt::Display for Contents {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (keys, libraries, users) = (self.keys, self.metadata.libraries.len(), &self.metadata.users);
        write!(
            f,
            "keys: {keys}, function libraries: {libraries}, users: {}, {}",
            users.len(),
            bytes(self.bytes)
        )
    }
}
