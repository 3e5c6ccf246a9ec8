//! Runs any commands for one request, as its user, on a client connection of its own ([`node::Pipe`]).

use super::Server;
use super::backend::Reply;
use super::connection::{Activity, Waiting};
use super::failure::Failure;
use super::room::Room;
use bytes::Bytes;
use commands::acl::{User, check_command};
use commands::table::Wait;
use commands::{Args, Command, ConnectionOp, Properties, Run};
use hyper::StatusCode;
use node::{Pipe, PipeClosed, Reservation};
use protocol::{Value, encode_command};
use std::future::poll_fn;

use std::sync::Arc;
use tokio::sync::watch;

/// The error of a transaction whose watched key has changed.
pub(crate) const CONFLICT: &str = "CONFLICT";
/// How often a write whose condition still holds is tried again, after others wrote the key.
pub(crate) const ATTEMPTS_MAX: usize = 32;

/// A request's connection to the node. Replies are those of RESP2.
pub(crate) struct Session {
    pipe: Pipe,
    user: Arc<User>,
    activity: Arc<Activity>,
    stop: watch::Receiver<bool>,
    /// Most bytes of replies that [`Session::pipeline`] gathers before its last one.
    gathered_max: usize,
    unsent: Vec<u8>,
    reservation: Option<Reservation>,
    received: Bytes,
    /// Set from the first command that may wait without end.
    waiting: Option<Waiting>,
}

/// The replies of a transaction's commands, each decoded when it is asked for.
pub(crate) struct Results(Bytes);

impl Iterator for Results {
    type Item = Value;

    fn next(&mut self) -> Option<Value> {
        let (value, length) = protocol::decode(&self.0).ok()??;
        self.0 = self.0.slice(length..);
        Some(value)
    }
}

impl Session {
    /// Connects, and selects the store with this name or number.
    pub(crate) async fn open(
        server: &Server,
        activity: &Arc<Activity>,
        user: &Arc<User>,
        store: Option<&[u8]>,
    ) -> Result<Session, Failure> {
        let mut session = Session {
            pipe: server.backend.connect(user, activity.addr()).map_err(refusal)?,
            user: Arc::clone(user),
            activity: Arc::clone(activity),
            stop: server.stop.clone(),
            gathered_max: server.max_body,
            unsent: Vec::new(),
            reservation: None,
            received: Bytes::new(),
            waiting: None,
        };
        if let Some(store) = store.filter(|store| !matches!(*store, b"0" | b"default")) {
            let reply = session.call(&[b"SELECT", store]).await?;
            if matches!(&reply, Value::Error(text) if text.starts_with(b"ERR ")) {
                let message = format!("no such store or database: {}", String::from_utf8_lossy(store));
                return Err(Failure::new(StatusCode::NOT_FOUND, message));
            }
            checked(reply)?;
        }
        Ok(session)
    }

    /// Passes the memory reserved for the request's body on with the next commands. A handler that kept it
    /// could wait forever, since the node reserves in the same queue.
    pub(crate) fn take_over(&mut self, room: Option<Room>) {
        self.reservation = room.and_then(Room::into_reservation);
    }

    /// Keeps the last reply counted as this client's memory, for as long as the response holds the result.
    pub(crate) fn into_room(self) -> Option<Room> {
        Some(Room::Reply(Arc::new(self.pipe)))
    }

    /// Whether the user may run a command in this store. Logs nothing.
    pub(crate) fn permits(&self, words: &[&[u8]]) -> bool {
        self.find(words)
            .is_ok_and(|command| check_command(&self.user, self.pipe.db(), command, Args::new(words)).is_ok())
    }

    /// Runs one command.
    pub(crate) async fn call<A: AsRef<[u8]>>(&mut self, words: &[A]) -> Result<Value, Failure> {
        self.queue_own(words)?;
        parse(&self.reply().await?)
    }

    /// Runs commands in order, and not atomically.
    pub(crate) async fn pipeline<A: AsRef<[u8]>, C: AsRef<[A]>>(
        &mut self,
        commands: &[C],
    ) -> Result<Vec<Value>, Failure> {
        commands.iter().try_for_each(|words| self.queue_own(words.as_ref()))?;
        let mut replies = Vec::with_capacity(commands.len());
        let mut gathered = 0;
        while replies.len() < commands.len() {
            if gathered > self.gathered_max {
                let message =
                    format!("the replies are larger than {} bytes (http-max-body)", self.gathered_max);
                return Err(Failure::new(StatusCode::PAYLOAD_TOO_LARGE, message));
            }
            let reply = self.reply().await?;
            gathered += reply.len();
            replies.push(parse(&reply)?);
        }
        Ok(replies)
    }

    /// Runs commands atomically. Fails if the transaction is discarded.
    pub(crate) async fn transaction<A: AsRef<[u8]>, C: AsRef<[A]>>(
        &mut self,
        commands: &[C],
    ) -> Result<Results, Failure> {
        self.queue_own(&["MULTI"])?;
        commands.iter().try_for_each(|words| self.queue_own(words.as_ref()))?;
        let reply = self.exec(commands.len()).await?;
        if let Ok(Some((protocol::Item::Aggregate { .. }, length))) = protocol::item(&reply) {
            return Ok(Results(reply.slice(length..)));
        }
        checked(parse(&reply)?)?;
        Err(Failure {
            error: CONFLICT.into(),
            ..Failure::new(StatusCode::CONFLICT, "another client has changed the key meanwhile")
        })
    }

    /// Ends a transaction of `count` queued commands: the reply of EXEC, or the error that made it abort.
    pub(crate) async fn exec(&mut self, count: usize) -> Result<Bytes, Failure> {
        self.queue_own(&["EXEC"])?;
        let mut cause = None;
        for _ in 0..=count {
            let reply = self.reply().await?;
            cause = cause.or(reply.starts_with(b"-").then_some(reply));
        }
        let reply = self.reply().await?;
        Ok(cause.unwrap_or(reply))
    }

    /// The row of a command as a client names it, or the error reply.
    pub(crate) fn find(&self, words: &[&[u8]]) -> Result<&'static Command, String> {
        let own = self.pipe.dialect().translate(words);
        let own = own.ok_or_else(|| commands::lookup::unknown_command(Args::new(words)).to_string())?;
        commands::find(Args::new(&own)).map_err(|error| error.to_string())
    }

    /// Queues a command of a route, which cannot show that its caller knows a new name.
    pub(crate) fn queue_own<A: AsRef<[u8]>>(&mut self, words: &[A]) -> Result<(), Failure> {
        let words: Vec<&[u8]> = words.iter().map(AsRef::as_ref).collect();
        if let Some(name) = words.first().filter(|name| self.pipe.dialect().is_renamed(name)) {
            self.unsent.clear();
            let name = String::from_utf8_lossy(name).to_lowercase();
            return Err(refusal(&format!("NOPERM the '{name}' command is hidden by rename-command")));
        }
        self.queue(self.find(&words).map_err(|error| refusal(&error))?, &words);
        Ok(())
    }

    /// Queues a command, to be sent when the next reply is asked for.
    pub(crate) fn queue(&mut self, command: &Command, words: &[&[u8]]) {
        let may_wait = match command.run {
            Run::Blocking(blocking) => (blocking.wait)(Args::new(words)).is_ok_and(|wait| wait != Wait::No),
            Run::Connection(op) => {
                matches!(op, ConnectionOp::Wait | ConnectionOp::WaitAof | ConnectionOp::Monitor)
            }
            _ => command.has(Properties::CONFIRMS_SUBSCRIPTION),
        };
        if may_wait && self.waiting.is_none() {
            self.waiting = Some(self.activity.wait());
        }
        encode_command(&mut self.unsent, words);
    }

    /// The next reply or message, encoded. Safe to cancel.
    pub(crate) async fn reply(&mut self) -> Result<Bytes, Failure> {
        if !self.unsent.is_empty() {
            self.pipe.send(std::mem::take(&mut self.unsent), self.reservation.take());
        }
        if self.received.is_empty() {
            let read = tokio::select! {
                biased;
                read = poll_fn(|context| self.pipe.poll_read(context)) => read,
                _ = self.stop.wait_for(|stopped| *stopped), if self.waiting.is_some() => {
                    Err(PipeClosed::Disconnected)
                }
            };
            self.received = read.map_err(closed)?.into();
        }
        let length = protocol::frame_len(&self.received).ok().flatten();
        Ok(self.received.split_to(length.ok_or_else(|| Failure::from_reply(None))?))
    }

    /// Whether [`Session::reply`] would return at once.
    pub(crate) fn has_reply(&self) -> bool {
        !self.received.is_empty()
    }

    pub(crate) fn pipe(&self) -> &Pipe {
        &self.pipe
    }
}

/// Turns an error reply into a failure.
pub(crate) fn checked(reply: Value) -> Result<Value, Failure> {
    match reply {
        Value::Error(text) => Err(refusal(&String::from_utf8_lossy(&text))),
        other => Ok(other),
    }
}

/// The failure after [`ATTEMPTS_MAX`] conflicts.
pub(crate) fn overtaken() -> Failure {
    Failure::unavailable(format!("others wrote the key during each of {ATTEMPTS_MAX} attempts"))
}

/// Decodes a whole reply.
pub(crate) fn parse(reply: &[u8]) -> Result<Value, Failure> {
    protocol::decode(reply).ok().flatten().map(|(value, _)| value).ok_or_else(|| Failure::from_reply(None))
}

fn refusal(error: &str) -> Failure {
    Failure::from_reply(Some(Reply::Error(error)))
}

fn closed(reason: PipeClosed) -> Failure {
    match reason {
        PipeClosed::NoUser => Failure::new(StatusCode::UNAUTHORIZED, "the user was deleted or disabled"),
        PipeClosed::TooManyClients => Failure::unavailable("max number of clients reached"),
        PipeClosed::Disconnected => refusal(
            "INDOUBT disconnected before the reply: by CLIENT KILL, a change of the user, a limit on \
             client memory or a shutdown",
        ),
    }
}
