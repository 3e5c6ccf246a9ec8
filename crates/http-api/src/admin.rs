//! Health, and the administration of the cluster.

use super::failure::Failure;
use super::field::{Field, Kind};
use super::figures::{GossipFigures, RaftFigures};
use super::input::Input;
use super::respond::{self, Body};
use super::route::Call;
use super::{Server, json};
use bytes::Bytes;
use control::{Finding, OlderCopies};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use net::percent;
use serde::Serialize;
use serde_json::Value;
use std::pin::Pin;
use tokio::sync::broadcast;

/// The choice that forgetting a member needs if it had the last in-sync copy of a partition.
pub(crate) const OLDER_COPIES: Field = Field::optional(
    "older_copies",
    Kind::Word(|| vec!["keep-newest", "discard"]),
    "What becomes of older copies of partitions whose last in-sync copy is forgotten. Without it, 409 describes them.",
);

/// Whether a leave is answered at its end.
pub(crate) const WAIT: Field =
    Field::optional("wait", Kind::Boolean, "Answer only when the node has handed everything over and stops.");

/// A result that takes a while.
pub type Pending<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The cluster, as the HTTP port needs it. JSON is in one line.
pub trait Admin: Send + Sync + 'static {
    /// The JSON of `/api/cluster/status`.
    fn status_json(&self) -> String;
    /// A JSON array with `partition`, `primary`, `in_sync` and `learners` of every partition, by node names.
    fn ring_json(&self) -> String;
    /// A JSON object: what every node is doing (operations per second, latency, keys, ...), by node name.
    fn nodes_json(&self) -> String;
    /// Whether to send clients here: this node can serve, and the cluster has recovered from its start.
    fn is_ready(&self) -> bool;
    /// Whether this node has a quorum.
    fn is_healthy(&self) -> bool;
    /// Why this node serves no more until it is restarted.
    fn failure(&self) -> Option<&str>;
    /// Members that answer.
    fn cluster_size(&self) -> usize;
    /// What will hurt in production, the critical findings first.
    fn findings(&self) -> Pending<'_, Vec<Finding>> {
        Box::pin(std::future::ready(Vec::new()))
    }
    /// Begins to leave; done when that is accepted.
    fn leave(&self) -> Pending<'_, Result<(), String>>;
    /// Ends a rolling upgrade, and says what has come of it.
    fn finalize(&self) -> Pending<'_, Result<String, String>> {
        Box::pin(std::future::ready(Err("this cluster has no feature levels".to_owned())))
    }
    /// Moves all partitions off a member, given by name or hexadecimal id; `undo` gives it its share again.
    fn drain<'a>(&'a self, node: &'a str, undo: bool) -> Pending<'a, Result<(), String>>;
    /// Removes a permanently lost member, by name or hexadecimal id.
    fn forget<'a>(&'a self, node: &'a str) -> Pending<'a, Result<(), String>>;
    /// Like [`Admin::forget`], with a choice for the older copies of its data; returns the consequences.
    fn forget_with<'a>(&'a self, node: &'a str, choice: OlderCopies) -> Pending<'a, Result<String, String>> {
        if choice != OlderCopies::Ask {
            return Box::pin(std::future::ready(Err(
                "this cluster offers no choice of older copies".to_owned()
            )));
        }
        let forgotten = self.forget(node);
        Box::pin(async move { forgotten.await.map(|()| format!("Forgot {node}")) })
    }
    /// Makes this node the only voter, if `is_forced`; returns the consequences.
    fn recover(&self, is_forced: bool) -> Pending<'_, Result<String, String>>;
    /// Cluster events from now on.
    fn events(&self) -> Box<dyn EventFeed>;
    /// A JSON array of what happened lately, oldest first, in the form of [`EventFeed::next`].
    fn recent_events_json(&self) -> String;
    /// State of the Raft group, for `/metrics`.
    fn raft_figures(&self) -> RaftFigures;
    /// State of gossip, for `/metrics`.
    fn gossip_figures(&self) -> GossipFigures;
    /// How many members this node reaches only through a third one.
    fn tunnel_count(&self) -> usize {
        0
    }
    /// Answers `GET /internal/link` and, if it is a peer's, takes the connection over after its upgrade.
    fn accept_link(&self, request: Request<Incoming>) -> Pending<'_, Response<Full<Bytes>>>;
}

/// Events of the cluster, as they happen. Receivers of a broadcast channel are feeds.
pub trait EventFeed: Send {
    /// The next one, a JSON object with `time_ms`, `level` and `text`; `None`: there will be no more. A
    /// reader that was too slow misses the oldest. Giving up the wait loses nothing.
    fn next(&mut self) -> Pending<'_, Option<String>>;
}

impl<T: Serialize + Clone + Send + 'static> EventFeed for broadcast::Receiver<T> {
    fn next(&mut self) -> Pending<'_, Option<String>> {
        Box::pin(async {
            loop {
                match self.recv().await {
                    Ok(event) => return Some(serde_json::to_string(&event).expect("an event is plain data")),
                    Err(broadcast::error::RecvError::Lagged(_)) => {}
                    Err(broadcast::error::RecvError::Closed) => return None,
                }
            }
        })
    }
}

/// The reason reported for an unhealthy node that has no worse failure.
const NO_LEASE: &str =
    "this node holds no lease: it belongs to no cluster yet, or has lost contact with the quorum";

/// `GET /health`.
pub(crate) fn health(server: &Server) -> Response<Body> {
    let healthy = server.admin.is_healthy();
    let mut out = b"{\"healthy\":".to_vec();
    json::boolean(&mut out, healthy);
    write_node(&mut out, server);
    if let Some(reason) = server.admin.failure().or((!healthy).then_some(NO_LEASE)) {
        out.extend_from_slice(b",\"reason\":");
        json::string(&mut out, reason);
    }
    out.extend_from_slice(format!(",\"cluster_size\":{}}}", server.admin.cluster_size()).as_bytes());
    respond::json(if healthy { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, out)
}

/// `GET /livez`: a node that can answer is alive, unless only a restart can help it.
pub(crate) fn live(server: &Server) -> Response<Body> {
    let is_alive = server.admin.failure().is_none();
    let mut out = b"{\"alive\":".to_vec();
    json::boolean(&mut out, is_alive);
    write_node(&mut out, server);
    out.extend_from_slice(b",\"id\":");
    json::string(&mut out, &server.node_id);
    out.push(b'}');
    respond::json(if is_alive { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, out)
}

/// `GET /readyz`.
pub(crate) fn ready(server: &Server) -> Response<Body> {
    let reason = if server.admin.is_ready() {
        None
    } else if !server.admin.is_healthy() {
        server.admin.failure().or(Some(NO_LEASE))
    } else {
        Some("this node is not yet a full member, or a partition has no live primary")
    };
    let mut out = b"{\"ready\":".to_vec();
    json::boolean(&mut out, reason.is_none());
    write_node(&mut out, server);
    if let Some(reason) = reason {
        out.extend_from_slice(b",\"reason\":");
        json::string(&mut out, reason);
    }
    out.push(b'}');
    respond::json(if reason.is_none() { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE }, out)
}

/// `GET /api/cluster/status`.
pub(crate) fn status(server: &Server) -> Response<Body> {
    respond::fresh("application/json", server.admin.status_json())
}

/// `GET /api/cluster/members`.
pub(crate) fn members(server: &Server) -> Response<Body> {
    let status = parsed_status(server);
    let answer = serde_json::json!({
        "members": status["members"],
        "total_count": status["members"].as_array().map_or(0, Vec::len),
        "node": server.node_name,
        "quorum": status["quorum"],
    });
    respond::fresh("application/json", answer.to_string())
}

/// `GET /api/cluster/doctor`.
pub(crate) async fn doctor(server: &Server) -> Result<Response<Body>, Failure> {
    let answer = serde_json::json!({"node": server.node_name, "findings": server.admin.findings().await});
    Ok(respond::fresh("application/json", answer.to_string()))
}

/// The answer of `/api/cluster/status`, for those that show a part of it.
pub(crate) fn parsed_status(server: &Server) -> Value {
    serde_json::from_str(&server.admin.status_json()).expect("the status is JSON")
}

/// `POST /api/cluster/finalize`.
pub(crate) async fn finalize(server: &Server) -> Result<Response<Body>, Failure> {
    Ok(done(server, &server.admin.finalize().await.map_err(refused)?))
}

/// `POST /api/cluster/leave`.
pub(crate) async fn leave(call: Call<'_>) -> Result<Response<Body>, Failure> {
    let server = call.server;
    let waits = only_parameter(&call, &WAIT)?.is_some_and(|value| value == b"true");
    server.admin.leave().await.map_err(refused)?;
    if !waits {
        return Ok(done(server, "Leaving: this node hands over its partitions and then stops"));
    }
    let _waiting = call.activity.wait();
    // A dropped sender means a stop too. Requests in progress are answered before the process exits.
    drop(server.stop.clone().wait_for(|stopped| *stopped).await);
    let status: Value = serde_json::from_str(&server.admin.status_json())
        .map_err(|error| Failure::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))?;
    let is_needed = |member: &Value| {
        member["voter"] == true || ["primaries", "replicas"].iter().any(|role| member[role] != 0)
    };
    let mut members = status["members"].as_array().into_iter().flatten();
    if members.any(|member| member["id"] == status["id"] && is_needed(member)) {
        return Err(refused("this node was stopped before the handover completed".to_owned()));
    }
    Ok(done(server, "Left: this node has handed over its partitions and its vote, and stops"))
}

/// One parameter of the query, for the routes that ignore unknown ones.
fn only_parameter(call: &Call<'_>, field: &Field) -> Result<Option<Vec<u8>>, Failure> {
    let pairs = call.request.uri().query().unwrap_or_default().split('&');
    let query: Vec<&str> = pairs.filter(|pair| pair.split('=').next() == Some(field.name)).collect();
    Ok(Input::read(&[], &[], &query.join("&"), call.operation.query, None)?.take(field))
}

/// `POST /api/cluster/drain/{node}`, and `DELETE` to `undo` it.
pub(crate) async fn drain(server: &Server, encoded: &str, undo: bool) -> Result<Response<Body>, Failure> {
    let node = node_name(encoded)?;
    server.admin.drain(&node, undo).await.map_err(refused)?;
    let message = match undo {
        false => {
            format!("Draining {node}: its partitions move to the others, and it keeps serving clients")
        }
        true => format!("{node} gets its share of the partitions again"),
    };
    Ok(done(server, &message))
}

/// `POST /api/cluster/forget/{node}`.
pub(crate) async fn forget(call: Call<'_>) -> Result<Response<Body>, Failure> {
    let node = node_name(call.parts[0])?;
    // A misspelt choice is none, which discards nothing.
    let choice = match only_parameter(&call, &OLDER_COPIES)?.as_deref() {
        None => OlderCopies::Ask,
        Some(b"keep-newest") => OlderCopies::KeepNewest,
        Some(_) => OlderCopies::Discard,
    };
    let message = call.server.admin.forget_with(&node, choice).await.map_err(refused)?;
    Ok(done(call.server, &message))
}

/// `POST /api/cluster/recover`; `GET` only says what it would do.
pub(crate) async fn recover(server: &Server, is_forced: bool) -> Result<Response<Body>, Failure> {
    let message = server.admin.recover(is_forced).await.map_err(refused)?;
    Ok(done(server, &message))
}

/// `GET /internal/link`.
pub(crate) async fn link(server: &Server, request: Request<Incoming>) -> Response<Body> {
    server.admin.accept_link(request).await.map(Body::Whole)
}

/// The node that a path names.
fn node_name(encoded: &str) -> Result<String, Failure> {
    let node = percent::decode(encoded).ok().and_then(|bytes| String::from_utf8(bytes.into_owned()).ok());
    node.filter(|node| !node.is_empty()).ok_or_else(|| Failure::bad_request("missing node name"))
}

fn refused(reason: String) -> Failure {
    Failure::new(StatusCode::CONFLICT, reason)
}

fn done(server: &Server, message: &str) -> Response<Body> {
    let mut out = b"{\"success\":true,\"message\":".to_vec();
    json::string(&mut out, message);
    write_node(&mut out, server);
    out.push(b'}');
    respond::json(StatusCode::OK, out)
}

fn write_node(out: &mut Vec<u8>, server: &Server) {
    out.extend_from_slice(b",\"node\":");
    json::string(out, &server.node_name);
}
