//! Servers that serve together, and what a load costs all of them.

use super::{BASELINE, OURS, Settings};
use harness::Result;
use harness::cluster::{Cluster, Options};
use harness::generator::{Generator, words};
use harness::kernel_counts::run_time;
use harness::resp_client::{Reply, RespClient};
use harness::servers::{BOTH_PROCESSORS, DEFAULT_THREADS, Running, SERVER_PROCESSOR, Target};
use std::net::SocketAddr;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(60);

/// How many nodes we have, and their threads. Beside three of ours, a peer has a replica that it does not wait for.
#[derive(Clone, Copy)]
pub(super) struct Shape {
    pub(super) nodes: usize,
    pub(super) threads: usize,
}

impl Shape {
    pub(super) const ONE: Shape = Shape { nodes: 1, threads: 1 };
    pub(super) const THREE: Shape = Shape { nodes: 3, threads: 1 };

    pub(super) const fn with_default_threads(self) -> Shape {
        Shape { threads: DEFAULT_THREADS, ..self }
    }

    pub(super) fn title(self) -> String {
        let nodes = if self.nodes == 1 { "one node" } else { "three nodes" };
        format!("{nodes}{}", if self.threads == DEFAULT_THREADS { "" } else { ", `io-threads 1`" })
    }
}

/// Clients connect to the first. A group that waits for its turn is left running, since a paused cluster would fail over.
pub(super) struct Group {
    pub(super) name: &'static str,
    pub(super) addresses: Vec<SocketAddr>,
    pub(super) pids: Vec<u32>,
    is_ours: bool,
    _processes: (Option<Cluster>, Vec<Running>),
}

impl Group {
    /// HyperCache, Valkey, and the build of `--beside`. Each holds one copy of its data in `megabytes`, under LRU.
    pub(super) fn caches(
        settings: &Settings,
        targets: &[Target],
        shape: Shape,
        megabytes: u64,
        more: &dyn Fn(&Target) -> Vec<&'static str>,
    ) -> Result<Vec<Group>> {
        let start = |target: &Target| {
            let copies_each =
                if target.is_hypercache() && shape.nodes > 1 { 2.0 / shape.nodes as f64 } else { 1.0 };
            let limit = (((megabytes << 20) as f64 * copies_each) as u64).to_string();
            let flags =
                [&["--maxmemory", &limit, "--maxmemory-policy", "allkeys-lru"][..], &more(target)].concat();
            Group::start(target, shape, &flags)
        };
        Group::contenders(settings, targets)?.iter().map(start).collect()
    }

    /// HyperCache, Valkey, and the build of `--beside`.
    pub(super) fn contenders(settings: &Settings, targets: &[Target]) -> Result<Vec<Target>> {
        let other = settings.beside.as_deref().map(Target::hypercache).transpose()?;
        let other = other.map(|it| it.on_loop("the other build", None));
        Ok([targets[OURS].clone(), targets[BASELINE].clone()].into_iter().chain(other).collect())
    }

    /// A lone server with one thread has a processor to itself. Others share two with the load.
    pub(super) fn start(target: &Target, shape: Shape, flags: &[&str]) -> Result<Group> {
        let (name, is_ours) = (target.name, target.is_hypercache());
        if shape.nodes > 1 && is_ours {
            let mut options = Options { flags: words(flags), ..Options::nodes(shape.nodes) };
            if shape.threads != DEFAULT_THREADS {
                options = options.flag("--io-threads", &shape.threads.to_string());
            }
            let cluster = Cluster::formed(&target.program, &options)?;
            let addresses = cluster.nodes.iter().map(|node| node.address.resp).collect();
            let pids = cluster.nodes.iter().map(|node| node.pid()).collect::<Result<_>>()?;
            return Ok(Group { name, addresses, pids, is_ours, _processes: (Some(cluster), Vec::new()) });
        }
        let servers = if shape.nodes > 1 {
            Running::with_replica(target, flags)?.into()
        } else {
            let processors = if shape.threads == 1 { SERVER_PROCESSOR } else { BOTH_PROCESSORS };
            vec![Running::start_with(target, processors, shape.threads, &words(flags))?]
        };
        let (addresses, pids) = servers.iter().map(|server| (server.address, server.pid())).unzip();
        Ok(Group { name, addresses, pids, is_ours, _processes: (None, servers) })
    }

    pub(super) fn connect(&self) -> Result<RespClient> {
        Ok(RespClient::connect(self.addresses[0], TIMEOUT)?)
    }

    pub(super) fn generator<'a>(&self, settings: &'a Settings) -> Generator<'a> {
        Generator {
            binary: &settings.binary,
            processors: BOTH_PROCESSORS,
            address: self.addresses[0],
            protocol: "resp",
        }
    }

    /// A count of the kernel, summed over the processes.
    pub(super) fn sum<T: std::iter::Sum>(&self, count: fn(u32) -> Result<T>) -> Result<T> {
        self.pids.iter().map(|pid| count(*pid)).sum()
    }

    /// The CPU time in us that the processes take for each of the requests that `load` counts.
    pub(super) fn cpu_us_of(&self, load: impl FnOnce() -> Result<u64>) -> Result<f64> {
        let before = self.sum(run_time)?;
        let requests = load().map_err(|error| format!("{}: {error}", self.name))?;
        Ok(self.sum(run_time)?.saturating_sub(before).as_secs_f64() * 1e6 / requests as f64)
    }

    /// Fails if a peer's replica had to start over: it has not done the same work.
    pub(super) fn check_replica(&self) -> Result<()> {
        if !self.is_ours && self.pids.len() > 1 && self.connect()?.figure("stats", "sync_full")? != 1 {
            return Err(format!("{}'s replica fell behind and was synchronized again", self.name).into());
        }
        Ok(())
    }
}

/// Sends a command whose words are separated by spaces. Fails on an error reply.
pub(super) fn call(client: &mut RespClient, command: &str) -> Result<Reply> {
    match client.command(&command.split(' ').collect::<Vec<_>>())? {
        Reply::Error(error) => Err(format!("{command}: {error}").into()),
        reply => Ok(reply),
    }
}
