//! A blocking keep-alive HTTP/1.1 client for the cache API.

use crate::Result;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_encode};
use serde_json::Value;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use ureq::Agent;
use ureq::http::Request;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const BODY_MAX: u64 = 512 * 1024 * 1024;

/// RFC 3986 unreserved characters stay; every other byte of a key is escaped.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// A response: its status and its whole body.
pub struct HttpReply {
    /// The status code.
    pub status: u16,
    /// The body, unchunked.
    pub body: Vec<u8>,
}

impl HttpReply {
    /// The body as JSON.
    pub fn json(&self) -> Result<Value> {
        serde_json::from_slice(&self.body)
            .map_err(|error| format!("{error} in {:?}", String::from_utf8_lossy(&self.body)).into())
    }
}

/// A client of one node; connects when first used and again after an error.
pub struct HttpClient {
    address: SocketAddr,
    agent: Agent,
    password: Option<String>,
}

impl HttpClient {
    /// A client that is not connected yet.
    pub fn new(address: SocketAddr, timeout: Duration) -> HttpClient {
        let config = Agent::config_builder().http_status_as_error(false).max_redirects(0).proxy(None);
        let config = config.timeout_connect(Some(CONNECT_TIMEOUT)).timeout_send_body(Some(timeout));
        let config = config.timeout_recv_response(Some(timeout)).timeout_recv_body(Some(timeout));
        HttpClient { address, agent: config.build().into(), password: None }
    }

    /// Authenticates as the default user.
    pub fn with_password(self, password: &str) -> HttpClient {
        HttpClient { password: Some(password.to_owned()), ..self }
    }

    /// Sends one request and reads the whole response. Never retried here.
    /// Fails with the errors of the socket and of the protocol. The next request connects anew.
    pub fn request(&mut self, method: &str, path: &str, body: &[u8]) -> io::Result<HttpReply> {
        let mut request = Request::builder().method(method).uri(format!("http://{}{path}", self.address));
        if let Some(password) = &self.password {
            request = request.header("Authorization", format!("Bearer {password}"));
        }
        let response = match body {
            [] => self.agent.run(request.body(()).map_err(io::Error::other)?),
            _ => self.agent.run(
                request.header("Content-Type", "application/json").body(body).map_err(io::Error::other)?,
            ),
        };
        let mut response = response.map_err(ureq::Error::into_io)?;
        let body =
            response.body_mut().with_config().limit(BODY_MAX).read_to_vec().map_err(ureq::Error::into_io)?;
        Ok(HttpReply { status: response.status().as_u16(), body })
    }
}

/// The path of a key in the cache API, every odd byte percent-encoded.
pub fn key_path(key: &[u8]) -> String {
    format!("/api/cache/{}", escape(key))
}

/// Percent-encodes a part of a URL.
pub fn escape(bytes: &[u8]) -> String {
    percent_encode(bytes, ESCAPED).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_escaped_byte_by_byte() {
        assert_eq!(key_path(b"a b/\xff%.~"), "/api/cache/a%20b%2F%FF%25.~");
    }
}
