//! Two clusters and a Redis replica, 80 ms apart, with transfers and with faults on both sides.

use super::bank::{Bank, totals};
use super::contents::await_equal;
use super::followers::{COMMON, OWN};
use super::{FAULTS, TIMEOUT, connect, entrance, expect, follow, full_syncs, inflict, run, start_peer};
use harness::Result;
use harness::cluster::{Cluster, FORM_TIMEOUT, Options};
use harness::container::eventually;
use harness::context::Context;
use harness::delay::DelayProxy;
use harness::report::Report;
use harness::servers::Target;
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

const ROUND_TRIP: Duration = Duration::from_millis(80);

pub(super) struct Site {
    pub(super) cluster: Cluster,
    /// The way to each node from afar, which is the one that it announces.
    pub(super) proxies: Vec<DelayProxy>,
    addresses: Vec<SocketAddr>,
}

impl Site {
    fn new(context: &Context) -> Result<Site> {
        let options =
            Options { round_trip: Duration::from_millis(1), ..Options::nodes(3).flag("--appendonly", "yes") };
        Site::with(context, &options, ROUND_TRIP)
    }

    pub(super) fn with(context: &Context, options: &Options, round_trip: Duration) -> Result<Site> {
        let mut cluster = Cluster::formed(&context.binary, options)?;
        let addresses: Vec<_> = cluster.nodes.iter().map(|it| it.address.resp).collect();
        let mut proxies = Vec::new();
        for (at, address) in addresses.iter().enumerate() {
            let (proxy, node) = (DelayProxy::start(*address, round_trip)?, &mut cluster.nodes[at]);
            node.command.extend(["--cluster-announce-port".to_owned(), proxy.address.port().to_string()]);
            node.terminate().and_then(|_| node.start())?;
            cluster.wait_settled(options.nodes, FORM_TIMEOUT)?;
            proxies.push(proxy);
        }
        Ok(Site { cluster, proxies, addresses })
    }
}

pub(crate) fn run_all(context: &Context) -> Result<Report> {
    let (mut sites, mut report) = ([Site::new(context)?, Site::new(context)?], Report::default());
    let [source, standby] = sites.each_ref().map(|it| entrance(&it.cluster));
    let redis = start_peer(&Target::redis_8(&context.root)?)?;
    run(source, COMMON[0])?;
    let (bank, writers, auditors) =
        (Bank::default(), sites[0].addresses.clone(), [&sites[1].addresses[..], &[redis.address]].concat());
    bank.during(&writers, &auditors, || {
        follow(standby, sites[0].proxies[0].address)?;
        follow(redis.address, sites[0].proxies[1].address)?;
        for round in 0..context.rounds(24, 8) as usize {
            let (fault, victim) =
                (FAULTS[round / 2 % FAULTS.len()], (round / 2 + context.seed as usize % 3) % 3);
            inflict(&mut sites[round % 2].cluster, fault, victim)
                .map_err(|error| format!("round {round}, {fault:?}: {error}"))?;
        }
        run(source, COMMON[1])
    })?;
    report.at_least("transfers", bank.transfers.load(Relaxed) as f64, 500.0, "");
    report.at_least("reads of all accounts at the followers", bank.audits.load(Relaxed) as f64, 500.0, "");
    report.exactly("with a wrong total", bank.wrong_audits.load(Relaxed), 0);
    report.require_ok("Redis has all data", await_equal(source, redis.address).map(drop));
    drop(redis);
    run(source, OWN[0])?;
    report.require_ok("the standby has all data", await_equal(source, standby).map(drop));
    report.exactly("full syncs of the standby", full_syncs(&sites[1].cluster)?, 1);

    switch(&sites[0], &sites[1], &mut report)?;
    run(standby, OWN[1])?;
    switch(&sites[1], &sites[0], &mut report)?;
    report.exactly("full syncs of the former source", full_syncs(&sites[0].cluster)?, 0);
    outrun(&sites[0], &sites[1], &mut report)?;

    sites[0].cluster.nodes[..3].iter().try_for_each(|node| node.pause())?;
    let began = Instant::now();
    run(standby, "REPLICAOF NO ONE;SET after disaster")?;
    report.note(format!("promoted in {:.2?} while the source hangs", began.elapsed()));
    Ok(report)
}

/// Clients write to whichever site takes it.
fn switch(from: &Site, to: &Site, report: &mut Report) -> Result<()> {
    let (old, new, bank) = (entrance(&from.cluster), entrance(&to.cluster), Bank::default());
    let (_, before) = totals(old)?;
    bank.during(&[&from.addresses[..], &to.addresses].concat(), &[], || {
        std::thread::sleep(Duration::from_secs(1));
        run(old, &format!("REPLICAOF 127.0.0.1 {}", to.proxies[0].address.port()))?;
        let began = Instant::now();
        run(new, "REPLICAOF NO ONE;INCR switches")?;
        report.note(format!("promoted in {:.2?} in a planned switch", began.elapsed()));
        expect(old, "INFO replication", "master_link_status:up")
    })?;
    report.exactly(
        "transfers through a planned switch",
        totals(new)?.1 - before,
        bank.transfers.load(Relaxed),
    );
    report.require_ok("the former source follows", await_equal(new, old).map(drop));
    Ok(())
}

/// The standby hangs while ten times the backlog is written.
fn outrun(source: &Site, standby: &Site, report: &mut Report) -> Result<()> {
    const BACKLOG_BYTES: u64 = 2 << 20;
    let (address, nodes) = (entrance(&source.cluster), &standby.cluster.nodes[..3]);
    run(address, &format!("CONFIG SET repl-backlog-size {BACKLOG_BYTES}"))?;
    let (mut client, mut most) = (connect(address)?, 0);
    // What was kept for the Redis that has gone is trimmed at the node's next look.
    eventually(TIMEOUT, || match client.figure("replication", "follower_backlog_bytes")? {
        ..=BACKLOG_BYTES => Ok(()),
        bytes => Err(format!("the backlog stays at {bytes} bytes").into()),
    })?;
    nodes.iter().try_for_each(|node| node.pause())?;
    for number in 0..1_000 {
        client.command(&["SET", &format!("filler{}", number % 50), &format!("{number:020000}")])?;
        most = client.figure("replication", "follower_backlog_bytes")?.max(most);
    }
    nodes.iter().try_for_each(|node| node.resume())?;
    report.at_most("kept for a follower that hangs", most as f64 / 1_048_576.0, 2.0, "MB");
    report.require_ok("it has all data again", await_equal(address, entrance(&standby.cluster)).map(drop));
    Ok(())
}
