//! Clients that contend for the same keys, and a linearizability check of their histories.
//!
//! Registers have one writer each, which makes every reply easy to check. Here several clients, each through
//! its own node, concurrently read and change the same keys, with commands that return the previous state. A
//! key is used until it has as many operations as the search can handle, and is then replaced. The client
//! that completes its last operation reads it once more and checks its history.

use super::lock;
use harness::cluster::NodeAddress;
use harness::resp_client::{Outcome, Reply, RespClient, outcome_of};
use history::linear::{self, STEPS_MAX, Verdict};
use history::{Action, End, OPERATIONS_PER_KEY_MAX, Operation, Seen};
use std::sync::Mutex;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::thread::sleep;
use std::time::{Duration, Instant};
use stdx::{Mono, Random};

/// Keys that are contended for at one time.
const KEYS: usize = 4;
/// Operations per key with an unknown outcome: each may take effect anywhere in the order, or never.
const DOUBTS_MAX: usize = 5;
/// So far apart that increments in between never make two values alike.
const VALUES_APART: u64 = 1_000;
const TIMEOUT: Duration = Duration::from_secs(4);
const RETRY_PAUSE: Duration = Duration::from_millis(2);
const SAMPLES_MAX: usize = 3;

/// One key and what has been done to it.
#[derive(Default)]
struct Contest {
    key: String,
    operations: Vec<Operation>,
    /// Operations that have not ended.
    open: usize,
    doubts: usize,
}

impl Contest {
    fn is_over(&self) -> bool {
        self.operations.len() >= OPERATIONS_PER_KEY_MAX || self.doubts >= DOUBTS_MAX
    }
}

/// All contests and their results.
pub(crate) struct Contenders {
    prefix: String,
    start: Instant,
    /// Contests that are open or await replies; the first [`KEYS`] unfinished ones take new operations.
    contests: Mutex<Vec<Contest>>,
    keys_made: AtomicU64,
    values_made: AtomicU64,
    /// Keys whose history was decided.
    pub(crate) histories: AtomicU64,
    /// Operations in them.
    pub(crate) operations: AtomicU64,
    /// Histories that no order explains.
    pub(crate) violations: AtomicU64,
    /// Histories for which the search was given up.
    pub(crate) undecided: AtomicU64,
    samples: Mutex<Vec<String>>,
}

impl Contenders {
    /// Starts with no contests; keys will begin with `prefix`.
    pub(crate) fn new(prefix: &str) -> Contenders {
        Contenders {
            prefix: prefix.to_owned(),
            start: Instant::now(),
            contests: Mutex::default(),
            keys_made: AtomicU64::new(0),
            values_made: AtomicU64::new(0),
            histories: AtomicU64::new(0),
            operations: AtomicU64::new(0),
            violations: AtomicU64::new(0),
            undecided: AtomicU64::new(0),
            samples: Mutex::default(),
        }
    }

    /// The first few histories that no order explains.
    pub(crate) fn samples(&self) -> Vec<String> {
        lock(&self.samples).clone()
    }

    /// One contender: works on random keys of those that are open through one node until told to stop.
    pub(crate) fn contend_until(
        &self,
        session: usize,
        node: &NodeAddress,
        stop: &AtomicBool,
        pace: Duration,
        mut random: Random,
    ) {
        let mut client = None;
        while !stop.load(Relaxed) {
            let value = self.values_made.fetch_add(VALUES_APART, Relaxed) as i64;
            let action = Action::any(&mut random, value);
            let (key, entry) = self.begin(session, action, &mut random);
            let end = self.ask(&mut client, node, action, &key);
            if end == End::Refused {
                sleep(RETRY_PAUSE);
            }
            if let Some(over) = self.end(&key, entry, end) {
                self.decide(over, session, node, &mut client);
            }
            sleep(pace);
        }
    }

    /// Checks the remaining histories once all clients have stopped.
    pub(crate) fn decide_all(&self, node: &NodeAddress) {
        let left = std::mem::take(&mut *lock(&self.contests));
        let mut client = None;
        left.into_iter().for_each(|contest| self.decide(contest, 0, node, &mut client));
    }

    fn begin(&self, session: usize, action: Action, random: &mut Random) -> (String, usize) {
        let mut contests = lock(&self.contests);
        while contests.iter().filter(|contest| !contest.is_over()).count() < KEYS {
            let key = format!("{}:{}", self.prefix, self.keys_made.fetch_add(1, Relaxed));
            contests.push(Contest { key, ..Contest::default() });
        }
        let chosen = random.below(KEYS as u64) as usize;
        let contest =
            contests.iter_mut().filter(|contest| !contest.is_over()).nth(chosen).expect("as many are open");
        let begun = self.now();
        contest.operations.push(Operation { session, action, begun, end: End::Unknown });
        contest.open += 1;
        (contest.key.clone(), contest.operations.len() - 1)
    }

    fn now(&self) -> Mono {
        Mono(self.start.elapsed().as_nanos() as u64)
    }

    /// Records the end of an operation. Returns the contest if that was its last.
    fn end(&self, key: &str, entry: usize, end: End) -> Option<Contest> {
        let mut contests = lock(&self.contests);
        let at = contests.iter().position(|contest| contest.key == key).expect("it waits for this end");
        let contest = &mut contests[at];
        contest.operations[entry].end = end;
        contest.open -= 1;
        contest.doubts += usize::from(end == End::Unknown && contest.operations[entry].action.writes());
        (contest.is_over() && contest.open == 0).then(|| contests.swap_remove(at))
    }

    fn ask(&self, client: &mut Option<RespClient>, node: &NodeAddress, action: Action, key: &str) -> End {
        if client.is_none() {
            *client = RespClient::connect(node.resp, TIMEOUT).ok();
        }
        // Without a connection nothing was sent.
        let Some(connected) = client else { return End::Refused };
        let words = action.words(key);
        let words: Vec<&str> = words.iter().filter_map(|word| std::str::from_utf8(word).ok()).collect();
        let reply = connected.command(&words);
        if reply.is_err() {
            *client = None;
        }
        let seen = reply.as_ref().ok().and_then(seen);
        match (seen, outcome_of(reply)) {
            (Some(seen), _) => End::Answered(self.now(), seen),
            (None, Outcome::Refused(_)) => End::Refused,
            (None, _) => End::Unknown,
        }
    }

    /// Reads the key a last time and looks for an order of all that was done to it.
    fn decide(
        &self,
        mut contest: Contest,
        session: usize,
        node: &NodeAddress,
        client: &mut Option<RespClient>,
    ) {
        let begun = self.now();
        let end = self.ask(client, node, Action::Get, &contest.key);
        contest.operations.push(Operation { session, action: Action::Get, begun, end });
        self.histories.fetch_add(1, Relaxed);
        self.operations.fetch_add(contest.operations.len() as u64, Relaxed);
        let counter = match linear::check(&contest.operations, STEPS_MAX) {
            Verdict::Linearizable => return,
            Verdict::Violated => &self.violations,
            Verdict::Undecided => &self.undecided,
        };
        counter.fetch_add(1, Relaxed);
        let mut samples = lock(&self.samples);
        if samples.len() < SAMPLES_MAX {
            samples.push(format!("{}:\n{}", contest.key, history::show(&contest.operations)));
        }
    }
}

/// What an answer says; `None` for an error.
fn seen(reply: &Reply) -> Option<Seen> {
    match reply {
        Reply::Simple(_) => Some(Seen::Done),
        Reply::Integer(number) => Some(Seen::Number(*number)),
        Reply::Nil => Some(Seen::Value(None)),
        Reply::Bulk(bytes) => {
            let number = std::str::from_utf8(bytes).ok().and_then(|text| text.parse().ok());
            Some(Seen::Value(Some(number.unwrap_or(i64::MIN))))
        }
        Reply::Error(_) | Reply::Array(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_is_decided_when_the_last_answer_is_there() {
        let contenders = Contenders::new("test");
        let mut random = Random::seeded(1);
        let mut begun = Vec::new();
        let first = loop {
            let (key, entry) = contenders.begin(0, Action::Get, &mut random);
            begun.push((key.clone(), entry));
            if entry + 1 == OPERATIONS_PER_KEY_MAX {
                break key;
            }
        };
        let answer = End::Answered(contenders.now(), Seen::Value(None));
        let of_first = begun.into_iter().filter(|(key, _)| *key == first);
        let over: Vec<Contest> =
            of_first.filter_map(|(key, entry)| contenders.end(&key, entry, answer)).collect();
        assert_eq!(over.len(), 1, "with the last answer and no earlier one");
        assert_eq!(linear::check(&over[0].operations, STEPS_MAX), Verdict::Linearizable);
        assert!(lock(&contenders.contests).iter().all(|contest| contest.key != first));
    }
}
