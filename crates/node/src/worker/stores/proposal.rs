//! One request about stores, from its proposal until the map has its result.

use crate::base::ProposalOutcome;
use crate::worker::env::Env;
use cluster::{MapCommand, StoreCommand, StoreError};
use std::fmt;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use stdx::Mono;
use stdx::stores::StoreRequest;

/// Longest that a request waits for others, and for its own result.
const PATIENCE: Duration = Duration::from_secs(15);

/// A request whose result is not known yet.
pub(crate) struct Proposal {
    ticket: u64,
    request: StoreRequest,
    deadline: Mono,
    /// Where Raft's answer to the last try arrives.
    answer: Option<Arc<OnceLock<ProposalOutcome>>>,
}

/// Why a request has failed. Its text is the whole error reply.
pub(crate) enum Failure {
    Refused(StoreError),
    /// It never had its turn.
    Busy,
    InDoubt(String),
    /// Some member would not understand it.
    NotUpgraded,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Failure::Refused(error) => error.fmt(f),
            Failure::NotUpgraded => {
                f.write_str("ERR the rule COMPRESSION needs all nodes upgraded, and the upgrade finalized")
            }
            Failure::Busy => f.write_str("TRYAGAIN Other changes of stores are under way"),
            Failure::InDoubt(why) => write!(f, "INDOUBT the store may or may not be changed: {why}"),
        }
    }
}

impl Proposal {
    pub(crate) fn new(env: &mut Env, request: StoreRequest) -> Proposal {
        let searches_keys = matches!(request, StoreRequest::SetPrefixRule(..));
        let deadline =
            env.now + PATIENCE + if searches_keys { super::PREFIX_CLOSED_MAX } else { Duration::ZERO };
        Proposal { ticket: env.random.next_u64(), request, deadline, answer: None }
    }

    /// Proposes it if it `is_next` and no other change is under way; returns its result once there is one.
    pub(crate) fn advance(&mut self, env: &Env, is_next: bool) -> Option<Result<(), Failure>> {
        if self.request.names_compression() && env.routing.map.feature_level() < cluster::FeatureLevel::V0_2 {
            return Some(Err(Failure::NotUpgraded));
        }
        let is_over = env.now >= self.deadline;
        // Raft answers once the other members have the request, even those without a data link to this node.
        let is_answered = self.answer.as_ref().is_some_and(|answer| answer.get().is_some());
        if let Some(result) = env.routing.map.store_result(self.ticket).filter(|_| is_answered || is_over) {
            return Some(result.clone().map_err(Failure::Refused));
        }
        match self.answer.as_ref().map(|answer| answer.get()) {
            None | Some(Some(ProposalOutcome::Stale)) => {
                if !is_over && is_next && !env.routing.map.is_changing_stores() {
                    self.propose(env);
                }
                is_over.then_some(Err(Failure::Busy))
            }
            Some(Some(ProposalOutcome::Failed(why))) => Some(Err(Failure::InDoubt(why.clone()))),
            Some(None | Some(ProposalOutcome::Agreed)) => {
                is_over.then(|| Err(Failure::InDoubt("not all nodes have confirmed it yet".to_owned())))
            }
        }
    }

    fn propose(&mut self, env: &Env) {
        let request = self.request.clone();
        let databases = env.shared.dialect.databases();
        let command = MapCommand::Stores(StoreCommand::Request { ticket: self.ticket, request, databases });
        let answer = Arc::clone(self.answer.insert(Arc::default()));
        let keep = move |outcome| {
            answer.get_or_init(|| outcome);
        };
        env.node.platform.propose(command, Box::new(keep));
    }
}
