//! A cluster of the released server is upgraded node by node under writers and readers.
//!
//! No command may fail meanwhile. After each restart, every kind of command over two keys is sent through
//! every node, and so are [conversations] of two clients. The first node is also
//! downgraded once, which shows that a mixed cluster writes nothing that the released server cannot read. At
//! the end the feature level must have risen, and the released server must be refused.

mod conversations;

use crate::models::registers::Registers;
use harness::Result;
use harness::cluster::{Cluster, FORM_TIMEOUT, Node, NodeAddress, Options};
use harness::context::Context;
use harness::http_client::HttpClient;
use harness::multi_key::{CASES, Prepared, Tags, Verdict};
use harness::report::Report;
use harness::resp_client::RespClient;
use std::path::Path;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::sleep;
use std::time::{Duration, Instant};
use stdx::Random;

/// The previous release, from the repository's root.
pub(super) const RELEASED: &str = ".tools/released/hypercache";
const NODES: usize = 3;
const WRITERS: usize = 4;
const REGISTERS_PER_WRITER: usize = 64;
const PACE: Duration = Duration::from_millis(2);
const POLL: Duration = Duration::from_millis(20);
const TIMEOUT: Duration = Duration::from_secs(10);
/// Long enough for two attempts of the leader to raise the level.
const RAISE_WINDOW: Duration = Duration::from_millis(1_200);
/// The feature level of the released server.
const RELEASED_LEVEL: u64 = 8;
const SAMPLES_MAX: usize = 10;

/// Upgrades three clusters: in memory, with an append-only log, and with encrypted links.
pub(crate) fn run(context: &Context) -> Result<Report> {
    let released = context.root.join(RELEASED);
    if !released.exists() {
        return Ok(Report::not_for_here(&format!("the released server is missing: {RELEASED}")));
    }
    let mut report = Report::default();
    report.note(format!("seed {}", context.seed));
    let mut random = Random::seeded(context.seed);
    let plain = Options::nodes(0);
    let encrypted = plain.clone().flag("--cluster-secret", "upgrade").flag("--tls-cluster", "yes");
    let logged = plain.clone().flag("--appendonly", "yes");
    for (title, options) in [("in memory", plain), ("appendonly", logged), ("tls-cluster", encrypted)] {
        let mut cluster = Cluster::start(&context.binary, &options)?;
        for _ in 0..NODES {
            cluster.add_node_of(&released)?;
        }
        cluster.wait_settled(NODES, FORM_TIMEOUT)?;
        let mut upgrade =
            Upgrade { title, cluster, old: &released, new: &context.binary, report: &mut report };
        upgrade.under_load(&mut random)?;
        upgrade.refuse_released()?;
    }
    Ok(report)
}

/// One cluster on its way from the old server to the new one.
struct Upgrade<'a> {
    title: &'static str,
    cluster: Cluster,
    old: &'a Path,
    new: &'a Path,
    report: &'a mut Report,
}

impl Upgrade<'_> {
    fn under_load(&mut self, random: &mut Random) -> Result<()> {
        let (nodes, stop) = (self.cluster.addresses(), AtomicBool::new(false));
        let registers = Registers::new("upgrade", WRITERS * REGISTERS_PER_WRITER);
        std::thread::scope(|scope| {
            for node in &nodes {
                let (registers, stop, random) = (&registers, &stop, Random::seeded(random.next_u64()));
                scope.spawn(move || registers.read_until(node, stop, PACE, random));
            }
            let played = registers.under_writes(&nodes, WRITERS, PACE, random, |random| self.roll(random));
            stop.store(true, Relaxed);
            played
        })?;
        registers.verify_all(&nodes);
        registers.samples().into_iter().for_each(|sample| self.report.note(sample));
        let (title, acknowledged) = (self.title, registers.acknowledged.load(Relaxed));
        self.report.at_least(&format!("{title}: writes acknowledged"), acknowledged as f64, 100.0, "");
        for (name, counter) in [
            ("acknowledged writes lost", &registers.lost),
            ("stale reads", &registers.stale),
            ("refused or unsent writes seen", &registers.phantoms),
        ] {
            self.report.exactly(&format!("{title}: {name}"), counter.load(Relaxed), 0);
        }
        let errors = registers.errors();
        errors.iter().for_each(|(error, count)| self.report.note(format!("{count} times: {error}")));
        // The clients return to a node before it is ready. While it reads its log it answers as Redis does.
        let failed =
            errors.iter().filter(|(error, _)| !error.starts_with("LOADING ")).map(|(_, count)| count);
        self.report.exactly(&format!("{title}: error replies under load"), failed.sum(), 0);
        Ok(())
    }

    /// Restarts every node with the new server, beginning with a random one.
    fn roll(&mut self, random: &mut Random) -> Result<()> {
        let (title, old, new) = (self.title, self.old, self.new);
        let start = random.below(NODES as u64) as usize;
        let [first, second, last] = [0, 1, 2].map(|offset| (start + offset) % NODES);
        let mut mixed = Tally::default();
        for (index, binary) in [(first, new), (second, new), (first, old), (first, new)] {
            self.stop(index)?;
            self.start(index, binary)?;
            mixed.probe(&self.cluster.addresses())?;
        }
        mixed.add_to(self.report, &format!("{title}, mixed"));
        // A member that is down may come back with the old server.
        self.stop(last)?;
        sleep(RAISE_WINDOW);
        let (level, _) = levels(&self.cluster.nodes[first])?;
        self.report.exactly(&format!("{title}: level before the last node"), level, RELEASED_LEVEL);
        if title == "appendonly" {
            self.finalize_by_hand(first, last)?;
        } else {
            self.start(last, new)?;
        }
        let has_risen = holds_soon(|| {
            let levels: Vec<(u64, u64)> = self.cluster.nodes.iter().map(levels).collect::<Result<_>>()?;
            Ok(levels.iter().all(|(level, supported)| level == supported && *level > RELEASED_LEVEL))
        })?;
        self.report.require(&format!("{title}: level has risen everywhere"), has_risen, has_risen);
        let mut upgraded = Tally::default();
        upgraded.probe(&self.cluster.addresses())?;
        upgraded.add_to(self.report, &format!("{title}, upgraded"));
        Ok(())
    }

    /// All nodes run the new server, one goes back, and only `cluster finalize` ends that.
    fn finalize_by_hand(&mut self, asked: usize, last: usize) -> Result<()> {
        let (new, address) = (self.new, self.cluster.nodes[asked].address.http.to_string());
        let finalize =
            || std::process::Command::new(new).args(["cluster", "finalize", "--http", &address]).output();
        let manual = "--finalize-upgrade=manual";
        self.cluster.nodes[last].command.push(manual.to_owned());
        self.start(last, new)?;
        sleep(2 * RAISE_WINDOW);
        self.report.exactly(
            "manual: level with all nodes upgraded",
            levels(&self.cluster.nodes[asked])?.0,
            RELEASED_LEVEL,
        );
        self.stop(asked)?;
        self.start(asked, self.old)?;
        let other = self.cluster.nodes[last].address.http;
        let refusal = HttpClient::new(other, TIMEOUT)
            .request("POST", "/api/cluster/finalize", b"{}")?
            .json()?
            .to_string();
        let names_it = refusal.contains(&format!("{} supports no", self.cluster.nodes[asked].address.name));
        self.report.require("manual: a node that went back prevents finalize", names_it, refusal);
        self.stop(asked)?;
        self.start(asked, new)?;
        let status = finalize()?.status;
        self.report.require("manual: finalize succeeds", status.success(), status);
        self.cluster.nodes[last].command.pop();
        Ok(())
    }

    /// The released server can neither join nor return.
    fn refuse_released(&mut self) -> Result<()> {
        let title = self.title;
        let joiner = self.cluster.add_node_of(self.old)?;
        let is_logged = holds_soon(|| {
            let members = self.cluster.nodes[..NODES].iter();
            Ok(members.map(|node| node.logged("its release does not support")).sum::<Result<usize>>()? > 0)
        })?;
        let members = self.cluster.nodes[0].status()?.members.len();
        let seen = format!("{members} members, logged: {is_logged}");
        self.report.require(
            &format!("{title}: released server cannot join"),
            is_logged && members == NODES,
            seen,
        );
        self.cluster.nodes[joiner].kill()?;

        self.stop(0)?;
        let node = &mut self.cluster.nodes[0];
        node.set_binary(self.old)?;
        node.start()?;
        let status = node.wait_exit(TIMEOUT)?;
        let is_refused = !status.success() && node.logged("start a newer release")? > 0;
        self.report.require(&format!("{title}: released server cannot return"), is_refused, status);
        self.start(0, self.new)
    }

    fn stop(&mut self, index: usize) -> Result<()> {
        let status = self.cluster.nodes[index].terminate()?;
        if status.success() {
            Ok(())
        } else {
            Err(format!("a node that was stopped ended with {status}").into())
        }
    }

    fn start(&mut self, index: usize, binary: &Path) -> Result<()> {
        self.cluster.nodes[index].set_binary(binary)?;
        self.cluster.nodes[index].start()?;
        self.cluster.wait_settled(NODES, FORM_TIMEOUT).map(drop)
    }
}

/// The outcomes of commands and conversations.
#[derive(Default)]
struct Tally {
    executed: u64,
    failures: Vec<String>,
}

impl Tally {
    /// Sends every case and conversation through every node, for every pair of primaries.
    fn probe(&mut self, nodes: &[NodeAddress]) -> Result<()> {
        let tags = Tags::find(nodes)?;
        for (index, node) in nodes.iter().enumerate() {
            let mut client = RespClient::connect(node.resp, TIMEOUT)?;
            let next = &nodes[(index + 1) % NODES];
            for (a, b) in (0..NODES).flat_map(|a| (0..NODES).map(move |b| (a, b))) {
                let place = format!("through {}, keys at {} and {}", node.name, nodes[a].name, nodes[b].name);
                for case in CASES {
                    let verdict =
                        Prepared::new(case, [tags.key(a), tags.key(b)], &mut client)?.run(&mut client)?;
                    self.count(&format!("{} {place}", case.name), verdict);
                }
                for conversation in conversations::ALL {
                    let verdict = conversation.run([node, next], [tags.key(a), tags.key(b)], TIMEOUT)?;
                    self.count(&format!("{} {place}", conversation.name), verdict);
                }
            }
        }
        Ok(())
    }

    fn count(&mut self, title: &str, verdict: Verdict) {
        match verdict {
            Verdict::Executed => self.executed += 1,
            verdict => self.failures.push(format!("{title}: {verdict:?}")),
        }
    }

    fn add_to(&self, report: &mut Report, title: &str) {
        report.note(format!("{title}: {} commands executed", self.executed));
        self.failures.iter().take(SAMPLES_MAX).for_each(|failure| report.note(failure));
        report.exactly(&format!("{title}: commands that failed"), self.failures.len() as u64, 0);
    }
}

/// The cluster's feature level as an upgraded node sees it, and the highest that the node supports.
fn levels(node: &Node) -> Result<(u64, u64)> {
    let status =
        HttpClient::new(node.address.http, TIMEOUT).request("GET", "/api/cluster/status", b"")?.json()?;
    let levels = status["feature_level"].as_u64().zip(status["feature_level_supported"].as_u64());
    levels.ok_or_else(|| format!("{} reports no feature level", node.address.name).into())
}

/// Whether `condition` holds within the timeout.
pub(super) fn holds_soon(mut condition: impl FnMut() -> Result<bool>) -> Result<bool> {
    let started = Instant::now();
    while started.elapsed() < TIMEOUT {
        if condition()? {
            return Ok(true);
        }
        sleep(POLL);
    }
    Ok(false)
}
