//! A cluster that holds far more than its memory: restarts, a backup, a standby and lowered limits lose nothing.

use super::corpus::{Corpus, TIMEOUT, connect, settle};
use crate::scenarios::stores::tool;
use harness::Result;
use harness::cluster::{Cluster, Options, peak_resident_bytes};
use harness::context::Context;
use harness::report::Report;
use harness::resp_client::{Reply, RespClient};
use std::time::{Duration, Instant};

const NODES: usize = 3;
const COPIES: u64 = 2;
/// The values alone have so many times the cluster's memory.
const FILL: f64 = 2.5;
/// As `docs/operate/memory.md` tells operators to leave a node with a log.
const RESIDENT_EXTRA_BYTES: u64 = 70 << 20;

pub(super) fn check(context: &Context, corpora: &[Corpus], report: &mut Report) -> Result<()> {
    let limit: u64 = if context.short { 64 << 20 } else { 128 << 20 };
    let corpus = Corpus::mixed(corpora);
    let keys = corpus.count_for((FILL * (limit * NODES as u64 / COPIES) as f64) as u64);
    let mut options =
        Options::nodes(NODES).flag("--maxmemory", &limit.to_string()).flag("--appendonly", "yes");
    options.round_trip = Duration::from_millis(1);
    let mut verify = |cluster: &Cluster, after: &str| -> Result<()> {
        report.exactly(
            &format!("wrong values after {after}"),
            corpus.count_wrong(&mut client_of(cluster)?, 0..keys)?,
            0,
        );
        let peaks: Vec<u64> =
            cluster.nodes.iter().map(|node| peak_resident_bytes(node.pid()?)).collect::<Result<_>>()?;
        let peak = peaks.into_iter().max().unwrap_or(0);
        report.at_most(
            &format!("resident after {after}"),
            (peak >> 20) as f64,
            ((limit + RESIDENT_EXTRA_BYTES) >> 20) as f64,
            "MB",
        );
        Ok(())
    };

    let mut cluster = Cluster::formed(&context.binary, &options)?;
    corpus.write(&mut client_of(&cluster)?, 0..keys)?;
    for node in 0..NODES {
        cluster.nodes[node].terminate()?;
        cluster.nodes[node].start()?;
        cluster.wait_settled(NODES, TIMEOUT)?;
    }
    verify(&cluster, "a rolling restart")?;

    cluster.nodes.iter().try_for_each(|node| node.ask_to_stop())?;
    cluster.nodes.iter_mut().try_for_each(|node| node.wait_exit(TIMEOUT).map(drop))?;
    cluster.nodes.iter_mut().try_for_each(|node| node.start())?;
    cluster.wait_settled(NODES, TIMEOUT)?;
    verify(&cluster, "a restart of all")?;

    let dir = tempfile::tempdir()?;
    let file = dir.path().join("backup.rdb").display().to_string();
    tool(context, &["backup", &file, "--from", &cluster.nodes[0].address.resp.to_string()])?;
    let without_log = Options::nodes(NODES).flag("--maxmemory", &limit.to_string());
    cluster = Cluster::formed(&context.binary, &without_log)?;
    tool(context, &["restore", &file, "--to", &cluster.nodes[0].address.resp.to_string()])?;
    verify(&cluster, "a restore")?;

    cluster.nodes[1].kill()?;
    cluster.nodes[1].start()?;
    cluster.wait_settled(NODES, TIMEOUT)?;
    verify(&cluster, "a full sync")?;
    verify(&standby_of(context, &cluster, &without_log)?, "a standby's sync")
}

fn standby_of(context: &Context, source: &Cluster, options: &Options) -> Result<Cluster> {
    let standby = Cluster::formed(&context.binary, options)?;
    let (mut client, began) = (client_of(&standby)?, Instant::now());
    call(&mut client, &format!("REPLICAOF 127.0.0.1 {}", source.nodes[0].address.resp.port()))?;
    let is_up = |info: Reply| matches!(info, Reply::Bulk(text) if String::from_utf8_lossy(&text).contains("master_link_status:up"));
    while !is_up(client.command(&["INFO", "replication"])?) && began.elapsed() < TIMEOUT {
        std::thread::sleep(Duration::from_millis(100));
    }
    Ok(standby)
}

/// Twice as much as a limit allows uncompressed, whether that is set before the writes or after them.
pub(super) fn check_limits(context: &Context, corpora: &[Corpus], report: &mut Report) -> Result<()> {
    let corpus = Corpus::mixed(corpora);
    let keys = corpus.count_for(48 << 20);
    let of_nodes = "CONFIG SET maxmemory 16mb maxmemory-policy allkeys-lru";
    for (limit, is_first) in
        ["STORE SET default MAXMEMORY 24mb", of_nodes].into_iter().flat_map(|it| [(it, true), (it, false)])
    {
        let cluster = Cluster::formed(&context.binary, &Options::nodes(NODES))?;
        let mut client = client_of(&cluster)?;
        if is_first {
            call(&mut client, limit)?;
        }
        corpus.write(&mut client, 0..keys)?;
        call(&mut client, limit)?;
        settle(&mut client)?;
        report.exactly(
            &format!("keys lost {} {limit}", if is_first { "under" } else { "by" }),
            corpus.count_wrong(&mut client, 0..keys)?,
            0,
        );
    }
    Ok(())
}

/// Commands that Redis allows when it is full, and that decompress a value, succeed and take no node past its limit.
pub(super) fn check_growth(context: &Context, _: &[Corpus], report: &mut Report) -> Result<()> {
    const LIMIT_BYTES: u64 = 16 << 20;
    const KEYS: usize = 4_000;
    let cluster = Cluster::formed(&context.binary, &Options::nodes(1))?;
    let mut client = client_of(&cluster)?;
    call(&mut client, &format!("CONFIG SET maxmemory {LIMIT_BYTES}"))?;
    call(&mut client, "STORE CREATE plain DB 1 COMPRESSION no")?;
    let value = "compressible".repeat(800);
    for command in ["HEXPIRE key 999 FIELDS 1 f", "HGETEX key EX 999 FIELDS 1 f", "HGET key f", "MOVE key 1"]
    {
        call(&mut client, "FLUSHALL SYNC")?;
        (0..KEYS).try_for_each(|key| call(&mut client, &format!("HSET {key} f {value}")))?;
        (0..KEYS).try_for_each(|key| call(&mut client, &command.replace("key", &key.to_string())))?;
        // The samples of a training come on top of the limit while it runs.
        settle(&mut client)?;
        let percent = 100.0 * client.figure("memory", "used_memory")? as f64 / LIMIT_BYTES as f64;
        report.at_most(&format!("memory after {command}"), percent, 105.0, "%");
    }
    Ok(())
}

fn client_of(cluster: &Cluster) -> Result<RespClient> {
    connect(cluster.nodes[0].address.resp)
}

fn call(client: &mut RespClient, command: &str) -> Result<()> {
    match client.command(&command.split(' ').collect::<Vec<_>>())? {
        Reply::Error(error) => Err(format!("{command}: {error}").into()),
        _ => Ok(()),
    }
}
