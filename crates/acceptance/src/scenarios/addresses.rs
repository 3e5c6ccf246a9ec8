//! Nodes in containers find each other while names and addresses change and packets are lost.

use crate::programs::{items, passes};
use harness::Result;
use harness::container::{Process, Runtime, Spec, eventually, one_cluster};
use harness::context::Context;
use harness::network::{Loss, play_on_hosts};
use harness::report::Report;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::thread::sleep;
use std::time::Duration;

const HOSTS: usize = 6;
const PASSWORD: &str = "password";
const COMMON: &str =
    "server --bind=0.0.0.0 --dir=/data --requirepass=password --cluster-secret=0123456789abcdef";
const JOIN: &str = "--join=seeds:7946";
const BOOTSTRAP: &str = "--join=seeds:7946 --bootstrap-expect=3";
const ORDERS: [[usize; 3]; 6] = [[2, 0, 1], [1, 2, 0], [0, 1, 2], [2, 1, 0], [0, 2, 1], [1, 0, 2]];
const LOSS_PERCENT: u32 = 20;
const TIMEOUT: Duration = Duration::from_secs(60);
/// Several times what nodes take to create a cluster.
const WATCH: Duration = Duration::from_secs(2);

type Case = fn(&mut Hosts<'_>) -> Result<()>;

const CASES: &[(&str, Case)] = &[
    ("bootstrap under packet loss", bootstrap_under_loss),
    ("new nodes that are cut off", scaled_up),
    ("namesakes at new addresses", namesakes),
    ("no default route", no_default_route),
    ("a join name is resolved again", join_name),
    ("an advertised host name", advertised_name),
    ("memory limit warning", memory_warning),
];

pub(crate) fn run(context: &Context) -> Result<Report> {
    play_on_hosts(HOSTS, |network| {
        let mut report = Report::default();
        for (name, case) in CASES {
            let runtime = Runtime::new(context, network, &format!("addresses/{}", name.replace(' ', "-")))?;
            network.lose(&[])?;
            (0..HOSTS).try_for_each(|host| network.renumber(host).map(drop))?;
            let outcome = case(&mut Hosts { context, runtime: &runtime, servers: BTreeMap::new() });
            if outcome.is_err() {
                report.note(format!("logs in {}", runtime.logs().display()));
            }
            passes(&mut report, name, outcome);
        }
        Ok(report)
    })
}

/// The servers of one case, by host. No host has a default route.
struct Hosts<'a> {
    context: &'a Context,
    runtime: &'a Runtime<'a>,
    servers: BTreeMap<usize, Process>,
}

impl Hosts<'_> {
    fn start(&mut self, host: usize, flags: &str) -> Result<()> {
        self.servers.insert(host, self.runtime.start(host, &spec(host, flags))?);
        eventually(TIMEOUT, || self.status(host)).map(drop)
    }

    /// `kill -9`; the host gets a new address.
    fn kill(&mut self, host: usize) -> Result<Ipv4Addr> {
        self.servers.remove(&host);
        self.runtime.network.renumber(host)
    }

    /// Makes the name `seeds` resolve to these hosts.
    fn seeds(&self, hosts: &[usize]) -> Result<()> {
        let all = self.runtime.network.nodes();
        self.runtime.publish(&hosts.iter().map(|host| ("seeds", all[*host].address)).collect::<Vec<_>>())
    }

    fn bootstrap(&mut self) -> Result<Value> {
        self.seeds(&[0, 1, 2])?;
        (0..3).try_for_each(|host| self.start(host, BOOTSTRAP))?;
        self.settled()
    }

    fn status(&self, host: usize) -> Result<Value> {
        let status = self.servers[&host].get("/api/cluster/status", PASSWORD)?;
        ensure(status["cluster_id"].is_string(), &status.to_string())?;
        Ok(status)
    }

    /// The ids of the clusters that the servers belong to.
    fn clusters(&self) -> Result<BTreeSet<String>> {
        let all: Vec<Value> = self.servers.keys().map(|host| self.status(*host)).collect::<Result<_>>()?;
        let ids = all.iter().filter_map(|status| status["cluster_id"].as_str());
        Ok(ids.filter(|id| id.bytes().any(|digit| digit != b'0')).map(str::to_owned).collect())
    }

    /// Waits for one settled cluster that knows every server at its present address; returns its id.
    fn settled(&self) -> Result<Value> {
        let servers: Vec<_> = self.servers.values().collect();
        eventually(TIMEOUT, || {
            let status = one_cluster(&servers, PASSWORD)?;
            let is_known = |server: &&Process| {
                items(&status["members"]).any(|member| member["gossip"] == format!("{}:7946", server.address))
            };
            ensure(servers.iter().all(is_known), &format!("wrong addresses in {status}"))?;
            Ok(status["cluster_id"].clone())
        })
    }
}

fn spec(host: usize, flags: &str) -> Spec {
    let line = format!("{COMMON} --node-id=node-{host} {flags}");
    Spec { arguments: line.split_whitespace().map(str::to_owned).collect(), ..Spec::default() }
}

fn ensure(holds: bool, otherwise: &str) -> Result<()> {
    if holds { Ok(()) } else { Err(otherwise.into()) }
}

/// Loss in both directions between two groups of hosts.
fn between(some: &[usize], others: &[usize], percent: u32) -> Vec<Loss> {
    let pairs =
        some.iter().flat_map(|one| others.iter().flat_map(move |other| [(*one, *other), (*other, *one)]));
    let pairs: BTreeSet<_> = pairs.filter(|(from, to)| from != to).collect();
    pairs.into_iter().map(|(from, to)| Loss { from, to, percent }).collect()
}

/// No cluster while one node is cut off; then one, created while packets are still lost.
fn bootstrap_under_loss(hosts: &mut Hosts<'_>) -> Result<()> {
    let network = hosts.runtime.network;
    for order in ORDERS.iter().cycle().take(hosts.context.rounds(6, 2) as usize) {
        hosts.seeds(&[0, 1, 2])?;
        let lossy = between(order, order, LOSS_PERCENT);
        network.lose(&[between(&[0], &[1, 2], 100), lossy.clone()].concat())?;
        order.iter().try_for_each(|host| hosts.start(*host, BOOTSTRAP))?;
        sleep(WATCH);
        ensure(hosts.clusters()?.is_empty(), "fewer than three nodes have created a cluster")?;
        network.lose(&lossy)?;
        let mut seen = BTreeSet::new();
        eventually(TIMEOUT, || {
            seen.extend(hosts.clusters()?);
            (0..3).try_for_each(|host| ensure(hosts.status(host)?["epoch"] != 0, "a node is in no cluster"))
        })?;
        network.lose(&[])?;
        hosts.settled()?;
        seen.extend(hosts.clusters()?);
        ensure(seen.len() == 1, &format!("started as {order:?}: clusters {seen:?}"))?;
        order.iter().try_for_each(|host| hosts.kill(*host).and_then(|_| hosts.runtime.wipe(*host)))?;
    }
    Ok(())
}

/// Three more nodes with the same flags, which reach only each other, create no second cluster.
fn scaled_up(hosts: &mut Hosts<'_>) -> Result<()> {
    let id = hosts.bootstrap()?;
    hosts.runtime.network.lose(&between(&[0, 1, 2], &[3, 4, 5], 100))?;
    hosts.seeds(&[0, 1, 2, 3, 4, 5])?;
    (3..6).try_for_each(|host| hosts.start(host, BOOTSTRAP))?;
    sleep(WATCH);
    ensure(hosts.clusters()?.len() == 1, "the new nodes have created a cluster")?;
    hosts.runtime.network.lose(&[])?;
    ensure(hosts.settled()? == id, "another cluster was created")
}

/// Every node is killed and replaced, the next as soon as the last is ready.
fn namesakes(hosts: &mut Hosts<'_>) -> Result<()> {
    let id = hosts.bootstrap()?;
    for host in (0..3).cycle().take(3 * hosts.context.rounds(3, 1) as usize) {
        hosts.kill(host)?;
        hosts.runtime.wipe(host)?;
        hosts.seeds(&[0, 1, 2])?;
        hosts.start(host, BOOTSTRAP)?;
        eventually(TIMEOUT, || {
            let answer = hosts.servers[&host].get("/readyz", PASSWORD)?;
            ensure(answer["ready"] == true, &answer.to_string())
        })?;
        for server in hosts.servers.values() {
            ensure(!server.log()?.contains("the quorum is lost"), "the quorum was lost")?;
        }
    }
    ensure(hosts.settled()? == id, "another cluster was created")?;
    ensure(items(&hosts.status(0)?["members"]).count() == 3, "a predecessor is still a member")
}

/// With one interface a node advertises that. With two it names the directive, which then decides.
fn no_default_route(hosts: &mut Hosts<'_>) -> Result<()> {
    hosts.seeds(&[0])?;
    hosts.start(0, "")?;
    hosts.settled()?;
    ensure(!hosts.servers[&0].log()?.contains("advertise-address"), "a warning with one interface")?;
    let host = 1;
    hosts.runtime.network.with_second_interface(host, || {
        let unsure = hosts.runtime.start(host, &spec(host, "--join=nobody:7946"))?;
        eventually(TIMEOUT, || {
            ensure(unsure.log()?.contains("advertise-address"), "the directive is not named")
        })?;
        let address = unsure.address;
        drop(unsure);
        hosts.start(host, &format!("{JOIN} --advertise-address={address}"))?;
        hosts.settled().map(drop)
    })
}

/// The name first gives only other joiners. Later two nodes move, and only the third can find them.
fn join_name(hosts: &mut Hosts<'_>) -> Result<()> {
    hosts.seeds(&[1, 2])?;
    hosts.start(0, "")?;
    (1..3).try_for_each(|host| hosts.start(host, JOIN))?;
    sleep(WATCH);
    ensure(hosts.status(1)?["quorum"] == false, "joined a cluster that no name leads to")?;
    hosts.seeds(&[0, 1, 2])?;
    let id = hosts.settled()?;
    eventually(TIMEOUT, || {
        ensure(items(&hosts.status(2)?["members"]).all(|member| member["voter"] == true), "not all vote")
    })?;
    // The two are down when the third moves, so they do not know its address.
    (0..3).try_for_each(|host| hosts.kill(host).map(drop))?;
    hosts.start(2, JOIN)?;
    (0..2).try_for_each(|host| hosts.start(host, "--join=nobody:7946"))?;
    sleep(WATCH);
    ensure(hosts.status(2)?["quorum"] == false, "found nodes that no name leads to")?;
    hosts.seeds(&[0, 1, 2])?;
    ensure(hosts.settled()? == id, "another cluster was created")
}

/// A node with two interfaces is reached at the address of its name, also after that has changed.
fn advertised_name(hosts: &mut Hosts<'_>) -> Result<()> {
    let id = hosts.bootstrap()?;
    hosts.runtime.network.with_second_interface(2, || {
        for _ in 0..2 {
            let address = hosts.kill(2)?;
            hosts.runtime.publish(&[("seeds", hosts.servers[&0].address), ("third.test", address)])?;
            hosts.start(2, &format!("{BOOTSTRAP} --advertise-address=third.test"))?;
            ensure(hosts.settled()? == id, "another cluster was created")?;
        }
        Ok(())
    })
}

fn memory_warning(hosts: &mut Hosts<'_>) -> Result<()> {
    let limit = Some(256 << 20);
    for (memory_limit, flags, warns) in
        [(limit, "", true), (limit, "--maxmemory=75%", false), (None, "", false)]
    {
        let server = hosts.runtime.start(0, &Spec { memory_limit, ..spec(0, flags) })?;
        eventually(TIMEOUT, || one_cluster(&[&server], PASSWORD))?;
        let log = server.log()?;
        ensure(log.contains("set maxmemory") == warns, &format!("{memory_limit:?} {flags}: {log}"))?;
    }
    Ok(())
}
