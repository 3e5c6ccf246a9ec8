//! Reads RDB files and full-sync streams key by key, giving each value in the form that a DUMP payload has.
//!
//! ```text
//! | "REDIS" + 4 version digits, or "VALKEY" + 3 | record ... | 255 | CRC64 of all before: u64 LE |
//!
//! record:  254 database                          the keys that follow belong to it
//!          251 keys, keys with TTLs              sizes of its tables
//!          253 i32 LE / 252 i64 LE               expiry time of the next key, in seconds or milliseconds
//!          248 idle time / 249 u8 frequency      of the next key
//!          type: u8, key: string, value          a key; types and values as in payloads
//!          250 string string                     a remark of the server
//!          243 count, (class, pieces) ...        what modules of Redis have attached to the next key
//!          244 slot, keys, keys with TTLs        sizes of a slot of a Redis cluster
//!          245 string                            the code of a library of functions
//!          247 module, kind, number, pieces      what a module has kept beside its keys
//! ```
//! Numbers without a size are lengths, as those of strings. Source: Redis's and Valkey's `rdb.h` and `rdb.c`.
//!
//! A value is not decoded, only measured and kept as it is: with its type byte and a checksum it is what
//! RESTORE takes. So the memory needed is that of the largest value actually read, whatever lengths the file
//! claims. Not supported: module values written by release candidates of Redis 4.0, and types newer than
//! Redis 8.8 and Valkey 9.1.

mod parts;

use self::parts::Unfinished;
pub use self::parts::{Part, options_for};
use super::backup::{ATTRIBUTES_FIELD, FILTER_FIELD};
use super::extent::{self, Passing};
use super::{
    FOOTER_BYTES, Reader, Source, TYPE_FILTER, VERSION, VERSION_OF_NEWEST_TYPES, VERSION_OF_VALKEY, crc64_on,
};
use std::fmt;
use std::io::{self, BufRead, ErrorKind};
use stdx::limits::BULK_BYTES_MAX;

/// In Valkey's files only.
const SLOT_IMPORT: u8 = 243;
const SLOT_INFO: u8 = 244;
pub(super) const LIBRARY: u8 = 245;
const MODULE_AUX: u8 = 247;
const IDLE: u8 = 248;
const FREQUENCY: u8 = 249;
pub(super) const AUX: u8 = 250;
const SIZES: u8 = 251;
pub(super) const DEADLINE_MS: u8 = 252;
const DEADLINE: u8 = 253;
pub(super) const SELECT: u8 = 254;
pub(super) const END: u8 = 255;

/// Bytes of a key that an error shows.
const KEY_BYTES_SHOWN_MAX: usize = 200;
/// Magic and version.
const HEADER_BYTES: usize = 9;
/// Version from which on a checksum stands at the end.
const VERSION_WITH_CHECKSUM: u32 = 5;
/// Up to this size a record grows by doubling.
const RECORD_BYTES_GROWING_MAX: usize = 16 * 1024 * 1024;
/// Buffer capacity that is kept for the next record.
const RECORD_BYTES_KEPT_MAX: usize = 1024 * 1024;
/// The characters of the name of a module, nine of six bits each.
const MODULE_CHARACTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";

/// One thing that the file holds.
#[derive(PartialEq, Eq, Debug)]
pub enum Record<'a> {
    /// A key.
    Key {
        /// Number of its database.
        db: usize,
        /// Its name.
        key: &'a [u8],
        /// When it expires, in milliseconds since 1970.
        expire_at: Option<u64>,
        /// The type byte of its value.
        code: u8,
        /// The encoded value, for [`payload_of`].
        value: &'a [u8],
    },
    /// A key whose value no payload can carry.
    Unreadable {
        /// Number of its database.
        db: usize,
        /// Its name.
        key: &'a [u8],
        /// When it expires, in milliseconds since 1970.
        expire_at: Option<u64>,
        /// Why the value cannot be carried.
        why: String,
    },
    /// A part of a large value; only in [backups](RdbReader::of_backup).
    Part(Part<'a>),
    /// The name and value of an auxiliary field: any in a backup, and otherwise only attributes.
    Field(Vec<u8>, Vec<u8>),
    /// The code of a library of functions.
    Library(Vec<u8>),
    /// The end of the file, with a valid checksum.
    End,
}

/// Why reading has ended.
#[derive(Debug)]
pub enum RdbError {
    /// The data before this offset is damaged, or of an unknown version.
    Damaged {
        /// In bytes from the start.
        offset: u64,
        /// What is wrong.
        what: String,
    },
    /// The source fails.
    Io(io::Error),
}

impl fmt::Display for RdbError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RdbError::Damaged { offset, what } => write!(f, "at byte {offset}: {what}"),
            RdbError::Io(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for RdbError {}

/// Type byte and encoded value of a payload, whose version and checksum are not looked at.
pub fn rdb_value(payload: &[u8]) -> Option<(u8, &[u8])> {
    let (code, rest) = payload.split_first()?;
    Some((*code, rest.get(..rest.len().checked_sub(FOOTER_BYTES)?)?))
}

/// The bytes that go before and after an encoded value in its payload.
pub fn payload_of(code: u8, value: &[u8]) -> ([u8; 1], [u8; FOOTER_BYTES]) {
    // The version that introduced the type: servers refuse any payload of a version above their own.
    let version = match code {
        0..=15 => 9u16,
        16..=19 => 10,
        20 | 21 | TYPE_FILTER => VERSION,
        22..=25 => 12,
        _ => VERSION_OF_NEWEST_TYPES,
    };
    let mut footer = [0; FOOTER_BYTES];
    let (head, tail) = footer.split_at_mut(2);
    head.copy_from_slice(&version.to_le_bytes());
    let crc = crc64_on(crc64_on(crc64_on(0, &[code]), value), head);
    tail.copy_from_slice(&crc.to_le_bytes());
    ([code], footer)
}

/// Reads one file from its start.
pub struct RdbReader<R> {
    input: Recorder<R>,
    /// Known once the header was read.
    version: Option<u32>,
    redis_version: Vec<u8>,
    db: usize,
    key: Vec<u8>,
    is_backup: bool,
    unfinished: Option<Unfinished>,
}

impl<R: BufRead> RdbReader<R> {
    /// A reader of the file that `input` begins with. What follows the file is left in it.
    pub fn new(input: R) -> RdbReader<R> {
        let input = Recorder {
            input,
            offset: 0,
            record: Vec::new(),
            is_kept: true,
            has_any_size: false,
            crc: 0,
            failed: None,
        };
        RdbReader {
            input,
            version: None,
            redis_version: Vec::new(),
            db: 0,
            key: Vec::new(),
            is_backup: false,
            unfinished: None,
        }
    }

    /// The field `redis-ver`, once it was read; empty if the file has none, and in a backup.
    pub fn redis_version(&self) -> &[u8] {
        &self.redis_version
    }

    /// A reader of what [`super::backup`] writes. It demands a checksum.
    pub fn of_backup(input: R) -> RdbReader<R> {
        RdbReader { is_backup: true, ..RdbReader::new(input) }
    }

    /// Bytes that were read.
    pub fn offset(&self) -> u64 {
        self.input.offset
    }

    /// The next key or library. Must not be called after the end.
    pub fn next_record(&mut self) -> Result<Record<'_>, RdbError> {
        self.input.begin();
        if self.version.is_none() {
            self.version = Some(self.header()?);
        }
        if let Some(value) = self.unfinished.take() {
            return self.part(value, None);
        }
        let mut expire_at = None;
        loop {
            let Some(code) = self.input.byte() else { return Err(self.damage("")) };
            let read = match code {
                DEADLINE_MS => self.input.array().map(|bytes| expire_at = Some(i64::from_le_bytes(bytes))),
                DEADLINE => self.input.array().map(|bytes| {
                    expire_at = Some(i64::from(i32::from_le_bytes(bytes)) * 1000);
                }),
                SELECT => self.input.length().map(|db| self.db = db),
                SIZES => self.lengths(2),
                SLOT_IMPORT if self.version >= Some(VERSION_OF_VALKEY.into()) => {
                    return Err(self.damage("it was saved during a slot migration: let that finish first"));
                }
                extent::KEY_METADATA => extent::pass_key_metadata(&mut self.input),
                SLOT_INFO => self.lengths(3),
                IDLE => self.lengths(1),
                FREQUENCY => self.input.byte().map(drop),
                AUX => match self.string("the name of a field")? {
                    name if name == FILTER_FIELD.as_bytes() => return self.filter(),
                    name if self.is_backup || name == ATTRIBUTES_FIELD.as_bytes() => {
                        return Ok(Record::Field(name, self.string("a field")?));
                    }
                    name if name == b"redis-ver" => {
                        self.redis_version = self.string("a field")?;
                        Some(())
                    }
                    _ => extent::pass_string(&mut self.input),
                },
                MODULE_AUX => self.lengths(1).and_then(|()| extent::pass_module_value(&mut self.input)),
                LIBRARY => return self.string("a library of functions").map(Record::Library),
                END => return self.end(),
                _ if extent::is_value(code) => {
                    let expire_at = expire_at.map(|at| u64::try_from(at).unwrap_or_default());
                    return self.key(code, expire_at);
                }
                _ => {
                    let version = self.version.unwrap_or_default();
                    let advice = match version > VERSION_OF_NEWEST_TYPES.into() {
                        true => {
                            ". If it is newer than this server, `hypercache import --scan` copies the other keys from the running source, and names these"
                        }
                        false => "",
                    };
                    return Err(self.damage(&format!(
                        "{code} is no known type of value (RDB version {version}){advice}"
                    )));
                }
            };
            if read.is_none() {
                return Err(self.damage(""));
            }
        }
    }

    fn header(&mut self) -> Result<u32, RdbError> {
        let header: [u8; HEADER_BYTES] = self.input.array().ok_or_else(|| self.damage(""))?;
        let digits = header.strip_prefix(b"REDIS").or_else(|| header.strip_prefix(b"VALKEY"));
        let version = digits.and_then(|digits| std::str::from_utf8(digits).ok()?.parse().ok());
        version.ok_or_else(|| self.damage("this is no RDB file"))
    }

    fn lengths(&mut self, count: usize) -> Option<()> {
        (0..count).try_for_each(|_| self.input.length().map(drop))
    }

    /// Reads a string; `what` names it if it is damaged.
    fn string(&mut self, what: &str) -> Result<Vec<u8>, RdbError> {
        let start = self.input.record.len();
        let passed = extent::pass_string(&mut self.input);
        let string = passed.and_then(|()| Reader(self.input.record.get(start..)?).string());
        string.ok_or_else(|| self.damage(&format!("{what} is damaged")))
    }

    /// The key in an auxiliary field.
    fn filter(&mut self) -> Result<Record<'_>, RdbError> {
        let expire_at =
            self.input.length().and_then(|_| self.input.array()).ok_or_else(|| self.damage(""))?;
        self.key(TYPE_FILTER, Some(u64::from_le_bytes(expire_at)).filter(|at| *at > 0))
    }

    fn damaged_value(&mut self) -> RdbError {
        let key = self.key.get(..KEY_BYTES_SHOWN_MAX).unwrap_or(&self.key).escape_ascii().to_string();
        self.damage(&format!("the value of the key {key} is damaged"))
    }

    fn key(&mut self, code: u8, expire_at: Option<u64>) -> Result<Record<'_>, RdbError> {
        self.key = self.string("the name of a key")?;
        let start = self.input.record.len();
        if self.is_backup && parts::has_parts(code) {
            let left = self.input.length().ok_or_else(|| self.damaged_value())?;
            return self.part(Unfinished { code, expire_at, left }, Some(start));
        }
        if extent::pass_value(code, &mut self.input).is_none() {
            return Err(self.damaged_value());
        }
        let db = self.db;
        let key = self.key.as_slice();
        if !self.input.is_kept {
            let why = format!("its value takes more than {BULK_BYTES_MAX} bytes");
            return Ok(Record::Unreadable { db, key, expire_at, why });
        }
        let value = self.input.record.get(start..).unwrap_or_default();
        if let Some(why) = lacking_type(code, value) {
            return Ok(Record::Unreadable { db, key, expire_at, why });
        }
        Ok(Record::Key { db, key, expire_at, code, value })
    }

    /// It then gives values that are too large for RESTORE too.
    pub fn with_any_size(mut self) -> Self {
        self.input.has_any_size = true;
        self
    }

    fn end(&mut self) -> Result<Record<'_>, RdbError> {
        self.input.begin();
        if self.is_backup || self.version.is_some_and(|version| version >= VERSION_WITH_CHECKSUM) {
            let crc = self.input.crc;
            let stored = self.input.array().map(u64::from_le_bytes).ok_or_else(|| self.damage(""))?;
            // A server with checksums turned off writes zero.
            if (stored != 0 || self.is_backup) && stored != crc {
                return Err(self.damage("the checksum is wrong: something before this was damaged"));
            }
        }
        Ok(Record::End)
    }

    /// The error to report: the source's failure if there was one, otherwise `what`.
    fn damage(&mut self, what: &str) -> RdbError {
        let what = match self.input.failed.take() {
            Some(error) if error.kind() == ErrorKind::UnexpectedEof => "it is cut short",
            Some(error) => return RdbError::Io(error),
            None if what.is_empty() => "a length is wrong",
            None => what,
        };
        RdbError::Damaged { offset: self.input.offset, what: what.to_owned() }
    }
}

/// Why an encoded value cannot be restored, if this server lacks its type.
pub fn lacking_type(code: u8, value: &[u8]) -> Option<String> {
    match code {
        extent::ARRAY => Some("it is an array".to_owned()),
        // The type follows it; RESTORE checks that.
        extent::KEY_METADATA => None,
        extent::MODULE if Reader(value).length().is_some_and(super::json::is_json) => {
            let cause = super::json::restore(&mut Reader(value)).err()?;
            Some(format!("it is JSON that cannot be read: {cause}"))
        }
        extent::MODULE => {
            let module = Reader(value).length().map(module_name).unwrap_or_default();
            Some(format!("it is a value of the module type {module}"))
        }
        _ => (!extent::is_value(code)).then(|| format!("it has the unknown RDB type {code}")),
    }
}

/// The name that the number of a module type stands for.
fn module_name(id: usize) -> String {
    let characters = (0..9).rev().map(|nth| (id as u64 >> (10 + 6 * nth)) as usize & 0x3f);
    characters.filter_map(|at| MODULE_CHARACTERS.get(at)).map(|&byte| char::from(byte)).collect()
}

/// Keeps what is read of a record, as long as that may be sent in one piece.
struct Recorder<R> {
    input: R,
    offset: u64,
    /// The bytes since the record began.
    record: Vec<u8>,
    is_kept: bool,
    has_any_size: bool,
    /// Checksum of all that is not in `record`.
    crc: u64,
    /// Why the source has ended.
    failed: Option<io::Error>,
}

impl<R: BufRead> Recorder<R> {
    /// Begins a record.
    fn begin(&mut self) {
        self.crc = crc64_on(self.crc, &self.record);
        self.record.clear();
        self.record.shrink_to(RECORD_BYTES_KEPT_MAX);
        self.is_kept = true;
    }
}

/// Counts bytes that have arrived, and keeps them.
fn keep(bytes: &[u8], record: &mut Vec<u8>, is_kept: &mut bool, crc: &mut u64, has_any_size: bool) {
    if *is_kept && !has_any_size && record.len() + bytes.len() > BULK_BYTES_MAX {
        *crc = crc64_on(*crc, record);
        (*record, *is_kept) = (Vec::new(), false);
    }
    if *is_kept {
        if record.len() > RECORD_BYTES_GROWING_MAX {
            // Reserve the maximum at once: untouched pages take no memory, and growing would copy repeatedly.
            // If the reservation fails, the buffer just grows.
            let _ = record.try_reserve_exact(BULK_BYTES_MAX.saturating_sub(record.len()));
        }
        record.extend_from_slice(bytes);
    } else {
        *crc = crc64_on(*crc, bytes);
    }
}

impl<R: BufRead> Source for Recorder<R> {
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let mut bytes = [0; N];
        if let Err(error) = self.input.read_exact(&mut bytes) {
            self.failed = Some(error);
            return None;
        }
        self.offset += N as u64;
        keep(&bytes, &mut self.record, &mut self.is_kept, &mut self.crc, self.has_any_size);
        Some(bytes)
    }
}

impl<R: BufRead> Passing for Recorder<R> {
    fn pass(&mut self, length: usize) -> Option<()> {
        let mut left = length;
        while left > 0 {
            let arrived = match self.input.fill_buf() {
                Ok([]) => Err(ErrorKind::UnexpectedEof.into()),
                Err(error) if error.kind() == ErrorKind::Interrupted => continue,
                arrived => arrived,
            };
            let bytes = match arrived {
                Ok(arrived) => arrived.get(..left).unwrap_or(arrived),
                Err(error) => {
                    self.failed = Some(error);
                    return None;
                }
            };
            keep(bytes, &mut self.record, &mut self.is_kept, &mut self.crc, self.has_any_size);
            let passed = bytes.len();
            self.input.consume(passed);
            self.offset += passed as u64;
            left -= passed;
        }
        Some(())
    }
}
