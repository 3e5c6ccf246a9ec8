//! The multi-key workloads of the crate `workload` on real connections.
//!
//! Clients work through every round. Once the cluster has healed they pause for an audit: no node may keep a
//! lock or a prepared transaction, and each key group is read, checked and dropped, which bounds memory.

use harness::Result;
use harness::cluster::NodeAddress;
use harness::report::Report;
use harness::resp_client::{Reply, RespClient, encode};
use protocol::Value;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, MutexGuard, RwLock};
use std::thread::sleep;
use std::time::{Duration, Instant};
use stdx::{Mono, Random};
use workload::{Anomaly, Client, CommandLine, Figures, KeyGroup, Violation, Workload, Workloads};

/// Those beyond [`WORKLOADS`] run the cache-aside workload.
pub(super) const CLIENTS: usize = WORKLOADS.len() + 3;
/// The workload of each client.
const WORKLOADS: [Workload; 12] = {
    use Workload::{Append, Bank, Generic};
    [Append, Append, Append, Append, Bank, Bank, Bank, Generic, Generic, Generic, Generic, Generic]
};
/// Share of key groups whose keys have one hash tag.
const ONE_SLOT_SHARE: f64 = 0.1;
const TIMEOUT: Duration = Duration::from_secs(4);
const PACE: Duration = Duration::from_micros(500);
const RETRY_PAUSE: Duration = Duration::from_millis(10);
/// Share of operations before which a client connects to another node.
const RECONNECTS: f64 = 0.002;
/// How long a node may hold a lock once the cluster has healed and the clients have stopped.
const LOCKS_END_WITHIN: Duration = Duration::from_secs(5);
/// How long a healthy cluster may go without a single success.
const STALL_MAX: Duration = Duration::from_secs(10);
/// Witnesses that are kept of each kind of violation.
const WITNESSES_MAX: usize = 100;

/// The workloads on one cluster.
pub(super) struct MultiKey {
    start: Instant,
    workloads: Mutex<Workloads>,
    /// A client holds it shared during an operation, and an audit exclusively.
    running: RwLock<()>,
    /// How many of each kind, and the first witnesses.
    findings: Mutex<BTreeMap<Anomaly, (u64, Vec<String>)>>,
}

impl MultiKey {
    pub(super) fn new(seed: u64, options: &workload::Options) -> MultiKey {
        MultiKey {
            start: Instant::now(),
            workloads: Mutex::new(Workloads::new(seed, ONE_SLOT_SHARE, options.has("prefix-rules"))),
            running: RwLock::default(),
            findings: Mutex::default(),
        }
    }

    /// Creates the store and the functions that the workloads use.
    pub(super) fn prepare(node: &NodeAddress) -> Result<()> {
        let mut connection = RespClient::connect(node.resp, TIMEOUT)?;
        match connection.command(&workload::create_store())? {
            Reply::Simple(_) => {}
            other => return Err(format!("STORE CREATE was answered {other:?}").into()),
        }
        match connection.command(&workload::load_library())? {
            Reply::Bulk(_) => Ok(()),
            other => Err(format!("FUNCTION LOAD was answered {other:?}").into()),
        }
    }

    /// One of [`CLIENTS`]: sends operations through random nodes until told to stop.
    pub(super) fn work_until(
        &self,
        number: usize,
        nodes: &[NodeAddress],
        stop: &AtomicBool,
        mut random: Random,
    ) {
        while !stop.load(Relaxed) {
            let client = Client { number, node: 1 + random.below(nodes.len() as u64) as usize };
            // A node that is down takes no connection; then nothing was sent, and the client tries another.
            if let Ok(mut connection) = RespClient::connect(nodes[client.node - 1].resp, TIMEOUT) {
                while !stop.load(Relaxed) && !random.chance(RECONNECTS) {
                    let running = self.running.read().expect("no audit panics");
                    let request = match WORKLOADS.get(number) {
                        Some(workload) => lock(&self.workloads).begin(client, *workload, self.now()),
                        None => lock(&self.workloads).begin_cache_aside(client, self.now()),
                    };
                    if !self.finish(number, &mut connection, request) {
                        break;
                    }
                    drop(running);
                    sleep(PACE);
                }
            }
            sleep(RETRY_PAUSE);
        }
    }

    /// Waits until `wanted` operations on several keys have been acknowledged.
    pub(super) fn await_operations(&self, wanted: u64) -> Result<()> {
        let (mut done, mut progress_at) = (0, Instant::now());
        while done < wanted {
            let now_done = lock(&self.workloads).figures().multi_key;
            if now_done > done {
                (done, progress_at) = (now_done, Instant::now());
            } else if progress_at.elapsed() > STALL_MAX {
                return Err(format!("no multi-key operation has succeeded for {STALL_MAX:?}").into());
            }
            sleep(RETRY_PAUSE);
        }
        Ok(())
    }

    /// Pauses the clients, looks for locks, then reads and checks all key groups. Needs a healthy cluster.
    pub(super) fn audit(&self, nodes: &[NodeAddress]) -> Result<()> {
        let stopped = self.running.write().expect("no client panics");
        let deadline = Instant::now() + LOCKS_END_WITHIN;
        for node in nodes {
            await_no_locks(node, deadline).map_err(|error| format!("{}: {error}", node.name))?;
        }
        self.read_all_groups(&nodes[0])?;
        drop(stopped);
        let finished = lock(&self.workloads).take_finished();
        self.check(&finished);
        Ok(())
    }

    /// Checks what no audit has, reports all findings, and writes their witnesses to `directory`.
    pub(super) fn judge(&self, report: &mut Report, title: &str, directory: &Path) -> Result<()> {
        let rest = lock(&self.workloads).take_all(self.now());
        self.check(&rest);
        let (figures, findings) = (self.figures(), lock(&self.findings));
        let Figures { acknowledged, multi_key, refused, in_doubt, .. } = figures;
        report.note(format!(
            "{title}, multi-key workloads: acknowledged {acknowledged}, of them on several keys {multi_key}; \
             refused {refused}, in doubt {in_doubt}"
        ));
        let (mut cycles, mut halves, mut others, mut all_witnesses) = (0, 0, 0, String::new());
        let mut invalidated = 0;
        for (anomaly, (count, witnesses)) in &*findings {
            report.note(format!("{count} times {}", witnesses[0]));
            all_witnesses.extend(witnesses.iter().map(|witness| format!("{witness}\n\n")));
            match anomaly {
                Anomaly::Cycle => cycles += count,
                Anomaly::HalfApplied | Anomaly::WrongTotal => halves += count,
                Anomaly::InvalidatedRead => invalidated += count,
                _ => others += count,
            }
        }
        if !all_witnesses.is_empty() {
            let path = directory.join(format!("nemesis-{}.txt", title.replace(' ', "-")));
            std::fs::create_dir_all(directory)?;
            std::fs::write(&path, all_witnesses)?;
            report.note(format!("more witnesses are in {}", path.display()));
        }
        report.exactly(&format!("dependency cycles, {title}"), cycles, 0);
        report.exactly(&format!("transactions half applied, {title}"), halves, 0);
        report.exactly(&format!("other multi-key violations, {title}"), others, 0);
        report.exactly(&format!("reads older than an answered invalidation, {title}"), invalidated, 0);
        for (name, count) in figures.cache.named() {
            report.at_least(&format!("cache-aside {name}, {title}"), count as f64, 1.0, "");
        }
        Ok(())
    }

    pub(super) fn figures(&self) -> Figures {
        lock(&self.workloads).figures().clone()
    }

    fn read_all_groups(&self, node: &NodeAddress) -> Result<()> {
        let client = Client { number: CLIENTS, node: 1 };
        let mut connection = RespClient::connect(node.resp, TIMEOUT)?;
        let mut progress_at = Instant::now();
        lock(&self.workloads).retire_all();
        loop {
            let due = lock(&self.workloads).final_reads_due();
            let Some(request) = lock(&self.workloads).begin_final_read(client, self.now()) else {
                return Ok(());
            };
            if !self.finish(client.number, &mut connection, request) {
                connection = RespClient::connect(node.resp, TIMEOUT)?;
            }
            if lock(&self.workloads).final_reads_due() < due {
                progress_at = Instant::now();
            } else if progress_at.elapsed() > STALL_MAX {
                return Err(format!("{due} key groups cannot be read after healing").into());
            } else {
                sleep(RETRY_PAUSE);
            }
        }
    }

    /// Takes an operation from its first pipeline to its end; false if the connection broke.
    fn finish(&self, client: usize, connection: &mut RespClient, first: Vec<CommandLine>) -> bool {
        let mut next = Some(first);
        while let Some(pipeline) = next {
            let replies = exchange(connection, &pipeline);
            let now = self.now();
            let Ok(replies) = replies else {
                lock(&self.workloads).abandon(client, now);
                return false;
            };
            next = lock(&self.workloads).receive(client, &replies, now);
        }
        true
    }

    fn check(&self, groups: &[KeyGroup]) {
        let unexpected = lock(&self.workloads).take_unexpected();
        let violations: Vec<Violation> = groups.iter().flat_map(KeyGroup::check).chain(unexpected).collect();
        let mut findings = lock(&self.findings);
        for violation in violations {
            let (count, witnesses) = findings.entry(violation.anomaly).or_default();
            *count += 1;
            if witnesses.len() < WITNESSES_MAX {
                witnesses.push(violation.to_string());
            }
        }
    }

    fn now(&self) -> Mono {
        Mono(self.start.elapsed().as_nanos() as u64)
    }
}

/// Fails with what a node still holds at `deadline`.
fn await_no_locks(node: &NodeAddress, deadline: Instant) -> Result<()> {
    let mut connection = RespClient::connect(node.resp, TIMEOUT)?;
    loop {
        let held = match connection.command(&["INFO", "transactions"])? {
            Reply::Bulk(info) => workload::held_by_transactions(&info),
            other => return Err(format!("INFO was answered {other:?}").into()),
        };
        if held.is_empty() {
            return Ok(());
        }
        if Instant::now() >= deadline {
            return Err(format!("it still has {}", held.join(", ")).into());
        }
        sleep(RETRY_PAUSE);
    }
}

pub(super) fn exchange(connection: &mut RespClient, pipeline: &[CommandLine]) -> io::Result<Vec<Value>> {
    let mut request = Vec::new();
    pipeline.iter().for_each(|command| encode(command, &mut request));
    connection.send(&request)?;
    pipeline.iter().map(|_| connection.receive().map(value)).collect()
}

/// A reply of our own decoder as the checkers take it.
fn value(reply: Reply) -> Value {
    match reply {
        Reply::Simple(text) => Value::Simple(text.into()),
        Reply::Error(text) => Value::Error(text.into()),
        Reply::Integer(number) => Value::Integer(number),
        Reply::Bulk(bytes) => Value::Bulk(bytes),
        Reply::Nil => Value::Null,
        Reply::Array(items) => Value::Array(items.into_iter().map(value).collect()),
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no thread panics while it holds this lock")
}
