//! The event loop on io_uring.
//!
//! One turn: submit what the last turn queued and wait, in one call; take the completions; run every
//! connection with new input, once, on all of it; then queue one send per buffer that grew. Accept, wake-up
//! and receive are multishot: submitted once, they complete repeatedly until they are cancelled.
//!
//! Fairness: the kernel fills at most 32 buffers of one socket before it looks at the next, and all sockets
//! together never more than the ring has; what has arrived is run once per connection and turn.
//!
//! A multishot receive misses a reset that it finds behind unread bytes, and a choked socket has no receive at
//! all. So each client is also watched for a hang-up, after which its receives are single.
//!
//! A socket has at most one receive, one send and one watch in flight. Closing it cancels them; its descriptor
//! is closed after the last completion, so that no operation ever meets a reused descriptor.

mod long_reads;
mod outgoing;
mod probe;
mod sending;
mod sizing;
mod sys;

pub use outgoing::Outgoing;
pub use probe::probe;
pub use sys::{Completion, Gather, Ring, SendMode, Token};

use super::open_sockets::{Shown, Socket as AnySocket};
use super::sockets::{Arrived, Core, Place, Places, STOP_MAX, say, set_nodelay, take_in};
use super::{Arrival, Connection, Waker};
use crate::tls::Session;
use long_reads::LongReads;
use node::Flush;
use slab::Slab;
use std::io;
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;
use stdx::Mono;
use sys::{Filled, GENERATION_MASK, SendId};

/// In a cluster, the input run before output is sent (give or take one socket's), so that peers can work in
/// parallel. That is some hundred pipelined commands, or more unpipelined clients than are ever ready.
const BYTES_PER_TURN_MAX: usize = 40 * 1024;
/// Step of waiting while the loop stops.
const STOP_STEP: Duration = Duration::from_millis(10);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Receiving {
    No,
    Yes,
    /// Ends with its first bytes.
    Once,
    /// Cancelled, and not ended yet.
    Ending,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Sending {
    No,
    /// Ends with this turn's submission.
    Prompt,
    /// Ends when the peer has read enough. `last`: when it began, the connection was to be closed after it.
    Patient {
        id: SendId,
        last: bool,
    },
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum HangUp {
    /// A link, which notices a reset when it next sends.
    Unwatched,
    Watched,
    /// The peer has closed its sending side.
    Closed,
    Reset,
}

struct Socket {
    stream: Arc<TcpStream>,
    place: Place,
    generation: u32,
    receiving: Receiving,
    long_reads: LongReads,
    sending: Sending,
    hang_up: HangUp,
    /// Bytes received in this turn.
    received: usize,
    /// In the list of those to run.
    ready: bool,
    /// The peer will send no more.
    ended: bool,
    /// The worker has forgotten it; it only waits for its operations.
    closed: bool,
    /// What decrypts and encrypts it.
    session: Option<Box<Session>>,
}

impl Socket {
    fn token(&self, index: usize) -> Token {
        Token { index: u32::try_from(index).expect("sockets are few"), generation: self.generation }
    }
}

/// Makes a socket blocking, so that ring operations on it wait instead of failing.
fn waits(stream: &TcpStream) {
    if let Err(error) = stream.set_nonblocking(false) {
        tracing::debug!(%error, "preparing a connection");
    }
}

/// One thread's loop.
pub(super) struct Loop {
    core: Core,
    // Before the sockets: dropping the ring ends the operations on them.
    ring: Ring,
    listener: Option<TcpListener>,
    sockets: Slab<Socket>,
    places: Places,
    /// Reusable buffer for the worker's flush requests.
    flushing: Vec<Flush>,
    generation: u32,
    ready: Vec<usize>,
    accepting: bool,
    accept_at: Option<Mono>,
    watching: bool,
    /// A buffer could not be sent because a prompt send was in flight: come back at once.
    hurry: bool,
    /// Input is ignored from now on.
    stopping: bool,
}

impl Loop {
    pub(super) fn new(core: Core, ring: Ring, listener: Option<TcpListener>) -> Loop {
        Loop {
            core,
            ring,
            listener,
            sockets: Slab::new(),
            places: Places::default(),
            flushing: Vec::new(),
            generation: 0,
            ready: Vec::new(),
            accepting: false,
            accept_at: None,
            watching: false,
            hurry: false,
            stopping: false,
        }
    }

    pub(super) fn run(mut self) {
        let mut happened = Vec::new();
        let ended = self.ring.enable().and_then(|()| self.serve(&mut happened)).and_then(|()| {
            happened.clear();
            self.stop(&mut happened)
        });
        if let Err(error) = ended {
            tracing::error!(%error, "the ring has failed");
        }
    }

    fn serve(&mut self, happened: &mut Vec<Completion>) -> io::Result<()> {
        // Anything posted before the waker was installed caused no wake-up.
        self.receive_arrivals()?;
        while !self.core.is_stopping() {
            self.arm()?;
            let timeout =
                if std::mem::take(&mut self.hurry) { Duration::ZERO } else { self.core.wait_timeout() };
            self.ring.wait(timeout, happened)?;
            if happened.is_empty() {
                self.ring.release_idle_buffers(self.core.clock.mono());
            }
            self.turn(happened)?;
            if !self.core.is_open() {
                self.see_off()?;
            }
        }
        Ok(())
    }

    /// Restarts the multishot operations that have ended.
    fn arm(&mut self) -> io::Result<()> {
        if !self.watching
            && let Waker::Event(event) = self.core.waker()
        {
            self.ring.watch(event)?;
            self.watching = true;
        }
        if let (Some(listener), false) = (&self.listener, self.accepting)
            && self.accept_at.is_none_or(|at| at <= self.core.clock.mono())
        {
            self.ring.accept(listener)?;
            (self.accepting, self.accept_at) = (true, None);
        }
        Ok(())
    }

    fn stop_accepting(&mut self) -> io::Result<()> {
        match self.listener.take() {
            Some(_) if self.accepting => self.ring.cancel_accept(),
            _ => Ok(()),
        }
    }

    /// Stops accepting, and treats every client as having closed its sending side.
    fn see_off(&mut self) -> io::Result<()> {
        self.stop_accepting()?;
        self.core.close();
        let is_client = |socket: &Socket| matches!(socket.place, Place::Client(_)) && !socket.ended;
        let clients: Vec<usize> =
            self.sockets.iter().filter(|(_, socket)| is_client(socket)).map(|(index, _)| index).collect();
        for index in clients {
            if let Some(socket) = self.sockets.get_mut(index) {
                socket.ended = true;
            }
            self.write(index)?;
        }
        Ok(())
    }

    fn turn(&mut self, happened: &mut Vec<Completion>) -> io::Result<()> {
        self.core.worker.count_turn();
        self.core.worker.begin_turn();
        for completion in happened.drain(..) {
            self.complete(completion)?;
        }
        let mut ready = std::mem::take(&mut self.ready);
        let sockets = ready.iter().filter_map(|index| self.sockets.get(*index));
        self.core.expect(
            sockets.filter(|socket| !socket.closed && socket.received > 0).map(|socket| socket.place),
        );
        let bytes_max = if self.core.worker.has_links() { BYTES_PER_TURN_MAX } else { usize::MAX };
        let (mut run, mut bytes) = (0, 0);
        while let Some(&index) = ready.get(run).filter(|_| bytes < bytes_max) {
            bytes += self.sockets.get(index).map_or(0, |socket| socket.received);
            run += 1;
            self.run_input(index)?;
        }
        ready.drain(..run);
        // Nothing was pushed meanwhile; the remaining sockets run once this output has been submitted.
        self.hurry |= !ready.is_empty();
        self.ready = ready;
        self.core.worker.end_turn();
        self.core.tick();
        self.flush()?;
        self.core.want_links();
        if self.core.worker.has_background_scripts() {
            self.ring.submit()?;
            self.core.worker.run_background_script();
        }
        Ok(())
    }

    fn complete(&mut self, completion: Completion) -> io::Result<()> {
        match completion {
            Completion::Accepted { result, more } => {
                self.accepting = more;
                self.accepted(result)
            }
            Completion::Woken { more } => {
                self.watching = more;
                if self.stopping { Ok(()) } else { self.receive_arrivals() }
            }
            Completion::Received { token, result, more } => self.received(token, result, more),
            Completion::HungUp { token, is_reset } => {
                self.hung_up(token, is_reset);
                Ok(())
            }
            Completion::Sent { token, outgoing, error } => self.sent(token, outgoing, error),
        }
    }

    fn accepted(&mut self, result: io::Result<TcpStream>) -> io::Result<()> {
        match result {
            Ok(stream) if self.listener.is_some() => match self.core.deal(stream) {
                Some(stream) => self.adopt_client(Connection::from(stream)),
                None => Ok(()),
            },
            Ok(_) => Ok(()),
            Err(error) => {
                let passing = [libc::ECANCELED, libc::EINTR, libc::EAGAIN, libc::ECONNABORTED];
                if !error.raw_os_error().is_some_and(|code| passing.contains(&code)) {
                    self.accept_at = Some(self.core.cannot_accept(&error));
                }
                Ok(())
            }
        }
    }

    fn receive_arrivals(&mut self) -> io::Result<()> {
        for arrival in self.core.take_arrivals() {
            match arrival {
                Arrival::Client(connection) => {
                    waits(&connection.stream);
                    self.adopt_client(connection)?;
                }
                Arrival::Link(connection, peer) => {
                    let Some(key) = self.core.worker.link_opened(peer) else { continue };
                    waits(&connection.stream);
                    self.adopt(connection, Place::Link(key))?;
                }
            }
        }
        self.core.worker.receive_mail();
        Ok(())
    }

    fn adopt_client(&mut self, mut connection: Connection) -> io::Result<()> {
        match self.core.admit(&connection.stream, connection.session.as_deref_mut()) {
            Some(place) => self.adopt(connection, place),
            None => Ok(()),
        }
    }

    fn adopt(&mut self, connection: Connection, place: Place) -> io::Result<()> {
        let Connection { stream, mut session, early } = connection;
        set_nodelay(&stream);
        self.generation = self.generation.wrapping_add(1) & GENERATION_MASK;
        let stream = Arc::new(stream);
        let shown = Shown { socket: Arc::clone(&stream) as AnySocket, is_encrypted: session.is_some() };
        self.core.show(place, shown);
        let Arrived { len, ended } = take_in(&early, session.as_deref_mut(), self.core.input(place));
        let is_client = matches!(place, Place::Client(_));
        let index = self.sockets.insert(Socket {
            stream,
            place,
            generation: self.generation,
            receiving: Receiving::No,
            long_reads: LongReads::default(),
            sending: Sending::No,
            hang_up: if is_client { HangUp::Watched } else { HangUp::Unwatched },
            received: len,
            ready: false,
            ended,
            closed: false,
            session,
        });
        self.places.insert(place, index);
        if is_client {
            let socket = &self.sockets[index];
            self.ring.watch_hang_up(&socket.stream, socket.token(index))?;
        }
        self.run_input(index)
    }

    fn hung_up(&mut self, token: Token, is_reset: bool) {
        let index = token.index as usize;
        let socket = self.sockets.get_mut(index).filter(|socket| socket.generation == token.generation);
        let Some(socket) = socket else { return };
        socket.hang_up = if is_reset { HangUp::Reset } else { HangUp::Closed };
        if socket.closed || self.stopping {
            self.reap(index);
        } else if !std::mem::replace(&mut socket.ready, true) {
            self.ready.push(index);
        }
    }

    fn received(&mut self, token: Token, result: io::Result<Option<Filled>>, more: bool) -> io::Result<()> {
        let index = token.index as usize;
        let socket = self.sockets.get_mut(index).filter(|socket| socket.generation == token.generation);
        let Some(socket) = socket else {
            if let Ok(Some(filled)) = result {
                self.ring.take(filled, |_| ());
            }
            return Ok(());
        };
        if !more {
            socket.receiving = Receiving::No;
        }
        let deaf = socket.closed || self.stopping;
        match result {
            Ok(Some(filled)) => {
                let input = if deaf { None } else { self.core.input(socket.place) };
                let session = socket.session.as_deref_mut();
                let Arrived { len, ended } = self.ring.take(filled, |bytes| take_in(bytes, session, input));
                socket.received += len;
                socket.ended |= ended;
            }
            Ok(None) => socket.ended = true,
            Err(error) => {
                let passing = [libc::ENOBUFS, libc::ECANCELED, libc::EINTR, libc::EAGAIN];
                if !error.raw_os_error().is_some_and(|code| passing.contains(&code)) {
                    tracing::debug!(%error, "receiving");
                    socket.ended = true;
                }
            }
        }
        if deaf {
            self.reap(index);
        } else if !std::mem::replace(&mut socket.ready, true) {
            self.ready.push(index);
        }
        Ok(())
    }

    /// Runs what has arrived on one socket.
    fn run_input(&mut self, index: usize) -> io::Result<()> {
        let Some(socket) = self.sockets.get_mut(index) else { return Ok(()) };
        socket.ready = false;
        let received = std::mem::take(&mut socket.received);
        if socket.closed {
            self.reap(index);
            return Ok(());
        }
        self.core.run(socket.place, received);
        if socket.session.is_none() {
            socket.long_reads.note_received(received);
        }
        if socket.long_reads.is_on()
            && socket.receiving == Receiving::No
            && let Err(error) = socket.long_reads.read(&mut self.core, socket.place, &socket.stream)
        {
            tracing::debug!(%error, "receiving");
            socket.ended = true;
        }
        if socket.ended { self.write(index) } else { self.steer(index) }
    }

    /// Receives, or stops receiving, as the worker can take it.
    fn steer(&mut self, index: usize) -> io::Result<()> {
        let Some(socket) = self.sockets.get_mut(index) else { return Ok(()) };
        if socket.closed || socket.ended || self.stopping {
            return Ok(());
        }
        let choked = self.core.is_choked(socket.place);
        if choked && socket.hang_up == HangUp::Reset {
            socket.ended = true;
            return self.write(index);
        }
        let is_single = socket.long_reads.is_on() || matches!(socket.hang_up, HangUp::Closed | HangUp::Reset);
        match (socket.receiving, choked) {
            // Its input has yet to run, and may be continued by a long read.
            (Receiving::No, false) if socket.long_reads.is_on() && socket.ready => {}
            (Receiving::No, false) if is_single => {
                self.ring.receive_once(&socket.stream, socket.token(index))?;
                socket.receiving = Receiving::Once;
            }
            (Receiving::No, false) => {
                self.ring.receive(&socket.stream, socket.token(index))?;
                socket.receiving = Receiving::Yes;
            }
            (Receiving::Yes, _) if choked || is_single => {
                self.ring.cancel_receive(socket.token(index))?;
                socket.receiving = Receiving::Ending;
            }
            _ => {}
        }
        Ok(())
    }

    fn close(&mut self, index: usize) -> io::Result<()> {
        let Some(socket) = self.sockets.get_mut(index) else { return Ok(()) };
        if std::mem::replace(&mut socket.closed, true) {
            return Ok(());
        }
        let place = socket.place;
        let token = socket.token(index);
        if let (Some(session), Sending::No) = (&mut socket.session, socket.sending) {
            say(&socket.stream, &session.end());
        }
        if matches!(socket.receiving, Receiving::Yes | Receiving::Once) {
            self.ring.cancel_receive(token)?;
            socket.receiving = Receiving::Ending;
        }
        if let Sending::Patient { id, .. } = socket.sending {
            self.ring.cancel_send(id)?;
        }
        if socket.hang_up == HangUp::Watched {
            self.ring.cancel_hang_up(token)?;
        }
        self.places.remove(place);
        self.core.hide(place);
        self.core.forget(place);
        self.reap(index);
        Ok(())
    }

    /// Releases a closed socket once no operation on it is in flight.
    fn reap(&mut self, index: usize) {
        let done = |socket: &Socket| {
            socket.closed
                && socket.receiving == Receiving::No
                && socket.sending == Sending::No
                && socket.hang_up != HangUp::Watched
                && !socket.ready
        };
        if self.sockets.get(index).is_some_and(done) {
            self.sockets.remove(index);
        }
    }

    /// Sends the last replies and closes everything.
    fn stop(&mut self, happened: &mut Vec<Completion>) -> io::Result<()> {
        self.stopping = true;
        self.stop_accepting()?;
        let deadline = self.core.clock.mono() + STOP_MAX;
        loop {
            self.core.worker.end_turn();
            self.flush()?;
            let open: Vec<usize> = self.sockets.iter().map(|(index, _)| index).collect();
            let unsent = open.into_iter().any(|index| self.has_unsent(index));
            if !unsent || self.core.clock.mono() >= deadline {
                break;
            }
            self.ring.wait(STOP_STEP, happened)?;
            for completion in happened.drain(..) {
                self.complete(completion)?;
            }
        }
        Ok(())
    }

    fn has_unsent(&mut self, index: usize) -> bool {
        match self.sockets.get(index) {
            Some(Socket { closed: false, sending, place: Place::Client(key), .. }) => {
                *sending != Sending::No
                    || self.core.worker.output(*key).is_some_and(|output| !output.is_empty())
            }
            _ => false,
        }
    }
}
