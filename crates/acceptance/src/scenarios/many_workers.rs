//! A node with 64 workers, alone, then with nodes of 16 and 3, then without the second.

use harness::Result;
use harness::cluster::{Cluster, FORM_TIMEOUT, Node, Options};
use harness::context::Context;
use harness::report::Report;
use harness::resp_client::{Reply, RespClient};

/// One for every worker of the largest node.
const CLIENTS: u64 = 64;
/// Goes on to a key that it has not declared, so that scripts want each other's partitions.
const SCRIPT: &str = "redis.call('INCR', KEYS[1]) return redis.call('INCR', ARGV[1])";
const COUNTERS: u64 = 64;
const INCREMENTS_PER_ROUND: u64 = 5;

/// Increments shared counters through every worker, and checks their sum after each stage.
pub(crate) fn run(context: &Context) -> Result<Report> {
    let (rounds, mut report, mut expected) = (context.rounds(20, 2), Report::default(), 0);
    let mut check = |stage: &str, node: &Node| -> Result<()> {
        expected += CLIENTS * rounds * INCREMENTS_PER_ROUND;
        report.exactly(&format!("increments, {stage}"), increment(node, rounds)?, expected);
        report.note(format!("{stage}: {} MB resident", node.resident_bytes()? >> 20));
        Ok(())
    };
    let mut cluster = Cluster::formed(&context.binary, &with("64"))?;
    check("64 workers alone", &cluster.nodes[0])?;
    for workers in ["16", "3"] {
        cluster.add_node_with(with(workers).flags)?;
    }
    cluster.wait_settled(3, FORM_TIMEOUT)?;
    for (workers, node) in [64, 16, 3].iter().zip(&cluster.nodes) {
        check(&format!("through the node with {workers}"), node)?;
    }
    cluster.nodes[1].kill()?;
    cluster.wait_settled(2, FORM_TIMEOUT)?;
    check("after a failover", &cluster.nodes[0])?;
    Ok(report)
}

fn with(workers: &str) -> Options {
    Options::nodes(1)
        .flag("--io-threads", workers)
        .flag("--maxmemory", "1gb")
        .flag("--partitions", "64")
        // On a machine with few cores, a thread may wait long for one.
        .flag("--lease-ms", "4000")
        .flag("--lease-renew-ms", "1000")
        .flag("--raft-election-min-ms", "1000")
        .flag("--raft-election-max-ms", "2000")
}

/// Runs all clients at once, and returns the sum of the counters.
fn increment(node: &Node, rounds: u64) -> Result<u64> {
    let address = node.address.resp;
    let counter = |number: u64| format!("counter:{}", number % COUNTERS);
    let work = |number: u64| -> Result<()> {
        let mut client = RespClient::connect(address, FORM_TIMEOUT)?;
        for round in 0..rounds {
            let (a, b) = (&*counter(number + round), &*counter((number + round) ^ 1));
            let script = ["EVAL", SCRIPT, "1", a, b];
            for command in [&script[..], &["INCR", a], &["MULTI"], &["INCR", a], &["INCR", b], &["EXEC"]] {
                if let Reply::Error(error) = client.command(command)? {
                    return Err(format!("{}: {error}", command[0]).into());
                }
            }
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS).map(|number| scope.spawn(move || work(number))).collect();
        clients.into_iter().try_for_each(|client| client.join().map_err(|_| "a client panicked")?)
    })?;
    let mut client = RespClient::connect(address, FORM_TIMEOUT)?;
    (0..COUNTERS).map(|number| client.count(&["INCRBY", &counter(number), "0"])).sum()
}
