//! What goes wrong with a node or between nodes, and how it ends again.

use harness::Result;
use harness::cluster::{Cluster, Node};
use harness::machine::Machine;
use harness::network::{Loss, Network};
use harness::resp_client::{RespClient, encode};
use std::fmt;
use std::thread::sleep;
use std::time::Duration;
use stdx::Random;

/// The packet loss of a bad link, in percent.
const LOSS_PERCENT: u32 = 20;
/// What is left of a link that is nearly full.
const NARROW_MEGABITS: u32 = 2;
/// How far a clock is set forward; it is set back by as much.
const CLOCK_AHEAD_SECONDS: i64 = 600;

/// How long a long command takes, and a time by which primaries have noticed the missing acknowledgements.
const BUSY_SECONDS: &str = "3.5";
const KILL_AFTER: Duration = Duration::from_millis(2_500);

/// A kind of fault.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Fault {
    /// `kill -9`; the node comes back with its disk.
    Kill,
    /// `kill -9`; the node comes back with an empty disk.
    Wipe,
    /// SIGTERM; the node comes back.
    Restart,
    /// `kill -9` while another node has long been busy with one command.
    KillBesideBusy,
    /// A long command keeps a worker of the node busy.
    Busy,
    /// SIGSTOP and SIGCONT.
    Pause,
    /// Neither nodes nor clients reach the node.
    Isolated,
    /// The other nodes and this one do not reach each other; clients reach all.
    CutOff,
    /// The node receives nothing from other nodes, but they receive its packets.
    Deaf,
    /// No other node receives this node's packets, but it receives theirs.
    Mute,
    /// Two nodes do not reach each other.
    Apart,
    /// A minority of the nodes and the rest do not reach each other.
    Split,
    /// A share of all packets to and from the node is lost.
    Lossy,
    /// The node can send little.
    Narrow,
    /// The node's disk is full.
    FullDisk,
    /// The node's clock is set forward, and back at the end.
    Clock,
}

/// All kinds of faults, starting with those that lose a node's memory.
pub(crate) const FAULTS: [Fault; 16] = [
    Fault::Kill,
    Fault::Wipe,
    Fault::Restart,
    Fault::KillBesideBusy,
    Fault::Busy,
    Fault::Pause,
    Fault::Isolated,
    Fault::CutOff,
    Fault::Deaf,
    Fault::Mute,
    Fault::Apart,
    Fault::Split,
    Fault::Lossy,
    Fault::Narrow,
    Fault::FullDisk,
    Fault::Clock,
];
/// How many of [`FAULTS`] lose a node's memory. Only one of two copies may be lost, so two of them at once
/// may legitimately lose data, as may one that follows another fault before all replicas are in sync.
const FORGETTING: usize = 4;

/// A fault that is to last for a while.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Trouble {
    /// What it is.
    pub(crate) fault: Fault,
    /// The affected node.
    pub(crate) victim: usize,
    /// Another node, where it takes two.
    other: usize,
}

impl fmt::Display for Trouble {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} node-{}", self.fault, self.victim + 1)?;
        if matches!(self.fault, Fault::Apart | Fault::KillBesideBusy) {
            write!(f, " and node-{}", self.other + 1)
        } else {
            Ok(())
        }
    }
}

impl Trouble {
    /// This fault, of a random node among `nodes`.
    pub(crate) fn new(fault: Fault, nodes: usize, random: &mut Random) -> Trouble {
        let victim = random.below(nodes as u64) as usize;
        Trouble { fault, victim, other: another(victim, nodes, random) }
    }

    /// A fault that may overlap this one: it affects another node, and loses no memory.
    pub(crate) fn companion(&self, nodes: usize, random: &mut Random) -> Trouble {
        let lasting = &FAULTS[FORGETTING..];
        let fault = lasting[random.below(lasting.len() as u64) as usize];
        let victim = another(self.victim, nodes, random);
        Trouble { fault, victim, other: another(victim, nodes, random) }
    }

    /// Starts the fault, except for packet loss.
    pub(crate) fn begin(&self, cluster: &mut Cluster, network: &Network) -> Result<()> {
        if self.fault == Fault::KillBesideBusy {
            keep_busy(&cluster.nodes[self.other])?;
            sleep(KILL_AFTER);
        }
        let node = &mut cluster.nodes[self.victim];
        match self.fault {
            Fault::Kill | Fault::Wipe | Fault::KillBesideBusy => node.kill(),
            Fault::Busy => keep_busy(node),
            Fault::Restart => node.terminate().map(drop),
            Fault::Pause => node.pause(),
            Fault::Narrow => network.narrow(self.victim, Some(NARROW_MEGABITS)),
            Fault::FullDisk => machine(node)?.fill_disk(),
            Fault::Clock => machine(node)?.set_clock(CLOCK_AHEAD_SECONDS),
            _ => Ok(()),
        }
    }

    /// Ends the fault, except for packet loss.
    pub(crate) fn end(&self, cluster: &mut Cluster, network: &Network) -> Result<()> {
        if self.fault == Fault::Wipe {
            cluster.wipe(self.victim)?;
        }
        let node = &mut cluster.nodes[self.victim];
        match self.fault {
            Fault::Kill | Fault::Wipe | Fault::Restart | Fault::KillBesideBusy => node.start(),
            Fault::Pause => node.resume(),
            Fault::Narrow => network.narrow(self.victim, None),
            Fault::FullDisk => machine(node)?.free_disk(),
            Fault::Clock => machine(node)?.set_clock(0),
            _ => Ok(()),
        }
    }

    /// The packets that are lost while it lasts, among `nodes` nodes and the host of the clients.
    pub(crate) fn losses(&self, nodes: usize, clients: usize) -> Vec<Loss> {
        let victim = self.victim;
        let others = || (0..nodes).filter(move |&node| node != victim);
        let to = |percent: u32| move |from: usize| Loss { from, to: victim, percent };
        let from = |percent: u32| move |to: usize| Loss { from: victim, to, percent };
        match self.fault {
            Fault::Isolated => {
                let all = || others().chain([clients]);
                all().map(to(100)).chain(all().map(from(100))).collect()
            }
            Fault::CutOff => others().map(to(100)).chain(others().map(from(100))).collect(),
            Fault::Deaf => others().map(to(100)).collect(),
            Fault::Mute => others().map(from(100)).collect(),
            Fault::Apart => vec![to(100)(self.other), from(100)(self.other)],
            Fault::Split => split(victim, nodes),
            Fault::Lossy => others().map(to(LOSS_PERCENT)).chain(others().map(from(LOSS_PERCENT))).collect(),
            _ => Vec::new(),
        }
    }
}

/// The command runs although its client is gone.
fn keep_busy(node: &Node) -> Result<()> {
    let mut request = Vec::new();
    encode(&["DEBUG", "SLEEP", BUSY_SECONDS], &mut request);
    Ok(RespClient::connect(node.address.resp, KILL_AFTER)?.send(&request)?)
}

fn machine(node: &Node) -> Result<&Machine> {
    node.machine
        .as_ref()
        .ok_or_else(|| format!("{} has no disk and clock of its own", node.address.name).into())
}

/// Between the largest minority that begins with `first`, and all others.
fn split(first: usize, nodes: usize) -> Vec<Loss> {
    let is_in_minority = |node: usize| (node + nodes - first) % nodes < (nodes - 1) / 2;
    let pairs = (0..nodes).flat_map(|from| (0..nodes).map(move |to| (from, to)));
    pairs
        .filter(|&(from, to)| is_in_minority(from) != is_in_minority(to))
        .map(|(from, to)| Loss { from, to, percent: 100 })
        .collect()
}

fn another(than: usize, nodes: usize, random: &mut Random) -> usize {
    (than + 1 + random.below(nodes as u64 - 1) as usize) % nodes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_split_leaves_a_majority() {
        let lost = split(4, 5);
        // Nodes 4 and 0 against 1, 2 and 3, both ways.
        assert_eq!(lost.len(), 2 * 2 * 3);
        assert!(lost.iter().all(|loss| [4, 0].contains(&loss.from) != [4, 0].contains(&loss.to)));
    }

    #[test]
    fn a_second_fault_hits_another_node_and_erases_no_data() {
        let mut random = Random::seeded(1);
        for _ in 0..200 {
            let trouble = Trouble::new(Fault::Kill, 3, &mut random);
            let companion = trouble.companion(3, &mut random);
            assert_ne!(trouble.victim, companion.victim);
            assert_ne!(companion.victim, companion.other);
            assert!(!FAULTS[..FORGETTING].contains(&companion.fault));
        }
    }
}
