//! One machine: a clock that may run fast or slow, disks, and at most one process of a node.
//!
//! The control plane of a process has its own runtime, whose time only [`Process::run`] advances. So a
//! process can be stopped or killed at any moment, follows its machine's clock, and is exactly reproducible.

use crate::Setup;
use crate::platform::{Evicted, SimPlatform};
use crate::raft_disk::RaftDisk;
use crate::world::message_queue::{Outbox, QueueWire};
use cluster::raft::RaftConfig;
use config::Config;
use control::simulated::Surroundings;
use control::{Addresses, Control};
use durability::simulated::{SimulatedLog, SimulatedSaver};
use node::{Limits, NodeConfig, Shared, Worker};
use persistence::SyncPolicy;
use persistence::sim::{Image, Replay, SimDisk};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use stdx::{Clock, Epoch, Mono, NodeId, PartitionId, Random, Wall, planted};
use store::eviction::Policy;
use tempfile::TempDir;
use tokio::runtime::Runtime;
use tokio::sync::Notify;
use tokio::time::Instant;

/// What all nodes hash keys with.
const HASH_KEY: u64 = 7;
/// After a longer pause a process finds its timers overdue, instead of running through each of them.
const STANDSTILL: Duration = Duration::from_millis(20);

/// The step between successive node ids of one machine.
const MACHINES_MAX: u64 = 1_024;

/// The distance between the client ports of two sites.
pub(crate) const SITE_PORTS: usize = 100;

/// Entries between snapshots where processes crash in Raft.
const SNAPSHOT_ENTRIES: u64 = 6;

/// Why workers stand still.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Standstill {
    /// The process is stopped: it runs nothing and receives nothing.
    Stopped,
    /// The machine is suspended: as if stopped, and timers do not notice that time has passed.
    Suspended,
    /// A long command runs. The control plane goes on.
    Busy,
}

/// A machine.
pub(crate) struct Machine {
    pub(crate) id: NodeId,
    index: usize,
    clock: Clock,
    /// One moment in simulation time and on this machine's clock, and the clock's rate since then, in ppm.
    anchor: (Mono, Mono),
    rate_ppm: u64,
    pub(crate) raft_log: Arc<RaftDisk>,
    /// What is kept of the data, and what it was when the process started.
    pub(crate) disk: SimDisk,
    disk_before: SimDisk,
    /// Disks that it has lost.
    disks_lost: u64,
    /// Processes started so far: the incarnation of the present one.
    starts: u64,
    pub(crate) process: Option<Process>,
    /// Its `dir`, in a run with snapshots.
    directory: Option<TempDir>,
    /// Reads that the replicas of its earlier processes have answered.
    earlier_replica_reads: u64,
    /// Why the workers of the process stand still, and since when by the simulation's time.
    standstill: Option<(Standstill, Mono)>,
    /// Its control plane gets no time, while its workers run.
    pub(crate) is_control_starved: bool,
    /// When a fault last concerned it.
    pub(crate) troubled_at: Option<Mono>,
    /// Its `maxmemory`, which only data counts against, and its policy.
    pub(crate) memory: (u64, Policy),
    evicted: Evicted,
}

/// `maxmemory` in a run that has one.
const MEMORY_BYTES: u64 = 1024 * 1024;
/// `maxmemory-copy-delay`, short enough to be waited out.
pub(crate) const COPY_DELAY: Duration = Duration::from_secs(3);

/// A running process.
pub(crate) struct Process {
    pub(crate) incarnation: u64,
    pub(crate) shared: Arc<Shared>,
    pub(crate) platform: Arc<SimPlatform>,
    pub(crate) workers: Vec<Worker>,
    /// Workers that have been woken for their mailbox.
    called: Vec<Arc<AtomicBool>>,
    /// The next turn of each worker that is planned, by the simulation's time.
    pub(crate) turns: Vec<Option<Mono>>,
    /// Its data on disk, if it keeps any.
    pub(crate) log: Option<SimulatedLog>,
    pub(crate) saver: Option<SimulatedSaver>,
    /// Workers that were stopped between looking at the clock and reading what had arrived.
    pub(crate) mid_turn: Vec<bool>,
    pub(crate) control: Control,
    /// One that has waited for a quorum still ends the process after all faults are repaired.
    pub(crate) leave_requests: Vec<tokio::task::JoinHandle<()>>,
    pub(crate) runtime: Runtime,
    /// When it started, by its runtime and by its machine's clock.
    began: (Instant, Mono),
    exited: Arc<AtomicBool>,
}

/// Where node `index` would be reached.
pub(crate) fn addresses(index: usize) -> Addresses {
    let port =
        |base: u16| SocketAddr::from(([127, 0, 0, 1], base + u16::try_from(index).expect("few nodes")));
    Addresses { resp: port(6_300), http: port(8_300), gossip: port(7_300) }
}

/// The same at one of two sites. Only clients cross from one to the other.
pub(crate) fn addresses_of(site: usize, index: usize) -> Addresses {
    Addresses { resp: addresses(index + site * SITE_PORTS).resp, ..addresses(index) }
}

/// The id of node `index` on its disk number `disk`, counted from 0: an empty directory means a new id.
fn id(index: usize, disk: u64) -> NodeId {
    NodeId(disk * MACHINES_MAX + index as u64 + 1)
}

/// The number of the machine that has, or had, this id.
pub(crate) fn index_of(node: NodeId) -> usize {
    usize::try_from((node.0 - 1) % MACHINES_MAX).expect("few nodes")
}

fn new_directory() -> TempDir {
    tempfile::tempdir().expect("a temporary directory")
}

impl Machine {
    pub(crate) fn new(index: usize, setup: &Setup, evicted: &Evicted, now: Mono) -> Machine {
        let clock = Clock::manual(Wall(1_700_000_000_000));
        // The sites have the same limits, since a standby must not be smaller than its source.
        let more = stdx::hash::mix64((setup.seed << 32) + index as u64) % MEMORY_BYTES;
        let limit = MEMORY_BYTES + if setup.has_unequal_limits { more } else { 0 };
        Machine {
            id: id(index, 0),
            index,
            anchor: (now, clock.mono()),
            rate_ppm: 1_000_000,
            clock,
            raft_log: Arc::default(),
            disk: SimDisk::default(),
            disk_before: SimDisk::default(),
            disks_lost: 0,
            starts: 0,
            earlier_replica_reads: 0,
            process: None,
            directory: setup.takes_snapshots.then(new_directory),
            standstill: None,
            is_control_starved: false,
            troubled_at: None,
            memory: setup.eviction.map_or((0, Policy::NoEviction), |policy| (limit, policy)),
            evicted: Arc::clone(evicted),
        }
    }

    /// What the machine's clock shows at `now`.
    fn local(&self, now: Mono) -> Mono {
        let now = self.clock_stopped_at().unwrap_or(now);
        let passed =
            u128::from(now.0.saturating_sub(self.anchor.0.0)) * u128::from(self.rate_ppm) / 1_000_000;
        self.anchor.1 + Duration::from_nanos(u64::try_from(passed).expect("short simulations"))
    }

    /// Sets the machine's clock to what it shows at `now`.
    pub(crate) fn update_clock(&self, now: Mono) -> Mono {
        let local = self.local(now);
        self.clock.advance(local.since(self.clock.mono()));
        local
    }

    /// When the machine's clock will show `local`, at the earliest in a moment from `now`.
    pub(crate) fn when(&self, local: Mono, now: Mono) -> Mono {
        let ahead = u128::from(local.since(self.anchor.1).as_nanos() as u64) * 1_000_000;
        let at =
            self.anchor.0.0 + u64::try_from(ahead / u128::from(self.rate_ppm)).expect("short simulations");
        Mono(at.max(now.0 + 10_000))
    }

    fn clock_stopped_at(&self) -> Option<Mono> {
        let (why, since) = self.standstill?;
        (why == Standstill::Suspended && planted("stop-the-clock-in-suspend")).then_some(since)
    }

    /// Whether its workers stand still.
    pub(crate) fn is_paused(&self) -> bool {
        self.standstill.is_some()
    }

    pub(crate) fn runs_control(&self) -> bool {
        !self.is_control_starved && self.standstill.is_none_or(|(why, _)| why == Standstill::Busy)
    }

    pub(crate) fn pause(&mut self, why: Standstill, now: Mono) {
        self.standstill = Some((why, now));
    }

    pub(crate) fn resume(&mut self, now: Mono) {
        let before = self.standstill.map(|(why, since)| (why, self.local(since)));
        if self.clock_stopped_at().is_some() {
            self.anchor = (now, self.update_clock(now));
        }
        self.standstill = None;
        let local = self.update_clock(now);
        if let (Some((Standstill::Suspended, since)), Some(process)) = (before, &mut self.process) {
            process.began.1 = process.began.1 + local.since(since);
        }
    }

    /// Changes `maxmemory`, also for later processes.
    pub(crate) fn limit_memory(&mut self, bytes: u64) {
        self.memory.0 = bytes;
        self.process.iter().for_each(|process| process.platform.limits.lock().memory_bytes_max = bytes);
    }

    /// Sets the wall clock.
    pub(crate) fn set_wall(&self, to: impl FnOnce(Wall) -> Wall) {
        self.clock.set_wall(to(self.clock.wall()));
    }

    /// From now on the clock runs at `rate_ppm` parts per million of true time.
    pub(crate) fn set_rate(&mut self, rate_ppm: u64, now: Mono) {
        self.anchor = (now, self.update_clock(now));
        self.rate_ppm = rate_ppm;
    }

    /// The process ends, and perhaps the machine with it: then anything that was not durable may be lost.
    pub(crate) fn crash(&mut self, random: &mut Random) {
        self.earlier_replica_reads = self.replica_reads();
        if let Some(saver) =
            self.process.take_if(|it| it.has_exited()).as_mut().and_then(|it| it.saver.take())
        {
            saver.finish().expect("simulated disks do not fail");
        }
        self.process = None;
        self.standstill = None;
        self.raft_log.reset();
        let image = Image::ALL[random.below(Image::ALL.len() as u64) as usize];
        let mut replay = Replay::from(&self.disk_before, &self.disk);
        while replay.step() {}
        self.disk = replay.image(image, random);
    }

    /// Reads that its replicas have answered.
    pub(crate) fn replica_reads(&self) -> u64 {
        let present =
            self.process.as_ref().map(|it| it.shared.stats().total(node::stats::Counter::ReplicaReads));
        self.earlier_replica_reads + present.unwrap_or(0)
    }

    /// The disk is gone as well, and with it the id.
    pub(crate) fn wipe(&mut self) {
        (self.raft_log, self.disk) = (Arc::default(), SimDisk::default());
        self.directory = self.directory.take().map(|_| new_directory());
        self.disks_lost += 1;
        if !planted("reuse-the-id-of-a-wiped-voter") {
            self.id = id(self.index, self.disks_lost);
        }
    }

    /// Starts a process, which finds what is on the disks.
    pub(crate) fn start(&mut self, setup: &Setup, outbox: &Outbox, now: Mono) {
        self.starts += 1;
        let local = self.update_clock(now);
        let config = NodeConfig {
            node: self.id,
            name: format!("node-{}", self.id),
            workers: setup.workers,
            wait_for_in_sync: setup.waits_for_replicas,
            forward_timeout: setup.forward_timeout,
            resp_port: addresses_of(setup.site, self.index).resp.port(),
        };
        let platform = Arc::new(platform(setup, self));
        let shared = Shared::new(config, self.clock.clone(), Arc::clone(&platform) as _, HASH_KEY);
        if setup.has_small_parts {
            shared.set_part_bytes(2);
        }
        let config = self.config(setup);
        let (log, saver, recovered) = self.load(setup, &config, &shared);
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        // Otherwise `select!` starts at a random branch, in openraft too, and one seed in thirty diverges.
        #[cfg(tokio_unstable)]
        runtime.rng_seed(tokio::runtime::RngSeed::from_bytes(&(setup.seed ^ self.id.0).to_le_bytes()));
        let runtime = runtime.enable_time().start_paused(true).build().expect("a runtime on this thread");
        let exit = Arc::new(Notify::new());
        let incarnation = self.starts;
        let surroundings = Surroundings {
            config: &config,
            process: (self.id, incarnation),
            addresses: addresses_of(setup.site, self.index),
            recovered,
            raft_log: Arc::clone(&self.raft_log) as _,
            wire: Arc::new(QueueWire::new(self.index, incarnation, Arc::clone(outbox))),
            acquaintances: acquaintances(setup, self.index),
            new_cluster_id: setup.seed | 1 | (self.index as u64) << 56,
            exit: Arc::clone(&exit),
        };
        let starting =
            Control::start_simulated_with(surroundings, Arc::clone(&shared), |raft| adjust(raft, setup));
        let control = runtime.block_on(starting).expect("a crash leaves a Raft log that starts");
        let exited = flag_when_notified(&runtime, exit);
        let called: Vec<Arc<AtomicBool>> = (0..setup.workers).map(|_| Arc::default()).collect();
        for (worker, flag) in called.iter().enumerate() {
            let flag = Arc::clone(flag);
            shared.set_waker(worker, Box::new(move || flag.store(true, Ordering::Relaxed)));
        }
        self.process = Some(Process {
            incarnation,
            leave_requests: Vec::new(),
            workers: (0..setup.workers).map(|worker| Worker::new(worker, Arc::clone(&shared))).collect(),
            shared,
            platform,
            called,
            turns: vec![None; setup.workers],
            mid_turn: vec![false; setup.workers],
            log,
            saver,
            control,
            began: (runtime.block_on(async { Instant::now() }), local),
            runtime,
            exited,
        });
    }

    /// Loads the disk into a new process. Returns what keeps its data from then on, and the complete partitions.
    fn load(
        &mut self,
        setup: &Setup,
        config: &Config,
        shared: &Arc<Shared>,
    ) -> (Option<SimulatedLog>, Option<SimulatedSaver>, Vec<(PartitionId, Epoch)>) {
        const READABLE: &str = "a crash leaves nothing that cannot be read";
        let last_map = cluster::raft::last_map(&*self.raft_log).expect(READABLE);
        shared.follow_settings(&last_map);
        self.disk_before = self.disk.copy();
        let policy = if setup.syncs_every_second { SyncPolicy::EverySecond } else { SyncPolicy::Always };
        let start_log =
            || SimulatedLog::start(Arc::new(self.disk.clone()), shared, self.id.0, policy).expect(READABLE);
        let (mut log, from_log) = setup.is_persistent.then(start_log).unzip();
        let start_saver = || SimulatedSaver::start(config, shared, log.as_mut(), &last_map).expect(READABLE);
        let (saver, from_snapshot) = setup.takes_snapshots.then(start_saver).unzip();
        (log, saver, from_log.or(from_snapshot).unwrap_or_default())
    }

    /// The node's configuration. The seed chooses the range of its election timeouts.
    fn config(&self, setup: &Setup) -> Config {
        let drawn =
            stdx::hash::mix64(setup.seed ^ stdx::hash::mix64(self.starts << 8 | self.index as u64)) % 150;
        let limit = (200 + drawn).to_string();
        let (partitions, copies) = (setup.partitions.to_string(), setup.copies.to_string());
        let name = format!("node-{}", if setup.is_unattended { id(self.index, 0) } else { self.id });
        let (expected, seed) = (
            (setup.nodes / 2 + 1).max(3).to_string(),
            addresses(usize::from(self.index == 0)).gossip.to_string(),
        );
        let mut flags = vec![
            ("node-id", name.as_str()),
            ("partitions", &partitions),
            ("replication-factor", &copies),
            // The smallest weight: tokens on the ring take time to compute.
            ("weight", "1"),
            ("raft-election-max-ms", &limit),
        ];
        if setup.has_zones {
            flags.push(("zone", ["a", "b"][self.index % 2]));
        }
        if setup.is_persistent {
            flags.push(("appendonly", "yes"));
        }
        if let Some(directory) = &self.directory {
            // A save is so slow that faults meet it, and one thread loads it.
            flags.extend([("save", "3 1"), ("save-bytes-per-second", "2mb"), ("io-threads", "1")]);
            flags.push(("dir", directory.path().to_str().expect("a plain name")));
        }
        if setup.is_unattended {
            flags.push(("bootstrap-expect", &expected));
        }
        if self.index > 0 || self.disks_lost > 0 || setup.is_unattended {
            flags.push(("join", &seed));
        }
        Config::with(&flags).expect("a good configuration")
    }

    /// The process, if it runs and is not stopped.
    pub(crate) fn awake(&mut self) -> Option<&mut Process> {
        self.process.as_mut().filter(|_| self.standstill.is_none())
    }
}

/// The nodes that gossip shows to machine `index`. In unattended runs those are its nearest neighbours in a
/// shuffled circle, just enough for a majority, so that several nodes try to create the cluster.
fn acquaintances(setup: &Setup, index: usize) -> Vec<(NodeId, SocketAddr)> {
    let mut known: Vec<usize> = (0..setup.nodes).collect();
    if setup.is_unattended {
        known.sort_by_key(|other| stdx::hash::mix64(setup.seed ^ stdx::hash::mix64(*other as u64)));
        let (own, reach) = (
            known.iter().position(|other| *other == index).expect("it is one"),
            (setup.nodes / 2).div_ceil(2),
        );
        known.rotate_left((own + setup.nodes - reach) % setup.nodes);
        known.truncate(2 * reach + 1);
    }
    known.into_iter().map(|other| (id(other, 0), addresses(other).http)).collect()
}

fn platform(setup: &Setup, machine: &Machine) -> SimPlatform {
    let (memory_bytes_max, eviction) = machine.memory;
    let mut limits = Limits {
        has_strict_pipelines: setup.has_strict_pipelines,
        memory_bytes_max,
        eviction,
        copy_delay: COPY_DELAY,
        compression: setup.compression,
        holds_upgrade: setup.has_previous_level,
        ..Limits::default()
    };
    if setup.compression == stdx::stores::Compression::Always {
        limits.compressed_bytes_min = 0;
    }
    limits.piece_bytes = setup.piece_bytes.unwrap_or(limits.piece_bytes);
    SimPlatform { limits: limits.into(), evicted: Arc::clone(&machine.evicted), ..SimPlatform::default() }
}

fn adjust(raft: &mut RaftConfig, setup: &Setup) {
    if setup.has_previous_level {
        raft.first_level = cluster::FeatureLevel::V0_2;
    }
    if setup.crashes_in_raft {
        raft.snapshot_entries = SNAPSHOT_ENTRIES;
    }
}

fn flag_when_notified(runtime: &Runtime, notify: Arc<Notify>) -> Arc<AtomicBool> {
    let flag = Arc::new(AtomicBool::new(false));
    let told = Arc::clone(&flag);
    runtime.spawn(async move {
        notify.notified().await;
        told.store(true, Ordering::Relaxed);
    });
    flag
}

impl Process {
    /// Runs the control plane up to `local`, a reading of its machine's clock.
    pub(crate) fn run(&self, local: Mono) {
        for (command, answer) in self.platform.proposals.lock().drain(..) {
            self.control.propose(command, answer);
        }
        let target = self.began.0 + local.since(self.began.1);
        self.runtime.block_on(async {
            let behind = target.saturating_duration_since(Instant::now());
            if behind > STANDSTILL {
                tokio::time::advance(behind).await;
            }
            tokio::time::sleep_until(target).await;
        });
    }

    /// Workers that were woken for their mailbox since the last call.
    pub(crate) fn take_calls(&self) -> impl Iterator<Item = usize> + '_ {
        self.called
            .iter()
            .enumerate()
            .filter(|(_, called)| called.swap(false, Ordering::Relaxed))
            .map(|(at, _)| at)
    }

    /// Takes the steps of a server that gets SIGTERM, and then ends.
    pub(crate) fn terminate(&self) {
        let (control, exited) = (self.control.clone(), Arc::clone(&self.exited));
        self.runtime.spawn(async move {
            control.hand_on_last_copies().await;
            control.hand_over_all().await;
            control.shutdown().await;
            exited.store(true, Ordering::Relaxed);
        });
    }

    /// Whether it has left the cluster or was stopped, and has ended.
    pub(crate) fn has_exited(&self) -> bool {
        self.exited.load(Ordering::Relaxed)
    }
}
