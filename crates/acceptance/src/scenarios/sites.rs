//! What is built on cuts: followers, a second site, backups, and the recovery of a whole cluster.

pub(super) mod backups;
mod bank;
pub(super) mod contents;
pub(super) mod follower_cost;
pub(super) mod followers;
pub(super) mod power_loss;
pub(super) mod recovery;
mod scripted_source;
pub(super) mod second_site;
pub(super) mod sentinel;
pub(super) mod speed;

use harness::Result;
use harness::cluster::{Cluster, FORM_TIMEOUT};
use harness::container::eventually;
use harness::report::Report;
use harness::resp_client::{Reply, RespClient};
use harness::servers::{Running, Target};
use std::net::SocketAddr;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);

fn connect(address: SocketAddr) -> Result<RespClient> {
    Ok(RespClient::connect(address, TIMEOUT)?)
}

fn entrance(cluster: &Cluster) -> SocketAddr {
    cluster.nodes[0].address.resp
}

fn all_processors() -> Result<String> {
    Ok(format!("0-{}", std::thread::available_parallelism()?.get() - 1))
}

fn start_peer(target: &Target) -> Result<Running> {
    // A replica would otherwise only log a command of ours that fails.
    let flags = ["--repl-diskless-sync-delay", "0", "--propagation-error-behavior", "panic"];
    Running::start_with(target, &all_processors()?, 1, &flags.map(str::to_owned))
}

fn text(reply: &Reply) -> String {
    match reply {
        Reply::Simple(text) => text.clone(),
        Reply::Error(text) => format!("-{text}"),
        Reply::Integer(number) => number.to_string(),
        Reply::Bulk(bytes) => bytes.escape_ascii().to_string(),
        Reply::Nil => "nil".to_owned(),
        Reply::Array(all) => format!("[{}]", all.iter().map(text).collect::<Vec<_>>().join(" ")),
    }
}

/// Runs commands that semicolons separate, and returns the last reply. Any error ends it.
pub(super) fn run(address: SocketAddr, lines: &str) -> Result<String> {
    let mut client = connect(address)?;
    lines.split(';').try_fold(String::new(), |_, line| {
        match client.command(&line.split_whitespace().collect::<Vec<_>>())? {
            Reply::Error(error) => Err(format!("{line:.80}: {error}").into()),
            reply => Ok(text(&reply)),
        }
    })
}

/// Waits for a reply or an error with this text.
fn expect(address: SocketAddr, lines: &str, wanted: &str) -> Result<()> {
    eventually(TIMEOUT, || {
        let seen = run(address, lines).unwrap_or_else(|error| error.to_string());
        if seen.contains(wanted) { Ok(()) } else { Err(format!("{lines}: {wanted} is not in {seen}").into()) }
    })
}

/// A row of the report, whatever the outcome.
fn require(report: &mut Report, name: &str, outcome: Result<()>) {
    report.require(name, outcome.is_ok(), outcome.map_or_else(|it| it.to_string(), |()| "yes".to_owned()));
}

pub(super) fn follow(follower: SocketAddr, source: SocketAddr) -> Result<()> {
    run(follower, &format!("REPLICAOF {} {}", source.ip(), source.port()))?;
    expect(follower, "INFO replication", "master_link_status:up")
}

fn full_syncs(standby: &Cluster) -> Result<u64> {
    standby.nodes.iter().map(|node| Ok(node.logged("a full sync begins")? as u64)).sum()
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    Hang,
    Restart,
    JoinAndLeave,
}

const FAULTS: [Fault; 4] = [Fault::Kill, Fault::Hang, Fault::Restart, Fault::JoinAndLeave];

/// Returns when the cluster of three has settled again.
fn inflict(cluster: &mut Cluster, fault: Fault, victim: usize) -> Result<()> {
    let node = &mut cluster.nodes[victim];
    let wait = || std::thread::sleep(Duration::from_secs(3));
    match fault {
        Fault::Kill => node.kill().map(|()| wait()).and_then(|()| node.start())?,
        Fault::Hang => node.pause().map(|()| wait()).and_then(|()| node.resume())?,
        Fault::Restart => node.terminate().and_then(|_| node.start())?,
        Fault::JoinAndLeave => {
            let new = cluster.add_node()?;
            cluster.wait_settled(4, FORM_TIMEOUT)?;
            cluster.nodes[new].leave(FORM_TIMEOUT)?;
            cluster.nodes[new].wait_exit(FORM_TIMEOUT)?;
        }
    }
    cluster.wait_settled(3, FORM_TIMEOUT).map(drop)
}
