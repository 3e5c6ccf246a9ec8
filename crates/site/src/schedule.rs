//! Scheduled backups. One node takes them, and the cluster map says when the next is due, so another can take over.
//!
//! The driver calls [`Schedule::tick`] a few times a second. It performs the [`Action`] that it gets, and passes the
//! result to [`Schedule::step`], which may return the next action. One backup takes these actions:
//!
//! ```text
//! List -> Save -> Delete (if any backup has expired) -> Propose
//! ```
//!
//! Nothing is deleted before the new backup is complete. A failure goes straight to `Propose`, which records it.
//! All that retention needs is in the [names](Name) of the files, so it survives the loss of every node.
//!
//! Left out: the syntax of cron, and how a file is written atomically.

mod choice;
mod name;
mod retention;
#[cfg(test)]
mod tests;

pub use choice::{Choice, Origin, choose};
pub use name::{Name, Place};
pub use retention::{EARLIER_HISTORIES_MAX, expired};

use commands::site::Site;
use std::time::Duration;
use stdx::Mono;

/// A failed backup is tried again after this long, or at its next time if that is sooner.
pub const RETRY: Duration = Duration::from_secs(60);

/// What the node knows at the time of a call.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    /// The agreed state of the cluster.
    pub site: &'a Site,
    /// Whether this is the node that takes the backups.
    pub is_runner: bool,
    /// The id of the cluster.
    pub cluster: u64,
    /// The history of the cluster map.
    pub map_history: u64,
    /// The directive `backup-schedule`; empty for none.
    pub schedule: &'a str,
    /// The directive `backup-keep`; 0 keeps all.
    pub keep: u64,
    /// The monotonic clock.
    pub now: Mono,
    /// The wall clock, which may jump.
    pub unix_seconds: u64,
    /// The schedule's first time after `unix_seconds`, if it has one.
    pub next_unix_seconds: Option<u64>,
}

/// I/O for the driver. Each is answered by the [`Event`] of the same name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Action {
    /// List the scheduled backups in the location, of any cluster.
    List,
    /// Save a backup atomically, under the name that [`Draft::name`] gives.
    Save(Draft),
    /// Delete these backups. One that stays is tried again after the next backup.
    Delete(Vec<Name>),
    /// Have the cluster agree on [`Change::apply`].
    Propose(Change),
}

/// The result of an [`Action`]. An error is one line without secrets, as [`crate::redact::line`] makes it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Event {
    /// The backups, in any order.
    Listed(Result<Vec<Name>, String>),
    /// The backup is complete and durable under this name.
    Saved(Result<Name, String>),
    /// Every deletion was tried.
    Deleted,
    /// The proposal has ended.
    Proposed {
        /// False if it failed, or if its outcome is unknown.
        is_agreed: bool,
    },
}

/// A backup whose point in time is not fixed yet.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Draft {
    unix_seconds: u64,
    cluster: u64,
    number: u64,
    history_before: u64,
}

/// A standby's full sync replaces all keys without a partition beginning anew. Both terms only grow.
fn history_of(map_history: u64, site: &Site) -> u64 {
    map_history.wrapping_add(site.generation)
}

impl Draft {
    /// The name of a backup of this many keys.
    ///
    /// Read `map_history` and `site` from the cluster map **after** the backup's point in time. With earlier values, a
    /// backup taken just after a loss would pass for the last one before it.
    pub fn name(&self, map_history: u64, site: &Site, keys: u64) -> Name {
        // A backup that overlaps a loss may be of either side. The sum then differs from those of both its neighbours.
        let history = self.history_before.wrapping_add(history_of(map_history, site));
        Name {
            unix_seconds: self.unix_seconds,
            cluster: self.cluster,
            place: Some(Place { number: self.number, history, keys }),
        }
    }
}

/// A change of the fields of [`Site`] that concern backups.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    /// The schedule has changed, or the clock has gone back.
    Plan(Option<(String, u64)>),
    /// A backup is complete.
    Done {
        /// When it was complete.
        unix_seconds: u64,
        /// The schedule, and when the next backup is due.
        due: Option<(String, u64)>,
    },
    /// A backup has failed for this reason, and stays due.
    Failed(String),
}

impl Change {
    /// Makes the change.
    pub fn apply(&self, site: &mut Site) {
        match self {
            Change::Plan(due) => (site.backup_due, site.backup_error) = (due.clone(), None),
            Change::Done { unix_seconds, due } => {
                (site.backup_due, site.backup_done_at, site.backup_error) =
                    (due.clone(), *unix_seconds, None);
            }
            Change::Failed(why) => site.backup_error = Some(why.clone()),
        }
    }
}

/// The schedule as one node runs it. A restarted node begins with the default.
#[derive(Debug, Default)]
pub struct Schedule {
    /// An action is with the driver.
    is_busy: bool,
    /// What the location held before the running backup.
    listed: Vec<Name>,
    /// The outcome of the last backup, until the cluster has agreed on it.
    unrecorded: Option<Change>,
    /// After a failure, no backup begins before this time.
    retry_at: Option<Mono>,
}

impl Schedule {
    /// Returns the action that is due, if any. Returns none while an earlier action is unanswered.
    pub fn tick(&mut self, view: &View<'_>) -> Option<Action> {
        if self.is_busy {
            return None;
        }
        let action = self.due_action(view);
        self.is_busy = action.is_some();
        action
    }

    /// Takes the result of the last action, and returns the next action of the same backup.
    pub fn step(&mut self, view: &View<'_>, event: Event) -> Option<Action> {
        debug_assert!(self.is_busy, "{event:?} answers no action");
        let action = match event {
            Event::Listed(Ok(names)) => Some(self.save(view, names)),
            Event::Saved(Ok(name)) => self.delete_expired(view, name).or_else(|| self.record(view)),
            Event::Listed(Err(why)) | Event::Saved(Err(why)) => {
                let until_next = view.next_unix_seconds.map(|at| at.saturating_sub(view.unix_seconds));
                self.retry_at = Some(view.now + until_next.map_or(RETRY, Duration::from_secs).min(RETRY));
                self.unrecorded = Some(Change::Failed(why));
                self.record(view)
            }
            Event::Deleted => self.record(view),
            Event::Proposed { is_agreed } => {
                self.unrecorded.take_if(|_| is_agreed);
                None
            }
        };
        self.is_busy = action.is_some();
        action
    }

    fn due_action(&mut self, view: &View<'_>) -> Option<Action> {
        if !view.is_runner {
            *self = Schedule::default();
            return None;
        }
        if self.unrecorded.is_some() {
            return self.record(view);
        }
        match (&view.site.backup_due, view.next_unix_seconds) {
            (None, None) => None,
            // A time beyond the schedule's next one was planned by a clock that was ahead, and may be years away.
            (Some((known, due)), next) if known == view.schedule && next.is_none_or(|next| *due <= next) => {
                let is_due = view.unix_seconds >= *due && self.retry_at.is_none_or(|at| view.now >= at);
                (is_due && !view.site.is_syncing).then_some(Action::List)
            }
            _ => {
                self.retry_at = None;
                Some(Action::Propose(Change::Plan(next_due(view))))
            }
        }
    }

    fn save(&mut self, view: &View<'_>, names: Vec<Name>) -> Action {
        self.listed = names;
        let numbers = self.listed.iter().filter(|it| it.cluster == view.cluster).filter_map(|it| it.place);
        let number = numbers.map(|it| it.number).max().unwrap_or(0).saturating_add(1);
        let history_before = history_of(view.map_history, view.site);
        Action::Save(Draft { unix_seconds: view.unix_seconds, cluster: view.cluster, number, history_before })
    }

    fn delete_expired(&mut self, view: &View<'_>, saved: Name) -> Option<Action> {
        self.retry_at = None;
        self.unrecorded = Some(Change::Done { unix_seconds: view.unix_seconds, due: next_due(view) });
        let mut names = std::mem::take(&mut self.listed);
        names.push(saved);
        let mut names = expired(&names, saved.cluster, view.keep);
        names.retain(|it| *it != saved);
        (!names.is_empty()).then_some(Action::Delete(names))
    }

    fn record(&self, view: &View<'_>) -> Option<Action> {
        self.unrecorded.clone().filter(|_| view.is_runner).map(Action::Propose)
    }
}

fn next_due(view: &View<'_>) -> Option<(String, u64)> {
    view.next_unix_seconds.map(|at| (view.schedule.to_owned(), at))
}
