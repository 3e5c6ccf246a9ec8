//! A connection to another site or to the own node, for replies, a snapshot or a stream of commands.

use super::Socket;
use super::context::{CHUNK_BYTES, Context, until};
use crate::resp::encoded;
use anyhow::{Context as _, Result, anyhow, ensure};
use commands::server::sync::BLOCK_BYTES_MAX;
use commands::site::Address;
use protocol::{FrameScanner, Value};
use std::io::{self, ErrorKind};
use std::time::Duration;
use stdx::Mono;

/// The own node answers even a large transaction within this time, or its cluster has a problem of its own.
const OWN_SILENCE_MAX: Duration = Duration::from_secs(60);
/// The longest line before a snapshot.
const LINE_BYTES_MAX: usize = 1024;
/// An empty buffer keeps at most this much memory.
const KEPT_BYTES_MAX: usize = 2 * CHUNK_BYTES;

/// The other end has not answered in time. Unlike other errors, this says nothing about what is there.
#[derive(Debug, thiserror::Error)]
#[error("{0} has been silent for too long")]
pub(super) struct Silent(String);

/// An error reply. The connection is still usable.
#[derive(Debug, thiserror::Error)]
#[error("{server} answers {command}: {reply}")]
pub(super) struct Rejected {
    server: String,
    command: String,
    pub(super) reply: String,
}

/// Received bytes, taken one RESP frame at a time.
pub(super) struct Frames {
    bytes: Vec<u8>,
    /// The bytes before this have been taken.
    start: usize,
    scanner: FrameScanner,
}

impl Frames {
    pub(super) fn new() -> Frames {
        Frames { bytes: Vec::new(), start: 0, scanner: FrameScanner::new() }
    }

    pub(super) fn extend(&mut self, bytes: &[u8]) {
        self.bytes.drain(..std::mem::take(&mut self.start));
        if self.bytes.is_empty() {
            self.bytes.shrink_to(KEPT_BYTES_MAX);
        }
        self.bytes.extend_from_slice(bytes);
    }

    /// The length of the next frame, if all of it is there. Take it before the next call.
    pub(super) fn scan(&mut self) -> Result<Option<usize>, protocol::DecodeError> {
        self.scanner.scan(&self.bytes[self.start..])
    }

    pub(super) fn rest(&self) -> &[u8] {
        &self.bytes[self.start..]
    }

    pub(super) fn take(&mut self, count: usize) -> &[u8] {
        self.start += count;
        &self.bytes[self.start - count..self.start]
    }
}

pub(super) struct Connection<'c> {
    cx: &'c Context,
    /// For messages.
    pub(super) name: String,
    socket: Box<dyn Socket>,
    pub(super) input: Frames,
    /// Once the other end sends LZ4 blocks: the beginning of the next.
    blocks: Option<Vec<u8>>,
    /// The longest silence while something is awaited.
    pub(super) patience: Duration,
    heard_at: Mono,
    /// Whether it has ever carried a byte.
    is_established: bool,
    /// What the other end may echo in an error.
    password: String,
}

impl<'c> Connection<'c> {
    /// Connects to the own node.
    pub(super) fn own(cx: &'c Context) -> Result<Connection<'c>> {
        Connection::new(cx, None, "this node".to_owned(), OWN_SILENCE_MAX)
    }

    /// Connects to another site, and logs in.
    pub(super) async fn open(
        cx: &'c Context,
        address: &Address,
        patience: Duration,
    ) -> Result<Connection<'c>> {
        let name = match address {
            (host, port) if host.contains(':') => format!("[{host}]:{port}"),
            (host, port) => format!("{host}:{port}"),
        };
        let mut connection = Connection::new(cx, Some(address), name, patience)?;
        let settings = cx.platform.settings();
        let (user, password) = (settings.user.as_str(), settings.password.as_str());
        password.clone_into(&mut connection.password);
        if !user.is_empty() && !password.is_empty() {
            connection.ask(&["AUTH", user, password]).await?;
        } else if !password.is_empty()
            && let Err(error) = connection.ask(&["AUTH", password]).await
        {
            // `masterauth` may be `USER:PASSWORD`, but a password may have a colon too.
            let (user, password) =
                password.split_once(':').filter(|_| error.is::<Rejected>()).ok_or(error)?;
            password.clone_into(&mut connection.password);
            connection.ask(&["AUTH", user, password]).await?;
        }
        Ok(connection)
    }

    fn new(
        cx: &'c Context,
        address: Option<&Address>,
        name: String,
        patience: Duration,
    ) -> Result<Connection<'c>> {
        Ok(Connection {
            cx,
            socket: cx.platform.connect(address).with_context(|| format!("cannot connect to {name}"))?,
            name,
            input: Frames::new(),
            blocks: None,
            patience,
            heard_at: cx.now(),
            is_established: false,
            password: String::new(),
        })
    }

    /// Sends a command and waits for its reply. An error reply is a [`Rejected`].
    pub(super) async fn ask<A: AsRef<[u8]>>(&mut self, words: &[A]) -> Result<Value> {
        self.send(&encoded(words)).await?;
        let command = words.first().map(|it| it.as_ref().escape_ascii().to_string()).unwrap_or_default();
        self.reply(&command).await
    }

    /// The next reply, which is to `command`.
    pub(super) async fn reply(&mut self, command: &str) -> Result<Value> {
        match protocol::decode(self.frame().await?) {
            Ok(Some((Value::Error(text), _))) => {
                Err(self.rejection(command, &String::from_utf8_lossy(&text)))
            }
            Ok(Some((value, _))) => Ok(value),
            _ => Err(self.not_resp()),
        }
    }

    /// The error for an answer that the other end should not have given.
    pub(super) fn rejection(&self, command: &str, reply: &str) -> anyhow::Error {
        let reply = crate::redact::line(reply, &[&self.password]);
        Rejected { server: self.name.clone(), command: command.to_owned(), reply }.into()
    }

    fn not_resp(&self) -> anyhow::Error {
        anyhow!("{} does not speak the Redis protocol", self.name)
    }

    /// Sends bytes. It receives meanwhile, since the other end may not read on while its replies are unread.
    pub(super) async fn send(&mut self, mut bytes: &[u8]) -> Result<()> {
        self.heard_at = self.cx.now();
        until(|| {
            while !bytes.is_empty() {
                match self.socket.write(bytes) {
                    Ok(0) => return Some(Err(self.lost(ErrorKind::WriteZero.into()))),
                    Ok(count) => (bytes, self.heard_at) = (&bytes[count..], self.cx.now()),
                    Err(error) if error.kind() == ErrorKind::Interrupted => {}
                    Err(error) if error.kind() == ErrorKind::WouldBlock => {
                        return self.receive().err().map(Err);
                    }
                    Err(error) => return Some(Err(self.lost(error))),
                }
            }
            Some(Ok(()))
        })
        .await
    }

    /// Sends bytes without counting that as a sign of life.
    pub(super) async fn notify(&mut self, bytes: &[u8]) -> Result<()> {
        let heard_at = self.heard_at;
        self.send(bytes).await?;
        self.heard_at = heard_at;
        Ok(())
    }

    /// The next reply or command, as it was sent.
    pub(super) async fn frame(&mut self) -> Result<&[u8]> {
        loop {
            match self.input.scan() {
                Ok(Some(length)) => return Ok(self.input.take(length)),
                Ok(None) => self.more().await?,
                Err(_) => return Err(self.not_resp()),
            }
        }
    }

    /// The next line that is not empty. A source sends empty ones while it prepares a snapshot.
    pub(super) async fn line(&mut self) -> Result<String> {
        loop {
            let Some(end) = self.input.rest().iter().position(|byte| *byte == b'\n') else {
                ensure!(self.input.rest().len() <= LINE_BYTES_MAX, self.not_resp());
                self.more().await?;
                continue;
            };
            let line = String::from_utf8_lossy(self.input.take(end + 1)).trim_end().to_owned();
            if !line.is_empty() {
                return Ok(line);
            }
        }
    }

    /// Waits until more has arrived.
    pub(super) async fn more(&mut self) -> Result<()> {
        until(|| self.receive().map(|has_more| has_more.then_some(())).transpose()).await
    }

    /// Adds what has arrived to the input, and returns whether that was anything. Fails after too long a silence.
    pub(super) fn receive(&mut self) -> Result<bool> {
        let mut scratch = self.cx.scratch.borrow_mut();
        scratch.resize(CHUNK_BYTES, 0);
        let count = match self.socket.read(&mut scratch) {
            Ok(0) => return Err(self.lost(ErrorKind::UnexpectedEof.into())),
            Ok(count) => count,
            Err(error) if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {
                ensure!(self.cx.now().since(self.heard_at) <= self.patience, Silent(self.name.clone()));
                return Ok(false);
            }
            Err(error) => return Err(self.lost(error)),
        };
        (self.heard_at, self.is_established) = (self.cx.now(), true);
        // The socket is not read to its end, so the driver will not hear of the rest.
        self.cx.has_work.set(true);
        match &mut self.blocks {
            Some(blocks) => blocks.extend_from_slice(&scratch[..count]),
            None => self.input.extend(&scratch[..count]),
        }
        self.decompress().map(|()| true)
    }

    /// All that has not been taken yet is compressed.
    pub(super) fn begin_decompressing(&mut self) -> Result<()> {
        let count = self.input.rest().len();
        self.blocks = Some(self.input.take(count).to_vec());
        self.decompress()
    }

    fn decompress(&mut self) -> Result<()> {
        let Some(blocks) = &mut self.blocks else { return Ok(()) };
        let mut rest = &blocks[..];
        while let Some((length, behind)) = rest.split_first_chunk() {
            let length = u32::from_le_bytes(*length) as usize;
            ensure!(
                length <= 2 * BLOCK_BYTES_MAX,
                "{} has sent a compressed block that is too long",
                self.name
            );
            let Some((block, behind)) = behind.split_at_checked(length) else { break };
            let plain = lz4_flex::block::decompress(block, BLOCK_BYTES_MAX);
            self.input
                .extend(&plain.map_err(|error| anyhow!("{} has sent a damaged block: {error}", self.name))?);
            rest = behind;
        }
        blocks.drain(..blocks.len() - rest.len());
        Ok(())
    }

    fn lost(&self, error: io::Error) -> anyhow::Error {
        match error.kind() {
            ErrorKind::UnexpectedEof => anyhow!("{} has closed the connection", self.name),
            ErrorKind::TimedOut => Silent(self.name.clone()).into(),
            _ if self.is_established => anyhow!("the connection to {} is lost: {error}", self.name),
            _ => anyhow!("cannot connect to {}: {error}", self.name),
        }
    }
}
