//! Injects every kind of fault into real processes on separate virtual hosts, one or two at a time.
//!
//! Writers and readers use all nodes throughout. Each round starts a fault, often a second one, and sometimes
//! a node also joins and leaves. Afterwards the cluster must heal by itself, and every key must hold what was
//! acknowledged; no read may ever be older than that (see `registers`). Other clients contend for a few keys,
//! whose histories must be linearizable (see `contenders`). Still others run multi-key transactions, which
//! must be atomic and strictly serializable, or use the cluster as a cache (see [`multi_key`]).
//! Total outages follow, on a cluster with logs (see [`outage`]).

pub(super) mod exactly_once;
mod faults;
mod multi_key;
mod outage;

use crate::models::contenders::Contenders;
use crate::models::registers::Registers;
use faults::{FAULTS, Fault, Trouble};
use harness::Result;
use harness::cluster::{Cluster, Options};
use harness::context::Context;
use harness::network::Network;
use harness::report::Report;
use harness::resp_client::RespClient;
use multi_key::MultiKey;
use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::{self, sleep};
use std::time::Duration;
use stdx::Random;
use workload::Figures;

/// The short pass always has the same faults, so that the same code gives the same result.
const SHORT_SEED: u64 = 1_496_149_859;
/// Sizes of clusters, one after the other.
const SIZES: [usize; 3] = [3, 5, 7];
/// The multi-key operations that count are those of clusters up to this size.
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

/// Runs the same number of rounds for each cluster size.
pub(crate) fn run(context: &Context) -> Result<Report> {
    if !rustix::process::geteuid().is_root() {
        return Ok(Report::not_for_here("hosts of our own are for root to make"));
    }
    let mut report = Report::default();
    let sizes = if context.short { &SIZES[..1] } else { &SIZES[..] };
    let rounds = context.rounds(40, 4);
    let seed = context.asked_seed.unwrap_or(if context.short { SHORT_SEED } else { context.seed });
    let mut random = Random::seeded(seed);
    let mut seen = Seen::default();
    report.note(format!("seed {seed}; {rounds} rounds with each of {sizes:?} nodes"));
    let operations = context.operations(MULTI_KEY_OPERATIONS.0, MULTI_KEY_OPERATIONS.1);
    let counted = sizes.iter().filter(|nodes| **nodes <= COUNTED_NODES_MAX).count() as u64;
    let mut figures = Figures::default();
    for &nodes in sizes {
        // One more host, for the node that comes and goes.
        let network = Network::new(nodes + 1)?;
        let registers =
            Registers::tagged(&format!("nemesis:{nodes}"), WRITERS * REGISTERS_PER_WRITER, Vec::new(), BATCH);
        let contenders = Contenders::new(&format!("contested:{nodes}"));
        let multi_key = MultiKey::new(seed ^ nodes as u64);
        let is_counted = nodes <= COUNTED_NODES_MAX;
        let operations_per_round =
            if is_counted { operations.div_ceil((rounds * counted).max(1)) } else { 1 };
        let load = Load { registers, contenders, multi_key, operations_per_round };
        let played =
            network.at_clients(|| play(context, &network, nodes, rounds, &load, &mut random, &mut seen));
        judge(&mut report, nodes, &load.registers, played);
        judge_order(&mut report, nodes, &load.contenders);
        let judged = load.multi_key.judge(&mut report, nodes, &context.artefacts())?;
        if is_counted {
            figures.add(&judged);
        }
    }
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
    report.at_least("reads answered by replicas", seen.replica_reads as f64, REPLICA_READS_MIN, "");
    report.note(format!("{} kinds of faults, {} pairs", seen.kinds.len(), seen.pairs.len()));
    outage::run(context, &mut report, &mut random)?;
    Ok(report)
}

/// What clients do on one cluster.
struct Load {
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

fn judge(report: &mut Report, nodes: usize, registers: &Registers, played: Result<Duration>) {
    report.note(format!("{nodes} nodes: {}", registers.counts()));
    registers.samples().into_iter().for_each(|sample| report.note(sample));
    report.exactly(&format!("acknowledged writes lost, {nodes} nodes"), registers.lost.load(Relaxed), 0);
    report.exactly(&format!("stale reads, {nodes} nodes"), registers.stale.load(Relaxed), 0);
    report.exactly(
        &format!("refused or unsent writes seen, {nodes} nodes"),
        registers.phantoms.load(Relaxed),
        0,
    );
    match played {
        Ok(slowest) => {
            let limit = HEAL_TIMEOUT.as_secs_f64();
            report.at_most(
                &format!("whole again, {nodes} nodes, slowest"),
                slowest.as_secs_f64(),
                limit,
                "s",
            );
        }
        Err(error) => report.require(&format!("every round ends whole, {nodes} nodes"), false, error),
    }
}

fn judge_order(report: &mut Report, nodes: usize, contenders: &Contenders) {
    let count = |counter: &std::sync::atomic::AtomicU64| counter.load(Relaxed);
    report.note(format!(
        "{nodes} nodes: {} histories of contested keys with {} operations",
        count(&contenders.histories),
        count(&contenders.operations),
    ));
    contenders.samples().into_iter().for_each(|sample| report.note(sample));
    report.exactly(&format!("histories without an order, {nodes} nodes"), count(&contenders.violations), 0);
    report.exactly(&format!("histories not decided, {nodes} nodes"), count(&contenders.undecided), 0);
}

/// All rounds on one cluster, under load; the longest time until it healed.
fn play(
    context: &Context,
    network: &Network,
    nodes: usize,
    rounds: u64,
    Load { registers, contenders, multi_key, operations_per_round }: &Load,
    random: &mut Random,
    seen: &mut Seen,
) -> Result<Duration> {
    let mut options =
        Options::nodes(nodes).flag("--allow-insecure-bind", "yes").flag("--enable-debug-command", "yes");
    options.hosts = network.nodes();
    options.machines = true;
    let mut cluster = Cluster::formed(&context.binary, &context.with_compression(options))?;
    let addresses = cluster.addresses();
    MultiKey::prepare(&addresses[0])?;
    let stop = AtomicBool::new(false);
    let played: Result<Duration> = thread::scope(|scope| {
        for writer in 0..WRITERS {
            let own = writer * REGISTERS_PER_WRITER..(writer + 1) * REGISTERS_PER_WRITER;
            let (random, stop, nodes) = (Random::seeded(random.next_u64()), &stop, &addresses);
            scope.spawn(move || registers.write_until(own, nodes, stop, PACE, random));
        }
        for node in &addresses {
            let (random, stop) = (Random::seeded(random.next_u64()), &stop);
            scope.spawn(move || registers.read_until(node, stop, PACE, random));
        }
        for session in 0..CONTENDERS {
            let (random, stop, node) =
                (Random::seeded(random.next_u64()), &stop, &addresses[session % addresses.len()]);
            scope.spawn(move || contenders.contend_until(session, node, stop, PACE, random));
        }
        for number in 0..multi_key::CLIENTS {
            let (random, stop, nodes) = (Random::seeded(!(context.seed + number as u64)), &stop, &addresses);
            scope.spawn(move || multi_key.work_until(number, nodes, stop, random));
        }
        let start = random.below(FAULTS.len() as u64) as usize;
        let mut stage = Stage { cluster: &mut cluster, network, nodes, seen };
        let played = (0..rounds).try_fold(Duration::ZERO, |slowest, round| {
            let fault = FAULTS[(start + round as usize * STRIDE) % FAULTS.len()];
            let healed =
                stage.play_round(fault, random).map_err(|error| format!("round {round}: {error}"))?;
            registers.verify_closed(&addresses);
            // First the audit: the limit for locks counts from the moment when the cluster has healed.
            multi_key.audit(&addresses)?;
            multi_key.await_operations((round + 1) * operations_per_round)?;
            Ok(slowest.max(healed))
        });
        stop.store(true, Relaxed);
        played
    });
    registers.verify_all(&addresses);
    contenders.decide_all(&addresses[0]);
    let slowest = played?;
    multi_key.audit(&addresses)?;
    Ok(slowest)
}

struct Stage<'a> {
    cluster: &'a mut Cluster,
    network: &'a Network,
    /// The number of permanent nodes.
    nodes: usize,
    seen: &'a mut Seen,
}

impl Stage<'_> {
    /// One fault, or two, and perhaps a guest; how long it took from their end until the cluster healed.
    fn play_round(&mut self, fault: Fault, random: &mut Random) -> Result<Duration> {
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
        let mut healed = self.cluster.wait_settled(self.nodes + usize::from(has_guest), HEAL_TIMEOUT)?;
        if has_guest {
            self.see_off()?;
            healed = healed.max(self.cluster.wait_settled(self.nodes, HEAL_TIMEOUT)?);
        }
        let mut replica_reads = 0;
        for node in self.cluster.addresses().iter().take(self.nodes) {
            replica_reads +=
                RespClient::connect(node.resp, HEAL_TIMEOUT)?.figure("hypercache", "replica_reads")?;
        }
        self.seen.replica_reads = self.seen.replica_reads.max(replica_reads);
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
