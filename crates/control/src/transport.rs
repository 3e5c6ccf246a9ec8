//! The Raft transport over control links.

use super::gossip;
use super::link::Target;
use super::rpc::{Answer, Peers, Request};
use cluster::raft::{RaftNode, RaftTransport};
use std::io;
use std::time::Duration;
use stdx::NodeId;

/// Longest a request may take; none of the limits of Raft itself is longer.
const PATIENCE: Duration = Duration::from_secs(5);

/// Carries this node's Raft messages to its peers.
pub(super) struct Transport {
    pub(super) peers: Peers,
    pub(super) gossip: gossip::View,
}

impl RaftTransport for Transport {
    async fn call(&self, to: u64, node: &RaftNode, message: Vec<u8>) -> io::Result<Vec<u8>> {
        let to = NodeId(to);
        let target = Target { node: to, incarnation: 0, http: self.gossip.http(to).unwrap_or(node.http) };
        match self.peers.ask(target, &Request::Raft(message), PATIENCE).await? {
            Answer::Raft(bytes) => Ok(bytes),
            other => Err(io::Error::other(format!("no answer of Raft: {other:?}"))),
        }
    }
}
