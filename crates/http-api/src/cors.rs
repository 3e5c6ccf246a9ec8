//! Pages of other origins: CORS for those in `http-cors-origins`, CSRF protection from the rest.
//!
//! `Access-Control-Allow-Credentials` is never sent. A page must name its own credentials, and cannot read
//! with those that the browser remembers from the console.

use super::failure::Failure;
use super::respond::{self, Body};
use hyper::header::{
    ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS, ACCESS_CONTROL_ALLOW_ORIGIN,
    ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ACCESS_CONTROL_REQUEST_HEADERS,
    ACCESS_CONTROL_REQUEST_METHOD, HeaderMap, HeaderValue, ORIGIN, VARY,
};
use hyper::{Method, Response, StatusCode};

/// The response headers that a page may read, besides those that it always can.
const EXPOSED: &str = "Allow, ETag, Location, Retry-After, Upstash-Sync-Token, X-Correlation-ID, X-TTL";
/// Seconds for which a browser may keep the answer to a preflight.
const PREFLIGHT_SECONDS: u32 = 600;

/// The origins whose pages may use the API.
pub(crate) struct Origins(pub(crate) Vec<String>);

impl Origins {
    /// The origin of a request, if it is listed.
    #[inline]
    pub(crate) fn listed<'a>(&self, headers: &'a HeaderMap) -> Option<&'a HeaderValue> {
        if self.0.is_empty() {
            return None;
        }
        headers.get(ORIGIN).filter(|origin| self.0.iter().any(|listed| listed == *origin))
    }

    /// Lets the page of a [listed](Origins::listed) origin read a response.
    #[inline]
    pub(crate) fn share(&self, listed: Option<HeaderValue>, response: &mut HeaderMap) {
        // Also without an origin, or a cache would give this response to a request that has one.
        if !self.0.is_empty() {
            response.append(VARY, HeaderValue::from_static("Origin"));
        }
        if let Some(origin) = listed {
            response.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
            response.insert(ACCESS_CONTROL_EXPOSE_HEADERS, HeaderValue::from_static(EXPOSED));
        }
    }

    /// Whether CORS is on, and a browser asks what it may send.
    pub(crate) fn is_preflight(&self, method: &Method, headers: &HeaderMap) -> bool {
        method == Method::OPTIONS && !self.0.is_empty() && headers.contains_key(ACCESS_CONTROL_REQUEST_METHOD)
    }

    /// Answers a preflight for a path with the methods `allow`.
    pub(crate) fn preflight(
        &self,
        request: &HeaderMap,
        allow: HeaderValue,
    ) -> Result<Response<Body>, Failure> {
        if self.listed(request).is_none() {
            return Err(Failure::new(StatusCode::FORBIDDEN, "the origin is not in http-cors-origins"));
        }
        let mut response = respond::empty(StatusCode::NO_CONTENT);
        let headers = response.headers_mut();
        headers.insert(ACCESS_CONTROL_ALLOW_METHODS, allow);
        // Any that it asks for: SDKs add headers of their own.
        for asked in request.get_all(ACCESS_CONTROL_REQUEST_HEADERS) {
            headers.append(ACCESS_CONTROL_ALLOW_HEADERS, asked.clone());
        }
        headers.insert(ACCESS_CONTROL_MAX_AGE, PREFLIGHT_SECONDS.into());
        headers.insert(VARY, HeaderValue::from_static("Access-Control-Request-Headers"));
        Ok(response)
    }

    /// CSRF protection. A foreign page can make a browser send requests here; it cannot read the responses,
    /// but a write needs none. Browsers report the source (W3C Fetch Metadata), though without TLS only as
    /// the page's origin; other clients report nothing.
    pub(crate) fn refuse_foreign_pages(&self, headers: &HeaderMap) -> Result<(), Failure> {
        let header = |name: &str| headers.get(name).map(HeaderValue::as_bytes);
        let is_own = match header("sec-fetch-site") {
            Some(site) => matches!(site, b"same-origin" | b"none"),
            None => header("origin").is_none_or(|origin| {
                let host = origin.strip_prefix(b"http://").or(origin.strip_prefix(b"https://"));
                host.is_some() && host == header("host")
            }),
        };
        if is_own || self.listed(headers).is_some() {
            return Ok(());
        }
        Err(Failure::new(StatusCode::FORBIDDEN, "cross-origin requests may not change anything"))
    }
}
