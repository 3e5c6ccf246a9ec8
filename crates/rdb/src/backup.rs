//! Writes backups: RDB files with additions that Redis skips. See `docs/internals/formats/backup.md`.

use super::collections::{HASH, HASH_EXPIRING, HASH_OF_VALKEY, LIST, SET, ZSET_2, dump_for_valkey, string};
use super::file::{AUX, DEADLINE_MS, END, LIBRARY, SELECT};
use super::{TYPE_STRING, crc64_on, dump, encode_length, rdb_value};
use effect::Attributes;
use store::{Encoding, EntryRef, Filter, ValueRef};

/// The first auxiliary field of a backup.
pub const FORMAT_FIELD: &str = "hypercache-backup";
/// Its value: the version of the additions.
pub const FORMAT: &str = "1";
/// About how many keys follow.
pub const KEYS_FIELD: &str = "hypercache-keys";
/// A user's name and rules, with a space between them.
pub const USER_FIELD: &str = "hypercache-user";
/// A store: the arguments of `STORE CREATE`, with spaces between them.
pub const STORE_FIELD: &str = "hypercache-store";
/// The definition of a search index: see `commands::search::encode`.
pub const INDEX_FIELD: &str = "hypercache-index";
/// All prefix rules: see `commands::stores::prefix_rules::encode`.
pub const PLACEMENT_FIELD: &str = "hypercache-placement";
/// Why the backup ends here, unfinished.
pub const ERROR_FIELD: &str = "hypercache-error";
/// The attributes of the next key.
pub const ATTRIBUTES_FIELD: &str = "hypercache-attributes";
/// A key that holds a filter.
pub(super) const FILTER_FIELD: &str = "hypercache-filter";

/// Keys as RDB records.
pub const RECORDS: Encoding = Encoding { database, attributes, key };
/// The same for Valkey 9, which has its own type for hashes with field TTLs, and reads that only behind [`VALKEY_MAGIC`].
pub const VALKEY_RECORDS: Encoding = Encoding { key: valkey_key, ..RECORDS };
/// It replaces the first bytes of the [`header`].
pub const VALKEY_MAGIC: &[u8] = b"VALKEY080";

fn valkey_key(
    name: &[u8],
    entry: EntryRef<'_>,
    from: u64,
    bytes_max: usize,
    out: &mut Vec<u8>,
) -> Option<u64> {
    if !matches!(entry.value(), ValueRef::Hash(hash) if hash.has_deadlines() && hash.len() > 0) {
        return key(name, entry, from, bytes_max, out);
    }
    let payload = entry.value().elements().and_then(|(kind, it)| dump_for_valkey(kind, it.elements()))?;
    let (code, encoded) = rdb_value(&payload)?;
    begin_key(name, entry, code, out);
    out.extend_from_slice(encoded);
    None
}

fn attributes(key: &[u8], attributes: Attributes<'_>, out: &mut Vec<u8>) {
    let mut value = (key.len() as u64).to_le_bytes().to_vec();
    value.extend_from_slice(key);
    attributes.encode(&mut value);
    field(ATTRIBUTES_FIELD, &value, out);
}

/// The key and its attributes in the value of an [`ATTRIBUTES_FIELD`]; `None` if it is damaged.
pub fn read_attributes(value: &[u8]) -> Option<(&[u8], Attributes<'_>)> {
    let (len, rest) = value.split_first_chunk()?;
    let (key, attributes) = rest.split_at_checked(usize::try_from(u64::from_le_bytes(*len)).ok()?)?;
    Some((key, Attributes::decode(attributes).ok()?))
}

fn database(db: u8, out: &mut Vec<u8>) {
    out.push(SELECT);
    encode_length(db.into(), out);
}

/// The RDB version of Redis 7.0. Redis refuses a version above its own, but reads all its types under any.
const MAGIC: &[u8] = b"REDIS0010";
/// Elements that are encoded between two checks of the size.
const SCANNED_AT_ONCE: usize = 16;

/// The checksum of a file that is being written.
#[derive(Default)]
pub struct Checksum(u64);

impl Checksum {
    /// Adds the next bytes of the file.
    pub fn add(&mut self, bytes: &[u8]) {
        self.0 = crc64_on(self.0, bytes);
    }

    /// Appends the end of the file.
    pub fn end(&self, out: &mut Vec<u8>) {
        out.push(END);
        out.extend_from_slice(&crc64_on(self.0, &[END]).to_le_bytes());
    }
}

/// The start of a file with about this many keys.
pub fn header(keys: u64, unix_seconds: u64) -> Vec<u8> {
    let mut out = MAGIC.to_vec();
    field(FORMAT_FIELD, FORMAT.as_bytes(), &mut out);
    field("ctime", unix_seconds.to_string().as_bytes(), &mut out);
    field(KEYS_FIELD, keys.to_string().as_bytes(), &mut out);
    out
}

/// Appends an auxiliary field.
pub fn field(name: &str, value: &[u8], out: &mut Vec<u8>) {
    out.push(AUX);
    string(name.as_bytes(), out);
    string(value, out);
}

/// Appends a library of functions.
pub fn library(code: &[u8], out: &mut Vec<u8>) {
    out.push(LIBRARY);
    string(code, out);
}

/// Whether a value of this type is a hash that may expire with its last field.
pub fn has_field_ttls(code: u8) -> bool {
    matches!(code, HASH_EXPIRING | HASH_OF_VALKEY)
}

fn key(key: &[u8], entry: EntryRef<'_>, from: u64, bytes_max: usize, out: &mut Vec<u8>) -> Option<u64> {
    let end = out.len().saturating_add(bytes_max);
    let begin = |code: u8, length: Option<usize>, out: &mut Vec<u8>| {
        if from > 0 {
            return;
        }
        begin_key(key, entry, code, out);
        length.into_iter().for_each(|length| encode_length(length, out));
    };
    match entry.value() {
        ValueRef::String(value) => {
            let bytes = &*value.bytes();
            begin(TYPE_STRING, Some(bytes.len()), out);
            let rest = bytes.get(from as usize..)?;
            out.extend_from_slice(rest.get(..bytes_max).unwrap_or(rest));
            (rest.len() > bytes_max).then(|| from + bytes_max as u64)
        }
        ValueRef::List(list) => {
            begin(LIST, Some(list.len()), out);
            let mut elements = list.iter_from(from as usize);
            fill(from, end, out, |at, out| elements.next().map(|it| string(it, out)).map_or(0, |()| at + 1))
        }
        ValueRef::Set(set) => {
            begin(SET, Some(set.len()), out);
            fill(from, end, out, |at, out| set.scan(at, SCANNED_AT_ONCE, &mut |member| string(member, out)))
        }
        ValueRef::SortedSet(set) => {
            begin(ZSET_2, Some(set.len()), out);
            fill(from, end, out, |at, out| {
                set.scan(at, SCANNED_AT_ONCE, &mut |score, member| {
                    string(member, out);
                    out.extend_from_slice(&score.to_le_bytes());
                })
            })
        }
        // All of its fields have expired.
        ValueRef::Hash(hash) if hash.len() == 0 => None,
        ValueRef::Hash(hash) if !hash.has_deadlines() => {
            begin(HASH, Some(hash.len()), out);
            fill(from, end, out, |at, out| {
                hash.scan(at, SCANNED_AT_ONCE, &mut |field, value| {
                    string(field, out);
                    string(value, out);
                })
            })
        }
        // It is no value until its last chunk has come.
        ValueRef::Filter(Filter::Loading(_)) => None,
        ValueRef::Filter(value) => {
            filter(key, entry.expire_at().unwrap_or_default().0, value, out);
            None
        }
        value => {
            let payload = dump(value).expect("every whole value has a payload");
            let (code, encoded) = rdb_value(&payload)?;
            begin(code, None, out);
            out.extend_from_slice(encoded);
            None
        }
    }
}

/// Calls `step`, which returns the next position or 0 at the end, until `out` has `end` bytes.
fn fill(
    from: u64,
    end: usize,
    out: &mut Vec<u8>,
    mut step: impl FnMut(u64, &mut Vec<u8>) -> u64,
) -> Option<u64> {
    let mut position = step(from, out);
    while position != 0 && out.len() < end {
        position = step(position, out);
    }
    (position != 0).then_some(position)
}

fn filter(key: &[u8], expire_at: u64, filter: &Filter, out: &mut Vec<u8>) {
    let mut head = expire_at.to_le_bytes().to_vec();
    string(key, &mut head);
    encode_length(filter.encoded_len(), &mut head);
    out.push(AUX);
    string(FILTER_FIELD.as_bytes(), out);
    encode_length(head.len() + filter.encoded_len(), out);
    out.extend_from_slice(&head);
    filter.encode(out);
}

fn begin_key(key: &[u8], entry: EntryRef<'_>, code: u8, out: &mut Vec<u8>) {
    if let Some(at) = entry.expire_at() {
        out.push(DEADLINE_MS);
        out.extend_from_slice(&at.0.to_le_bytes());
    }
    out.push(code);
    string(key, out);
}
