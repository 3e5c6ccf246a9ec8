//! Reads a backup to its checksum, and says what it holds.

use crate::import::progress::{Progress, bytes};
use anyhow::{Context, Result, anyhow, bail, ensure};
use commands::generic::payload::backup::{
    ERROR_FIELD, FORMAT, FORMAT_FIELD, INDEX_FIELD, KEYS_FIELD, STORE_FIELD, USER_FIELD, has_field_ttls,
};
use commands::generic::payload::{RdbReader, Record};
use commands::stores::definition;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::io::BufRead;
use stdx::stores::StoreDefinition;

/// What a sound backup holds.
#[derive(Default)]
pub(crate) struct Contents {
    pub(crate) bytes: u64,
    keys: u64,
    /// Keys that cannot expire.
    pub(crate) lasting_keys: u64,
    /// The databases that have keys.
    pub(crate) databases: BTreeSet<usize>,
    /// The stores, by database.
    pub(crate) stores: BTreeMap<usize, StoreDefinition>,
    pub(crate) indexes: Vec<stdx::stores::IndexDefinition>,
    pub(crate) libraries: Vec<Vec<u8>>,
    /// Name and rules of each.
    pub(crate) users: Vec<Vec<u8>>,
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
                Record::Library(code) => contents.libraries.push(code),
                Record::Field(name, value) => match std::str::from_utf8(&name) {
                    Ok(USER_FIELD) => contents.users.push(value),
                    Ok(STORE_FIELD) => {
                        let store =
                            definition::parse_line(&value).map_err(|why| anyhow!("a store: {why}"))?;
                        contents.stores.insert(store.db.context("a store has no database")?.into(), store);
                    }
                    Ok(INDEX_FIELD) => contents
                        .indexes
                        .push(commands::search::decode(&value).map_err(|why| anyhow!("an index: {why}"))?),
                    Ok(KEYS_FIELD) => expected = protocol::parse_i64(&value).unwrap_or_default(),
                    Ok(ERROR_FIELD) => bail!("the cluster aborted it: {}", value.escape_ascii()),
                    _ => {}
                },
                Record::End => return Ok(Contents { bytes: reader.offset(), ..contents }),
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
        let (keys, libraries, users) = (self.keys, self.libraries.len(), &self.users);
        write!(
            f,
            "keys: {keys}, function libraries: {libraries}, users: {}, {}",
            users.len(),
            bytes(self.bytes)
        )
    }
}
