//! What the cache API needs of a node, and how a command's reply is read.

use super::figures::{Figures, FilterFigures};
use commands::acl::User;
use node::{Pipe, Reservation, Waker};
use std::net::SocketAddr;
use std::sync::Arc;

/// Gets the encoded RESP2 reply of a command, exactly once, or is dropped when there will be none.
pub type Respond = Box<dyn FnOnce(Vec<u8>) + Send>;

/// Keys and values, here and on the other nodes.
pub trait Backend: Send + Sync + 'static {
    /// Reads a key of database 0 at once, on this thread. `None`: that is not possible now, because the key
    /// lives elsewhere or something about it is not settled; then `GET` must be [called](Backend::call).
    fn read_now(&self, key: &[u8]) -> Option<Option<Vec<u8>>>;
    /// Where a key lives.
    fn place_of(&self, key: &[u8]) -> Place;
    /// Runs a command in database 0 for a user, wherever its keys live.
    fn call(&self, user: &Arc<User>, words: &[&[u8]], respond: Respond);
    /// Like [`Backend::call`], with memory already reserved for the reply.
    fn call_with_room(&self, user: &Arc<User>, words: &[&[u8]], respond: Respond) {
        self.call(user, words, respond);
    }
    /// Like [`Backend::read_now`], with the client's address for the slow log.
    fn read_now_for(&self, _client: SocketAddr, key: &[u8]) -> Option<Option<Vec<u8>>> {
        self.read_now(key)
    }
    /// Either kind of call, with the client's address for MONITOR and the slow log.
    fn call_for(
        &self,
        _client: SocketAddr,
        user: &Arc<User>,
        words: &[&[u8]],
        has_room: bool,
        respond: Respond,
    ) {
        if has_room {
            self.call_with_room(user, words, respond);
        } else {
            self.call(user, words, respond);
        }
    }
    /// Opens a client connection as `user`, for the client at `peer`; the error is an error reply.
    fn connect(&self, _user: &User, _peer: SocketAddr) -> Result<Pipe, &'static str> {
        Err("ERR this backend offers no client connections")
    }
    /// The databases that clients can select, each with its name if it is a store.
    fn databases(&self) -> Vec<(u8, Option<String>)> {
        Vec::new()
    }
    /// Has the key's primary log the correlation id of a request that is forwarded to it.
    fn log_at_primary(&self, _key: &[u8], _command: &str, _correlation_id: &str) {}
    /// Reserves bytes of the `maxmemory-clients` budget; `None` if there is plenty. `waker` is called if they
    /// are granted later.
    fn reserve(&self, _bytes: u64, _waker: Waker) -> Option<Reservation> {
        None
    }
    /// Whether JSON values other than strings are stored with [`crate::JSON_MARK`].
    fn marks_json(&self) -> bool {
        true
    }
    /// The origins whose web pages may use the API, as browsers write them. Asked once, at the start.
    fn cors_origins(&self) -> Vec<String> {
        Vec::new()
    }
    /// Whether connections without TLS get more than health checks and links. Asked once, at the start.
    fn serves_plaintext(&self) -> bool {
        true
    }
    /// The metrics for `/metrics`.
    fn figures(&self) -> Figures;
    /// How many directories of this node hold writes that the cluster has continued without.
    fn directories_set_aside(&self) -> u64 {
        0
    }
    /// The metrics for `/api/filter/stats`.
    fn filters(&self) -> FilterFigures;
}

/// Where a key lives.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Place {
    /// Name of the node that is its primary; empty while there is none.
    pub primary_name: String,
    /// Whether that is this node.
    pub local: bool,
}

/// A reply of RESP2, as far as the commands of the cache API give one.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Reply<'a> {
    Simple,
    Integer(u64),
    Bulk(&'a [u8]),
    Null,
    Error(&'a str),
}

impl<'a> Reply<'a> {
    /// Reads a whole reply; `None` if it is not one of these.
    pub(crate) fn parse(bytes: &'a [u8]) -> Option<Reply<'a>> {
        let (kind, rest) = bytes.split_first()?;
        let end = rest.windows(2).position(|pair| pair == b"\r\n")?;
        let line = std::str::from_utf8(&rest[..end]);
        match kind {
            b'+' => Some(Reply::Simple),
            b'-' => Some(Reply::Error(line.unwrap_or("ERR an error that is not text"))),
            b':' => line.ok()?.parse().ok().map(Reply::Integer),
            b'$' if line == Ok("-1") => Some(Reply::Null),
            b'$' => {
                let length: usize = line.ok()?.parse().ok()?;
                rest.get(end + 2..)?.get(..length).map(Reply::Bulk)
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies() {
        let check = |bytes: &[u8], expected| assert_eq!(Reply::parse(bytes), expected, "{bytes:?}");
        check(b"+OK\r\n", Some(Reply::Simple));
        check(b":1\r\n", Some(Reply::Integer(1)));
        check(b"$-1\r\n", Some(Reply::Null));
        check(b"$0\r\n\r\n", Some(Reply::Bulk(b"")));
        check(b"$4\r\na\r\nb\r\n", Some(Reply::Bulk(b"a\r\nb")));
        check(b"-OOM command not allowed\r\n", Some(Reply::Error("OOM command not allowed")));
        for wrong in [&b""[..], b"$5\r\nabc", b"$x\r\n", b":-1\r\n", b"*0\r\n", b"+OK"] {
            check(wrong, None);
        }
    }
}
