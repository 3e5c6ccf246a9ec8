//! Scheduled backups of one site, to a location that never fails, and the check of what retention deletes.

use super::ledger::{Keys, Ledger};
use super::pair::Pair;
use crate::download::Download;
use crate::network::Host;
use node::{ProposalOutcome, Shared};
use site::schedule::{Action, Draft, EARLIER_HISTORIES_MAX, Event, Name, Schedule, View};
use std::collections::BTreeMap;
use std::sync::mpsc;
use std::time::Duration;
use stdx::Mono;

const PERIOD_SECONDS: u64 = 3;
const KEEP: u64 = 2;
const TICK_PERIOD: Duration = Duration::from_millis(50);

/// The action of a schedule that takes time.
enum Pending {
    Save(Draft, Download),
    Propose(mpsc::Receiver<ProposalOutcome>),
}

#[derive(Default)]
struct Driver {
    incarnation: u64,
    schedule: Schedule,
    pending: Option<Pending>,
}

#[derive(Default)]
pub(super) struct Backups {
    pub(super) site: usize,
    drivers: BTreeMap<usize, Driver>,
    tick_at: Mono,
    pub(super) files: BTreeMap<Name, Keys>,
    /// When whole sites have lost power under `appendfsync everysec`.
    pub(super) power_losses: Vec<Mono>,
}

fn view_of<T>(shared: &Shared, with: impl FnOnce(&View<'_>) -> T) -> T {
    let unix_seconds = shared.clock().wall().0 / 1_000;
    with(&View {
        site: &shared.site(),
        is_runner: shared.runs_site_tasks(),
        cluster: shared.map().cluster_id,
        map_history: shared.map().history(),
        schedule: "every few seconds",
        keep: KEEP,
        now: shared.clock().mono(),
        unix_seconds,
        next_unix_seconds: Some((unix_seconds / PERIOD_SECONDS + 1) * PERIOD_SECONDS),
    })
}

impl Backups {
    pub(super) fn work(&mut self, pair: &Pair, ledger: &Ledger) -> Result<(), String> {
        if pair.now() < self.tick_at {
            return Ok(());
        }
        self.tick_at = pair.now() + TICK_PERIOD;
        for (node, machine) in pair.sites[self.site].machines.iter().enumerate() {
            let Some(process) = machine.process.as_ref().filter(|_| !machine.is_paused()) else { continue };
            let mut driver = self.drivers.remove(&node).unwrap_or_default();
            if driver.incarnation != process.incarnation {
                driver = Driver { incarnation: process.incarnation, ..Driver::default() };
            }
            let shared = &process.shared;
            let mut event = driver.pending.as_mut().and_then(|it| self.outcome_of(it, shared));
            driver.pending.take_if(|_| event.is_some());
            while let Some(action) = view_of(shared, |view| match event.take() {
                Some(event) => driver.schedule.step(view, event),
                None => driver.schedule.tick(view),
            }) {
                match action {
                    Action::List => event = Some(Event::Listed(Ok(self.files.keys().copied().collect()))),
                    Action::Delete(names) => {
                        event = self.delete(&names, ledger).map(|()| Some(Event::Deleted))?;
                    }
                    Action::Save(draft) => {
                        let download = Download::begin(&pair.network, Host { site: self.site, node });
                        driver.pending = Some(Pending::Save(draft, download));
                    }
                    Action::Propose(change) => {
                        let (answer, outcome) = mpsc::channel();
                        match shared
                            .change_site(|site| change.apply(site), Box::new(move |it| drop(answer.send(it))))
                        {
                            true => driver.pending = Some(Pending::Propose(outcome)),
                            false => event = Some(Event::Proposed { is_agreed: true }),
                        }
                    }
                }
            }
            self.drivers.insert(node, driver);
        }
        Ok(())
    }

    fn outcome_of(&mut self, pending: &mut Pending, shared: &Shared) -> Option<Event> {
        match pending {
            Pending::Propose(outcome) => {
                Some(Event::Proposed { is_agreed: outcome.try_recv().ok()? == ProposalOutcome::Agreed })
            }
            Pending::Save(draft, download) => Some(Event::Saved(download.finish()?.map(|content| {
                let keys: Keys = content.into_keys().map(|(_, key)| key).collect();
                let name = draft.name(shared.map().history(), &shared.site(), keys.len() as u64);
                self.files.insert(name, keys);
                name
            }))),
        }
    }

    /// A backup may go only if another has its keys, or if retention keeps as many earlier histories as it promises.
    fn delete(&mut self, names: &[Name], ledger: &Ledger) -> Result<(), String> {
        for (name, keys) in names.iter().filter_map(|it| self.files.remove_entry(it)).collect::<Vec<_>>() {
            let is_within_window = |key: &str| self.power_losses.iter().any(|at| ledger.is_at_risk(key, *at));
            let is_lost =
                |key: &&String| !self.files.values().any(|it| it.contains(*key)) && !is_within_window(key);
            if let Some(key) = ledger.acknowledged_among(&keys).find(is_lost)
                && self.files.len() < KEEP as usize + EARLIER_HISTORIES_MAX
            {
                return Err(format!("retention has deleted {name}, the last backup with {key}"));
            }
        }
        Ok(())
    }
}
