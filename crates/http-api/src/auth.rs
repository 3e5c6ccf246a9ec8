//! Users over HTTP: `Authorization: Basic` with a user and a password, so that a browser can ask for them, or
//! `Bearer` with the default user's password or `user:password`.
//!
//! Credentials that name a user stand or fall with that user. Any others pass while the default user needs
//! no password: SDKs insist on some token, and proxies pass on logins of their own.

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

/// Longest password that is compared.
const PASSWORD_LEN_MAX: usize = 8 * 1024;

/// Authentication. Consulted for every request, since users can change while the server runs.
pub trait Gate: Send + Sync + 'static {
    /// The user for requests whose credentials are missing or name no user; `None` if they must authenticate.
    fn guest(&self) -> Option<Arc<User>>;
    /// Whether all requests from this address are refused, whatever their credentials.
    fn refuses(&self, _peer: IpAddr) -> bool {
        false
    }
    /// Whether a user of this name exists, enabled or not.
    fn knows(&self, _user: &[u8]) -> bool {
        false
    }
    /// Called after a wrong password.
    fn refused(&self, _refused: Refused) {}
    /// Called when a request is refused because its user may not run `command`.
    fn denied(&self, _command: &commands::Command, refused: Refused) {
        self.refused(refused);
    }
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
    let user = Credentials::of(headers).map_or_else(|| gate.guest(), |given| given.user(gate));
    // A user without a password takes any.
    user.filter(|user| !user.is_open() || !server.is_local || is_for_this_machine(headers))
}

/// Logs a wrong password, if one was given, where `AUTH` does.
pub(crate) fn note_refusal(gate: &dyn Gate, headers: &HeaderMap, peer: IpAddr) {
    if !headers.contains_key(AUTHORIZATION) {
        return;
    }
    let given = Credentials::of(headers);
    let name = given.as_ref().and_then(|given| given.name(gate)).unwrap_or(DEFAULT_USER);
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

/// The content of `Authorization`.
enum Credentials<'a> {
    /// `user:password`, decoded.
    Basic(Vec<u8>),
    /// `user:password`, or the default user's password, which may have a colon too.
    Bearer(&'a [u8]),
}

impl Credentials<'_> {
    /// `None` without the header, or if it has another scheme or is malformed.
    fn of(headers: &HeaderMap) -> Option<Credentials<'_>> {
        let given = headers.get(AUTHORIZATION)?.as_bytes();
        let (scheme, rest) = given.split_at(given.iter().position(|&byte| byte == b' ')?);
        // RFC 9110, section 11.1: schemes are compared without case.
        if scheme.eq_ignore_ascii_case(b"bearer") {
            Some(Credentials::Bearer(rest.trim_ascii()))
        } else if scheme.eq_ignore_ascii_case(b"basic") {
            STANDARD.decode(rest.trim_ascii()).ok().map(Credentials::Basic)
        } else {
            None
        }
    }

    /// The name and the password, if there is a colon.
    fn pair(&self) -> Option<(&[u8], &[u8])> {
        match self {
            Credentials::Basic(pair) => split(pair)
                .map(|(name, password)| (if name.is_empty() { DEFAULT_USER } else { name }, password)),
            Credentials::Bearer(token) => split(token),
        }
    }

    /// The name for ACL LOG. What a token has before a colon may be part of a password, unless it is a user.
    fn name(&self, gate: &dyn Gate) -> Option<&[u8]> {
        let (name, _) = self.pair()?;
        (matches!(self, Credentials::Basic(_)) || gate.knows(name)).then_some(name)
    }

    /// The user that a request with them runs as; `None` if it is refused.
    fn user(&self, gate: &dyn Gate) -> Option<Arc<User>> {
        let admit = |name: &[u8], password: &[u8]| {
            (password.len() <= PASSWORD_LEN_MAX).then(|| gate.admits(name, password)).flatten()
        };
        if let Some(user) = self.pair().and_then(|(name, password)| admit(name, password)) {
            return Some(user);
        }
        let default = match self {
            Credentials::Basic(_) => None,
            Credentials::Bearer(token) => admit(DEFAULT_USER, token),
        };
        if self.pair().is_some_and(|(name, _)| gate.knows(name)) {
            // A default user without a password accepts any token, which proves nothing.
            return default.filter(|user| !user.needs_no_password());
        }
        default.or_else(|| gate.guest())
    }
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

/// Refuses a request whose user may not run the equivalent command, and records that in ACL LOG and INFO.
pub(crate) fn demand(server: &Server, user: &User, words: &[&[u8]]) -> Result<(), Failure> {
    if user.is_unrestricted() {
        return Ok(());
    }
    let args = Args::new(words);
    let refused = |text: &str| Failure::from_reply(Some(Reply::Error(text)));
    let command = commands::find(args).map_err(|error| refused(&error.to_string()))?;
    check_command(user, DB, command, args).map_err(|denial| {
        let client = node::CALLER.to_owned();
        server.gate.denied(command, Refused::command(&denial, user.name(), LogContext::Toplevel, client));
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
        let given = Credentials::of(&headers).and_then(|given| given.user(&Closed));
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
    fn public_host_names_do_not_count_as_local() {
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
