//! Users: who may connect, and what each may run.
//!
//! A node has the users of its configuration, and over them what the cluster has agreed on. Readers keep an immutable
//! table. A change replaces it and raises the *generation*, which a connection checks before each command: no client
//! runs under revoked permissions, and the check costs one load.
//!
//! The client's node checks a command when it arrives ([`admit`]), and again if it has waited ([`worker`]). The calls of
//! a script are checked where it runs, so a restricted user travels with it ([`script_caller`]).
//!
//! `requirepass` is both a setting ([`password`]) and a rule of the [`default_user`].
//!
//! The syntax and meaning of rules are in [`commands::acl`].

pub(crate) mod admit;
pub(crate) mod default_user;
pub(crate) mod password;
pub(crate) mod script_caller;
pub(crate) mod wire;
pub(crate) mod worker;

use crate::base::difference;
use crate::shared::local_node::LocalNode;
use cluster::AgreedTable;
use commands::acl::{AclLog, DEFAULT_USER, Refused, User, Users};
use parking_lot::{Mutex, RwLock};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use stdx::stores::Stores;

/// Users and the ACL log.
pub(crate) struct UserState {
    node: Arc<LocalNode>,
    generation: AtomicU64,
    /// Before this generation only the configured users were known: a client that was admitted under rules
    /// that the cluster has changed has to authenticate.
    informed_at: AtomicU64,
    users: RwLock<Arc<Users>>,
    /// The version of the map's table that `users` reflects.
    agreed: Mutex<AgreedTable>,
    /// What the names of stores in their rules mean.
    stores: Mutex<Arc<Stores>>,
    pub(crate) log: Mutex<AclLog>,
}

impl UserState {
    pub(crate) fn new(node: &Arc<LocalNode>, first: Users) -> UserState {
        UserState {
            node: Arc::clone(node),
            generation: AtomicU64::new(0),
            informed_at: AtomicU64::new(0),
            users: RwLock::new(Arc::new(first)),
            agreed: Mutex::default(),
            stores: Mutex::default(),
            log: Mutex::default(),
        }
    }

    /// Changes with the users. To be read before them.
    #[inline]
    pub(crate) fn generation(&self) -> u64 {
        self.generation.load(Ordering::Acquire)
    }

    pub(crate) fn users(&self) -> Arc<Users> {
        Arc::clone(&self.users.read())
    }

    /// Version of the cluster's table that is in force here.
    pub(crate) fn version(&self) -> u64 {
        self.agreed.lock().version
    }

    /// Whether the cluster has agreed on the default user, which then overrides this node's configuration.
    pub(crate) fn default_is_agreed(&self) -> bool {
        let agreed = self.agreed.lock();
        agreed.whole_since > 0 || agreed.entries.contains_key("default")
    }

    /// Whether the node did not know the cluster's users yet in that generation.
    pub(crate) fn was_uninformed(&self, generation: u64) -> bool {
        generation < self.informed_at.load(Ordering::Acquire)
    }

    /// Like [`UserState::follow`], for the first table that this process receives.
    pub(crate) fn follow_first(&self, table: &AgreedTable) {
        self.informed_at.store(self.generation() + u64::from(!table.is_untouched()), Ordering::Release);
        self.follow(table);
    }

    /// The next change is one that the cluster had made before this node knew of it.
    pub(crate) fn expect_first_change(&self) {
        self.informed_at.store(self.generation() + 1, Ordering::Release);
    }

    /// Applies the cluster's table; returns whether it was newer.
    pub(crate) fn follow(&self, table: &AgreedTable) -> bool {
        let mut agreed = self.agreed.lock();
        if table.version <= agreed.version {
            return false;
        }
        let (is_whole, changes) = difference(&agreed, table);
        let mut users = if is_whole { Users::default() } else { (*self.users()).clone() };
        for (name, description) in changes {
            match description {
                None => {
                    users.remove(&name);
                }
                // Rules from a newer version: grant nothing rather than too much.
                Some(text) if users.put_described(&name, &text).is_err() => {
                    users.put(User::new(&name, false));
                }
                Some(_) => {}
            }
        }
        *agreed = table.clone();
        self.replace(users);
        true
    }

    /// Gives the default user of this node a password, or none (`requirepass`).
    pub(crate) fn set_default_password(&self, password: &[u8]) {
        let _order = self.agreed.lock();
        let mut users = (*self.users()).clone();
        users.set_default_password(password);
        self.replace(users);
    }

    /// Gives the default user of this node the password with this SHA-256, in hexadecimal.
    pub(crate) fn set_default_digest(&self, digest: &str) {
        let _order = self.agreed.lock();
        let mut users = (*self.users()).clone();
        let rule = format!("#{digest}");
        users.put(users.changed(DEFAULT_USER, &[b"resetpass", rule.as_bytes()], false).unwrap_or_else(
            |error| {
                tracing::error!(
                    "the default user is off, because the cluster's requirepass is unreadable: {error}"
                );
                User::new(DEFAULT_USER, false)
            },
        ));
        self.replace(users);
    }

    /// Returns the default user to what it is among the `configured` ones.
    pub(crate) fn restore_default(&self, configured: &Users) {
        let _order = self.agreed.lock();
        let mut users = (*self.users()).clone();
        users.put((**configured.default_user()).clone());
        self.replace(users);
    }

    /// The stores have changed.
    pub(crate) fn follow_stores(&self, stores: &Arc<Stores>) {
        let _order = self.agreed.lock();
        *self.stores.lock() = Arc::clone(stores);
        self.replace((*self.users()).clone());
    }

    fn replace(&self, mut users: Users) {
        users.resolve_stores(&self.stores.lock());
        *self.users.write() = Arc::new(users);
        self.generation.fetch_add(1, Ordering::Release);
    }

    /// Counts and logs a command that was denied before it reached a worker.
    pub(crate) fn note_denied(&self, command: &commands::Command, refused: Refused) {
        self.node.stats.of(self.node.config.workers).denied_outside(command.index(), refused.reason);
        self.note_refused(refused);
    }

    /// Adds an entry to ACL LOG.
    pub(crate) fn note_refused(&self, refused: Refused) {
        let entries_max = self.node.platform.limits().acl_log_len_max;
        self.log.lock().add(refused, self.node.clock.wall(), entries_max);
    }

    /// Whether protected mode refuses this address: see [`Limits::protected`](crate::Limits::protected).
    pub(crate) fn refuses(&self, peer: IpAddr) -> bool {
        !peer.to_canonical().is_loopback()
            && self.users().default_user().is_open()
            && self.node.platform.limits().protected
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    fn table(version: u64, whole_since: u64, users: &[(&str, Option<&str>)]) -> AgreedTable {
        let own = |(name, text): &(&str, Option<&str>)| ((*name).to_owned(), text.map(str::to_owned));
        AgreedTable { version, whole_since, entries: users.iter().map(own).collect::<BTreeMap<_, _>>() }
    }

    fn names(state: &UserState) -> Vec<String> {
        state.users().iter().map(|user| String::from_utf8_lossy(user.name()).into_owned()).collect()
    }

    #[test]
    fn the_clusters_users_override_configured_ones() {
        let mut first = Users::default();
        first.put(User::new(b"own", false));
        let state = UserState::new(&crate::shared::testing::node(1).node, first);
        assert!(state.follow(&table(2, 0, &[("a", Some("on +get")), ("gone", None)])));
        assert!(!state.follow(&table(2, 0, &[])), "an old one");
        assert_eq!(
            (names(&state), state.generation()),
            (vec!["a".into(), "default".into(), "own".into()], 1)
        );
        state.set_default_password(b"x");
        assert!(state.follow(&table(3, 0, &[("a", Some("on +get")), ("b", Some("on +of-a-later-version"))])));
        assert!(!state.users().default_user().is_open(), "set by this node's configuration");
        assert!(!state.users().get(b"b").expect("there").is_enabled());
        assert!(state.follow(&table(4, 4, &[("c", Some("on")), ("default", Some("on nopass +@all"))])));
        assert_eq!(names(&state), ["c", "default"]);
        assert!(state.follow(&table(5, 4, &[("default", Some("on nopass +@all"))])));
        assert_eq!(names(&state), ["default"]);
    }
}
