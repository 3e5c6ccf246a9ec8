//! The user that a script runs as, if that user has limited permissions.
//!
//! A script's commands are checked where it runs, which may not be the node that knows the user. So three
//! extra arguments are forwarded with it: the user's name, its permissions, and the client for the ACL log.

use commands::acl::{User, described};
use std::sync::Arc;
use stdx::stores::Stores;

/// Number of extra arguments appended to a script that runs as a restricted user.
pub(crate) const CALLER_ARGS: usize = 3;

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

    /// Decodes the caller from a script's extra arguments.
    pub(crate) fn read(&mut self, argv: &[&[u8]], stores: &Arc<Stores>) -> Caller {
        let [name, permissions, client] = argv else {
            return Caller { user: Arc::new(User::new(b"", false)), client: String::new() };
        };
        let is_known = |(text, user): &(Vec<u8>, Arc<User>)| text == permissions && user.name() == *name;
        self.read.take_if(|read| !is_known(read));
        let (_, user) = self.read.get_or_insert_with(|| {
            // Rules from a newer version: grant nothing rather than too much.
            let user = described(name, permissions, false).unwrap_or_else(|_| User::new(name, false));
            (permissions.to_vec(), Arc::new(user))
        });
        User::resolve_stores(user, stores);
        Caller { user: Arc::clone(user), client: String::from_utf8_lossy(client).into_owned() }
    }
}

/// Splits a script's own arguments from the appended ones.
pub(crate) fn split<'w, 'a>(argv: &'w [&'a [u8]], has_caller: bool) -> (&'w [&'a [u8]], &'w [&'a [u8]]) {
    let behind = if has_caller { CALLER_ARGS.min(argv.len()) } else { 0 };
    argv.split_at(argv.len() - behind)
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
        let (mut callers, user) = (Callers::default(), Arc::new(user));
        let permissions = callers.describe(&user).to_vec();
        assert!(!permissions.contains(&b'#'), "{}", permissions.escape_ascii());
        let read = callers.read(&[b"u", &permissions, b"id=1"], &Arc::default());
        assert_eq!((read.user.name(), read.client.as_str()), (&b"u"[..], "id=1"));
        assert_eq!(read.user.permissions(), permissions);
        assert!(Arc::ptr_eq(&callers.read(&[b"u", &permissions, b"id=2"], &Arc::default()).user, &read.user));
        let unknown = callers.read(&[b"u", b"on +@of-a-later-version", b""], &Arc::default());
        assert!(!unknown.user.is_enabled() && !unknown.user.is_unrestricted());
    }
}
