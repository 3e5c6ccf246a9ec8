//! The accepting side of a link's handshake.

use bytes::Bytes;
use cluster::ClusterMap;
use http_body_util::Full;
use hyper::header::{CONNECTION, HeaderMap, UPGRADE};
use hyper::upgrade::OnUpgrade;
use hyper::{Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use stdx::NodeId;
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

use super::encrypt::wire;
use super::{
    Agreement, Encryption, HANDSHAKE_TIMEOUT, Key, Kind, Link, LinkError, Links, MAC_BYTES, NO_SECRET, Offer,
    Reply, Side, Version, Versions, header, hex, is_mac, nonce,
};

/// A request that was answered with 101: the rest of its handshake.
pub(in super::super) struct Greeting {
    agreement: Agreement,
    encryption: Arc<Encryption>,
    upgrade: OnUpgrade,
    _permit: OwnedSemaphorePermit,
}

type Refusal = (StatusCode, String);

/// The answer to a request for a link, to be sent in any case.
pub(in super::super) enum Greeted {
    /// The link is refused.
    Refused(Response<Full<Bytes>>),
    /// 101, and what to do after it.
    Welcome(Response<Full<Bytes>>, Box<Greeting>),
}

impl Links {
    /// Answers a request for a link.
    pub(in super::super) fn greet<B>(&self, request: &mut Request<B>, map: &ClusterMap) -> Greeted {
        let (key, offer, version) = match self.examine(request.headers(), map) {
            Ok(examined) => examined,
            Err((status, reason)) => return Greeted::Refused(refuse(status, &reason)),
        };
        let Ok(permit) = self.accepting.clone().try_acquire_owned() else {
            let reason = "too many links are being opened";
            return Greeted::Refused(refuse(StatusCode::SERVICE_UNAVAILABLE, reason));
        };
        let reply = Reply { version, incarnation: self.incarnation, nonce: nonce() };
        let mut response = Response::new(Full::default());
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        let headers = response.headers_mut();
        headers.insert(CONNECTION, "upgrade".parse().expect("plain text"));
        headers.insert(UPGRADE, offer.versions.min.protocol().parse().expect("plain text"));
        for (name, value) in [
            (header::VERSION, reply.version.to_string()),
            (header::FROM_INCARNATION, reply.incarnation.to_string()),
            (header::NONCE, hex::encode(reply.nonce)),
        ] {
            headers.insert(name, value.parse().expect("digits are plain text"));
        }
        let upgrade = hyper::upgrade::on(request);
        let agreement = Agreement { key, offer, reply };
        let encryption = Arc::clone(&self.encryption);
        Greeted::Welcome(response, Box::new(Greeting { agreement, encryption, upgrade, _permit: permit }))
    }

    /// Checks an offer: form, then knowledge of the secret, then whether it fits this node.
    fn examine(&self, headers: &HeaderMap, map: &ClusterMap) -> Result<(Key, Offer, Version), Refusal> {
        let key = self.key.as_ref().ok_or((StatusCode::FORBIDDEN, NO_SECRET.to_owned()))?;
        let malformed = |what: String| {
            let Versions { min, max } = self.versions;
            (StatusCode::BAD_REQUEST, format!("not a request for {} to {max}: {what}", min.protocol()))
        };
        let (offer, proof) =
            read_offer(headers).map_err(|header| malformed(format!("{header} is missing or malformed")))?;
        let key = std::iter::once(key).chain(&self.second_key).find(|key| is_mac(key.hello(&offer), &proof));
        // Only a node that knows the secret may cause a line in the log.
        if key.is_some() && offer.versions.max < self.versions.min {
            return Err((StatusCode::CONFLICT, self.refuse_unsupported(offer.from, offer.from_incarnation)));
        }
        let version = self.versions.agree(offer.versions).ok_or_else(|| {
            malformed(format!("versions {} to {} are offered", offer.versions.min, offer.versions.max))
        })?;
        let Some(key) = key else {
            return Err((StatusCode::UNAUTHORIZED, "another cluster-secret is used here".to_owned()));
        };
        if self.encryption.is_required && !offer.is_encrypted && !matches!(offer.kind, Kind::Tunnel(_)) {
            let reason = "links to this node are encrypted (tls-cluster yes)".to_owned();
            return Err((StatusCode::UPGRADE_REQUIRED, reason));
        }
        let conflict = |reason: String| Err((StatusCode::CONFLICT, reason));
        let own_cluster = self.cluster();
        if own_cluster != 0 && offer.cluster != 0 && own_cluster != offer.cluster {
            return conflict(format!("this node is part of another cluster, {}", hex::number(own_cluster)));
        }
        if offer.to != self.me {
            self.is_sought.fetch_or(offer.cluster != 0, Ordering::Release);
            return conflict(format!("this is node {}, not {}", hex::node(self.me), hex::node(offer.to)));
        }
        if offer.to_incarnation != 0 && offer.to_incarnation != self.incarnation {
            return conflict(format!(
                "this is incarnation {}, not {}",
                self.incarnation, offer.to_incarnation
            ));
        }
        if offer.from == self.me {
            return conflict("this node does not link to itself".to_owned());
        }
        if version.feature_level() < map.feature_level() {
            return conflict(self.refuse_outdated(offer.from, offer.from_incarnation, map.feature_level()));
        }
        let known = map.member(offer.from).map(|member| member.incarnation);
        match (offer.kind, known) {
            (_, Some(known)) if offer.from_incarnation < known => {
                conflict(format!("incarnation {} has been replaced by {known}", offer.from_incarnation))
            }
            (Kind::Data { .. }, known) if known != Some(offer.from_incarnation) => {
                conflict("not registered here yet".to_owned())
            }
            _ => Ok((key.clone(), offer, version)),
        }
    }
}

impl Greeting {
    /// The dialing node, according to the proof in its request.
    pub(in super::super) fn from(&self) -> NodeId {
        self.agreement.offer.from
    }

    /// The kind of link requested.
    pub(in super::super) fn kind(&self) -> Kind {
        self.agreement.offer.kind
    }

    /// Waits for the connection, and for what is left of the handshake.
    pub(in super::super) async fn finish(self) -> Result<Link, LinkError> {
        timeout(HANDSHAKE_TIMEOUT, self.complete()).await.unwrap_or(Err(LinkError::Timeout))
    }

    async fn complete(self) -> Result<Link, LinkError> {
        let upgraded = self.upgrade.await.map_err(|error| LinkError::Io(std::io::Error::other(error)))?;
        let parts = upgraded
            .downcast::<TokioIo<TcpStream>>()
            .map_err(|_| LinkError::Protocol("the connection is not a plain TCP stream"))?;
        if !parts.read_buf.is_empty() {
            return Err(LinkError::Protocol("the dialer speaks before its turn"));
        }
        // From here on the socket is served by the caller's runtime, not by the HTTP server's.
        let offer = &self.agreement.offer;
        let wire = wire(parts.io.into_inner())?;
        let carrier = self.encryption.conclude(&self.agreement, Side::Acceptor, wire).await?;
        let version = self.agreement.reply.version;
        Ok(Link { carrier, node: offer.from, incarnation: offer.from_incarnation, version })
    }
}

/// The offer and its proof; or the header that is wrong.
fn read_offer(headers: &HeaderMap) -> Result<(Offer, [u8; MAC_BYTES]), &'static str> {
    let text = |name: &'static str| headers.get(name).and_then(|value| value.to_str().ok()).ok_or(name);
    let number = |name| text(name).and_then(|text| text.parse::<u64>().map_err(|_| name));
    let id = |name| text(name).and_then(|text| hex::parse_number(text).ok_or(name));
    let min = Version::of_protocol(text("upgrade")?).ok_or("upgrade")?;
    // The oldest builds name one version. Their offer is read so that they can be told how to upgrade.
    let max = match headers.contains_key(header::VERSION_MAX) {
        true => text(header::VERSION_MAX)?.parse().map_err(|_| header::VERSION_MAX)?,
        false => min,
    };
    let offer = Offer {
        versions: Versions { min, max },
        cluster: id(header::CLUSTER)?,
        from: NodeId(id(header::FROM)?),
        from_incarnation: number(header::FROM_INCARNATION)?,
        to: NodeId(id(header::TO)?),
        to_incarnation: number(header::TO_INCARNATION)?,
        kind: Kind::parse(text(header::KIND)?).ok_or(header::KIND)?,
        is_encrypted: text(header::ENCRYPTED)?.parse().map_err(|_| header::ENCRYPTED)?,
        nonce: hex::decode(text(header::NONCE)?).ok_or(header::NONCE)?,
    };
    let proof = hex::decode(text(header::MAC)?).ok_or(header::MAC)?;
    Ok((offer, proof))
}

fn refuse(status: StatusCode, reason: &str) -> Response<Full<Bytes>> {
    let mut response = Response::new(Full::from(format!("{reason}\n")));
    *response.status_mut() = status;
    let headers = response.headers_mut();
    headers.insert(CONNECTION, "close".parse().expect("plain text"));
    headers.insert(header::REASON, reason.parse().expect("reasons are plain text"));
    response
}
