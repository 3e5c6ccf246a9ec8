//! A total outage of a healthy cluster under load, from which one disk comes back worse.
//!
//! All nodes are stopped in a random order, or killed at once. Then one disk is lost, damaged, cut short or
//! replaced by an older copy of itself, and all nodes start together. Every partition had two copies, so no
//! acknowledged write may be lost. Nodes that have only snapshots are stopped, and their disks stay sound.

use crate::Setup;
use crate::machine::Machine;
use crate::raft_disk::RaftDisk;
use crate::world::{Event, World};
use cluster::raft::LogDisk;
use persistence::SEGMENT_HEADER_BYTES;
use persistence::sim::SimDisk;
use std::sync::Arc;
use std::time::Duration;
use stdx::{NodeId, Random};

/// How long clients write before the outage.
const LOAD: Duration = Duration::from_millis(400);
/// How long a stop may take: it waits five seconds for copies that make no progress.
const STOPS_WITHIN: Duration = Duration::from_secs(20);
/// The longest pause between two signals, or two starts, that come together.
const TOGETHER_MAX: Duration = Duration::from_millis(300);
/// How much later a straggler starts: after an election would be over, and while the others still wait.
const STRAGGLER_DELAY: Duration = Duration::from_millis(800);

/// How the processes end.
#[derive(Clone, Copy, Debug)]
enum Ending {
    /// SIGTERM, each once the one before has exited.
    OneByOne,
    /// SIGTERM to all in the same moment.
    AtOnce,
    /// SIGTERM to each a little after the one before.
    Overlapping,
    /// `kill -9` of all.
    Killed,
}

/// What happens to one disk.
#[derive(Clone, Copy, Debug)]
enum Harm {
    Lost,
    /// A bit of its log is flipped.
    Damaged,
    /// Its log ends early, and nothing shows that.
    Cut,
    /// The last segments of its log are gone.
    SegmentsMissing,
    /// It is put back from a copy, its Raft log included.
    Old,
}

/// The outage of one run.
struct Outage {
    ending: Ending,
    order: Vec<usize>,
    harm: Harm,
    victim: usize,
    /// An old disk is from before all faults, not from just before the outage.
    is_backup_early: bool,
    /// The nodes start in the worst order: the harmed one first, and the last to stop last and late.
    has_straggler: bool,
}

impl Outage {
    /// Follows from the seed alone, so that a seed keeps its outage when the code under test changes.
    fn of(setup: &Setup) -> Outage {
        use {Ending::*, Harm::*};
        let random = &mut Random::seeded(!setup.seed);
        let ending = pick(&[OneByOne, AtOnce, Overlapping, Killed], random);
        let ending = if matches!(ending, Killed) && !setup.is_persistent { AtOnce } else { ending };
        let harm = pick(&[Lost, Damaged, Cut, SegmentsMissing, Old], random);
        let order = shuffled(setup.nodes, random);
        // The last to stop has the most to lose.
        let victim = if random.chance(0.5) { order[setup.nodes - 1] } else { pick(&order, random) };
        let is_backup_early = random.chance(0.5);
        Outage { ending, order, harm, victim, is_backup_early, has_straggler: random.chance(0.5) }
    }
}

/// A copy of a machine's disks.
pub(crate) struct Backup {
    id: NodeId,
    files: Vec<(String, Vec<u8>)>,
    raft_records: Vec<Vec<u8>>,
}

impl Backup {
    /// A copy, if the machine is one of several voters. From a copy of a sole voter it would start a second
    /// cluster, as any node does that was alone when it last ran.
    pub(crate) fn of(machine: &Machine) -> Option<Backup> {
        machine.process.as_ref().filter(|process| process.control.raft_status().voters.len() >= 3)?;
        let raft_records = machine.raft_log.load().expect("a disk in memory");
        Some(Backup { id: machine.id, files: machine.disk.files(), raft_records })
    }

    pub(crate) fn restore(&self, machine: &mut Machine) {
        let raft_log = RaftDisk::default();
        raft_log.replace(&self.raft_records).expect("a disk in memory");
        (machine.raft_log, machine.disk) = (Arc::new(raft_log), SimDisk::with_files(&self.files));
    }
}

impl World {
    /// Ends all processes, harms one disk and starts them again. `early` are older copies of the disks.
    pub(crate) fn outage(&mut self, early: &[Option<Backup>]) -> Result<(), String> {
        let Outage { ending, order, harm, victim, is_backup_early, has_straggler } = Outage::of(&self.setup);
        let late = Backup::of(&self.machines[victim]);
        let early = early[victim].as_ref().filter(|backup| backup.id == self.machines[victim].id);
        let backup = early.filter(|_| is_backup_early).or(late.as_ref());

        self.begin_clients();
        self.plan(self.now, Event::Burst { repeats: true });
        self.until(LOAD, |_| false);
        self.log_event(&format!("outage: {ending:?} {order:?}, then the disk of node {victim} is {harm:?}"));
        if self.setup.syncs_every_second {
            self.allow_loss();
        }
        self.end_all(ending, &order)?;

        let machine = &mut self.machines[victim];
        let has_last_copy = self.invariants.newest.iter().any(|(_, held)| held.in_sync == [machine.id]);
        match (harm, backup) {
            _ if !self.setup.is_persistent => {}
            // The nodes that stopped last had no room for second copies.
            _ if has_last_copy && self.setup.eviction.is_some() => {}
            (Harm::Old, Some(backup)) => backup.restore(machine),
            (Harm::Lost, _) => {
                self.wiped = Some(machine.id);
                machine.wipe();
            }
            _ => machine.disk = harmed(&machine.disk, harm, &mut self.random),
        }
        let mut starts = if has_straggler { order } else { shuffled(self.machines.len(), &mut self.random) };
        starts.sort_by_key(|node| has_straggler && *node != victim);
        let last = starts.pop().expect("a cluster has nodes");
        for node in starts {
            self.start(node);
            self.pause_briefly();
        }
        if has_straggler {
            self.until(STRAGGLER_DELAY, |_| false);
        }
        self.start(last);
        Ok(())
    }

    fn end_all(&mut self, ending: Ending, order: &[usize]) -> Result<(), String> {
        for &node in order {
            match ending {
                Ending::Killed => {
                    self.crashes += 1;
                    self.end_process(node);
                }
                Ending::AtOnce => self.terminate(node),
                Ending::Overlapping => {
                    self.terminate(node);
                    self.pause_briefly();
                }
                Ending::OneByOne => {
                    self.terminate(node);
                    self.until(STOPS_WITHIN, |world| world.machines[node].process.is_none());
                }
            }
        }
        let have_ended = |world: &mut World| world.machines.iter().all(|machine| machine.process.is_none());
        self.until(STOPS_WITHIN, have_ended).then_some(()).ok_or_else(|| "a node does not stop".to_owned())
    }

    fn terminate(&mut self, node: usize) {
        self.log_event(&format!("node {node} is told to stop"));
        if let Some(process) = &self.machines[node].process {
            process.terminate();
        }
    }

    fn pause_briefly(&mut self) {
        let pause = Duration::from_nanos(self.random.below(TOGETHER_MAX.as_nanos() as u64));
        self.until(pause, |_| false);
    }
}

fn shuffled(nodes: usize, random: &mut Random) -> Vec<usize> {
    let mut order: Vec<usize> = (0..nodes).collect();
    for end in (1..nodes).rev() {
        order.swap(end, random.below(end as u64 + 1) as usize);
    }
    order
}

fn pick<T: Copy>(choices: &[T], random: &mut Random) -> T {
    choices[random.below(choices.len() as u64) as usize]
}

/// The disk after harm to its log. It is cut where there is no older copy to put back.
fn harmed(disk: &SimDisk, harm: Harm, random: &mut Random) -> SimDisk {
    let mut files = disk.files();
    let segments: Vec<usize> = (0..files.len()).filter(|at| files[*at].0.starts_with("aof-")).collect();
    let (any, last) = (pick(&segments, random), segments[segments.len() - 1]);
    match harm {
        Harm::Damaged => {
            let bytes = &mut files[any].1;
            let bit = random.below(bytes.len() as u64 * 8) as usize;
            bytes[bit / 8] ^= 1 << (bit % 8);
        }
        Harm::SegmentsMissing => drop(files.drain(any..=last)),
        Harm::Cut | Harm::Old | Harm::Lost => {
            let bytes = &mut files[last].1;
            let frames = bytes.len().saturating_sub(SEGMENT_HEADER_BYTES) as u64;
            bytes.truncate(SEGMENT_HEADER_BYTES + random.below(frames + 1) as usize);
        }
    }
    SimDisk::with_files(&files)
}
