//! Links between nodes: a mutually authenticated connection on the HTTP port, then plain bytes.
//!
//! ```text
//! dialer                                                            acceptor
//!   GET /internal/link, Upgrade: hypercache-link/14, newest version,
//!     cluster, from, from incarnation, to, to incarnation, kind,
//!     encrypted, nonce A, proof = MAC("hello", all of these)  ---->  400/401/403/409/426 with a reason, or
//!                         <----  101: version, incarnation, nonce B
//!   ============= from here on inside TLS 1.3, if the link is encrypted =============
//!                         <----  MAC("acceptor", all of the above, the TLS session), 32 bytes
//!   MAC("dialer", the same), 32 bytes                         ---->  checked before anything else is read
//!   ============= data frames (see the node crate) or control frames (see `rpc`) =============
//! ```
//!
//! MAC is HMAC-SHA256 under the cluster secret. The proof in the request only rejects unauthorised peers
//! early, with a reason; it can be replayed. The two MACs over both nonces cannot: they prove that each end
//! knows the secret *now*, and that both mean the same nodes, incarnations, kind and TLS session. Each MAC
//! includes its role, against reflection. Without a secret the key is empty, if the configuration allows it.
//!
//! The two ends use the newest [`version`] that both speak. Neither links with a node whose version is too
//! old for the cluster's feature level.
//!
//! A node with `tls-cluster yes` dials only encrypted links and answers 426 to plain ones. A dialer that gets
//! 426 redials with encryption, which every node accepts. So the nodes of a cluster can be switched one by
//! one ([why](../../../docs/internals/design/0018-encrypted-links.md)).

mod accept;
mod dial;
mod encrypt;
mod paths;
#[cfg(test)]
mod tests;
mod version;

use super::hex;
use cluster::FeatureLevel;
use hmac::{Hmac, KeyInit, Mac};
use parking_lot::Mutex;
use sha2::Sha256;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;
use std::{fmt, io};
use stdx::NodeId;
use stdx::random::entropy;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Semaphore;
use version::Versions;

pub(super) use accept::{Greeted, Greeting};
pub(super) use encrypt::{Carrier, Encryption};
pub(super) use paths::Tunnel;
pub(super) use version::Version;

/// Where links are asked for.
pub const LINK_PATH: &str = "/internal/link";
/// Longest a handshake may take, from the first byte sent.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// Handshakes in progress at once as acceptor, and as dialer.
const HANDSHAKES_MAX: usize = 256;
/// Idle time before TCP keepalive probes start.
const KEEPALIVE: Duration = Duration::from_secs(1);
/// A link is closed when sent data stays unacknowledged this long. Otherwise data sent during a network
/// partition could arrive up to two minutes after it heals, long after its client got an in-doubt error.
#[cfg(target_os = "linux")]
const UNCONFIRMED_MAX: Duration = Duration::from_secs(3);
/// Processes of an older release that are remembered, so that each is logged once.
const OUTDATED_MAX: usize = 1_024;
const NONCE_BYTES: usize = 32;
const MAC_BYTES: usize = 32;

/// The headers of a handshake. One spelling for both ends.
mod header {
    pub(super) const VERSION_MAX: &str = "x-hypercache-version-max";
    pub(super) const VERSION: &str = "x-hypercache-version";
    pub(super) const CLUSTER: &str = "x-hypercache-cluster";
    pub(super) const FROM: &str = "x-hypercache-from";
    pub(super) const FROM_INCARNATION: &str = "x-hypercache-from-incarnation";
    pub(super) const TO: &str = "x-hypercache-to";
    pub(super) const TO_INCARNATION: &str = "x-hypercache-to-incarnation";
    pub(super) const KIND: &str = "x-hypercache-kind";
    pub(super) const ENCRYPTED: &str = "x-hypercache-encrypted";
    pub(super) const NONCE: &str = "x-hypercache-nonce";
    pub(super) const MAC: &str = "x-hypercache-mac";
    pub(super) const REASON: &str = "x-hypercache-reason";
}

/// What a link is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    /// Forwarded commands and replication, for one worker.
    Data {
        /// The worker that asked for it.
        worker: u16,
    },
    /// Requests of the control plane.
    Control,
    /// From version 15: carries another link to this node. It is never encrypted, since that link is.
    Tunnel(NodeId),
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Kind::Data { worker } => write!(f, "data;worker={worker}"),
            Kind::Control => f.write_str("control"),
            Kind::Tunnel(to) => write!(f, "tunnel;to={}", hex::node(*to)),
        }
    }
}

impl Kind {
    fn parse(text: &str) -> Option<Kind> {
        match text.split_once('=') {
            Some(("data;worker", worker)) => worker.parse().ok().map(|worker| Kind::Data { worker }),
            Some(("tunnel;to", to)) => hex::parse_number(to).map(|to| Kind::Tunnel(NodeId(to))),
            _ => (text == "control").then_some(Kind::Control),
        }
    }
}

/// The node to dial.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Target {
    /// The node that must answer.
    pub(super) node: NodeId,
    /// The incarnation it must have; 0 for any.
    pub(super) incarnation: u64,
    /// Its HTTP address.
    pub(super) http: SocketAddr,
}

/// An established link.
#[derive(Debug)]
pub(super) struct Link {
    /// The connection, plain or encrypted.
    pub(super) carrier: Carrier,
    /// The node at the other end.
    pub(super) node: NodeId,
    /// Its incarnation.
    pub(super) incarnation: u64,
    /// The version that both ends speak on it.
    pub(super) version: Version,
}

/// Why a link was not established.
#[derive(Debug, thiserror::Error)]
pub(super) enum LinkError {
    /// The connection failed.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// It took too long.
    #[error("no answer in time")]
    Timeout,
    /// The other end refused.
    #[error("refused ({status}): {reason}")]
    Refused {
        /// HTTP status.
        status: u16,
        /// The reason it gave.
        reason: String,
    },
    /// The other end does not keep to the protocol.
    #[error("not a link: {0}")]
    Protocol(&'static str),
    /// The other end does not know the cluster secret.
    #[error("the other end does not know the cluster secret")]
    Authentication,
    /// Links are switched off: no secret, and ports open to other machines.
    #[error("{NO_SECRET}")]
    NoSecret,
    /// The other end runs a release that is too old for this cluster.
    #[error("{0}")]
    Outdated(String),
}

const NO_SECRET: &str = "links need a cluster-secret where clients need a password, or where the ports are open to other machines";

/// Everything a dialer says about the link it wants.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Offer {
    versions: Versions,
    /// 0 while the dialer is part of no cluster.
    cluster: u64,
    from: NodeId,
    from_incarnation: u64,
    to: NodeId,
    /// 0 for any.
    to_incarnation: u64,
    kind: Kind,
    is_encrypted: bool,
    nonce: [u8; NONCE_BYTES],
}

/// What the acceptor adds.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Reply {
    version: Version,
    incarnation: u64,
    nonce: [u8; NONCE_BYTES],
}

/// What only the two ends of one TLS session know; zeros on a plain link.
type Binding = [u8; 32];

/// The cluster secret, ready for use.
#[derive(Clone)]
struct Key(Hmac<Sha256>);

impl Key {
    fn new(secret: &[u8]) -> Key {
        Key(Hmac::new_from_slice(secret).expect("HMAC takes keys of any length"))
    }

    /// All fields have a fixed length, so no two offers have the same text. The proof in the request is that
    /// of the oldest version offered, since none is agreed yet.
    fn over(&self, role: &[u8; 8], offer: &Offer, answer: Option<(&Reply, &Binding)>) -> Hmac<Sha256> {
        let mut mac = self.0.clone();
        let version = answer.map_or(offer.versions.min, |(reply, _)| reply.version);
        mac.update(version.protocol().as_bytes());
        mac.update(role);
        let (kind, argument) = match offer.kind {
            Kind::Control => (0, 0),
            Kind::Data { worker } => (1, u64::from(worker)),
            Kind::Tunnel(to) => (2, to.0),
        };
        let numbers = [
            offer.cluster,
            offer.from.0,
            offer.from_incarnation,
            offer.to.0,
            offer.to_incarnation,
            kind,
            argument,
            u64::from(offer.is_encrypted),
            answer.map_or(0, |(reply, _)| reply.incarnation),
        ];
        numbers.iter().for_each(|number| mac.update(&number.to_be_bytes()));
        mac.update(&offer.nonce);
        let (nonce, binding) = answer.map(|(reply, binding)| (reply.nonce, *binding)).unwrap_or_default();
        mac.update(&nonce);
        mac.update(&binding);
        if answer.is_some() {
            mac.update(&offer.versions.min.0.to_be_bytes());
            mac.update(&offer.versions.max.0.to_be_bytes());
        }
        mac
    }

    fn hello(&self, offer: &Offer) -> Hmac<Sha256> {
        self.over(b"hello   ", offer, None)
    }
}

/// Which end of a link this process is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Side {
    Acceptor,
    Dialer,
}

/// What both ends have said by the time of the 101.
struct Agreement {
    key: Key,
    offer: Offer,
    reply: Reply,
}

impl Agreement {
    /// Mutual proof that both ends know the secret and agree on the handshake. The acceptor goes first.
    async fn prove(
        &self,
        side: Side,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin),
        binding: &Binding,
    ) -> Result<(), LinkError> {
        let mac = |role| self.key.over(role, &self.offer, Some((&self.reply, binding)));
        let acceptor = mac(b"acceptor");
        let dialer = mac(b"dialer  ");
        match side {
            Side::Acceptor => {
                send(stream, acceptor).await?;
                expect(stream, dialer).await
            }
            Side::Dialer => {
                expect(stream, acceptor).await?;
                send(stream, dialer).await
            }
        }
    }
}

async fn send(stream: &mut (impl AsyncWrite + Unpin), mac: Hmac<Sha256>) -> Result<(), LinkError> {
    stream.write_all(&mac_bytes(mac)).await?;
    Ok(stream.flush().await?)
}

async fn expect(stream: &mut (impl AsyncRead + Unpin), expected: Hmac<Sha256>) -> Result<(), LinkError> {
    let mut mac = [0; MAC_BYTES];
    stream.read_exact(&mut mac).await?;
    if is_mac(expected, &mac) { Ok(()) } else { Err(LinkError::Authentication) }
}

/// Compares in constant time.
fn is_mac(expected: Hmac<Sha256>, mac: &[u8]) -> bool {
    expected.verify_slice(mac).is_ok()
}

fn mac_bytes(mac: Hmac<Sha256>) -> [u8; MAC_BYTES] {
    mac.finalize().into_bytes().into()
}

/// Makes and takes links in the name of one process.
pub(super) struct Links {
    /// `None` switches links off.
    key: Option<Key>,
    /// Accepted too, and tried when a node refuses the first.
    second_key: Option<Key>,
    me: NodeId,
    incarnation: u64,
    /// The cluster this node is part of, 0 for none.
    cluster: AtomicU64,
    /// A node of some cluster has asked for another node at this address.
    is_sought: AtomicBool,
    versions: Versions,
    /// The level of that cluster.
    feature_level: Mutex<FeatureLevel>,
    /// Nodes and incarnations whose refusal has been logged.
    outdated: Mutex<BTreeSet<(NodeId, u64)>>,
    encryption: Arc<Encryption>,
    accepting: Arc<Semaphore>,
    dialing: Semaphore,
    pub(super) paths: paths::Paths,
}

impl Links {
    /// Links for this process. Without a secret they work only if `open_allowed`.
    pub(super) fn new(
        me: NodeId,
        incarnation: u64,
        secret: &str,
        open_allowed: bool,
        encryption: Encryption,
    ) -> Links {
        Links {
            key: (!secret.is_empty() || open_allowed).then(|| Key::new(secret.as_bytes())),
            second_key: None,
            me,
            incarnation,
            cluster: AtomicU64::new(0),
            is_sought: AtomicBool::new(false),
            versions: Versions::OWN,
            feature_level: Mutex::default(),
            outdated: Mutex::default(),
            encryption: Arc::new(encryption),
            accepting: Arc::new(Semaphore::new(HANDSHAKES_MAX)),
            dialing: Semaphore::new(HANDSHAKES_MAX),
            paths: paths::Paths::default(),
        }
    }

    /// Also links with nodes that have this secret, unless it is empty.
    pub(super) fn with_second_secret(self, secret: &str) -> Links {
        Links { second_key: (!secret.is_empty()).then(|| Key::new(secret.as_bytes())), ..self }
    }

    /// If `is_optional`, also links with nodes that have no secret, instead of those with a second one.
    pub(super) fn with_optional_secret(self, is_optional: bool) -> Links {
        if is_optional { Links { second_key: Some(Key::new(b"")), ..self } } else { self }
    }

    /// The links of a release that speaks nothing newer than `max`.
    #[cfg(test)]
    pub(super) fn up_to(self, max: Version) -> Links {
        Links { versions: Versions { max, ..self.versions }, ..self }
    }

    /// The links of a release that also speaks versions from `min` on.
    #[cfg(test)]
    pub(super) fn down_to(self, min: Version) -> Links {
        Links { versions: Versions { min, ..self.versions }, ..self }
    }

    /// From now on only nodes of this cluster, and those of none, are talked to.
    pub(super) fn set_cluster(&self, cluster: u64) {
        self.cluster.store(cluster, Ordering::Release);
    }

    /// Whether other nodes can link with this one at all.
    pub(super) fn are_enabled(&self) -> bool {
        self.key.is_some()
    }

    /// Whether a cluster has looked for one of its members at this node's address.
    pub(super) fn is_sought(&self) -> bool {
        self.is_sought.load(Ordering::Acquire)
    }

    /// From now on only nodes that support this level are dialed.
    pub(super) fn set_feature_level(&self, level: FeatureLevel) {
        *self.feature_level.lock() = level;
    }

    /// The reason to refuse a node that does not support the cluster's `level`; logged once per incarnation.
    pub(super) fn refuse_outdated(&self, node: NodeId, incarnation: u64, level: FeatureLevel) -> String {
        let reason = format!(
            "node {} is refused: the cluster is at feature level {level}, which its release does not support. Upgrade that node",
            hex::node(node)
        );
        self.warn_once(node, incarnation, reason)
    }

    /// The reason to refuse a node that is older than the previous release; logged once per incarnation.
    fn refuse_unsupported(&self, node: NodeId, incarnation: u64) -> String {
        let reason = format!(
            "node {} is refused: its build is too old for a rolling upgrade to this release. Upgrade all nodes to 0.2.0 \
             (feature level 8) first, or stop all nodes and start them with this release. See docs/operate/upgrading.md",
            hex::node(node)
        );
        self.warn_once(node, incarnation, reason)
    }

    fn warn_once(&self, node: NodeId, incarnation: u64, reason: String) -> String {
        let mut outdated = self.outdated.lock();
        if outdated.len() >= OUTDATED_MAX {
            outdated.clear();
        }
        if outdated.insert((node, incarnation)) {
            tracing::warn!("{reason}");
        }
        reason
    }

    fn cluster(&self) -> u64 {
        self.cluster.load(Ordering::Acquire)
    }
}

fn nonce() -> [u8; NONCE_BYTES] {
    let mut nonce = [0; NONCE_BYTES];
    entropy(&mut nonce);
    nonce
}

/// Small messages leave at once, and a vanished peer is noticed.
pub(super) fn tune(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let keepalive = socket2::TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE);
    socket2::SockRef::from(stream).set_tcp_keepalive(&keepalive)?;
    #[cfg(target_os = "linux")]
    rustix::net::sockopt::set_tcp_user_timeout(
        stream,
        UNCONFIRMED_MAX.as_millis().try_into().expect("a few seconds"),
    )?;
    Ok(())
}
