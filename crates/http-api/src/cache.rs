//! The cache API: `GET`, `PUT`, `POST` and `DELETE /api/cache/{key}`.

use super::backend::{Place, Reply, Respond};
use super::failure::Failure;
use super::respond::{self, Body};
use super::room::Room;
use super::route::{Answer, Call};
use super::stores::entry;
use super::{Server, auth, body, json, value};
use commands::acl::User;
use hyper::body::Incoming;
use hyper::header::{HeaderMap, HeaderValue, IF_MATCH, IF_NONE_MATCH};
use hyper::{Method, Request, Response, StatusCode};
use net::percent;
use std::borrow::Cow;
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::oneshot;
use tracing::debug;

/// What a response of the hot route takes besides key and value, about.
const ENVELOPE_BYTES: usize = 128;

/// Who has sent a request.
#[derive(Clone, Copy)]
pub(crate) struct Client<'a> {
    pub(crate) user: &'a Arc<User>,
    pub(crate) addr: SocketAddr,
}

/// Carries out a request on the key in its path.
pub(crate) async fn handle(call: Call<'_>) -> Answer {
    let Call { server, user, activity, correlation, request, parts: [encoded, _], .. } = call;
    let client = Client { user, addr: activity.addr() };
    let key = decode(encoded)?;
    match *request.method() {
        Method::GET | Method::HEAD => {
            get(server, client, correlation, &key, request.extensions_mut().remove()).await
        }
        Method::PUT | Method::POST => set(server, client, correlation, &key, request).await,
        _ => delete(server, client, correlation, &key, request.headers()).await,
    }
}

/// Answers a read of a local key without waiting. If the value is too large for that, the error carries its
/// pending memory reservation.
#[inline]
pub(crate) fn get_now(
    server: &Server,
    user: &User,
    addr: SocketAddr,
    encoded: &str,
) -> Result<Response<Body>, Option<Room>> {
    let key = decode(encoded).map_err(|_| None)?;
    // The node refuses and logs a request without permission.
    if !user.is_unrestricted() && !auth::permits(user, &[b"get", &key]) {
        return Err(None);
    }
    let found = server.backend.read_now_for(addr, &key).ok_or(None)?;
    let room = Room::request(server, found.as_ref().map_or(0, Vec::len));
    if room.as_ref().is_some_and(|room| !room.is_granted()) {
        return Err(room);
    }
    let mut response = answer_read(server, &key, found.as_deref(), None);
    response.body_mut().hold(room);
    Ok(response)
}

/// The key in a path.
pub(crate) fn decode(encoded: &str) -> Result<Cow<'_, [u8]>, Failure> {
    let key = percent::decode(encoded).map_err(|at| {
        Failure::bad_request(format!(
            "the key has a % without two hex digits after it, at character {}",
            at + 1
        ))
    })?;
    if key.is_empty() { Err(Failure::bad_request("the key is empty")) } else { Ok(key) }
}

/// `room` is there if the value is known to be large.
async fn get(
    server: &Server,
    client: Client<'_>,
    correlation: &HeaderValue,
    key: &[u8],
    mut room: Option<Room>,
) -> Result<Response<Body>, Failure> {
    let place = server.backend.place_of(key);
    note(server, correlation, "GET", key, &place);
    let reply = loop {
        let words = [b"GET", key];
        let reply = match &room {
            Some(room) => {
                room.wait().await;
                let (respond, reply) = reply_channel();
                server.backend.call_for(client.addr, client.user, &words, true, respond);
                reply.await?
            }
            None => call(server, client, &words).await?,
        };
        room = room.or_else(|| Room::request(server, reply.len()));
        // The value is not kept while the request waits.
        if room.as_ref().is_none_or(Room::is_granted) {
            break reply;
        }
    };
    let found = match Reply::parse(&reply) {
        Some(Reply::Bulk(found)) => Some(found),
        Some(Reply::Null) => None,
        other => return Err(Failure::from_reply(other)),
    };
    let mut response = answer_read(server, key, found, Some(&place));
    response.body_mut().hold(room);
    Ok(response)
}

async fn set(
    server: &Server,
    client: Client<'_>,
    correlation: &HeaderValue,
    key: &[u8],
    request: &mut Request<Incoming>,
) -> Result<Response<Body>, Failure> {
    let condition = condition(request.headers())?;
    // Before a body that may be long, and takes memory.
    auth::demand(server, client.user, &[b"SET", key, b""])?;
    let (body, _room) = body::read(server, request).await?;
    let query = request.uri().query().unwrap_or_default();
    let store = value::parse(&body, query, request.headers(), server.backend.marks_json())?;
    drop(body);
    let place = server.backend.place_of(key);
    note(server, correlation, "SET", key, &place);
    let options = entry::options_of(store.ttl_ms, store.stale, store.tags);
    let mut words: Vec<&[u8]> = vec![b"SET", key, &store.value];
    words.extend(options.iter().map(Vec::as_slice));
    words.extend(condition.map(Condition::word));
    let reply = call(server, client, &words);
    drop(store.value);
    let reply = reply.await?;
    match Reply::parse(&reply) {
        Some(Reply::Simple) => {}
        Some(Reply::Null) => {
            let message = match condition {
                Some(Condition::Absent) => "the key already exists",
                _ => "the key does not exist",
            };
            return Err(Failure::new(StatusCode::PRECONDITION_FAILED, message));
        }
        other => return Err(Failure::from_reply(other)),
    }
    let message = if place.local { "Stored locally" } else { "Forwarded to primary node" };
    let mut out = Vec::with_capacity(ENVELOPE_BYTES);
    out.extend_from_slice(b"{\"success\":true,\"message\":");
    json::string(&mut out, message);
    if let Some(warning) = &store.warning {
        out.extend_from_slice(b",\"warning\":");
        json::string(&mut out, warning);
    }
    write_nodes(&mut out, server, Some(&place));
    out.push(b'}');
    Ok(respond::json(StatusCode::OK, out))
}

/// What a write demands of its key (RFC 9110, section 13).
#[derive(Clone, Copy)]
enum Condition {
    /// `If-None-Match: *`.
    Absent,
    /// `If-Match: *`.
    Present,
}

impl Condition {
    /// The option of SET that demands the same.
    fn word(self) -> &'static [u8] {
        match self {
            Condition::Absent => b"NX",
            Condition::Present => b"XX",
        }
    }
}

/// The precondition of a write. Values have no entity tags here, so another server's tag matches nothing:
/// `If-None-Match` with one always holds, and `If-Match` with one never does (RFC 9110, 13.1).
fn condition(headers: &HeaderMap) -> Result<Option<Condition>, Failure> {
    let any = |header: &HeaderValue| header.as_bytes().trim_ascii() == b"*";
    match (headers.get(IF_NONE_MATCH), headers.get(IF_MATCH)) {
        (None, None) => Ok(None),
        (Some(header), None) if !any(header) => Ok(None),
        (Some(_), None) => Ok(Some(Condition::Absent)),
        (None, Some(header)) if any(header) => Ok(Some(Condition::Present)),
        _ => Err(Failure::new(
            StatusCode::PRECONDITION_FAILED,
            "values have no entity tags: a write can specify If-None-Match: * or If-Match: *",
        )),
    }
}

async fn delete(
    server: &Server,
    client: Client<'_>,
    correlation: &HeaderValue,
    key: &[u8],
    headers: &HeaderMap,
) -> Result<Response<Body>, Failure> {
    let condition = condition(headers)?;
    if matches!(condition, Some(Condition::Absent)) {
        return Err(Failure::new(
            StatusCode::PRECONDITION_FAILED,
            "a key that does not exist cannot be deleted",
        ));
    }
    let place = server.backend.place_of(key);
    note(server, correlation, "DEL", key, &place);
    let reply = call(server, client, &[b"DEL", key]).await?;
    let deleted = match Reply::parse(&reply) {
        Some(Reply::Integer(count)) => count > 0,
        other => return Err(Failure::from_reply(other)),
    };
    if !deleted && condition.is_some() {
        return Err(Failure::new(StatusCode::PRECONDITION_FAILED, "the key does not exist"));
    }
    let mut out = Vec::with_capacity(ENVELOPE_BYTES);
    out.extend_from_slice(b"{\"success\":true,\"message\":\"Delete processed\"");
    write_nodes(&mut out, server, Some(&place));
    out.extend_from_slice(b",\"deleted\":");
    json::boolean(&mut out, deleted);
    out.push(b'}');
    Ok(respond::json(StatusCode::OK, out))
}

/// The response to a read; `place` is `None` for a key that was read here.
fn answer_read(server: &Server, key: &[u8], found: Option<&[u8]>, place: Option<&Place>) -> Response<Body> {
    let local = place.is_none_or(|place| place.local);
    let length = found.map_or(0, <[u8]>::len);
    // With some to spare: a buffer that is a byte short doubles.
    let mut out = Vec::with_capacity(ENVELOPE_BYTES + key.len() + length + length / 64);
    let status = match found {
        Some(value) => {
            out.extend_from_slice(b"{\"success\":true,\"data\":{\"key\":");
            json::string(&mut out, &String::from_utf8_lossy(key));
            out.extend_from_slice(b",\"value\":");
            value::write(&mut out, value);
            out.push(b'}');
            StatusCode::OK
        }
        None => {
            out.extend_from_slice(
                b"{\"success\":false,\"message\":\"Key not found\",\"error\":\"Key not found\"",
            );
            StatusCode::NOT_FOUND
        }
    };
    write_nodes(&mut out, server, place);
    out.extend_from_slice(b",\"local\":");
    json::boolean(&mut out, local);
    out.extend_from_slice(b",\"forwarded\":");
    json::boolean(&mut out, !local);
    out.push(b'}');
    respond::json(status, out)
}

fn write_nodes(out: &mut Vec<u8>, server: &Server, place: Option<&Place>) {
    out.extend_from_slice(b",\"node\":");
    json::string(out, &server.node_name);
    out.extend_from_slice(b",\"primary\":");
    json::string(out, place.map_or(&server.node_name, |place| &place.primary_name));
}

/// Logs the correlation id of a forwarded request, here and at the key's primary.
fn note(server: &Server, correlation: &HeaderValue, command: &str, key: &[u8], place: &Place) {
    if !place.local && tracing::enabled!(tracing::Level::DEBUG) {
        let correlation_id = correlation.to_str().unwrap_or_default();
        debug!(correlation_id, command, node = server.node_name, primary = place.primary_name, "forwarding");
        server.backend.log_at_primary(key, command, correlation_id);
    }
}

/// Starts a command for this user; the future gives its reply.
pub(crate) fn call(
    server: &Server,
    client: Client<'_>,
    words: &[&[u8]],
) -> impl Future<Output = Result<Vec<u8>, Failure>> + use<> {
    let (respond, reply) = reply_channel();
    server.backend.call_for(client.addr, client.user, words, false, respond);
    reply
}

fn reply_channel() -> (Respond, impl Future<Output = Result<Vec<u8>, Failure>>) {
    let (sender, receiver) = oneshot::channel();
    let stopping = |_| Failure::unavailable("the node is stopping and did not run the command");
    // The receiver is dropped when the client disconnects; the reply is then not needed.
    (Box::new(move |reply| drop(sender.send(reply))), async move { receiver.await.map_err(stopping) })
}
