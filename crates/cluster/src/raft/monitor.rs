//! Watches this node's leadership: since when it may be acted upon, and when a quorum last confirmed it.
//!
//! Two reports of the Raft library are not what they seem:
//! - The time since the last acknowledgement is as of a report of unknown age. A stopped process (SIGSTOP, a
//!   paused VM) would read an old report as fresh, and grant leases while another leader exists. So a leader
//!   requests a round of confirmations itself (the library's read barrier) and reads the clock *before* it
//!   asks: any delay then makes the reading older, never newer.
//! - A node is reported as the leader at once, although its map may lack what was committed shortly
//!   before. So leadership counts only once everything in the log when it was noticed has been applied.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use openraft::async_runtime::WatchReceiver;
use openraft::{ReadPolicy, ServerState};
use stdx::{Clock, Mono};

use super::types::{Leadership, Raft, RaftMetrics};

/// Confirmation rounds begin this many heartbeats apart.
const HEARTBEATS_PER_ROUND: u32 = 2;

/// The latest leadership, shared between the watching task and the handle.
#[derive(Clone, Default)]
pub(super) struct LeadershipCell {
    watched: Arc<Mutex<Option<Watched>>>,
    /// The term in which this node led and does not want to any more; zero if there is none.
    resigned: Arc<AtomicU64>,
}

#[derive(Clone, Copy)]
struct Watched {
    term: u64,
    /// Last index of the log when the leadership was noticed: all that may have been committed before.
    barrier: u64,
    /// When that had been applied.
    since: Option<Mono>,
    quorum_acked: Option<Mono>,
}

impl LeadershipCell {
    /// The leadership of `term`, once it may be acted upon and unless this node has resigned.
    pub(super) fn get(&self, term: u64) -> Option<Leadership> {
        if self.has_resigned(term) {
            return None;
        }
        let Watched { term, since, quorum_acked, .. } = self.lock().filter(|watched| watched.term == term)?;
        Some(Leadership { term, since: since?, quorum_acked: quorum_acked? })
    }

    /// Resigns the leadership of `term`, so that another node is elected.
    pub(super) fn resign(&self, term: u64) {
        self.resigned.store(term, Ordering::Release);
    }

    /// Cancels a resignation. Leadership starts afresh, as the caller has forgotten the leases it granted.
    pub(super) fn lead_on(&self) {
        self.clear();
        self.resigned.store(0, Ordering::Release);
    }

    /// Whether this node has resigned from the lead of `term`.
    pub(super) fn has_resigned(&self, term: u64) -> bool {
        self.resigned.load(Ordering::Acquire) == term && term != 0
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Option<Watched>> {
        self.watched.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes that this node leads now; true once it has applied what it must.
    fn observe(&self, metrics: &RaftMetrics, now: Mono) -> bool {
        let term = metrics.current_term;
        let mut cell = self.lock();
        let mut watched = cell.filter(|watched| watched.term == term).unwrap_or(Watched {
            term,
            barrier: metrics.last_log_index.unwrap_or(0),
            since: None,
            quorum_acked: None,
        });
        let is_applied = metrics.last_applied.is_some_and(|log_id| {
            let leader = log_id.leader_id;
            log_id.index >= watched.barrier && (leader.term, leader.node_id) == (term, metrics.id)
        });
        if is_applied && watched.since.is_none() {
            watched.since = Some(now);
        }
        *cell = Some(watched);
        watched.since.is_some()
    }

    fn confirm(&self, sent: Mono) {
        if let Some(watched) = self.lock().as_mut() {
            watched.quorum_acked = watched.quorum_acked.max(Some(sent));
        }
    }

    fn clear(&self) {
        *self.lock() = None;
    }
}

/// The term this node leads in, by its own account.
pub(super) fn led_term(metrics: &RaftMetrics) -> Option<u64> {
    let leads = metrics.running_state.is_ok() && metrics.state == ServerState::Leader;
    leads.then_some(metrics.current_term)
}

/// Runs until the group stops.
pub(super) async fn watch(raft: Raft, clock: Clock, heartbeat: Duration, cell: LeadershipCell) {
    let mut metrics = raft.metrics();
    loop {
        let now = clock.mono();
        let is_ready = {
            let metrics = metrics.borrow_and_update();
            let leads = led_term(&metrics).is_some();
            if !leads {
                cell.clear();
            }
            leads && cell.observe(&metrics, now)
        };
        if !is_ready {
            if metrics.changed().await.is_err() {
                return;
            }
            continue;
        }
        // The others stand for election only if they receive nothing.
        if !cell.has_resigned(raft.metrics().borrow_watched().current_term)
            && raft.get_read_linearizer(ReadPolicy::ReadIndex).await.is_ok()
        {
            cell.confirm(now);
        }
        tokio::time::sleep((heartbeat * HEARTBEATS_PER_ROUND).saturating_sub(clock.mono().since(now))).await;
    }
}
