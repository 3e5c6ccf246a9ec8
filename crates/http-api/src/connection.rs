//! One HTTP connection: hyper drives it; this module ends it when it is stopped, silent or stuck.
//!
//! hyper's own header timeout sets a timer for every request. Here one timer per connection periodically
//! checks whether a request has finished, or a piece of a long response was read; after one to two periods
//! without, the connection is closed. That covers slow headers, clients that do not read, and idle
//! connections, and costs one increment per request. Event streams and requests in progress are exempt.

use super::respond::Body;
use super::room::Room;
use super::{Secured, Server, service};
use hyper::Response;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use node::STALL_MAX;
use parking_lot::Mutex;
use std::convert::Infallible;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsRawFd, RawFd};
use std::pin::pin;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::{Notify, OwnedSemaphorePermit};
use tokio::time::sleep;
use tracing::{debug, warn};

/// How long a new connection may take to send its first request.
const FIRST_REQUEST_MAX: Duration = Duration::from_secs(15);
/// A connection without a finished request for one to two of these periods is closed.
const IDLE_MAX: Duration = Duration::from_secs(75);
/// Most headers of a request.
const HEADERS_MAX: usize = 64;
/// Most bytes of a request's head.
const HEAD_BYTES_MAX: usize = 128 * 1024;

/// What happens on one connection, as its timer sees it.
pub(crate) struct Activity {
    /// The client's address.
    pub(crate) peer: IpAddr,
    pub(crate) port: u16,
    /// It gets only health checks and links (`http-plaintext no`).
    pub(crate) is_restricted: bool,
    steps: AtomicU64,
    under_way: AtomicU32,
    /// Notified when a new connection needs this one's slot.
    leaves: Notify,
    /// The memory reservation of the large response being sent, and the signal for a new one.
    room: Mutex<Weak<Room>>,
    has_room: Notify,
    /// Requests that end when their client hangs up, and the signal for a new one.
    waiting: AtomicU32,
    waits: Notify,
    aborts: Notify,
}

/// A request that may wait without end: a blocking command or a subscription.
pub(crate) struct Waiting(Arc<Activity>);

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.waiting.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A request or an event stream in progress.
pub(crate) struct Busy(Arc<Activity>);

impl Activity {
    /// The client's address, as MONITOR and CLIENT LIST show it.
    pub(crate) fn addr(&self) -> SocketAddr {
        SocketAddr::new(self.peer.to_canonical(), self.port)
    }

    pub(super) fn of(peer: SocketAddr) -> Activity {
        Activity {
            peer: peer.ip(),
            port: peer.port(),
            is_restricted: false,
            steps: AtomicU64::default(),
            under_way: AtomicU32::default(),
            leaves: Notify::new(),
            room: Mutex::default(),
            has_room: Notify::new(),
            waiting: AtomicU32::default(),
            waits: Notify::new(),
            aborts: Notify::new(),
        }
    }

    pub(super) fn restricted(self, is_restricted: bool) -> Activity {
        Activity { is_restricted, ..self }
    }

    /// Whether nothing is in progress.
    pub(super) fn is_idle(&self) -> bool {
        self.under_way.load(Ordering::Relaxed) == 0
    }

    /// Asks the connection to end unless a request has come meanwhile.
    pub(super) fn leave(&self) {
        self.leaves.notify_one();
    }

    /// Waits for [`Activity::leave`].
    pub(super) async fn close_requested(&self) {
        self.leaves.notified().await;
    }

    /// Records that a response with this memory reservation is being sent.
    pub(super) fn holds(&self, room: &Arc<Room>) {
        *self.room.lock() = Arc::downgrade(room);
        self.has_room.notify_one();
    }

    /// Returns when the client has stopped reading a response whose memory other requests wait for.
    async fn stalls(&self) {
        loop {
            self.has_room.notified().await;
            while self.room.lock().strong_count() > 0 {
                let seen = self.steps.load(Ordering::Relaxed);
                sleep(STALL_MAX).await;
                let is_contended = self.room.lock().upgrade().is_some_and(|room| room.is_contended());
                if is_contended && self.steps.load(Ordering::Relaxed) == seen {
                    return;
                }
            }
        }
    }

    /// Until the mark is dropped, a client that closes its sending side counts as gone.
    pub(crate) fn wait(self: &Arc<Activity>) -> Waiting {
        self.waiting.fetch_add(1, Ordering::Relaxed);
        self.waits.notify_one();
        Waiting(Arc::clone(self))
    }

    /// Closes the connection, whatever is in progress.
    pub(crate) fn abort(&self) {
        self.aborts.notify_one();
    }

    /// Returns when a request waits for a client that is gone, or the connection is aborted.
    async fn is_abandoned(&self, server: &Server, socket: RawFd) {
        let hangup = async {
            self.waits.notified().await;
            if let Err(error) = server.hangups.wait(socket).await {
                warn!(%error, "cannot watch the connection of a waiting HTTP request: closed");
            }
            while self.waiting.load(Ordering::Relaxed) == 0 {
                self.waits.notified().await;
            }
        };
        tokio::select! {
            biased;
            () = hangup => {}
            () = self.aborts.notified() => {}
        }
    }

    /// Marks the connection busy until the mark is dropped.
    pub(crate) fn begin(self: &Arc<Activity>) -> Busy {
        self.under_way.fetch_add(1, Ordering::Relaxed);
        Busy(Arc::clone(self))
    }

    /// Records progress, so that the connection does not count as idle.
    #[inline]
    pub(crate) fn progressed(&self) {
        self.steps.fetch_add(1, Ordering::Relaxed);
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        self.0.progressed();
        self.0.under_way.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The transport of requests.
pub(super) trait Stream: AsyncRead + AsyncWrite + Send + Unpin + AsRawFd + 'static {}

impl Stream for TcpStream {}
impl Stream for Secured {}

/// Drives a connection to its end.
pub(super) async fn drive(
    server: Arc<Server>,
    stream: impl Stream,
    activity: Arc<Activity>,
    place: OwnedSemaphorePermit,
) {
    server.counts.open.fetch_add(1, Ordering::Relaxed);
    if let Err(error) = run(&server, stream, &activity).await {
        debug!(%error, "an HTTP connection broke");
    }
    server.counts.open.fetch_sub(1, Ordering::Relaxed);
    drop(place);
}

async fn run(server: &Arc<Server>, stream: impl Stream, activity: &Arc<Activity>) -> hyper::Result<()> {
    let service = service_fn(|request| {
        let server = Arc::clone(server);
        let activity = Arc::clone(activity);
        async move { Ok::<Response<Body>, Infallible>(service::handle(&server, &activity, request).await) }
    });
    let mut abandoned = pin!(activity.is_abandoned(server, stream.as_raw_fd()));
    // The stream goes in as it is: links take it out again after their upgrade, as `TokioIo<TcpStream>`.
    let connection = hyper::server::conn::http1::Builder::new()
        .max_headers(HEADERS_MAX)
        .max_buf_size(HEAD_BYTES_MAX)
        // Tools like `nc -N` end their side once they have asked.
        .half_close(true)
        .serve_connection(TokioIo::new(stream), service)
        .with_upgrades();
    let mut connection = pin!(connection);
    let mut look = pin!(sleep(FIRST_REQUEST_MAX));
    let mut stall = pin!(activity.stalls());
    let mut stop = server.stop.clone();
    let mut seen = 0;
    let mut stopping = false;
    loop {
        tokio::select! {
            biased;
            ended = connection.as_mut() => return ended,
            () = abandoned.as_mut() => return Ok(()),
            () = look.as_mut() => {
                let steps = activity.steps.load(Ordering::Relaxed);
                if steps == seen && activity.is_idle() {
                    return Ok(());
                }
                seen = steps;
                look.set(sleep(IDLE_MAX));
            }
            () = stall.as_mut() => {
                warn!(client = %activity.peer, "closing an HTTP connection that does not read its response, to free memory for others");
                return Ok(());
            }
            () = activity.close_requested() => {
                if activity.is_idle() {
                    return Ok(());
                }
            }
            _ = stop.wait_for(|stopped| *stopped), if !stopping => {
                stopping = true;
                connection.as_mut().graceful_shutdown();
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::respond;
    use http_body_util::BodyExt;
    use hyper::StatusCode;
    use std::net::Ipv4Addr;

    #[test]
    fn a_client_that_reads_a_long_response_is_not_idle() {
        let activity = Arc::new(Activity::of((Ipv4Addr::LOCALHOST, 0).into()));
        let text = vec![7; 1_000_000];
        let mut response = respond::json(StatusCode::OK, text.clone());
        response.body_mut().follow(&activity);
        let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
        let first =
            runtime.block_on(response.body_mut().frame()).expect("there is more").expect("infallible");
        assert_eq!(activity.steps.load(Ordering::Relaxed), 1);
        let rest = runtime.block_on(response.into_body().collect()).expect("infallible").to_bytes();
        assert_eq!([first.into_data().expect("data"), rest].concat(), text);
        assert!(activity.steps.load(Ordering::Relaxed) > 10);
    }
}
