//! Code shared by the event loops: connection and link handling that does not depend on the backend.

use super::open_sockets::Shown;
use super::standby::Standby;
use super::{Arrival, Connection, Handle, LinkRequest, Settings};
use crate::tls::Session;
use node::{SlabId, Worker};
use process::logging::RateLimit;
use rustix::net::{SendAncillaryBuffer, SendFlags, sendmsg};
use std::collections::VecDeque;
use std::io::IoSlice;
use std::net::SocketAddr;
use std::os::fd::{AsFd, AsRawFd};
use std::sync::atomic::Ordering;
use std::time::Duration;
use stdx::{Clock, Mono};
use tokio::sync::mpsc::UnboundedSender;

/// How often links are asked for while some are missing.
const WANTED_PERIOD: Duration = Duration::from_millis(50);
/// Pause of accepting after the process ran out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// How long stopping waits for clients to take their last replies.
pub(super) const STOP_MAX: Duration = Duration::from_millis(500);
/// Longest wait for events.
const PATIENCE_MAX: Duration = Duration::from_millis(100);

#[cfg(target_os = "linux")]
const SEND_FLAGS: SendFlags = SendFlags::DONTWAIT.union(SendFlags::NOSIGNAL);
#[cfg(not(target_os = "linux"))]
const SEND_FLAGS: SendFlags = SendFlags::DONTWAIT;

/// What a socket is to the worker.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(super) enum Place {
    Client(SlabId),
    Link(SlabId),
}

/// From places to the loop's own numbers of sockets.
#[derive(Debug, Default)]
pub(super) struct Places {
    clients: Vec<Option<(SlabId, usize)>>,
    links: Vec<Option<(SlabId, usize)>>,
}

impl Places {
    pub(super) fn get(&self, place: Place) -> Option<usize> {
        let (table, key) = match place {
            Place::Client(key) => (&self.clients, key),
            Place::Link(key) => (&self.links, key),
        };
        let (found, socket) = (*table.get(key.index as usize)?)?;
        (found == key).then_some(socket)
    }

    pub(super) fn insert(&mut self, place: Place, socket: usize) {
        let (table, key) = self.table(place);
        let index = key.index as usize;
        if table.len() <= index {
            table.resize(index + 1, None);
        }
        if let Some(entry) = table.get_mut(index) {
            *entry = Some((key, socket));
        }
    }

    pub(super) fn remove(&mut self, place: Place) {
        let (table, key) = self.table(place);
        if let Some(entry) = table.get_mut(key.index as usize) {
            // Its successor may have the place already.
            if entry.is_some_and(|(found, _)| found == key) {
                *entry = None;
            }
        }
    }

    fn table(&mut self, place: Place) -> (&mut Vec<Option<(SlabId, usize)>>, SlabId) {
        match place {
            Place::Client(key) => (&mut self.clients, key),
            Place::Link(key) => (&mut self.links, key),
        }
    }
}

/// A loop's worker and how it is reached.
pub(super) struct Core {
    pub(super) worker: Worker,
    pub(super) clock: Clock,
    index: usize,
    settings: Settings,
    handle: Handle,
    wanted: UnboundedSender<LinkRequest>,
    wanted_at: Mono,
    /// Accepts clients while the accepting thread is busy.
    standby: Option<Standby>,
    /// Clients that are run next, in this order.
    coming: VecDeque<SlabId>,
    /// How many of them, from the first on, the worker has prepared.
    prepared: usize,
    /// Rate limit for warnings about failed accepts.
    complaints: RateLimit,
}

impl From<Place> for node::Flush {
    fn from(place: Place) -> node::Flush {
        match place {
            Place::Client(key) => node::Flush::Connection(key),
            Place::Link(key) => node::Flush::Link(key),
        }
    }
}

impl Core {
    /// Sends a large value straight from the store, as far as the socket takes it now. Only for a socket that is not
    /// encrypted, and has sent all that it has taken from the output.
    #[inline]
    pub(super) fn send_shared(&mut self, place: Place, socket: &impl AsFd) {
        let send = |pieces: [&[u8]; 3]| {
            let mut nothing = SendAncillaryBuffer::default();
            // The write of the rest meets the same error.
            sendmsg(socket, &pieces.map(IoSlice::new), &mut nothing, SEND_FLAGS).unwrap_or(0)
        };
        if let Some(sent) = self.worker.send_shared(place.into(), send) {
            self.sent(place, sent, false, false);
        }
    }

    pub(super) fn new(
        index: usize,
        settings: Settings,
        worker: Worker,
        handle: Handle,
        standby: Option<Standby>,
        wanted: UnboundedSender<LinkRequest>,
        clock: Clock,
    ) -> Core {
        let wanted_at = clock.mono();
        Core {
            worker,
            clock,
            index,
            settings,
            handle,
            wanted,
            wanted_at,
            standby,
            coming: VecDeque::new(),
            prepared: 0,
            complaints: RateLimit::default(),
        }
    }

    /// How other threads wake this one.
    #[cfg(target_os = "linux")]
    pub(super) fn waker(&self) -> &super::Waker {
        &self.handle.common.inboxes[self.index].waker
    }

    /// Whether clients are accepted.
    pub(super) fn is_open(&self) -> bool {
        !self.handle.common.closed.load(Ordering::Acquire)
    }

    pub(super) fn is_stopping(&self) -> bool {
        self.handle.common.stopping.load(Ordering::Acquire)
    }

    /// How long to wait for events.
    pub(super) fn wait_timeout(&self) -> Duration {
        match self.worker.has_unfinished() {
            true => Duration::ZERO,
            false => self.worker.next_tick().since(self.clock.mono()).min(PATIENCE_MAX),
        }
    }

    pub(super) fn tick(&mut self) {
        if self.clock.mono() < self.worker.next_tick() {
            return;
        }
        self.worker.tick();
        let stood_in = self.standby.as_ref().map(|standby| standby.stand_in(&self.handle));
        if let Some(Err(error)) = stood_in {
            self.cannot_accept(&error);
        }
    }

    /// Stops accepting on behalf of other threads.
    pub(super) fn close(&mut self) {
        self.standby = None;
    }

    pub(super) fn take_arrivals(&self) -> Vec<Arrival> {
        std::mem::take(&mut *self.handle.common.inboxes[self.index].arrivals.lock())
    }

    /// Gives an accepted client to the worker whose turn it is; returns it if that is this one.
    pub(super) fn deal<T: Into<std::net::TcpStream>>(&mut self, stream: T) -> Option<T> {
        let worker = self.handle.next_worker();
        if worker == self.index {
            return Some(stream);
        }
        self.handle.post(worker, Arrival::Client(Connection::from(stream.into())));
        None
    }

    /// Accepting has failed, as it does while the process is out of file descriptors; when to try again.
    pub(super) fn cannot_accept(&mut self, error: &std::io::Error) -> Mono {
        let now = self.clock.mono();
        if self.complaints.allows(now) {
            tracing::warn!(%error, "cannot accept a client");
        }
        now + ACCEPT_PAUSE
    }

    /// Registers a client; `None` if it is refused, in which case it was sent the reason.
    pub(super) fn admit(&mut self, stream: &impl AsFd, session: Option<&mut Session>) -> Option<Place> {
        let socket = socket2::SockRef::from(stream);
        let local = socket.local_addr().ok();
        // As in Redis, both ends of a Unix socket are named by its path.
        let path = local.as_ref().and_then(socket2::SockAddr::as_pathname).unwrap_or("?".as_ref());
        let name = |addr: Option<SocketAddr>| {
            addr.map_or_else(|| format!("{}:0", path.display()), |addr| addr.to_string())
        };
        let addr = name(socket.peer_addr().ok().and_then(|addr| addr.as_socket()));
        let laddr = name(local.as_ref().and_then(socket2::SockAddr::as_socket));
        let key = match self.worker.accept(addr, laddr, stream.as_fd().as_raw_fd()) {
            Ok(key) => key,
            Err(refusal) => {
                // Like Redis: send the error if that does not block, and close.
                match session {
                    None => say(stream, refusal),
                    Some(session) => {
                        say(stream, &session.seal(refusal.to_vec()));
                        say(stream, &session.end());
                    }
                }
                return None;
            }
        };
        if self.settings.keepalive > Duration::ZERO {
            let keepalive = socket2::TcpKeepalive::new().with_time(self.settings.keepalive);
            if let Err(error) = socket.set_tcp_keepalive(&keepalive) {
                tracing::debug!(%error, "setting keepalive");
            }
        }
        Some(Place::Client(key))
    }

    /// Where received bytes go.
    pub(super) fn input(&mut self, place: Place) -> Option<&mut Vec<u8>> {
        match place {
            Place::Client(key) => self.worker.input(key),
            Place::Link(key) => self.worker.link_input(key),
        }
    }

    /// What is to be sent; `None` if the worker does not know the place any more.
    pub(super) fn output(&mut self, place: Place) -> Option<&mut Vec<u8>> {
        match place {
            Place::Client(key) => self.worker.output(key),
            Place::Link(key) => self.worker.link_output(key),
        }
    }

    /// What the request or frame that has begun still lacks, at least.
    #[cfg(target_os = "linux")]
    pub(super) fn missing_bytes(&self, place: Place) -> usize {
        match place {
            Place::Client(key) => self.worker.missing_input(key),
            Place::Link(key) => self.worker.missing_link_input(key),
        }
    }

    /// Whether to stop reading for now.
    pub(super) fn is_choked(&self, place: Place) -> bool {
        match place {
            Place::Client(key) => self.worker.is_choked(key),
            Place::Link(key) => self.worker.is_link_choked(key),
        }
    }

    /// Whether the worker has more to do once the output is sent.
    #[cfg(target_os = "linux")]
    pub(super) fn awaits_send(&self, place: Place) -> bool {
        self.worker.awaits_send(place.into())
    }

    /// Whether the worker wants it closed once everything is sent.
    pub(super) fn is_closing(&self, place: Place) -> bool {
        match place {
            Place::Client(key) => self.worker.is_closing(key),
            Place::Link(key) => self.worker.is_link_closing(key),
        }
    }

    /// Sets the order in which clients run next, so that the worker can prepare several at once.
    pub(super) fn expect(&mut self, places: impl Iterator<Item = Place>) {
        self.coming.clear();
        self.coming.extend(places.filter_map(|place| match place {
            Place::Client(key) => Some(key),
            Place::Link(_) => None,
        }));
        self.prepared = 0;
    }

    /// Lets the worker prepare the next clients if `key` is the first that it has not seen.
    fn prepare(&mut self, key: SlabId) {
        if self.coming.front() != Some(&key) {
            return;
        }
        if self.prepared == 0 && self.coming.len() > 1 {
            self.prepared = self.worker.prepare(self.coming.make_contiguous());
        }
        self.coming.pop_front();
        self.prepared = self.prepared.saturating_sub(1);
    }

    /// Runs what has arrived.
    pub(super) fn run(&mut self, place: Place, received: usize) {
        match place {
            Place::Client(key) if received > 0 => {
                self.worker.count_io(key, received as u64, 0);
                self.prepare(key);
                self.worker.process(key);
            }
            Place::Client(_) => {}
            Place::Link(key) => {
                self.worker.count_link_io(received as u64, 0);
                self.worker.process_link(key);
            }
        }
    }

    /// Reports to the worker how many bytes are still being sent to a slow client or node.
    pub(super) fn still_sends(&mut self, place: Place, bytes: usize) {
        match place {
            Place::Client(key) => self.worker.still_sends(key, bytes),
            Place::Link(key) => self.worker.link_still_sends(key, bytes),
        }
    }

    /// Counts what was sent, and returns whether the socket is to be closed now. `empty`: nothing is left to
    /// send; `ended`: the peer will send no more.
    pub(super) fn sent(&mut self, place: Place, sent: usize, empty: bool, ended: bool) -> bool {
        match place {
            Place::Client(key) => {
                self.worker.count_io(key, 0, sent as u64);
                if !empty {
                    if sent > 0 {
                        self.worker.has_sent(key);
                    }
                    return false;
                }
                self.worker.trim(key);
                self.worker.is_closing(key) || (ended && self.worker.is_answered(key))
            }
            Place::Link(key) => {
                self.worker.count_link_io(0, sent as u64);
                self.worker.trim_link(key);
                ended || self.worker.is_link_closing(key)
            }
        }
    }

    /// Lets other threads see what arrives on a socket, until [`Core::hide`].
    pub(super) fn show(&self, place: Place, shown: Shown) {
        self.handle.common.open.add(self.index, place, shown);
    }

    /// A socket is about to be closed.
    pub(super) fn hide(&self, place: Place) {
        self.handle.common.open.remove(self.index, place);
    }

    /// Tells the worker that a socket is gone.
    pub(super) fn forget(&mut self, place: Place) {
        match place {
            Place::Client(key) => self.worker.closed(key),
            Place::Link(key) => self.worker.link_closed(key),
        }
    }

    /// Asks for missing links, from time to time.
    pub(super) fn want_links(&mut self) {
        let now = self.clock.mono();
        if now < self.wanted_at {
            return;
        }
        self.wanted_at = now + WANTED_PERIOD;
        for wanted in self.worker.wanted_links() {
            let request = LinkRequest { worker: self.index, wanted };
            if self.wanted.send(request).is_err() {
                // The control plane has ended: the process is stopping.
                return;
            }
        }
    }
}

impl Drop for Core {
    fn drop(&mut self) {
        self.handle.common.open.remove_all_of(self.index);
    }
}

/// Replies are written as one, so nothing is gained by the kernel waiting for more.
pub(super) fn set_nodelay(stream: &impl AsFd) {
    if let Err(error) = socket2::SockRef::from(stream).set_tcp_nodelay(true) {
        tracing::debug!(%error, "setting TCP_NODELAY");
    }
}

/// Sends a few bytes if the socket takes them at once.
pub(super) fn say(stream: &impl AsFd, bytes: &[u8]) {
    let flags = libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL;
    if let Err(error) = socket2::SockRef::from(stream).send_with_flags(bytes, flags) {
        tracing::debug!(%error, "final write to a client");
    }
}

/// What has arrived on a socket.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Arrived {
    /// Bytes for the worker.
    pub(super) len: usize,
    /// There will be no more.
    pub(super) ended: bool,
}

/// Appends received bytes to the worker's input, decrypting if needed; drops them if there is no input.
pub(super) fn take_in(bytes: &[u8], session: Option<&mut Session>, input: Option<&mut Vec<u8>>) -> Arrived {
    let Some(input) = input else { return Arrived { len: bytes.len(), ended: false } };
    let Some(session) = session else {
        input.extend_from_slice(bytes);
        return Arrived { len: bytes.len(), ended: false };
    };
    let before = input.len();
    let ended = !session.open(bytes, input);
    Arrived { len: input.len() - before, ended }
}
