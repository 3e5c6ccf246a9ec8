//! Every row of the command table, by every entrance and in every location, is refused, counted, timed and
//! shown exactly once and alike. What to expect follows from the fields of the row.

mod walk;

use self::walk::{Entrance, Walk, Way};
use super::latency::{let_memory_count, slow_log};
use crate::harness::client::text;
use crate::harness::{Cluster, Setup};
use commands::info::CommandStats;
use commands::{Args, Command, ConnectionOp, Flags, Properties, Run};
use node::stats::Counter;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Numbers by the name of a command, without zeros.
type Counts = BTreeMap<&'static str, u64>;

/// Administrative commands are only refused, not run: they reset statistics, pause and kill clients.
fn may_run(command: &Command) -> bool {
    !command.flags.has(Flags::ADMIN)
}

fn cluster_with(setup: Setup) -> Cluster {
    let mut cluster = Cluster::settled(Setup { workers: 1, ..setup });
    cluster.net.fixed_delay = Some(Duration::from_micros(50));
    cluster
}

fn reset_statistics(cluster: &Cluster) {
    cluster.nodes.iter().for_each(|node| node.shared.stats().reset());
}

fn counts<'a>(commands: impl IntoIterator<Item = &'a Command>) -> Counts {
    let mut counts = Counts::new();
    commands.into_iter().for_each(|command| *counts.entry(command.name).or_default() += 1);
    counts
}

/// A figure of `INFO commandstats`, which only the client's node may have.
fn statistic(cluster: &Cluster, figure: fn(&CommandStats) -> u64) -> Counts {
    let of = |node: usize| -> Counts {
        let all = cluster.nodes[node].shared.stats().commands();
        all.iter().map(|stats| (stats.name, figure(stats))).filter(|(_, count)| *count > 0).collect()
    };
    assert_eq!([of(1), of(2)], [Counts::new(), Counts::new()], "counted on another node");
    of(0)
}

fn row_of(words: &[&str]) -> &'static Command {
    let argv: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
    commands::find(Args::new(&argv)).unwrap_or_else(|error| panic!("{words:?}: {error}"))
}

/// Collects differences, so that one run shows them all.
#[derive(Default)]
struct Findings(Vec<String>);

impl Findings {
    fn compare(&mut self, way: Way, what: &str, found: &Counts, expected: &Counts) {
        let names = expected.keys().chain(found.keys().filter(|name| !expected.contains_key(*name)));
        for name in names.filter(|name| found.get(*name) != expected.get(*name)) {
            self.0.push(format!(
                "{way:?}: {name} {what} {:?}, not {:?}",
                found.get(name),
                expected.get(name)
            ));
        }
    }

    fn assert_none(self) {
        assert!(self.0.is_empty(), "\n{}", self.0.join("\n"));
    }
}

/// The commands of a walk with their framing.
fn all_sent(walk: &Walk, way: Way) -> Vec<&'static Command> {
    let framing = way.framing().iter().map(|name| commands::table::lookup(name.as_bytes()).unwrap());
    walk.sent.iter().flat_map(|sent| framing.clone().chain([sent.command])).collect()
}

fn check_statistics(cluster: &Cluster, walk: &Walk, way: Way, findings: &mut Findings) {
    let expected = counts(all_sent(walk, way));
    findings.compare(way, "counted", &statistic(cluster, |it| it.calls), &expected);
    let timed = statistic(cluster, |it| it.histogram.last().map_or(0, |(_, calls)| *calls));
    findings.compare(way, "timed", &timed, &expected);
    let mut failed = counts(walk.sent.iter().filter(|it| it.error(way).is_some()).map(|it| it.command));
    let errors = failed.values().sum();
    if way.is_script() {
        failed.insert("eval", errors);
    }
    findings.compare(way, "failed", &statistic(cluster, |it| it.failed_calls), &failed);

    let total = |counter| cluster.nodes.iter().map(|node| node.shared.stats().total(counter)).sum();
    let found = Counts::from([
        ("errors", cluster.nodes[0].shared.stats().total(Counter::Errors)),
        ("requests", total(Counter::Commands)),
        ("executions", total(Counter::Executed)),
        ("latencies", cluster.nodes[0].shared.requests_info().latency.count),
    ]);
    // MULTI and EXEC are requests; what is queued between them is a part of the latter.
    let requests = walk.sent.len() as u64 * if way.is_multi() { 2 } else { 1 };
    let expected =
        [("errors", errors), ("requests", requests), ("executions", requests), ("latencies", requests)];
    findings.compare(way, "in all", &found, &expected.into());
}

#[test]
fn is_counted_and_timed_once_with_the_shortcuts_open() {
    let mut findings = Findings::default();
    for way in Way::all() {
        let mut cluster = cluster_with(Setup::default());
        let mut walk = Walk::prepare(&mut cluster, way, "+@all", may_run);
        reset_statistics(&cluster);
        walk.run(&mut cluster);
        check_statistics(&cluster, &walk, way, &mut findings);
        if way.entrance == Entrance::Resp && way.location == walk::Location::Replica {
            assert!(cluster.nodes[0].shared.stats().total(Counter::ReplicaReads) > 20);
        }
    }
    findings.assert_none();
}

#[test]
fn is_shown_and_logged_once_with_its_client() {
    let mut findings = Findings::default();
    for way in Way::all() {
        let mut cluster = cluster_with(Setup { logs_all: true, ..Setup::default() });
        let mut walk = Walk::prepare(&mut cluster, way, "+@all", may_run);
        let monitors = [0, 1, 2].map(|node| cluster.connect(node));
        for monitor in monitors {
            cluster.check(monitor, "SLOWLOG RESET", "OK");
            cluster.check(monitor, "MONITOR", "OK");
        }
        reset_statistics(&cluster);
        walk.run(&mut cluster);
        cluster.run(Duration::from_millis(5));
        check_statistics(&cluster, &walk, way, &mut findings);
        for (node, monitor) in monitors.into_iter().enumerate() {
            let sent = if node == 0 { all_sent(&walk, way) } else { Vec::new() };
            let lines = std::iter::from_fn(|| cluster.reply(monitor));
            let shown = counts(
                lines.map(|line| row_of(&text(&line).split('"').skip(1).step_by(2).collect::<Vec<_>>())),
            );
            // Redis flags scripts so only because it shows them before their calls.
            let is_shown =
                |it: &&Command| !it.flags.has(Flags::SKIP_MONITOR) || matches!(it.run, Run::Script(_));
            findings.compare(way, "shown", &shown, &counts(sent.iter().copied().filter(is_shown)));

            let entries = slow_log(&mut cluster, node);
            let with_client =
                entries.iter().filter(|entry| node != 0 || entry.addr.starts_with("127.0.0.1:"));
            let logged = with_client.map(|entry| row_of(&entry.command.split(' ').collect::<Vec<_>>()));
            let expected = counts(sent.into_iter().filter(|it| !it.flags.has(Flags::SKIP_SLOWLOG)));
            findings.compare(way, "logged", &counts(logged.filter(|it| may_run(it))), &expected);
        }
    }
    findings.assert_none();
}

/// Runs a walk, of which exactly the commands that `is_refused` must get this error and count as rejected.
fn check_refusals(
    cluster: &mut Cluster,
    mut walk: Walk,
    way: Way,
    error: &str,
    is_refused: impl Fn(&Command) -> bool,
    findings: &mut Findings,
) {
    reset_statistics(cluster);
    walk.run(cluster);
    let expected = counts(walk.sent.iter().map(|it| it.command).filter(|it| is_refused(it)));
    assert!(expected.len() > 50);
    let refused = walk.sent.iter().filter(|it| it.error(way).is_some_and(|text| text.contains(error)));
    findings.compare(way, "refused", &counts(refused.map(|it| it.command)), &expected);
    findings.compare(way, "rejected", &statistic(cluster, |it| it.rejected_calls), &expected);
    let mut calls = statistic(cluster, |it| it.calls);
    calls.retain(|name, _| expected.contains_key(name));
    findings.compare(way, "counted", &calls, &Counts::new());
}

#[test]
fn is_refused_without_permission() {
    use ConnectionOp::{Exec, Multi, Unwatch, Watch};
    let mut findings = Findings::default();
    for way in Way::all() {
        let mut cluster = cluster_with(Setup::default());
        let rules = [&["-@all"], way.framing()].concat().join(" +");
        let walk = Walk::prepare(&mut cluster, way, &rules, |_| true);
        // HTTP routes send these on their own behalf.
        let is_waived = |it: &Command| {
            way.entrance == Entrance::HttpPipe && [Multi, Exec, Watch, Unwatch].iter().any(|op| it.is(*op))
        };
        let is_refused = |it: &Command| {
            !it.flags.has(Flags::NO_AUTH) && !way.framing().contains(&it.name) && !is_waived(it)
        };
        check_refusals(&mut cluster, walk, way, "no permissions to run", is_refused, &mut findings);
    }
    findings.assert_none();
}

#[test]
fn is_refused_at_maxmemory_if_it_adds_data() {
    const LIMIT: u64 = 1 << 30;
    let mut findings = Findings::default();
    for way in Way::all() {
        let limited = Some((0, LIMIT, store::eviction::Policy::NoEviction));
        let mut cluster = cluster_with(Setup { limited, others_limit: LIMIT, ..Setup::default() });
        let walk = Walk::prepare(&mut cluster, way, "+@all", may_run);
        cluster.nodes.iter().for_each(|node| node.allocated.store(2 * LIMIT, Ordering::Relaxed));
        let_memory_count(&mut cluster);
        check_refusals(&mut cluster, walk, way, "OOM", |it| it.flags.has(Flags::DENYOOM), &mut findings);
    }
    findings.assert_none();
}

#[test]
fn is_refused_without_enough_replicas_if_it_writes() {
    let mut findings = Findings::default();
    for way in Way::all() {
        let mut cluster = cluster_with(Setup { replicas_min: 2, ..Setup::default() });
        let walk = Walk::prepare(&mut cluster, way, "+@all", may_run);
        check_refusals(&mut cluster, walk, way, "NOREPLICAS", |it| it.flags.has(Flags::WRITE), &mut findings);
    }
    findings.assert_none();
}

#[test]
fn waits_for_a_pause_if_it_may_write_and_then_counts_once() {
    let mut findings = Findings::default();
    for way in Way::all() {
        let mut cluster = cluster_with(Setup::default());
        let mut walk =
            Walk::prepare(&mut cluster, way, "+@all", |it| may_run(it) && !it.has(Properties::ENDS_PAUSE));
        let admin = cluster.connect(1);
        cluster.check(admin, "CLIENT PAUSE 300 WRITE", "OK");
        reset_statistics(&cluster);
        walk.send(&mut cluster, |_, _| {});
        cluster.run(Duration::from_millis(200));
        let may_write = |it: &&Command| {
            way.is_script()
                || it.flags.has_any(Flags::WRITE.with(Flags::MAY_REPLICATE))
                || matches!(it.run, Run::Script(script) if !script.is_read_only())
        };
        let expected = counts(walk.sent.iter().map(|it| it.command).filter(may_write));
        let held =
            walk.sent.iter_mut().filter_map(|it| (!it.is_answered(&mut cluster, way)).then_some(it.command));
        findings.compare(way, "held", &counts(held), &expected);
        for sent in &mut walk.sent {
            cluster.until(&format!("{} by {way:?}", sent.command.name), |cluster| {
                sent.is_answered(cluster, way)
            });
        }
        check_statistics(&cluster, &walk, way, &mut findings);
    }
    findings.assert_none();
}
