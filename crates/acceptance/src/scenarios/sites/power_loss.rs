//! All nodes die at once, with logs that lack different parts of their last second, or with snapshots alone.

use super::bank::{Bank, totals};
use super::{TIMEOUT, entrance};
use harness::Result;
use harness::cluster::{Cluster, FORM_TIMEOUT, Node, Options};
use harness::container::eventually;
use harness::context::Context;
use harness::report::Report;
use std::path::PathBuf;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::sleep;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

pub(crate) fn run_all(context: &Context) -> Result<Report> {
    let mut report = Report::default();
    for (flag, value) in [("--appendonly", "yes"), ("--save", "1 1")] {
        let mut cluster = Cluster::formed(&context.binary, &Options::nodes(3).flag(flag, value))?;
        let addresses: Vec<_> = cluster.nodes.iter().map(|it| it.address.resp).collect();
        let mut kept = 0;
        for _ in 0..context.rounds(4, 1) {
            let bank = Bank::default();
            let old = bank.during(&addresses.repeat(3), &[], || {
                sleep(SECOND);
                let old = bank.transfers.load(Relaxed);
                if flag == "--save" { lose_memory(&mut cluster) } else { lose_power(&mut cluster) }
                    .map(|()| old)
            })?;
            cluster.nodes.iter_mut().try_for_each(Node::start)?;
            cluster.wait_settled(3, FORM_TIMEOUT)?;
            let (total, transfers) = eventually(TIMEOUT, || totals(entrance(&cluster)))?;
            report.exactly(&format!("{flag}: money that is missing or extra"), total.unsigned_abs(), 0);
            report.at_least(&format!("{flag}: transfers"), transfers as f64, (kept + old) as f64, "");
            kept = transfers;
        }
    }
    Ok(report)
}

fn kill_all(cluster: &mut Cluster) -> Result<()> {
    cluster.nodes.iter().try_for_each(Node::pause)?;
    cluster.nodes.iter_mut().try_for_each(Node::kill)
}

/// Shortly after a save, while the next is not due.
fn lose_memory(cluster: &mut Cluster) -> Result<()> {
    let saves = || cluster.nodes[0].logged("saved");
    let before = saves()?;
    eventually(TIMEOUT, || if saves()? > before + 1 { Ok(()) } else { Err("no save".into()) })?;
    sleep(SECOND / 2);
    kill_all(cluster)
}

fn lose_power(cluster: &mut Cluster) -> Result<()> {
    sleep(SECOND);
    let mut ends = Vec::new();
    for node in &cluster.nodes {
        ends.push(end_of_log(node)?);
        sleep(SECOND / 3);
    }
    kill_all(cluster)?;
    ends.into_iter()
        .try_for_each(|(path, len)| Ok(std::fs::File::options().write(true).open(path)?.set_len(len)?))
}

fn end_of_log(node: &Node) -> Result<(PathBuf, u64)> {
    let files = node.data_dir().join("appendonlydir").read_dir()?.flatten().map(|it| it.path());
    let last =
        files.filter(|it| it.extension().is_some_and(|it| it == "log")).max().ok_or("a node has no log")?;
    let len = last.metadata()?.len();
    Ok((last, len))
}
