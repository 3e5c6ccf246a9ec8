//! A connection's transport: plain TCP, or TLS as with `redis-cli --tls`.

use anyhow::{Context, Result, bail};
use net::tls::{authorities, certificates, private_key, provider};
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::path::PathBuf;
use std::sync::Arc;

/// The trusted CAs and the client certificate for TLS.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Trust {
    /// A file of CA certificates; the system's if `None`.
    pub(crate) authorities: Option<PathBuf>,
    /// Files with a certificate and its key, for servers that ask for one.
    pub(crate) identity: Option<(PathBuf, PathBuf)>,
}

impl Trust {
    /// The text of a `TlsError` includes its cause, so it is passed on as a message, without a source.
    fn config(&self) -> Result<ClientConfig> {
        let roots = match &self.authorities {
            Some(path) => authorities("--cacert", path).map_err(anyhow::Error::msg)?,
            None => authorities_of_the_system()?,
        };
        let config = ClientConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()?
            .with_root_certificates(roots);
        match &self.identity {
            None => Ok(config.with_no_client_auth()),
            Some((certificate, key)) => {
                let chain = certificates("--cert", certificate).map_err(anyhow::Error::msg)?;
                let key = private_key("--key", key).map_err(anyhow::Error::msg)?;
                config.with_client_auth_cert(chain, key).context("--cert and --key cannot be used together")
            }
        }
    }
}

fn authorities_of_the_system() -> Result<RootCertStore> {
    let found = rustls_native_certs::load_native_certs();
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(found.certs);
    if roots.is_empty() {
        bail!("this system has no CA certificates installed: pass a file with --cacert");
    }
    Ok(roots)
}

/// A connection.
pub(crate) enum Stream {
    Plain(TcpStream),
    Tls(Box<StreamOwned<ClientConnection, TcpStream>>),
}

impl Stream {
    /// TLS over a connection to this host. The handshake comes with the first bytes.
    pub(crate) fn over_tls(stream: TcpStream, host: &str, trust: &Trust) -> Result<Stream> {
        let host = host.trim_start_matches('[').trim_end_matches(']').to_owned();
        let name = ServerName::try_from(host)?;
        let session = ClientConnection::new(Arc::new(trust.config()?), name)?;
        Ok(Stream::Tls(Box::new(StreamOwned::new(session, stream))))
    }

    /// The underlying socket.
    pub(crate) fn socket(&self) -> &TcpStream {
        match self {
            Stream::Plain(stream) => stream,
            Stream::Tls(stream) => stream.get_ref(),
        }
    }
}

impl Read for Stream {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        match self {
            Stream::Plain(stream) => stream.read(out),
            Stream::Tls(stream) => stream.read(out),
        }
    }
}

impl Write for Stream {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Stream::Plain(stream) => stream.write(bytes),
            Stream::Tls(stream) => stream.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        match self {
            Stream::Plain(stream) => stream.flush(),
            Stream::Tls(stream) => stream.flush(),
        }
    }
}
