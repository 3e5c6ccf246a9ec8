//! Whoever a script runs for, if that is a user with limited permissions.
//!
//! What a script calls is checked where it runs, and that may be another node than the one where the user is known. So such a
//! script travels with three words more: the user's name, its permissions and the client, for the log of what was refused.

use commands::acl::{User, described};
use std::sync::Arc;

/// How many words a script has behind its own if it runs for somebody.
pub(crate) const CALLER_WORDS: usize = 3;

/// A user with limited permissions, and its connection.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    pub(crate) user: Arc<User>,
    /// The client as `CLIENT LIST` prints it.
    pub(crate) client: String,
}

/// The last user that was described, and the last description that was read: a client that runs scripts runs many.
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

    /// The caller that the words behind a script tell of.
    pub(crate) fn read(&mut self, words: &[&[u8]]) -> Caller {
        let [name, permissions, client] = words else {
            return Caller { user: Arc::new(User::new(b"", false)), client: String::new() };
        };
        let is_known = |(text, user): &(Vec<u8>, Arc<User>)| text == permissions && user.name() == *name;
        let user = match self.read.as_ref().filter(|read| is_known(read)) {
            Some((_, user)) => Arc::clone(user),
            None => {
                // From a version that knows more: better nothing than too much.
                let user = described(name, permissions, false).unwrap_or_else(|_| User::new(name, false));
                let user = Arc::new(user);
                self.read = Some((permissions.to_vec(), Arc::clone(&user)));
                user
            }
        };
        Caller { user, client: String::from_utf8_lossy(client).into_owned() }
    }
}

/// A script's own words, and those behind them.
pub(crate) fn split<'w, 'a>(words: &'w [&'a [u8]], has_caller: bool) -> (&'w [&'a [u8]], &'w [&'a [u8]]) {
    let behind = if has_caller { CALLER_WORDS.min(words.len()) } else { 0 };
    words.split_at(words.len() - behind)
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
        let read = callers.read(&[b"u", &permissions, b"id=1"]);
        assert_eq!((read.user.name(), read.client.as_str()), (&b"u"[..], "id=1"));
        assert_eq!(read.user.permissions(), permissions);
        assert!(Arc::ptr_eq(&callers.read(&[b"u", &permissions, b"id=2"]).user, &read.user));
        let unknown = callers.read(&[b"u", b"on +@of-a-later-version", b""]);
        assert!(!unknown.user.is_enabled() && !unknown.user.is_unrestricted());
    }
}
