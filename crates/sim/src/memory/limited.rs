//! A simulated cluster with memory limits, and one client that waits for its replies.

use std::time::Duration;

use protocol::Value;
use store::eviction::Policy;

use crate::scale::is_formed;
use crate::setup::Setup;
use crate::world::World;

/// How long a cluster may take to settle, or to answer.
const PATIENCE: Duration = Duration::from_secs(30);

/// The cluster, and what has been seen of it.
pub(super) struct Limited {
    pub(super) world: World,
    /// The most that any node has held, in percent of its limit.
    pub(super) peak_percent: u64,
}

impl Limited {
    /// One machine for each limit, of which none runs yet.
    pub(super) fn new(setup: Setup, limits: &[u64], policy: Policy) -> Limited {
        let mut world = World::new(Setup {
            nodes: limits.len(),
            clients: 0,
            readers: 0,
            forward_timeout: Duration::from_secs(5),
            is_persistent: false,
            is_unattended: false,
            crashes_in_raft: false,
            piece_bytes: None,
            // The checkers count plain bytes.
            compression: stdx::stores::Compression::No,
            ..setup
        });
        world.machines.iter_mut().zip(limits).for_each(|(machine, limit)| machine.memory = (*limit, policy));
        Limited { world, peak_percent: 0 }
    }

    /// Starts those of the first `nodes` machines that do not run, and waits until all is in place.
    pub(super) fn start(&mut self, nodes: usize) -> Result<(), String> {
        for node in 0..nodes {
            if self.world.machines[node].process.is_none() {
                self.world.start(node);
            }
        }
        let is_done = self.until(PATIENCE, |world| is_formed(world, nodes));
        is_done.then_some(()).ok_or_else(|| format!("the cluster did not settle at {:?}%", self.percents()))
    }

    pub(super) fn until(&mut self, limit: Duration, mut done: impl FnMut(&mut World) -> bool) -> bool {
        self.world.until(limit, |world| {
            self.peak_percent = percents(world).fold(self.peak_percent, u64::max);
            done(world)
        })
    }

    pub(super) fn wait(&mut self, time: Duration) {
        self.until(time, |_| false);
    }

    /// Sends inline commands to a node in one pipeline. That takes at least 10 ms.
    pub(super) fn call(&mut self, node: usize, lines: &[String]) -> Result<Vec<Value>, String> {
        let connection = self.world.connect_to(node).ok_or("the node does not run")?;
        let (place, key) = (connection.place, connection.key);
        self.world.loaders.push((connection, Vec::new()));
        self.world.deliver(place, key, (lines.join("\r\n") + "\r\n").into_bytes());
        let began = self.world.now;
        let is_answered = self.until(PATIENCE, |world| {
            world.now > began && world.loaders.last().is_some_and(|(_, replies)| replies.len() == lines.len())
        });
        self.world.turn(place, |worker| worker.closed(key));
        Ok(self.world.loaders.pop().filter(|_| is_answered).ok_or("a pipeline was not answered")?.1)
    }

    /// Like [`Limited::call`]; returns how many commands got `OOM`. Any other error fails.
    pub(super) fn refusals(&mut self, node: usize, lines: &[String]) -> Result<usize, String> {
        self.call(node, lines)?
            .into_iter()
            .map(|reply| match reply {
                Value::Error(text) if text.starts_with(b"OOM") => Ok(1),
                Value::Error(text) => Err(String::from_utf8_lossy(&text).into_owned()),
                _ => Ok(0),
            })
            .sum()
    }

    /// How full each running node is.
    pub(super) fn percents(&self) -> Vec<u64> {
        percents(&self.world).collect()
    }

    /// The same for all together.
    pub(super) fn total_percent(&self) -> u64 {
        usage(&self.world).map(|it| it.0).sum::<u64>() * 100 / usage(&self.world).map(|it| it.1).sum::<u64>()
    }
}

fn percents(world: &World) -> impl Iterator<Item = u64> {
    usage(world).map(|(used, limit)| (used * 100).div_ceil(limit))
}

fn usage(world: &World) -> impl Iterator<Item = (u64, u64)> {
    world.machines.iter().filter_map(|it| Some((it.process.as_ref()?.shared.data_bytes(), it.memory.0)))
}
