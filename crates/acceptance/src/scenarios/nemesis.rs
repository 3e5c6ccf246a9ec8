//! Injects every kind of fault into real processes on separate virtual hosts, one or two at a time.
//!
//! Writers and readers use all nodes throughout. Each round starts a fault, often a second one, and sometimes
//! a node also joins and leaves. Afterwards the cluster must heal by itself, and every key must hold what was
//! acknowledged; no read may ever be older than that (see `registers`). Other clients contend for a few keys,
//! whose histories must be linearizable (see `contenders`). Still others run multi-key transactions, which
//! must be atomic and strictly serializable, or use the cluster as a cache (see [`multi_key`]).
//! Each cluster draws the simulator's [`options`], so it may be full of [`documents`], have [`followers`], or be upgraded meanwhile.
//! Total outages follow, on a cluster with logs (see [`outage`]).

mod documents;
pub(super) mod exactly_once;
mod faults;
mod followers;
mod multi_key;
mod options;
mod outage;

use crate::models::contenders::Contenders;
use crate::models::registers::Registers;
use crate::scenarios::sites::contents::await_equal;
use documents::DocumentClients;
use faults::{FAULTS, Fault, Trouble};
use harness::Result;
use harness::cluster::{self, Cluster, FORM_TIMEOUT};
use harness::context::Context;
use harness::network::Network;
use harness::report::Report;
use harness::resp_client::RespClient;
use multi_key::{MultiKey, lock};
use std::collections::BTreeSet;
use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::{self, sleep};
use std::time::{Duration, Instant};
use stdx::Random;
use workload::{Figures, Options};

/// The short form always has the same three nodes and faults, and all features that users run together.
const SHORT_SEED: u64 = 1_496_149_860;
const SHORT_OPTIONS: &str = "simplest,maxmemory=allkeys,compression=auto,store=evicting,indexes=yes,log=everysec,workers=2,\
                             distance=1ms,standby=yes,backups=yes";
/// Sizes of clusters, one after the other.
const SIZES: [usize; 3] = [3, 5, 7];
/// Enough to upgrade the largest cluster.
const ROUNDS_PER_CLUSTER: u64 = 8;
/// The multi-key operations that count are those of clusters up to this size whose histories are judged.
const COUNTED_NODES_MAX: usize = 5;
/// Operations on several keys that have to be acknowledged in those, in the long form and in the short one.
const MULTI_KEY_OPERATIONS: (u64, u64) = (1_000_000, 4_000);
/// Within this many operations, every multi-key command of the table has to succeed.
const COVERAGE_OPERATIONS_MIN: u64 = 50_000;
/// With fewer, the checkers say little about reads at replicas.
const REPLICA_READS_MIN: f64 = 100.0;
const WRITERS: usize = 4;
const REGISTERS_PER_WRITER: usize = 64;
/// Keys that a writer reads and writes in one step.
const BATCH: usize = 4;
const CONTENDERS: usize = 6;
const PACE: Duration = Duration::from_millis(1);
const CALM: Duration = Duration::from_millis(300);
const FAULT_MS_MIN: u64 = 300;
const FAULT_MS_MAX: u64 = 4_000;
/// From the end of all faults until the cluster has healed.
const HEAL_TIMEOUT: Duration = Duration::from_secs(60);
const LEAVE_TIMEOUT: Duration = Duration::from_secs(30);
/// Steps from one kind of fault to the next: all have their turn, and neighbours in the list are apart.
const STRIDE: usize = 5;
/// One round in this many has a single fault, and one in this many a node that joins and leaves.
const ALONE_ONE_IN: u64 = 3;
const GUEST_ONE_IN: u64 = 4;

/// Plays the rounds on one cluster after the other. The seed of a cluster draws its size, options and faults.
pub(crate) fn run(context: &Context) -> Result<Report> {
    if !rustix::process::geteuid().is_root() {
        return Ok(Report::not_for_here("hosts of our own are for root to make"));
    }
    let (mut report, mut seen, mut figures) = (Report::default(), Seen::default(), Figures::default());
    let (rounds, operations) =
        (context.rounds(120, 4), context.operations(MULTI_KEY_OPERATIONS.0, MULTI_KEY_OPERATIONS.1));
    let is_fixed = context.short && context.asked_seed.is_none();
    let (first_seed, fixed) = if is_fixed { (SHORT_SEED, SHORT_OPTIONS) } else { (context.seed, "") };
    let (mut clusters, mut counted_rounds) = (Vec::new(), 0);
    for number in 0..rounds.div_ceil(ROUNDS_PER_CLUSTER) {
        let seed = first_seed + number;
        let options = Options::of_seed(seed).with(fixed)?.with(&context.options)?;
        let nodes = SIZES[seed as usize % SIZES.len()];
        let rounds = ROUNDS_PER_CLUSTER.min(rounds - number * ROUNDS_PER_CLUSTER);
        let is_counted = nodes <= COUNTED_NODES_MAX && !options::may_lose(&options);
        counted_rounds += if is_counted { rounds } else { 0 };
        clusters.push((seed, options, nodes, rounds, is_counted));
    }
    let has_read_leases = clusters.iter().any(|it| !options::may_lose(&it.1));
    for (seed, options, nodes, rounds, is_counted) in clusters {
        let run = Run {
            context,
            seed,
            options: &options,
            nodes,
            rounds,
            registers: Registers::tagged("nemesis", WRITERS * REGISTERS_PER_WRITER, Vec::new(), BATCH),
            contenders: Contenders::new("contested"),
            multi_key: MultiKey::new(seed, &options),
            documents: DocumentClients::new(seed, &options),
            operations_per_round: if is_counted { operations.div_ceil(counted_rounds) } else { 1 },
        };
        println!("   seed {seed}, {nodes} nodes: {}", options.labels().join(","));
        let verdict = run.judge(&mut seen)?;
        // The report is printed at the end, which may be more than an hour away.
        println!("   seed {seed} {}", if verdict.passed() { "passed" } else { "failed" });
        verdict.failed_rows().iter().for_each(|row| println!("   {row}"));
        report.append(verdict);
        if is_counted {
            figures.add(&run.multi_key.figures());
        }
    }
    if counted_rounds > 0 {
        judge_counts(&mut report, &figures, operations);
    } else {
        report.skip("the count of multi-key operations: every cluster was larger, or had `acks primary`");
    }
    if has_read_leases {
        report.at_least("reads answered by replicas", seen.replica_reads as f64, REPLICA_READS_MIN, "");
    }
    report.note(format!("{} kinds of faults, {} pairs", seen.kinds.len(), seen.pairs.len()));
    outage::run(context, &mut report, &mut Random::seeded(first_seed))?;
    Ok(report)
}

/// One cluster, and what clients do on it.
struct Run<'a> {
    context: &'a Context,
    seed: u64,
    options: &'a Options,
    nodes: usize,
    rounds: u64,
    documents: DocumentClients<'a>,
    registers: Registers,
    contenders: Contenders,
    multi_key: MultiKey,
    /// A round lasts until it has had its share of the multi-key operations.
    operations_per_round: u64,
}

/// The kinds of faults that have happened, alone and together.
#[derive(Default)]
struct Seen {
    kinds: BTreeSet<String>,
    pairs: BTreeSet<String>,
    /// The most reads at replicas that the running processes had counted after a round.
    replica_reads: u64,
}

fn judge_counts(report: &mut Report, figures: &Figures, operations: u64) {
    report.at_least(
        &format!("multi-key operations, up to {COUNTED_NODES_MAX} nodes"),
        figures.multi_key as f64,
        operations as f64,
        "",
    );
    if operations >= COVERAGE_OPERATIONS_MIN {
        let missing = figures.never_succeeded();
        missing.iter().for_each(|name| report.note(format!("{name} never succeeded")));
        report.exactly("multi-key commands that never succeeded", missing.len() as u64, 0);
    }
}

fn judge_registers(report: &mut Report, title: &str, registers: &Registers) {
    report.note(format!("{title}: {}", registers.counts()));
    registers.samples().into_iter().for_each(|sample| report.note(sample));
    report.exactly(&format!("acknowledged writes lost, {title}"), registers.lost.load(Relaxed), 0);
    report.exactly(&format!("stale reads, {title}"), registers.stale.load(Relaxed), 0);
    report.exactly(&format!("refused or unsent writes seen, {title}"), registers.phantoms.load(Relaxed), 0);
}

fn judge_order(report: &mut Report, title: &str, contenders: &Contenders) {
    let count = |counter: &std::sync::atomic::AtomicU64| counter.load(Relaxed);
    report.note(format!(
        "{title}: {} histories of contested keys with {} operations",
        count(&contenders.histories),
        count(&contenders.operations),
    ));
    contenders.samples().into_iter().for_each(|sample| report.note(sample));
    report.exactly(&format!("histories without an order, {title}"), count(&contenders.violations), 0);
    report.exactly(&format!("histories not decided, {title}"), count(&contenders.undecided), 0);
}

impl Run<'_> {
    /// Plays all rounds on hosts of their own, and checks what the clients saw.
    fn judge(&self, seen: &mut Seen) -> Result<Report> {
        let (mut report, title) = (Report::default(), format!("seed {}", self.seed));
        // One more host, for the node that comes and goes.
        let network = Network::new(self.nodes + 1)?;
        let name = format!("every round ends whole, {title}");
        match network.at_clients(|| self.play(&network, seen)) {
            Ok(slowest) => report.at_most(&name, slowest.as_secs_f64(), HEAL_TIMEOUT.as_secs_f64(), "s"),
            Err(error) => report.require(&name, false, error),
        }
        self.documents.judge(&mut report, &title);
        if !options::may_lose(self.options) {
            judge_registers(&mut report, &title, &self.registers);
            judge_order(&mut report, &title, &self.contenders);
            self.multi_key.judge(&mut report, &title, &self.context.artefacts())?;
        }
        Ok(report)
    }

    /// Starts the nodes, of the previous release if the options say so.
    fn form(&self, network: &Network) -> Result<Cluster> {
        let hosts = cluster::Options::on_hosts(network.nodes()).flag("--enable-debug-command", "yes");
        let flags = options::configure(
            cluster::Options { nodes: 0, machines: true, ..hosts },
            self.options,
            self.seed,
        );
        let mut cluster = Cluster::start(&self.context.binary, &flags)?;
        let released = self.context.root.join(super::upgrade::RELEASED);
        for _ in 0..self.nodes {
            cluster.add_node_of(if self.is_upgrade() { &released } else { &self.context.binary })?;
        }
        cluster.wait_settled(self.nodes, FORM_TIMEOUT)?;
        MultiKey::prepare(&cluster.nodes[0].address)?;
        self.documents.prepare(&cluster.nodes[0].address)?;
        Ok(cluster)
    }

    fn is_upgrade(&self) -> bool {
        self.options.value("level") == "previous"
    }

    /// How many nodes run the server under test after so many rounds. Only they are asked for their locks, since 0.2.0
    /// also counts the records of partitions that it has given up.
    fn new_nodes(&self, rounds: usize) -> usize {
        if self.is_upgrade() { rounds.min(self.nodes) } else { self.nodes }
    }

    /// All rounds, under load; the longest time until the cluster healed.
    fn play(&self, network: &Network, seen: &mut Seen) -> Result<Duration> {
        let Run { registers, contenders, multi_key, documents, options, .. } = self;
        let (mut cluster, binary) = (self.form(network)?, &self.context.binary);
        let (nodes, stop, mut random) =
            (&cluster.addresses(), &AtomicBool::new(false), Random::seeded(self.seed));
        documents.fill(&nodes[0])?;
        let standby = options
            .has("standby")
            .then(|| followers::start_standby(binary, options, &nodes[0]))
            .transpose()?;
        let played: Result<Duration> = thread::scope(|scope| {
            let mut fork = || Random::seeded(random.next_u64());
            for writer in 0..WRITERS {
                let (own, random) =
                    (writer * REGISTERS_PER_WRITER..(writer + 1) * REGISTERS_PER_WRITER, fork());
                scope.spawn(move || registers.write_until(own, nodes, stop, PACE, random));
            }
            for node in nodes {
                let random = fork();
                scope.spawn(move || registers.read_until(node, stop, PACE, random));
            }
            for session in 0..CONTENDERS {
                let (node, random) = (&nodes[session % nodes.len()], fork());
                scope.spawn(move || contenders.contend_until(session, node, stop, PACE, random));
            }
            for number in 0..multi_key::CLIENTS {
                let random = fork();
                scope.spawn(move || multi_key.work_until(number, nodes, stop, random));
            }
            let forked = fork();
            scope.spawn(move || documents.work_until(nodes, stop, forked));
            let start = random.below(FAULTS.len() as u64) as usize;
            let mut stage = Stage {
                cluster: &mut cluster,
                network,
                nodes: self.nodes,
                seen,
                healing_since: &documents.healing_since,
            };
            let played = (0..self.rounds as usize).try_fold(Duration::ZERO, |slowest, round| {
                let fault = FAULTS[(start + round * STRIDE) % FAULTS.len()];
                let healed = self.play_round(&mut stage, round, fault, &mut random);
                Ok(slowest.max(healed.map_err(|error| format!("round {round}: {error}"))?))
            });
            stop.store(true, Relaxed);
            played
        });
        // After a failed round, keys may be unreadable without being lost.
        let slowest = played?;
        registers.verify_all(nodes);
        contenders.decide_all(&nodes[0]);
        multi_key.audit(&nodes[..self.new_nodes(self.rounds as usize)])?;
        documents.audit(nodes)?;
        if options.has("backups") {
            followers::back_up(binary, &nodes[0], documents, false)?;
        }
        if let Some(standby) = standby {
            await_equal(nodes[0].resp, standby.nodes[0].address.resp)?;
        }
        Ok(slowest)
    }

    /// Upgrades one more node, fills the cluster, injects the faults during a backup, and checks the outcome.
    fn play_round(
        &self,
        stage: &mut Stage<'_>,
        round: usize,
        fault: Fault,
        random: &mut Random,
    ) -> Result<Duration> {
        let (nodes, binary) = (&stage.cluster.addresses()[..self.nodes], &self.context.binary);
        if self.is_upgrade() && round < self.nodes {
            let node = &mut stage.cluster.nodes[round];
            node.terminate()?;
            node.set_binary(binary)?;
            node.start()?;
            stage.heal(false)?;
        }
        self.documents.fill(&nodes[0])?;
        let healed = thread::scope(|scope| {
            let back_up = || followers::back_up(binary, &nodes[round % nodes.len()], &self.documents, true);
            let backup = self.options.has("backups").then(|| scope.spawn(back_up));
            let healed = stage.inject(fault, random)?;
            backup.map_or(Ok(()), |it| it.join().expect("it does not panic")).map(|()| healed)
        })?;
        self.registers.verify_closed(nodes);
        // First the audit: the limit for locks counts from the moment when the cluster has healed.
        self.multi_key.audit(&nodes[..self.new_nodes(round + 1)])?;
        self.multi_key.await_operations((round as u64 + 1) * self.operations_per_round)?;
        Ok(healed)
    }
}

struct Stage<'a> {
    cluster: &'a mut Cluster,
    network: &'a Network,
    /// The number of permanent nodes.
    nodes: usize,
    seen: &'a mut Seen,
    healing_since: &'a Mutex<Option<Instant>>,
}

impl Stage<'_> {
    /// One fault, or two, and perhaps a guest; how long it took from their end until the cluster healed.
    fn inject(&mut self, fault: Fault, random: &mut Random) -> Result<Duration> {
        sleep(CALM);
        let first = Trouble::new(fault, self.nodes, random);
        let second = (random.below(ALONE_ONE_IN) > 0).then(|| first.companion(self.nodes, random));
        let has_guest = random.below(GUEST_ONE_IN) == 0;
        let troubles: Vec<Trouble> = std::iter::once(first).chain(second).collect();
        let names: Vec<String> = troubles.iter().map(Trouble::to_string).collect();
        println!("   {}{}", names.join(", "), if has_guest { ", a node joins and leaves" } else { "" });
        self.note(&troubles, has_guest);
        let mut losses = Vec::new();
        for trouble in &troubles {
            trouble.begin(self.cluster, self.network)?;
            losses.extend(trouble.losses(self.nodes, self.network.clients()));
            self.network.lose(&losses)?;
        }
        if has_guest {
            self.invite()?;
        }
        sleep(Duration::from_millis(FAULT_MS_MIN + random.below(FAULT_MS_MAX - FAULT_MS_MIN)));
        for trouble in &troubles {
            trouble.end(self.cluster, self.network)?;
        }
        self.network.lose(&[])?;
        let healed = self.heal(has_guest)?;
        let mut replica_reads = 0;
        for node in self.cluster.addresses().iter().take(self.nodes) {
            replica_reads +=
                RespClient::connect(node.resp, HEAL_TIMEOUT)?.figure("hypercache", "replica_reads")?;
        }
        self.seen.replica_reads = self.seen.replica_reads.max(replica_reads);
        Ok(healed)
    }

    /// Waits until the permanent nodes have all copies.
    fn heal(&mut self, has_guest: bool) -> Result<Duration> {
        *lock(self.healing_since) = Some(Instant::now());
        let mut healed = self.cluster.wait_settled(self.nodes + usize::from(has_guest), HEAL_TIMEOUT)?;
        if has_guest {
            self.see_off()?;
            healed = healed.max(self.cluster.wait_settled(self.nodes, HEAL_TIMEOUT)?);
        }
        *lock(self.healing_since) = None;
        Ok(healed)
    }

    fn note(&mut self, troubles: &[Trouble], has_guest: bool) {
        let mut names: Vec<String> = troubles.iter().map(|trouble| format!("{:?}", trouble.fault)).collect();
        if has_guest {
            names.push("JoinAndLeave".to_owned());
        }
        names.sort();
        let pairs = names
            .iter()
            .enumerate()
            .flat_map(|(at, name)| names[at + 1..].iter().map(move |other| (name, other)));
        self.seen.pairs.extend(pairs.map(|(name, other)| format!("{name} {other}")));
        self.seen.kinds.extend(names);
    }

    /// One more node joins: always the same one, which has forgotten its former stay.
    fn invite(&mut self) -> Result<()> {
        if self.cluster.nodes.len() == self.nodes {
            return self.cluster.add_node().map(drop);
        }
        self.cluster.wipe(self.nodes)?;
        self.cluster.nodes[self.nodes].start()
    }

    fn see_off(&mut self) -> Result<()> {
        let guest = &mut self.cluster.nodes[self.nodes];
        guest.leave(LEAVE_TIMEOUT)?;
        guest.wait_exit(LEAVE_TIMEOUT).map(drop)
    }
}
