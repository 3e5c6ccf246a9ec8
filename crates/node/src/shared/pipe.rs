//! Client connections without a socket, for callers inside the process: the caller's end.
//!
//! To its worker, a pipe is a client like any other, with a session, ACL checks and memory limits. It is
//! cheap enough to open one for each HTTP request, so no state can pass from one request to the next.

use crate::base::SlabId;
use crate::shared::{Mail, Reservation, Shared};
use commands::dialect::Dialect;
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

/// A connection to a worker. When it is dropped, the commands sent still run, but none stays blocked.
pub struct Pipe {
    shared: Arc<Shared>,
    worker: usize,
    channel: Arc<Channel>,
}

/// What the two ends share.
pub(crate) struct Channel {
    /// The name of the user, whom the caller has authenticated.
    pub(crate) user: Vec<u8>,
    /// The client that the caller acts for.
    pub(crate) peer: SocketAddr,
    pub(crate) state: Mutex<State>,
}

#[derive(Default)]
pub(crate) struct State {
    /// `None` until the worker has accepted it.
    pub(crate) connection: Option<SlabId>,
    pub(crate) db: u8,
    pub(crate) input: Vec<Vec<u8>>,
    pub(crate) reservation: Option<Reservation>,
    pub(crate) output: Vec<u8>,
    /// The caller has not finished with the last output, which still counts as this client's memory.
    pub(crate) is_unread: bool,
    pub(crate) is_dropped: bool,
    pub(crate) closed: Option<PipeClosed>,
    pub(crate) reader: Option<Waker>,
}

/// Why a pipe gives no more replies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PipeClosed {
    /// Its user was deleted or disabled; nothing has run.
    NoUser,
    /// `maxclients` is reached; nothing has run.
    TooManyClients,
    /// By `CLIENT KILL`, a change of its user, a limit, or the node's stop.
    Disconnected,
}

impl Channel {
    pub(crate) fn close(&self, reason: PipeClosed) {
        let mut state = self.state.lock();
        state.closed = Some(reason);
        state.reader.take().into_iter().for_each(Waker::wake);
    }
}

impl Pipe {
    /// Connects to a worker as the user of this name, for the client at `peer`.
    pub fn open(shared: Arc<Shared>, worker: usize, user: &[u8], peer: SocketAddr) -> Pipe {
        let channel = Arc::new(Channel { user: user.to_vec(), peer, state: Mutex::default() });
        Pipe { worker: worker % shared.node.config.workers, shared, channel }
    }

    /// The command names that the node knows.
    pub fn dialect(&self) -> &Dialect {
        &self.shared.dialect
    }

    /// The selected database, as of the last reply.
    pub fn db(&self) -> u8 {
        self.channel.state.lock().db
    }

    /// Sends encoded commands, and the memory that was reserved for them.
    pub fn send(&self, commands: Vec<u8>, reservation: Option<Reservation>) {
        let mut state = self.channel.state.lock();
        state.input.push(commands);
        state.reservation = reservation.or(state.reservation.take());
        drop(state);
        self.notify();
    }

    /// The next replies, all of them whole. They count as unread until the next call.
    pub fn poll_read(&self, context: &mut Context<'_>) -> Poll<Result<Vec<u8>, PipeClosed>> {
        let mut state = self.channel.state.lock();
        if !state.output.is_empty() {
            return Poll::Ready(Ok(std::mem::take(&mut state.output)));
        }
        if let Some(reason) = state.closed {
            return Poll::Ready(Err(reason));
        }
        state.reader = Some(context.waker().clone());
        if std::mem::take(&mut state.is_unread) {
            drop(state);
            self.notify();
        }
        Poll::Pending
    }

    /// Whether the node has closed it.
    pub fn is_closed(&self) -> bool {
        self.channel.state.lock().closed.is_some()
    }

    /// Tells the worker of progress, so that a client that is reading a long reply does not count as stalled.
    pub fn notify(&self) {
        self.shared.node.post(self.worker, Mail::Pipe(Arc::clone(&self.channel)));
    }
}

impl Drop for Pipe {
    fn drop(&mut self) {
        self.channel.state.lock().is_dropped = true;
        self.notify();
    }
}
