//! The directive `store`: a node that starts proposes its lines, while its clients wait.

use super::proposal::{Failure, Proposal};
use crate::worker::Env;
use cluster::{FeatureLevel, StoreError};
use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::time::Duration;
use stdx::Mono;
use stdx::stores::{StoreDefinition, StoreRequest};

/// Pause after a failure that may pass: while clients wait, and afterwards.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
const LATE_RETRY_PAUSE: Duration = Duration::from_secs(10);
/// After so many such failures the node serves what it can without the remaining stores.
const FAILURES_MAX: u32 = 40;

/// The configured stores that are not known to be in force. Only the first worker has any.
pub(super) struct Configured {
    left: VecDeque<StoreDefinition>,
    /// That of the first one.
    proposal: Option<Proposal>,
    retry_at: Mono,
    failures: u32,
}

impl Configured {
    pub(super) fn new(env: &Env) -> Configured {
        let left = if env.index == 0 { env.shared.platform.stores() } else { Vec::new() };
        Configured { left: left.into(), proposal: None, retry_at: env.now, failures: 0 }
    }

    pub(super) fn advance(&mut self, env: &mut Env) {
        if self.left.is_empty() || env.routing.partitions() == 0 || env.now < self.retry_at {
            return;
        }
        let is_upgrading = env.routing.map.feature_level() < FeatureLevel::STORES;
        while !is_upgrading && self.settle_first(env).is_some() {
            self.left.pop_front();
        }
        // A single node raises the level by itself, in a moment.
        let awaits_others = is_upgrading && !env.routing.map.is_sole_member(env.routing.me);
        if (self.left.is_empty() || awaits_others || self.failures >= FAILURES_MAX)
            && env.shared.store_progress.is_configuring.swap(false, Ordering::AcqRel)
        {
            if !self.left.is_empty() {
                tracing::warn!(
                    "configured stores wait until all nodes are upgraded and all partitions served"
                );
            }
            env.shared.changed();
        }
    }

    /// `Some` if nothing more is to be done for the first store.
    fn settle_first(&mut self, env: &mut Env) -> Option<()> {
        let definition = self.left.front()?;
        let store = definition.name.as_str();
        if self.proposal.is_none()
            && let Some(known) = env.routing.map.stores().named(store.as_bytes())
            && known.configured.as_ref() == Some(&definition.rules)
            && definition.db.is_none_or(|db| db == known.db)
        {
            if known.rules != definition.rules {
                tracing::warn!(
                    store,
                    "the rules of STORE SET stay in force, in place of the configured ones"
                );
            }
            return Some(());
        }
        let begin = || Proposal::new(env, StoreRequest::Configure(definition.clone()));
        let result = self.proposal.get_or_insert_with(begin).advance(env, true)?;
        self.proposal = None;
        match result {
            Ok(()) => tracing::info!(store, "a configured store is in force"),
            Err(Failure::Refused(error)) if error != StoreError::Unavailable => {
                tracing::error!(store, %error, "a configured store is refused, and nothing is changed");
            }
            Err(failure) => {
                tracing::debug!(store, %failure, "a configured store is not in force yet");
                self.failures += 1;
                self.retry_at = env.now + if env.is_configuring { RETRY_PAUSE } else { LATE_RETRY_PAUSE };
                return None;
            }
        }
        Some(())
    }
}
