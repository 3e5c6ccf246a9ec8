//! Fetches the text of the cluster's `requirepass` from members that have it; the map has only its digest.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use stdx::NodeId;
use tokio::time::sleep;

use super::core::Core;
use super::rpc::{Answer, Request};

const PERIOD: Duration = Duration::from_millis(200);
/// Longest wait for one member's answer.
const PATIENCE: Duration = Duration::from_secs(1);

/// Asks one member after another, each until it has answered. After a restart of all nodes none may know.
pub(super) async fn run(core: Arc<Core>) {
    let mut wanted = None;
    let mut answered = BTreeSet::new();
    for round in 0..usize::MAX {
        sleep(core.until_next(PERIOD)).await;
        let unknown = core.plane.unknown_password();
        if unknown != wanted {
            wanted = unknown;
            answered.clear();
        }
        if wanted.is_none() {
            continue;
        }
        let map = core.raft.map();
        let members = map.members.values().filter(|member| member.is_alive()).map(|member| member.node);
        let left: Vec<NodeId> =
            members.filter(|node| *node != core.me.node && !answered.contains(node)).collect();
        if !left.is_empty() && fetch_password(&core, left[round % left.len()]).await {
            answered.insert(left[round % left.len()]);
        }
    }
}

/// Asks `node` for the password, if this node lacks it; false if there was no answer.
pub(super) async fn fetch_password(core: &Core, node: NodeId) -> bool {
    let Some(digest) = core.plane.unknown_password() else { return true };
    let Some(http) = core.raft.map().member(node).map(|member| member.http) else { return false };
    match core.peers.ask(core.target_of(node, http), &Request::Password { digest }, PATIENCE).await {
        Ok(Answer::Password(password)) => {
            if let Some(Password(password)) = password {
                core.plane.learn_password(&password);
            }
            true
        }
        _ => false,
    }
}

/// A password on its way to another member. Debug output leaves it out.
#[derive(Clone, PartialEq, serde::Serialize, serde::Deserialize)]
pub(super) struct Password(pub(super) String);

impl std::fmt::Debug for Password {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Password(***)")
    }
}
