//! The blocking HTTP client of the command line and the demo, for the admin and cache endpoints of a node.
//!
//! Left out: keep-alive, redirects, proxies.

mod https;

use crate::tls::{Trust, TrustError};
use base64::prelude::{BASE64_STANDARD, Engine};
use https::Https;
use std::io::{self, ErrorKind};
use std::time::Duration;
use ureq::http::Request;
use ureq::{Agent, Error, Timeout};

/// Largest body, in bytes.
const BODY_LEN_MAX: u64 = 16 << 20;
/// How long a node may take to accept a connection.
const CONNECT_TIMEOUT_MAX: Duration = Duration::from_secs(2);

/// Talks to one node.
#[derive(Clone, Debug)]
pub struct AdminClient {
    address: String,
    password: Option<String>,
    timeout: Duration,
    https: Option<Https>,
}

/// What a node answered.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The body.
    pub body: Vec<u8>,
}

/// Why there is no answer.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// Nothing accepted a connection at this address.
    #[error("cannot connect to {0}: {1}")]
    Connect(String, #[source] io::Error),
    /// The connection broke or was too slow.
    #[error("no answer over HTTP: {0}")]
    Io(#[from] io::Error),
    /// What came is not HTTP/1.1 as this client understands it.
    #[error("the answer is not HTTP/1.1 (a port for TLS needs https://): {0}")]
    Malformed(&'static str),
}

impl Response {
    /// The body as JSON; `Null` if it is none.
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body).unwrap_or(serde_json::Value::Null)
    }

    /// Whether the status is one of success.
    pub fn is_success(&self) -> bool {
        (200..300).contains(&self.status)
    }

    /// The error message to show to the user for a failed request.
    pub fn complaint(&self) -> String {
        let json = self.json();
        let text = ["message", "error"].iter().find_map(|field| json[*field].as_str()).map(str::to_string);
        let text =
            text.unwrap_or_else(|| String::from_utf8_lossy(&self.body).trim().chars().take(500).collect());
        format!("HTTP {}: {text}", self.status)
    }
}

impl AdminClient {
    /// A client of the node whose HTTP port is at `address`: `HOST:PORT`, with or without `http://`.
    pub fn new(address: &str, timeout: Duration) -> AdminClient {
        let bare = address.strip_prefix("http://").unwrap_or(address).trim_end_matches('/');
        AdminClient { address: bare.to_string(), password: None, timeout, https: None }
    }

    /// A client of the HTTPS port at `address`, with or without `https://`. The server's certificate must be for
    /// `name`, or else for the host in the address.
    pub fn over_tls(
        address: &str,
        timeout: Duration,
        trust: &Trust,
        name: Option<&str>,
    ) -> Result<AdminClient, TrustError> {
        let https = Some(Https { config: trust.config()?, name: name.map(str::to_owned) });
        Ok(AdminClient {
            https,
            ..AdminClient::new(address.strip_prefix("https://").unwrap_or(address), timeout)
        })
    }

    /// Whether it speaks HTTPS.
    pub fn is_encrypted(&self) -> bool {
        self.https.is_some()
    }

    /// The same client with another limit for an answer.
    pub fn with_timeout(&self, timeout: Duration) -> AdminClient {
        AdminClient { timeout, ..self.clone() }
    }

    /// The same client for another node.
    pub fn at(&self, address: &str) -> AdminClient {
        AdminClient { address: address.to_owned(), ..self.clone() }
    }

    /// Sends `password`, or `user:password`, with every request; an empty one is none.
    pub fn with_password(mut self, password: &str) -> AdminClient {
        self.password = Some(password.to_string()).filter(|password| !password.is_empty());
        self
    }

    /// GET `path`, which must be percent-encoded already.
    pub fn get(&self, path: &str) -> Result<Response, ClientError> {
        self.request("GET", path, None)
    }

    /// POST a JSON `body` to `path`.
    pub fn post(&self, path: &str, body: &serde_json::Value) -> Result<Response, ClientError> {
        self.request("POST", path, Some(body.to_string().as_bytes()))
    }

    /// DELETE `path`.
    pub fn delete(&self, path: &str) -> Result<Response, ClientError> {
        self.request("DELETE", path, None)
    }

    fn request(&self, method: &str, path: &str, body: Option<&[u8]>) -> Result<Response, ClientError> {
        let send = |authorization| self.send(method, path, body, authorization);
        let Some(password) = self.password.as_ref().filter(|password| !password.is_ascii()) else {
            return send(self.password.as_ref().map(|password| format!("Bearer {password}")));
        };
        // A header is ASCII. Try what a token may mean: `user:password`, then the default user's password.
        let basic = |user: &str| Some(format!("Basic {}", BASE64_STANDARD.encode([user, password].concat())));
        match password.contains(':').then(|| send(basic(""))).transpose()? {
            Some(response) if response.status != 401 => Ok(response),
            _ => send(basic("default:")),
        }
    }

    fn send(
        &self,
        method: &str,
        path: &str,
        body: Option<&[u8]>,
        authorization: Option<String>,
    ) -> Result<Response, ClientError> {
        let config = config_with(self.timeout);
        let (scheme, agent) = match &self.https {
            Some(https) => ("https", https.agent(config)),
            None => ("http", Agent::from(config)),
        };
        let mut request = Request::builder()
            .method(method)
            .uri(format!("{scheme}://{}{path}", self.address))
            .header("Accept", "application/json")
            .header("Connection", "close");
        if let Some(authorization) = authorization {
            request = request.header("Authorization", authorization);
        }
        let response = match body {
            Some(body) => {
                request.header("Content-Type", "application/json").body(body).map(|it| agent.run(it))
            }
            None => request.body(()).map(|it| agent.run(it)),
        };
        let mut response =
            response.unwrap_or_else(|error| Err(error.into())).map_err(|error| self.error_of(error))?;
        let body = response.body_mut().with_config().limit(BODY_LEN_MAX).read_to_vec();
        Ok(Response { status: response.status().as_u16(), body: body.map_err(|error| self.error_of(error))? })
    }

    fn error_of(&self, error: Error) -> ClientError {
        use ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, TimedOut, UnexpectedEof};
        match error {
            Error::Protocol(_) | Error::LargeResponseHeader(..) => {
                ClientError::Malformed("a wrong header or chunk")
            }
            Error::BodyExceedsLimit(_) => ClientError::Malformed("the body is too large"),
            Error::Io(error)
                if matches!(
                    error.kind(),
                    BrokenPipe | ConnectionAborted | ConnectionReset | UnexpectedEof
                ) =>
            {
                ClientError::Io(error)
            }
            Error::Timeout(phase) if !matches!(phase, Timeout::Connect | Timeout::Resolve) => {
                ClientError::Io(TimedOut.into())
            }
            other => ClientError::Connect(self.address.clone(), other.into_io()),
        }
    }
}

/// An agent for other servers, which speaks TLS if there is a `trust`.
pub fn agent(timeout: Duration, trust: Option<&Trust>) -> Result<Agent, TrustError> {
    Ok(match trust {
        Some(trust) => Https { config: trust.config()?, name: None }.agent(config_with(timeout)),
        None => config_with(timeout).into(),
    })
}

fn config_with(timeout: Duration) -> ureq::config::Config {
    Agent::config_builder()
        .http_status_as_error(false)
        .max_redirects(0)
        .proxy(None)
        .timeout_connect(Some(timeout.min(CONNECT_TIMEOUT_MAX)))
        .timeout_send_body(Some(timeout))
        .timeout_recv_response(Some(timeout))
        .timeout_recv_body(Some(timeout))
        .build()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io::{Read, Write};
    use std::net::TcpListener;

    /// Posts to a server that gives this answer; also gives the request that the server has read.
    fn post(answer: &'static str) -> (Result<Response, ClientError>, String) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = format!("http://{}/", listener.local_addr().expect("it is bound"));
        let server = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("the client connects");
            let (mut request, mut byte) = (Vec::new(), [0]);
            while !request.ends_with(b"}") {
                stream.read_exact(&mut byte).expect("the client writes");
                request.extend(byte);
            }
            stream.write_all(answer.as_bytes()).expect("it reads");
            String::from_utf8_lossy(&request).into_owned()
        });
        let client = AdminClient::new(&address, Duration::from_secs(5)).with_password("pä ss");
        (client.post("/x", &serde_json::json!({"a": 1})), server.join().expect("the server thread ends"))
    }

    #[test]
    fn a_request_is_answered_over_a_socket() {
        let (response, request) =
            post("HTTP/1.1 409 Conflict\r\nContent-Length: 17\r\n\r\n{\"message\":\"no!\"}");
        assert_eq!(response.expect("it answers").complaint(), "HTTP 409: no!");
        assert!(
            request.starts_with("POST /x HTTP/1.1\r\n") && request.ends_with("\r\n\r\n{\"a\":1}"),
            "{request}"
        );
        assert!(request.contains("uthorization: Basic ZGVmYXVsdDpww6Qgc3M=\r\n"), "{request}");
    }

    #[test]
    fn errors_say_how_far_a_request_came() {
        assert!(matches!(post("-ERR unknown command\r\n").0, Err(ClientError::Malformed(_))));
        assert!(matches!(post("").0, Err(ClientError::Io(_))));
        assert!(matches!(post("HTTP/1.1 200 OK\r\nContent-Length: 5\r\n\r\nok").0, Err(ClientError::Io(_))));
        let closed = TcpListener::bind("127.0.0.1:0").and_then(|it| it.local_addr()).expect("a free port");
        for address in [closed.to_string(), "no host".to_owned()] {
            let answer = AdminClient::new(&address, Duration::from_secs(5)).get("/");
            assert!(matches!(answer, Err(ClientError::Connect(..))), "{answer:?}");
        }
    }
}
