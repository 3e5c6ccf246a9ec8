//! The RPC client: one task per peer, which dials on demand and keeps the link.
//!
//! After a failed dial there is a short backoff, during which requests to that peer fail at once. A link that
//! is silent for too long while replies are due is closed: the peer may have vanished.

use super::padding::Padding;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use stdx::{Clock, Mono, NodeId};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, BufReader, split};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout};

use super::super::link::{Kind, Link, LinkError, Links, Target, Version};
use super::{Answer, OUTBOX_FRAMES_MAX, REQUESTS_MAX, Request, malformed, read_frame};

/// Pause after the first failed attempt to dial; doubled with each further one.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
/// Longest such pause.
const BACKOFF_MAX: Duration = Duration::from_millis(200);
/// Silence of a peer that owes answers, after which its link is given up.
const SILENCE_MAX: Duration = Duration::from_secs(3);
/// How often that silence is checked.
const SILENCE_LOOK: Duration = Duration::from_millis(500);
/// Longest a dial may take before what waits for it fails; shorter than the handshake's own limit.
const DIAL_TIMEOUT: Duration = Duration::from_secs(1);

/// A request on its way to a peer's task.
pub(super) struct Outgoing {
    pub(super) frame: Result<Vec<u8>, io::Error>,
    id: u64,
    version_min: Version,
    pub(super) answer: oneshot::Sender<io::Result<Answer>>,
}

/// RPC clients for all other nodes; cheap to clone.
#[derive(Clone)]
pub(in super::super) struct Peers(Arc<Inner>);

struct Inner {
    links: Arc<Links>,
    /// Where the peers' tasks run.
    runtime: Handle,
    clock: Clock,
    next_id: AtomicU64,
    peers: Mutex<HashMap<NodeId, Peer>>,
    /// Carries everything in place of links.
    #[cfg(feature = "test-support")]
    wire: Option<Arc<dyn super::wire::Wire>>,
}

impl Inner {
    fn new(links: Arc<Links>, clock: Clock) -> Inner {
        Inner {
            links,
            runtime: Handle::current(),
            clock,
            next_id: AtomicU64::new(1),
            peers: Mutex::default(),
            #[cfg(feature = "test-support")]
            wire: None,
        }
    }
}

struct Peer {
    target: Target,
    outbox: mpsc::Sender<Outgoing>,
}

impl Peers {
    /// Starts without any links. Must be called on a runtime, which the links will run on.
    pub(in super::super) fn new(links: Arc<Links>, clock: Clock) -> Peers {
        Peers(Arc::new(Inner::new(links, clock)))
    }

    /// Uses `wire` instead of links. Must be called on a runtime.
    #[cfg(feature = "test-support")]
    pub(in super::super) fn over(wire: Arc<dyn super::wire::Wire>, links: Arc<Links>, clock: Clock) -> Peers {
        Peers(Arc::new(Inner { wire: Some(wire), ..Inner::new(links, clock) }))
    }

    /// Sends a request and waits at most `patience`. After an error it may or may not have been executed.
    pub(in super::super) fn ask(
        &self,
        target: Target,
        request: &Request,
        patience: Duration,
    ) -> impl Future<Output = io::Result<Answer>> + Send + 'static + use<> {
        let id = self.0.next_id.fetch_add(1, Ordering::Relaxed);
        let frame = request.encode(id);
        let version_min = request.version_min();
        let outbox = self.outbox(target);
        let links = Arc::clone(&self.0.links);
        async move {
            let (answer, answered) = oneshot::channel();
            let asking = async {
                let gone = || io::Error::new(io::ErrorKind::NotConnected, "the peer was replaced");
                outbox.send(Outgoing { frame, id, version_min, answer }).await.map_err(|_| gone())?;
                answered.await.map_err(|_| gone())?
            };
            timeout(patience, links.paths.watch(target.node, asking))
                .await
                .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
        }
    }

    /// Closes links to nodes that are no longer `wanted`.
    pub(in super::super) fn retain(&self, wanted: impl Fn(NodeId) -> bool) {
        self.0.peers.lock().retain(|node, _| wanted(*node));
    }

    fn outbox(&self, target: Target) -> mpsc::Sender<Outgoing> {
        let mut peers = self.0.peers.lock();
        let known = peers.get(&target.node).filter(|peer| peer.target == target);
        if let Some(peer) = known.filter(|peer| !peer.outbox.is_closed()) {
            return peer.outbox.clone();
        }
        let (outbox, inbox) = mpsc::channel(OUTBOX_FRAMES_MAX);
        #[cfg(feature = "test-support")]
        if let Some(wire) = &self.0.wire {
            self.0.runtime.spawn(super::wire::attend(Arc::clone(wire), target.node, inbox));
            peers.insert(target.node, Peer { target, outbox: outbox.clone() });
            return outbox;
        }
        self.0.runtime.spawn(attend(self.0.links.clone(), self.0.clock.clone(), target, inbox));
        peers.insert(target.node, Peer { target, outbox: outbox.clone() });
        outbox
    }
}

/// A peer's task; ends when all senders are dropped.
async fn attend(links: Arc<Links>, clock: Clock, target: Target, mut inbox: mpsc::Receiver<Outgoing>) {
    let mut backoff = BACKOFF_MIN;
    while let Some(first) = inbox.recv().await {
        let dialed = timeout(DIAL_TIMEOUT, links.dial(target, Kind::Control)).await;
        let error = match dialed {
            Ok(Ok(link)) => {
                backoff = BACKOFF_MIN;
                converse(link, &clock, first, &mut inbox).await;
                continue;
            }
            // The process is there and will answer soon: it is loading its data, or opening many links.
            Ok(Err(error @ LinkError::Refused { status: 503, .. })) => {
                io::Error::new(io::ErrorKind::ResourceBusy, error.to_string())
            }
            Ok(Err(error)) => io::Error::new(io::ErrorKind::NotConnected, error.to_string()),
            Err(_elapsed) => io::ErrorKind::TimedOut.into(),
        };
        tracing::debug!(node = %super::super::hex::node(target.node), http = %target.http, %error, "no control link");
        fail(first, &error);
        if !refuse_for(backoff, &mut inbox, &error).await {
            return;
        }
        backoff = (backoff * 2).min(BACKOFF_MAX);
    }
}

/// Fails all requests for `pause`; false if all senders are dropped.
async fn refuse_for(pause: Duration, inbox: &mut mpsc::Receiver<Outgoing>, error: &io::Error) -> bool {
    let rest = sleep(pause);
    tokio::pin!(rest);
    loop {
        tokio::select! {
            () = &mut rest => return true,
            outgoing = inbox.recv() => match outgoing {
                Some(outgoing) => fail(outgoing, error),
                None => return false,
            },
        }
    }
}

fn fail(outgoing: Outgoing, error: &io::Error) {
    // The caller may have given up.
    let _ = outgoing.answer.send(Err(io::Error::new(error.kind(), error.to_string())));
}

/// The pending requests, and when the peer last replied.
struct Waiting {
    answers: HashMap<u64, oneshot::Sender<io::Result<Answer>>>,
    heard: Mono,
}

/// Uses a link until it breaks or is not wanted any more.
async fn converse(link: Link, clock: &Clock, first: Outgoing, inbox: &mut mpsc::Receiver<Outgoing>) {
    let mut stream = link.carrier.into_stream();
    let checked = timeout(SILENCE_MAX, check_path(&mut stream, clock)).await;
    if let Err(error) = checked.unwrap_or_else(|elapsed| Err(elapsed.into())) {
        return fail(first, &error);
    }
    let (reader, writer) = split(stream);
    let waiting = Mutex::new(Waiting { answers: HashMap::new(), heard: clock.mono() });
    let ended = tokio::select! {
        ended = ask(writer, link.version, first, inbox, &waiting, clock) => ended,
        ended = listen(reader, &waiting, clock) => ended,
        ended = watch_silence(&waiting, clock) => ended,
    };
    let error = ended.err().unwrap_or_else(|| io::ErrorKind::ConnectionAborted.into());
    for (_, answer) in waiting.into_inner().answers {
        // The caller may have given up.
        let _ = answer.send(Err(io::Error::new(error.kind(), error.to_string())));
    }
}

/// Exchanges padded frames before any request. A node that gets no answers must not renew its lease.
pub(crate) async fn check_path(
    stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
    clock: &Clock,
) -> io::Result<()> {
    stream.write_all(&Padding::default().apply(Request::Probe.encode(u64::MAX)?, clock.wall())).await?;
    stream.flush().await?;
    read_frame(stream).await?.map(drop).ok_or_else(|| io::ErrorKind::ConnectionReset.into())
}

async fn ask(
    mut writer: impl AsyncWrite + Unpin,
    version: Version,
    first: Outgoing,
    inbox: &mut mpsc::Receiver<Outgoing>,
    waiting: &Mutex<Waiting>,
    clock: &Clock,
) -> io::Result<()> {
    let mut next = Some(first);
    let mut padding = Padding::default();
    while let Some(Outgoing { frame, id, version_min, answer }) = next {
        let too_new = || io::Error::new(io::ErrorKind::Unsupported, "the peer runs an older release");
        let frame = if version_min <= version { frame } else { Err(too_new()) };
        let frame = match frame {
            Ok(frame) => frame,
            Err(error) => {
                // The caller may have given up.
                let _ = answer.send(Err(error));
                next = inbox.recv().await;
                continue;
            }
        };
        if !answer.is_closed() {
            {
                let mut waiting = waiting.lock();
                if waiting.answers.is_empty() {
                    waiting.heard = clock.mono();
                }
                if waiting.answers.len() >= REQUESTS_MAX {
                    return Err(malformed("too many requests without an answer"));
                }
                waiting.answers.insert(id, answer);
            }
            writer.write_all(&padding.apply(frame, clock.wall())).await?;
            writer.flush().await?;
        }
        next = inbox.recv().await;
    }
    Ok(())
}

async fn listen(reader: impl AsyncRead + Unpin, waiting: &Mutex<Waiting>, clock: &Clock) -> io::Result<()> {
    let mut reader = BufReader::new(reader);
    while let Some(frame) = read_frame(&mut reader).await? {
        let id = frame.id;
        let answer = Answer::decode(frame)?;
        let mut waiting = waiting.lock();
        waiting.heard = clock.mono();
        if let Some(asker) = waiting.answers.remove(&id) {
            // The caller may have given up.
            let _ = asker.send(Ok(answer));
        }
    }
    Err(io::ErrorKind::ConnectionReset.into())
}

async fn watch_silence(waiting: &Mutex<Waiting>, clock: &Clock) -> io::Result<()> {
    loop {
        sleep(SILENCE_LOOK).await;
        let mut waiting = waiting.lock();
        let owes = !waiting.answers.is_empty();
        if owes && clock.mono().since(waiting.heard) > SILENCE_MAX {
            return Err(io::ErrorKind::TimedOut.into());
        }
        // Keep abandoned requests unless the peer replied recently, so that its silence still counts.
        if clock.mono().since(waiting.heard) < SILENCE_LOOK {
            waiting.answers.retain(|_, asker| !asker.is_closed());
        }
    }
}
