//! Turns the writes of a replication stream or an append-only file into those that the target runs.

use super::target::{TargetConnection, encoded};
use super::ttls::Delay;
use site::rewrite::{self, EMPTY_JSON_IS_DELETED_SINCE};

/// JSON.DEL as Redis 8 runs it. Here it leaves `{}` or `[]`, as in RedisJSON 2 and Valkey.
const DELETE_JSON_OR_ITS_KEY: &[u8] = b"\
if redis.call('JSON.DEL', KEYS[1], ARGV[1]) > 0
  and (redis.pcall('JSON.OBJLEN', KEYS[1]) == 0 or redis.pcall('JSON.ARRLEN', KEYS[1]) == 0) then
  redis.call('DEL', KEYS[1])
end";

/// What is known of one source, and what has been sent for it.
#[derive(Clone, Copy, Default)]
pub(crate) struct Replay {
    /// Whether the TTL of any key or hash field was postponed.
    pub(super) has_ttls: bool,
    /// Whether that of a hash field was.
    pub(super) has_field_ttls: bool,
    deletes_empty_json: bool,
}

impl Replay {
    /// Notes the field `redis-ver` of a snapshot. A file says nothing else of the module that wrote it.
    pub(super) fn note_redis_version(&mut self, version: &[u8]) {
        let major = String::from_utf8_lossy(version).split('.').next().and_then(|it| it.parse::<u32>().ok());
        self.deletes_empty_json = major.is_some_and(|major| major >= EMPTY_JSON_IS_DELETED_SINCE);
    }

    /// Notes a running source's `INFO modules`.
    pub(crate) fn note_modules(&mut self, info: &str) {
        self.deletes_empty_json = rewrite::deletes_empty_json(info);
    }

    /// Adds a write of the source, given as its words and as its bytes, with its TTLs postponed.
    pub(super) fn push(
        &mut self,
        connection: &mut TargetConnection,
        delay: Delay,
        words: &[&[u8]],
        bytes: &[u8],
    ) {
        let name = words.first().map(|name| name.to_ascii_uppercase()).unwrap_or_default();
        if self.deletes_empty_json
            && let (b"JSON.DEL" | b"JSON.FORGET", &[_, key, path]) = (name.as_slice(), words)
        {
            return connection.push(&encoded(&[b"EVAL", DELETE_JSON_OR_ITS_KEY, b"1", key, path]));
        }
        let mut push = |words: &[&[u8]], bytes: &[u8]| match delay.of_command(words) {
            Some(postponed) => {
                self.has_ttls = true;
                self.has_field_ttls |= postponed.has_field_ttls;
                connection.push(&postponed.command);
            }
            None => connection.push(bytes),
        };
        match rewrite::replacements(&name, words) {
            Some(commands) => commands.iter().for_each(|words| {
                push(&words.iter().map(AsRef::as_ref).collect::<Vec<_>>(), &encoded(words));
            }),
            None => push(words, bytes),
        }
    }
}
