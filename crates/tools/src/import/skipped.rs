//! `skip-unsupported-keys` for append-only files, whose later commands may rename, expire or replace a skipped key.
//!
//! While commands are replayed, an empty string with a tag stands in for each such key. Commands on keys in general then
//! do to it what they did in Redis, those of its own type fail, and one invalidation removes what is left at the end.

use super::link::arguments_of;
use super::target::{Failed, TargetConnection, encoded, refusal_line};
use super::ttls::Delay;
use stdx::hash::BytesSet;

const TAG: &[u8] = b"hypercache-skipped-key";
/// How the commands of the modules of Redis 8 begin whose types this server lacks.
const ABSENT_MODULES: &[&[u8]] = &[b"TS.", b"CMS.", b"TOPK.", b"TDIGEST.", b"FT.SUG"];

/// What a load has left out.
#[derive(Default)]
pub(super) struct Skipped {
    /// Keys of a snapshot that have no stand-in yet, with their databases and expiry times.
    unsent: Vec<(usize, Vec<u8>, Option<u64>)>,
    has_stand_ins: bool,
    /// The pairs of a command and a key that the log has named.
    named: BytesSet<Vec<u8>>,
}

impl Skipped {
    /// Notes a key of a snapshot.
    pub(super) fn add_key(&mut self, db: usize, key: &[u8], expire_at: Option<u64>, why: &str) {
        tracing::warn!(db, "skipped the key {}", refusal_line(&[key], why));
        self.unsent.push((db, key.to_vec(), expire_at));
    }

    /// Sets the stand-ins for those keys, through a connection that is in database 0.
    pub(super) fn begin_replay(&mut self, connection: &mut TargetConnection, delay: Delay, databases: usize) {
        for (db, key, expire_at) in std::mem::take(&mut self.unsent).into_iter().filter(|it| it.0 < databases)
        {
            select(connection, db);
            match expire_at {
                Some(at) => self.stand_in(connection, delay, &key, &[b"PXAT", at.to_string().as_bytes()]),
                None => self.stand_in(connection, delay, &key, &[]),
            }
            select(connection, 0);
        }
    }

    /// Takes the place of a command that makes or changes a value which this server cannot hold; false for any other.
    pub(super) fn takes(
        &mut self,
        connection: &mut TargetConnection,
        delay: Delay,
        name: &[u8],
        words: &[&[u8]],
    ) -> bool {
        let Some(key) = words.get(1) else { return false };
        let is_absent = || {
            ABSENT_MODULES.iter().any(|start| name.starts_with(start))
                || commands::server::absent_type(&String::from_utf8_lossy(name)).is_some()
        };
        match name {
            b"RESTORE" if words.get(3).and_then(|payload| rdb::lacking_in(payload)).is_some() => {
                let is_absolute = words[4..].iter().any(|word| word.eq_ignore_ascii_case(b"ABSTTL"));
                let expiry: [&[u8]; 2] = [if is_absolute { b"PXAT" } else { b"PX" }, words[2]];
                self.stand_in(connection, delay, key, if words[2] == b"0" { &[] } else { &expiry });
            }
            // RedisBloom's chunks have another layout.
            b"BF.LOADCHUNK" | b"CF.LOADCHUNK" => self.stand_in(connection, delay, key, &[b"NX"]),
            _ if commands::table::lookup(name).is_none() && is_absent() => {
                self.stand_in(connection, delay, key, &[b"NX"]);
            }
            _ => return false,
        }
        self.name(name, key);
        true
    }

    /// Whether a command has failed on a stand-in. It has succeeded in Redis, so nothing else has the wrong type.
    pub(super) fn explains(&mut self, failed: &Failed) -> bool {
        let is_explained = self.has_stand_ins && failed.error.starts_with("WRONGTYPE");
        if let ([name, key, ..], true) = (&arguments_of(&failed.command)[..], is_explained) {
            self.name(&name.to_ascii_uppercase(), key);
        }
        is_explained
    }

    /// Removes the stand-ins, in whichever databases they are by now.
    pub(super) fn end_replay(&self, connection: &mut TargetConnection, databases: usize) {
        for db in (0..databases).filter(|_| self.has_stand_ins) {
            select(connection, db);
            connection.push(&encoded(&[b"TAG.INVALIDATE", TAG]));
        }
    }

    fn stand_in(&mut self, connection: &mut TargetConnection, delay: Delay, key: &[u8], options: &[&[u8]]) {
        self.has_stand_ins = true;
        let words = [&[b"SET", key, b""], options, &[b"TAGS", b"1", TAG]].concat();
        connection.push(&delay.of_command(&words).map_or_else(|| encoded(&words), |it| it.command));
    }

    fn name(&mut self, command: &[u8], key: &[u8]) {
        if self.named.insert([command, key].join(&b' ')) {
            tracing::warn!("skipped every {}", refusal_line(&[command, key], "that key cannot be held"));
        }
    }
}

fn select(connection: &mut TargetConnection, db: usize) {
    connection.push(&encoded(&[b"SELECT", db.to_string().as_bytes()]));
}
