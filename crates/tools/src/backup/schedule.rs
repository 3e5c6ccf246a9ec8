//! Does the I/O of scheduled backups. [`site::schedule`] decides what is done when.

use super::fetch::{self, Destination, Request};
use super::location::Location;
use crate::LocalNode;
use crate::import::progress::Progress;
use anyhow::{Context, Result, anyhow, ensure};
use site::schedule::{Action, Draft, Event, Name, Schedule, View};
use std::cell::Cell;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

const PERIOD: Duration = Duration::from_millis(250);
const PERIOD_WITHOUT_SCHEDULE: Duration = Duration::from_secs(1);

/// Takes the backups whenever that is this node's job. Returns when the node stops.
pub fn run(node: &LocalNode) {
    let mut schedule = Schedule::default();
    while !node.is_stopping() {
        let has_schedule = !node.directives.backup_schedule().is_empty();
        std::thread::sleep(if has_schedule { PERIOD } else { PERIOD_WITHOUT_SCHEDULE });
        let mut driver = Driver { node, location: None };
        let mut next = with_view(node, |view| schedule.tick(view));
        while let Some(action) = next {
            // Its buffers are no reason to evict keys.
            node.shared.set_apart(true);
            let event = driver.perform(action);
            node.shared.set_apart(false);
            next = with_view(node, |view| schedule.step(view, event));
        }
    }
}

fn with_view<T>(node: &LocalNode, call: impl FnOnce(&View<'_>) -> T) -> T {
    let (schedule, clock) = (node.directives.backup_schedule(), node.shared.clock());
    let (is_runner, unix_seconds) = (node.shared.runs_site_tasks(), clock.wall().0 / 1_000);
    let next = (is_runner && !schedule.is_empty()).then(|| config::schedule::next(&schedule, unix_seconds));
    call(&View {
        site: &node.shared.site(),
        is_runner,
        cluster: node.shared.map().cluster_id,
        map_history: node.shared.map().history(),
        schedule: &schedule,
        keep: node.directives.backup_keep(),
        now: clock.mono(),
        unix_seconds,
        // The syntax was checked with the directive, so an error means that no time is left.
        next_unix_seconds: next.and_then(Result::ok),
    })
}

/// Performs the actions of one backup.
struct Driver<'a> {
    node: &'a LocalNode,
    /// Opened by the listing, so that each backup reads the files of a role anew.
    location: Option<Location>,
}

impl Driver<'_> {
    fn perform(&mut self, action: Action) -> Event {
        let failed = |error: anyhow::Error| {
            let line = line_of(&error);
            tracing::error!("the scheduled backup has failed: {line}");
            line
        };
        match action {
            Action::List => Event::Listed(self.list().map_err(failed)),
            Action::Save(draft) => Event::Saved(self.save(draft).map_err(failed)),
            Action::Delete(names) => {
                for name in names {
                    match self.location().and_then(|it| it.join(&name).delete()) {
                        Ok(()) => tracing::info!(file = %name, "an old backup is deleted"),
                        Err(error) => {
                            tracing::error!(file = %name, "an old backup cannot be deleted: {}", line_of(&error));
                        }
                    }
                }
                Event::Deleted
            }
            Action::Propose(change) => {
                let outcome = self.node.change_site(|site| change.apply(site));
                if let Err(error) = &outcome {
                    tracing::debug!("the schedule of backups is not recorded yet: {error:#}");
                }
                Event::Proposed { is_agreed: outcome.is_ok() }
            }
        }
    }

    fn location(&self) -> Result<&Location> {
        self.location.as_ref().ok_or_else(|| anyhow!("the location has not been listed"))
    }

    fn list(&mut self) -> Result<Vec<Name>> {
        let LocalNode { directives, shared, stop, .. } = self.node;
        let location = Location::of(
            Path::new(&directives.backup_location()),
            &directives.backup_s3(),
            Arc::clone(stop),
        )?;
        // Some servers create a bucket at the first write, so a misspelt one shows only here.
        let names = location.scheduled().with_context(|| location.to_string())?;
        if let Err(error) =
            location.abort_abandoned_uploads(shared.map().cluster_id, shared.clock().wall().0 / 1_000)
        {
            tracing::warn!(%location, "abandoned uploads cannot be cleared away: {}", line_of(&error));
        }
        self.location = Some(location);
        Ok(names)
    }

    fn save(&self, draft: Draft) -> Result<Name> {
        let (node, location, chosen) = (self.node, self.location()?, Cell::new(None));
        let file_for = |keys| {
            let site = node.shared.site();
            ensure!(!site.is_syncing, "this standby is loading the data of its source");
            let name = draft.name(node.shared.map().history(), &site, keys);
            chosen.set(Some(name));
            Ok(location.join(&name))
        };
        let request =
            Request { source: &node.address, has_users: true, is_for_valkey: false, stop: &node.stop };
        let contents = fetch::save(Destination::Named(&file_for), &request, &mut Progress::silent())?;
        let name = chosen.get().context("the backup has no name")?;
        tracing::info!(file = %location.join(&name), %contents, "the scheduled backup is saved");
        Ok(name)
    }
}

/// The bucket has already taken its secrets out of the errors of S3.
fn line_of(error: &anyhow::Error) -> String {
    site::redact::line(&format!("{error:#}"), &[])
}
