//! The clients of two sites, and the record of what each site must still have.
//!
//! A write sets two keys and appends its number to a list, in one transaction. Nothing is ever deleted. So a site that
//! lacks a key has lost it, and a list that differs from the keys shows a change that was missed or applied twice.

use super::pair::Pair;
use crate::network::{Client, Host};
use protocol::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use stdx::Mono;

const WRITERS: usize = 4;
const LISTS: u64 = 3;
/// Values have a size, so that a full sync takes its time on the line.
const VALUE_BYTES: usize = 96;
/// What a power loss may cost, by `docs/operate/persistence.md`.
const WINDOW: Duration = Duration::from_secs(2);
const AUDIT_PAUSE_MAX: Duration = Duration::from_millis(800);

/// The commands that read all of a site at one moment.
pub(super) fn audit_commands(pair: &Pair) -> String {
    pair.sites[0].select_unevicted() + ";MULTI;KEYS w:*;MGET list0 list1 list2;EXEC"
}

/// The names of keys.
pub(super) type Keys = BTreeSet<String>;

fn keys_of(write: u64) -> [String; 2] {
    ["a", "b"].map(|half| format!("w:{write}:{half}"))
}

fn write_of(key: &str) -> Option<u64> {
    key.strip_prefix("w:")?.split(':').next()?.parse().ok()
}

fn any_host(pair: &mut Pair) -> Host {
    Host {
        site: pair.network.random.below(2) as usize,
        node: pair.network.random.below(pair.nodes() as u64) as usize,
    }
}

/// A client that writes to whichever site takes it.
#[derive(Default)]
struct Writer {
    connection: Option<(Client, Host)>,
    /// The write that it waits for, the number of its replies, and when it was sent.
    awaited: Option<(u64, usize, Mono)>,
    next_at: Mono,
}

/// A client that reads all of either site now and then, also in the middle of faults.
#[derive(Default)]
struct Auditor {
    /// The audit in flight: its site, the number of its replies, and the keys that were due when it was sent.
    awaited: Option<(Client, usize, usize, Keys)>,
    next_at: Mono,
}

#[derive(Default)]
pub(super) struct Ledger {
    auditor: Auditor,
    writers: [Writer; WRITERS],
    /// The longest pause of a writer; `None` while they rest.
    pub(super) think_time_max: Option<Duration>,
    writes: u64,
    /// Each acknowledged write: the site, when it was sent, and when it was acknowledged.
    pub(super) acknowledged: BTreeMap<u64, (usize, Mono, Mono)>,
    /// The acknowledged keys that each site is known to have had.
    pub(super) held: [Keys; 2],
    /// The power losses whose last writes each site may lack.
    pub(super) power_losses: [Vec<Mono>; 2],
    /// A source has lost some partitions and kept others, so writes up to this one may be torn.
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
            writer.next_at =
                now + Duration::from_nanos(pair.network.random.below(think_time_max.as_nanos() as u64));
            let (client, _) = writer.connection.get_or_insert_with(|| {
                let host = any_host(pair);
                (Client::new(pair.network.connect(host, false)), host)
            });
            self.writes += 1;
            let (write, [a, b]) = (self.writes, keys_of(self.writes));
            let value: String =
                (0..VALUE_BYTES / 16).map(|_| format!("{:016x}", pair.network.random.next_u64())).collect();
            let lines = format!(
                "{};MULTI;SET {a} {value};SET {b} v EX 99999;APPEND list{} {write},;EXEC",
                pair.sites[0].select_unevicted(),
                write % LISTS
            );
            writer.awaited = Some((write, client.send(&lines), now));
        }
    }

    /// Advances the audits that run beside everything else.
    pub(super) fn watch(&mut self, pair: &mut Pair) -> Result<(), String> {
        if let Some((mut client, site, count, due)) = self.auditor.awaited.take() {
            match client.replies(count).and_then(|mut it| it.pop()) {
                Some(Value::Array(reply)) => _ = self.audit(site, &reply, &due)?,
                None if !client.is_closed => self.auditor.awaited = Some((client, site, count, due)),
                _ => {}
            }
        } else if pair.now() >= self.auditor.next_at {
            let pause = Duration::from_nanos(pair.network.random.below(AUDIT_PAUSE_MAX.as_nanos() as u64));
            let host = any_host(pair);
            let mut client = Client::new(pair.network.connect(host, false));
            let count = client.send(&audit_commands(pair));
            let awaited = Some((client, host.site, count, self.held[host.site].clone()));
            self.auditor = Auditor { awaited, next_at: pair.now() + pause };
        }
        Ok(())
    }

    /// A planned switch makes the standby owe all that its source has owed.
    pub(super) fn hand_over(&mut self, old: usize, new: usize) {
        let is_owed = |key: &&String| !self.power_losses[old].iter().any(|at| self.is_at_risk(key, *at));
        let owed: Vec<String> = self.held[old].iter().filter(is_owed).cloned().collect();
        self.held[new].extend(owed);
    }

    /// An operator's word or a fault has taken a site's keys, or some of them.
    pub(super) fn excuse(&mut self, site: usize) {
        self.held[site].clear();
        // Its reply may be from before the loss.
        self.auditor.awaited.take_if(|it| it.1 == site);
    }

    /// Whether a power loss at this time may have taken a key's write.
    pub(super) fn is_at_risk(&self, key: &str, loss: Mono) -> bool {
        let write = write_of(key).and_then(|it| self.acknowledged.get(&it));
        write
            .is_some_and(|(_, sent_at, acknowledged_at)| *sent_at <= loss && loss < *acknowledged_at + WINDOW)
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

    /// Checks the reply to [`audit_commands`], which were sent when the site had to have `due`. Returns the keys.
    pub(super) fn audit(&mut self, site: usize, reply: &[Value], due: &Keys) -> Result<Keys, String> {
        let texts = |value: &Value| match value {
            Value::Array(all) => {
                all.iter().filter_map(Value::as_bytes).map(|it| it.escape_ascii().to_string()).collect()
            }
            _ => Vec::new(),
        };
        let [keys, lists] = reply else { return Err(format!("site {site} answers an audit with {reply:?}")) };
        let keys: Keys = texts(keys).into_iter().collect();
        let missing = due.difference(&keys).filter(|it| self.held[site].contains(*it));
        let is_excused = |key: &str| self.power_losses[site].iter().any(|at| self.is_at_risk(key, *at));
        let lost: Vec<_> = missing.filter(|it| !is_excused(it)).collect();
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
