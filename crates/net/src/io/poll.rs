//! The event loop on mio (epoll on Linux, kqueue on macOS), edge-triggered.
//!
//! One turn: wait, read what has arrived into the worker's buffers, run it all, then write every buffer that
//! grew. A turn thus makes one write per connection for replies, and one per link for effects. Each phase
//! covers all sockets before the next, which keeps its code and data in the CPU caches. Reads are bounded per
//! connection and turn; a connection with more to read is revisited in the next turn, after the others. Where
//! Linux allows it, many sockets share a system call (`batches`).

#[cfg(target_os = "linux")]
mod aio;
#[cfg(target_os = "linux")]
mod batches;

use super::open_sockets::{Shown, Socket as AnySocket};
use super::sockets::{Arrived, Core, Place, Places, STOP_MAX, say, set_nodelay, take_in};
use super::{Arrival, Connection};
use crate::tls::Session;
use mio::net::{TcpListener, TcpStream};
use mio::{Events, Interest, Poll, Token};
use node::Flush;
use rustix::event::{PollFd, PollFlags, Timespec};
use slab::Slab;
use std::collections::VecDeque;
use std::io::{self, ErrorKind, Read, Write};
use std::sync::Arc;
use std::time::Duration;
use stdx::Mono;

/// Token of the waker.
pub(super) const WAKE: Token = Token(0);
const LISTEN: Token = Token(1);
const FIRST_SOCKET: usize = 2;
/// Events taken from the kernel at once.
const EVENTS_MAX: usize = 1024;
/// Bytes read with one call.
const READ_BYTES: usize = 64 * 1024;
/// Calls of read per connection and turn.
const READS_PER_TURN_MAX: usize = 16;
/// Sent bytes are removed from a buffer once they make up this share of it: moving the rest after every write
/// takes quadratic time. Until then they count against the output buffer limits.
const SENT_SHARE: usize = 8;

struct Socket {
    stream: Arc<TcpStream>,
    place: Place,
    /// The peer will send no more.
    ended: bool,
    /// A client has reset the connection, so its unread bytes are not worth waiting for. A link's are.
    is_reset: bool,
    /// There may be more to read, but it has used up its turn or is under backpressure.
    again: bool,
    /// The last write found the socket buffer full.
    full: bool,
    /// Bytes at the front of what is being sent that are sent already.
    gone: usize,
    /// Bytes received in this turn.
    received: usize,
    /// In the list of those to run.
    ready: bool,
    /// Its TLS state, if it is encrypted.
    sealed: Option<Box<Sealed>>,
}

impl Socket {
    /// Bytes that are encrypted and not sent yet.
    fn unsent(&self) -> usize {
        self.sealed.as_ref().map_or(0, |sealed| sealed.unsent.len())
    }
}

/// The extra state of a TLS connection.
struct Sealed {
    session: Session,
    /// Encrypted, and not sent yet.
    unsent: Vec<u8>,
    /// When that was encrypted, the connection was to be closed after it.
    last: bool,
}

impl Sealed {
    /// Sends the unsent bytes, then the worker's output. Returns the bytes sent; `None` on a socket error.
    fn write(
        &mut self,
        stream: &TcpStream,
        output: &mut Vec<u8>,
        gone: &mut usize,
        is_closing: bool,
    ) -> Option<usize> {
        if is_closing && !self.last && output.is_empty() {
            // The worker has thrown the rest away: the client reads too slowly, or was killed.
            self.unsent = Vec::new();
        }
        let mut sent = 0;
        loop {
            if self.unsent.is_empty() && !output.is_empty() {
                self.unsent = self.session.seal(std::mem::take(output));
                self.last = is_closing;
            }
            sent += write(stream, &mut self.unsent, gone)?;
            if !self.unsent.is_empty() {
                return Some(sent);
            }
            if output.is_empty() {
                *output = std::mem::take(&mut self.unsent);
                return Some(sent);
            }
        }
    }
}

/// Writes `output` from offset `gone`; drops the sent bytes or advances `gone`. `None` on a socket error.
fn write(mut stream: &TcpStream, output: &mut Vec<u8>, gone: &mut usize) -> Option<usize> {
    // The output of a client that is killed has been emptied.
    let from = std::mem::take(gone).min(output.len());
    let mut sent = from;
    while sent < output.len() {
        match stream.write(output.get(sent..).unwrap_or_default()) {
            Ok(0) => break,
            Ok(len) => sent += len,
            Err(error) if error.kind() == ErrorKind::WouldBlock => break,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(error) => {
                tracing::debug!(%error, "writing");
                return None;
            }
        }
    }
    if sent == output.len() {
        output.clear();
    } else if sent >= output.len() / SENT_SHARE {
        output.drain(..sent);
    } else {
        *gone = sent;
    }
    Some(sent - from)
}

/// One thread's loop.
pub(super) struct Loop {
    core: Core,
    poll: Poll,
    listener: Option<TcpListener>,
    sockets: Slab<Socket>,
    places: Places,
    /// Reusable buffer for the worker's flush requests.
    flushing: Vec<Flush>,
    /// Reusable buffer for the sockets that are read or written next.
    batch: Vec<usize>,
    #[cfg(target_os = "linux")]
    aio: Option<aio::Aio>,
    again: VecDeque<usize>,
    /// What has been read from in this turn, to be run.
    ready: Vec<usize>,
    scratch: Vec<u8>,
    accept_at: Option<Mono>,
}

impl Loop {
    pub(super) fn new(core: Core, poll: Poll, mut listener: Option<TcpListener>) -> io::Result<Loop> {
        if let Some(listener) = &mut listener {
            poll.registry().register(listener, LISTEN, Interest::READABLE)?;
        }
        Ok(Loop {
            core,
            poll,
            listener,
            sockets: Slab::new(),
            places: Places::default(),
            flushing: Vec::new(),
            batch: Vec::new(),
            #[cfg(target_os = "linux")]
            aio: None,
            again: VecDeque::new(),
            ready: Vec::new(),
            scratch: vec![0; READ_BYTES],
            accept_at: None,
        })
    }

    pub(super) fn run(mut self) {
        let mut events = Events::with_capacity(EVENTS_MAX);
        // Anything posted before the waker was installed caused no wake-up.
        self.receive();
        while !self.core.is_stopping() {
            if let Err(error) = self.wait(&mut events)
                && error.kind() != ErrorKind::Interrupted
            {
                tracing::error!(%error, "waiting for events");
                break;
            }
            self.turn(&events);
            if !self.core.is_open() {
                self.see_off();
            }
        }
        self.stop(&mut events);
    }

    /// Waits for events, or until the worker has something to do.
    fn wait(&mut self, events: &mut Events) -> io::Result<()> {
        let mut timeout = if self.again.is_empty() { self.core.wait_timeout() } else { Duration::ZERO };
        // epoll's timeout is in whole milliseconds; ppoll's and kqueue's are not.
        if cfg!(target_os = "linux") && !timeout.is_zero() && self.core.worker.has_waiting_batch() {
            let time = Timespec::try_from(std::mem::take(&mut timeout)).map_err(io::Error::other)?;
            events.clear();
            rustix::event::poll(&mut [PollFd::new(self.poll.registry(), PollFlags::IN)], Some(&time))?;
        }
        self.poll.poll(events, Some(timeout))
    }

    fn turn(&mut self, events: &Events) {
        self.core.worker.count_turn();
        self.core.worker.begin_turn();
        for index in std::mem::take(&mut self.again) {
            // Its end of stream may have been signalled while it was not read.
            self.read(index, true);
        }
        let mut batch = std::mem::take(&mut self.batch);
        for event in events {
            match event.token() {
                WAKE => self.receive(),
                LISTEN => self.accept(),
                Token(token) => {
                    let index = token - FIRST_SOCKET;
                    let closed = event.is_read_closed() || event.is_error();
                    if event.is_error()
                        && let Some(socket) = self.sockets.get_mut(index)
                    {
                        socket.is_reset = matches!(socket.place, Place::Client(_));
                    }
                    let is_choked = |socket: &Socket| self.core.is_choked(socket.place);
                    if closed || (event.is_readable() && self.sockets.get(index).is_some_and(is_choked)) {
                        self.read(index, closed);
                    } else if event.is_readable() {
                        batch.push(index);
                    }
                    // Almost every event also says writable; a turn's replies are written at its end.
                    if event.is_writable() && self.sockets.get(index).is_some_and(|socket| socket.full) {
                        self.write(index);
                    }
                }
            }
        }
        self.read_all(&batch);
        batch.clear();
        self.batch = batch;
        let mut ready = std::mem::take(&mut self.ready);
        let sockets = ready.iter().filter_map(|index| self.sockets.get(*index));
        let arrived = sockets.filter(|socket| socket.ready && socket.received > 0);
        self.core.expect(arrived.map(|socket| socket.place));
        for index in ready.drain(..) {
            self.run_input(index);
        }
        self.ready = ready;
        self.core.worker.end_turn();
        self.core.tick();
        self.flush();
        self.core.want_links();
        self.core.worker.run_background_script();
        if self.accept_at.is_some_and(|at| at <= self.core.clock.mono()) {
            self.accept_at = None;
            self.accept();
        }
    }

    fn flush(&mut self) {
        loop {
            let mut flush = std::mem::take(&mut self.flushing);
            self.core.worker.take_flush(&mut flush);
            if flush.is_empty() {
                self.flushing = flush;
                return;
            }
            let places = flush.drain(..).map(|flush| match flush {
                Flush::Connection(key) => Place::Client(key),
                Flush::Link(key) => Place::Link(key),
            });
            let mut batch = std::mem::take(&mut self.batch);
            batch.extend(places.filter_map(|place| self.places.get(place)));
            self.write_all(&batch);
            batch.clear();
            (self.batch, self.flushing) = (batch, flush);
        }
    }

    fn receive(&mut self) {
        for arrival in self.core.take_arrivals() {
            match arrival {
                Arrival::Client(Connection { stream, session, early }) => {
                    self.adopt_client(TcpStream::from_std(stream), session, &early);
                }
                Arrival::Link(Connection { stream, session, early }, peer) => {
                    let Some(key) = self.core.worker.link_opened(peer) else { continue };
                    self.adopt(TcpStream::from_std(stream), Place::Link(key), session, &early);
                }
            }
        }
        self.core.worker.receive_mail();
    }

    fn accept(&mut self) {
        let Some(listener) = &self.listener else { return };
        loop {
            match listener.accept() {
                Ok((stream, _)) => {
                    if let Some(stream) = self.core.deal(stream) {
                        self.adopt_client(stream, None, &[]);
                        return self.accept();
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => {
                    self.accept_at = Some(self.core.cannot_accept(&error));
                    return;
                }
            }
        }
    }

    fn adopt_client(&mut self, stream: TcpStream, mut session: Option<Box<Session>>, early: &[u8]) {
        if let Some(place) = self.core.admit(&stream, session.as_deref_mut()) {
            self.adopt(stream, place, session, early);
        }
    }

    /// Serves a connection from now on. `early`: what was read from its socket before.
    fn adopt(&mut self, mut stream: TcpStream, place: Place, session: Option<Box<Session>>, early: &[u8]) {
        set_nodelay(&stream);
        let entry = self.sockets.vacant_entry();
        let index = entry.key();
        let interest = Interest::READABLE | Interest::WRITABLE;
        if let Err(error) = self.poll.registry().register(&mut stream, Token(index + FIRST_SOCKET), interest)
        {
            tracing::warn!(%error, "cannot watch a connection");
            self.core.forget(place);
            return;
        }
        let stream = Arc::new(stream);
        let shown = Shown { socket: Arc::clone(&stream) as AnySocket, is_encrypted: session.is_some() };
        self.core.show(place, shown);
        let may_have_sent = session.is_some() || !early.is_empty();
        let sealed = |session: Box<Session>| Sealed { session: *session, unsent: Vec::new(), last: false };
        entry.insert(Socket {
            stream,
            place,
            ended: false,
            is_reset: false,
            again: false,
            full: false,
            gone: 0,
            received: 0,
            ready: may_have_sent,
            sealed: session.map(|session| Box::new(sealed(session))),
        });
        self.places.insert(place, index);
        if may_have_sent {
            self.take_in(index, early);
            self.run_input(index);
        }
    }

    /// Takes what was read from a socket.
    fn take_in(&mut self, index: usize, bytes: &[u8]) {
        let Some(socket) = self.sockets.get_mut(index) else { return };
        let session = socket.sealed.as_mut().map(|sealed| &mut sealed.session);
        let Arrived { len, ended } = take_in(bytes, session, self.core.input(socket.place));
        socket.received += len;
        socket.ended |= ended;
    }

    /// Reads from sockets that are not under backpressure and have not signalled their end of stream.
    fn read_all(&mut self, indexes: &[usize]) {
        #[cfg(target_os = "linux")]
        if self.aio.is_some() {
            return self.read_in_batches(indexes);
        }
        indexes.iter().for_each(|index| self.read(*index, false));
    }

    /// Writes what there is to write to these sockets, and closes those that are done.
    fn write_all(&mut self, indexes: &[usize]) {
        #[cfg(target_os = "linux")]
        if self.aio.is_some() {
            return self.write_in_batches(indexes);
        }
        indexes.iter().for_each(|index| self.write(*index));
    }

    /// Reads what has arrived. `closed`: the end of the stream is pending and will not be signalled again.
    fn read(&mut self, index: usize, closed: bool) {
        let Some(socket) = self.sockets.get_mut(index) else { return };
        let place = socket.place;
        socket.again = false;
        let mut scratch = std::mem::take(&mut self.scratch);
        for round in 0..=READS_PER_TURN_MAX {
            let choked = self.core.is_choked(place);
            let Some(socket) = self.sockets.get_mut(index) else { break };
            if round == READS_PER_TURN_MAX || choked {
                socket.again = true;
                socket.ended |= choked && socket.is_reset;
                if !choked {
                    self.again.push_back(index);
                }
                break;
            }
            match (&*socket.stream).read(&mut scratch) {
                Ok(0) => {
                    socket.ended = true;
                    break;
                }
                Ok(len) => {
                    self.take_in(index, scratch.get(..len).unwrap_or_default());
                    // A short read has emptied the socket: the next event says when there is more.
                    if len < READ_BYTES && !closed {
                        break;
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => {
                    tracing::debug!(%error, "reading");
                    socket.ended = true;
                    break;
                }
            }
        }
        self.scratch = scratch;
        self.was_read(index);
    }

    /// Queues a socket to be run in this turn.
    fn was_read(&mut self, index: usize) {
        let Some(socket) = self.sockets.get_mut(index) else { return };
        if !std::mem::replace(&mut socket.ready, true) {
            self.ready.push(index);
        }
    }

    /// Runs what has arrived on one socket.
    fn run_input(&mut self, index: usize) {
        let Some(socket) = self.sockets.get_mut(index) else { return };
        // A socket closed in this turn may have been replaced in its slot by a new one, which is not ready.
        if !std::mem::take(&mut socket.ready) {
            return;
        }
        let place = socket.place;
        let received = std::mem::take(&mut socket.received);
        let ended = socket.ended;
        self.core.run(place, received);
        if ended {
            self.write(index);
        }
    }

    /// Writes what there is to write, and closes what is done.
    fn write(&mut self, index: usize) {
        self.write_rest(index, 0);
    }

    /// Like `write`, after a batch has `sent` some bytes, which `gone` already includes.
    fn write_rest(&mut self, index: usize, sent: usize) {
        let Some(socket) = self.sockets.get_mut(index) else { return };
        let place = socket.place;
        let is_closing = socket.sealed.is_some() && self.core.is_closing(place);
        if socket.sealed.is_none() && socket.gone == 0 {
            self.core.send_shared(place, &socket.stream);
        }
        let Some(output) = self.core.output(place) else { return self.close(index) };
        let before = socket.unsent();
        let written = match &mut socket.sealed {
            None => write(&socket.stream, output, &mut socket.gone),
            Some(sealed) => sealed.write(&socket.stream, output, &mut socket.gone, is_closing),
        };
        let unsent = socket.unsent();
        let empty = unsent == 0 && output.is_empty();
        socket.full = !empty;
        let (ended, again) = (socket.ended, socket.again);
        if before + unsent > 0 {
            self.core.still_sends(place, unsent);
        }
        let done = self.core.sent(place, sent + written.unwrap_or(0), empty, ended);
        if again && !self.core.is_choked(place) && !self.again.contains(&index) {
            self.again.push_back(index);
        }
        if done || written.is_none() {
            self.close(index);
        }
    }

    fn close(&mut self, index: usize) {
        let Some(mut socket) = self.sockets.try_remove(index) else { return };
        if let Some(sealed) = socket.sealed.as_mut().filter(|sealed| sealed.unsent.is_empty()) {
            say(&socket.stream, &sealed.session.end());
        }
        self.places.remove(socket.place);
        self.core.hide(socket.place);
        if let Some(stream) = Arc::get_mut(&mut socket.stream)
            && let Err(error) = self.poll.registry().deregister(stream)
        {
            tracing::debug!(%error, "closing");
        }
        drop(socket.stream);
        self.core.forget(socket.place);
    }

    /// Stops accepting, and treats every client as having closed its sending side.
    fn see_off(&mut self) {
        self.listener = None;
        self.core.close();
        let is_client = |socket: &Socket| matches!(socket.place, Place::Client(_)) && !socket.ended;
        let clients: Vec<usize> =
            self.sockets.iter().filter(|(_, socket)| is_client(socket)).map(|(index, _)| index).collect();
        for index in clients {
            if let Some(socket) = self.sockets.get_mut(index) {
                socket.ended = true;
            }
            self.write(index);
        }
    }

    /// Writes the last replies and closes everything.
    fn stop(&mut self, events: &mut Events) {
        self.listener = None;
        let deadline = self.core.clock.mono() + STOP_MAX;
        loop {
            self.core.worker.end_turn();
            self.flush();
            let open: Vec<usize> = self.sockets.iter().map(|(index, _)| index).collect();
            let unsent = open.into_iter().any(|index| self.has_output(index));
            if !unsent || self.core.clock.mono() >= deadline {
                return;
            }
            if self.poll.poll(events, Some(Duration::from_millis(10))).is_err() {
                return;
            }
            for event in events.iter().filter(|event| event.is_writable() && event.token().0 >= FIRST_SOCKET)
            {
                self.write(event.token().0 - FIRST_SOCKET);
            }
        }
    }

    fn has_output(&mut self, index: usize) -> bool {
        let Some(socket) = self.sockets.get(index) else { return false };
        let Place::Client(key) = socket.place else { return false };
        socket.unsent() > 0 || self.core.worker.output(key).is_some_and(|output| !output.is_empty())
    }
}
