//! The directive `store`: a node that starts proposes its lines, while its clients wait.
//!
//! A line changes only the rules that it names, so it takes two requests. The first creates the store if it
//! is missing; once its result is in this node's map, so are the store's current rules. The second lays the
//! named rules over those and records them as configured, so that the next start leaves `STORE SET` alone.

use crate::shared::shortcuts::Reason;
use crate::worker::env::Env;
use crate::worker::stores::proposal::{Failure, Proposal};
use cluster::StoreError;
use commands::stores::definition::StoreLine;
use std::collections::VecDeque;
use std::time::Duration;
use stdx::Mono;
use stdx::stores::{Store, StoreRequest, StoreRules};

/// Pause after a failure that may pass: while clients wait, and afterwards.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
const LATE_RETRY_PAUSE: Duration = Duration::from_secs(10);
/// After so many such failures the node serves what it can without the remaining stores.
const FAILURES_MAX: u32 = 40;

/// The configured stores that are not known to be in force. Only the first worker has any.
pub(crate) struct Configured {
    left: VecDeque<StoreLine>,
    /// That of the first one.
    proposal: Option<Proposal>,
    /// Whether that is its second request.
    is_setting_rules: bool,
    retry_at: Mono,
    failures: u32,
}

impl Configured {
    pub(super) fn new(env: &Env) -> Configured {
        let left = if env.index == 0 { env.node.platform.stores() } else { Vec::new() };
        Configured {
            left: left.into(),
            proposal: None,
            is_setting_rules: false,
            retry_at: env.now,
            failures: 0,
        }
    }

    pub(crate) fn advance(&mut self, env: &mut Env) {
        if self.left.is_empty() || env.routing.partitions() == 0 || env.now < self.retry_at {
            return;
        }
        while self.settle_first(env).is_some() {
            self.left.pop_front();
        }
        if (self.left.is_empty() || self.failures >= FAILURES_MAX)
            && env.node.shortcuts.set(Reason::ConfiguringStores, false)
        {
            if !self.left.is_empty() {
                tracing::warn!("configured stores wait until all partitions are served");
            }
            env.node.changed();
        }
    }

    /// `Some` if nothing more is to be done for the first store.
    fn settle_first(&mut self, env: &mut Env) -> Option<()> {
        let line = self.left.front()?;
        let store = line.name.as_str();
        if self.proposal.is_none()
            && let Some(known) = store_of(env, line).filter(|known| has_nothing_new(line, known))
        {
            if line.over(known.rules.clone()).rules != known.rules {
                tracing::warn!(
                    store,
                    "the rules of STORE SET stay in force, in place of the configured ones"
                );
            }
            return Some(());
        }
        let create = || Proposal::new(env, StoreRequest::Create(line.over(StoreRules::default())));
        let mut result = self.proposal.get_or_insert_with(create).advance(env, true)?;
        self.proposal = None;
        if !std::mem::take(&mut self.is_setting_rules)
            && matches!(result, Ok(()) | Err(Failure::Refused(StoreError::Exists(..))))
            && let Some(known) = store_of(env, line)
        {
            if !has_nothing_new(line, known) {
                let request = StoreRequest::Configure(line.over(known.rules.clone()));
                self.proposal = Some(Proposal::new(env, request));
                self.is_setting_rules = true;
                return self.settle_first(env);
            }
            result = Ok(());
        }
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

/// The store that a line means, if it exists.
fn store_of<'a>(env: &'a Env, line: &StoreLine) -> Option<&'a Store> {
    let named = env.routing.map.stores().named(line.name.as_bytes());
    named.filter(|store| line.db.is_none_or(|db| db == store.db))
}

/// Whether a configuration has already given the store every rule that the line names.
fn has_nothing_new(line: &StoreLine, store: &Store) -> bool {
    line.rules.is_empty()
        || store.configured.as_ref().is_some_and(|rules| line.over(rules.clone()).rules == *rules)
}
