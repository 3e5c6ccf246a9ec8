//! Tags and invalidations survive a failover, rebalancing, a restart, and a backup with its restore.
//!
//! Just before each event, one group of keys is invalidated by its tag and one by its prefix. After it, those
//! must be gone at every node, and all others must have their attributes.

pub(super) mod cost;
pub(super) mod leak;

use harness::Result;
use harness::cluster::{Cluster, FORM_TIMEOUT, Options};
use harness::context::Context;
use harness::report::Report;
use harness::resp_client::{Reply, RespClient, encode};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const TIMEOUT: Duration = Duration::from_secs(60);
const PIPELINE: usize = 200;
const GROUPS: u64 = 10;

type Event = fn(&Context, &mut Cluster) -> Result<()>;

/// Goes through the events.
pub(crate) fn run(context: &Context) -> Result<Report> {
    let options = Options::nodes(3).flag("--appendonly", "yes").flag("--appendfsync", "always");
    let mut cluster = Cluster::formed(&context.binary, &options.flag("--auto-aof-rewrite-min-size", "64kb"))?;
    let (keys, mut report) = (context.operations(100_000, 1_000), Report::default());
    let set = |number| format!("SET {} v TAGS 1 t{} CONTENTTYPE a/b", name(number), number % GROUPS);
    // The last two are restored in parts.
    let others = [
        "HSET hash f v",
        "BF.ADD filter a",
        "SET long v CONTENTTYPE a/b",
        "SETRANGE long 3000000 v",
        "EVAL for\ti=1,30\tdo\tredis.call('RPUSH','list',('v'):rep(1e5))end 0",
    ];
    let tagged = ["hash", "filter", "long", "list"].map(|key| format!("TAG.ADD {key} kept"));
    pipeline(
        &mut connect(&cluster, 0)?,
        (0..keys).map(set).chain(others.map(str::to_owned)).chain(tagged),
        drop,
    )?;
    let events: [(&str, Event); 4] =
        [("a failover", fail_over), ("rebalancing", grow), ("a restart", restart), ("a restore", restore)];
    for (group, (title, event)) in (0..).step_by(2).zip(events) {
        let lines = [format!("TAG.INVALIDATE t{group}"), format!("DELPREFIX g{}:", group + 1)];
        pipeline(&mut connect(&cluster, 0)?, lines, drop)?;
        event(context, &mut cluster)?;
        let mut wrong = 0;
        for node in 0..cluster.nodes.len() {
            if cluster.nodes[node].alive() {
                wrong += count_wrong(&mut connect(&cluster, node)?, keys, group + 2)?;
            }
        }
        report.exactly(&format!("wrong answers after {title}"), wrong, 0);
    }
    Ok(report)
}

fn name(number: u64) -> String {
    format!("g{}:{number}", number % GROUPS)
}

/// The groups before `first` were invalidated.
fn count_wrong(client: &mut RespClient, keys: u64, first: u64) -> Result<u64> {
    let bulk = |text: &str| Reply::Bulk(text.into());
    let mut checks = vec![("OBJECT CONTENTTYPE long".to_owned(), bulk("a/b"))];
    for key in ["hash", "filter", "long", "list"] {
        checks.push((format!("TAG.LIST {key}"), Reply::Array(vec![bulk("kept")])));
    }
    for (key, group) in (0..keys).map(|number| (name(number), number % GROUPS)) {
        if group < first {
            checks.push((format!("GET {key}"), Reply::Nil));
        } else {
            checks.push((format!("TAG.LIST {key}"), Reply::Array(vec![bulk(&format!("t{group}"))])));
            checks.push((format!("OBJECT CONTENTTYPE {key}"), bulk("a/b")));
        }
    }
    let (mut expected, mut wrong) = (checks.iter().map(|check| &check.1), 0);
    let lines = checks.iter().map(|check| check.0.clone());
    pipeline(client, lines, |reply| wrong += u64::from(expected.next() != Some(&reply)))?;
    Ok(wrong)
}

fn fail_over(_: &Context, cluster: &mut Cluster) -> Result<()> {
    cluster.nodes[2].kill()?;
    let mut client = connect(cluster, 0)?;
    wait_until("all partitions are served", || Ok(matches!(client.command(&["DBSIZE"])?, Reply::Integer(_))))
}

fn grow(_: &Context, cluster: &mut Cluster) -> Result<()> {
    cluster.nodes[2].start()?;
    cluster.add_node()?;
    cluster.wait_settled(4, FORM_TIMEOUT).map(drop)
}

fn restart(_: &Context, cluster: &mut Cluster) -> Result<()> {
    cluster.nodes.iter_mut().try_for_each(|node| node.kill())?;
    cluster.nodes.iter_mut().try_for_each(|node| node.start())?;
    cluster.wait_settled(4, FORM_TIMEOUT).map(drop)
}

/// Replaces the cluster by a new one with its backup.
fn restore(context: &Context, cluster: &mut Cluster) -> Result<()> {
    let target = Cluster::formed(&context.binary, &single())?;
    let tool = |verb, option, cluster: &Cluster| {
        let mut command = Command::new(&context.binary);
        command.args([verb, "-", option, &cluster.nodes[0].address.resp.to_string()]);
        command
    };
    let mut backup = tool("backup", "--from", cluster).stdout(Stdio::piped()).spawn()?;
    let restored = tool("restore", "--to", &target).stdin(backup.stdout.take().ok_or("no pipe")?).output();
    let (backed_up, restored) = (backup.wait()?, restored?);
    if !backed_up.success() || !restored.status.success() {
        return Err(format!("backup: {backed_up}; restore: {restored:?}").into());
    }
    *cluster = target;
    Ok(())
}

fn single() -> Options {
    Options::nodes(1).flag("--replication-factor", "1")
}

fn connect(cluster: &Cluster, node: usize) -> Result<RespClient> {
    Ok(RespClient::connect(cluster.nodes[node].address.resp, TIMEOUT)?)
}

/// Sends commands whose arguments are separated by spaces. Fails at the first error reply.
fn pipeline(
    client: &mut RespClient,
    lines: impl IntoIterator<Item = String>,
    mut visit: impl FnMut(Reply),
) -> Result<()> {
    let mut lines = lines.into_iter().peekable();
    while lines.peek().is_some() {
        let (batch, mut bytes): (Vec<String>, _) = (lines.by_ref().take(PIPELINE).collect(), Vec::new());
        batch.iter().for_each(|line| encode(&line.split(' ').collect::<Vec<_>>(), &mut bytes));
        client.send(&bytes)?;
        for line in &batch {
            match client.receive()? {
                Reply::Error(text) => return Err(format!("{line}: {text}").into()),
                reply => visit(reply),
            }
        }
    }
    Ok(())
}

fn wait_until(what: &str, mut is_done: impl FnMut() -> Result<bool>) -> Result<()> {
    let began = Instant::now();
    while !is_done()? {
        if began.elapsed() > TIMEOUT {
            return Err(format!("not within {TIMEOUT:?}: {what}").into());
        }
        std::thread::sleep(Duration::from_millis(50));
    }
    Ok(())
}
