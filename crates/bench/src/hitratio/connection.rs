//! A connection that pipelines GET and SET.

use harness::Result;
use harness::resp_client::{Reply, RespClient, encode};
use std::net::SocketAddr;
use std::time::Duration;
use stdx::hash::mix64;

const REPLY_TIMEOUT: Duration = Duration::from_secs(60);

/// A connection with requests that were not sent yet.
pub(super) struct Connection {
    client: RespClient,
    out: Vec<u8>,
    /// A third of the keys have one hash tag.
    pub(super) is_skewed: bool,
}

impl Connection {
    /// Connects to a server.
    pub(super) fn open(address: SocketAddr) -> Result<Connection> {
        Ok(Connection {
            client: RespClient::connect(address, REPLY_TIMEOUT)?,
            out: Vec::new(),
            is_skewed: false,
        })
    }

    /// Adds a command on the key of a trace.
    pub(super) fn push(&mut self, command: &str, id: u64) {
        encode(&[command.as_bytes(), &key(id, self.is_skewed)], &mut self.out);
    }

    /// Adds a SET of a value of `bytes` bytes.
    pub(super) fn push_set(&mut self, id: u64, bytes: usize) {
        encode(&[b"SET", &key(id, self.is_skewed)[..], &harness::filler::bytes(id, bytes)], &mut self.out);
    }

    /// Sends what was added.
    pub(super) fn send(&mut self) -> Result<()> {
        self.client.send(&self.out)?;
        self.out.clear();
        Ok(())
    }

    /// Sends a command at once and waits for its reply.
    pub(super) fn ask(&mut self, words: &[&str]) -> Result<Reply> {
        encode(words, &mut self.out);
        self.send()?;
        self.answer()
    }

    /// Keys that the server holds.
    pub(super) fn keys(&mut self) -> Result<u64> {
        match self.ask(&["DBSIZE"])? {
            Reply::Integer(keys) => Ok(keys.try_into()?),
            other => Err(format!("DBSIZE: {other:?}").into()),
        }
    }

    /// Waits for the next reply.
    pub(super) fn answer(&mut self) -> Result<Reply> {
        match self.client.receive()? {
            Reply::Error(text) => Err(format!("the server answered {text}").into()),
            reply => Ok(reply),
        }
    }
}

/// The key for a number in a trace. The numbers are dense and ordered, so they are mixed to hide that order.
fn key(id: u64, is_skewed: bool) -> Vec<u8> {
    let prefix = if is_skewed && mix64(id).is_multiple_of(3) { "{k}" } else { "k:" };
    format!("{prefix}{:016x}", mix64(id)).into_bytes()
}

/// A field of `INFO memory`.
pub(super) fn memory_figure(address: SocketAddr, name: &str) -> Result<u64> {
    RespClient::connect(address, REPLY_TIMEOUT)?.figure("memory", name)
}
