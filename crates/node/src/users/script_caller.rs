//! The user that a script runs as, if that user has limited permissions.
//!
//! A script's commands are checked where it runs, which may not be the node that knows the user. So a
//! description of the user goes with it.

use commands::acl::{User, described};
use std::sync::Arc;
use stdx::stores::Stores;

/// A [`Caller`] as any node can read it.
#[derive(PartialEq, Debug)]
pub(crate) struct CallerDescription {
    /// The user's name.
    pub(crate) user: Vec<u8>,
    /// Its ACL rules, without passwords.
    pub(crate) permissions: Vec<u8>,
    /// The client, for the ACL log.
    pub(crate) client: String,
}

/// A user with limited permissions, and its connection.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    pub(crate) user: Arc<User>,
    /// The client as `CLIENT LIST` prints it.
    pub(crate) client: String,
}

/// Caches the last user encoded and the last one decoded: a client that runs scripts runs many.
#[derive(Default)]
pub(crate) struct Callers {
    written: Option<(Arc<User>, Vec<u8>)>,
    read: Option<(Vec<u8>, Arc<User>)>,
}

impl Callers {
    /// The permissions of a user, for another node.
    pub(crate) fn describe(&mut self, user: &Arc<User>) -> &[u8] {
        if !self.written.as_ref().is_some_and(|(known, _)| Arc::ptr_eq(known, user)) {
            self.written = Some((Arc::clone(user), user.permissions()));
        }
        self.written.as_ref().map_or(&[], |(_, text)| text)
    }

    /// The caller that is described.
    pub(crate) fn read(&mut self, description: &CallerDescription, stores: &Arc<Stores>) -> Caller {
        let CallerDescription { user: name, permissions, client } = description;
        let is_known = |(text, user): &(Vec<u8>, Arc<User>)| text == permissions && user.name() == name;
        self.read.take_if(|read| !is_known(read));
        let (_, user) = self.read.get_or_insert_with(|| {
            // Rules from a newer version: grant nothing rather than too much.
            let user = described(name, permissions, false).unwrap_or_else(|_| User::new(name, false));
            (permissions.clone(), Arc::new(user))
        });
        User::resolve_stores(user, stores);
        Caller { user: Arc::clone(user), client: client.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permissions_travel_and_passwords_do_not() {
        let mut user = User::new(b"u", false);
        for rule in ["on", ">secret", "+get", "~a*", "(+set ~b)"] {
            user.apply(rule.as_bytes(), false).expect(rule);
        }
        let mut callers = Callers::default();
        let user = Arc::new(user);
        let permissions = callers.describe(&user).to_vec();
        assert!(!permissions.contains(&b'#'), "{}", permissions.escape_ascii());
        let of = |permissions: &[u8], client: &str| CallerDescription {
            user: b"u".to_vec(),
            permissions: permissions.to_vec(),
            client: client.to_owned(),
        };
        let read = callers.read(&of(&permissions, "id=1"), &Arc::default());
        assert_eq!((read.user.name(), read.client.as_str()), (&b"u"[..], "id=1"));
        assert_eq!(read.user.permissions(), permissions);
        assert!(Arc::ptr_eq(&callers.read(&of(&permissions, "id=2"), &Arc::default()).user, &read.user));
        let unknown = callers.read(&of(b"on +@of-a-later-version", ""), &Arc::default());
        assert!(!unknown.user.is_enabled() && !unknown.user.is_unrestricted());
    }
}
