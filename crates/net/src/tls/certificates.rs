//! Certificates and keys, reloaded when their files change: certificates live for weeks, servers longer.

use config::TlsFiles;
use parking_lot::Mutex;
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::ClientCertVerifier;
use rustls::{RootCertStore, ServerConfig};
use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use stdx::Wall;
use x509_cert::der::Decode;

/// How often the files are checked for changes.
const LOOK_PERIOD: Duration = Duration::from_secs(10);

/// What to do about a certificate without extensions, as older versions of `openssl x509 -req` make them.
pub(super) const VERSION_1: &str = "the certificate is X.509 v1, and only v3 is supported. Sign its request \
    again with an extension: echo subjectAltName=DNS:HOST > v3.ext; \
    openssl x509 -req -in NAME.csr -CA ca.crt -CAkey ca.key -days 365 -extfile v3.ext -out NAME.crt";

/// Why certificates or keys cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file is unreadable or invalid: the directive or flag that names it, its path, and the cause.
    #[error("{0} {path}: {2}", path = .1.display())]
    File(&'static str, PathBuf, #[source] Box<dyn Error + Send + Sync>),
    /// The key does not fit the certificate.
    #[error("tls-cert-file and tls-key-file cannot be used together: {0}")]
    Mismatch(#[source] rustls::Error),
    /// The crypto provider lacks a protocol version.
    #[error(transparent)]
    Provider(#[from] rustls::Error),
}

fn invalid(what: &'static str, path: &Path, cause: impl Into<Box<dyn Error + Send + Sync>>) -> TlsError {
    TlsError::File(what, path.to_owned(), cause.into())
}

/// What new connections are made with.
pub(crate) struct Certificates {
    files: TlsFiles,
    current: Mutex<Current>,
    /// The files that `current` was made from. Locked for a whole reload, which handshakes do not wait for.
    loaded: Mutex<Contents>,
}

/// What has been made of the files.
struct Current {
    config: Arc<ServerConfig>,
    validity: Option<(Wall, Wall)>,
}

/// The bytes of each file; `None` for one that cannot be read. Times and lengths would miss a change of
/// permissions, and a copy that keeps the time.
type Contents = Vec<Option<Vec<u8>>>;

impl Certificates {
    /// Reads the files; the error names the one that is wrong.
    pub(crate) fn load(files: TlsFiles) -> Result<Certificates, TlsError> {
        let loaded = Mutex::new(contents(&files));
        let current = Mutex::new(read(&files)?);
        Ok(Certificates { files, current, loaded })
    }

    pub(crate) fn current(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.current.lock().config)
    }

    pub(crate) fn validity(&self) -> Option<(Wall, Wall)> {
        self.current.lock().validity
    }

    /// Loads the files unless they are those in use. After an error the old ones stay, and the next call
    /// tries again.
    pub(crate) fn reload(&self) -> Result<(), TlsError> {
        let mut loaded = self.loaded.lock();
        // Taken first, so that a file that changes during `read` counts as changed at the next call.
        let found = contents(&self.files);
        if found != *loaded {
            let current = read(&self.files)?;
            *self.current.lock() = current;
            *loaded = found;
            tracing::info!("new TLS connections get the changed certificates");
        }
        Ok(())
    }

    /// Reloads the files whenever one changes, while it is polled.
    pub(crate) async fn watch(&self) {
        let mut reported = None;
        loop {
            tokio::time::sleep(LOOK_PERIOD).await;
            let failure = self.reload().err().map(|error| error.to_string());
            if let Some(error) = failure.as_ref().filter(|_| failure != reported) {
                tracing::warn!("the changed certificates cannot be used: {error}");
            }
            reported = failure;
        }
    }
}

fn contents(files: &TlsFiles) -> Contents {
    let paths = [Some(&files.certificates), Some(&files.key), files.authorities.as_ref()];
    paths.into_iter().flatten().map(|path| std::fs::read(path).ok()).collect()
}

fn read(files: &TlsFiles) -> Result<Current, TlsError> {
    let certificates = certificates("tls-cert-file", &files.certificates)?;
    let validity = certificates.iter().filter_map(validity).min_by_key(|(_, until)| *until);
    let key = private_key("tls-key-file", &files.key)?;
    let verifier = files.authorities.as_ref().map(|path| verifier(path, files.admits_anyone)).transpose()?;
    let config = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
    let config = match verifier {
        Some(verifier) => config.with_client_cert_verifier(verifier),
        None => config.with_no_client_auth(),
    };
    let config = config.with_single_cert(certificates, key).map_err(|error| match is_version_1(&error) {
        true => invalid("tls-cert-file", &files.certificates, VERSION_1),
        false => TlsError::Mismatch(error),
    })?;
    Ok(Current { config: Arc::new(config), validity })
}

/// `None` for one that breaks RFC 5280. Whether that can be used is for rustls and the clients to judge.
fn validity(certificate: &CertificateDer<'_>) -> Option<(Wall, Wall)> {
    let certificate = x509_cert::Certificate::from_der(certificate).ok()?;
    let validity = certificate.tbs_certificate().validity();
    let [from, until] =
        [validity.not_before, validity.not_after].map(|it| Wall(it.to_unix_duration().as_secs() * 1_000));
    Some((from, until))
}

/// rustls passes this error of webpki on without a variant of its own.
pub(super) fn is_version_1(error: &rustls::Error) -> bool {
    error.to_string().contains("UnsupportedCertVersion")
}

/// Why a server could not use `files`: an error for each one that is wrong.
pub fn check(files: &TlsFiles) -> Vec<TlsError> {
    let mut errors = Vec::from_iter(certificates("tls-cert-file", &files.certificates).err());
    errors.extend(private_key("tls-key-file", &files.key).err());
    errors.extend(files.authorities.as_ref().and_then(|path| verifier(path, files.admits_anyone).err()));
    if errors.is_empty() {
        errors.extend(read(files).err());
    }
    errors
}

/// The key in a file that `what` names.
pub fn private_key(what: &'static str, path: &Path) -> Result<PrivateKeyDer<'static>, TlsError> {
    PrivateKeyDer::from_pem_file(path).map_err(|error| invalid(what, path, error))
}

/// The certificates in a file that `what` names, at least one.
pub fn certificates(what: &'static str, path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let certificates = CertificateDer::pem_file_iter(path)
        .and_then(|certificates| certificates.collect::<Result<Vec<_>, _>>())
        .map_err(|error| invalid(what, path, error))?;
    if certificates.is_empty() {
        Err(invalid(what, path, "it holds no certificate"))
    } else {
        Ok(certificates)
    }
}

/// The authorities in a file that `what` names.
pub fn authorities(what: &'static str, path: &Path) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in certificates(what, path)? {
        roots.add(certificate).map_err(|error| invalid(what, path, error))?;
    }
    Ok(roots)
}

fn verifier(path: &Path, admits_anyone: bool) -> Result<Arc<dyn ClientCertVerifier>, TlsError> {
    let roots = authorities("tls-ca-cert-file", path)?;
    let builder = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider());
    let builder = if admits_anyone { builder.allow_unauthenticated() } else { builder };
    builder.build().map_err(|error| invalid("tls-ca-cert-file", path, error))
}

/// The crypto provider for all TLS in this process.
#[expect(
    deprecated,
    reason = "what is to take its place has algorithms against quantum computers, and needs cmake to build"
)]
pub fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}
