//! From a request to its handler, and what every response has in common.

use super::connection::Activity;
use super::failure::Failure;
use super::respond::Body;
use super::room::Room;
use super::route::{Call, Run};
use super::{Server, admin, auth, body, cache, correlation, routes, upstash};
use hyper::body::Incoming;
use hyper::header::{HeaderMap, HeaderValue};
use hyper::{Method, Request, Response, StatusCode, Uri};
use std::sync::Arc;
use tracing::{debug, info};

/// The path of the hot route, up to its key.
const CACHE: &str = "/api/cache/";

/// Answers a request. Never fails: what goes wrong is a response too.
pub(crate) async fn handle(
    server: &Arc<Server>,
    activity: &Arc<Activity>,
    mut request: Request<Incoming>,
) -> Response<Body> {
    let busy = activity.begin();
    let correlation = server.correlations.id_of(request.headers());
    let origin = server.origins.listed(request.headers()).cloned();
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
                        failure.closes = !body::drain(request).await;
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
    server.origins.share(origin, response.headers_mut());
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
    if request.method() != Method::GET || activity.is_restricted || server.gate.refuses(activity.peer) {
        return Err(None);
    }
    let key = request.uri().path().strip_prefix(CACHE).ok_or(None)?;
    let user = auth::user_of(server, request.headers()).ok_or(None)?;
    cache::get_now(server, &user, activity.addr(), key)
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
    let route = routes::find(uri.path());
    let user = auth::user_of(server, request.headers());
    let is_exempt = route.is_some_and(|(route, _)| route.is_exempt());
    // Before 401, so that no browser asks for a password to send in plain text.
    if !is_exempt && activity.is_restricted {
        return Err(Failure::new(
            StatusCode::FORBIDDEN,
            "this port serves only health checks and other nodes: use HTTPS on https-port, or set http-plaintext yes",
        ));
    }
    if !is_exempt && server.gate.refuses(activity.peer) {
        return Err(Failure::new(
            StatusCode::FORBIDDEN,
            "protected mode: the default user has no password, so only local clients are accepted",
        ));
    }
    // A preflight has no credentials.
    if let Some((route, _)) = route
        && server.origins.is_preflight(request.method(), request.headers())
    {
        return server.origins.preflight(request.headers(), route.allow());
    }
    if !is_exempt && user.is_none() {
        auth::note_refusal(&*server.gate, request.headers(), activity.peer);
        return Err(unauthorized(server, request.headers()));
    }
    let (route, parts) = route
        .ok_or_else(|| Failure::new(StatusCode::NOT_FOUND, format!("no route matches {}", uri.path())))?;
    let operation = route.operation(request.method()).ok_or_else(|| {
        let allow = route.allow();
        let message = format!("{} allows only {}", uri.path(), allow.to_str().unwrap_or_default());
        Failure { allow: Some(allow), ..Failure::new(StatusCode::METHOD_NOT_ALLOWED, message) }
    })?;
    if !request.method().is_safe() {
        server.origins.refuse_foreign_pages(request.headers())?;
    }
    if let (Some(user), Some(word)) = (&user, operation.needs) {
        auth::demand(server, user, &[word])?;
    }
    match operation.run {
        Run::Probe(show) | Run::Show(show) => Ok(show(server)),
        Run::Link => Ok(admin::link(server, place.take().expect("it was there all the time")).await),
        Run::Call(run) => {
            let user = user.as_ref().expect("the route is not exempt");
            run(Call { server, activity, correlation, user, operation, parts, request }).await
        }
    }
}

fn unauthorized(server: &Server, headers: &HeaderMap) -> Failure {
    let message = if server.gate.guest().is_some() && server.is_local && !auth::is_for_this_machine(headers) {
        "a password is required for this host name, since a web page could point it at this machine \
         (DNS rebinding): use localhost or an IP address"
    } else {
        "missing or invalid credentials: send a password with Authorization: Bearer or Basic"
    };
    Failure::new(StatusCode::UNAUTHORIZED, message)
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
