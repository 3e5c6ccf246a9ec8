//! The control plane behind the HTTP port.

use super::admin::{Admin, EventFeed, Pending};
use super::figures::{GossipFigures, RaftFigures};
use bytes::Bytes;
use cluster::FeatureLevel;
use cluster::raft::RaftState;
use commands::info::SiteInfo;
use commands::site::Stop;
use control::{Control, DifferingSettings, Finding, OlderCopies, Status};
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::{Request, Response};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The answer of `/api/cluster/status`.
#[derive(Serialize)]
struct StatusAnswer {
    #[serde(flatten)]
    status: Status,
    /// The level that the cluster has agreed on.
    feature_level: FeatureLevel,
    /// The highest level that this node supports.
    feature_level_supported: FeatureLevel,
    differing_settings: DifferingSettings,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    full_disks: Vec<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    tunnels: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    memory: Option<cluster::balance::Capacity>,
    #[serde(skip_serializing_if = "Option::is_none")]
    standby: Option<Value>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    followers: Vec<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    backup_error: Option<String>,
}

fn json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("plain data with text keys is always JSON")
}

impl Admin for Control {
    fn status_json(&self) -> String {
        let SiteInfo { site, lag_ms, followers, .. } = self.site_info();
        let source = site.source.as_ref().map(|(host, port)| format!("{host}:{port}"));
        json(&StatusAnswer {
            status: self.status(),
            feature_level: self.feature_level(),
            feature_level_supported: FeatureLevel::LATEST,
            differing_settings: self.differing_settings(),
            full_disks: self.full_disks(),
            tunnels: self.tunnels(),
            memory: self.capacity(),
            standby: source.map(
                |it| json!({"source": it, "syncing": site.is_in_full_sync(), "error": site.error, "lag_ms": lag_ms, "stopped": site.stop.map(Stop::name)}),
            ),
            followers: followers
                .iter()
                .map(|it| json!({"address": it.address, "lag_ms": it.lag_ms}))
                .collect(),
            backup_error: site.backup_error.clone(),
        })
    }

    fn ring_json(&self) -> String {
        json(&self.ring())
    }

    fn nodes_json(&self) -> String {
        json(&self.node_stats())
    }

    fn is_ready(&self) -> bool {
        Control::is_ready(self)
    }

    fn is_healthy(&self) -> bool {
        Control::is_healthy(self)
    }

    fn failure(&self) -> Option<&str> {
        Control::failure(self)
    }

    fn cluster_size(&self) -> usize {
        Control::cluster_size(self)
    }

    fn findings(&self) -> Pending<'_, Vec<Finding>> {
        Box::pin(Control::findings(self))
    }

    fn leave(&self) -> Pending<'_, Result<(), String>> {
        Box::pin(Control::leave(self))
    }

    fn finalize(&self) -> Pending<'_, Result<String, String>> {
        Box::pin(async {
            Ok(format!("The upgrade is final: feature level {}", Control::finalize(self).await?))
        })
    }

    fn drain<'a>(&'a self, node: &'a str, undo: bool) -> Pending<'a, Result<(), String>> {
        Box::pin(Control::drain(self, node, undo))
    }

    fn forget<'a>(&'a self, node: &'a str) -> Pending<'a, Result<(), String>> {
        Box::pin(Control::forget(self, node))
    }

    fn forget_with<'a>(&'a self, node: &'a str, choice: OlderCopies) -> Pending<'a, Result<String, String>> {
        Box::pin(Control::forget_with(self, node, choice))
    }

    fn recover(&self, is_forced: bool) -> Pending<'_, Result<String, String>> {
        Box::pin(Control::recover(self, is_forced))
    }

    fn events(&self) -> Box<dyn EventFeed> {
        Box::new(Control::events(self))
    }

    fn recent_events_json(&self) -> String {
        json(&self.recent_events())
    }

    fn raft_figures(&self) -> RaftFigures {
        let raft = self.raft_status();
        RaftFigures {
            term: raft.term,
            is_leader: raft.state == RaftState::Leader,
            last_log: raft.last_log,
            applied: raft.applied,
            voters: raft.voters.len() as u64,
        }
    }

    fn tunnel_count(&self) -> usize {
        self.tunnels().len()
    }

    fn gossip_figures(&self) -> GossipFigures {
        let status = self.status();
        let stats = self.gossip_stats();
        let in_state = |state| status.members.iter().filter(|member| member.state == state).count() as u64;
        GossipFigures {
            alive: in_state("up"),
            suspected: in_state("suspect"),
            datagrams_sent: stats.sent,
            datagrams_received: stats.received,
            datagrams_refused: stats.rejected_auth
                + stats.rejected_replay
                + stats.rejected_skew
                + stats.rejected_malformed
                + stats.rejected_senders,
        }
    }

    fn accept_link(&self, request: Request<Incoming>) -> Pending<'_, Response<Full<Bytes>>> {
        Box::pin(Control::accept_link(self, request))
    }
}
