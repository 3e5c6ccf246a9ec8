//! Raft messages between nodes: opaque bytes to the transport.
//!
//! A request names its target node, so that a process which has taken over another's address refuses it
//! instead of answering in the wrong name. Snapshots are sent whole: the map is small.

use super::timers::Candidacy;
use super::types::{RaftNode, TypeConfig};
use crate::ClusterMap;
use crate::map::LEAP;
use openraft::error::{
    Fatal, InstallSnapshotError, NetworkError, PayloadTooLarge, RPCError, RaftError, RemoteError,
    ReplicationClosed, StreamingError, Unreachable,
};
use openraft::network::{Backoff, RPCOption, RaftNetwork, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, InstallSnapshotRequest, InstallSnapshotResponse,
    SnapshotResponse, VoteRequest, VoteResponse,
};
use openraft::{LogId, OptionalSend, Snapshot, SnapshotMeta, Vote};
use serde::{Deserialize, Serialize};
use std::future::Future;
use std::io::{self, Cursor};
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
    Vote(VoteRequest<u64>),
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
    vote: Vote<u64>,
    meta: SnapshotMeta<u64, RaftNode>,
    map: ClusterMap,
}

/// An answer on the wire.
#[derive(Debug, Serialize, Deserialize)]
enum Answer {
    Append(Result<AppendEntriesResponse<u64>, RaftError<u64>>),
    Vote(Result<VoteResponse<u64>, RaftError<u64>>),
    Snapshot(Result<SnapshotResponse<u64>, Fatal<u64>>),
    /// The request was not understood, or not meant for this node.
    Refused(String),
}

/// Answers one request.
pub(super) async fn serve(raft: &openraft::Raft<TypeConfig>, me: u64, request: &[u8]) -> Vec<u8> {
    let last_index = raft.metrics().borrow().last_log_index.unwrap_or(0);
    let answer = match serde_json::from_slice::<Request>(request) {
        Err(error) => Answer::Refused(format!("malformed raft request: {error}")),
        Ok(Request { to, .. }) if to != me => {
            Answer::Refused(format!("meant for node {to}, this is node {me}"))
        }
        // Raft's own answer would give away the new term, and the old voters would elect a leader above it.
        Ok(Request { call, .. }) if call.is_superseded(last_index) => {
            Answer::Refused("this node's log was begun anew by cluster recover".to_owned())
        }
        Ok(Request { call: Call::Append(call), .. }) => Answer::Append(raft.append_entries(call).await),
        Ok(Request { call: Call::Vote(call), .. }) => Answer::Vote(raft.vote(call).await),
        Ok(Request { call: Call::Snapshot(call), .. }) => {
            let SnapshotCall { vote, meta, map } = *call;
            let bytes = serde_json::to_vec(&map).expect("the map has integer keys and finite numbers only");
            let snapshot = Snapshot { meta, snapshot: Box::new(Cursor::new(bytes)) };
            Answer::Snapshot(raft.install_full_snapshot(vote, snapshot).await)
        }
    };
    serde_json::to_vec(&answer).expect("answers have string keys and finite numbers only")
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
        own: Option<LogId<u64>>,
        timeout: Duration,
    ) -> io::Result<Option<LogId<u64>>> {
        let request = Request { to: self.target, call: Call::Vote(VoteRequest::new(Vote::default(), own)) };
        let asked = self.transport.call(self.target, &self.node, serde_json::to_vec(&request)?);
        match serde_json::from_slice(&tokio::time::timeout(timeout, asked).await??)? {
            Answer::Vote(Ok(answer)) => Ok(answer.last_log_id),
            other => Err(io::Error::other(format!("unexpected answer: {other:?}"))),
        }
    }

    async fn call<E: std::error::Error>(
        &self,
        call: Call,
        timeout: Duration,
    ) -> Result<Answer, RPCError<u64, RaftNode, E>> {
        let request = Request { to: self.target, call };
        let bytes =
            serde_json::to_vec(&request).map_err(|error| RPCError::Network(NetworkError::new(&error)))?;
        if let Call::Append(append) = &request.call
            && append.entries.len() > 1
            && bytes.len() > APPEND_BYTES_MAX
        {
            let entries = (append.entries.len() * APPEND_BYTES_MAX / bytes.len()).max(1);
            return Err(RPCError::PayloadTooLarge(PayloadTooLarge::new_entries_hint(entries as u64)));
        }
        let answer =
            match tokio::time::timeout(timeout, self.transport.call(self.target, &self.node, bytes)).await {
                Ok(answer) => answer,
                Err(elapsed) => Err(io::Error::new(io::ErrorKind::TimedOut, elapsed)),
            };
        // Unreachable rather than network errors: those are retried without a pause.
        let answer = answer.map_err(|error| RPCError::Unreachable(Unreachable::new(&error)))?;
        serde_json::from_slice(&answer).map_err(|error| RPCError::Unreachable(Unreachable::new(&error)))
    }

    fn unexpected<E: std::error::Error>(answer: Answer) -> RPCError<u64, RaftNode, E> {
        let reason = match answer {
            Answer::Refused(reason) => reason,
            other => format!("unexpected answer: {other:?}"),
        };
        RPCError::Unreachable(Unreachable::new(&io::Error::other(reason)))
    }

    fn remote<E: std::error::Error>(&self, error: E) -> RPCError<u64, RaftNode, E> {
        RPCError::RemoteError(RemoteError::new(self.target, error))
    }
}

impl<T: RaftTransport> RaftNetwork<TypeConfig> for Client<T> {
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendEntriesResponse<u64>, RPCError<u64, RaftNode, RaftError<u64>>> {
        match self.call(Call::Append(rpc), option.hard_ttl()).await? {
            Answer::Append(answer) => answer.map_err(|error| self.remote(error)),
            other => Err(Self::unexpected(other)),
        }
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<u64>,
        option: RPCOption,
    ) -> Result<VoteResponse<u64>, RPCError<u64, RaftNode, RaftError<u64>>> {
        let own_log = rpc.last_log_id;
        let candidate = rpc.vote.leader_id;
        let mut answer = match self.call(Call::Vote(rpc), option.hard_ttl()).await? {
            Answer::Vote(answer) => answer.map_err(|error| self.remote(error))?,
            other => return Err(Self::unexpected(other)),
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
        vote: Vote<u64>,
        snapshot: Snapshot<TypeConfig>,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        option: RPCOption,
    ) -> Result<SnapshotResponse<u64>, StreamingError<TypeConfig, Fatal<u64>>> {
        let map = serde_json::from_slice(snapshot.snapshot.get_ref())
            .map_err(|error| StreamingError::Network(NetworkError::new(&error)))?;
        let call = Call::Snapshot(Box::new(SnapshotCall { vote, meta: snapshot.meta, map }));
        let answer = tokio::select! {
            biased;
            closed = cancel => return Err(StreamingError::Closed(closed)),
            answer = self.call::<Fatal<u64>>(call, option.hard_ttl()) => answer,
        };
        match answer {
            Ok(Answer::Snapshot(Ok(answer))) => Ok(answer),
            Ok(Answer::Snapshot(Err(fatal))) => {
                Err(StreamingError::RemoteError(RemoteError::new(self.target, fatal)))
            }
            Ok(other) => {
                Err(StreamingError::Unreachable(Unreachable::new(&Self::unexpected::<Fatal<u64>>(other))))
            }
            Err(error) => Err(StreamingError::Unreachable(Unreachable::new(&error))),
        }
    }

    /// Never used: `full_snapshot` above replaces the chunked transfer that would call it.
    async fn install_snapshot(
        &mut self,
        _rpc: InstallSnapshotRequest<TypeConfig>,
        _option: RPCOption,
    ) -> Result<InstallSnapshotResponse<u64>, RPCError<u64, RaftNode, RaftError<u64, InstallSnapshotError>>>
    {
        let reason = io::Error::new(io::ErrorKind::Unsupported, "snapshots travel whole");
        Err(RPCError::Unreachable(Unreachable::new(&reason)))
    }

    fn backoff(&self) -> Backoff {
        Backoff::new(std::iter::repeat(UNREACHABLE_PAUSE))
    }
}
