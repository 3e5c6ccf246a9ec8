//! Checks that HyperCache has the same COMMAND row for every Redis command and subcommand, and answers it.
//!
//! Client libraries route, validate and complete commands by the output of COMMAND, so a differing row
//! misleads them even if every reply is right. [`facts`] parses COMMAND, and [`calls`] sends each command
//! once to find those that are missing or unsupported. The `differential` scenario checks the contents of
//! replies.

mod calls;
mod facts;

use crate::differential::link::Link;
use crate::differential::servers::{RedisProcess, reference, version};
use calls::{Calls, Expected};
use harness::Result;
use harness::cluster::{Cluster, Options};
use harness::context::Context;
use harness::ports::free_ports;
use harness::report::Report;
use std::collections::BTreeSet;

/// Compares all rows and sends all commands.
pub(crate) fn run(context: &Context) -> Result<Report> {
    let reference = match reference(context) {
        Ok(reference) => reference,
        Err(reason) => return Ok(Report::skipped(reason)),
    };
    let redis = RedisProcess::start(&reference, &["--appendonly", "yes"])?;
    // By default its bus takes the port 10,000 above, which any client connection may be using.
    let [bus_port] = free_ports(1)?[..] else { return Err("one port was asked for".into()) };
    let as_cluster = ["--cluster-enabled", "yes", "--cluster-port", &bus_port.to_string()];
    let redis_cluster = RedisProcess::start(&reference, &as_cluster)?;
    let options = Options::nodes(1).flag("--replication-factor", "1").flag("--appendonly", "yes");
    let cluster = Cluster::formed(&context.binary, &options)?;
    let ours = cluster.nodes[0].address.resp;
    let theirs = facts::rows(&mut Link::connect(redis.address)?)?;
    let rows = facts::rows(&mut Link::connect(ours)?)?;
    let mut calls = Calls { redis: redis.address, redis_cluster: redis_cluster.address, ours };

    let mut report = Report::default();
    let (mut refused, mut answered) = (0, 0);
    let mut wrong = BTreeSet::new();
    for (name, row) in &theirs {
        let Some(own) = rows.get(name) else {
            report.note(format!("{name}: missing"));
            wrong.insert(name);
            continue;
        };
        if row.facts != own.facts {
            let only = |one: &BTreeSet<String>, other| one.difference(other).cloned().collect::<Vec<_>>();
            let (lacks, has) = (only(&row.facts, &own.facts), only(&own.facts, &row.facts));
            report.note(format!("{name}: lacks {lacks:?}, has {has:?}"));
            wrong.insert(name);
        }
        match calls.expected(name) {
            Expected::Refused(_) => refused += 1,
            Expected::Answered => answered += 1,
        }
        if let Err(difference) = calls.compare(name, row) {
            report.note(format!("{name}: {difference}"));
            wrong.insert(name);
        }
    }
    let version = version(&reference)?;
    report.note(format!("{version}: {answered} commands to answer, {refused} to be refused with advice"));
    let total = answered + refused;
    let right = total - wrong.len().min(total);
    report.at_least("commands that answer properly", right as f64 * 100.0 / total.max(1) as f64, 100.0, "%");
    report.at_least("commands compared", total as f64, COMPARED_MIN, "");
    Ok(report)
}

/// Fewer would mean that COMMAND was misread: Redis 7.2 has 370.
const COMPARED_MIN: f64 = 340.0;
