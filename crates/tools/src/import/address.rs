//! Server addresses: `HOST:PORT`, or `redis://[USER[:PASSWORD]@]HOST[:PORT]` (`rediss://` for TLS).

use super::stream::Trust;
use anyhow::{Context, Result, bail};
use net::percent;
use std::net::TcpStream;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::sync::Arc;
use std::{fmt, io};

const DEFAULT_PORT: u16 = 6379;

/// A server's address and the credentials for it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Address {
    /// A name or an address, IPv6 in brackets.
    pub(crate) host: String,
    /// Its TCP port.
    pub(crate) port: u16,
    /// `default` if none is named.
    pub(crate) user: Option<String>,
    /// For AUTH.
    pub(crate) password: Option<String>,
    /// The TLS settings, if the server uses TLS.
    pub(crate) tls: Option<Trust>,
    /// Set for the node of this process, which is reached without the network.
    pub(crate) local: Option<Local>,
}

/// Opens a connection to the node of this process.
#[derive(Clone)]
pub(crate) struct Local(pub(crate) Arc<dyn Fn() -> io::Result<TcpStream> + Send + Sync>);

impl PartialEq for Local {
    fn eq(&self, other: &Local) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Local {}

impl fmt::Debug for Local {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("this node")
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.local {
            Some(local) => write!(f, "{local:?}"),
            None => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

impl Address {
    /// The node of this process, which serves the sockets that `adopt` is given.
    pub(crate) fn local(adopt: impl Fn(OwnedFd) + Send + Sync + 'static) -> Address {
        let local = Local(Arc::new(move || {
            let (ours, theirs) = UnixStream::pair()?;
            theirs.set_nonblocking(true)?;
            adopt(theirs.into());
            Ok(OwnedFd::from(ours).into())
        }));
        Address { host: String::new(), port: 0, user: None, password: None, tls: None, local: Some(local) }
    }

    /// Another server, with the same credentials.
    pub(crate) fn at(&self, host: &str, port: u16) -> Address {
        let host =
            if host.contains(':') && !host.starts_with('[') { format!("[{host}]") } else { host.to_owned() };
        Address { host, port, ..self.clone() }
    }

    /// Parses a URL; `None` if the text is something else, such as a file name.
    pub(crate) fn of_url(text: &str) -> Option<Result<Address>> {
        let (scheme, rest) = text.split_once("://")?;
        let tls = match scheme {
            "redis" | "valkey" => None,
            "rediss" | "valkeys" => Some(Trust::default()),
            _ => return None,
        };
        Some(Address::of_authority(rest.trim_end_matches('/')).map(|address| Address { tls, ..address }))
    }

    /// The address in `[USER[:PASSWORD]@]HOST[:PORT]`.
    pub(crate) fn of_authority(text: &str) -> Result<Address> {
        let (who, place) = text.rsplit_once('@').map_or((None, text), |(who, place)| (Some(who), place));
        // An IPv6 address has colons of its own.
        let colon = place.rfind(':').filter(|colon| !place.get(*colon..).unwrap_or_default().contains(']'));
        let (host, port) = match colon.and_then(|colon| place.split_at_checked(colon)) {
            Some((host, port)) => (host, port.trim_start_matches(':').parse().ok().filter(|port| *port > 0)),
            None => (place, Some(DEFAULT_PORT)),
        };
        let Some(port) = port.filter(|_| !host.is_empty() && !host.contains('/')) else {
            bail!("{place:?} is not HOST:PORT");
        };
        let (user, password) = match who.map(|who| who.split_once(':').unwrap_or((who, ""))) {
            Some((user, password)) => (text_of(user)?, text_of(password)?),
            None => (None, None),
        };
        Ok(Address { host: host.to_owned(), port, user, password, tls: None, local: None })
    }

    /// Sets the password if there is none: `PASSWORD`, or `USER:PASSWORD` if no user was named.
    pub(crate) fn or_password(mut self, given: Option<String>) -> Address {
        if self.password.is_none() {
            self.password = given.filter(|password| !password.is_empty());
        }
        self
    }

    /// Sets the TLS files, if the address uses TLS.
    pub(crate) fn or_trust(mut self, trust: &Trust) -> Address {
        self.tls = self.tls.map(|_| trust.clone());
        self
    }
}

/// A part of a URL that may have been escaped; `None` if it is empty.
fn text_of(part: &str) -> Result<Option<String>> {
    let decoded = percent::decode(part).ok().and_then(|bytes| String::from_utf8(bytes.into_owned()).ok());
    let text = decoded.context("a percent sign in user or password is written %25")?;
    Ok(Some(text).filter(|text| !text.is_empty()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls() {
        let check = |text: &str, host: &str, port: u16, user: Option<&str>, password: Option<&str>| {
            let (user, password) = (user.map(str::to_owned), password.map(str::to_owned));
            let expected = Address { host: host.to_owned(), port, user, password, tls: None, local: None };
            assert_eq!(Address::of_url(text).and_then(Result::ok), Some(expected), "{text}");
        };
        check("redis://cache", "cache", 6379, None, None);
        check("redis://10.0.0.1:7000/", "10.0.0.1", 7000, None, None);
        check("redis://[::1]", "[::1]", 6379, None, None);
        check("valkey://[::1]:7", "[::1]", 7, None, None);
        check("redis://:p%40ss@h:1", "h", 1, None, Some("p@ss"));
        check("redis://ann:a:b@h", "h", 6379, Some("ann"), Some("a:b"));
        check("redis://ann@h", "h", 6379, Some("ann"), None);
        assert!(Address::of_url("dump.rdb").is_none());
        let over_tls = Address::of_url("rediss://h:7").and_then(Result::ok).expect("it is one");
        let trust = Trust { authorities: Some("ca.crt".into()), identity: None };
        assert_eq!(over_tls.or_trust(&trust).tls, Some(trust));
        for wrong in ["redis://", "redis://h:0", "redis://h:x", "redis://:50%@h", "redis://h/3"] {
            assert!(Address::of_url(wrong).is_some_and(|address| address.is_err()), "{wrong}");
        }
    }
}
