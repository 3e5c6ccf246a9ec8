//! Redis's encoding of values: the payloads of DUMP, RDB files ([`RdbReader`]), and [`backup`]s.
//!
//! Must not know the command table, connections or the cluster.
//!
//! The payload of DUMP and RESTORE is one value, a version and a checksum.
//!
//! ```text
//! | type: u8 (0 = string) | value, as the type says | RDB version: u16 LE | CRC64 of all before: u64 LE |
//!
//! string:  00LLLLLL                      length 0-63, bytes
//!          01LLLLLL LLLLLLLL             length 0-16383, bytes
//!          10000000 u32 BE               length, bytes
//!          10000001 u64 BE               length, bytes
//!          11000000 i8 / 11000001 i16 LE / 11000010 i32 LE      an integer, as text
//!          11000011 length length bytes  LZF: compressed length, length, compressed bytes
//! ```
//! Source: Redis's `rdb.c`, `crc64.c` and `lzf_d.c`. We read compressed strings but never write them. A
//! filter has its own type (224, unknown to Redis) and is encoded as a string; RedisBloom's layout differs.

pub mod backup;
mod cbor;
mod collections;
mod extent;
mod file;
mod functions;
mod json;
mod listpack;
mod listpack_writer;
mod replay_parts;
mod streams;

pub use cbor::parse_cbor;
pub use collections::{dump_collection, with_field_deadlines};
pub use file::{Part, RdbError, RdbReader, Record, lacking_type, options_for, payload_of, rdb_value};
pub use functions::{dump_libraries, restore_libraries};
pub use replay_parts::replay_parts;
pub use streams::code_of as stream_type;
pub use streams::dump_stream;

use crc::{CRC_64_REDIS, Crc, Table};
use effect::{Effect, ElementsBuilder, Kind};
use stdx::Wall;
use stdx::limits::BULK_BYTES_MAX;
use store::{Filter, ValueRef};

/// RDB version of Redis 7.2.
const VERSION: u16 = 11;
/// That of Redis 8.8, which has the newest types that are known here.
const VERSION_OF_NEWEST_TYPES: u16 = 14;
/// That of Valkey 9, which numbers its versions and its newer types independently.
const VERSION_OF_VALKEY: u16 = 80;
/// Above this type byte, Valkey would mean another type than Redis does.
const TYPE_OF_VALKEY_MAX: u8 = 22;
/// Type byte of a string.
const TYPE_STRING: u8 = 0;
/// Type byte of a filter: above Redis's types and below its opcodes (`RDB_OPCODE_FUNCTION2`, 245).
const TYPE_FILTER: u8 = 224;
/// Bytes of version and checksum.
const FOOTER_BYTES: usize = 10;
/// Longest text that may be stored as an integer, as in Redis.
const INTEGER_TEXT_BYTES_MAX: usize = 11;

/// Why a payload is refused.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PayloadError {
    /// Cut short or damaged. Redis's error for that also names the version.
    VersionOrChecksum,
    /// The checksum is right, the content is not.
    Format,
}

/// The payload of any value; `None` for a filter that is only partly loaded.
pub fn dump(value: ValueRef<'_>) -> Option<Vec<u8>> {
    match value {
        ValueRef::Filter(Filter::Loading(_)) => None,
        ValueRef::Filter(whole) => Some(dump_filter(whole)),
        ValueRef::String(string) => Some(dump_string(&string.bytes())),
        ValueRef::Stream(stream) => Some(dump_stream(stream)),
        ValueRef::Json(document) => json::dump(document.root()),
        collection => {
            let (kind, elements) = collection.elements()?;
            dump_collection(kind, elements.elements())
        }
    }
}

/// The payload of a string.
pub fn dump_string(value: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(value.len() + FOOTER_BYTES + 10);
    out.push(TYPE_STRING);
    if !encode_integer(value, &mut out) {
        encode_length(value.len(), &mut out);
        out.extend_from_slice(value);
    }
    finish(out)
}

/// The payload of a filter.
pub fn dump_filter(filter: &Filter) -> Vec<u8> {
    let length = filter.encoded_len();
    let mut out = Vec::with_capacity(length + FOOTER_BYTES + 10);
    out.push(TYPE_FILTER);
    encode_length(length, &mut out);
    filter.encode(&mut out);
    finish(out)
}

/// Appends version and checksum to a type and what belongs to it.
pub fn finish(mut out: Vec<u8>) -> Vec<u8> {
    out.extend_from_slice(&VERSION.to_le_bytes());
    let crc = crc64(&out);
    out.extend_from_slice(&crc.to_le_bytes());
    out
}

/// A whole value outside the store, such as what a payload holds.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Restored {
    /// A string.
    String(Vec<u8>),
    /// An encoded filter.
    Filter(Vec<u8>),
    /// A collection.
    Collection(Kind, ElementsBuilder),
}

impl Restored {
    /// The effect that sets a key to this value.
    pub fn effect<'a>(&'a self, db: u8, key: &'a [u8], expire_at: Option<Wall>) -> Effect<'a> {
        match self {
            Restored::String(value) => Effect::SetString { db, key, value, expire_at },
            Restored::Filter(filter) => Effect::SetFilter { db, key, filter, expire_at },
            Restored::Collection(kind, elements) => {
                Effect::SetCollection { db, key, kind: *kind, elements: elements.elements(), expire_at }
            }
        }
    }
}

/// The body and the version of a payload, if its checksum is right.
///
/// Any version is taken, as in a file: Redis gives a new encoding a new type byte, and leaves the others as they are.
fn open(payload: &[u8]) -> Result<(&[u8], u16), PayloadError> {
    let split = payload.len().checked_sub(8).ok_or(PayloadError::VersionOrChecksum)?;
    let (covered, crc) = payload.split_at(split);
    let (body, version) = covered.split_last_chunk::<2>().ok_or(PayloadError::VersionOrChecksum)?;
    if crc64(covered).to_le_bytes() != *crc {
        return Err(PayloadError::VersionOrChecksum);
    }
    Ok((body, u16::from_le_bytes(*version)))
}

fn is_new_in_valkey(code: u8, version: u16) -> bool {
    version >= VERSION_OF_VALKEY && code > TYPE_OF_VALKEY_MAX
}

/// Why a sound payload cannot be restored and what to do, if this server lacks its type or encoding.
pub fn lacking_in(payload: &[u8]) -> Option<String> {
    let (body, version) = open(payload).ok()?;
    let mut reader = Reader(body);
    let code = extent::type_byte(&mut reader)?;
    if extent::is_value(code) && !is_new_in_valkey(code, version) {
        // JSON that cannot be read is damage, and so is a value that ends before the name of its module.
        let is_damaged = code == extent::MODULE && Reader(reader.0).length().is_none_or(json::is_json);
        return lacking_type(code, reader.0)
            .filter(|_| !is_damaged)
            .map(|why| format!("{why}. Leave this key out"));
    }
    // Under a known version, an unknown type byte is damage.
    (version > VERSION_OF_NEWEST_TYPES).then(|| {
        format!(
            "the encoding {code} of RDB version {version} is newer than this server. Copy the value with the \
             commands of its type, such as HGETALL and HSET"
        )
    })
}

/// The value in a payload.
pub fn restore(payload: &[u8]) -> Result<Restored, PayloadError> {
    let (body, version) = open(payload)?;
    let mut reader = Reader(body);
    let value = match extent::type_byte(&mut reader).filter(|code| !is_new_in_valkey(*code, version)) {
        Some(TYPE_STRING) => reader.string().map(Restored::String),
        Some(TYPE_FILTER) => reader.string().filter(|bytes| is_whole(bytes)).map(Restored::Filter),
        Some(extent::MODULE) => {
            json::restore(&mut reader).ok().map(|elements| Restored::Collection(Kind::Json, elements))
        }
        Some(code) if streams::is_stream(code) => {
            streams::restore(code, &mut reader).map(|elements| Restored::Collection(Kind::Stream, elements))
        }
        Some(code) => collections::restore(code, &mut reader)
            .map(|(kind, elements)| Restored::Collection(kind, elements)),
        None => None,
    };
    value.filter(|_| reader.0.is_empty()).ok_or(PayloadError::Format)
}

/// Whether these bytes are a filter that is not being loaded.
fn is_whole(bytes: &[u8]) -> bool {
    matches!(Filter::decode(bytes), Ok(filter) if !matches!(filter, Filter::Loading(_)))
}

/// Writes `value` in an integer encoding; false if it is not a small integer.
fn encode_integer(value: &[u8], out: &mut Vec<u8>) -> bool {
    let number = if value.len() <= INTEGER_TEXT_BYTES_MAX { protocol::parse_i64(value) } else { None };
    let Some(number) = number.and_then(|number| i32::try_from(number).ok()) else { return false };
    if let Ok(number) = i8::try_from(number) {
        out.push(0xc0);
        out.extend_from_slice(&number.to_le_bytes());
    } else if let Ok(number) = i16::try_from(number) {
        out.push(0xc1);
        out.extend_from_slice(&number.to_le_bytes());
    } else {
        out.push(0xc2);
        out.extend_from_slice(&number.to_le_bytes());
    }
    true
}

fn encode_length(length: usize, out: &mut Vec<u8>) {
    match length {
        0..=0x3f => out.push(length as u8),
        0x40..=0x3fff => out.extend_from_slice(&(0x4000 | length as u16).to_be_bytes()),
        _ => {
            if let Ok(length) = u32::try_from(length) {
                out.push(0x80);
                out.extend_from_slice(&length.to_be_bytes());
            } else {
                out.push(0x81);
                out.extend_from_slice(&(length as u64).to_be_bytes());
            }
        }
    }
}

/// The first bytes of a string: its length, or how it is encoded.
enum Head {
    Length(usize),
    Encoded(u8),
}

/// A source of encoded bytes: a payload in memory, or a streamed RDB file.
trait Source {
    /// The next `N` bytes, if there are enough.
    fn array<const N: usize>(&mut self) -> Option<[u8; N]>;

    fn byte(&mut self) -> Option<u8> {
        self.array::<1>().map(|[byte]| byte)
    }

    fn head(&mut self) -> Option<Head> {
        let first = self.byte()?;
        let length = match first >> 6 {
            0 => usize::from(first),
            1 => usize::from(first & 0x3f) << 8 | usize::from(self.byte()?),
            2 => match first {
                0x80 => u32::from_be_bytes(self.array()?) as usize,
                0x81 => usize::try_from(u64::from_be_bytes(self.array()?)).ok()?,
                _ => return None,
            },
            _ => return Some(Head::Encoded(first & 0x3f)),
        };
        Some(Head::Length(length))
    }

    fn length(&mut self) -> Option<usize> {
        match self.head()? {
            Head::Length(length) => Some(length),
            Head::Encoded(_) => None,
        }
    }
}

/// What is left to read.
struct Reader<'a>(&'a [u8]);

impl Source for Reader<'_> {
    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (bytes, rest) = self.0.split_first_chunk::<N>()?;
        self.0 = rest;
        Some(*bytes)
    }
}

impl<'a> Reader<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (bytes, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(bytes)
    }

    fn string(&mut self) -> Option<Vec<u8>> {
        let number = match self.head()? {
            Head::Length(length) => return self.take(length).map(<[u8]>::to_vec),
            Head::Encoded(0) => i32::from(i8::from_le_bytes(self.array()?)),
            Head::Encoded(1) => i32::from(i16::from_le_bytes(self.array()?)),
            Head::Encoded(2) => i32::from_le_bytes(self.array()?),
            Head::Encoded(3) => {
                let (compressed, length) = (self.length()?, self.length()?);
                return decompress(self.take(compressed)?, length);
            }
            Head::Encoded(_) => return None,
        };
        Some(number.to_string().into_bytes())
    }
}

/// Undoes LZF: literal runs of 1-32 bytes, and references of at least 3 bytes up to 8 KiB back.
fn decompress(compressed: &[u8], length: usize) -> Option<Vec<u8>> {
    if length > BULK_BYTES_MAX {
        return None;
    }
    let mut reader = Reader(compressed);
    // The declared length is untrusted: allocate only for what is actually read.
    let mut out = Vec::with_capacity(length.min(compressed.len().saturating_mul(4)));
    while let Some(control) = reader.byte() {
        let control = usize::from(control);
        if control < 32 {
            out.extend_from_slice(reader.take(control + 1)?);
        } else {
            let mut run = (control >> 5) + 2;
            if run == 9 {
                run += usize::from(reader.byte()?);
            }
            let back = ((control & 0x1f) << 8 | usize::from(reader.byte()?)) + 1;
            let start = out.len().checked_sub(back)?;
            // The reference may reach into what it writes itself: byte by byte.
            for at in start..start + run {
                let byte = *out.get(at)?;
                out.push(byte);
            }
        }
        if out.len() > length {
            return None;
        }
    }
    (out.len() == length).then_some(out)
}

static CRC64: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

fn crc64(bytes: &[u8]) -> u64 {
    CRC64.checksum(bytes)
}

/// The checksum of bytes that follow others, whose checksum is `before`.
fn crc64_on(before: u64, bytes: &[u8]) -> u64 {
    // The algorithm is reflected, and the library reflects the initial value.
    let mut digest = CRC64.digest_with_initial(before.reverse_bits());
    digest.update(bytes);
    digest.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;
    use stdx::Random;
    use store::bloom::BloomConfig;
    use store::cuckoo::CuckooConfig;

    fn restore_string(payload: &[u8]) -> Result<Vec<u8>, PayloadError> {
        match restore(payload)? {
            Restored::String(value) => Ok(value),
            other => panic!("not a string: {other:?}"),
        }
    }

    #[test]
    fn crc_of_the_reference() {
        // The check value in Redis's crc64.c.
        assert_eq!(crc64(b"123456789"), 0xe9c6_d914_c4b8_d9ca);
        assert_eq!(crc64_on(crc64(b"1234"), b"56789"), 0xe9c6_d914_c4b8_d9ca);
    }

    #[test]
    fn round_trips() {
        let long = vec![b'x'; 70_000];
        let medium = vec![b'y'; 300];
        for value in [
            &b""[..],
            b"hello",
            b"0",
            b"-128",
            b"127",
            b"128",
            b"-32769",
            b"2147483647",
            b"2147483648",
            b"007",
            &medium,
            &long,
        ] {
            assert_eq!(restore_string(&dump_string(value)).as_deref(), Ok(value));
        }
    }

    #[test]
    fn reads_what_redis_wrote() {
        // Redis 7.0: SET k (97 times "a"), DUMP k: LZF, RDB version 10.
        let dump = b"\x00\xc3\t@c\x01aa\xe0V\x00\x01aa\n\x00\xa9/\xc2z\x8f\xcd\x14a";
        let value = restore_string(dump).expect("a payload of Redis");
        assert!(value.iter().all(|byte| *byte == b'a'));
        assert_eq!(value.len(), 99);
    }

    #[test]
    fn refuses_what_is_damaged() {
        let payload = dump_string(b"some value");
        for at in 0..payload.len() {
            let mut damaged = payload.clone();
            damaged[at] ^= 1;
            assert!(restore_string(&damaged).is_err(), "byte {at}");
            assert!(restore_string(&payload[..at]).is_err(), "cut at {at}");
        }
    }

    #[test]
    fn a_newer_version_is_read_and_an_encoding_that_is_lacking_is_named() {
        let payload = |body: &[u8], version: u16| {
            let covered = [body, &version.to_le_bytes()].concat();
            [&covered[..], &crc64(&covered).to_le_bytes()].concat()
        };
        for version in [15, 16, 80, 81] {
            assert_eq!(restore(&payload(b"\0\x01v", version)), Ok(Restored::String(b"v".to_vec())));
            assert!(matches!(
                restore(&payload(b"\x04\x01\x01f\x01v", version)),
                Ok(Restored::Collection(..))
            ));
        }
        for (body, version, named) in [
            (&b"\x1d\x01v"[..], 15, Some("the encoding 29 of RDB version 15 is newer")),
            (b"\x18\0\0\0\0\0\0\0\0\x01\0\x01f\x01v", 81, Some("the encoding 24 of RDB version 81 is newer")),
            (b"\x1c\0\0", 14, Some("it is an array. Leave this key out")),
            (b"\x1d\x01v", 11, None),
            (b"\0\x05v", 15, None),
        ] {
            let payload = payload(body, version);
            assert_eq!(restore(&payload), Err(PayloadError::Format));
            let why = lacking_in(&payload);
            assert_eq!(why.as_deref().map(|why| &why[..named.map_or(0, str::len)]), named);
        }
    }

    #[test]
    fn refuses_lying_lengths() {
        for body in [
            &b"\x00\x81\xff\xff\xff\xff\xff\xff\xff\xff"[..],
            b"\x00\xc3\x05\x80\xff\xff\xff\xff\x00a",
            b"\x00\xc3\x03\x05\x20\x05\x00",
            b"\x00\xc4",
            b"\x00\x05abc",
            b"\x01\x00",
            b"",
        ] {
            let mut payload = body.to_vec();
            payload.extend_from_slice(&VERSION.to_le_bytes());
            let crc = crc64(&payload);
            payload.extend_from_slice(&crc.to_le_bytes());
            assert_eq!(restore_string(&payload), Err(PayloadError::Format), "{body:?}");
        }
    }

    /// A payload of these bytes as a filter, with a right checksum.
    fn payload_of_filter(bytes: &[u8]) -> Vec<u8> {
        let mut payload = vec![TYPE_FILTER];
        encode_length(bytes.len(), &mut payload);
        payload.extend_from_slice(bytes);
        finish(payload)
    }

    #[test]
    fn filters_are_restored_whole_or_not_at_all() {
        let cuckoo = CuckooConfig::with_bits(100, 8).unwrap().with_expansion(2).header().unwrap();
        let bloom = BloomConfig::new(100, 0.01, 2).unwrap().header();
        for header in [cuckoo, bloom] {
            let filter = Filter::decode_empty(&header).unwrap();
            let mut encoded = Vec::new();
            filter.encode(&mut encoded);
            let payload = dump_filter(&filter);
            assert_eq!(payload, payload_of_filter(&encoded));
            assert_eq!(restore(&payload), Ok(Restored::Filter(encoded.clone())));
            for len in 0..encoded.len() {
                let cut = payload_of_filter(&encoded[..len]);
                assert_eq!(restore(&cut), Err(PayloadError::Format), "cut at {len}");
            }
            let longer = [encoded.as_slice(), &[0]].concat();
            assert_eq!(restore(&payload_of_filter(&longer)), Err(PayloadError::Format));
            // Damaged input with a valid checksum is refused, or is a filter of the same length.
            let mut random = Random::seeded(3);
            for _ in 0..5_000 {
                let mut damaged = encoded.clone();
                let at = random.below(damaged.len().min(40) as u64) as usize;
                damaged[at] ^= 1 << random.below(8);
                match restore(&payload_of_filter(&damaged)) {
                    Ok(restored) => assert_eq!(restored, Restored::Filter(damaged)),
                    Err(error) => assert_eq!(error, PayloadError::Format),
                }
            }
        }
    }
}
