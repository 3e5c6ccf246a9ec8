//! Writes [exported](store::Partition::export) effects as commands.

mod streams;

use super::{Capabilities, Special, shown, special};
use crate::generic::dumped;
use effect::{Effect, Elements, INVALIDATED, Kind};
use stdx::Wall;

/// Most arguments that one command gets behind its head. Pairs stay together.
const ARGUMENTS_MAX: usize = 1_024;
/// No command addresses the inside of a list by position, so the place is first marked with this element.
const MARK: &[u8] = b"\0hypercache:6f1c0b7e9a4d52e38c17d4b0a95f2e63";
/// Inserts elements before an index.
const INSERT: &[u8] =
    b"local k,i,m=KEYS[1],ARGV[1],ARGV[2] local v=redis.call('LINDEX',k,i) redis.call('LSET',k,i,m) \
for n=3,#ARGV do redis.call('LINSERT',k,'BEFORE',m,ARGV[n]) end redis.call('LSET',k,i+#ARGV-2,v)";

/// Appends commands to a buffer.
pub struct Translator<'o> {
    capabilities: Capabilities,
    selected: Option<u8>,
    out: &'o mut Vec<u8>,
}

fn text(value: impl std::fmt::Display) -> Vec<u8> {
    format!("{value}").into_bytes()
}

impl<'o> Translator<'o> {
    /// Its first command selects a database.
    pub fn new(capabilities: Capabilities, out: &'o mut Vec<u8>) -> Self {
        Translator { capabilities, selected: None, out }
    }

    fn write(&mut self, words: &[&[u8]]) {
        protocol::encode_command(self.out, words);
    }

    /// As many commands as the arguments need; none without any.
    fn write_all<A: AsRef<[u8]>>(&mut self, head: &[&[u8]], arguments: impl Iterator<Item = A>) {
        for some in arguments.collect::<Vec<_>>().chunks(ARGUMENTS_MAX) {
            self.write(&head.iter().copied().chain(some.iter().map(AsRef::as_ref)).collect::<Vec<_>>());
        }
    }

    /// Fails with what the replica cannot hold.
    // long function: one arm for each effect
    pub fn add(&mut self, effect: &Effect<'_>) -> Result<(), String> {
        let (db, key) = (effect.db(), effect.key().unwrap_or_default());
        if let Err(error) = self.capabilities.check_database(db) {
            return if effect.takes_away() { Ok(()) } else { Err(error) };
        }
        if self.selected.replace(db) != Some(db) {
            self.write(&[b"SELECT", &text(db)]);
        }
        match *effect {
            Effect::Flush { .. } => self.write(&[b"FLUSHDB"]),
            Effect::Swap { other, .. } if db < other => {
                self.capabilities.check_database(other)?;
                self.write(&[b"SWAPDB", &text(db), &text(other)]);
            }
            Effect::Swap { .. } => {}
            Effect::Remove { .. } => self.write(&[b"UNLINK", key]),
            Effect::SetString { value, expire_at: Some(at), .. } if at != INVALIDATED => {
                self.write(&[b"SET", key, value, b"PXAT", itoa::Buffer::new().format(at.0).as_bytes()]);
            }
            Effect::SetString { value, expire_at, .. } => {
                self.write(&[b"SET", key, value]);
                self.expire(key, expire_at);
            }
            Effect::Splice { bytes: [], .. } => self.write(&[b"APPEND", key, b""]),
            Effect::Splice { offset, bytes, .. } => self.write(&[b"SETRANGE", key, &text(offset), bytes]),
            Effect::ExpireAt { at: None, .. } => self.write(&[b"PERSIST", key]),
            Effect::ExpireAt { at, .. } => self.expire(key, at),
            Effect::SetCollection {
                kind: kind @ (Kind::Stream | Kind::Json), elements, expire_at, ..
            } => {
                self.restore(db, key, kind, elements)?;
                self.expire(key, expire_at);
            }
            Effect::SetCollection { kind, elements, expire_at, .. } => {
                self.write(&[b"UNLINK", key]);
                self.put(key, kind, elements);
                self.expire(key, expire_at);
            }
            Effect::PutElements { kind, elements, .. } => self.put(key, kind, elements),
            Effect::DropElements { kind: Kind::Set, elements, .. } => {
                self.write_all(&[b"SREM", key], elements.iter());
            }
            Effect::DropElements { kind: Kind::SortedSet, elements, .. } => {
                self.write_all(&[b"ZREM", key], elements.iter());
            }
            Effect::DropElements { elements, .. } => self.write_all(&[b"HDEL", key], elements.iter()),
            Effect::ExpireFields { at, fields, .. } => {
                fields.iter().for_each(|field| self.expire_field(key, field, at));
            }
            Effect::SpliceList { revision: len, index, removed, elements, .. } => {
                self.splice(key, len, index, removed, elements);
            }
            Effect::ChangeStream { change, .. } => self.change_stream(db, key, change)?,
            Effect::SpliceJson { .. } => {
                Capabilities { has_json: false, ..self.capabilities }.check(
                    Special::Json,
                    db,
                    &shown(key),
                )?;
            }
            Effect::SetFilter { .. }
            | Effect::CreateFilter { .. }
            | Effect::AddToFilter { .. }
            | Effect::DeleteFromFilter { .. }
            | Effect::LoadFilter { .. } => self.capabilities.check(Special::Filter, db, &shown(key))?,
            // Redis has no tags, and the others are not exported.
            Effect::SetAttributes { .. }
            | Effect::InvalidateTag { .. }
            | Effect::RemovePrefix { .. }
            | Effect::Transaction { .. }
            | Effect::Metadata { .. }
            | Effect::Stage { .. }
            | Effect::Load { .. }
            | Effect::Install { .. } => {}
        }
        Ok(())
    }

    fn expire(&mut self, key: &[u8], at: Option<Wall>) {
        match at {
            Some(INVALIDATED) => self.write(&[b"UNLINK", key]),
            Some(at) => self.write(&[b"PEXPIREAT", key, &text(at.0)]),
            None => {}
        }
    }

    fn expire_field(&mut self, key: &[u8], field: &[u8], at: Option<Wall>) {
        match at {
            Some(at) => self.write(&[b"HPEXPIREAT", key, &text(at.0), b"FIELDS", b"1", field]),
            None => self.write(&[b"HPERSIST", key, b"FIELDS", b"1", field]),
        }
    }

    fn restore(&mut self, db: u8, key: &[u8], kind: Kind, elements: Elements<'_>) -> Result<(), String> {
        let mut scratch = store::Partition::new(0);
        let hash = scratch.hash(key);
        scratch.apply(&Effect::SetCollection { db, key, kind, elements, expire_at: None }, hash, Wall(0));
        let entry = scratch.peek(db, key, hash, Wall(0)).ok_or("a value is damaged")?;
        special(entry).map_or(Ok(()), |kind| self.capabilities.check(kind, db, &shown(key)))?;
        self.write(&[
            b"RESTORE",
            key,
            b"0",
            &dumped(entry.value()).map_err(|error| error.to_string())?,
            b"REPLACE",
        ]);
        Ok(())
    }

    fn put(&mut self, key: &[u8], kind: Kind, elements: Elements<'_>) {
        let number = |bytes| effect::words(bytes).map_or(0, |[it]| it);
        match kind {
            Kind::Set => self.write_all(&[b"SADD", key], elements.iter()),
            Kind::List => self.write_all(&[b"RPUSH", key], elements.iter().skip(1)),
            Kind::SortedSet => {
                let pair = |(score, member): (_, &[u8])| {
                    [format!("{:?}", f64::from_bits(number(score))).into_bytes(), member.to_vec()]
                };
                self.write_all(&[b"ZADD", key], elements.pairs().flat_map(pair));
            }
            Kind::ExpiringHash => {
                self.write_all(
                    &[b"HSET", key],
                    elements.triples().flat_map(|[_, field, value]| [field, value]),
                );
                for [at, field, _] in elements.triples().filter(|[at, ..]| number(at) > 0) {
                    self.expire_field(key, field, Some(Wall(number(at))));
                }
            }
            _ => self.write_all(&[b"HSET", key], elements.iter()),
        }
    }

    /// It inserts before it removes: a list that is empty for a moment would lose its TTL.
    fn splice(&mut self, key: &[u8], len: u64, mut index: u64, mut removed: u64, elements: Elements<'_>) {
        let mut elements = elements.iter();
        while removed > 0
            && let Some(element) = elements.next()
        {
            self.write(&[b"LSET", key, &text(index), element]);
            (index, removed) = (index + 1, removed - 1);
        }
        let inserted: Vec<&[u8]> = elements.collect();
        match (removed, index) {
            (0, _) if index >= len || inserted.is_empty() => {
                self.write_all(&[b"RPUSH", key], inserted.iter());
            }
            (0, 0) => self.write_all(&[b"LPUSH", key], inserted.iter().rev()),
            (0, _) => {
                self.write(&[&[b"EVAL", INSERT, b"1", key, &text(index), MARK], &inserted[..]].concat());
            }
            (_, 0) => self.write(&[b"LTRIM", key, &text(removed), b"-1"]),
            _ if index + removed >= len => self.write(&[b"LTRIM", key, b"0", &text(index - 1)]),
            _ => {
                (index..index + removed).for_each(|at| self.write(&[b"LSET", key, &text(at), MARK]));
                let count = if index > len / 2 { -i128::from(removed) } else { removed.into() };
                self.write(&[b"LREM", key, &text(count), MARK]);
            }
        }
    }
}
