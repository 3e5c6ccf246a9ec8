//! A worker's part in changes of stores: it proposes them, obeys them, and answers when all nodes do.
//!
//! A worker routes by one map for a whole turn. So once every worker of a node has seen that a database is
//! closed, nothing there uses it, and commands need no further check under a partition's lock.

mod configured;
pub(crate) mod proposal;

use self::configured::Configured;
use self::proposal::Proposal;
use crate::base::ReplyTo;
use crate::worker::env::Env;
use cluster::{StoreCommand, StoreError};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use stdx::Mono;

/// Longest that a database stays closed to find out whether it is empty: enough for a failover.
const CLOSED_MAX: Duration = Duration::from_secs(4);
/// The same for a prefix, for which every primary looks at all its keys: enough for 100 million on one node.
const PREFIX_CLOSED_MAX: Duration = Duration::from_secs(90);
/// Pause before a report on the closed database or prefix is sent again.
const REPORT_PAUSE: Duration = Duration::from_millis(50);

/// The changes of stores that a worker takes part in.
pub(crate) struct StoreChanges {
    /// Those that its clients have asked for, in order.
    pub(crate) asked: Vec<(Proposal, ReplyTo)>,
    /// The drop of the indexes that a deferred flush waits for.
    pub(crate) for_flush: Option<Proposal>,
    pub(crate) configured: Configured,
    /// When it saw the closed database or prefix first.
    pub(crate) closed_at: Mono,
    pub(crate) report_at: Mono,
    is_reporting: Arc<AtomicBool>,
}

impl StoreChanges {
    pub(super) fn new(env: &Env) -> StoreChanges {
        env.shared.store_progress.note_obeyed(env.index, env.routing.map.stores().version());
        StoreChanges {
            asked: Vec::new(),
            for_flush: None,
            configured: Configured::new(env),
            closed_at: env.now,
            report_at: env.now,
            is_reporting: Arc::default(),
        }
    }

    pub(super) fn is_busy(&self, env: &Env) -> bool {
        !self.asked.is_empty() || env.routing.map.is_changing_stores()
    }

    /// Tells the cluster what this node knows of the closed database or prefix.
    pub(crate) fn report(&mut self, env: &Env) {
        let is_due = env.now >= self.report_at && !self.is_reporting.load(Ordering::Acquire);
        let (map, waited) = (&env.routing.map, env.now.since(self.closed_at));
        let cancel_if =
            |is_overdue: bool, since, reason| is_overdue.then_some(StoreCommand::Cancel { since, reason });
        let report = match (map.closed_database(), map.closed_prefix()) {
            _ if !is_due => None,
            (Some(closed), _) => env.shared.report_on(closed, &env.routing).or_else(|| {
                cancel_if(closed.next.is_some() && waited > CLOSED_MAX, closed.since, StoreError::Unavailable)
            }),
            (_, Some(closed)) => env.shared.report_on_prefix(closed, &env.routing).or_else(|| {
                cancel_if(waited > PREFIX_CLOSED_MAX, closed.since, StoreError::PrefixUnavailable)
            }),
            (None, None) => None,
        };
        let Some(report) = report else { return };
        self.report_at = env.now + REPORT_PAUSE;
        self.is_reporting.store(true, Ordering::Release);
        let is_reporting = Arc::clone(&self.is_reporting);
        // The map shows whether it has arrived.
        let answer = Box::new(move |_| is_reporting.store(false, Ordering::Release));
        env.node.platform.propose(cluster::MapCommand::Stores(report), answer);
    }
}
