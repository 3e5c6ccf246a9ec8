//! A worker's part in changes of stores: it proposes them, obeys them, and answers when all nodes do.
//!
//! A worker routes by one map for a whole turn. So once every worker of a node has seen that a database is
//! closed, nothing there uses it, and commands need no further check under a partition's lock.

mod configured;
pub(super) mod gate;
mod proposal;

use self::configured::Configured;
use self::proposal::Proposal;
use crate::base::{Delivery, ReplyTo};
use crate::shared::Routing;
use crate::shared::shortcuts::Reason;
use crate::worker::{Env, Invocation, Outcome, Worker};
use cluster::{StoreCommand, StoreError};
use commands::agree::Subject;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use stdx::Mono;
use stdx::stores::StoreRequest;

/// Longest that a database stays closed to find out whether it is empty: enough for a failover.
const CLOSED_MAX: Duration = Duration::from_secs(4);
/// Pause before a report on the closed database is sent again.
const REPORT_PAUSE: Duration = Duration::from_millis(50);

/// The changes of stores that a worker takes part in.
pub(crate) struct StoreChanges {
    /// Those that its clients have asked for, in order.
    asked: Vec<(Proposal, ReplyTo)>,
    configured: Configured,
    /// When it saw the closed database first.
    closed_at: Mono,
    report_at: Mono,
    is_reporting: Arc<AtomicBool>,
}

impl StoreChanges {
    pub(super) fn new(env: &Env) -> StoreChanges {
        env.shared.store_progress.note_obeyed(env.index, env.routing.map.stores().version());
        StoreChanges {
            asked: Vec::new(),
            configured: Configured::new(env),
            closed_at: env.now,
            report_at: env.now,
            is_reporting: Arc::default(),
        }
    }

    pub(super) fn is_busy(&self, env: &Env) -> bool {
        !self.asked.is_empty() || env.routing.layout().closed().is_some()
    }

    /// Tells the cluster what this node knows of the closed database.
    fn report(&mut self, env: &Env) {
        let is_due = env.now >= self.report_at && !self.is_reporting.load(Ordering::Acquire);
        let Some(closed) = env.routing.map.closed_database().filter(|_| is_due) else { return };
        let is_overdue = closed.next.is_some() && env.now.since(self.closed_at) > CLOSED_MAX;
        let cancel = StoreCommand::Cancel { since: closed.since, reason: StoreError::Unavailable };
        let Some(report) = env.shared.report_on(closed, &env.routing).or(is_overdue.then_some(cancel)) else {
            return;
        };
        self.report_at = env.now + REPORT_PAUSE;
        self.is_reporting.store(true, Ordering::Release);
        let is_reporting = Arc::clone(&self.is_reporting);
        // The map shows whether it has arrived.
        let answer = Box::new(move |_| is_reporting.store(false, Ordering::Release));
        env.shared.platform.propose(cluster::MapCommand::Stores(report), answer);
    }
}

impl Worker {
    /// Begins the change that a client asks for; `None` before there is a cluster.
    pub(super) fn change_stores(&mut self, call: &Invocation<'_>, request: StoreRequest) -> Option<Outcome> {
        if self.env.routing.partitions() == 0
            || self.env.is_configuring
            || self.env.shared.serving.is_cut_off()
        {
            return None;
        }
        self.stores.asked.push((Proposal::new(&mut self.env, request), call.reply_to));
        Some(Outcome::Deferred)
    }

    /// Applies what the new map has changed about stores.
    pub(super) fn follow_stores(&mut self, before: &Arc<Routing>) {
        let (routing, former) = (Arc::clone(&self.env.routing), before.map.stores());
        let stores = routing.map.stores();
        if stores.version() == former.version() {
            return;
        }
        (self.stores.closed_at, self.stores.report_at) = (self.env.now, self.env.now);
        if before.partitions() > 0 {
            self.clients.follow_stores(former, stores);
        }
        let emptied = stores.emptied_since(former.last_emptied_at()).map(|(db, _)| db);
        self.wake_blocked_in(emptied.chain(routing.layout().closed()).collect());
        self.note_obeyed_stores();
    }

    /// Advances every change.
    pub(super) fn advance_stores(&mut self) {
        self.note_obeyed_stores();
        if self.env.index == 0 {
            self.stores.report(&self.env);
            self.stores.configured.advance(&mut self.env);
        }
        self.env.is_configuring = self.env.shared.shortcuts.has(Reason::ConfiguringStores);
        for (mut proposal, reply_to) in std::mem::take(&mut self.stores.asked) {
            match proposal.advance(&self.env, self.stores.asked.is_empty()) {
                None => self.stores.asked.push((proposal, reply_to)),
                Some(Ok(())) => {
                    let version = self.env.routing.map.stores().version();
                    self.await_followers(Subject::Stores, version, reply_to, protocol::reply::OK.to_vec());
                }
                Some(Err(failure)) => {
                    let reply = format!("-{failure}\r\n").into_bytes();
                    self.queues.deliveries.push_back((reply_to, Delivery::Bytes(reply)));
                }
            }
        }
    }

    /// A drop is obeyed only when no request for the store is left, which a later store could receive.
    fn note_obeyed_stores(&self) {
        let has_requests = self.env.routing.dropped().is_some_and(|db| {
            let mut requests = self.deferred.iter().map(|it| &it.message).chain(self.peers.forwarded());
            requests.any(|request| gate::uses(request, db)) || self.transactions.use_database(db)
        });
        if !has_requests {
            self.env
                .shared
                .store_progress
                .note_obeyed(self.env.index, self.env.routing.map.stores().version());
        }
    }
}
