//! Two sites with their clients and backups, and the steps that an operator and a bad day take on them.

use super::backups::Backups;
use super::ledger::{Keys, Ledger, audit_commands};
use super::pair::Pair;
use crate::failover::has_voters;
use crate::network::{Client, Host, port_of};
use crate::run::is_settled;
use commands::site::Site;
use protocol::Value;
use std::sync::Arc;
use std::time::Duration;
use stdx::Mono;

/// The longest wait for anything once all faults are repaired.
pub(super) const PATIENCE: Duration = Duration::from_secs(60);
pub(super) const THINK_TIME_MAX: Duration = Duration::from_millis(400);
const LOOK_PERIOD: Duration = Duration::from_millis(20);

pub(super) type Outcome<T = ()> = Result<T, String>;

/// Something that breaks, or is repaired.
#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    Kill(Host),
    Hang(Host),
    Isolate(Host),
    StallLine,
    CutLine,
    RepairLine,
    /// Resumes and starts all nodes of a site.
    Repair(usize),
}

/// What a site may lose until it has healed, because of a fault or an operator's word.
#[derive(Clone, Copy, Default)]
struct Excuse {
    last_copies: bool,
    /// Any of its keys: which writes came before the loss cannot be told from outside.
    keys: bool,
    /// Parts of transactions, since some partitions have lost writes and others have not.
    torn_writes: bool,
}

pub(super) struct Run {
    pub(super) pair: Pair,
    pub(super) ledger: Ledger,
    pub(super) backups: Backups,
    /// The site that takes writes.
    pub(super) source: usize,
    pub(super) planned: Vec<(Mono, Fault)>,
    excuses: [Excuse; 2],
    pub(super) event_log: Vec<String>,
    /// The state of each site, as it was logged last.
    logged: [String; 2],
}

impl Run {
    pub(super) fn new(mut pair: Pair) -> Run {
        let mut backups = Backups::default();
        backups.site = pair.network.random.below(2) as usize;
        let (ledger, planned, excuses, event_log, logged) = Default::default();
        Run { pair, ledger, backups, source: 0, planned, excuses, event_log, logged }
    }

    pub(super) fn standby(&self) -> usize {
        1 - self.source
    }

    pub(super) fn log(&mut self, what: &str) {
        self.event_log.push(format!("{:>10.3} {what}", self.pair.now().0 as f64 / 1e6));
    }

    pub(super) fn draw(&mut self, most: Duration) -> Duration {
        Duration::from_nanos(self.pair.network.random.below(most.as_nanos() as u64))
    }

    pub(super) fn any_host(&mut self, site: usize) -> Host {
        Host { site, node: self.pair.network.random.below(self.pair.nodes() as u64) as usize }
    }

    /// The newest agreed state that any running node of a site has.
    pub(super) fn state(&self, site: usize) -> Arc<Site> {
        let nodes = (0..self.pair.nodes()).filter_map(|node| self.pair.shared(Host { site, node }));
        nodes.max_by_key(|it| it.map().version).map(|it| it.site()).unwrap_or_default()
    }

    /// The node that runs a site's link.
    pub(super) fn runner(&self, site: usize) -> Option<Host> {
        let mut hosts = (0..self.pair.nodes()).map(|node| Host { site, node });
        hosts.find(|it| self.pair.shared(*it).is_some_and(|it| it.runs_site_tasks()))
    }

    pub(super) fn inflict(&mut self, fault: Fault) {
        self.log(&format!("{fault:?}"));
        let (sites, line) = (&mut self.pair.sites, &mut self.pair.network.line);
        sites[0].faults += 1;
        match fault {
            Fault::Kill(Host { site, node }) if sites[site].machines[node].process.is_some() => {
                sites[0].crashes += 1;
                sites[site].end_process(node);
            }
            Fault::Kill(_) => {}
            Fault::Hang(Host { site, node }) => sites[site].stop(node),
            Fault::Isolate(Host { site, node }) => sites[site].isolate(node),
            Fault::StallLine => line.is_stalled = true,
            Fault::CutLine => line.is_cut = true,
            Fault::RepairLine => (line.is_stalled, line.is_cut) = (false, false),
            Fault::Repair(site) => {
                sites[site].repair_all();
                sites[site].start_missing(usize::MAX);
            }
        }
    }

    /// Kills the first so many nodes of a site at once, which costs keys unless they are on disk.
    pub(super) fn kill_together(&mut self, site: usize, count: usize) {
        (0..count).for_each(|node| self.inflict(Fault::Kill(Host { site, node })));
        let (setup, now) = (self.pair.sites[site].setup, self.pair.now());
        let (is_source, is_total) = (site == self.source, count == self.pair.nodes());
        // A standby that has lost some of its keys shows none until it has all again.
        self.excuses[site] = Excuse {
            last_copies: !setup.is_persistent,
            keys: if is_source { !setup.is_persistent } else { setup.syncs_every_second && is_total },
            torn_writes: is_source && (!setup.is_persistent || setup.syncs_every_second && !is_total),
        };
        if setup.syncs_every_second && is_source {
            self.ledger.power_losses[site].push(now);
            // Nothing stops a standby from going back to a cut with its source.
            self.ledger.power_losses[1 - site].extend(is_total.then_some(now));
        }
        self.backups.power_losses.extend((setup.syncs_every_second && is_total).then_some(now));
    }

    pub(super) fn step(&mut self) -> Outcome {
        let now = self.pair.now();
        for (_, fault) in self.planned.extract_if(.., |it| it.0 <= now).collect::<Vec<_>>() {
            self.inflict(fault);
        }
        self.pair.step();
        self.ledger.work(&mut self.pair);
        for site in 0..2 {
            let excuse = self.excuses[site];
            if excuse.keys {
                self.ledger.excuse(site);
            }
            if excuse.torn_writes {
                self.ledger.excuse_torn_writes();
            }
            let violations = std::mem::take(&mut self.pair.sites[site].invariants.violations);
            let is_expected = |it: &String| excuse.last_copies && it.contains("has lost its last copy");
            if let Some(violation) = violations.into_iter().find(|it| !is_expected(it)) {
                return Err(format!("site {site}: {violation}"));
            }
        }
        self.ledger.watch(&mut self.pair)?;
        self.backups.work(&self.pair, &self.ledger)
    }

    fn log_states(&mut self) {
        for site in 0..2 {
            let it = self.state(site);
            let (switch, flags) =
                (it.switch.as_ref().map(|it| it.last_cut), (it.is_syncing, it.is_promoting, it.stop));
            let text =
                format!("site {site} follows {:?}: {flags:?}, switch {switch:?}, {:?}", it.source, it.error);
            if self.logged[site] != text {
                self.log(&text);
                self.logged[site] = text;
            }
        }
    }

    /// Goes on until `is_done`, and returns whether that was within `limit`.
    pub(super) fn within(
        &mut self,
        limit: Duration,
        mut is_done: impl FnMut(&mut Run) -> bool,
    ) -> Outcome<bool> {
        let (deadline, mut log_at) = (self.pair.now() + limit, self.pair.now());
        while self.pair.now() < deadline {
            if self.pair.now() >= log_at {
                log_at = self.pair.now() + LOOK_PERIOD;
                self.log_states();
            }
            if is_done(self) {
                return Ok(true);
            }
            self.step()?;
        }
        Ok(false)
    }

    pub(super) fn until(&mut self, what: &str, is_done: impl FnMut(&mut Run) -> bool) -> Outcome {
        self.within(PATIENCE, is_done)?.then_some(()).ok_or_else(|| format!("it does not happen that {what}"))
    }

    pub(super) fn work(&mut self, time: Duration) -> Outcome {
        self.within(time, |_| false).map(drop)
    }

    /// The reply to the last of some commands; `None` if the connection breaks.
    pub(super) fn ask(&mut self, host: Host, lines: &str) -> Outcome<Option<Value>> {
        let mut client = Client::new(self.pair.network.connect(host, false));
        let (count, mut replies) = (client.send(lines), None);
        self.until(&format!("{host:?} answers {lines:.60}"), |_| {
            replies = client.replies(count);
            replies.is_some() || client.is_closed
        })?;
        Ok(replies.and_then(|mut it| it.pop()))
    }

    /// An operator's command. The inner error is its error reply, or says that there was none.
    pub(super) fn order(&mut self, site: usize, line: &str) -> Outcome<Outcome> {
        let running =
            (0..self.pair.nodes()).filter(|node| self.pair.sites[site].machines[*node].process.is_some());
        let running: Vec<usize> = running.collect();
        let node = running
            .get(self.pair.network.random.below(self.pair.nodes() as u64) as usize % running.len().max(1))
            .copied();
        let reply = match self.ask(Host { site, node: node.unwrap_or(0) }, line)? {
            Some(Value::Error(text)) => Err(text.escape_ascii().to_string()),
            Some(_) => Ok(()),
            None => Err("no reply".to_owned()),
        };
        self.log(&format!("site {site}: {line:.60}: {reply:?}"));
        Ok(reply)
    }

    /// The words of `REPLICAOF` and `FAILOVER TO` for a node of a site.
    pub(super) fn address_of(&mut self, site: usize) -> String {
        format!("127.0.0.1 {}", port_of(self.any_host(site)))
    }

    /// Checks that a site has all that it must, and returns its keys; `None` if it serves no reads now.
    pub(super) fn audit(&mut self, site: usize) -> Outcome<Option<Keys>> {
        let (host, due) = (self.any_host(site), self.ledger.held[site].clone());
        match self.ask(host, &audit_commands(&self.pair))? {
            Some(Value::Array(reply)) => self.ledger.audit(site, &reply, &due).map(Some),
            _ => Ok(None),
        }
    }

    /// Repairs all, and waits until a site has all its nodes and replicas.
    pub(super) fn heal(&mut self, site: usize) -> Outcome {
        self.inflict(Fault::Repair(site));
        // A node that is back may still be declared down for its absence.
        let members = |run: &Run| run.pair.sites[site].invariants.newest.members.clone();
        loop {
            self.until(&format!("site {site} settles"), |run| {
                let world = &mut run.pair.sites[site];
                world.start_missing(usize::MAX);
                world.forget_wiped();
                is_settled(world, world.setup.nodes) && has_voters(world)
            })?;
            let before = members(self);
            self.work(Duration::from_millis(300))?;
            if members(self) == before {
                self.excuses[site] = Excuse::default();
                return Ok(());
            }
        }
    }

    /// Gives the operator's word that a site may replace its keys, and waits until it follows.
    pub(super) fn replace_keys(&mut self, site: usize, line: &str) -> Outcome {
        self.excuses[site].keys = true;
        self.order(site, line)??;
        self.until("the standby follows", |run| run.state(site).is_linked())?;
        self.excuses[site].keys = false;
        Ok(())
    }

    /// Lets the writers rest until the standby has exactly the keys of its source.
    pub(super) fn await_equal(&mut self) -> Outcome {
        let think_time_max = self.ledger.think_time_max.take();
        self.until("the writers are answered", |run| run.ledger.is_idle())?;
        let deadline = self.pair.now() + PATIENCE;
        loop {
            let (ours, theirs) = (self.audit(self.source)?, self.audit(self.standby())?);
            if ours.is_some() && ours == theirs && self.state(self.standby()).is_linked() {
                self.ledger.think_time_max = think_time_max;
                return Ok(());
            }
            if self.pair.now() > deadline {
                let sizes = [ours, theirs].map(|it| it.map(|it| it.len()));
                return Err(format!("the sites do not become equal: they have {sizes:?} keys"));
            }
            self.work(Duration::from_millis(200))?;
        }
    }

    /// Makes the source forget the changes that it keeps, or keep them again.
    pub(super) fn limit_backlog(&mut self, site: usize, bytes: u64) {
        for process in self.pair.sites[site].machines.iter().flat_map(|it| &it.process) {
            process.platform.limits.lock().backlog_bytes_max = bytes;
        }
    }
}
