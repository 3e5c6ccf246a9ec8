//! As much of the API server as the pre-stop hook uses. It listens on the clients' host.

use super::certificate::Certificate;
use super::manifests::{Manifests, NAMESPACE};
use harness::Result;
use harness::container::Runtime;
use parking_lot::Mutex;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::{Value, json};
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::sync::Arc;

const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const TOKEN: &str = "token.of.the.pod";

/// The one path that the pods may read, and its object.
type Readable = Mutex<Option<(String, Value)>>;

pub(super) struct ApiServer {
    address: SocketAddr,
    certificate: Certificate,
    readable: Arc<Readable>,
}

impl ApiServer {
    /// Its thread ends with the process.
    pub(super) fn start(runtime: &Runtime<'_>) -> Result<ApiServer> {
        // Sends nothing: the route to a pod gives this host's address.
        let route = UdpSocket::bind("0.0.0.0:0")?;
        route.connect((runtime.network.nodes()[0].address, 1))?;
        let listener = TcpListener::bind((route.local_addr()?.ip(), 0))?;
        let address = listener.local_addr()?;
        let certificate = Certificate::new(&format!("IP:{}", address.ip()))?;
        let server = ApiServer { address, certificate, readable: Arc::default() };
        let (config, readable) = (server.certificate.server()?, Arc::clone(&server.readable));
        std::thread::spawn(move || {
            while let Ok((socket, _)) = listener.accept() {
                if let Err(error) = answer(socket, &config, &readable) {
                    eprintln!("API server: {error}");
                }
            }
        });
        Ok(server)
    }

    pub(super) fn update(&self, manifests: &Manifests, replicas: usize) {
        let spec = if replicas == 0 { json!({}) } else { json!({"replicas": replicas}) };
        *self.readable.lock() =
            manifests.readable_scale().map(|path| (path, json!({"kind": "Scale", "spec": spec})));
    }

    /// Mounts the credentials of a pod.
    pub(super) fn mount(&self, runtime: &Runtime<'_>, ordinal: usize) -> Result<()> {
        let authority = std::fs::read_to_string(self.certificate.path("ca.crt"))?;
        [("token", TOKEN), ("namespace", NAMESPACE), ("ca.crt", &authority)]
            .iter()
            .try_for_each(|(file, content)| runtime.write(ordinal, &format!("{ACCOUNT}/{file}"), content))
    }

    /// The variables that every container gets.
    pub(super) fn environment(&self) -> [(String, String); 2] {
        [("HOST", self.address.ip().to_string()), ("PORT", self.address.port().to_string())]
            .map(|(name, value)| (format!("KUBERNETES_SERVICE_{name}"), value))
    }
}

fn answer(socket: TcpStream, config: &Arc<ServerConfig>, readable: &Readable) -> Result<()> {
    let mut stream = BufReader::new(StreamOwned::new(ServerConnection::new(Arc::clone(config))?, socket));
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head)? > 0 {}
    let has_token = head.contains(&format!(": Bearer {TOKEN}\r\n"));
    let (status, body) = match &*readable.lock() {
        Some((path, object)) if has_token && head.starts_with(&format!("GET {path} ")) => {
            ("200 OK", object.to_string())
        }
        _ => ("403 Forbidden", json!({"message": "forbidden"}).to_string()),
    };
    let response = format!("HTTP/1.1 {status}\r\ncontent-length: {}\r\n\r\n{body}", body.len());
    Ok(stream.get_mut().write_all(response.as_bytes())?)
}
