//! The clients of two sites, and the record of what each site must still have.
//!
//! A write sets two keys and appends its number to a list, in one transaction. Nothing is ever deleted. So a site that
//! lacks a key has lost it, and a list that differs from the keys shows a change that was missed or applied twice.

use super::NODES;
use super::pair::{Client, Host, Pair};
use protocol::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use stdx::Mono;

const WRITERS: usize = 4;
const LISTS: u64 = 3;
/// Values have a size, so that a full sync takes its time on the line.
const VALUE_BYTES: usize = 96;
/// The commands that read all of a site at one moment.
pub(super) const AUDIT: &str = "MULTI;KEYS w:*;MGET list0 list1 list2;EXEC";

/// The names of keys.
pub(super) type Keys = BTreeSet<String>;

fn keys_of(write: u64) -> [String; 2] {
    ["a", "b"].map(|half| format!("w:{write}:{half}"))
}

fn write_of(key: &str) -> Option<u64> {
    key.split(':').nth(1)?.parse().ok()
}

/// A client that writes to whichever site takes it.
#[derive(Default)]
struct Writer {
    connection: Option<(Client, Host)>,
    /// The write that it waits for, the number of its replies, and when it was sent.
    awaited: Option<(u64, usize, Mono)>,
    next_at: Mono,
}

#[derive(Default)]
pub(super) struct Ledger {
    writers: [Writer; WRITERS],
    /// The longest pause of a writer; `None` while they rest.
    pub(super) think_time_max: Option<Duration>,
    writes: u64,
    /// Each acknowledged write: the site, when it was sent, and when it was acknowledged.
    pub(super) acknowledged: BTreeMap<u64, (usize, Mono, Mono)>,
    /// The acknowledged keys that each site is known to have had.
    pub(super) held: [Keys; 2],
    /// A site has lost some partitions and kept others, so writes up to this one may be torn.
    torn_through: u64,
}

impl Ledger {
    pub(super) fn is_idle(&self) -> bool {
        self.writers.iter().all(|it| it.awaited.is_none())
    }

    pub(super) fn work(&mut self, pair: &mut Pair) {
        let now = pair.now();
        for writer in &mut self.writers {
            if let (Some((write, count, sent_at)), Some((client, host))) =
                (writer.awaited, &mut writer.connection)
            {
                let replies = client.replies(count);
                if replies.is_none() && !client.is_closed {
                    continue;
                }
                writer.awaited = None;
                if let Some(Value::Array(results)) = replies.and_then(|mut it| it.pop())
                    && !results.iter().any(Value::is_error)
                {
                    self.acknowledged.insert(write, (host.site, sent_at, now));
                    self.held[host.site].extend(keys_of(write));
                } else {
                    writer.connection = None;
                }
            }
            let Some(think_time_max) = self.think_time_max.filter(|_| now >= writer.next_at) else {
                continue;
            };
            writer.next_at = now + Duration::from_nanos(pair.random.below(think_time_max.as_nanos() as u64));
            let (client, _) = writer.connection.get_or_insert_with(|| {
                let host = Host {
                    site: pair.random.below(2) as usize,
                    node: pair.random.below(NODES as u64) as usize,
                };
                (Client::new(pair.connect(host, false)), host)
            });
            self.writes += 1;
            let (write, [a, b]) = (self.writes, keys_of(self.writes));
            let value: String =
                (0..VALUE_BYTES / 16).map(|_| format!("{:016x}", pair.random.next_u64())).collect();
            let lines = format!(
                "MULTI;SET {a} {value};SET {b} v EX 99999;APPEND list{} {write},;EXEC",
                write % LISTS
            );
            writer.awaited = Some((write, client.send(&lines), now));
        }
    }

    /// An operator's word or a fault has taken a site's keys, or some of them.
    pub(super) fn excuse(&mut self, site: usize) {
        self.held[site].clear();
    }

    /// A power loss may take the writes that were acknowledged since this time.
    pub(super) fn excuse_since(&mut self, site: usize, since: Mono) {
        let is_old = |key: &String| {
            write_of(key).and_then(|it| self.acknowledged.get(&it)).is_some_and(|it| it.2 < since)
        };
        self.held[site].retain(is_old);
    }

    pub(super) fn excuse_torn_writes(&mut self) {
        self.torn_through = self.writes;
    }

    /// Those of the keys whose writes were acknowledged.
    pub(super) fn acknowledged_among<'k>(&self, keys: &'k Keys) -> impl Iterator<Item = &'k String> {
        keys.iter().filter(|key| write_of(key).is_some_and(|it| self.acknowledged.contains_key(&it)))
    }

    /// A key with the site and time of its write, as the event log shows times.
    fn describe(&self, key: &str) -> String {
        match write_of(key).and_then(|it| self.acknowledged.get(&it)) {
            Some((site, _, at)) => format!("{key} (acknowledged by site {site} at {})", at.0 / 1_000_000),
            None => format!("{key} (not acknowledged)"),
        }
    }

    /// Checks the reply to an [`AUDIT`], which was sent when the site had to have `due`. Returns the keys.
    pub(super) fn audit(&mut self, site: usize, reply: &[Value], due: &Keys) -> Result<Keys, String> {
        let texts = |value: &Value| match value {
            Value::Array(all) => {
                all.iter().filter_map(Value::as_bytes).map(|it| it.escape_ascii().to_string()).collect()
            }
            _ => Vec::new(),
        };
        let [keys, lists] = reply else { return Err(format!("site {site} answers an audit with {reply:?}")) };
        let keys: Keys = texts(keys).into_iter().collect();
        let lost: Vec<_> = due.intersection(&self.held[site]).filter(|it| !keys.contains(*it)).collect();
        if let Some(first) = lost.first() {
            let (count, first) = (lost.len(), self.describe(first));
            return Err(format!("site {site} has lost {count} acknowledged keys, such as {first}"));
        }
        let is_whole = |write: &u64| *write > self.torn_through;
        let mut listed: Vec<u64> =
            texts(lists).concat().split(',').filter_map(|it| it.parse().ok()).collect();
        listed.retain(is_whole);
        let mut expected: Vec<String> = listed.into_iter().flat_map(keys_of).collect();
        expected.sort_unstable();
        let present = || keys.iter().filter(|it| write_of(it).is_some_and(|it| is_whole(&it)));
        if !present().eq(&expected) {
            let odd = present()
                .find(|it| !expected.contains(it))
                .or(expected.iter().find(|it| !keys.contains(*it)))
                .map(|it| self.describe(it));
            return Err(format!(
                "the keys and lists of site {site} differ at {odd:?}: a change was torn or repeated"
            ));
        }
        let seen: Vec<String> = self.acknowledged_among(&keys).cloned().collect();
        self.held[site].extend(seen);
        Ok(keys)
    }
}
