//! `requirepass` as a setting of the cluster.
//!
//! The map, and so every Raft log, has only its digest, which is all that authentication needs. `CONFIG GET`
//! and `CONFIG REWRITE` need the text: nodes get that from each other and keep it in memory.

use super::UserState;
use cluster::{ClusterSettings, FeatureLevel};
use commands::acl::Digest;

pub(crate) const PASSWORD: &str = "requirepass";

/// `settings` as the map is to have them at `level`. The hashed form of a setting orders after the plain one,
/// so it also replaces a password that an earlier release has recorded.
pub(crate) fn hashed(mut settings: ClusterSettings, level: FeatureLevel) -> ClusterSettings {
    if level >= FeatureLevel::V0_2
        && let Some(setting) = settings.0.get_mut(PASSWORD)
        && let Some(password) = setting.value.take_if(|password| !password.is_empty())
    {
        setting.digest = Some(digest_of(&password));
    }
    settings
}

fn digest_of(password: &str) -> String {
    Digest::of(password.as_bytes()).to_string()
}

impl UserState {
    /// The digest of the cluster's password, if this node lacks the text.
    pub(crate) fn unknown_password(&self, known: &ClusterSettings) -> Option<String> {
        let digest = known.0.get(PASSWORD)?.digest.clone()?;
        (self.node.platform.is_cluster_wide(PASSWORD) && self.password_with(&digest).is_none())
            .then_some(digest)
    }

    /// This node's password, if it has this digest.
    pub(crate) fn password_with(&self, digest: &str) -> Option<String> {
        self.own_password().filter(|password| digest_of(password) == digest)
    }

    /// Takes the text of the cluster's password from another node; ignores any other. The caller keeps `known`
    /// locked, so that a later change is not overwritten.
    pub(crate) fn learn_password(&self, known: &ClusterSettings, password: &str) {
        if known.0.get(PASSWORD).is_some_and(|setting| setting.digest == Some(digest_of(password))) {
            self.node.platform.config_adopt(&[(PASSWORD, Some(password))]);
        }
    }

    pub(crate) fn adopt_digest(&self, digest: &str) {
        if !self.default_is_agreed() {
            self.expect_password();
            self.set_default_digest(digest);
        }
    }

    /// Adopts a setting without a digest: an empty password, none, or one of an earlier release.
    pub(crate) fn adopt_password(&self, password: Option<&str>) {
        if self.default_is_agreed() {
            return;
        }
        match password {
            None => self.restore_default(&self.node.platform.first_users()),
            // A node that is open to other machines refuses an empty password.
            Some(password) if self.own_password().as_deref() == Some(password) => {
                self.expect_password();
                self.set_default_password(password.as_bytes());
            }
            Some(_) => {}
        }
    }

    /// Makes clients authenticate that connected before this node knew its cluster.
    fn expect_password(&self) {
        if self.node.topology.routing_version() == 0 {
            self.expect_first_change();
        }
    }

    fn own_password(&self) -> Option<String> {
        self.node
            .platform
            .config()
            .into_iter()
            .find(|(name, _)| name == PASSWORD)
            .map(|(_, password)| password)
    }
}
