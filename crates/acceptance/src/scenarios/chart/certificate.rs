//! Self-signed certificates, and TLS with them.

use crate::programs::output;
use harness::Result;
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, RootCertStore, ServerConfig};
use std::path::PathBuf;
use std::process::Command;
use std::sync::Arc;

/// The files of a TLS Secret: `tls.crt`, `tls.key` and `ca.crt`.
pub(super) struct Certificate(tempfile::TempDir);

impl Certificate {
    /// One for `DNS:NAME` or `IP:ADDRESS`.
    pub(super) fn new(name: &str) -> Result<Certificate> {
        let files = Certificate(tempfile::tempdir()?);
        let words = format!(
            "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=test -keyout tls.key \
             -out tls.crt -addext basicConstraints=CA:FALSE -addext subjectAltName={name}"
        );
        output(Command::new("openssl").current_dir(&files.0).args(words.split(' ')), "")?;
        std::fs::copy(files.path("tls.crt"), files.path("ca.crt"))?;
        Ok(files)
    }

    pub(super) fn path(&self, file: &str) -> PathBuf {
        self.0.path().join(file)
    }

    pub(super) fn server(&self) -> Result<Arc<ServerConfig>> {
        let config = ServerConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
        let (certificate, key) = self.pair()?;
        Ok(Arc::new(config.with_no_client_auth().with_single_cert(vec![certificate], key)?))
    }

    /// A client that trusts it and presents it.
    pub(super) fn client(&self) -> Result<Arc<ClientConfig>> {
        let config = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
        let (certificate, key) = self.pair()?;
        let mut roots = RootCertStore::empty();
        roots.add(certificate.clone())?;
        Ok(Arc::new(config.with_root_certificates(roots).with_client_auth_cert(vec![certificate], key)?))
    }

    fn pair(&self) -> Result<(CertificateDer<'static>, PrivateKeyDer<'static>)> {
        Ok((
            CertificateDer::from_pem_file(self.path("tls.crt"))?,
            PrivateKeyDer::from_pem_file(self.path("tls.key"))?,
        ))
    }
}

#[expect(deprecated, reason = "the provider that the server has")]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}
