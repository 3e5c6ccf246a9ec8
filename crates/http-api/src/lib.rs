//! The HTTP port: the cache API, health, cluster administration, metrics, the dashboard, and the endpoint for
//! links between nodes.
//!
//! # Path of a request
//! [`serve`] accepts connections and gives each to a task (`connection`), where hyper speaks HTTP/1.1. Every
//! request goes to `service`, which takes or makes the correlation id, checks the password, and matches the
//! path to a handler. The table in `routes` has every path, and `/openapi.json` is made from it too.
//!
//! `GET /api/cache/{key}` for a local key is answered on the thread that parsed it: the value is read with
//! [`Backend::read_now`] and the response is written as bytes, without a channel or JSON tree. Every other
//! cache request is a command handed to a worker, whose reply comes back over a channel. HTTP/1.1 has one
//! request at a time per connection, so connections bound the commands in flight.
//!
//! # What it is given
//! Keys and values come from a [`Backend`], the cluster from an [`Admin`], passwords from a [`Gate`]: three
//! traits with nothing in them that this module does not call, so that tests can stand in for a whole node.
//!
//! # Left out
//! HTTP/2, compression and ranges.
//!
//! Must not know event loops or the disk.

mod admin;
mod auth;
mod backend;
mod body;
mod cache;
mod connection;
mod control_admin;
mod correlation;
mod cors;
pub mod dashboard;
mod failure;
mod field;
mod figures;
mod filters;
mod hangup;
mod ignored;
mod input;
mod json;
pub mod loading;
mod metrics;
mod node_backend;
mod openapi;
mod page;
mod respond;
mod room;
mod route;
mod routes;
mod service;
mod session;
mod slots;
mod stores;
mod stream;
mod top_keys;
mod ttl;
mod upstash;
mod value;

pub use admin::{Admin, EventFeed, Pending};
pub use auth::{Gate, OpenGate};
pub use backend::{Backend, Place, Respond};
pub use figures::{CommandFigures, Figures, FilterFigures, GossipFigures, Lag, RaftFigures};
pub use node_backend::{NodeBackend, UsersGate};
pub use value::{JSON_MARK, TTL_SECONDS_MAX};

use connection::{Activity, Stream};
use process::logging::RateLimit;
use slots::Slots;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use stdx::Clock;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::sync::{Semaphore, watch};
use tokio_rustls::server::TlsStream;
use tracing::{debug, info, warn};

/// Most connections at a time, if the open files limit allows; includes peers' links before their upgrade.
pub const CONNECTIONS_MAX: u32 = 10_000;
/// Most event streams (open dashboards) at a time.
pub const STREAMS_MAX: usize = 64;
/// How long a stop waits for requests in progress.
const DRAIN_MAX: Duration = Duration::from_secs(5);
/// How long accepting rests after it failed, as it does when the process is out of file descriptors.
const ACCEPT_REST: Duration = Duration::from_millis(100);
/// The response to a connection beyond the limit.
const REFUSAL: &[u8] =
    b"HTTP/1.1 503 Service Unavailable\r\ncontent-type: application/json\r\nretry-after: 1\r\n\
    connection: close\r\ncontent-length: 89\r\n\r\n\
    {\"success\":false,\"error\":\"Service Unavailable\",\"message\":\"too many HTTP connections now\"}";

/// What the server is built from.
pub struct HttpState {
    /// Keys and values.
    pub backend: Arc<dyn Backend>,
    /// The cluster.
    pub admin: Arc<dyn Admin>,
    /// Passwords.
    pub gate: Arc<dyn Gate>,
    /// Time, for the age of what event streams share and for logs.
    pub clock: Clock,
    /// This node's name, as it stands in every response.
    pub node_name: String,
    /// Its id, in hexadecimal.
    pub node_id: String,
    /// Most connections at a time.
    pub connections_max: u32,
    /// Most bytes of a request's body.
    pub max_body: usize,
    /// Whether only this machine reaches the port; if so, Host headers are checked against DNS rebinding.
    pub is_local: bool,
}

/// All that handlers share.
pub(crate) struct Server {
    pub(crate) backend: Arc<dyn Backend>,
    pub(crate) admin: Arc<dyn Admin>,
    pub(crate) gate: Arc<dyn Gate>,
    pub(crate) clock: Clock,
    pub(crate) node_name: String,
    pub(crate) node_id: String,
    pub(crate) slots: Slots,
    pub(crate) max_body: usize,
    pub(crate) is_local: bool,
    pub(crate) origins: cors::Origins,
    pub(crate) correlations: correlation::Source,
    pub(crate) streams: Arc<Semaphore>,
    pub(crate) snapshots: stream::Snapshots,
    pub(crate) hangups: hangup::Hangups,
    pub(crate) counts: Counts,
    pub(crate) page: page::Page,
    pub(crate) stop: watch::Receiver<bool>,
}

/// What the HTTP port counts about itself.
#[derive(Default)]
pub(crate) struct Counts {
    pub(crate) accepted: AtomicU64,
    pub(crate) refused: AtomicU64,
    pub(crate) open: AtomicU64,
    /// Responses by hundreds of their status: `[2]` counts 200 to 299.
    pub(crate) responses: [AtomicU64; 6],
}

impl Counts {
    pub(crate) fn responded(&self, status: u16) {
        if let Some(count) = self.responses.get(usize::from(status / 100)) {
            count.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// A connection over TLS.
pub type Secured = TlsStream<TcpStream>;

/// Serves connections from `listener` and `secured` until `stop` is true or dropped, then drains briefly.
///
/// Needs a tokio runtime with time and I/O; one with a single thread is enough.
/// Fails when the listener cannot be used at all. A failure of one connection ends that connection only.
pub async fn serve(
    listener: std::net::TcpListener,
    mut secured: UnboundedReceiver<Secured>,
    state: HttpState,
    mut stop: watch::Receiver<bool>,
) -> io::Result<()> {
    listener.set_nonblocking(true)?;
    let listener = TcpListener::from_std(listener)?;
    let server = Arc::new(Server {
        origins: cors::Origins(state.backend.cors_origins()),
        backend: state.backend,
        admin: state.admin,
        gate: state.gate,
        clock: state.clock,
        node_name: state.node_name,
        node_id: state.node_id,
        slots: Slots::new(state.connections_max),
        max_body: state.max_body,
        is_local: state.is_local,
        correlations: correlation::Source::new(),
        streams: Arc::new(Semaphore::new(STREAMS_MAX)),
        snapshots: stream::Snapshots::default(),
        hangups: hangup::Hangups::start()?,
        counts: Counts::default(),
        page: page::Page::new(),
        stop: stop.clone(),
    });
    let is_restricted = !server.backend.serves_plaintext();
    let mut complaints = RateLimit::default();
    loop {
        tokio::select! {
            biased;
            // An error means that the sender was dropped; treat that as a stop, as none could follow.
            () = async { drop(stop.wait_for(|stopped| *stopped).await) } => break,
            accepted = listener.accept() => match accepted {
                Ok((stream, peer)) => {
                    if let Err(error) = stream.set_nodelay(true) {
                        debug!(%error, "an HTTP connection closed on accept");
                        continue;
                    }
                    admit(&server, stream, Activity::of(peer).restricted(is_restricted));
                }
                Err(error) => {
                    if complaints.allows(server.clock.mono()) {
                        warn!(%error, "cannot accept an HTTP connection");
                    }
                    tokio::time::sleep(ACCEPT_REST).await;
                }
            },
            Some(stream) = secured.recv() => match stream.get_ref().0.peer_addr() {
                Ok(peer) => admit(&server, stream, Activity::of(peer)),
                Err(error) => debug!(%error, "an HTTPS connection closed on accept"),
            },
        }
    }
    drop(listener);
    if !server.slots.all_left(DRAIN_MAX).await {
        let left = server.counts.open.load(Ordering::Relaxed);
        info!(left, "HTTP requests in progress were cut off");
    }
    Ok(())
}

fn admit(server: &Arc<Server>, mut stream: impl Stream, activity: Activity) {
    let activity = Arc::new(activity);
    if !server.slots.admit(&activity) {
        server.counts.refused.fetch_add(1, Ordering::Relaxed);
        tokio::spawn(async move {
            // The send buffer is empty, so this write does not wait for the client.
            if let Err(error) = stream.write_all(REFUSAL).await {
                debug!(%error, "a client closed before it could be rejected");
            }
        });
        return;
    }
    server.counts.accepted.fetch_add(1, Ordering::Relaxed);
    let server = Arc::clone(server);
    tokio::spawn(async move {
        if let Some(slot) = server.slots.wait().await {
            connection::drive(server, stream, activity, slot).await;
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_refusal_states_its_length() {
        let text = std::str::from_utf8(REFUSAL).expect("it is ASCII");
        let (head, body) = text.split_once("\r\n\r\n").expect("it has a head");
        assert!(head.contains(&format!("content-length: {}", body.len())), "{}", body.len());
    }
}
