//! The data plane's threads: each drives one [`node::Worker`] with an event loop of its own.
//!
//! Thread 0 accepts connections (unless busy: see [`standby`]) and distributes them round-robin. A connection
//! or link stays on its thread, so local commands and the replies to forwarded ones never change threads.
//!
//! There are two equivalent loops, on io_uring and on mio (epoll or kqueue); their shared code is in `sockets`.
//! io_uring costs less per request, but only Linux has it and many containers forbid it, so it is probed at startup.

mod open_sockets;
mod poll;
mod sockets;
mod standby;
#[cfg(target_os = "linux")]
mod uring;

// The load generator drives connections on the same ring.
#[cfg(target_os = "linux")]
pub use uring::{Completion, Gather, Outgoing, Ring, SendMode, Token, probe as probe_ring};

use crate::tls::Session;
use config::IoBackend;
use node::{LinkPeer, Shared, Unread, WantedLink, Worker};
use open_sockets::OpenSockets;
use parking_lot::Mutex;
use sockets::Core;
use standby::Standby;
use std::net::{TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::thread::JoinHandle;
use std::time::Duration;
use std::{fmt, io};
use tokio::sync::mpsc::UnboundedSender;

/// A request that the control plane open a missing link and pass it to [`Handle::adopt_link`].
#[derive(Clone, Copy, Debug)]
pub struct LinkRequest {
    /// The worker that wants it.
    pub worker: usize,
    /// The peer to link to.
    pub wanted: WantedLink,
}

/// A connection being handed to an I/O thread.
pub struct Connection {
    /// Its socket.
    pub stream: TcpStream,
    /// Its TLS session, if any.
    pub session: Option<Box<Session>>,
    /// What was read from the socket already.
    pub early: Vec<u8>,
}

impl From<TcpStream> for Connection {
    fn from(stream: TcpStream) -> Connection {
        Connection { stream, session: None, early: Vec::new() }
    }
}

/// What arrives at a thread from others.
enum Arrival {
    Client(Connection),
    Link(Connection, LinkPeer),
}

/// How a thread is woken.
enum Waker {
    /// Through its `mio::Poll`.
    Poll(mio::Waker),
    /// By an eventfd that its ring watches.
    #[cfg(target_os = "linux")]
    Event(std::os::fd::OwnedFd),
}

impl Waker {
    fn wake(&self) -> io::Result<()> {
        match self {
            Waker::Poll(waker) => waker.wake(),
            #[cfg(target_os = "linux")]
            Waker::Event(event) => Ok(rustix::io::write(event, &1u64.to_ne_bytes()).map(|_| ())?),
        }
    }
}

/// On cache lines of its own: its thread locks it at every wake-up.
#[repr(align(128))]
struct Inbox {
    arrivals: Mutex<Vec<Arrival>>,
    waker: Waker,
}

impl Inbox {
    fn new(waker: Waker) -> Inbox {
        Inbox { arrivals: Mutex::new(Vec::new()), waker }
    }
}

struct Common {
    inboxes: Vec<Inbox>,
    open: OpenSockets,
    /// Clients so far, for round-robin distribution.
    dealt: AtomicUsize,
    /// Weak to avoid a cycle: the workers' state holds the wakers, which hold this.
    shared: Weak<Shared>,
    /// No more clients are accepted.
    closed: AtomicBool,
    stopping: AtomicBool,
}

/// Reaches the threads from outside.
#[derive(Clone)]
pub struct Handle {
    common: Arc<Common>,
}

/// The event mechanism of the I/O threads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Backend {
    /// io_uring.
    Uring,
    /// epoll, with reads and writes in batches where the kernel allows it.
    Epoll,
    /// Only what mio offers on every system: kqueue on macOS, plain epoll on Linux.
    Mio,
}

impl Backend {
    /// As INFO and the log call it.
    pub fn name(self) -> &'static str {
        match self {
            Backend::Uring => "io_uring",
            Backend::Epoll => "epoll",
            Backend::Mio => "mio",
        }
    }
}

impl fmt::Display for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The threads, to be joined at the end.
pub struct Threads {
    handle: Handle,
    backend: Backend,
    threads: Vec<JoinHandle<()>>,
}

/// How connections are set up.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// Number of threads, as many as the node has workers.
    pub threads: usize,
    /// TCP keepalive of clients; zero is off.
    pub keepalive: Duration,
    /// The requested event mechanism.
    pub backend: IoBackend,
}

impl Handle {
    /// Hands an authenticated link to a thread.
    pub fn adopt_link(&self, worker: usize, connection: Connection, peer: LinkPeer) {
        self.post(worker % self.common.inboxes.len(), Arrival::Link(connection, peer));
    }

    /// Hands a client to a thread.
    pub fn adopt_client(&self, connection: Connection) {
        self.post(self.next_worker(), Arrival::Client(connection));
    }

    /// Passes to `look` the bytes that clients and peers have sent and no thread has read yet.
    pub fn unread(&self, look: &mut dyn FnMut(Unread<'_>)) {
        self.common.open.unread(look);
    }

    /// Number of threads.
    pub fn workers(&self) -> usize {
        self.common.inboxes.len()
    }

    /// Stops accepting and drains the clients: each gets replies to what it has sent, then its connection is
    /// closed. Returns how many are left.
    pub fn see_off_clients(&self) -> usize {
        self.common.open.keep_ended();
        self.common.closed.store(true, Ordering::Release);
        self.common.inboxes.iter().for_each(wake);
        self.common.open.clients()
    }

    /// Asks all threads to write out what they have and stop.
    pub fn stop(&self) {
        self.common.stopping.store(true, Ordering::Release);
        self.common.inboxes.iter().for_each(wake);
    }

    fn post(&self, worker: usize, arrival: Arrival) {
        let inbox = &self.common.inboxes[worker];
        inbox.arrivals.lock().push(arrival);
        wake(inbox);
    }
}

fn wake(inbox: &Inbox) {
    if let Err(error) = inbox.waker.wake() {
        // An eventfd write fails only if the descriptor is gone, that is, when the thread has ended.
        tracing::debug!(%error, "waking an io thread");
    }
}

impl Threads {
    /// The handle.
    pub fn handle(&self) -> Handle {
        self.handle.clone()
    }

    /// The event mechanism in use.
    pub fn backend(&self) -> Backend {
        self.backend
    }

    /// Stops the threads and waits for them.
    pub fn join(self) {
        self.handle.stop();
        for thread in self.threads {
            if thread.join().is_err() {
                tracing::error!("an io thread panicked");
            }
        }
    }
}

/// One event loop per thread, before the threads run.
enum Selectors {
    Poll(Vec<mio::Poll>, Backend),
    #[cfg(target_os = "linux")]
    Ring(Vec<uring::Ring>),
}

/// Starts the threads, with a listener if clients are served. Fails if io_uring is required and refused.
pub fn start(
    settings: Settings,
    listener: Option<TcpListener>,
    shared: &Arc<Shared>,
    wanted: UnboundedSender<LinkRequest>,
) -> io::Result<Threads> {
    let (selectors, inboxes) = choose(settings)?;
    let common = Arc::new(Common {
        inboxes,
        open: OpenSockets::default(),
        dealt: AtomicUsize::new(0),
        shared: Arc::downgrade(shared),
        closed: AtomicBool::new(false),
        stopping: AtomicBool::new(false),
    });
    for index in 0..settings.threads {
        let common = Arc::clone(&common);
        shared.set_waker(index, Box::new(move || wake(&common.inboxes[index])));
    }
    let mut cores = Vec::new();
    for index in 0..settings.threads {
        let worker = Worker::new(index, Arc::clone(shared));
        let handle = Handle { common: Arc::clone(&common) };
        let standby = listener.as_ref().filter(|_| index > 0).map(|listener| Standby::new(listener, index));
        let clock = shared.clock().clone();
        cores.push(Core::new(index, settings, worker, handle, standby.transpose()?, wanted.clone(), clock));
    }
    let cores = cores.into_iter().enumerate();
    let mut threads = Vec::new();
    let backend = match selectors {
        Selectors::Poll(polls, backend) => {
            if let Some(listener) = &listener {
                listener.set_nonblocking(true)?;
            }
            let mut listener = listener.map(mio::net::TcpListener::from_std);
            for ((index, core), poll) in cores.zip(polls) {
                let each = poll::Loop::new(core, poll, listener.take())?;
                #[cfg(target_os = "linux")]
                let each = if backend == Backend::Epoll { each.with_batches() } else { each };
                threads.push(spawn(index, move || each.run())?);
            }
            backend
        }
        #[cfg(target_os = "linux")]
        Selectors::Ring(rings) => {
            let mut listener = listener;
            for ((index, core), ring) in cores.zip(rings) {
                let each = uring::Loop::new(core, ring, listener.take());
                threads.push(spawn(index, move || each.run())?);
            }
            Backend::Uring
        }
    };
    tracing::info!("{} io threads on {backend}", settings.threads);
    Ok(Threads { handle: Handle { common }, backend, threads })
}

fn spawn(index: usize, run: impl FnOnce() + Send + 'static) -> io::Result<JoinHandle<()>> {
    process::critical_thread::spawn(&format!("io-{index}"), run)
}

/// Makes the event loops of the backend that was asked for, or of the best there is.
fn choose(settings: Settings) -> io::Result<(Selectors, Vec<Inbox>)> {
    let best_poll = if cfg!(target_os = "linux") { Backend::Epoll } else { Backend::Mio };
    match settings.backend {
        IoBackend::Mio => polls(settings.threads, Backend::Mio),
        IoBackend::Epoll => polls(settings.threads, best_poll),
        IoBackend::Auto if !cfg!(target_os = "linux") => polls(settings.threads, best_poll),
        IoBackend::Uring => rings(settings.threads).map_err(|error| {
            let text = format!(
                "io-backend uring: io_uring cannot be used here ({error}); auto and epoll would work"
            );
            io::Error::new(error.kind(), text)
        }),
        IoBackend::Auto => rings(settings.threads).or_else(|error| {
            tracing::warn!(
                "io_uring cannot be used here ({error}); falling back to epoll, which is somewhat slower"
            );
            polls(settings.threads, best_poll)
        }),
    }
}

fn polls(threads: usize, backend: Backend) -> io::Result<(Selectors, Vec<Inbox>)> {
    let mut polls = Vec::new();
    let mut inboxes = Vec::new();
    for _ in 0..threads {
        let poll = mio::Poll::new()?;
        inboxes.push(Inbox::new(Waker::Poll(mio::Waker::new(poll.registry(), poll::WAKE)?)));
        polls.push(poll);
    }
    Ok((Selectors::Poll(polls, backend), inboxes))
}

#[cfg(not(target_os = "linux"))]
fn rings(_threads: usize) -> io::Result<(Selectors, Vec<Inbox>)> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "only Linux has it"))
}

#[cfg(target_os = "linux")]
fn rings(threads: usize) -> io::Result<(Selectors, Vec<Inbox>)> {
    use rustix::event::EventfdFlags;
    // When a ring is closed, the kernel interrupts the thread that created it. So create the rings on a
    // temporary thread, which has ended by then.
    let maker = std::thread::Builder::new().name("io-rings".into()).spawn(move || {
        uring::probe()?;
        (0..threads).map(|_| uring::Ring::new(threads)).collect::<io::Result<Vec<_>>>()
    })?;
    let rings = maker.join().map_err(|_| io::Error::other("trying io_uring panicked"))??;
    let mut inboxes = Vec::new();
    for _ in 0..threads {
        let event = rustix::event::eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        inboxes.push(Inbox::new(Waker::Event(event)));
    }
    Ok((Selectors::Ring(rings), inboxes))
}
