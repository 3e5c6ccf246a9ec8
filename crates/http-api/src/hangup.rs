//! Notices that a client has closed its connection while its request waits.
//!
//! hyper owns the socket, and does not read it during a request, because clients may close their sending side
//! after asking. So the sockets of waiting requests are also registered with a selector of our own.

use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Registry, Token, Waker};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::io;
use std::os::fd::RawFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::oneshot;

/// Events taken from the selector at once.
const EVENTS_MAX: usize = 256;
const STOP: Token = Token(usize::MAX);

type Waiting = Mutex<HashMap<Token, oneshot::Sender<()>>>;

/// The watched sockets.
pub(crate) struct Hangups {
    registry: Registry,
    next_token: AtomicUsize,
    waiting: Arc<Waiting>,
    stop: Arc<Waker>,
}

/// A socket's registration. The system ends it when the socket is closed.
struct Watch<'a>(&'a Hangups, Token);

impl Drop for Watch<'_> {
    fn drop(&mut self) {
        self.0.waiting.lock().remove(&self.1);
    }
}

impl Hangups {
    /// Starts the selector's thread, which ends when this is dropped.
    pub(crate) fn start() -> io::Result<Hangups> {
        let selector = Poll::new()?;
        let registry = selector.registry().try_clone()?;
        let stop = Arc::new(Waker::new(&registry, STOP)?);
        let waiting = Arc::<Waiting>::default();
        // A waker that is closed takes its event with it, so the thread keeps it open.
        let kept = Arc::clone(&stop);
        let shared = Arc::clone(&waiting);
        std::thread::Builder::new().name("http-hangups".into()).spawn(move || {
            run(selector, &shared);
            drop(kept);
        })?;
        Ok(Hangups { registry, next_token: AtomicUsize::new(0), waiting, stop })
    }

    /// Returns when the peer will send no more. To be called once for a socket.
    pub(crate) async fn wait(&self, socket: RawFd) -> io::Result<()> {
        let watch = Watch(self, Token(self.next_token.fetch_add(1, Ordering::Relaxed)));
        let (sender, hung_up) = oneshot::channel();
        self.waiting.lock().insert(watch.1, sender);
        self.registry.register(&mut SourceFd(&socket), watch.1, Interest::READABLE)?;
        // The sender is dropped as the signal.
        let _closed = hung_up.await;
        Ok(())
    }
}

impl Drop for Hangups {
    fn drop(&mut self) {
        if let Err(error) = self.stop.wake() {
            tracing::warn!(%error, "cannot stop the thread that watches HTTP connections");
        }
    }
}

/// Wakes the waiting requests, until it is stopped.
fn run(mut selector: Poll, waiting: &Waiting) {
    let mut events = Events::with_capacity(EVENTS_MAX);
    while !events.iter().any(|event| event.token() == STOP) {
        if let Err(error) = selector.poll(&mut events, None)
            && error.kind() != io::ErrorKind::Interrupted
        {
            return tracing::error!(%error, "cannot watch HTTP connections any more");
        }
        for event in events.iter().filter(|event| event.is_read_closed() || event.is_error()) {
            waiting.lock().remove(&event.token());
        }
    }
}
