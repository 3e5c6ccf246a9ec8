//! Total outages of three nodes with `appendfsync always` under load, after which one disk is worse off.
//!
//! The long form takes every way of ending the processes, with every harm to every disk. No acknowledged
//! write may be lost, and the cluster has to heal without an operator.

use crate::models::registers::Registers;
use harness::Result;
use harness::cluster::{Cluster, Node, Options};
use harness::context::Context;
use harness::report::Report;
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;
use std::thread::sleep;
use std::time::Duration;
use stdx::Random;

use super::{CALM, HEAL_TIMEOUT, PACE, REGISTERS_PER_WRITER, WRITERS};

const NODES: usize = 3;
const STOP_TIMEOUT: Duration = Duration::from_secs(20);

/// How the processes end.
#[derive(Clone, Copy, Debug)]
enum Ending {
    /// SIGTERM in this order, each once the one before has exited.
    OneByOne([usize; NODES]),
    /// SIGTERM to all in the same moment.
    AtOnce,
    /// `kill -9` of all.
    Killed,
}

const ENDINGS: [Ending; 8] = [
    Ending::OneByOne([0, 1, 2]),
    Ending::OneByOne([0, 2, 1]),
    Ending::OneByOne([1, 0, 2]),
    Ending::OneByOne([1, 2, 0]),
    Ending::OneByOne([2, 0, 1]),
    Ending::OneByOne([2, 1, 0]),
    Ending::AtOnce,
    Ending::Killed,
];

/// What happens to one node's directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Harm {
    Lost,
    /// A bit of its log is flipped.
    Damaged,
    /// Its log ends early.
    Cut,
    /// It is replaced by an earlier copy of itself.
    Old,
}

const HARMS: [Harm; 4] = [Harm::Lost, Harm::Damaged, Harm::Cut, Harm::Old];

#[derive(Clone, Copy, Debug)]
struct Outage {
    ending: Ending,
    harm: Harm,
    victim: usize,
}

/// Plays the outages on one cluster, in an order that `random` chooses.
pub(super) fn run(context: &Context, report: &mut Report, random: &mut Random) -> Result<()> {
    let mut outages = Vec::new();
    for ending in ENDINGS {
        for harm in HARMS {
            outages.extend((0..NODES).map(|victim| Outage { ending, harm, victim }));
        }
    }
    let rounds = context.rounds(outages.len() as u64, 1).min(outages.len() as u64);
    let options = Options::nodes(NODES).flag("--appendonly", "yes").flag("--appendfsync", "always");
    let mut cluster = Cluster::formed(&context.binary, &options)?;
    let nodes = cluster.addresses();
    let registers = Registers::new("outage", WRITERS * REGISTERS_PER_WRITER);
    let played: Result<()> = registers.under_writes(&nodes, WRITERS, PACE, random, |random| {
        (0..rounds).try_for_each(|_| {
            let outage = outages.swap_remove(random.below(outages.len() as u64) as usize);
            println!("   {outage:?}");
            outage.play(&mut cluster, random).map_err(|error| format!("{outage:?}: {error}"))?;
            registers.verify_closed(&nodes);
            Ok(())
        })
    });
    if played.is_ok() {
        registers.verify_all(&nodes);
    }
    report.note(format!("{rounds} total outages: {}", registers.counts()));
    registers.samples().into_iter().for_each(|sample| report.note(sample));
    report.require_ok("every total outage ends whole", played);
    report.exactly("acknowledged writes lost in total outages", registers.lost.load(Relaxed), 0);
    report.exactly("refused or unsent writes seen in total outages", registers.phantoms.load(Relaxed), 0);
    Ok(())
}

impl Outage {
    fn play(self, cluster: &mut Cluster, random: &mut Random) -> Result<()> {
        let data = cluster.nodes[self.victim].data_dir().to_owned();
        let backup = data.with_extension("old");
        sleep(CALM);
        if self.harm == Harm::Old {
            // A paused process leaves its files as a snapshot of the file system would.
            cluster.nodes[self.victim].pause()?;
            copy_directory(&data, &backup)?;
            cluster.nodes[self.victim].resume()?;
            cluster.wait_settled(NODES, HEAL_TIMEOUT)?;
            sleep(CALM);
        }
        self.end_all(&mut cluster.nodes)?;
        match self.harm {
            Harm::Lost => cluster.wipe(self.victim)?,
            Harm::Old => {
                fs::remove_dir_all(&data)?;
                fs::rename(&backup, &data)?;
            }
            Harm::Damaged | Harm::Cut => {
                let segment = last_segment(&data)?;
                let mut bytes = fs::read(&segment)?;
                // Zeros follow the frames of a process that was killed.
                let used = bytes.iter().rposition(|byte| *byte != 0).ok_or("the segment is empty")?;
                let at = random.below(used as u64 + 1) as usize;
                match self.harm {
                    Harm::Damaged => bytes[at] ^= 1,
                    _ => bytes.truncate(at),
                }
                fs::write(&segment, bytes)?;
            }
        }
        cluster.nodes.iter_mut().try_for_each(Node::start)?;
        cluster.wait_settled(NODES, HEAL_TIMEOUT).map(drop)
    }

    fn end_all(self, nodes: &mut [Node]) -> Result<()> {
        match self.ending {
            Ending::OneByOne(order) => {
                order.into_iter().try_for_each(|node| nodes[node].terminate().map(drop))
            }
            Ending::AtOnce => {
                nodes.iter().try_for_each(Node::ask_to_stop)?;
                nodes.iter_mut().try_for_each(|node| node.wait_exit(STOP_TIMEOUT).map(drop))
            }
            Ending::Killed => nodes.iter_mut().try_for_each(Node::kill),
        }
    }
}

fn last_segment(data: &Path) -> Result<PathBuf> {
    let mut last = None;
    for entry in fs::read_dir(data.join("appendonlydir"))? {
        last = last.max(Some(entry?.path()).filter(|path| path.extension().is_some_and(|it| it == "log")));
    }
    Ok(last.ok_or("the log has no segment")?)
}

fn copy_directory(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            copy_directory(&entry.path(), &to.join(entry.file_name()))?;
        } else {
            fs::copy(entry.path(), to.join(entry.file_name()))?;
        }
    }
    Ok(())
}
