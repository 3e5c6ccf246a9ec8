//! From a request to its handler, and what every response has in common.

use super::connection::Activity;
use super::failure::Failure;
use super::respond::Body;
use super::room::Room;
use super::top_keys::By;
use super::{Server, admin, auth, body, cache, correlation, filters, metrics, stream, top_keys, upstash};
use hyper::body::Incoming;
use hyper::header::HeaderValue;
use hyper::{Method, Request, Response, StatusCode, Uri};
use std::sync::Arc;
use tracing::{debug, info};

const CACHE: &str = "/api/cache/";
const DRAIN: &str = "/api/cluster/drain/";
const FORGET: &str = "/api/cluster/forget/";
const READS: &str = "GET, HEAD";

/// Where a path leads.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Route<'a> {
    Cache(&'a str),
    Health,
    Live,
    Ready,
    Status,
    Members,
    Metrics,
    Filters,
    TopKeys(By),
    Leave,
    Drain(&'a str),
    Forget(&'a str),
    Recover,
    Page,
    Events,
    Link,
    Redis,
    Console(&'a str),
}

impl<'a> Route<'a> {
    fn of(path: &'a str) -> Option<Route<'a>> {
        if let Some(key) = path.strip_prefix(CACHE) {
            return Some(Route::Cache(key));
        }
        if let Some(file) = path.strip_prefix("/console/") {
            return Some(Route::Console(file));
        }
        Some(match path {
            "/console" => Route::Console(""),
            "/health" => Route::Health,
            "/livez" => Route::Live,
            "/readyz" => Route::Ready,
            "/metrics" => Route::Metrics,
            "/api/filter/stats" => Route::Filters,
            "/api/keys/hot" => Route::TopKeys(By::Requests),
            "/api/keys/big" => Route::TopKeys(By::Bytes),
            "/api/keys/prefixes" => Route::TopKeys(By::BytesOfPrefix),
            "/" => Route::Page,
            "/api/cluster/status" => Route::Status,
            "/api/cluster/members" => Route::Members,
            "/api/cluster/leave" => Route::Leave,
            "/api/cluster/recover" => Route::Recover,
            "/api/events/stream" => Route::Events,
            "/internal/link" => Route::Link,
            _ if upstash::serves(path) => Route::Redis,
            _ => {
                let forget = path.strip_prefix(FORGET).map(Route::Forget);
                return forget.or_else(|| path.strip_prefix(DRAIN).map(Route::Drain));
            }
        })
    }

    /// The methods it has, as `Allow` writes them.
    fn allow(self) -> &'static str {
        match self {
            Route::Cache(_) => cache::ALLOW,
            Route::Leave | Route::Forget(_) => "POST",
            Route::Drain(_) => "POST, DELETE",
            Route::Recover => "GET, POST",
            Route::Link | Route::Events => "GET",
            Route::Redis => "GET, POST, PUT",
            _ => READS,
        }
    }

    fn allows(self, method: &Method) -> bool {
        self.allow().split(", ").any(|allowed| allowed == method.as_str())
    }

    /// The command that a user must be allowed for it; those that run one are checked there.
    fn needs(self) -> Option<&'static [u8]> {
        match self {
            Route::Leave | Route::Drain(_) | Route::Forget(_) | Route::Recover => Some(b"shutdown"),
            Route::Events => Some(stream::NEEDS),
            Route::Status | Route::Members | Route::Metrics | Route::Filters | Route::Page => Some(b"info"),
            Route::Cache(_)
            | Route::TopKeys(_)
            | Route::Health
            | Route::Live
            | Route::Ready
            | Route::Redis
            | Route::Console(_)
            | Route::Link => None,
        }
    }

    /// Probes come from supervisors that know no password, and links prove the cluster's secret instead.
    fn is_exempt(self) -> bool {
        matches!(self, Route::Health | Route::Live | Route::Ready | Route::Link)
    }
}

/// Answers a request. Never fails: what goes wrong is a response too.
pub(crate) async fn handle(
    server: &Arc<Server>,
    activity: &Arc<Activity>,
    mut request: Request<Incoming>,
) -> Response<Body> {
    let busy = activity.begin();
    let correlation = server.correlations.id_of(request.headers());
    let mut response = match answer_now(server, activity, &request) {
        Ok(response) => {
            log(server, &correlation, request.method(), request.uri(), response.status());
            response
        }
        Err(room) => {
            let (method, uri) = (request.method().clone(), request.uri().clone());
            if let Some(room) = room {
                request.extensions_mut().insert(room);
            }
            let is_upstash = upstash::serves(uri.path());
            if is_upstash {
                upstash::adopt_token(&mut request);
            }
            let mut request = Some(request);
            let response = match dispatch(server, activity, &correlation, &mut request).await {
                Ok(response) => response,
                Err(mut failure) => {
                    explain(&correlation, &failure);
                    if let Some(request) = request.as_mut().filter(|_| !failure.closes) {
                        failure.closes = !body::hear_out(request).await;
                    }
                    if is_upstash {
                        upstash::failure_response(server, failure)
                    } else {
                        failure.into_response(server)
                    }
                }
            };
            log(server, &correlation, &method, &uri, response.status());
            response
        }
    };
    server.counts.responded(response.status().as_u16());
    response.headers_mut().insert(&correlation::HEADER, correlation);
    response.body_mut().follow(activity);
    drop(busy);
    response
}

/// The hot route: a read of a key that lives here.
#[inline]
fn answer_now(
    server: &Server,
    activity: &Activity,
    request: &Request<Incoming>,
) -> Result<Response<Body>, Option<Room>> {
    if request.method() != Method::GET || server.gate.refuses(activity.peer) {
        return Err(None);
    }
    let key = request.uri().path().strip_prefix(CACHE).ok_or(None)?;
    let user = auth::user_of(server, request.headers()).ok_or(None)?;
    cache::get_now(server, &user, key)
}

/// Finds the handler of a request and runs it. A request that becomes a link is taken; the others stay.
async fn dispatch(
    server: &Arc<Server>,
    activity: &Arc<Activity>,
    correlation: &HeaderValue,
    place: &mut Option<Request<Incoming>>,
) -> Result<Response<Body>, Failure> {
    let request = place.as_mut().expect("the caller has one");
    let uri = request.uri().clone();
    let route = Route::of(uri.path());
    let user = auth::user_of(server, request.headers());
    let is_exempt = route.is_some_and(Route::is_exempt);
    if !is_exempt && server.gate.refuses(activity.peer) {
        return Err(Failure::new(
            StatusCode::FORBIDDEN,
            "protected mode: the default user has no password, so only local clients are accepted",
        ));
    }
    if !is_exempt && user.is_none() {
        let headers = request.headers();
        auth::note_refusal(&*server.gate, headers, activity.peer);
        let message = match server.gate.guest() {
            Some(_) => {
                "a password is required for this host name, since a web page could point it at this machine (DNS rebinding): use localhost \
                 or an IP address"
            }
            None => "missing or invalid credentials: send a password with Authorization: Bearer or Basic",
        };
        return Err(Failure::new(StatusCode::UNAUTHORIZED, message));
    }
    let route = route
        .ok_or_else(|| Failure::new(StatusCode::NOT_FOUND, format!("no route matches {}", uri.path())))?;
    if !route.allows(request.method()) {
        let message = format!("{} allows only {}", uri.path(), route.allow());
        return Err(Failure {
            allow: Some(route.allow()),
            ..Failure::new(StatusCode::METHOD_NOT_ALLOWED, message)
        });
    }
    refuse_foreign_pages(request)?;
    if let (Some(user), Some(word)) = (&user, route.needs()) {
        auth::demand(server, user, &[word])?;
    }
    match (route, &user) {
        (Route::Cache(key), Some(user)) => cache::handle(server, user, correlation, key, request).await,
        (Route::TopKeys(by), Some(user)) => top_keys::top(server, user, &uri, by).await,
        (Route::Redis, Some(user)) => upstash::handle(server, activity, user, request).await,
        (Route::Console(file), Some(user)) => crate::dashboard::console::file(server, user, file),
        (Route::Link, _) => {
            let request = place.take().expect("it was there all the time");
            Ok(admin::link(server, request).await)
        }
        (Route::Events, _) => stream::open(server, activity, request.headers().clone()),
        (route, _) => administer(server, route, request.method()).await,
    }
}

/// Everything else that runs no command.
async fn administer(
    server: &Arc<Server>,
    route: Route<'_>,
    method: &Method,
) -> Result<Response<Body>, Failure> {
    match route {
        Route::Cache(_) | Route::TopKeys(_) | Route::Redis | Route::Console(_) => {
            unreachable!("nobody gets here without a user")
        }
        Route::Link | Route::Events => unreachable!("the caller has dealt with it"),
        Route::Health => Ok(admin::health(server)),
        Route::Live => Ok(admin::live(server)),
        Route::Ready => Ok(admin::ready(server)),
        Route::Status => Ok(admin::status(server)),
        Route::Members => Ok(admin::members(server)),
        Route::Metrics => Ok(metrics::response(server)),
        Route::Filters => Ok(filters::stats(server)),
        Route::Leave => admin::leave(server).await,
        Route::Drain(node) => admin::drain(server, node, *method == Method::DELETE).await,
        Route::Forget(node) => admin::forget(server, node).await,
        Route::Recover => admin::recover(server, *method == Method::POST).await,
        Route::Page => Ok(server.page.response()),
    }
}

/// CSRF protection. A foreign page can make a browser send requests here; it cannot read the responses, but a
/// write needs none. Browsers report the source (W3C Fetch Metadata), though without TLS only as the page's
/// origin; other clients report nothing.
fn refuse_foreign_pages(request: &Request<Incoming>) -> Result<(), Failure> {
    let header = |name: &str| request.headers().get(name).map(HeaderValue::as_bytes);
    let is_own = match header("sec-fetch-site") {
        Some(site) => matches!(site, b"same-origin" | b"none"),
        None => header("origin").is_none_or(|origin| {
            let host = origin.strip_prefix(b"http://").or(origin.strip_prefix(b"https://"));
            host.is_some() && host == header("host")
        }),
    };
    if is_own || matches!(*request.method(), Method::GET | Method::HEAD) {
        return Ok(());
    }
    Err(Failure::new(StatusCode::FORBIDDEN, "cross-origin requests may not change anything"))
}

fn log(server: &Server, correlation: &HeaderValue, method: &Method, uri: &Uri, status: StatusCode) {
    if tracing::enabled!(tracing::Level::DEBUG) {
        let correlation_id = correlation.to_str().unwrap_or_default();
        // There, the path holds values and maybe passwords.
        let path = if upstash::serves(uri.path()) { upstash::BASE } else { uri.path() };
        debug!(correlation_id, node = server.node_name, %method, path, status = status.as_u16(), "HTTP request");
    }
}

/// Failures that are not the client's doing are worth a line in the log.
fn explain(correlation: &HeaderValue, failure: &Failure) {
    if failure.status.is_server_error() {
        let correlation_id = correlation.to_str().unwrap_or_default();
        info!(correlation_id, status = failure.status.as_u16(), error = %failure.error, message = %failure.message, "HTTP request failed");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_and_methods() {
        let check = |path, route: Option<Route<'_>>| assert_eq!(Route::of(path), route, "{path}");
        check("/api/cache/a/b%20c", Some(Route::Cache("a/b%20c")));
        check("/api/cluster/forget/node-2", Some(Route::Forget("node-2")));
        check("/api/cluster/drain/node-2", Some(Route::Drain("node-2")));
        check("/api/cluster/status", Some(Route::Status));
        check("/api/filter/stats", Some(Route::Filters));
        check("/api/cache", None);
        check("/api", None);
        check("/health/", None);
        assert!(Route::Cache("k").allows(&Method::DELETE) && !Route::Cache("k").allows(&Method::PATCH));
        assert!(Route::Health.allows(&Method::HEAD) && !Route::Health.allows(&Method::POST));
        assert!(Route::Leave.allows(&Method::POST) && !Route::Leave.allows(&Method::GET));
        assert!(!Route::Metrics.is_exempt() && Route::Live.is_exempt());
    }
}
