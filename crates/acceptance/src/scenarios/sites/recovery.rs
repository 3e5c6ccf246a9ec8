//! A standby's worst days: it keeps its keys unless their replacement is complete and descends from them.

use super::contents::await_equal;
use super::second_site::Site;
use super::{TIMEOUT, connect, entrance, expect, follow, full_syncs, require, run};
use harness::Result;
use harness::cluster::{Cluster, FORM_TIMEOUT, Options};
use harness::context::Context;
use harness::report::Report;
use harness::resp_client::{Reply, encode};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Duration;
use stdx::Random;

const STALL: Duration = Duration::from_millis(2_500);

pub(crate) fn run_all(context: &Context) -> Result<Report> {
    let mut report = Report::default();
    require(&mut report, "a planned switch waits for a stalled line", switch_through_a_stall(context));
    require(&mut report, "a standby outlives the keys of its source", lose_the_source(context));
    require(&mut report, "a promotion during a full sync has all keys", promote_during_a_sync(context));
    require(&mut report, "a standby that is too small keeps its keys", outgrow_the_standby(context));
    require(&mut report, "a full standby outlives a node", fill_both(context));
    require(&mut report, "what a Redis may send is handled", super::scripted_source::check(context));
    Ok(report)
}

/// Writes values that no compression shrinks.
pub(super) fn fill(address: SocketAddr, keys: Range<u64>, bytes: usize) -> Result<()> {
    let (mut client, mut random) = (connect(address)?, Random::seeded(keys.start));
    for batch in keys.collect::<Vec<_>>().chunks(50) {
        let mut commands = Vec::new();
        for key in batch {
            let value: Vec<u8> = (0..bytes / 8).flat_map(|_| random.next_u64().to_le_bytes()).collect();
            encode(&[b"SET", format!("key:{key}").as_bytes(), &value], &mut commands);
        }
        if let Some(error) =
            client.pipeline(&commands, batch.len())?.iter().find(|it| matches!(it, Reply::Error(_)))
        {
            return Err(format!("SET: {error:?}").into());
        }
    }
    Ok(())
}

pub(super) fn must_have(address: SocketAddr, keys: u64) -> Result<()> {
    let found = run(address, "DBSIZE")?;
    if found == keys.to_string() {
        Ok(())
    } else {
        Err(format!("{address} has {found} of {keys} keys").into())
    }
}

fn restart_together(cluster: &mut Cluster, count: usize) -> Result<()> {
    cluster.nodes[..count].iter_mut().try_for_each(|node| node.kill())?;
    cluster.nodes[..count].iter_mut().try_for_each(|node| node.start())?;
    cluster.wait_settled(cluster.nodes.len(), FORM_TIMEOUT).map(drop)
}

fn switch_through_a_stall(context: &Context) -> Result<()> {
    let options = Options { round_trip: Duration::from_millis(1), ..Options::nodes(3) };
    let (first, second) =
        (Site::with(context, &options, Duration::ZERO)?, Site::with(context, &options, Duration::ZERO)?);
    let (old, new) = (entrance(&first.cluster), entrance(&second.cluster));
    fill(old, 0..100, 64)?;
    follow(new, first.proxies[0].address)?;
    first.proxies.iter().for_each(|it| it.pass_only(0));
    fill(old, 100..200, 64)?;
    std::thread::scope(|scope| {
        scope.spawn(|| {
            std::thread::sleep(STALL);
            first.proxies.iter().for_each(|it| it.pass_only(u64::MAX));
        });
        run(old, &format!("REPLICAOF 127.0.0.1 {}", second.proxies[0].address.port()))?;
        run(new, "REPLICAOF NO ONE")
    })?;
    must_have(new, 200)?;
    fill(new, 200..300, 64)?;
    await_equal(new, old)?;

    expect(new, "FAILOVER ABORT", "No failover in progress")?;
    expect(old, "FAILOVER", "not valid when server is a replica")?;
    first.cluster.nodes.iter().try_for_each(|node| node.pause())?;
    expect(
        new,
        "FAILOVER TIMEOUT 500;INCR waited;INFO replication",
        "master_failover_error:the switch was given up",
    )?;
    first.cluster.nodes.iter().try_for_each(|node| node.resume())?;
    first.cluster.wait_settled(3, FORM_TIMEOUT)?;
    run(new, "FAILOVER")?;
    expect(old, "INCR waited", "2")?;
    await_equal(old, new)?;
    match (full_syncs(&first.cluster)?, full_syncs(&second.cluster)?) {
        (0, 1) => Ok(()),
        counts => Err(format!("the sites have synced in full {counts:?} times").into()),
    }
}

fn lose_the_source(context: &Context) -> Result<()> {
    let mut source = Cluster::formed(&context.binary, &Options::nodes(3))?;
    let standby = Cluster::formed(&context.binary, &Options::nodes(2))?;
    let (ours, theirs) = (entrance(&source), entrance(&standby));
    follow(theirs, ours)?;
    for loss in ["all nodes", "two nodes", "another cluster"] {
        fill(ours, 0..2_000, 64)?;
        expect(theirs, "DBSIZE", "2000")?;
        if loss == "another cluster" {
            source.nodes.iter_mut().try_for_each(|node| node.kill())?;
            for node in &mut source.nodes {
                std::fs::remove_dir_all(node.data_dir())?;
                node.start()?;
            }
            source.wait_settled(3, FORM_TIMEOUT)?;
        } else {
            restart_together(&mut source, if loss == "all nodes" { 3 } else { 2 })?;
        }
        expect(theirs, "INFO replication", "master_link_stopped:source-loss")
            .map_err(|it| format!("{loss}: {it}"))?;
        run(theirs, &format!("REPLICAOF {} {}", ours.ip(), ours.port()))?;
        expect(theirs, "INFO replication", "run RESYNC")?;
        must_have(theirs, 2_000)?;
        run(theirs, if loss == "another cluster" { "CONFIG SET on-source-loss follow" } else { "RESYNC" })?;
        expect(theirs, "INFO replication", "master_link_status:up")?;
        await_equal(ours, theirs)?;
    }
    Ok(())
}

/// Makes a source of one node drop what its standby lacks, and sends only so many bytes of the next sync.
fn overrun(source: &Site, keys: Range<u64>, value_bytes: usize, passed_bytes: u64) -> Result<()> {
    let address = entrance(&source.cluster);
    source.proxies[0].pass_only(0);
    run(address, "CONFIG SET repl-backlog-size 1;CLIENT KILL TYPE replica")?;
    fill(address, keys, value_bytes)?;
    expect(address, "INFO replication", "follower_backlog_bytes:0")?;
    std::thread::sleep(Duration::from_millis(300));
    run(address, "CONFIG SET repl-backlog-size 256mb")?;
    source.proxies[0].pass_only(passed_bytes);
    Ok(())
}

fn promote_during_a_sync(context: &Context) -> Result<()> {
    let mut source = Site::with(context, &Options::nodes(1).flag("--appendonly", "yes"), Duration::ZERO)?;
    let standby = Cluster::formed(&context.binary, &Options::nodes(3))?;
    let (ours, theirs) = (entrance(&source.cluster), entrance(&standby));
    fill(ours, 0..3_000, 1_024)?;
    follow(theirs, source.proxies[0].address)?;
    overrun(&source, 3_000..3_100, 1_024, 1 << 20)?;
    expect(theirs, "INFO replication", "master_sync_in_progress:1")?;
    must_have(theirs, 3_000)?;
    source.cluster.nodes[0].terminate()?;
    run(theirs, "REPLICAOF NO ONE")?;
    must_have(theirs, 3_000)?;

    source.proxies[0].pass_only(u64::MAX);
    source.cluster.nodes[0].start()?;
    source.cluster.wait_settled(1, FORM_TIMEOUT)?;
    expect(ours, "DEL nothing", "READONLY")?;
    must_have(ours, 3_100)?;
    run(ours, "RESYNC")?;
    await_equal(theirs, ours).map(drop)
}

fn outgrow_the_standby(context: &Context) -> Result<()> {
    let source = Site::with(context, &Options::nodes(1), Duration::ZERO)?;
    let standby = Cluster::formed(&context.binary, &Options::nodes(1).flag("--maxmemory", "16mb"))?;
    let (ours, theirs) = (entrance(&source.cluster), entrance(&standby));
    fill(ours, 0..100, 8_192)?;
    follow(theirs, source.proxies[0].address)?;
    overrun(&source, 100..3_000, 8_192, u64::MAX)?;
    expect(theirs, "INFO replication", "it is too small")?;
    must_have(theirs, 100)?;
    run(theirs, "CONFIG SET maxmemory 64mb")?;
    expect(theirs, "DBSIZE", "3000")
}

/// Both sites have nodes of 16 MB, and the source evicts all the time.
fn fill_both(context: &Context) -> Result<()> {
    let options = Options::nodes(3).flag("--maxmemory", "16mb").flag("--maxmemory-policy", "allkeys-lru");
    let options = Options { round_trip: Duration::from_millis(1), ..options };
    let (source, mut standby) =
        (Cluster::formed(&context.binary, &options)?, Cluster::formed(&context.binary, &options)?);
    let (ours, theirs) = (entrance(&source), entrance(&standby));
    fill(ours, 0..8_000, 4_096)?;
    beside_writes([ours, theirs], 1_000_000, || {
        follow(theirs, ours)?;
        // In some runs this is the node that runs the link.
        standby.nodes[2].kill()?;
        std::thread::sleep(Duration::from_secs(5));
        expect(theirs, "INFO replication", "master_link_status:up")
    })?;
    // What the link has read ahead while it was refused must not take the room that it waits for.
    beside_writes([ours, theirs], 2_000_000, || {
        run(theirs, "CONFIG SET maxmemory 9mb")?;
        std::thread::sleep(Duration::from_secs(4));
        run(theirs, "CONFIG SET maxmemory 14mb").map(drop)
    })?;
    run(theirs, "CONFIG SET maxmemory 16mb")?;
    // A full sync has to fit on the two that are left, too.
    beside_writes([ours, theirs], 3_000_000, || {
        let syncs = full_syncs(&standby)?;
        run(ours, "CONFIG SET repl-backlog-size 1;CLIENT KILL TYPE replica")?;
        harness::container::eventually(TIMEOUT, || {
            if full_syncs(&standby)? > syncs { Ok(()) } else { Err("no full sync".into()) }
        })?;
        run(ours, "CONFIG SET repl-backlog-size 256mb")?;
        expect(theirs, "INFO replication", "master_link_status:up")
    })
}

/// Writes new keys at the source while `play` runs. Afterwards the standby must come to have the same keys.
fn beside_writes(
    [source, standby]: [SocketAddr; 2],
    first_key: u64,
    play: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let is_done = AtomicBool::new(false);
    std::thread::scope(|scope| -> Result<()> {
        let writer = scope.spawn(|| {
            let firsts = (first_key..).step_by(50).take(10 * TIMEOUT.as_secs() as usize * 4);
            firsts.take_while(|_| !is_done.load(Relaxed)).try_for_each(|first| {
                std::thread::sleep(Duration::from_millis(100));
                fill(source, first..first + 50, 4_096).map_err(|it| it.to_string())
            })
        });
        let outcome = play();
        is_done.store(true, Relaxed);
        writer.join().map_err(|_| "the writer has panicked")??;
        outcome
    })?;
    let keys_at = |address| -> Result<BTreeSet<String>> {
        Ok(run(address, "KEYS *")?.split(['[', ' ', ']']).map(str::to_owned).collect())
    };
    harness::container::eventually(TIMEOUT, || {
        match keys_at(source)?.symmetric_difference(&keys_at(standby)?).count() {
            0 => Ok(()),
            count => {
                let info = run(standby, "INFO replication")?;
                Err(format!("{count} keys are at only one site after the writes from {first_key}: {info}")
                    .into())
            }
        }
    })
}
