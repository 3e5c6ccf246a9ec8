//! Users over HTTP: `Authorization: Basic` with a user and a password, so that a browser can ask for them, or
//! `Bearer` with the default user's password or `user:password`.

use super::Server;
use super::backend::Reply;
use super::failure::Failure;
use crate::node_backend::DB;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use commands::Args;
use commands::acl::{DEFAULT_USER, LogContext, Reason, Refused, User, check_command};
use hyper::header::{AUTHORIZATION, HOST, HeaderMap};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

/// Longest credential that is looked at.
const CREDENTIAL_LEN_MAX: usize = 8 * 1024;

/// Authentication. Consulted for every request, since users can change while the server runs.
pub trait Gate: Send + Sync + 'static {
    /// The user for requests with missing or invalid credentials; `None` if they must authenticate.
    fn guest(&self) -> Option<Arc<User>>;
    /// Whether all requests from this address are refused, whatever their credentials.
    fn refuses(&self, _peer: IpAddr) -> bool {
        false
    }
    /// Called after a wrong password.
    fn refused(&self, _refused: Refused) {}
    /// The user of this name and password. Must compare in constant time.
    fn admits(&self, user: &[u8], password: &[u8]) -> Option<Arc<User>>;
}

/// A gate for servers without a password.
#[derive(Clone, Copy, Debug)]
pub struct OpenGate;

impl Gate for OpenGate {
    fn guest(&self) -> Option<Arc<User>> {
        Some(Arc::new(User::unrestricted()))
    }

    fn admits(&self, _user: &[u8], _password: &[u8]) -> Option<Arc<User>> {
        self.guest()
    }
}

/// The user of a request with these headers; `None` if it may not pass.
#[inline]
pub(crate) fn user_of(server: &Server, headers: &HeaderMap) -> Option<Arc<User>> {
    let gate = &*server.gate;
    let named = headers.get(AUTHORIZATION).and_then(|given| presented(gate, given.as_bytes()));
    let user = named.or_else(|| gate.guest());
    // A user without a password takes any.
    user.filter(|user| !user.is_open() || !server.is_local || is_for_this_machine(headers))
}

/// Logs a wrong password, if one was given, where `AUTH` does.
pub(crate) fn note_refusal(gate: &dyn Gate, headers: &HeaderMap, peer: IpAddr) {
    let Some(given) = headers.get(AUTHORIZATION) else { return };
    let pair =
        given.as_bytes().split(|&byte| byte == b' ').next_back().and_then(|word| STANDARD.decode(word).ok());
    let name = pair.as_deref().and_then(split).map_or(DEFAULT_USER, |(name, _)| name);
    gate.refused(Refused {
        reason: Reason::Auth,
        object: b"HTTP".to_vec(),
        user: name.to_vec(),
        context: LogContext::Toplevel,
        client: format!("addr={peer}"),
    });
}

/// Whether the request's host can only name this machine: an address, or a name without a dot. An attacker
/// can point any other name here, and then use a web page to make a browser read and write whatever needs no
/// password (DNS rebinding).
pub(crate) fn is_for_this_machine(headers: &HeaderMap) -> bool {
    let Some(host) = headers.get(HOST) else { return true };
    let Ok(host) = host.to_str() else { return false };
    let name = host.rsplit_once(':').map_or(host, |(name, _)| name);
    let is_local_name = || !name.contains('.') || name.ends_with(".localhost");
    host.starts_with('[') || name.parse::<Ipv4Addr>().is_ok() || is_local_name()
}

fn presented(gate: &dyn Gate, given: &[u8]) -> Option<Arc<User>> {
    let space = given.iter().position(|&byte| byte == b' ').filter(|_| given.len() <= CREDENTIAL_LEN_MAX)?;
    let (scheme, credential) = given.split_at(space);
    let credential = credential.trim_ascii();
    // RFC 9110, section 11.1: schemes are compared without case.
    if scheme.eq_ignore_ascii_case(b"bearer") {
        // Try the named user first: a default user without a password would accept anything.
        let named = split(credential).and_then(|(user, password)| gate.admits(user, password));
        return named.or_else(|| gate.admits(DEFAULT_USER, credential));
    }
    if !scheme.eq_ignore_ascii_case(b"basic") {
        return None;
    }
    let pair = STANDARD.decode(credential).ok()?;
    let (user, password) = split(&pair)?;
    gate.admits(if user.is_empty() { DEFAULT_USER } else { user }, password)
}

/// RFC 7617, section 2: the first colon ends the user.
fn split(pair: &[u8]) -> Option<(&[u8], &[u8])> {
    let colon = pair.iter().position(|&byte| byte == b':')?;
    Some((&pair[..colon], &pair[colon + 1..]))
}

/// Whether a user may run a command.
pub(crate) fn permits(user: &User, words: &[&[u8]]) -> bool {
    let args = Args::new(words);
    commands::find(args).is_ok_and(|command| check_command(user, DB, command, args).is_ok())
}

/// Refuses a request whose user may not run the equivalent command, and records that in ACL LOG.
pub(crate) fn demand(server: &Server, user: &User, words: &[&[u8]]) -> Result<(), Failure> {
    if user.is_unrestricted() {
        return Ok(());
    }
    let args = Args::new(words);
    let refused = |text: &str| Failure::from_reply(Some(Reply::Error(text)));
    let command = commands::find(args).map_err(|error| refused(&error.to_string()))?;
    check_command(user, DB, command, args).map_err(|denial| {
        let client = node::CALLER.to_owned();
        server.gate.refused(Refused::command(&denial, user.name(), LogContext::Toplevel, client));
        refused(&denial.error(user))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::header::HeaderValue;

    struct Closed;

    impl Gate for Closed {
        fn guest(&self) -> Option<Arc<User>> {
            None
        }

        fn admits(&self, user: &[u8], password: &[u8]) -> Option<Arc<User>> {
            let known = [(&b"default"[..], &b"open: sesame"[..]), (b"alice", b"pw")];
            known.contains(&(user, password)).then(|| Arc::new(User::new(user, false)))
        }
    }

    fn check(header: Option<&str>, expected: bool) {
        let mut headers = HeaderMap::new();
        if let Some(header) = header {
            headers.insert(AUTHORIZATION, HeaderValue::from_str(header).expect("a legal header"));
        }
        let given = headers.get(AUTHORIZATION).and_then(|given| presented(&Closed, given.as_bytes()));
        assert_eq!(given.is_some(), expected, "{header:?}");
    }

    #[test]
    fn only_the_right_password_passes() {
        let basic = |pair: &str| format!("Basic {}", STANDARD.encode(pair));
        check(Some("Bearer open: sesame"), true);
        check(Some("bearer  open: sesame"), true);
        check(Some(&basic("default:open: sesame")), true);
        check(Some(&basic(":open: sesame")), true);
        check(Some("Bearer alice:pw"), true);
        check(Some("Bearer alice:open: sesame"), false);
        check(Some(&basic("alice:pw")), true);
        check(Some(&basic("someone:open: sesame")), false);
        check(Some(&basic("default")), false);
        check(Some("Basic %%%"), false);
        check(Some("Bearer"), false);
        check(Some("Bearer wrong"), false);
        check(Some("Digest open: sesame"), false);
        check(None, false);
    }

    #[test]
    fn names_that_a_stranger_can_own_are_not_this_machine() {
        for (host, expected) in [
            ("127.0.0.1:8080", true),
            ("[::1]:8080", true),
            ("localhost", true),
            ("app.localhost:8080", true),
            ("node-1:8080", true),
            ("evil.example:8080", false),
            ("127.0.0.1.evil.example", false),
            ("evil.example.", false),
        ] {
            let headers = HeaderMap::from_iter([(HOST, HeaderValue::from_static(host))]);
            assert_eq!(is_for_this_machine(&headers), expected, "{host}");
        }
    }
}
