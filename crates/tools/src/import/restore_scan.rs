//! The scan of the target that restores the expiry times which [`super::ttls`] has suspended or lengthened.

use super::follow::Route;
use super::link::{Link, Page};
use super::margin::MarginFilter;
use super::target::{BATCH_COMMANDS, encoded};
use super::ttls::Delay;
use anyhow::{Result, anyhow};
use protocol::Value;
use site::rewrite::count_at;

/// Keys per SCAN call.
const SCAN_KEYS: &str = "1000";
/// Fields per HSCAN call.
const SCAN_FIELDS: &[u8] = b"200";

/// A hash and some of its fields.
type Fields<'k> = (&'k [u8], Vec<Vec<u8>>);

/// The scan of all keys of one source.
pub(super) struct RestoreScan<'a> {
    link: Link,
    route: Route<'a>,
    delay: Delay,
    /// What is added to the real expiry times.
    margin: Delay,
    /// Whether hashes have to be scanned as well.
    has_field_ttls: bool,
    /// Set if the delay is only the margin.
    filter: Option<MarginFilter>,
    db: usize,
    cursor: Vec<u8>,
}

impl<'a> RestoreScan<'a> {
    /// Starts at the first key.
    pub(super) fn begin(
        route: Route<'a>,
        delay: Delay,
        margin: Delay,
        has_field_ttls: bool,
    ) -> Result<RestoreScan<'a>> {
        let link = Link::connect(route.target)?;
        Ok(RestoreScan {
            link,
            route,
            delay,
            margin,
            has_field_ttls,
            filter: None,
            db: 0,
            cursor: b"0".to_vec(),
        })
    }

    /// The scan that takes the margin off. If the target `has_other_keys`, it asks the source for its own.
    pub(super) fn of_margin(
        route: Route<'a>,
        has_other_keys: bool,
        has_field_ttls: bool,
    ) -> Result<RestoreScan<'a>> {
        let filter = MarginFilter::new(has_other_keys.then_some(route.source))?;
        let scan = RestoreScan::begin(route, Delay::MARGIN, Delay::NONE, has_field_ttls)?;
        Ok(RestoreScan { filter: Some(filter), ..scan })
    }

    /// Processes the next batch of keys; true when all are done.
    pub(super) fn step(&mut self) -> Result<bool> {
        if self.db == self.route.databases {
            return Ok(true);
        }
        self.select(self.db)?;
        let page = self.link.scan(&self.cursor, SCAN_KEYS)?;
        let is_own = |key: &&[u8]| self.route.shard.is_none_or(|shard| shard.owns(key));
        let mut keys: Vec<&[u8]> = page.items.iter().map(Vec::as_slice).filter(is_own).collect();
        if let Some(filter) = &mut self.filter {
            keys = filter.keys(self.db, keys)?;
        }
        self.correct_keys(&keys)?;
        self.correct_hashes(&keys)?;
        self.db += usize::from(page.next.is_none());
        self.cursor = page.next.unwrap_or_else(|| b"0".to_vec());
        Ok(false)
    }

    /// Restores the expiry times that a command is about to move out of the scan's way, or to compare with.
    pub(super) fn prepare_for(&mut self, db: usize, name: &[u8], words: &[&[u8]]) -> Result<()> {
        let Some(&key) = words.get(1) else { return Ok(()) };
        let place_of =
            |option: &[u8]| words.iter().skip(2).position(|word| word.eq_ignore_ascii_case(option));
        let compares = || place_of(b"GT").or_else(|| place_of(b"LT")).is_some();
        match name {
            b"SWAPDB" => (self.db, self.cursor) = (0, b"0".to_vec()),
            b"RENAME" | b"RENAMENX" | b"COPY" | b"MOVE" => {
                self.select(db)?;
                self.correct_keys(&[key])?;
                self.correct_hashes(&[key])?;
            }
            b"PEXPIREAT" if compares() => {
                self.select(db)?;
                self.correct_keys(&[key])?;
            }
            b"HPEXPIREAT" if compares() => {
                let fields =
                    place_of(b"FIELDS").and_then(|at| words.get(at + 4..)?.get(..count_at(words, at + 3)?));
                let fields = fields.unwrap_or_default().iter().map(|field| field.to_vec()).collect();
                self.select(db)?;
                self.correct_fields(vec![(key, fields)])?;
            }
            _ => {}
        }
        Ok(())
    }

    fn select(&mut self, db: usize) -> Result<()> {
        self.link.ask(&["SELECT", &db.to_string()])?;
        Ok(())
    }

    fn correct_keys(&mut self, keys: &[&[u8]]) -> Result<()> {
        let deadlines = self.pipeline(keys.iter().map(|key| encoded(&[b"PEXPIRETIME", *key])).collect())?;
        let corrections = keys.iter().zip(&deadlines).filter_map(|(key, deadline)| {
            Some(encoded(&[b"PEXPIREAT", *key, corrected(self.delay, self.margin, deadline)?.as_bytes()]))
        });
        self.pipeline(corrections.collect()).map(drop)
    }

    /// Corrects all fields of those keys that are hashes.
    fn correct_hashes(&mut self, keys: &[&[u8]]) -> Result<()> {
        if !self.has_field_ttls {
            return Ok(());
        }
        let types = self.pipeline(keys.iter().map(|key| encoded(&[b"TYPE", *key])).collect())?;
        let hashes =
            keys.iter().zip(types).filter(|(_, kind)| matches!(kind, Value::Simple(it) if it == b"hash"));
        let mut cursors: Vec<_> = hashes.map(|(key, _)| (*key, b"0".to_vec())).collect();
        while !cursors.is_empty() {
            let scans =
                cursors.iter().map(|(key, cursor)| encoded(&[b"HSCAN", *key, cursor, b"COUNT", SCAN_FIELDS]));
            let replies = self.pipeline(scans.collect())?;
            let mut fields = Vec::new();
            for ((key, _), reply) in std::mem::take(&mut cursors).into_iter().zip(replies) {
                let page = Page::of(reply).ok_or_else(|| self.failure(b"HSCAN returns no fields"))?;
                cursors.extend(page.next.map(|cursor| (key, cursor)));
                fields.push((key, page.items.into_iter().step_by(2).collect()));
            }
            self.correct_fields(fields)?;
        }
        Ok(())
    }

    fn correct_fields(&mut self, mut hashes: Vec<Fields<'_>>) -> Result<()> {
        if let Some(filter) = &mut self.filter {
            for (key, fields) in &mut hashes {
                fields.retain(|field| filter.is_new_field(self.db, key, field));
            }
        }
        hashes.retain(|(_, fields)| !fields.is_empty());
        let questions = hashes.iter().map(|(key, fields)| {
            let count = fields.len().to_string();
            let mut words = vec![b"HPEXPIRETIME", *key, b"FIELDS", count.as_bytes()];
            words.extend(fields.iter().map(Vec::as_slice));
            encoded(&words)
        });
        let mut corrections = Vec::new();
        for ((key, fields), reply) in hashes.iter().zip(self.pipeline(questions.collect())?) {
            let Value::Array(deadlines) = reply else { continue };
            for (field, deadline) in fields.iter().zip(&deadlines) {
                if let Some(right) = corrected(self.delay.for_fields(), self.margin, deadline) {
                    corrections.push(encoded(&[
                        b"HPEXPIREAT",
                        *key,
                        right.as_bytes(),
                        b"FIELDS",
                        b"1",
                        field,
                    ]));
                }
            }
        }
        self.pipeline(corrections).map(drop)
    }

    /// The replies to these commands. WRONGTYPE is no failure: a command that is still in the follower's
    /// batch may be the one that makes the key a hash.
    fn pipeline(&mut self, commands: Vec<Vec<u8>>) -> Result<Vec<Value>> {
        let mut replies = Vec::with_capacity(commands.len());
        for batch in commands.chunks(BATCH_COMMANDS) {
            self.link.send(&batch.concat())?;
            for _ in batch {
                match self.link.reply()? {
                    Value::Error(error) if !error.starts_with(b"WRONGTYPE") => {
                        return Err(self.failure(&error));
                    }
                    reply => replies.push(reply),
                }
            }
        }
        Ok(replies)
    }

    fn failure(&self, cause: &[u8]) -> anyhow::Error {
        anyhow!("cannot restore the TTLs on {}: {}", self.link.name(), String::from_utf8_lossy(cause))
    }
}

/// The expiry time to write, if the one in this reply is suspended.
fn corrected(delay: Delay, margin: Delay, deadline: &Value) -> Option<String> {
    let right = delay.right(u64::try_from(deadline.as_integer()?).ok()?)?;
    Some(margin.postpone(right).to_string())
}
