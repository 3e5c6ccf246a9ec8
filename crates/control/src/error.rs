//! Why a request to the leader, a change of membership or a task of the leader did not succeed.

use cluster::raft::{ProposeError, StartError};
use cluster::{FeatureLevel, Refusal};
use std::io;
use std::net::SocketAddr;

use super::rpc::Answer;

/// Why the leader has not answered a request in time.
#[derive(Debug, thiserror::Error)]
pub(super) enum LeaderError {
    #[error("no leader is known")]
    Unknown,
    #[error("{0} does not answer: {1}")]
    Unreachable(SocketAddr, #[source] io::Error),
    #[error("waiting for another membership change, or another replica of its data")]
    Busy,
    #[error("no quorum answers")]
    InDoubt,
}

/// Why an operator's leave, drain, forget or recover was not carried out.
#[derive(Debug, thiserror::Error)]
pub(super) enum MembershipError {
    #[error(
        "this node cannot reach a majority of the voters, so the membership cannot be changed. If the others \
         are lost for good, see `hypercache cluster recover`"
    )]
    NoQuorum,
    /// The state of the cluster does not allow it; the text tells the operator why.
    #[error("{0}")]
    Refused(String),
    #[error(transparent)]
    Leader(#[from] LeaderError),
    #[error(transparent)]
    Raft(#[from] StartError),
}

/// The error for a change that the state of the cluster does not allow.
pub(super) fn refused<T>(reason: impl Into<String>) -> Result<T, MembershipError> {
    Err(MembershipError::Refused(reason.into()))
}

/// Why a task for which the leader asks all members has to be tried again. Members are given by name.
#[derive(Debug, thiserror::Error)]
pub(super) enum RoundError {
    #[error("{0}: {1}")]
    Unreachable(String, #[source] io::Error),
    #[error("{0} supports no higher level: {1:?}")]
    NoHigherLevel(String, Box<Answer>),
    #[error("{0} has finalize-upgrade manual")]
    Held(String),
    #[error("{0} has not recorded level {1}: {2:?}")]
    LevelNotRecorded(String, FeatureLevel, Box<Answer>),
    #[error("the members have changed: {0:?}")]
    MembersChanged(Refusal),
    #[error("{0} has not the map")]
    MapLags(String),
    #[error("a member that is down may have them")]
    MemberDown,
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}
