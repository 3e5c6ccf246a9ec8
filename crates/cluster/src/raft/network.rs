//! Raft messages between nodes: opaque bytes to the transport.
//!
//! A request names its target node, so that a process which has taken over another's address refuses it
//! instead of answering in the wrong name. Snapshots are sent whole: the map is small.

use super::timers::Candidacy;
use super::types::{LogId, Raft, RaftNode, Snapshot, SnapshotMeta, TypeConfig, Vote};
use crate::ClusterMap;
use crate::map::LEAP;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::v2::RaftNetworkV2;
use openraft::network::{Backoff, RPCOption, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, VoteRequest, VoteResponse,
};
use serde::{Deserialize, Serialize};
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Pause before a node that could not be reached is tried again.
const UNREACHABLE_PAUSE: Duration = Duration::from_millis(100);

/// An append of several entries is split above this size. One that cannot be answered within the timeout would
/// be repeated for ever, and a new member would never get the log.
const APPEND_BYTES_MAX: usize = 64 * 1024;

/// Carries requests to other nodes; [`RaftHandle::serve`](super::RaftHandle::serve) answers them there.
pub trait RaftTransport: Send + Sync + 'static {
    /// Sends `request` to node `to` and returns its answer. Dropped when it takes too long.
    /// Fails with `ResourceBusy` while that node is loading its data.
    fn call(
        &self,
        to: u64,
        node: &RaftNode,
        request: Vec<u8>,
    ) -> impl Future<Output = io::Result<Vec<u8>>> + Send;
}

/// A request on the wire.
#[derive(Debug, Serialize, Deserialize)]
struct Request {
    to: u64,
    call: Call,
}

#[derive(Debug, Serialize, Deserialize)]
enum Call {
    Append(AppendEntriesRequest<TypeConfig>),
    Vote(VoteRequest<TypeConfig>),
    Snapshot(Box<SnapshotCall>),
}

impl Call {
    /// Whether it comes from a history that a forced recovery has replaced with this node's.
    fn is_superseded(&self, own_last_index: u64) -> bool {
        let known = match self {
            Call::Append(call) => call.leader_commit.max(call.prev_log_id),
            Call::Vote(call) => call.last_log_id,
            Call::Snapshot(call) => call.meta.last_log_id,
        };
        own_last_index.saturating_sub(known.map_or(0, |log_id| log_id.index)) > LEAP / 2
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct SnapshotCall {
    vote: Vote,
    meta: SnapshotMeta,
    map: ClusterMap,
}

/// An answer on the wire. Only release 0.2.0 and older send an `Err`, in a form of their own.
#[derive(Debug, Serialize, Deserialize)]
enum Answer {
    Append(Result<Appended, serde_json::Value>),
    Vote(Result<VoteResponse<TypeConfig>, serde_json::Value>),
    Snapshot(Result<SnapshotResponse<TypeConfig>, serde_json::Value>),
    /// The request was not understood, was not meant for this node, or Raft has stopped here.
    Refused(String),
}

#[derive(Debug, Serialize, Deserialize)]
enum Appended {
    Success,
    /// The log does not have the entry before those that were sent.
    Conflict,
    HigherVote(Vote),
}

/// Answers one request.
pub(super) async fn serve(raft: &Raft, me: u64, request: &[u8]) -> Vec<u8> {
    let last_index = raft.metrics().borrow_watched().last_log_index.unwrap_or(0);
    let answer = match serde_json::from_slice::<Request>(request) {
        Err(error) => Answer::Refused(format!("malformed raft request: {error}")),
        Ok(Request { to, .. }) if to != me => {
            Answer::Refused(format!("meant for node {to}, this is node {me}"))
        }
        // Raft's own answer would give away the new term, and the old voters would elect a leader above it.
        Ok(Request { call, .. }) if call.is_superseded(last_index) => {
            Answer::Refused("this node's log was begun anew by cluster recover".to_owned())
        }
        Ok(Request { call, .. }) => {
            execute(raft, call).await.unwrap_or_else(|error| Answer::Refused(error.to_string()))
        }
    };
    serde_json::to_vec(&answer).expect("answers have string keys and finite numbers only")
}

async fn execute(raft: &Raft, call: Call) -> Result<Answer, openraft::errors::RaftError<TypeConfig>> {
    Ok(match call {
        Call::Append(call) => Answer::Append(Ok(match raft.append_entries(call).await? {
            Ok(_) => Appended::Success,
            Err(AppendError::Conflict { .. }) => Appended::Conflict,
            Err(AppendError::HigherVote(vote)) => Appended::HigherVote(vote),
        })),
        Call::Vote(call) => Answer::Vote(Ok(raft.vote(call).await?)),
        Call::Snapshot(call) => {
            let SnapshotCall { vote, meta, map } = *call;
            Answer::Snapshot(Ok(raft.install_full_snapshot(vote, Snapshot { meta, snapshot: map }).await?))
        }
    })
}

/// Makes clients of other nodes.
pub(super) struct Network<T>(pub(super) Arc<T>, pub(super) Arc<Candidacy>);

impl<T: RaftTransport> RaftNetworkFactory<TypeConfig> for Network<T> {
    type Network = Client<T>;

    async fn new_client(&mut self, target: u64, node: &RaftNode) -> Client<T> {
        Client { transport: Arc::clone(&self.0), candidacy: Arc::clone(&self.1), target, node: node.clone() }
    }
}

/// Sends to one other node.
pub(super) struct Client<T> {
    transport: Arc<T>,
    candidacy: Arc<Candidacy>,
    target: u64,
    node: RaftNode,
}

impl<T: RaftTransport> Client<T> {
    /// Where the other node's log ends. The request is one for a vote in term 0, which changes nothing there.
    pub(super) async fn last_log_id(
        &self,
        own: Option<LogId>,
        timeout: Duration,
    ) -> io::Result<Option<LogId>> {
        match self.call(Call::Vote(VoteRequest::new(Vote::new(0, 0), own)), timeout).await? {
            Answer::Vote(Ok(answer)) => Ok(answer.last_log_id),
            other => Err(unexpected(other)),
        }
    }

    async fn call(&self, call: Call, timeout: Duration) -> io::Result<Answer> {
        let request = serde_json::to_vec(&Request { to: self.target, call })?;
        let asked = self.transport.call(self.target, &self.node, request);
        Ok(serde_json::from_slice(&tokio::time::timeout(timeout, asked).await??)?)
    }
}

fn unexpected(answer: Answer) -> io::Error {
    io::Error::other(match answer {
        Answer::Refused(reason) => reason,
        other => format!("unexpected answer: {other:?}"),
    })
}

/// Every failure is reported so, because the library retries a network error without a pause.
fn unreachable(error: io::Error) -> Unreachable<TypeConfig> {
    Unreachable::new(&error)
}

impl<T: RaftTransport> RaftNetworkV2<TypeConfig> for Client<T> {
    type SnapshotData = ClusterMap;

    async fn append_entries(
        &mut self,
        mut rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        if rpc.entries.len() > 1 {
            let bytes = serde_json::to_vec(&rpc.entries).map_err(|error| unreachable(error.into()))?.len();
            // The library sends those again that are not acknowledged.
            rpc.entries.truncate((rpc.entries.len() * APPEND_BYTES_MAX / bytes).max(1));
        }
        let (previous, last) = (rpc.prev_log_id, rpc.last_log_id());
        let answer = self.call(Call::Append(rpc), option.hard_ttl()).await.map_err(unreachable)?;
        match (answer, previous) {
            (Answer::Append(Ok(Appended::Success)), _) => Ok(Ok(last)),
            (Answer::Append(Ok(Appended::Conflict)), Some(log_id)) => {
                Ok(Err(AppendError::Conflict { log_id, hint: None }))
            }
            (Answer::Append(Ok(Appended::HigherVote(vote))), _) => Ok(Err(AppendError::HigherVote(vote))),
            (other, _) => Err(unreachable(unexpected(other)).into()),
        }
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let own_log = rpc.last_log_id;
        let candidate = rpc.vote.leader_id;
        let mut answer = match self.call(Call::Vote(rpc), option.hard_ttl()).await.map_err(unreachable)? {
            Answer::Vote(Ok(answer)) => answer,
            other => return Err(unreachable(unexpected(other)).into()),
        };
        if answer.last_log_id > own_log {
            self.candidacy.has_shorter_log.store(true, Ordering::Relaxed);
        }
        // A node with an old directory can meet a vote for itself in a term that it has forgotten. The library
        // would take that vote but go on counting those of the lower term, and panic if it wins. Another
        // node's vote makes it take the term and end its candidacy.
        let voted_for = answer.vote.leader_id;
        if voted_for.node_id == candidate.node_id && voted_for.term > candidate.term {
            answer.vote = Vote::new(voted_for.term, self.target);
        }
        Ok(answer)
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        Snapshot { meta, snapshot: map }: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let call = Call::Snapshot(Box::new(SnapshotCall { vote, meta, map }));
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            answer = self.call(call, option.hard_ttl()) => match answer.map_err(unreachable)? {
                Answer::Snapshot(Ok(answer)) => Ok(answer),
                other => Err(unreachable(unexpected(other)).into()),
            },
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(UNREACHABLE_PAUSE)))
    }
}
