//! Carries the requests of `object_store` over the HTTP client that the program has anyway.
//!
//! It blocks, and one request runs at a time. It notes the secrets that it sends, since only it sees those of a role.

use super::PART_BYTES;
use config::s3::Credentials;
use http_body_util::BodyExt;
use net::tls::Trust;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use parking_lot::Mutex;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use ureq::Agent;
use ureq::http::{Method, Request, Uri};

/// For one request. The node that sends a backup waits for a minute.
const TIMEOUT: Duration = Duration::from_secs(40);
const RESPONSE_BYTES_MAX: u64 = 2 * PART_BYTES as u64;
/// The headers and query parameters that carry secrets, to S3 or to a source of keys.
const SECRET_FIELDS: [&str; 4] =
    ["authorization", "x-amz-security-token", "x-aws-ec2-metadata-token", "WebIdentityToken"];

#[derive(Clone)]
pub(super) struct Connector {
    state: Arc<Mutex<State>>,
    stop: Arc<AtomicBool>,
    /// False for STS, which is sent a pod's token. A proxy on loopback may still be reached without TLS.
    allows_http: bool,
}

#[derive(Default)]
struct State {
    /// By whether they use TLS. Each is made at its first use, since plain HTTP needs no CA certificates.
    agents: BTreeMap<bool, Agent>,
    /// The latest value of each kind of secret.
    secrets: BTreeMap<&'static str, String>,
    /// The hosts that have answered. Any other that cannot be reached is more likely misspelt than restarting.
    reached: BTreeSet<String>,
}

/// The body of S3's errors. Its other elements echo the request.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ErrorBody {
    code: String,
    message: String,
}

impl Connector {
    pub(super) fn new(credentials: &Credentials) -> Connector {
        let mut state = State::default();
        if let Credentials::Keys(keys) = credentials {
            state.secrets.insert("secret key", keys.secret.expose().to_owned());
        }
        Connector { state: Arc::new(Mutex::new(state)), stop: Arc::default(), allows_http: true }
    }

    /// A connector that shares the state of this one, and sends nothing once `stop` is set.
    pub(super) fn until(&self, stop: Arc<AtomicBool>) -> Connector {
        Connector { stop, ..self.clone() }
    }

    /// The text as one bounded line, without any secret that was sent.
    pub(super) fn redact(&self, text: &str) -> String {
        site::redact::line(text, &self.state.lock().secrets.values().map(String::as_str).collect::<Vec<_>>())
    }

    fn note_secrets(&self, request: &HttpRequest) {
        let query = url::form_urlencoded::parse(request.uri().query().unwrap_or_default().as_bytes());
        for field in SECRET_FIELDS {
            let header = request.headers().get(field).map(|it| String::from_utf8_lossy(it.as_bytes()));
            let Some(value) = header.or_else(|| query.clone().find(|it| it.0 == field).map(|it| it.1)) else {
                continue;
            };
            // Beside the key id, a signature names the date and the region, which errors should still show.
            let (kind, secret) = match value.split_once("Credential=").and_then(|it| it.1.split_once('/')) {
                Some((key_id, _)) => ("key id", key_id),
                None => (field, value.trim()),
            };
            self.state.lock().secrets.insert(kind, secret.to_owned());
        }
    }

    fn agent_for(&self, uri: &Uri) -> io::Result<Agent> {
        let is_tls = uri.scheme_str() == Some("https");
        let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
        if self.stop.load(Ordering::Relaxed) {
            return Err(io::Error::other("interrupted"));
        }
        if !(is_tls || self.allows_http || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())) {
            return Err(io::Error::other(format!("{host} must be reached by https://")));
        }
        let mut state = self.state.lock();
        if let Some(agent) = state.agents.get(&is_tls) {
            return Ok(agent.clone());
        }
        let agent = net::admin_client::agent(TIMEOUT, is_tls.then(Trust::default).as_ref())
            .map_err(io::Error::other)?;
        state.agents.insert(is_tls, agent.clone());
        Ok(agent)
    }
}

impl std::fmt::Debug for Connector {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Connector").finish_non_exhaustive()
    }
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        let allows_http = options.get_config_value(&ClientConfigKey::AllowHttp).as_deref() == Some("true");
        Ok(HttpClient::new(Connector { allows_http, ..self.clone() }))
    }
}

#[async_trait::async_trait]
impl HttpService for Connector {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        self.note_secrets(&request);
        let agent =
            self.agent_for(request.uri()).map_err(|it| HttpError::new(HttpErrorKind::InvalidRequest, it))?;
        let host = request.uri().authority().map(ToString::to_string).unwrap_or_default();
        let failed = |error: ureq::Error| {
            let is_misspelt = !self.state.lock().reached.contains(&host) && is_unreachable(&error);
            // Every request here may be repeated, which `object_store` does for this kind. It logs the error then.
            let kind = if is_misspelt { HttpErrorKind::Unknown } else { HttpErrorKind::Request };
            HttpError::new(kind, io::Error::other(self.redact(&error.to_string())))
        };
        let (head, body) = request.into_parts();
        let body = body.collect().await?.to_bytes();
        let response = match head.method {
            Method::PUT | Method::POST => agent.run(Request::from_parts(head, &body[..])),
            _ => agent.run(Request::from_parts(head, ())),
        };
        let (head, mut body) = response.map_err(failed)?.into_parts();
        self.state.lock().reached.insert(host.clone());
        let mut body = body.with_config().limit(RESPONSE_BYTES_MAX).read_to_vec().map_err(failed)?;
        if !head.status.is_success()
            && let Ok(ErrorBody { code, message }) = quick_xml::de::from_reader(&body[..])
        {
            body = format!("{code}: {message}").into_bytes();
        }
        Ok(HttpResponse::from_parts(head, body.into()))
    }
}

/// A connection that was made and then broken shows a server in trouble. Anything else points to the address or to TLS.
fn is_unreachable(error: &ureq::Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, UnexpectedEof};
    !matches!(error, ureq::Error::Io(it) if matches!(it.kind(), BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof))
}
