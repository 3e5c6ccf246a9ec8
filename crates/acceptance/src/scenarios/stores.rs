//! Stores, their keys and their tags outlast failover, rebalancing, restarts, recovery, backup and restore.

use harness::Result;
use harness::cluster::{Cluster, FORM_TIMEOUT, NodeAddress, Options};
use harness::context::Context;
use harness::multi_key::execute;
use harness::report::Report;
use harness::resp_client::{Reply, RespClient};
use std::process::Command;
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(50);
const CONFIGURED: &str = "jobs DB 1 PLACEMENT together";
const STORES: [&str; 4] = ["default", "jobs", "pages", "mail"];
/// The fields of STORE INFO from `maxmemory` to `placement`, with their names.
const RULES: std::ops::Range<usize> = 4..14;

/// What every node has to show.
struct Expected {
    keys: u64,
    rules: Vec<Vec<Reply>>,
}

/// Runs all parts.
pub(crate) fn run(context: &Context) -> Result<Report> {
    let mut report = Report::default();
    let options = Options::nodes(3).flag("--partitions", "16").flag("--appendonly", "yes");
    let mut cluster = Cluster::formed(&context.binary, &options.flag("--store", CONFIGURED))?;
    let expected = Expected::write(&cluster.nodes[0].address, context.operations(5_000, 40))?;
    for index in 0..context.rounds(3, 1) as usize {
        let index = index % 3;
        cluster.nodes[index].kill()?;
        expected.check("after a failover", &cluster.addresses_except(index), &mut report);
        cluster.nodes[index].start()?;
        cluster.wait_settled(3, FORM_TIMEOUT)?;
    }
    cluster.add_node()?;
    cluster.wait_settled(4, FORM_TIMEOUT)?;
    expected.check("after rebalancing", &cluster.addresses(), &mut report);
    execute(&mut connect(&cluster.nodes[3].address)?, &["WAITAOF 1 1 20000"])?;
    cluster.nodes.iter().try_for_each(|node| node.pause())?;
    cluster.nodes.iter_mut().try_for_each(|node| node.kill())?;
    cluster.nodes.iter_mut().try_for_each(|node| node.start())?;
    cluster.wait_settled(4, FORM_TIMEOUT)?;
    expected.check("after a restart of all nodes", &cluster.addresses(), &mut report);

    let dir = tempfile::tempdir()?;
    let file = dir.path().join("backup.rdb").display().to_string();
    tool(context, &["backup", &file, "--from", &cluster.nodes[1].address.resp.to_string()])?;
    drop(cluster);
    restore(context, &file, &expected, &mut report)?;
    recover(context, &file, &expected, &mut report)?;
    Ok(report)
}

/// Restores into one node with other partitions, where `mail` has the number of `pages`; then crashes it.
fn restore(context: &Context, file: &str, expected: &Expected, report: &mut Report) -> Result<()> {
    let options = Options::nodes(1).flag("--partitions", "4").flag("--replication-factor", "1");
    let mut cluster = Cluster::start(&context.binary, &options.flag("--store", "mail TTL 500"))?;
    let node = cluster.nodes[0].address.clone();
    let mut client = eventually(|| connect(&node))?;
    let ttl = execute(&mut client, &["SELECT mail", "SET first v", "TTL first"])?;
    report.require(
        "the first write obeys the configuration",
        matches!(ttl, Reply::Integer(1..)),
        format!("{ttl:?}"),
    );
    tool(context, &["restore", file, "--to", &node.resp.to_string(), "--flush"])?;
    expected.check("after a restore", &cluster.addresses(), report);

    execute(&mut client, &["STORE CREATE old DB 7", "SELECT old", "MSET a 1 b 2 c 3", "SAVE"])?;
    execute(&mut client, &["STORE DROP old", "STORE CREATE new DB 7"])?;
    cluster.nodes[0].kill()?;
    cluster.nodes[0].start()?;
    expected.check("after a restart from a snapshot", &cluster.addresses(), report);
    let mut client = connect(&node)?;
    execute(&mut client, &["SELECT new"])?;
    report.exactly(
        "keys of a dropped store that an older snapshot brings back",
        client.count(&["DBSIZE"])?,
        0,
    );
    Ok(())
}

/// Loses the quorum for good.
fn recover(context: &Context, file: &str, expected: &Expected, report: &mut Report) -> Result<()> {
    let options = Options::nodes(3).flag("--partitions", "8").flag("--replication-factor", "3");
    let mut cluster = Cluster::formed(&context.binary, &options)?;
    let last = cluster.nodes[2].address.clone();
    tool(context, &["restore", file, "--to", &last.resp.to_string()])?;
    cluster.nodes[..2].iter_mut().try_for_each(|node| node.kill())?;
    eventually(|| tool(context, &["cluster", "recover", "--force", "--http", &last.http.to_string()]))?;
    expected.check("after cluster recover", std::slice::from_ref(&last), report);
    let mut client = connect(&last)?;
    for store in STORES {
        execute(&mut client, &[format!("SELECT {store}").as_str(), "TAG.INVALIDATE t1"])?;
        report.exactly(
            &format!("keys of {store} left of two, one invalidated"),
            client.count(&["EXISTS", "k0", "k1"])?,
            1,
        );
    }
    Ok(())
}

impl Expected {
    fn write(node: &NodeAddress, keys: u64) -> Result<Expected> {
        let (mut client, mut rules) = (connect(node)?, Vec::new());
        let definitions = [
            "STORE CREATE pages MAXMEMORY 64mb POLICY allkeys-lfu TTL 3600",
            "STORE CREATE mail PLACEMENT together",
            // A restart with the same configuration does not undo it.
            "STORE SET jobs POLICY volatile-ttl",
        ];
        execute(&mut client, &definitions)?;
        for store in STORES {
            rules.push(select(&mut client, store)?);
            for key in 0..keys {
                execute(&mut client, &[format!("SET k{key} {store} TAGS 1 t{}", key % 2)])?;
            }
        }
        Ok(Expected { keys, rules })
    }

    fn check(&self, when: &str, nodes: &[NodeAddress], report: &mut Report) {
        let seen = nodes.iter().try_for_each(|node| self.check_at(node));
        let text = seen.as_ref().map_or_else(ToString::to_string, |()| format!("{} keys a store", self.keys));
        report.require(&format!("rules, keys and tags {when}"), seen.is_ok(), text);
    }

    fn check_at(&self, node: &NodeAddress) -> Result<()> {
        eventually(|| connect(node)?.count(&["DBSIZE"]))?;
        let mut client = connect(node)?;
        for (store, rules) in STORES.into_iter().zip(&self.rules) {
            let (seen, keys) = (select(&mut client, store)?, client.count(&["DBSIZE"])?);
            if seen != *rules || keys != self.keys {
                return Err(format!("{store} at {} has {keys} keys and the rules {seen:?}", node.name).into());
            }
            for number in 0..keys {
                let (key, tag) = (format!("k{number}"), Reply::Bulk(format!("t{}", number % 2).into()));
                let seen = [client.command(&["GET", &key])?, client.command(&["TAG.LIST", &key])?];
                if seen != [Reply::Bulk(store.into()), Reply::Array(vec![tag])] {
                    return Err(format!("{key} of {store} at {}: {seen:?}", node.name).into());
                }
            }
        }
        Ok(())
    }
}

/// Selects a store and returns its rules.
fn select(client: &mut RespClient, store: &str) -> Result<Vec<Reply>> {
    match execute(client, &[format!("SELECT {store}").as_str(), &format!("STORE INFO {store}")])? {
        Reply::Array(fields) if fields.len() >= RULES.end => Ok(fields[RULES].to_vec()),
        other => Err(format!("STORE INFO {store}: {other:?}").into()),
    }
}

fn connect(node: &NodeAddress) -> Result<RespClient> {
    Ok(RespClient::connect(node.resp, TIMEOUT)?)
}

pub(super) fn tool(context: &Context, arguments: &[&str]) -> Result<()> {
    let output = Command::new(&context.binary).args(arguments).output()?;
    if output.status.success() { Ok(()) } else { Err(format!("{arguments:?}: {output:?}").into()) }
}

fn eventually<T>(mut attempt: impl FnMut() -> Result<T>) -> Result<T> {
    let began = Instant::now();
    loop {
        match attempt() {
            Err(_) if began.elapsed() < TIMEOUT => std::thread::sleep(POLL),
            outcome => return outcome,
        }
    }
}
