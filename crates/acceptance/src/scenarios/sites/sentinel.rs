//! A cluster beside real Redis servers that fail over or restart empty: as their standby, and as their source.

use super::recovery::{fill, must_have};
use super::{entrance, expect, follow, require, run, start_peer};
use harness::Result;
use harness::cluster::{Cluster, FORM_TIMEOUT, Options};
use harness::context::Context;
use harness::report::Report;
use harness::servers::Target;
use std::net::{Ipv4Addr, SocketAddr};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// A follower whose link is down tries its source again within this time.
const RETRIED_WITHIN: Duration = Duration::from_secs(3);

/// A Sentinel process, which ends when this is dropped.
struct Sentinel(Child, SocketAddr);

impl Sentinel {
    fn start(context: &Context, redis: &Target, primary: SocketAddr) -> Result<Sentinel> {
        let port = harness::ports::free_ports(1)?[0];
        let file = context.artefacts().join("sentinel.conf");
        std::fs::create_dir_all(context.artefacts())?;
        let lines = [
            format!("bind 127.0.0.1\nport {port}\nsentinel monitor m 127.0.0.1 {} 1", primary.port()),
            "sentinel down-after-milliseconds m 2000\n".to_owned(),
        ];
        std::fs::write(&file, lines.join("\n"))?;
        let child = Command::new(&redis.program).arg(file).arg("--sentinel").stdout(Stdio::null()).spawn()?;
        Ok(Sentinel(child, (Ipv4Addr::LOCALHOST, port).into()))
    }
}

impl Drop for Sentinel {
    fn drop(&mut self) {
        if let Err(error) = self.0.kill().and_then(|()| self.0.wait()) {
            eprintln!("Sentinel does not end: {error}");
        }
    }
}

pub(crate) fn run_all(context: &Context) -> Result<Report> {
    let Ok(redis) = Target::redis_8(&context.root) else {
        return Ok(Report::skipped("Redis is not installed"));
    };
    let mut report = Report::default();
    require(
        &mut report,
        "Sentinel redirects a standby, and never changes its role",
        under_sentinel(context, &redis),
    );
    require(
        &mut report,
        "either side keeps its keys when the other restarts empty",
        restart_empty(context, &redis),
    );
    Ok(report)
}

fn under_sentinel(context: &Context, redis: &Target) -> Result<()> {
    let (primary, replica) = (start_peer(redis)?, start_peer(redis)?);
    let cluster = Cluster::formed(&context.binary, &Options::nodes(3))?;
    let standby = entrance(&cluster);
    fill(primary.address, 0..100, 64)?;
    follow(replica.address, primary.address).and_then(|()| follow(standby, primary.address))?;
    let sentinel = Sentinel::start(context, redis, primary.address)?;
    expect(sentinel.1, "SENTINEL REPLICAS m", "slave-priority 0")?;
    expect(sentinel.1, "SENTINEL REPLICAS m", "slave-priority 100")?;
    drop(primary);
    expect(replica.address, "ROLE", "master")?;
    fill(replica.address, 100..200, 64)?;
    expect(standby, "DBSIZE", "200")?;
    expect(sentinel.1, "SENTINEL FAILOVER m", "NOGOODSLAVE")?;

    // Sentinel orders a former replica back under the primary after 8 s.
    run(standby, "REPLICAOF NO ONE;SET own v")?;
    let orders = || {
        cluster.nodes.iter().map(|it| run(it.address.resp, "INFO commandstats")).collect::<Result<String>>()
    };
    let calls = |stats: String| {
        stats.split("cmdstat_slaveof:").skip(1).map(|it| it[..12].to_owned()).collect::<String>()
    };
    let before = calls(orders()?);
    harness::container::eventually(super::TIMEOUT, || {
        if calls(orders()?) == before { Err("no order".into()) } else { Ok(()) }
    })?;
    run(standby, "APPEND own w")?;
    must_have(standby, 201)
}

fn restart_empty(context: &Context, redis: &Target) -> Result<()> {
    let mut cluster = Cluster::formed(&context.binary, &Options::nodes(1))?;
    let (mut peer, ours) = (start_peer(redis)?, entrance(&cluster));
    fill(peer.address, 0..100, 64)?;
    follow(ours, peer.address)?;
    peer.restart("Redis", FORM_TIMEOUT)?;
    must_have(peer.address, 0)?;
    expect(ours, "INFO replication", "master_link_stopped:source-loss")?;
    // Neither clients that refill the Redis nor a redirect by Sentinel is the operator's word.
    let other = start_peer(redis)?;
    fill(peer.address, 100..300, 64).and_then(|()| follow(other.address, peer.address))?;
    std::thread::sleep(RETRIED_WITHIN);
    run(other.address, "REPLICAOF NO ONE")?;
    run(ours, &format!("CLIENT SETNAME sentinel-1-cmd;REPLICAOF 127.0.0.1 {}", other.address.port()))?;
    std::thread::sleep(RETRIED_WITHIN);
    expect(ours, "INFO replication", "master_link_stopped:source-loss")?;
    run(ours, "REPLICAOF NO ONE")?;
    must_have(ours, 100)?;

    follow(peer.address, ours)?;
    cluster.nodes[0].kill().and_then(|()| cluster.nodes[0].start())?;
    cluster.wait_settled(1, FORM_TIMEOUT)?;
    std::thread::sleep(RETRIED_WITHIN);
    must_have(peer.address, 100)?;
    run(ours, "CONFIG SET on-source-loss follow;SET new v")?;
    expect(peer.address, "KEYS *", "[new]")
}
