//! CONFIG SET for the whole cluster.
//!
//! A node applies a change at once and records it beside the settings that it has from the map. The control
//! plane proposes whatever is newer here than in the map, so a change that is made without a quorum reaches
//! the others once there is one. With a quorum, the client's reply waits until they have it.

use crate::base::Limits;
use crate::base::platform::Ended;
use crate::base::proposal::ProposalOutcome;
use crate::shared::Mail;
use crate::shared::local_node::LocalNode;
use crate::users::UserState;
use crate::users::default_user::{self, PasswordChange};
use crate::users::password::{self, PASSWORD};
use cluster::map::{REPLICATION_FACTOR, Setting};
use cluster::{ClusterMap, ClusterSettings, MapCommand};
use commands::events::Audience;
use commands::host::ConfigError;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

const EVENTS: &str = "notify-keyspace-events";
const SCOPE: &str = "config-scope";

/// The directives that may change while the server runs.
pub(crate) struct Settings {
    node: Arc<LocalNode>,
    users: Arc<UserState>,
    /// The settings of the map, and newer ones that were made here.
    pub(super) known: Mutex<ClusterSettings>,
    /// How often the limits have changed.
    pub(crate) limits_version: AtomicU64,
    /// Held while values are derived from the directives, so that older ones cannot overwrite newer ones.
    deriving: Mutex<()>,
}

impl Settings {
    pub(super) fn new(node: &Arc<LocalNode>, users: &Arc<UserState>) -> Settings {
        Settings {
            node: Arc::clone(node),
            users: Arc::clone(users),
            known: Mutex::default(),
            limits_version: AtomicU64::new(0),
            deriving: Mutex::default(),
        }
    }

    /// Every directive with the value that is in force.
    pub(crate) fn get(&self) -> Vec<(String, String)> {
        let mut all = self.node.platform.config();
        let map = self.node.map();
        for (name, value) in all.iter_mut().filter(|_| map.is_bootstrapped()) {
            match name.as_str() {
                REPLICATION_FACTOR => *value = map.replication_factor.to_string(),
                PASSWORD if self.users.unknown_password(&self.known.lock()).is_some() => value.clear(),
                "partitions" => *value = map.partitions.to_string(),
                _ => {}
            }
        }
        all
    }

    /// CONFIG SET on this node; returns what the others are to change.
    pub(crate) fn set(&self, pairs: &[(&str, &[u8])]) -> Result<ClusterSettings, ConfigError> {
        let names: Vec<&str> = pairs.iter().map(|(name, _)| *name).collect();
        let needs_agreement = names.contains(&PASSWORD)
            && self.users.default_is_agreed()
            && self.node.platform.is_cluster_wide(PASSWORD);
        if needs_agreement && self.node.serving.is_cut_off() {
            let reason = "the cluster stores the default user, and this node has no quorum to change it";
            return Err(ConfigError::Refused { name: PASSWORD.to_owned(), reason: reason.to_owned() });
        }
        self.change(&names, || {
            self.node.platform.config_set(pairs)?;
            if !needs_agreement && let Some((_, password)) = pairs.iter().find(|(name, _)| *name == PASSWORD)
            {
                self.users.set_default_password(password);
            }
            let shared = pairs
                .iter()
                .filter_map(|(name, value)| self.node.platform.config_for_other_nodes(name, value));
            Ok(shared.map(|(name, value)| (name, Some(value))).collect())
        })
    }

    /// CONFIG UNSET on this node; returns what the others are to change.
    pub(crate) fn unset(&self, names: &[String]) -> Result<ClusterSettings, ConfigError> {
        self.change(&names.iter().map(String::as_str).collect::<Vec<_>>(), || {
            let names = self.node.platform.config_unset(names)?;
            if names.iter().any(|name| name == PASSWORD) {
                self.users.adopt_password(None);
            }
            Ok(names
                .into_iter()
                .filter(|name| self.node.platform.is_cluster_wide(name))
                .map(|name| (name, None))
                .collect())
        })
    }

    /// Whether a client should wait until the other nodes have these `changes`.
    pub(crate) fn can_propose(&self, changes: &ClusterSettings) -> bool {
        // Nothing repeats a change of the default user later, so the client must learn of a failure.
        if default_user::new_password(&self.users, changes).is_some() {
            return true;
        }
        let can = self.node.map().is_bootstrapped() && !self.node.serving.is_cut_off();
        if !can && !changes.is_empty() {
            warn_pending("it has no quorum");
        }
        can && !changes.is_empty()
    }

    /// Proposes `changes`, and calls `ended` when the other nodes have them or cannot get them now.
    pub(crate) fn propose(&self, changes: ClusterSettings, ended: Ended) {
        if let Some(password) = default_user::new_password(&self.users, &changes) {
            return PasswordChange::start(Arc::clone(&self.users), password, changes, ended);
        }
        let answer = Box::new(move |outcome| {
            if let ProposalOutcome::Failed(reason) = outcome {
                warn_pending(&reason);
            }
            ended(Ok(()));
        });
        self.node.platform.propose(
            MapCommand::SetConfig(password::hashed(changes, self.node.map().feature_level())),
            answer,
        );
    }

    /// What was set at this node and is not in `map` yet.
    pub(super) fn pending(&self, map: &ClusterMap) -> ClusterSettings {
        let known = self.known.lock().clone();
        password::hashed(known, map.feature_level()).newer_than(map.settings())
    }

    /// Applies the settings of `map` that are new to this node.
    pub(super) fn follow_map(&self, map: &ClusterMap) {
        let mut known = self.known.lock();
        self.adopt(&known.merge(map.settings()));
    }

    /// Runs `change`, which changes `names` here and returns the cluster-wide values, and records those.
    fn change(
        &self,
        names: &[&str],
        change: impl FnOnce() -> Result<Vec<(String, Option<String>)>, ConfigError>,
    ) -> Result<ClusterSettings, ConfigError> {
        let mut known = self.known.lock();
        let mut events_at = self.node.events.configured_at.lock();
        let latest = known.0.values().map(|setting| setting.set_at).fold(*events_at, u64::max);
        let set_at = self.node.clock.wall_us().max(latest.saturating_add(1));
        let changes =
            change()?.into_iter().map(|(name, value)| (name, Setting { set_at, digest: None, value }));
        let changes = known.merge(&ClusterSettings(changes.collect()));
        if names.contains(&EVENTS) {
            *events_at = set_at;
            // Each worker has its own links; this client's next write must not overtake the change on them.
            (0..self.node.config.workers).for_each(|worker| self.node.post(worker, Mail::WantEvents));
        }
        drop(events_at);
        if names.contains(&SCOPE) {
            self.adopt(&known);
        }
        self.changed();
        Ok(changes)
    }

    fn adopt(&self, settings: &ClusterSettings) {
        let mut events_at = self.node.events.configured_at.lock();
        let mut values = Vec::new();
        for (name, setting) in settings.0.iter().filter(|(name, _)| self.node.platform.is_cluster_wide(name))
        {
            if name == EVENTS {
                // A newer value may have come over a data link.
                if setting.set_at < *events_at {
                    continue;
                }
                *events_at = setting.set_at;
            }
            if let Some(digest) = &setting.digest {
                self.users.adopt_digest(digest);
                continue;
            }
            values.push((name.as_str(), setting.value.as_deref()));
        }
        if values.is_empty() {
            return;
        }
        self.node.platform.config_adopt(&values);
        drop(events_at);
        if let Some((_, password)) = values.iter().find(|(name, _)| *name == PASSWORD) {
            self.users.adopt_password(*password);
        }
        self.changed();
    }

    /// Reads the directives that may change while the server runs, and derives from them which events are
    /// published and whether shortcuts are open.
    pub(crate) fn reload_limits(&self) -> Limits {
        let _deriving = self.deriving.lock();
        let audience = self.node.events.audience.lock();
        let limits = self.node.limits();
        self.node.shortcuts.follow(&limits, &self.node.map());
        super::notifications::enable_events(
            &self.node,
            audience.unwrap_or(Audience::All).among(limits.events),
        );
        limits
    }

    fn changed(&self) {
        self.limits_version.fetch_add(1, Ordering::Release);
        self.reload_limits();
        self.node.changed();
    }
}

fn warn_pending(reason: &str) {
    tracing::warn!(
        "CONFIG SET has changed only this node so far ({reason}); the others follow as soon as possible"
    );
}
