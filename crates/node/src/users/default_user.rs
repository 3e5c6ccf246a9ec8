//! `CONFIG SET requirepass` once the cluster stores the default user, which then overrides the directive.
//!
//! The password is changed there too, as `ACL SETUSER default resetpass >PASSWORD` would. The settings are
//! proposed before and after that. Their proposal is idempotent and ends when all nodes have the newest map:
//! so the user is planned from the current table, and the reply follows its change on every node.

use super::UserState;
use super::password::{self, PASSWORD};
use crate::base::platform::Ended;
use crate::base::proposal::{ProposalOutcome, command_of};
use cluster::{ClusterSettings, MapCommand};
use commands::acl::DEFAULT_USER;
use commands::agree::{Change, Subject};
use std::sync::Arc;

/// How often other changes of users may come first.
const CONFLICTS_MAX: usize = 16;

/// The password in `changes`, if the cluster's table of users has to get it.
pub(crate) fn new_password(users: &UserState, changes: &ClusterSettings) -> Option<String> {
    changes.0.get(PASSWORD).filter(|_| users.default_is_agreed())?.value.clone()
}

/// A change in progress.
pub(crate) struct PasswordChange {
    users: Arc<UserState>,
    password: String,
    settings: ClusterSettings,
    conflicts: usize,
    ended: Ended,
}

impl PasswordChange {
    pub(crate) fn start(users: Arc<UserState>, password: String, settings: ClusterSettings, ended: Ended) {
        let settings = password::hashed(settings, users.node.map().feature_level());
        PasswordChange { users, password, settings, conflicts: 0, ended }
            .propose_settings(Self::propose_user);
    }

    fn propose_settings(self, then: fn(PasswordChange)) {
        let command = MapCommand::SetConfig(self.settings.clone());
        self.propose(command, then);
    }

    fn propose_user(self) {
        // Read first, so that a concurrent change makes the proposal stale.
        let expected = self.users.version();
        // Of two concurrent passwords, the user must get the one that the directive keeps.
        let set_at = |settings: &ClusterSettings| settings.0.get(PASSWORD).map(|setting| setting.set_at);
        if set_at(self.users.node.map().settings()) > set_at(&self.settings) {
            return self.succeed();
        }
        let mut users = (*self.users.users()).clone();
        users.set_default_password(self.password.as_bytes());
        let entries = vec![(DEFAULT_USER.to_vec(), Some(users.default_user().rules()))];
        let command = command_of(&Change { subject: Subject::Users, replaces: false, entries }, expected);
        self.propose(command, |change| change.propose_settings(Self::succeed));
    }

    fn propose(mut self, command: MapCommand, then: fn(PasswordChange)) {
        let node = Arc::clone(&self.users.node);
        let answer = move |outcome| match outcome {
            ProposalOutcome::Agreed => then(self),
            ProposalOutcome::Stale if self.conflicts < CONFLICTS_MAX => {
                self.conflicts += 1;
                self.propose_settings(Self::propose_user);
            }
            ProposalOutcome::Stale => self.fail("other clients keep changing the users"),
            ProposalOutcome::Failed(reason) => self.fail(&reason),
        };
        node.platform.propose(command, Box::new(answer));
    }

    fn succeed(self) {
        (self.ended)(Ok(()));
    }

    fn fail(self, reason: &str) {
        let text = format!(
            "the default user may still have its old password ({reason}): repeat CONFIG SET requirepass"
        );
        // In a MULTI no client waits for this.
        tracing::warn!("{text}");
        (self.ended)(Err(text));
    }
}
