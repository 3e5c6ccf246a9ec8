//! Disks fill up one after another, and are freed again. No node is restarted for that.

use harness::Result;
use harness::cluster::{Cluster, FORM_TIMEOUT, Node, Options};
use harness::context::Context;
use harness::filler;
use harness::machine::Machine;
use harness::network::play_on_hosts;
use harness::report::Report;
use harness::resp_client::{Reply, RespClient};
use std::time::{Duration, Instant};

const NODES: usize = 3;
const COUNTERS: usize = 100;
/// Together they take more than a node has in reserve.
const WRITES: usize = 1_000;
const VALUE_BYTES: usize = 8_000;
const TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) fn run(context: &Context) -> Result<Report> {
    play_on_hosts(NODES, |network| {
        let mut report = Report::default();
        for policy in ["everysec", "always"] {
            let mut options =
                Options::on_hosts(network.nodes()).flag("--appendonly", "yes").flag("--appendfsync", policy);
            options.machines = true;
            play(Cluster::formed(&context.binary, &options)?, policy, &mut report)?;
            let mut options = Options::on_hosts(network.nodes()[..2].to_vec())
                .flag("--appendonly", "yes")
                .flag("--appendfsync", policy)
                .flag("--maxmemory", "40mb")
                .flag("--auto-aof-rewrite-min-size", "4mb");
            options.machines = true;
            play_without_a_replacement(&Cluster::formed(&context.binary, &options)?, policy, &mut report)?;
        }
        Ok(report)
    })
}

fn play(mut cluster: Cluster, policy: &str, report: &mut Report) -> Result<()> {
    let mut counts = [0; COUNTERS];
    let mut check = |what: &str, seen: u64| report.exactly(&format!("{policy}: {what}"), seen, 0);
    let first = &cluster.nodes[0];
    machine(first)?.fill_disk()?;
    check("one is full: writes refused there", write(first, &mut counts)?);
    check("its log says so: missing", u64::from(first.logged("the disk is full")? == 0));
    machine(first)?.free_disk()?;
    cluster.wait_settled(NODES, FORM_TIMEOUT)?;

    for node in &cluster.nodes {
        machine(node)?.fill_disk()?;
        write(first, &mut counts)?;
    }
    check("all are full: partitions that lack a copy", first.status()?.under_replicated);
    check("all are full: writes accepted", WRITES as u64 - write(first, &mut counts)?);
    check("wrong reads meanwhile", wrong_reads(&cluster, &counts)?);
    cluster.nodes.iter().try_for_each(|node| machine(node)?.free_disk())?;
    let freed = Instant::now();
    cluster.wait_settled(NODES, FORM_TIMEOUT)?;
    let took = freed.elapsed();
    check("writes refused afterwards", write(first, &mut counts)?);

    cluster.nodes.iter().try_for_each(Node::ask_to_stop)?;
    cluster.nodes.iter_mut().try_for_each(|node| node.wait_exit(TIMEOUT).map(drop))?;
    cluster.nodes.iter_mut().try_for_each(Node::start)?;
    cluster.wait_settled(NODES, FORM_TIMEOUT)?;
    check("wrong reads from the logs", wrong_reads(&cluster, &counts)?);
    report.note(format!("{policy}: settled {took:.1?} after the disks were freed"));
    Ok(())
}

/// Twice `maxmemory` is written, while no other node can take the full one's copies.
fn play_without_a_replacement(cluster: &Cluster, policy: &str, report: &mut Report) -> Result<()> {
    machine(&cluster.nodes[1])?.fill_disk()?;
    let mut refused = 0;
    for _ in 0..10 {
        refused += write(&cluster.nodes[0], &mut [0; COUNTERS])?;
        // The other disk is small too, and needs its snapshots.
        std::thread::sleep(Duration::from_millis(500));
    }
    report.exactly(&format!("{policy}: one of two is full: writes refused"), refused, 0);
    Ok(())
}

fn machine(node: &Node) -> Result<&Machine> {
    Ok(node.machine.as_ref().ok_or("a node has no disk of its own")?)
}

/// Returns how many writes got `MISCONF`. Any other error ends the scenario.
fn write(node: &Node, counts: &mut [u64]) -> Result<u64> {
    let mut client = RespClient::connect(node.address.resp, TIMEOUT)?;
    let mut refused = 0;
    for at in (0..COUNTERS).cycle().take(WRITES) {
        let next = (counts[at] + 1).to_string();
        let value = filler::text(counts[at] * COUNTERS as u64 + at as u64, VALUE_BYTES);
        match client.command(&["HSET", &at.to_string(), "count", &next, "filler", &value])? {
            Reply::Error(text) if text.starts_with("MISCONF") => refused += 1,
            Reply::Error(text) => return Err(text.into()),
            _ => counts[at] += 1,
        }
    }
    Ok(refused)
}

fn wrong_reads(cluster: &Cluster, counts: &[u64]) -> Result<u64> {
    let mut wrong = 0;
    for node in cluster.addresses() {
        let mut client = RespClient::connect(node.resp, TIMEOUT)?;
        for (at, count) in counts.iter().enumerate() {
            wrong += u64::from(
                client.command(&["HGET", &at.to_string(), "count"])? != Reply::Bulk(count.to_string().into()),
            );
        }
    }
    Ok(wrong)
}
