//! The time workload: scripts that store `TIME`, and pairs of keys that expire while clients read and extend them.
//!
//! Each reply is checked as it arrives. Whatever the clocks show, `TIME` is later than every stored time, and a
//! key that was seen expired stays so. While no clock is set and no primary changes, also: no key expires before
//! its TTL, and no script sees one key of a pair without the other.

use crate::operation::{line, show};
use crate::{Anomaly, Client, CommandLine, Violation, request};
use protocol::Value;
use std::collections::BTreeMap;
use std::time::Duration;
use stdx::{Mono, Random};

const CLOCK_KEYS: u64 = 4;
const TTL_MS_MIN: u64 = 10;
const TTL_MS_MAX: u64 = 80;
/// A clock may run this much faster than the driver's, in percent; and a TTL may begin within a millisecond.
const FAST_PERCENT: u64 = 10;
const ROUNDING_MS: u64 = 2;
/// A pair is replaced after this many operations, or this many that found it expired.
const PAIR_OPERATIONS_MAX: u64 = 60;
const PAIR_MISSES_MAX: u64 = 6;

/// Stores its time in its keys and arguments. Gives that time, then those that it has replaced.
const STAMP: &str = "local now = redis.call('TIME') local times = {now[1] * 1e6 + now[2]} \
                     for _, names in ipairs({KEYS, ARGV}) do for _, key in ipairs(names) do \
                     times[#times + 1] = tonumber(redis.call('GET', key) or 0) \
                     redis.call('SET', key, string.format('%.0f', times[1])) end end return times";
/// Gives whether the keys of a pair exist, with a call for another key in between. Extends them if asked to.
const PROBE: &str = "local a = redis.call('EXISTS', ARGV[1]) redis.call('GET', ARGV[3]) \
                     local b = redis.call('EXISTS', ARGV[2]) \
                     if ARGV[4] then \
                     local at = redis.call('PEXPIRETIME', ARGV[1]) + ARGV[4] \
                     if a + b == 2 then redis.call('PEXPIREAT', ARGV[1], at) redis.call('PEXPIREAT', ARGV[2], at) end \
                     end return {a, b}";

/// When something happens, as the driver sees it.
#[derive(Clone, Copy, Debug)]
pub struct Moment {
    /// Its own clock.
    pub now: Mono,
    /// Changes whenever a node's clock may have been set or stopped, or a key may have got another primary.
    pub disturbances: u64,
}

/// Counts of answered operations. A run in which one is 0 has not tested time.
#[derive(Clone, Copy, Debug, Default)]
pub struct TimeFigures {
    /// Scripts that have compared `TIME` with stored ones.
    pub stamps: u64,
    /// Keys of pairs that were found.
    pub hits: u64,
    /// Those that had expired.
    pub misses: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Action {
    Stamp,
    Create,
    /// Reads the first key of a pair.
    Get,
    Probe,
}

struct Pending {
    action: Action,
    pair: usize,
    begun: Moment,
}

/// Two keys of one slot with one expiry time. They are written once.
struct Pair {
    ttl_ms: u64,
    sent: Moment,
    acknowledged_at: Option<Mono>,
    /// When a reply first showed each key as expired.
    missed_at: [Option<Mono>; 2],
    /// A node has evicted one of the keys.
    is_evicted: bool,
    operations: u64,
    misses: u64,
}

/// The operations and the checker.
pub struct Timed {
    random: Random,
    pairs: Vec<Pair>,
    /// By the number of the client.
    pending: BTreeMap<usize, Pending>,
    /// What has been answered.
    pub figures: TimeFigures,
}

impl Timed {
    /// A workload that has not begun.
    pub fn new(seed: u64) -> Timed {
        Timed {
            random: Random::seeded(seed),
            pairs: Vec::new(),
            pending: BTreeMap::new(),
            figures: TimeFigures::default(),
        }
    }

    /// Begins an operation for a client that has none in flight; returns the command to send.
    pub fn begin(&mut self, client: Client, begun: Moment) -> CommandLine {
        let is_spent = |it: &Pair| it.operations >= PAIR_OPERATIONS_MAX || it.misses >= PAIR_MISSES_MAX;
        let action = match self.random.below(3) {
            0 => Action::Stamp,
            _ if self.pairs.last().is_none_or(is_spent) => Action::Create,
            1 => Action::Get,
            _ => Action::Probe,
        };
        if action == Action::Create {
            let ttl_ms = TTL_MS_MIN + self.random.below(TTL_MS_MAX - TTL_MS_MIN);
            self.pairs.push(Pair {
                ttl_ms,
                sent: begun,
                acknowledged_at: None,
                missed_at: [None; 2],
                is_evicted: false,
                operations: 0,
                misses: 0,
            });
        }
        let pair = self.pairs.len().saturating_sub(1);
        self.pairs.last_mut().into_iter().for_each(|it| it.operations += 1);
        self.pending.insert(client.number, Pending { action, pair, begun });
        self.command(action, pair)
    }

    fn command(&mut self, action: Action, pair: usize) -> CommandLine {
        let [a, b] = ["a", "b"].map(|name| format!("{{pair{pair}}}{name}"));
        let first = self.random.below(CLOCK_KEYS);
        let second = (first + 1 + self.random.below(CLOCK_KEYS - 1)) % CLOCK_KEYS;
        let script =
            |text: &str, rest: String| [vec!["EVAL".to_owned(), text.to_owned()], line(&rest)].concat();
        match action {
            Action::Stamp if self.random.chance(0.3) => script(STAMP, format!("1 clock{first}")),
            // With none, one or both of its keys declared.
            Action::Stamp => script(STAMP, format!("{} clock{first} clock{second}", self.random.below(3))),
            // The third key gives the command several primaries.
            Action::Create => {
                line(&format!("MSETEX 3 {a} 1 {b} 1 other{pair} 1 PX {}", self.pairs[pair].ttl_ms))
            }
            Action::Get => line(&format!("GET {a}")),
            Action::Probe if self.random.chance(0.5) => script(PROBE, format!("0 {a} {b} clock{first}")),
            Action::Probe => {
                script(PROBE, format!("0 {a} {b} clock{first} {}", 1 + self.random.below(TTL_MS_MIN)))
            }
        }
    }

    /// Whether the client has an operation of this workload in flight.
    pub fn awaits(&self, client: usize) -> bool {
        self.pending.contains_key(&client)
    }

    /// A node has evicted this key, which may be one of a pair.
    pub fn note_eviction(&mut self, key: &str) {
        let number = key.strip_prefix("{pair").and_then(|rest| rest.split_once('}')?.0.parse::<usize>().ok());
        if let Some(pair) = number.and_then(|number| self.pairs.get_mut(number)) {
            pair.is_evicted = true;
        }
    }

    /// The client's connection broke or timed out.
    pub fn abandon(&mut self, client: usize) {
        self.pending.remove(&client);
    }

    /// Checks the reply to a client's operation.
    ///
    /// # Panics
    /// If the client has none in flight.
    pub fn receive(&mut self, client: usize, reply: &Value, ended: Moment) -> Result<(), Violation> {
        let pending = self.pending.remove(&client).expect("replies follow a request");
        let numbers: Option<Vec<i64>> = match reply {
            _ if request::cluster_error(reply).is_some() => return Ok(()),
            Value::Array(parts) => parts.iter().map(Value::as_integer).collect(),
            Value::Integer(number) => Some(vec![*number]),
            Value::Error(_) => None,
            other => Some(vec![i64::from(matches!(other, Value::Bulk(_)))]),
        };
        let checked = match (pending.action, numbers.as_deref()) {
            (Action::Stamp, Some([time, stored @ ..])) => {
                self.figures.stamps += 1;
                if stored.iter().all(|it| it < time) { Ok(()) } else { Err(Anomaly::EarlyTime) }
            }
            (Action::Create, Some([1])) => {
                self.pairs[pending.pair].acknowledged_at = Some(ended.now);
                Ok(())
            }
            (Action::Get, Some(found @ [_])) | (Action::Probe, Some(found @ [_, _])) => {
                found.iter().for_each(|it| {
                    *(if *it == 1 { &mut self.figures.hits } else { &mut self.figures.misses }) += 1;
                });
                self.pairs[pending.pair].check(found, pending.begun, ended)
            }
            _ => Err(Anomaly::UnexpectedReply),
        };
        checked.map_err(|anomaly| {
            let Pending { action, pair, begun } = pending;
            let [from, to] = [begun, ended].map(|it| it.now.as_micros());
            let witness =
                format!("client {client}, {from} to {to} us: {action:?} (pair{pair}) -> {}", show(reply));
            Violation { anomaly, witness }
        })
    }
}

impl Pair {
    /// Checks an operation that has found each key (1) or not (0).
    fn check(&mut self, found: &[i64], begun: Moment, ended: Moment) -> Result<(), Anomaly> {
        let is_undisturbed = ended.disturbances == self.sent.disturbances && !self.is_evicted;
        if is_undisturbed && found.iter().any(|it| *it != found[0]) {
            return Err(Anomaly::ExpiredInScript);
        }
        if self.acknowledged_at.is_none_or(|at| at >= begun.now) {
            // It may come before the keys were written.
            return Ok(());
        }
        let least_ms = (self.ttl_ms * (100 - FAST_PERCENT) / 100).saturating_sub(ROUNDING_MS);
        for (found, missed_at) in found.iter().zip(&mut self.missed_at) {
            match found {
                1 if missed_at.is_some_and(|at| at < begun.now) => return Err(Anomaly::Revived),
                1 => {}
                _ if is_undisturbed && ended.now.since(self.sent.now) < Duration::from_millis(least_ms) => {
                    return Err(Anomaly::ExpiredEarly);
                }
                _ => *missed_at = missed_at.or(Some(ended.now)),
            }
        }
        self.misses += u64::from(found[0] == 0);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64, disturbances: u64) -> Moment {
        Moment { now: Mono(ms * 1_000_000), disturbances }
    }

    #[test]
    fn every_rule_of_expiry_has_its_case() {
        let mut pair = Pair {
            is_evicted: false,
            ttl_ms: 50,
            sent: at(0, 0),
            acknowledged_at: Some(at(2, 0).now),
            missed_at: [None; 2],
            operations: 0,
            misses: 0,
        };
        assert_eq!(pair.check(&[0], at(1, 0), at(3, 0)), Ok(()));
        assert_eq!(pair.check(&[1, 0], at(3, 0), at(60, 0)), Err(Anomaly::ExpiredInScript));
        assert_eq!(pair.check(&[0], at(3, 0), at(30, 0)), Err(Anomaly::ExpiredEarly));
        assert_eq!(pair.check(&[0], at(3, 0), at(30, 1)), Ok(()));
        assert_eq!(pair.check(&[1, 1], at(29, 1), at(40, 1)), Ok(()));
        assert_eq!(pair.check(&[1, 1], at(31, 1), at(40, 1)), Err(Anomaly::Revived));
    }

    #[test]
    fn a_time_must_follow_all_that_it_replaces() {
        for (times, anomaly) in [([9, 0, 8], None), ([9, 3, 9], Some(Anomaly::EarlyTime))] {
            let mut timed = Timed::new(1);
            timed.pending.insert(0, Pending { action: Action::Stamp, pair: 0, begun: at(0, 0) });
            let checked = timed.receive(0, &Value::Array(times.map(Value::Integer).to_vec()), at(1, 0));
            assert_eq!(checked.err().map(|it| it.anomaly), anomaly);
        }
    }
}
