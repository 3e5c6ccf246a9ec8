//! TLS in front of the RESP and the HTTP port.
//!
//! Handshakes run as tasks on the HTTP threads: a signature takes as long as a hundred commands. Afterwards
//! an I/O thread does its clients' encryption itself ([`Session`]), and hyper gets an encrypting stream.

mod certificates;
mod session;
mod trust;

use certificates::Certificates;
pub use certificates::{TlsError, authorities, certificates, check, private_key, provider};
use config::{Config, Directives};
use process::logging::RateLimit;
pub use session::Session;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use stdx::{Clock, Wall};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;
pub use trust::{Trust, TrustError};

/// Timeout of the TLS handshake.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// How long accepting rests after it failed, as it does when the process is out of file descriptors.
pub(crate) const ACCEPT_REST: Duration = Duration::from_millis(100);

/// State shared by the TLS ports.
pub struct Tls {
    certificates: Certificates,
    clock: Clock,
    directives: Arc<Directives>,
    /// Handshakes in progress.
    handshakes: AtomicU64,
    old_certificates: parking_lot::Mutex<RateLimit>,
}

impl Tls {
    /// Reads the certificates, if there is a port that needs them; the error names the file that is wrong.
    pub fn load(config: &Config, clock: &Clock) -> Result<Option<Arc<Tls>>, TlsError> {
        let Some(files) = config.tls.clone() else { return Ok(None) };
        Ok(Some(Arc::new(Tls {
            certificates: Certificates::load(files)?,
            clock: clock.clone(),
            directives: Arc::clone(&config.directives),
            handshakes: AtomicU64::new(0),
            old_certificates: parking_lot::Mutex::default(),
        })))
    }

    /// How many connections are not handed over yet.
    pub fn handshakes(&self) -> u64 {
        self.handshakes.load(Ordering::Relaxed)
    }

    /// From when and until when the certificate in use is valid; of a chain, the one that ends first.
    pub fn validity(&self) -> Option<(Wall, Wall)> {
        self.certificates.validity()
    }

    /// Reads the certificates again whenever they change, for as long as it is polled.
    pub async fn watch(self: Arc<Tls>) {
        self.certificates.watch().await;
    }

    /// Reads the certificates again now. After an error the old ones stay.
    pub fn reload(&self) -> Result<(), TlsError> {
        self.certificates.reload()
    }

    /// Accepts until `stop` is true or its sender is dropped; `hand_over` gets each established connection.
    pub async fn serve(
        self: Arc<Tls>,
        listener: std::net::TcpListener,
        hand_over: impl Fn(TlsStream<TcpStream>) -> io::Result<()> + Send + Sync + 'static,
        mut stop: watch::Receiver<bool>,
    ) -> io::Result<()> {
        listener.set_nonblocking(true)?;
        let listener = TcpListener::from_std(listener)?;
        let hand_over = Arc::new(hand_over);
        let mut complaints = RateLimit::default();
        loop {
            let accepted = tokio::select! {
                biased;
                // An error means that the sender was dropped; treat that as a stop, as none could follow.
                () = async { drop(stop.wait_for(|stopped| *stopped).await) } => return Ok(()),
                accepted = listener.accept() => accepted,
            };
            match accepted {
                // Up to `maxclients` handshakes; a client beyond that limit gets its error afterwards.
                Ok((stream, _)) if self.handshakes() <= self.directives.maxclients() => {
                    let handshakes = Shaking::one_more(&self);
                    let hand_over = Arc::clone(&hand_over);
                    tokio::spawn(async move {
                        let shaken = handshakes.0.shake(stream).await;
                        if let Err(error) = shaken.and_then(|stream| hand_over(stream)) {
                            tracing::debug!(%error, "TLS handshake or hand-over failed");
                        }
                    });
                }
                Ok(_) => {
                    if complaints.allows(self.clock.mono()) {
                        tracing::warn!("there are too many TLS connections for another one");
                    }
                }
                Err(error) => {
                    if complaints.allows(self.clock.mono()) {
                        tracing::warn!(%error, "cannot accept a TLS connection");
                    }
                    sleep(ACCEPT_REST).await;
                }
            }
        }
    }

    async fn shake(&self, stream: TcpStream) -> io::Result<TlsStream<TcpStream>> {
        stream.set_nodelay(true)?;
        let acceptor = TlsAcceptor::from(self.certificates.current());
        timeout(HANDSHAKE_MAX, acceptor.accept(stream)).await?.inspect_err(|error| {
            let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
            if cause.is_some_and(certificates::is_version_1)
                && self.old_certificates.lock().allows(self.clock.mono())
            {
                tracing::warn!("a client was refused: {}", certificates::VERSION_1);
            }
        })
    }
}

/// Counts one handshake in progress until it is dropped.
struct Shaking(Arc<Tls>);

impl Shaking {
    fn one_more(tls: &Arc<Tls>) -> Shaking {
        tls.handshakes.fetch_add(1, Ordering::Relaxed);
        Shaking(Arc::clone(tls))
    }
}

impl Drop for Shaking {
    fn drop(&mut self) {
        self.0.handshakes.fetch_sub(1, Ordering::Relaxed);
    }
}
