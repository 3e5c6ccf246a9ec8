//! The dialing side of a link's handshake, by hand on a plain TCP stream: one request, one answer's head.

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::encrypt::{Carrier, Wire, wire};
use super::{
    Agreement, HANDSHAKE_TIMEOUT, Key, Kind, LINK_PATH, Link, LinkError, Links, Offer, Reply, Side, Target,
    Versions, header, hex, mac_bytes, nonce,
};

/// How release 0.1.0 and earlier builds begin their answer to an offer of versions that they do not speak.
const OLD_BUILD_REFUSAL: &str = "not a request for hypercache-link/6";
/// Longest head of an answer.
const HEAD_BYTES_MAX: u64 = 4 * 1024;
const HEAD_END: &[u8] = b"\r\n\r\n";

impl Links {
    /// Opens a link, through a tunnel if that node needs one.
    pub(in super::super) async fn dial(&self, target: Target, kind: Kind) -> Result<Link, LinkError> {
        let _permit = self.dialing.acquire().await.map_err(|_| LinkError::Timeout)?;
        let third = self.paths.third_for(target.node, kind);
        tokio::select! {
            biased;
            () = self.paths.changed(target.node, kind, third) => Err(LinkError::Timeout),
            link = self.paths.watch(target.node, self.dial_through(third, target, kind)) => link,
        }
    }

    /// Opens a link through a tunnel at `third`, or else directly.
    pub(in super::super) async fn dial_through(
        &self,
        third: Option<Target>,
        target: Target,
        kind: Kind,
    ) -> Result<Link, LinkError> {
        let mut is_encrypted = self.encryption.is_required && !matches!(kind, Kind::Tunnel(_));
        let mut key = self.key.as_ref().ok_or(LinkError::NoSecret)?;
        let mut second = self.second_key.as_ref();
        let shaken = async {
            loop {
                let wire = self.connect(third, target).await?;
                match self.shake(wire, target, kind, key.clone(), is_encrypted).await {
                    // That node was switched to encrypted links before this one.
                    Err(LinkError::Refused { status: 426, .. }) if !is_encrypted => is_encrypted = true,
                    Err(LinkError::Refused { status: 401, .. }) if let Some(other) = second.take() => {
                        key = other;
                    }
                    Err(LinkError::Refused { status: 400, reason })
                        if reason.starts_with(OLD_BUILD_REFUSAL) =>
                    {
                        return Err(LinkError::Outdated(
                            self.refuse_unsupported(target.node, target.incarnation),
                        ));
                    }
                    shaken => return shaken,
                }
            }
        };
        timeout(HANDSHAKE_TIMEOUT, shaken).await.unwrap_or(Err(LinkError::Timeout))
    }

    async fn connect(&self, third: Option<Target>, target: Target) -> Result<Wire, LinkError> {
        let Some(third) = third else { return Ok(wire(TcpStream::connect(target.http).await?)?) };
        match Box::pin(self.dial_through(None, third, Kind::Tunnel(target.node))).await?.carrier {
            Carrier::Plain(wire) => Ok(wire),
            Carrier::Encrypted(_) => Err(LinkError::Protocol("a tunnel is encrypted")),
        }
    }

    async fn shake(
        &self,
        mut wire: Wire,
        target: Target,
        kind: Kind,
        key: Key,
        is_encrypted: bool,
    ) -> Result<Link, LinkError> {
        let offer = Offer {
            versions: self.versions,
            cluster: self.cluster(),
            from: self.me,
            from_incarnation: self.incarnation,
            to: target.node,
            to_incarnation: target.incarnation,
            kind,
            is_encrypted,
            nonce: nonce(),
        };
        let proof = mac_bytes(key.hello(&offer));
        wire.write_all(request(target, &offer, &proof).as_bytes()).await?;
        let reply = Answer::parse(&read_head(&mut wire).await?)?.reply(offer.versions)?;
        if target.incarnation != 0 && reply.incarnation != target.incarnation {
            return Err(LinkError::Protocol("another incarnation answered"));
        }
        let agreement = Agreement { key, offer, reply };
        let carrier = self.encryption.conclude(&agreement, Side::Dialer, wire).await?;
        let level = *self.feature_level.lock();
        if reply.version.feature_level() < level {
            return Err(LinkError::Outdated(self.refuse_outdated(target.node, reply.incarnation, level)));
        }
        Ok(Link { carrier, node: target.node, incarnation: reply.incarnation, version: reply.version })
    }
}

fn request(target: Target, offer: &Offer, proof: &[u8]) -> String {
    let mut text = format!(
        "GET {LINK_PATH} HTTP/1.1\r\nHost: {}\r\nConnection: Upgrade\r\nUpgrade: {}\r\n",
        target.http,
        offer.versions.min.protocol()
    );
    for (name, value) in [
        (header::VERSION_MAX, offer.versions.max.to_string()),
        (header::CLUSTER, hex::number(offer.cluster)),
        (header::FROM, hex::node(offer.from)),
        (header::FROM_INCARNATION, offer.from_incarnation.to_string()),
        (header::TO, hex::node(offer.to)),
        (header::TO_INCARNATION, offer.to_incarnation.to_string()),
        (header::KIND, offer.kind.to_string()),
        (header::ENCRYPTED, offer.is_encrypted.to_string()),
        (header::NONCE, hex::encode(offer.nonce)),
        (header::MAC, hex::encode(proof)),
    ] {
        text.extend([name, ": ", &value, "\r\n"]);
    }
    text + "\r\n"
}

/// The head of the answer; what came behind it stays in the buffer.
async fn read_head(wire: &mut Wire) -> Result<Vec<u8>, LinkError> {
    let mut head = Vec::with_capacity(1024);
    let mut wire = wire.take(HEAD_BYTES_MAX);
    while !head.ends_with(HEAD_END) {
        if wire.read_until(b'\n', &mut head).await? == 0 {
            let what = match wire.limit() {
                0 => "the answer's head is too long",
                _ => "the connection was closed during the handshake",
            };
            return Err(LinkError::Protocol(what));
        }
    }
    Ok(head)
}

/// The head of an HTTP answer.
struct Answer<'a> {
    status: u16,
    headers: Vec<(&'a str, &'a str)>,
}

impl<'a> Answer<'a> {
    fn parse(head: &'a [u8]) -> Result<Answer<'a>, LinkError> {
        let malformed = LinkError::Protocol("the answer is not HTTP/1.1");
        let Ok(text) = std::str::from_utf8(head) else { return Err(malformed) };
        let mut lines = text.split("\r\n");
        let status = lines.next().and_then(|line| line.strip_prefix("HTTP/1.1 "));
        let status = status.and_then(|rest| rest.get(..3)).and_then(|digits| digits.parse().ok());
        let Some(status) = status else { return Err(malformed) };
        let headers = lines.filter_map(|line| line.split_once(':')).map(|(name, value)| (name, value.trim()));
        Ok(Answer { status, headers: headers.collect() })
    }

    fn header(&self, name: &str) -> Option<&'a str> {
        self.headers.iter().find(|(known, _)| known.eq_ignore_ascii_case(name)).map(|(_, value)| *value)
    }

    /// The acceptor's half of the handshake.
    fn reply(&self, offered: Versions) -> Result<Reply, LinkError> {
        if self.status != 101 {
            let reason = self.header(header::REASON).unwrap_or("no reason given").to_owned();
            return Err(LinkError::Refused { status: self.status, reason });
        }
        let incarnation = self.header(header::FROM_INCARNATION).and_then(|text| text.parse().ok());
        let nonce = self.header(header::NONCE).and_then(hex::decode);
        let version = self.header(header::VERSION).and_then(|text| text.parse().ok());
        match (version.filter(|version| offered.contains(*version)), incarnation, nonce) {
            (Some(version), Some(incarnation), Some(nonce)) => Ok(Reply { version, incarnation, nonce }),
            _ => Err(LinkError::Protocol("a header of the answer is missing or malformed")),
        }
    }
}
