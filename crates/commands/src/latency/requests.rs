//! The latency of requests, from arrival to reply, and its part of `LATENCY DOCTOR`.

use std::time::Duration;
use stdx::prefix_rules::PrefixRule;

/// A wait of at least this long is a [`Delay`].
pub const DELAY_MIN: Duration = Duration::from_millis(20);

/// What a request spends time on. The numbers are sent between nodes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Phase {
    /// It runs, on whichever node.
    #[default]
    Execution = 0,
    /// It waits on its client's node: for earlier requests, or for the end of a pause.
    Queue = 1,
    /// It waits for another node, or for its partition to have a primary.
    Node = 2,
    /// It waits for a key that a transaction has locked.
    Lock = 3,
    /// Its reply waits for a replica's acknowledgement.
    Replica = 4,
    /// Its reply waits for the append-only log to be synced.
    Disk = 5,
}

/// Nanoseconds, indexed by [`Phase`].
pub type PhaseNanos = [u64; Phase::ALL.len()];

impl Phase {
    /// In the order of their numbers.
    pub const ALL: [Phase; 6] =
        [Phase::Execution, Phase::Queue, Phase::Node, Phase::Lock, Phase::Replica, Phase::Disk];

    /// Its name in INFO, the slow log and metrics.
    pub fn name(self) -> &'static str {
        match self {
            Phase::Execution => "execution",
            Phase::Queue => "queue",
            Phase::Node => "node",
            Phase::Lock => "lock",
            Phase::Replica => "replica",
            Phase::Disk => "disk",
        }
    }
}

/// Where the time of a slow log entry went.
#[derive(Clone, Debug, Default)]
pub struct Breakdown {
    /// The time in each phase.
    pub nanos: PhaseNanos,
    /// The name of the node that took the longest part; empty if that is unknown.
    pub node: String,
    /// How many pipelined commands were timed together.
    pub commands: u64,
}

/// A histogram of durations.
#[derive(Clone, Debug, Default)]
pub struct Distribution {
    /// How many there were.
    pub count: u64,
    /// Their sum.
    pub nanos: u64,
    /// 50th, 99th and 99.9th percentile in microseconds.
    pub percentiles_us: [f64; 3],
    /// (upper bound in nanoseconds, count), ascending, without empty buckets.
    pub buckets: Vec<(u64, u64)>,
}

/// The requests that one node has delayed in one phase.
#[derive(Clone, Debug)]
pub struct Delay {
    /// The node's name; empty if that is unknown.
    pub node: String,
    /// What the requests waited for.
    pub phase: Phase,
    /// How often and how long.
    pub spikes: Spikes,
}

impl Delay {
    /// Its line in `LATENCY DOCTOR`, with what to do.
    pub fn describe(&self) -> String {
        const HOST: &str = "Run LATENCY DOCTOR there, and check its CPU, swap and network.";
        let Delay { node, phase, spikes } = self;
        let (what, advice) = match phase {
            Phase::Node if node.is_empty() => ("waited for other nodes", "Check the log for a failover."),
            Phase::Execution => ("ran long on ", "Look for commands on large values in the slow log."),
            Phase::Queue => ("queued on ", "Check its CPU and slow log."),
            Phase::Node => ("waited for ", HOST),
            Phase::Lock => ("waited for locked keys on ", "Look for long scripts and transactions."),
            Phase::Replica => ("waited for the replica on ", HOST),
            Phase::Disk => ("waited for the disk of ", "Check that disk, or use appendfsync everysec."),
        };
        format!("{} {what}{node} ({}). {advice}", counted(spikes.count, "request"), summarize(spikes))
    }
}

/// A summary of long waits.
#[derive(Clone, Copy, Debug, Default)]
pub struct Spikes {
    /// How many there were.
    pub count: u64,
    /// Their sum.
    pub total: Duration,
    /// The longest.
    pub worst: Duration,
    /// The time since the last.
    pub age: Duration,
}

/// The rounds between nodes that scripts and `MULTI`s have taken for lack of a prefix rule.
#[derive(Clone, Debug)]
pub struct PrefixCost {
    /// The rule that would keep their keys together.
    pub rule: PrefixRule,
    /// Estimated from samples.
    pub rounds: u64,
}

impl PrefixCost {
    /// The command that sets the rule, as `redis-cli` takes it.
    pub fn command(&self) -> String {
        format!("PLACEMENT SET \"{}\" {}", self.rule.prefix.as_bytes().escape_ascii(), self.rule.parts)
    }
}

/// `# Requests` of INFO.
#[derive(Clone, Debug, Default)]
pub struct RequestsInfo {
    /// Requests that ran on this node, wherever their clients are connected.
    pub executed: u64,
    /// The latency of the requests of this node's clients.
    pub latency: Distribution,
    /// How their time divides.
    pub phase_nanos: PhaseNanos,
    /// The round trips to each other node, by name.
    pub round_trips: Vec<(String, Distribution)>,
    /// The greatest total first.
    pub delays: Vec<Delay>,
    /// The most rounds first.
    pub prefixes: Vec<PrefixCost>,
    /// The times that a worker of this node served nothing.
    pub stalls: Spikes,
}

/// The doctor's report on delays; empty on a single node that had none.
pub(super) fn report(requests: &RequestsInfo) -> String {
    let mut text = String::new();
    if !requests.delays.is_empty() {
        text += &format!(
            "Requests of this node's clients were delayed by {}ms or more:\n\n",
            DELAY_MIN.as_millis()
        );
        for (number, delay) in (1..).zip(&requests.delays) {
            text += &format!("{number}. {}\n", delay.describe());
        }
        text.push('\n');
    } else if !requests.round_trips.is_empty() {
        text += &format!(
            "No request waited {}ms or more for a node, a lock or a disk.\n\n",
            DELAY_MIN.as_millis()
        );
    }
    if let Some(cost) = requests.prefixes.first() {
        text += &format!(
            "Scripts and MULTIs on keys that begin with \"{}\" took about {} between nodes, the most of any prefix. \
             To keep the keys that they use together on one node, run this while no key has the prefix:\n\n{}\n\n",
            cost.rule.prefix.as_bytes().escape_ascii(),
            counted(cost.rounds, "round"),
            cost.command()
        );
    }
    if requests.stalls.count > 0 {
        text += &format!(
            "This node stalled {} ({}). It ran a long command, or its process was paused or short of CPU.\n\n",
            counted(requests.stalls.count, "time"),
            summarize(&requests.stalls)
        );
    }
    if !text.is_empty() {
        let [p50, p99, _] = requests.latency.percentiles_us.map(|micros| micros / 1_000.0);
        text += &format!("All requests, with their time in the queue: p50 {p50:.2}ms, p99 {p99:.2}ms.\n");
        for (node, round_trips) in &requests.round_trips {
            let [p50, p99, _] = round_trips.percentiles_us.map(|micros| micros / 1_000.0);
            text += &format!("Round trip to {node}: p50 {p50:.2}ms, p99 {p99:.2}ms.\n");
        }
        text += "SLOWLOG GET 10 WITHPHASES shows single requests. LATENCY RESET clears this report.\n";
    }
    text
}

fn summarize(spikes: &Spikes) -> String {
    format!(
        "average {}ms, worst {}ms, last {} sec ago",
        spikes.total.as_millis() / u128::from(spikes.count.max(1)),
        spikes.worst.as_millis(),
        spikes.age.as_secs()
    )
}

fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}
