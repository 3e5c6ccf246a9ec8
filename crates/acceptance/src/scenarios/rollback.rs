//! Until an upgrade is final, the released server can hold all that the new one has accepted.

use super::upgrade::{RELEASED, holds_soon};
use harness::Result;
use harness::cluster::{Cluster, FORM_TIMEOUT, Options};
use harness::context::Context;
use harness::report::Report;
use harness::resp_client::{Reply, RespClient};
use std::path::Path;
use std::time::Duration;

const NODES: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(10);
const MANUAL: &str = "--finalize-upgrade=manual";
/// Several times what fits without compression.
const PAIRS_MAX: u64 = 2_000;

/// Fills upgraded nodes with values that only they could compress, and rolls all of them back.
pub(crate) fn run(context: &Context) -> Result<Report> {
    let (old, new) = (&context.root.join(RELEASED), &context.binary);
    if !old.exists() {
        return Ok(Report::not_for_here(&format!("the released server is missing: {RELEASED}")));
    }
    let mut report = Report::default();
    let mut cluster = Cluster::start(new, &Options::nodes(0).flag("--maxmemory", "32mb"))?;
    for _ in 0..NODES {
        cluster.add_node_of(old)?;
    }
    cluster.wait_settled(NODES, FORM_TIMEOUT)?;
    cluster.nodes.iter_mut().for_each(|node| node.command.push(MANUAL.to_owned()));
    restart_all(&mut cluster, new)?;

    let mut client = RespClient::connect(cluster.nodes[0].address.resp, TIMEOUT)?;
    let pairs = fill(&mut client, 0)?;
    let keys = client.count(&["DBSIZE"])?;
    let user = client.command(&["ACL", "SETUSER", "ann", "on", "+@all", "-resync"])?;
    let is_refused = matches!(&user, Reply::Error(error) if error.starts_with("TRYAGAIN"));
    report.require("a rule for a new command is refused", is_refused, format!("{user:?}"));
    let setting = client.command(&["CONFIG", "SET", "on-source-loss", "follow"])?;
    report.require("a new directive is set", !matches!(setting, Reply::Error(_)), format!("{setting:?}"));
    // A full node of the released server may not take its last copy back after any restart, also without an upgrade.
    client.command(&["CONFIG", "SET", "maxmemory", "34mb"])?;

    cluster.nodes.iter_mut().for_each(|node| node.command.retain(|word| word != MANUAL));
    restart_all(&mut cluster, old)?;
    let mut client = RespClient::connect(cluster.nodes[0].address.resp, TIMEOUT)?;
    report.at_least("keys written", keys as f64, 100.0, "");
    report.exactly("keys held by the released server", client.count(&["DBSIZE"])?, keys);
    let used = client.figure("memory", "used_memory")?;
    report.at_most("its memory", used as f64 / f64::from(1 << 20), 34.0, "MB");

    restart_all(&mut cluster, new)?;
    let mut client = RespClient::connect(cluster.nodes[0].address.resp, TIMEOUT)?;
    let mut next = pairs;
    let gains = holds_soon(|| {
        next = fill(&mut client, next)?;
        Ok(next >= 3 * pairs)
    })?;
    report.require(
        "once the upgrade is final, such values are compressed",
        gains,
        format!("{next} pairs for {pairs}"),
    );
    Ok(report)
}

fn restart_all(cluster: &mut Cluster, binary: &Path) -> Result<()> {
    for index in 0..NODES {
        cluster.nodes[index].terminate()?;
        cluster.nodes[index].set_binary(binary)?;
        cluster.nodes[index].start()?;
        cluster.wait_settled(NODES, FORM_TIMEOUT)?;
    }
    Ok(())
}

/// Writes pairs of a long string and a hash with a field TTL until one is refused, and returns its number.
fn fill(client: &mut RespClient, first: u64) -> Result<u64> {
    for pair in first..PAIRS_MAX {
        let line = format!("<li>row {pair} of a long and dull page</li>");
        let (string, hash) = (format!("page:{pair}"), format!("session:{pair}"));
        for command in [
            &["SET", &string, &line.repeat(5_000)][..],
            &["HSETEX", &hash, "EX", "3600", "FIELDS", "1", "cart", &line.repeat(500)],
        ] {
            match client.command(command)? {
                Reply::Error(error) if error.starts_with("OOM") => return Ok(pair),
                Reply::Error(error) => return Err(error.into()),
                _ => {}
            }
        }
    }
    Ok(PAIRS_MAX)
}
