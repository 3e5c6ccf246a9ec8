//! What the platform asks of the control plane.

use cluster::MapCommand;
use commands::host::NodeHealth;
use commands::info::InfoData;
use control::Control;
use node::ProposalAnswer;
use stdx::NodeId;

/// What the control plane adds to INFO, and its view of members.
pub trait ClusterFacts: Send + Sync {
    /// Raft and gossip fields of INFO.
    fn complete_info(&self, info: &mut InfoData);
    /// What gossip thinks of a member.
    fn health(&self, node: NodeId) -> NodeHealth;
    /// Proposes a change of users or libraries.
    fn propose(&self, command: MapCommand, answer: ProposalAnswer);
}

impl ClusterFacts for Control {
    fn complete_info(&self, info: &mut InfoData) {
        let raft = self.raft_status();
        info.hypercache.raft_term = raft.term;
        info.hypercache.raft_leader = self.status().leader.unwrap_or_default();
        let now = self.own_stats();
        info.stats.ops_per_sec = now.ops_per_second.round() as u64;
        info.stats.input_bytes_per_sec = now.input_bytes_per_second;
        info.stats.output_bytes_per_sec = now.output_bytes_per_second;
    }

    fn health(&self, node: NodeId) -> NodeHealth {
        Control::health(self, node)
    }

    fn propose(&self, command: MapCommand, answer: ProposalAnswer) {
        Control::propose(self, command, answer);
    }
}
