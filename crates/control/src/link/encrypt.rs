//! The end of a link's handshake, and TLS 1.3 for links that are encrypted.
//!
//! TLS only encrypts here: the dialer presents a raw public key (RFC 7250) generated at process start, and
//! the acceptor takes any. The MACs exchanged inside authenticate both ends. They cover the session's key
//! material (`tls-exporter`, RFC 9266), which differs in every session, so a man in the middle, who has one
//! session with each end, cannot replay a MAC from one in the other.
//!
//! The acceptor acts as the TLS client. So it speaks first, as on a plain link, and nothing of the session
//! can have been read by the HTTP server together with the request.

use rustls::client::Resumption;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::crypto::{CryptoProvider, verify_tls13_signature_with_raw_key};
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer, ServerName, SubjectPublicKeyInfoDer, UnixTime};
use rustls::server::AlwaysResolvesServerRawPublicKeys;
use rustls::sign::CertifiedKey;
use rustls::version::TLS13;
use rustls::{
    ClientConfig, ConnectionCommon, DigitallySignedStruct, Error, PeerIncompatible, ServerConfig,
    SignatureScheme,
};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use stdx::random::entropy;
use tokio::io::{AsyncRead, AsyncWrite, BufReader};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream};

use super::{Agreement, Binding, LinkError, Side, tune};
use net::io::Connection;
use net::tls::{Session, provider};

/// What an Ed25519 key begins with in PKCS #8; its 32 random bytes follow (RFC 8410, section 7).
const ED25519_HEAD: [u8; 16] = *b"\x30\x2e\x02\x01\x00\x30\x05\x06\x03\x2b\x65\x70\x04\x22\x04\x20";
const ED25519_KEY_BYTES: usize = 32;
/// The label of the exporter that identifies a session (RFC 9266, section 4.2).
const BINDING_LABEL: &[u8] = b"EXPORTER-Channel-Binding";

/// Bytes read at once.
const BUFFER_BYTES: usize = 8 * 1024;

/// A connection during the link handshake.
pub(super) type Wire = BufReader<TcpStream>;

/// Makes a connection ready for the handshake, on the runtime that calls.
pub(super) fn wire(stream: TcpStream) -> io::Result<Wire> {
    tune(&stream)?;
    let stream = TcpStream::from_std(stream.into_std()?)?;
    Ok(BufReader::with_capacity(BUFFER_BYTES, stream))
}

/// A connection after the link handshake.
#[derive(Debug)]
pub(in super::super) enum Carrier {
    /// Unencrypted.
    Plain(Wire),
    /// In a TLS session.
    Encrypted(Box<TlsStream<Wire>>),
}

/// What control links are used as.
pub(in super::super) trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Duplex for S {}

impl Carrier {
    /// Converts it into a stream for control frames.
    pub(in super::super) fn into_stream(self) -> Box<dyn Duplex> {
        match self {
            Carrier::Plain(wire) => Box::new(wire),
            Carrier::Encrypted(stream) => stream,
        }
    }

    /// Converts it into a connection for an I/O thread.
    pub(in super::super) fn into_connection(self) -> io::Result<Connection> {
        let (wire, session) = match self {
            Carrier::Plain(wire) => (wire, None),
            Carrier::Encrypted(stream) => {
                let (wire, session) = match *stream {
                    TlsStream::Client(stream) => {
                        let (wire, session) = stream.into_inner();
                        (wire, Session::new(session))
                    }
                    TlsStream::Server(stream) => {
                        let (wire, session) = stream.into_inner();
                        (wire, Session::new(session))
                    }
                };
                (wire, Some(Box::new(session)))
            }
        };
        let early = wire.buffer().to_vec();
        Ok(Connection { stream: wire.into_inner().into_std()?, session, early })
    }
}

/// How this process encrypts links.
pub(in super::super) struct Encryption {
    /// Whether links without it are refused.
    pub(super) is_required: bool,
    connector: TlsConnector,
    acceptor: TlsAcceptor,
}

impl Encryption {
    /// Creates the TLS configuration with a new key.
    pub(in super::super) fn new(is_required: bool) -> Encryption {
        let provider = provider();
        let versions = "the provider has TLS 1.3";
        let mut client = ClientConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&TLS13])
            .expect(versions)
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(AnyKey(Arc::clone(&provider))))
            .with_no_client_auth();
        client.resumption = Resumption::disabled();
        let mut server = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&TLS13])
            .expect(versions)
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(AlwaysResolvesServerRawPublicKeys::new(new_key(&provider))));
        server.send_tls13_tickets = 0;
        let connector = TlsConnector::from(Arc::new(client));
        let acceptor = TlsAcceptor::from(Arc::new(server));
        Encryption { is_required, connector, acceptor }
    }

    /// Does what is left of the handshake once the 101 is sent.
    pub(super) async fn conclude(
        &self,
        agreement: &Agreement,
        side: Side,
        mut wire: Wire,
    ) -> Result<Carrier, LinkError> {
        if !agreement.offer.is_encrypted {
            agreement.prove(side, &mut wire, &Binding::default()).await?;
            return Ok(Carrier::Plain(wire));
        }
        let (binding, mut session) = match side {
            Side::Acceptor => {
                let session = self.connector.connect(placeholder_name(), wire).await?;
                (binding(session.get_ref().1)?, TlsStream::from(session))
            }
            Side::Dialer => {
                let session = self.acceptor.accept(wire).await?;
                (binding(session.get_ref().1)?, TlsStream::from(session))
            }
        };
        agreement.prove(side, &mut session, &binding).await?;
        Ok(Carrier::Encrypted(Box::new(session)))
    }

    /// Acts as a man in the middle: one session with the dialer, and one with the acceptor.
    #[cfg(test)]
    pub(super) async fn sit_between(
        &self,
        near: TcpStream,
        far: TcpStream,
    ) -> (TlsStream<TcpStream>, TlsStream<TcpStream>) {
        let near = self
            .connector
            .connect(placeholder_name(), near)
            .await
            .expect("the dialer accepts any certificate");
        let far = self.acceptor.accept(far).await.expect("so does the acceptor");
        (near.into(), far.into())
    }
}

fn new_key(provider: &CryptoProvider) -> Arc<CertifiedKey> {
    let mut private = [0; ED25519_HEAD.len() + ED25519_KEY_BYTES];
    let (head, random) = private.split_at_mut(ED25519_HEAD.len());
    head.copy_from_slice(&ED25519_HEAD);
    entropy(random);
    let private = PrivatePkcs8KeyDer::from(private.to_vec());
    let key = provider.key_provider.load_private_key(private.into()).expect("any 32 bytes are a key");
    let public = key.public_key().expect("it follows from the private one").to_vec();
    Arc::new(CertifiedKey::new(vec![CertificateDer::from(public)], key))
}

/// TLS requires a server name; it is never checked.
fn placeholder_name() -> ServerName<'static> {
    ServerName::from(IpAddr::from(Ipv4Addr::LOCALHOST))
}

/// The channel binding: key material unique to this session.
fn binding<Side>(session: &ConnectionCommon<Side>) -> Result<Binding, LinkError> {
    let exported = session.export_keying_material(Binding::default(), BINDING_LABEL, None);
    exported.map_err(|_| LinkError::Protocol("the TLS session is not complete"))
}

/// Accepts any public key, provided that the peer holds its private key.
#[derive(Debug)]
struct AnyKey(Arc<CryptoProvider>);

impl ServerCertVerifier for AnyKey {
    fn verify_server_cert(
        &self,
        _key: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _key: &CertificateDer<'_>,
        _signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        Err(PeerIncompatible::Tls12NotOffered.into())
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        key: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let key = SubjectPublicKeyInfoDer::from(key.as_ref());
        verify_tls13_signature_with_raw_key(
            message,
            &key,
            signature,
            &self.0.signature_verification_algorithms,
        )
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }

    fn requires_raw_public_keys(&self) -> bool {
        true
    }
}
