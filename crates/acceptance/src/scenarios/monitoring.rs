//! The metrics, the alert rules and the Grafana board, with a real Prometheus that scrapes three nodes.

use crate::programs::{items, missing, output, passes, text};
use harness::Result;
use harness::cluster::{Cluster, Options};
use harness::container::eventually;
use harness::context::Context;
use harness::http_client::{HttpClient, escape};
use harness::ports::free_ports;
use harness::report::Report;
use harness::resp_client::RespClient;
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::process::{Child, Command};
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(30);
const PASSWORD: &str = "scraper";
const KEYS: usize = 100;

/// Released names that break Prometheus's conventions, and stay.
const RELEASED: [&str; 5] = [
    "hypercache_items_total",
    "hypercache_partitions_total",
    "hypercache_operations_total_set",
    "hypercache_operations_total_get",
    "hypercache_operations_total_del",
];

/// What holds at each node after [`exercise`].
const FACTS: &[&str] = &[
    "hypercache_partitions_under_replicated + hypercache_partitions_misplaced == 0",
    "hypercache_memory_used_bytes > 0 < hypercache_memory_max_bytes",
    "hypercache_memory_in_transit_max_bytes == 8 * 1024 * 1024",
    "hypercache_memory_eviction_enabled == 0",
    "hypercache_aof_enabled - hypercache_aof_failed == 1",
    "hypercache_aof_size_bytes > 0",
    "hypercache_saves_total > 0 and hypercache_last_save_failed == 0",
    "abs(time() - hypercache_last_save_timestamp_seconds) < 300",
];

pub(crate) fn run(context: &Context) -> Result<Report> {
    if let Some(skipped) = missing(context, &["Prometheus"]) {
        return Ok(skipped);
    }
    let (deploy, dir) = (context.root.join("deploy"), tempfile::tempdir()?);
    let options = Options::nodes(3).flag("--appendonly", "yes").flag("--maxmemory", "256mb");
    let mut cluster = Cluster::formed(&context.binary, &options.flag("--maxmemory-clients", "8mb"))?;
    exercise(context, &cluster, dir.path())?;
    let prometheus = Prometheus::start(&deploy, &cluster, dir.path())?;
    let mut report = Report::default();
    check_names(&cluster, &mut report)?;
    eventually(TIMEOUT, || prometheus.finds("count(rate(hypercache_up[1m])) == 3"))?;
    let hold = |fact| prometheus.finds(&format!("count({fact}) == 3"));
    passes(
        &mut report,
        "series have the right values",
        eventually(TIMEOUT, || FACTS.iter().try_for_each(hold)),
    );
    check_rules(&deploy, &prometheus, &mut report)?;
    check_board(&deploy, &prometheus, &mut report)?;
    let is_refused = prometheus.knows_series("hypercache_up or hypercache_nothing").is_err();
    report.require("an unknown series is noticed", is_refused, is_refused);
    report.exactly(
        "alerts of a healthy cluster",
        items(&prometheus.get("alerts")?["alerts"]).count() as u64,
        0,
    );
    cluster.nodes[1..].iter_mut().try_for_each(|node| node.kill())?;
    for alert in ["HyperCacheNodeDown", "HyperCacheNoQuorum"] {
        let pending = eventually(TIMEOUT, || prometheus.finds(&format!("ALERTS{{alertname='{alert}'}}")));
        passes(&mut report, &format!("two nodes killed: {alert}"), pending);
    }
    Ok(report)
}

/// Writes, reads, a backup and snapshots; then a password, which Prometheus has to send.
fn exercise(context: &Context, cluster: &Cluster, dir: &Path) -> Result<()> {
    let nodes = cluster.addresses();
    for node in &nodes {
        RespClient::connect(node.resp, TIMEOUT)?.command(&["SAVE"])?;
    }
    let mut client = RespClient::connect(nodes[0].resp, TIMEOUT)?;
    for key in (0..KEYS).map(|number| number.to_string()) {
        client.command(&["SET", &key, "value"])?;
        client.command(&["GET", &key])?;
    }
    let from = format!("--from={}", nodes[0].resp);
    output(Command::new(&context.binary).args(["backup", "backup.rdb", &from]).current_dir(dir), "")?;
    client.command(&["ACL", "SETUSER", "default", &format!(">{PASSWORD}")])?;
    Ok(())
}

fn check_names(cluster: &Cluster, report: &mut Report) -> Result<()> {
    let mut client = HttpClient::new(cluster.nodes[0].address.http, TIMEOUT).with_password(PASSWORD);
    let metrics = String::from_utf8(client.request("GET", "/metrics", b"")?.body)?;
    let checked = output(Command::new("promtool").args(["check", "metrics"]), &metrics);
    let complaints = checked.unwrap_or_else(|printed| printed.to_string());
    let named: BTreeSet<&str> =
        complaints.lines().filter_map(|line| line.split_whitespace().next()).collect();
    report.require("promtool objects only to released names", named == RELEASED.into(), format!("{named:?}"));
    Ok(())
}

fn check_rules(deploy: &Path, prometheus: &Prometheus, report: &mut Report) -> Result<()> {
    let tests = deploy.join("prometheus/alerts.test.yml");
    passes(
        report,
        "promtool test rules",
        output(Command::new("promtool").args(["test", "rules"]).arg(&tests), ""),
    );
    let (tests, loaded) = (fs::read_to_string(tests)?, prometheus.get("rules")?);
    let rules: Vec<&Value> = items(&loaded["groups"]).flat_map(|group| items(&group["rules"])).collect();
    let healthy = rules.iter().filter(|rule| rule["health"] == "ok").count();
    report.exactly(
        "rules that Prometheus evaluates",
        healthy as u64,
        tests.matches("exp_alerts:").count() as u64,
    );
    let checked = rules.iter().try_for_each(|rule| {
        if !tests.contains(&format!("- alertname: {}\n", text(&rule["name"])?)) {
            return Err(format!("no test fires {}", rule["name"]).into());
        }
        prometheus.knows_series(text(&rule["query"])?)
    });
    passes(report, "each rule has a test and real series", checked);
    Ok(())
}

fn check_board(deploy: &Path, prometheus: &Prometheus, report: &mut Report) -> Result<()> {
    let board: Value = serde_json::from_slice(&fs::read(deploy.join("grafana/hypercache.json"))?)?;
    let mut queries = 0;
    for target in items(&board["panels"]).flat_map(|panel| items(&panel["targets"])) {
        let query = text(&target["expr"])?.replace("$job", "hypercache").replace("$namespace", ".*");
        let query = query.replace("$__rate_interval", "1m");
        let answered = prometheus.knows_series(&query).and_then(|()| prometheus.finds(&query));
        queries += u32::from(answered.is_ok());
        report.require_ok("a query of the board has data", answered);
    }
    for variable in items(&board["templating"]["list"]) {
        report.require_ok("a variable of the board", prometheus.knows_series(text(&variable["query"])?));
    }
    report.at_least("queries of the board with data", queries.into(), 1.0, "");
    Ok(())
}

/// A Prometheus process; it is killed on drop.
struct Prometheus {
    child: Child,
    address: SocketAddr,
}

impl Prometheus {
    /// With the shipped configuration, but for the addresses, the password's path and the intervals.
    fn start(deploy: &Path, cluster: &Cluster, dir: &Path) -> Result<Prometheus> {
        let config = fs::read_to_string(deploy.join("prometheus/prometheus.yml"))?;
        let mut config = config.replace("15s", "1s").replace("/run/secrets/", "");
        for node in cluster.addresses() {
            config = config.replace(&format!("{}:8080", node.name), &node.http.to_string());
        }
        fs::write(dir.join("prometheus.yml"), config)?;
        fs::write(dir.join("password"), PASSWORD)?;
        fs::copy(deploy.join("prometheus/alerts.yml"), dir.join("alerts.yml"))?;
        let address = SocketAddr::from((Ipv4Addr::LOCALHOST, free_ports(1)?[0]));
        let child = Command::new("prometheus")
            .args(["--config.file=prometheus.yml", "--storage.tsdb.path=data", "--log.level=error"])
            .arg(format!("--web.listen-address={address}"))
            .current_dir(dir)
            .spawn()?;
        Ok(Prometheus { child, address })
    }

    fn get(&self, path: &str) -> Result<Value> {
        let reply = HttpClient::new(self.address, TIMEOUT).request("GET", &format!("/api/v1/{path}"), b"")?;
        let mut answer = reply.json()?;
        if reply.status == 200 { Ok(answer["data"].take()) } else { Err(answer.to_string().into()) }
    }

    /// Fails unless the query has a result.
    fn finds(&self, query: &str) -> Result<()> {
        let answer = self.get(&format!("query?query={}", escape(query.as_bytes())))?;
        Ok(answer["result"].get(0).map(drop).ok_or_else(|| format!("no data for {query}"))?)
    }

    /// Fails unless each of our series in the query exists.
    fn knows_series(&self, query: &str) -> Result<()> {
        let words = query.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
        let mut names = words.filter(|word| word.starts_with("hypercache_") || word.starts_with("process_"));
        names.try_for_each(|name| self.finds(name))
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        if let Err(error) = self.child.kill().and_then(|()| self.child.wait()) {
            eprintln!("prometheus: {error}");
        }
    }
}
