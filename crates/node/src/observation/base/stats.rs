//! Counters and histograms.
//!
//! Each worker alone writes its own set, so counting costs an uncontended add; readers sum the sets.
//! `CONFIG RESETSTAT` does not write to them either: it stores a baseline to subtract.

mod command_totals;
mod held_lookups;
mod latency;

use self::command_totals::CommandTotals;
pub(crate) use self::held_lookups::HeldLookups;
use self::latency::Latencies;
pub use self::latency::LatencyTotals;
pub(crate) use self::latency::distribution;
use crate::base::LookupCounts;
use commands::acl::Reason;
use commands::info::CommandStats;
use crossbeam_utils::CachePadded;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// Buckets of a latency histogram: four per power of two nanoseconds, so bounds are within 25%.
pub const BUCKETS: usize = 160;
const STEPS_PER_OCTAVE_LOG2: u32 = 2;

/// Numbers that only count up.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[repr(usize)]
pub enum Counter {
    /// Requests of this node's clients, wherever they ran.
    Commands,
    /// Requests that ran on this node, wherever their clients are.
    Executed,
    /// Connections accepted.
    Connections,
    /// Connections refused at the limit.
    RejectedConnections,
    /// Bytes read from clients.
    InputBytes,
    /// Bytes written to clients.
    OutputBytes,
    /// Bytes read from other nodes.
    LinkInputBytes,
    /// Bytes written to other nodes.
    LinkOutputBytes,
    /// Writes to the sockets of links.
    LinkWrites,
    /// Frames received from other nodes.
    LinkFrames,
    /// Turns of the event loops.
    Turns,
    /// Times that a worker has found mail from other threads.
    WakeUps,
    /// Reads that found their key.
    Hits,
    /// Reads that did not.
    Misses,
    /// Keys removed because they expired.
    Expired,
    /// Keys evicted to free memory.
    Evicted,
    /// Keys moved to another place in memory.
    Defragmented,
    /// Commands forwarded to another node.
    Forwarded,
    /// Commands deferred: no lease, no primary, or a hand-over.
    HeldBack,
    /// Replies answered INDOUBT.
    InDoubt,
    /// Forwarded requests whose answer was lost, and whose outcome was found out.
    DoubtsResolved,
    /// Reads answered from local data without a quorum.
    StaleReads,
    /// Keys read from this node's in-sync replicas.
    ReplicaReads,
    /// Reads forwarded although this node has an in-sync replica of the key.
    ReplicaReadsForwarded,
    /// Reads that this node's replicas have reported to it.
    ReplicaReadsReported,
    /// Waits for a confirmation because replicas answer reads.
    ReplicaReadWaits,
    /// Full syncs of a partition to a peer.
    FullSyncs,
    /// Partitions of which a peer that lagged behind got only the records it lacked.
    BacklogSyncs,
    /// Partition syncs by digest comparison, which send only what differs.
    DifferenceSyncs,
    /// Bytes sent for syncs, excluding live records.
    SyncBytes,
    /// Bytes of keys and values that a peer was found to hold already.
    SyncBytesSpared,
    /// Requests that have run as transactions which this node has coordinated.
    Transactions,
    /// Rounds of messages to participants, excluding those that this node answered at once.
    TransactionRounds,
    /// Commands and steps that have waited for a lock, or steps for a primary.
    TransactionWaits,
    /// Transaction attempts that were rolled back and retried.
    TransactionRetries,
    /// Transactions that participants have ended without their coordinators.
    TransactionRecoveries,
    /// Error replies.
    Errors,
    /// Wrong passwords.
    DeniedAuthentications,
    /// Commands that their users may not run.
    DeniedCommands,
    /// Commands refused because of key permissions.
    DeniedKeys,
    /// Commands with channels that their users may not use.
    DeniedChannels,
    /// Clients closed because of their output buffer.
    OutputLimitCloses,
    /// Clients closed because memory in transit was short.
    EvictedClients,
    /// Partitions that were seen to lose their last in-sync replica.
    LastCopiesLost,
    /// Older replicas that were dropped because their partitions restarted empty.
    OlderCopiesDiscarded,
    /// Read events handled.
    Reads,
    /// Write events handled.
    Writes,
}

const COUNTERS: usize = Counter::Writes as usize + 1;

/// The counters that are kept by database; they are neighbours in [`Counter`].
const BY_DATABASE: [Counter; 4] = [Counter::Hits, Counter::Misses, Counter::Expired, Counter::Evicted];
const _: () = assert!(Counter::Evicted as usize - Counter::Hits as usize + 1 == BY_DATABASE.len());

/// Statistics of one command on one worker.
#[derive(Debug)]
pub struct CommandCounters {
    calls: AtomicU64,
    calls_for_peers: AtomicU64,
    nanos: AtomicU64,
    rejected: AtomicU64,
    failed: AtomicU64,
    /// Those of `calls` that turned out to be refusals. They are subtracted for INFO, so that
    /// no counter ever falls.
    refused: AtomicU64,
    buckets: OnceLock<Box<[AtomicU64; BUCKETS]>>,
}

impl CommandCounters {
    fn bucket(&self, nanos: u64) -> &AtomicU64 {
        let buckets = self.buckets.get_or_init(|| Box::new(std::array::from_fn(|_| AtomicU64::new(0))));
        &buckets[bucket_of(nanos)]
    }
}

/// All numbers of one worker.
#[derive(Debug)]
pub struct Stats {
    counters: [AtomicU64; COUNTERS],
    databases: [[AtomicU64; BY_DATABASE.len()]; stdx::limits::DATABASES_MAX as usize],
    commands: Vec<CommandCounters>,
    pub(crate) latencies: Latencies,
    errors: Mutex<BTreeMap<String, u64>>,
}

impl Default for Stats {
    fn default() -> Stats {
        let command = || CommandCounters {
            calls: AtomicU64::new(0),
            calls_for_peers: AtomicU64::new(0),
            nanos: AtomicU64::new(0),
            rejected: AtomicU64::new(0),
            failed: AtomicU64::new(0),
            refused: AtomicU64::new(0),
            buckets: OnceLock::new(),
        };
        Stats {
            counters: std::array::from_fn(|_| AtomicU64::new(0)),
            databases: std::array::from_fn(|_| Default::default()),
            commands: (0..commands::table::count()).map(|_| command()).collect(),
            errors: Mutex::new(BTreeMap::new()),
            latencies: Latencies::default(),
        }
    }
}

impl Stats {
    /// Adds to a counter.
    #[inline]
    pub fn add(&self, counter: Counter, by: u64) {
        add(&self.counters[counter as usize], by);
    }

    /// Bytes exchanged with clients and other nodes since the start.
    #[inline]
    pub(crate) fn traffic_bytes(&self) -> u64 {
        let of = |counter: Counter| self.counters[counter as usize].load(Relaxed);
        of(Counter::InputBytes)
            + of(Counter::OutputBytes)
            + of(Counter::LinkInputBytes)
            + of(Counter::LinkOutputBytes)
    }

    /// Adds to a counter that is kept by database: hits, misses, expired or evicted keys.
    #[inline]
    pub(crate) fn add_in(&self, db: u8, counter: Counter, by: u64) {
        add(self.cell_in(db, counter), by);
    }

    /// Counts the hits and misses of reads.
    #[inline]
    pub(crate) fn looked_up(&self, db: u8, LookupCounts { hits, misses }: LookupCounts) {
        if hits > 0 {
            self.add_in(db, Counter::Hits, hits);
        }
        if misses > 0 {
            self.add_in(db, Counter::Misses, misses);
        }
    }

    #[inline]
    fn cell_in(&self, db: u8, counter: Counter) -> &AtomicU64 {
        &self.databases[usize::from(db)][counter as usize - Counter::Hits as usize]
    }

    fn sum(&self, counter: usize) -> u64 {
        let column = BY_DATABASE.iter().position(|it| *it as usize == counter);
        let in_databases = column.map_or(0, |at| self.databases.iter().map(|it| it[at].load(Relaxed)).sum());
        self.counters[counter].load(Relaxed) + in_databases
    }

    /// The counter's value.
    pub fn get(&self, counter: Counter) -> u64 {
        self.sum(counter as usize)
    }

    /// Records `calls` runs of a command, of `nanos` each, of which `failed` answered with an error.
    #[inline]
    pub fn ran(&self, command: usize, calls: u64, nanos: u64, failed: u64) {
        let cell = &self.commands[command];
        add(&cell.calls, calls);
        add(&cell.nanos, nanos * calls);
        add(&cell.failed, failed);
        add(cell.bucket(nanos), calls);
    }

    /// Counts a call whose reply comes later.
    pub(crate) fn began(&self, command: usize) {
        add(&self.commands[command].calls, 1);
    }

    /// Records how long such a call ran on all nodes, and on this one.
    pub(crate) fn ended(&self, command: usize, nanos: u64, local_nanos: u64) {
        let cell = &self.commands[command];
        add(&cell.nanos, local_nanos);
        add(cell.bucket(nanos), 1);
    }

    /// Notes that a call, which is counted apart, has answered with an error.
    pub(crate) fn failed(&self, command: usize) {
        add(&self.commands[command].failed, 1);
    }

    /// Turns a call into a rejected one.
    pub(crate) fn refused(&self, command: usize) {
        add(&self.commands[command].refused, 1);
    }

    /// Notes `calls` for clients of another node, which counts them and their failures. They took `nanos` in all.
    #[inline]
    pub(crate) fn ran_for_peer(&self, command: usize, calls: u64, nanos: u64) {
        let cell = &self.commands[command];
        add(&cell.calls_for_peers, calls);
        add(&cell.nanos, nanos);
        self.add(Counter::Executed, calls);
    }

    /// Notes a command that ran outside the workers, where several threads count in one set.
    pub fn ran_outside(&self, command: usize, nanos: u64, db: u8, hit: bool) {
        let cell = &self.commands[command];
        cell.calls.fetch_add(1, Relaxed);
        cell.nanos.fetch_add(nanos, Relaxed);
        cell.bucket(nanos).fetch_add(1, Relaxed);
        self.counters[Counter::Commands as usize].fetch_add(1, Relaxed);
        self.counters[Counter::Executed as usize].fetch_add(1, Relaxed);
        self.latencies.count_shared(nanos);
        let lookup = if hit { Counter::Hits } else { Counter::Misses };
        self.cell_in(db, lookup).fetch_add(1, Relaxed);
    }

    /// Notes an ACL denial outside the workers, where several threads count in one set.
    pub(crate) fn denied_outside(&self, command: usize, reason: Reason) {
        self.commands[command].rejected.fetch_add(1, Relaxed);
        self.counters[denied(reason) as usize].fetch_add(1, Relaxed);
        self.counters[Counter::Errors as usize].fetch_add(1, Relaxed);
        *self.errors.lock().entry("NOPERM".to_owned()).or_insert(0) += 1;
    }

    /// Notes that a command was refused before it ran.
    pub fn rejected(&self, command: usize) {
        self.rejected_times(command, 1);
    }

    /// Like [`Stats::rejected`], for several calls.
    pub fn rejected_times(&self, command: usize, count: u64) {
        let cell = &self.commands[command];
        cell.rejected.store(cell.rejected.load(Relaxed) + count, Relaxed);
    }

    /// Notes an error reply by its prefix.
    #[cold]
    pub fn error(&self, reply: &[u8]) {
        self.error_times(reply, 1);
    }

    /// Like [`Stats::error`], for several equal replies.
    pub fn error_times(&self, reply: &[u8], count: u64) {
        self.add(Counter::Errors, count);
        let prefix = reply.split(|&b| b == b' ' || b == b'\r').next().unwrap_or_default();
        let prefix = String::from_utf8_lossy(prefix.get(..ERROR_PREFIX_MAX).unwrap_or(prefix)).into_owned();
        let mut errors = self.errors.lock();
        if errors.len() < ERROR_PREFIXES_MAX || errors.contains_key(&prefix) {
            *errors.entry(prefix).or_insert(0) += count;
        }
    }
}

/// No other thread writes to a worker's set, so a plain load and store loses nothing.
#[inline(always)]
fn add(cell: &AtomicU64, by: u64) {
    cell.store(cell.load(Relaxed).wrapping_add(by), Relaxed);
}

const ERROR_PREFIX_MAX: usize = 32;
const ERROR_PREFIXES_MAX: usize = 128;

/// The sets of all workers, and the baseline of the last reset.
#[derive(Debug, Default)]
pub struct AllStats {
    sets: Vec<CachePadded<Stats>>,
    baseline: Mutex<Option<Baseline>>,
    database_baselines: Mutex<BTreeMap<u8, [u64; BY_DATABASE.len()]>>,
}

#[derive(Debug, Default)]
struct Baseline {
    counters: Vec<u64>,
    commands: Vec<CommandTotals>,
    latencies: LatencyTotals,
    errors: BTreeMap<String, u64>,
}

impl AllStats {
    /// One set per worker and one for the control plane.
    pub fn new(workers: usize) -> AllStats {
        AllStats { sets: (0..=workers).map(|_| CachePadded::default()).collect(), ..AllStats::default() }
    }

    /// The set of one worker; the number after the last worker's is the control plane's.
    pub fn of(&self, worker: usize) -> &Stats {
        &self.sets[worker]
    }

    /// A counter over all workers since the last reset.
    pub fn total(&self, counter: Counter) -> u64 {
        // Read under the lock, the sum cannot be less than the baseline.
        let baseline = self.baseline.lock();
        self.raw(counter as usize) - baseline.as_ref().map_or(0, |base| base.counters[counter as usize])
    }

    /// Starts counting from zero.
    pub fn reset(&self) {
        let baseline = Baseline {
            counters: (0..COUNTERS).map(|counter| self.raw(counter)).collect(),
            commands: (0..commands::table::count()).map(|index| self.raw_command(index)).collect(),
            errors: self.raw_errors(),
            latencies: self.latencies_since_start(),
        };
        *self.baseline.lock() = Some(baseline);
        (0..=u8::MAX).for_each(|db| self.reset_database(db));
    }

    /// Starts counting from zero in one database; the node's totals stay.
    pub(crate) fn reset_database(&self, db: u8) {
        self.database_baselines.lock().insert(db, self.raw_database(db));
    }

    /// Hits, misses, expired and evicted keys of a database since its last reset.
    pub(crate) fn of_database(&self, db: u8) -> [u64; BY_DATABASE.len()] {
        let baselines = self.database_baselines.lock();
        let now = self.raw_database(db);
        let base = baselines.get(&db).copied().unwrap_or_default();
        std::array::from_fn(|at| now[at] - base[at])
    }

    fn raw_database(&self, db: u8) -> [u64; BY_DATABASE.len()] {
        BY_DATABASE.map(|counter| self.sets.iter().map(|set| set.cell_in(db, counter).load(Relaxed)).sum())
    }

    /// Error replies by prefix since the last reset.
    pub fn errors(&self) -> Vec<(String, u64)> {
        let baseline = self.baseline.lock();
        let mut errors = self.raw_errors();
        if let Some(base) = &*baseline {
            for (prefix, count) in &base.errors {
                errors.entry(prefix.clone()).and_modify(|now| *now -= count);
            }
        }
        errors.into_iter().filter(|(_, count)| *count > 0).collect()
    }

    /// Statistics of every command that ran or was refused since the last reset.
    pub fn commands(&self) -> Vec<CommandStats> {
        let baseline = self.baseline.lock();
        let rows = commands::table::all().iter().enumerate();
        rows.filter_map(|(index, row)| {
            let mut totals = self.raw_command(index);
            if let Some(base) = baseline.as_ref().and_then(|base| base.commands.get(index)) {
                totals.subtract(base);
            }
            totals.reject_refused();
            (totals.calls + totals.calls_for_peers + totals.rejected > 0).then(|| totals.describe(row.name))
        })
        .collect()
    }

    /// Bucket counts of one command over all workers since the start, for the metrics endpoint.
    pub fn buckets(&self, command: usize) -> (Vec<u64>, u64, u64) {
        let totals = self.raw_command(command);
        (totals.buckets, totals.calls, totals.nanos)
    }

    /// The latencies of all workers' requests, whatever has been reset.
    pub fn latencies_since_start(&self) -> LatencyTotals {
        LatencyTotals::of(self.sets.iter().map(|set| &set.latencies))
    }

    /// Those since the last reset.
    pub(crate) fn latencies(&self) -> LatencyTotals {
        match &*self.baseline.lock() {
            Some(base) => self.latencies_since_start().since(&base.latencies),
            None => self.latencies_since_start(),
        }
    }

    fn raw(&self, counter: usize) -> u64 {
        self.sets.iter().map(|set| set.sum(counter)).sum()
    }

    fn raw_command(&self, index: usize) -> CommandTotals {
        let mut totals = CommandTotals { buckets: vec![0; BUCKETS], ..CommandTotals::default() };
        for cell in self.sets.iter().map(|set| &set.commands[index]) {
            totals.calls += cell.calls.load(Relaxed);
            totals.calls_for_peers += cell.calls_for_peers.load(Relaxed);
            totals.nanos += cell.nanos.load(Relaxed);
            totals.rejected += cell.rejected.load(Relaxed);
            totals.failed += cell.failed.load(Relaxed);
            totals.refused += cell.refused.load(Relaxed);
            if let Some(buckets) = cell.buckets.get() {
                totals.buckets.iter_mut().zip(buckets.iter()).for_each(|(sum, n)| *sum += n.load(Relaxed));
            }
        }
        totals
    }

    fn raw_errors(&self) -> BTreeMap<String, u64> {
        let mut all = BTreeMap::new();
        for set in &self.sets {
            for (prefix, count) in set.errors.lock().iter() {
                *all.entry(prefix.clone()).or_insert(0) += count;
            }
        }
        all
    }
}

/// The bucket of a duration in nanoseconds.
#[inline]
pub fn bucket_of(nanos: u64) -> usize {
    let steps = 1 << STEPS_PER_OCTAVE_LOG2;
    if nanos < steps {
        return nanos as usize;
    }
    let octave = 63 - nanos.leading_zeros();
    let step = (nanos >> (octave - STEPS_PER_OCTAVE_LOG2)) as usize & (steps as usize - 1);
    (((octave - STEPS_PER_OCTAVE_LOG2 + 1) as usize) * steps as usize + step).min(BUCKETS - 1)
}

/// Upper bound of a bucket in nanoseconds.
pub fn bound_of(bucket: usize) -> u64 {
    let steps = 1usize << STEPS_PER_OCTAVE_LOG2;
    if bucket < steps {
        return bucket as u64 + 1;
    }
    let octave = bucket / steps - 1;
    ((steps + bucket % steps + 1) as u64) << octave
}

/// The bound below which a `share` of the counts lie, in nanoseconds; 0 without counts.
pub fn percentile_ns(buckets: &[u64], share: f64) -> u64 {
    let total: u64 = buckets.iter().sum();
    let wanted = (total as f64 * share).ceil() as u64;
    let mut seen = 0;
    for (bucket, count) in buckets.iter().enumerate() {
        seen += count;
        if seen >= wanted && total > 0 {
            return bound_of(bucket);
        }
    }
    0
}

/// The percentiles that INFO shows.
fn percentiles_us(buckets: &[u64]) -> [f64; 3] {
    [0.5, 0.99, 0.999].map(|share| percentile_ns(buckets, share) as f64 / 1_000.0)
}

/// The counter for an ACL denial.
pub(crate) fn denied(reason: Reason) -> Counter {
    match reason {
        Reason::Auth => Counter::DeniedAuthentications,
        Reason::Command => Counter::DeniedCommands,
        Reason::Database | Reason::Key => Counter::DeniedKeys,
        Reason::Channel => Counter::DeniedChannels,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn buckets_bound_their_values_closely() {
        for nanos in (0..5_000).chain((0..40).map(|shift| 3u64 << shift)) {
            let bucket = bucket_of(nanos);
            if bucket < BUCKETS - 1 {
                assert!(nanos < bound_of(bucket), "{nanos}");
                assert!(bucket == 0 || nanos >= bound_of(bucket - 1), "{nanos} in {bucket}");
            }
        }
    }

    #[test]
    fn totals_add_up_and_reset() {
        let all = AllStats::new(1);
        all.of(0).add(Counter::Commands, 3);
        all.of(1).add(Counter::Commands, 4);
        assert_eq!(all.total(Counter::Commands), 7);
        let get = commands::table::lookup(b"get").expect("GET is in the table").index();
        all.of(0).ran(get, 1, 1_500, 0);
        all.of(0).ran(get, 1, 2_500, 1);
        let stats = all.commands();
        assert_eq!((stats[0].name, stats[0].calls, stats[0].failed_calls, stats[0].usec), ("get", 2, 1, 4));
        assert!(stats[0].percentiles_us[0] >= 1.5 && stats[0].percentiles_us[2] >= 2.5);
        all.of(0).error(b"WRONGTYPE Operation");
        assert_eq!(all.errors(), [("WRONGTYPE".to_owned(), 1)]);
        all.reset();
        assert_eq!((all.total(Counter::Commands), all.commands().len(), all.errors().len()), (0, 0, 0));
    }
}
