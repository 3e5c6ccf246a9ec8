//! The documents of the crate `workload` on real connections. They keep the cluster full, and are searched.
//!
//! A client cannot learn of every eviction, so any document that a policy may evict is allowed to be missing. The
//! other workloads' keys are in database 0, which never evicts, so their checkers stay exact.

use super::multi_key::{exchange, lock};
use super::options::may_lose;
use crate::scenarios::sites::run;
use harness::Result;
use harness::cluster::NodeAddress;
use harness::report::Report;
use harness::resp_client::RespClient;
use protocol::Value;
use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::sleep;
use std::time::{Duration, Instant};
use stdx::{Mono, Random};
use workload::{CommandLine, DocumentOptions, Documents, Options, Violation};

/// The database of the documents outside their store. It has no limit but that of the nodes.
const DB: u8 = 4;
/// The longest documents where they have nodes to fill, and elsewhere.
const FILLING_BYTES_MAX: usize = 12_000;
const DOCUMENT_BYTES_MAX: usize = 1_000;
/// Nodes are full long before so many pipelines of writes.
const PIPELINES_MAX: usize = 50_000;
const TIMEOUT: Duration = Duration::from_secs(10);
const PACE: Duration = Duration::from_millis(20);
/// Writes may have taken the room of missing copies. After this time documents are deleted, as an operator would do.
const HEALING_PATIENCE: Duration = Duration::from_secs(30);
/// About a megabyte is deleted after each `OOM`.
const SHELVES_PER_REFUSAL: usize = 20;
const WITNESSES_MAX: usize = 10;
/// The client that works through the faults, and the one that fills and audits.
const WORKER: usize = 0;
const AUDITOR: usize = 1;

/// The documents of one cluster.
pub(super) struct DocumentClients<'a> {
    start: Instant,
    options: &'a Options,
    documents: Mutex<Documents>,
    violations: Mutex<Vec<Violation>>,
    /// Since when the cluster is without faults, but not yet whole.
    pub(super) healing_since: Mutex<Option<Instant>>,
}

impl DocumentClients<'_> {
    pub(super) fn new(seed: u64, options: &Options) -> DocumentClients<'_> {
        let bytes_max = if options.has("maxmemory") { FILLING_BYTES_MAX } else { DOCUMENT_BYTES_MAX };
        let documents =
            Mutex::new(Documents::new(seed, DocumentOptions { db: DB, ..options.documents(bytes_max) }));
        DocumentClients {
            start: Instant::now(),
            options,
            documents,
            violations: Mutex::default(),
            healing_since: Mutex::default(),
        }
    }

    /// Creates the stores and the indexes.
    pub(super) fn prepare(&self, node: &NodeAddress) -> Result<()> {
        let mut lines: Vec<String> =
            lock(&self.documents).preparation().iter().map(|it| it.join(" ")).collect();
        lines.extend(
            self.options.has("maxmemory").then(|| "STORE CREATE checked DB 0 POLICY noeviction".to_owned()),
        );
        if lines.is_empty() { Ok(()) } else { run(node.resp, &lines.join(";")).map(drop) }
    }

    /// Writes until the nodes refuse, or the number of documents stops growing because they evict.
    pub(super) fn fill(&self, node: &NodeAddress) -> Result<()> {
        if !self.options.has("maxmemory") {
            return Ok(());
        }
        let (mut connection, mut count) = (RespClient::connect(node.resp, TIMEOUT)?, 0);
        for _ in 0..PIPELINES_MAX {
            let writes = lock(&self.documents).begin_writes(AUDITOR, self.now());
            self.call(AUDITOR, &mut connection, &writes)?;
            if !is_for_store(&writes)
                && std::mem::replace(&mut count, connection.count(&["DBSIZE"])?) >= count
            {
                return Ok(());
            }
        }
        Err("the nodes do not become full".into())
    }

    /// Sends operations through random nodes until told to stop. Makes room for the other clients when nodes refuse.
    pub(super) fn work_until(&self, nodes: &[NodeAddress], stop: &AtomicBool, mut random: Random) {
        let may_run_out = matches!(self.options.value("maxmemory"), "volatile" | "noeviction");
        let (mut deleted_shelves, mut delete_up_to) = (0, 0);
        while !stop.load(Relaxed) {
            sleep(PACE);
            let node = &nodes[random.below(nodes.len() as u64) as usize];
            let Ok(mut connection) = RespClient::connect(node.resp, TIMEOUT) else { continue };
            let is_stuck = lock(&self.healing_since).is_some_and(|it| it.elapsed() > HEALING_PATIENCE);
            let mut documents = lock(&self.documents);
            let pipeline = if may_run_out
                && (deleted_shelves < delete_up_to || is_stuck)
                && deleted_shelves + 1 < documents.shelves()
            {
                deleted_shelves += 1;
                documents.begin_deletes(WORKER, deleted_shelves - 1, self.now())
            } else {
                documents.begin(WORKER, self.now())
            };
            drop(documents);
            // After a broken connection, the checker takes the operation as in doubt.
            let replies = self.call(WORKER, &mut connection, &pipeline).unwrap_or_default();
            let is_refused = !is_for_store(&pipeline)
                && replies.iter().any(|it| matches!(it, Value::Error(text) if text.starts_with(b"OOM")));
            if is_refused {
                delete_up_to = deleted_shelves + SHELVES_PER_REFUSAL;
            }
        }
    }

    /// Reads and searches all documents of a healthy cluster through two nodes, so that both ways must agree.
    pub(super) fn audit(&self, nodes: &[NodeAddress]) -> Result<()> {
        let shelves = lock(&self.documents).shelves();
        for node in &nodes[..2] {
            let mut connection = RespClient::connect(node.resp, TIMEOUT)?;
            for shelf in 0..shelves {
                let reads = lock(&self.documents).begin_audit(AUDITOR, shelf, self.now());
                for reply in self.call(AUDITOR, &mut connection, &reads)? {
                    if let Value::Error(text) = reply {
                        return Err(format!("a healthy cluster has answered {}", text.escape_ascii()).into());
                    }
                }
            }
        }
        Ok(())
    }

    /// Checks the keys of a backup that was asked for at `begun`.
    pub(super) fn check_backup<'k>(&self, keys: impl Iterator<Item = &'k [u8]>, begun: Mono) {
        let checked = lock(&self.documents).check_backup(keys, begun);
        lock(&self.violations).extend(checked.err());
    }

    pub(super) fn judge(&self, report: &mut Report, title: &str) {
        report.note(format!("{title}: {:?}", lock(&self.documents).figures));
        let violations = lock(&self.violations);
        violations.iter().take(WITNESSES_MAX).for_each(|it| report.note(it.to_string()));
        report.exactly(&format!("documents lost, revived or changed, {title}"), violations.len() as u64, 0);
    }

    pub(super) fn now(&self) -> Mono {
        Mono(self.start.elapsed().as_nanos() as u64)
    }

    fn call(
        &self,
        client: usize,
        connection: &mut RespClient,
        pipeline: &[CommandLine],
    ) -> Result<Vec<Value>> {
        let policy = self.options.value(if is_for_store(pipeline) { "store" } else { "maxmemory" });
        let keys = pipeline.iter().map(|command| command[1].as_bytes()).filter(|key| match policy {
            "no" | "noeviction" => false,
            "volatile" => !Documents::is_without_ttl(key),
            _ => true,
        });
        keys.for_each(|key| lock(&self.documents).note_eviction(key));
        let replies = exchange(connection, pipeline)?;
        let mut documents = lock(&self.documents);
        lock(&self.violations).extend(documents.receive(client, &replies, self.now()).err());
        if may_lose(self.options) {
            documents.note_loss();
        }
        Ok(replies)
    }
}

/// Every pipeline begins with `SELECT`.
fn is_for_store(pipeline: &[CommandLine]) -> bool {
    pipeline[0][1] != DB.to_string()
}
