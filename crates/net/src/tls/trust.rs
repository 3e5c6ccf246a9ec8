//! The client's side of TLS, for the command line: whom it trusts, and its own certificate.
//!
//! `openssl req -x509` makes a certificate that is marked as a CA and may have only a common name. curl accepts
//! that from a server, and webpki does not. Here it is accepted if that very certificate is in `--cacert`.

use super::certificates::{TlsError, authorities, certificates, private_key, provider};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{VerifierBuilderError, WebPkiServerVerifier, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, ClientConfig, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use std::path::PathBuf;
use std::sync::Arc;

/// The object identifier 2.5.4.3 in DER (RFC 5280, appendix A.1).
const COMMON_NAME: &[u8] = &[0x06, 0x03, 0x55, 0x04, 0x03];

/// The trusted CAs and the client certificate for TLS.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Trust {
    /// A file of CA certificates; the system's if `None`.
    pub authorities: Option<PathBuf>,
    /// Files with a certificate and its key, for servers that ask for one.
    pub identity: Option<(PathBuf, PathBuf)>,
}

/// Why a client cannot use TLS.
#[derive(Debug, thiserror::Error)]
pub enum TrustError {
    /// A file is unusable.
    #[error(transparent)]
    Files(#[from] TlsError),
    /// There is no CA to trust.
    #[error("this system has no CA certificates installed: pass a file with --cacert")]
    NoAuthorities(#[from] VerifierBuilderError),
    /// The key does not fit the certificate.
    #[error("--cert and --key cannot be used together: {0}")]
    Mismatch(Error),
}

impl Trust {
    /// Reads the files.
    pub fn config(&self) -> Result<Arc<ClientConfig>, TrustError> {
        let verifier = match &self.authorities {
            Some(path) => Verifier::new(authorities("--cacert", path)?, certificates("--cacert", path)?)?,
            None => Verifier::new(roots_of(rustls_native_certs::load_native_certs().certs), Vec::new())?,
        };
        let config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .map_err(TlsError::Provider)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(verifier));
        Ok(Arc::new(match &self.identity {
            None => config.with_no_client_auth(),
            Some((certificate, key)) => config
                .with_client_auth_cert(certificates("--cert", certificate)?, private_key("--key", key)?)
                .map_err(TrustError::Mismatch)?,
        }))
    }
}

#[derive(Debug)]
struct Verifier {
    webpki: Arc<WebPkiServerVerifier>,
    /// The certificates of `--cacert`.
    pinned: Vec<CertificateDer<'static>>,
}

impl Verifier {
    fn new(roots: RootCertStore, pinned: Vec<CertificateDer<'static>>) -> Result<Verifier, TrustError> {
        let webpki = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), provider()).build()?;
        Ok(Verifier { webpki, pinned })
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let is_pinned = self.pinned.iter().any(|pinned| pinned == certificate);
        let verdict = match self.webpki.verify_server_cert(certificate, intermediates, name, ocsp, now) {
            // rustls has no variant for this. webpki has checked the dates by then, which a test pins.
            Err(Error::InvalidCertificate(CertificateError::Other(cause)))
                if format!("{cause:?}").contains("CaUsedAsEndEntity") =>
            {
                if !is_pinned {
                    return Err(CertificateError::UnknownIssuer.into());
                }
                verify_server_name(&ParsedCertificate::try_from(certificate)?, name)
            }
            verdict => verdict.map(|_| ()),
        };
        match verdict {
            // The common name counts only without alternative names (RFC 6125, 6.4.4).
            Err(Error::InvalidCertificate(CertificateError::NotValidForNameContext {
                presented, ..
            })) if is_pinned && presented.is_empty() && has_common_name(certificate, &name.to_str()) => {}
            verdict => verdict?,
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.webpki.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        self.webpki.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.webpki.supported_verify_schemes()
    }
}

fn roots_of(certificates: Vec<CertificateDer<'_>>) -> RootCertStore {
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(certificates);
    roots
}

/// Searching the subject is enough: the operator has chosen this certificate, not the server.
fn has_common_name(certificate: &CertificateDer<'_>, name: &str) -> bool {
    let is_it = |attribute: &[u8]| match attribute.strip_prefix(COMMON_NAME) {
        Some([_tag, len, text @ ..]) => {
            usize::from(*len) == name.len() && text.eq_ignore_ascii_case(name.as_bytes())
        }
        _ => false,
    };
    let parsed = roots_of(vec![certificate.clone()]).roots;
    parsed.iter().any(|it| it.subject.windows(COMMON_NAME.len() + 2 + name.len()).any(is_it))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustls::pki_types::pem::PemObject;
    use std::time::Duration;

    /// From `openssl req -x509 -days 365 -subj /CN=localhost`.
    const SELF_SIGNED: &str = "\
-----BEGIN CERTIFICATE-----
MIIBfjCCASOgAwIBAgIUGDgOMkTVr5gkUfqIF+NgR73EKiUwCgYIKoZIzj0EAwIw
FDESMBAGA1UEAwwJbG9jYWxob3N0MB4XDTI2MTIzMDIyMjYwOFoXDTI3MTIzMDIy
MjYwOFowFDESMBAGA1UEAwwJbG9jYWxob3N0MFkwEwYHKoZIzj0CAQYIKoZIzj0D
AQcDQgAENGoymFnfhHciCwCkAPTCr8JaFWB7Rwg/rB7lo84gtfJMTKuc+q5/9Sjy
q6vanWnchyoJOXT2MZ51NF+C3IM3PqNTMFEwHQYDVR0OBBYEFLWTu42Wdh3UmntQ
bnoBuuB67cSuMB8GA1UdIwQYMBaAFLWTu42Wdh3UmntQbnoBuuB67cSuMA8GA1Ud
EwEB/wQFMAMBAf8wCgYIKoZIzj0EAwIDSQAwRgIhAPLGG8bq1IEQW+KZEi4n08De
RFsw+vOOJxgkMRjoV3cuAiEA9apiO7ZcGaLlqFAT1/bgG7OiaA9zTDN1QkdsKafg
Ag4=
-----END CERTIFICATE-----
";
    const VALID_AT: u64 = 1_810_000_000;
    const YEAR: u64 = 365 * 86_400;

    #[test]
    fn a_self_signed_certificate_must_be_given_current_and_for_the_name() {
        let certificate = CertificateDer::from_pem_slice(SELF_SIGNED.as_bytes()).expect("a certificate");
        for (is_pinned, name, seconds, expected) in [
            (true, "localhost", VALID_AT, "Ok("),
            (false, "localhost", VALID_AT, "UnknownIssuer"),
            (true, "local", VALID_AT, "NotValidForName"),
            (true, "localhost", VALID_AT + YEAR, "Expired"),
            (true, "localhost", VALID_AT - YEAR, "NotValidYet"),
        ] {
            let pinned = Vec::from_iter(is_pinned.then(|| certificate.clone()));
            let verifier = Verifier::new(roots_of(vec![certificate.clone()]), pinned).expect("it has a root");
            let name = ServerName::try_from(name).expect("a name");
            let now = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
            let verdict = format!("{:?}", verifier.verify_server_cert(&certificate, &[], &name, &[], now));
            assert!(verdict.contains(expected), "{verdict} is not {expected}");
        }
    }
}
