//! What a Redis or Valkey replica can hold, and effects as the commands that it takes.

mod translator;

pub use self::translator::Translator;
use store::{Encoding, EntryRef, ValueRef};

/// Bytes of a key that an error shows. A replica logs 256 of the whole.
const SHOWN_BYTES_MAX: usize = 48;
/// The last RDB type of a stream that Valkey reads.
const PLAIN_STREAM: u8 = 21;

/// What a replica is taken to have. It tells only whether it is a Valkey.
#[derive(Clone, Copy, Debug)]
pub struct Capabilities {
    /// `repl-redis-databases`.
    pub databases: u16,
    /// `repl-redis-json`.
    pub has_json: bool,
    /// It has said so.
    pub is_valkey: bool,
}

/// A kind of value that not every replica holds, by its letter in a census.
#[derive(Clone, Copy)]
#[repr(u8)]
enum Special {
    Filter = b'f',
    Json = b'j',
    Stream = b's',
}

/// A checkpoint as lines for [`Capabilities::check_census`]: each database, and each special key.
pub const CENSUS: Encoding = Encoding {
    database: |db, out| out.extend_from_slice(format!("d{db}\n").as_bytes()),
    attributes: |_, _, _| {},
    key: |key, entry, _, _, out| {
        match special(entry) {
            Some(kind) => {
                out.extend_from_slice(format!("{}{}\n", char::from(kind as u8), shown(key)).as_bytes());
            }
            // The bytes of a chunk limit how long a worker reads.
            None => out.extend_from_slice(b"        \n"),
        }
        None
    },
};

fn special(entry: EntryRef<'_>) -> Option<Special> {
    match entry.value() {
        ValueRef::Filter(_) => Some(Special::Filter),
        ValueRef::Json(_) => Some(Special::Json),
        ValueRef::Stream(stream) if rdb::stream_type(stream) > PLAIN_STREAM => Some(Special::Stream),
        _ => None,
    }
}

fn shown(key: &[u8]) -> String {
    key.escape_ascii().take(SHOWN_BYTES_MAX).map(char::from).collect()
}

impl Capabilities {
    /// Names the first thing in a chunk of a [`CENSUS`] that the replica cannot hold, and what to do.
    pub fn check_census(self, chunk: &[u8]) -> Result<(), String> {
        let mut db = 0;
        for (letter, rest) in chunk.split(|byte| *byte == b'\n').filter_map(<[u8]>::split_first) {
            if *letter == b'd' {
                db = protocol::parse_i64(rest).unwrap_or_default() as u8;
                self.check_database(db)?;
            } else if let Some(kind) =
                [Special::Filter, Special::Json, Special::Stream].into_iter().find(|it| *it as u8 == *letter)
            {
                self.check(kind, db, &String::from_utf8_lossy(rest))?;
            }
        }
        Ok(())
    }

    fn check_database(self, db: u8) -> Result<(), String> {
        if u16::from(db) < self.databases {
            return Ok(());
        }
        let needed = u16::from(db) + 1;
        Err(format!(
            "database {db} has keys: start the replica with `databases {needed}` or more, and set repl-redis-databases to that here"
        ))
    }

    fn check(self, kind: Special, db: u8, key: &str) -> Result<(), String> {
        let what = match kind {
            Special::Json if self.has_json => return Ok(()),
            Special::Stream if !self.is_valkey => return Ok(()),
            Special::Filter => {
                "a Bloom or cuckoo filter, whose encoding Redis does not read: delete such keys"
            }
            Special::Json => {
                "a JSON document: load the JSON module in the replica and set repl-redis-json yes here, or delete such keys"
            }
            Special::Stream => {
                "a stream that uses IDMP or XNACK, which Valkey lacks: use Redis 8.8, or delete such keys"
            }
        };
        Err(format!("key \"{key}\" in database {db} is {what}"))
    }
}
