//! Refuses to start from a copy of a running node's directory.
//!
//! It has that node's identity: to the others it would be the same node, restarted elsewhere, and the running
//! one would lose its lease, its partitions and its vote to it.

use cluster::ClusterMap;
use net::admin_client::AdminClient;
use std::net::SocketAddr;
use std::time::Duration;
use stdx::NodeId;

use super::hex;

/// Longest wait for the other process: if it is gone, its machine may be gone as well.
const PATIENCE: Duration = Duration::from_secs(1);

/// Checks that this node does not still run at its previous address, if that differs from `http`.
/// Fails if it does; the message names the address.
pub fn refuse_copy(map: &ClusterMap, me: NodeId, http: SocketAddr) -> Result<(), String> {
    let Some(member) = map.member(me).filter(|member| member.http != http) else { return Ok(()) };
    let answer = AdminClient::new(&member.http.to_string(), PATIENCE).get("/livez");
    if !answer.is_ok_and(|answer| answer.json()["id"] == hex::node(me)) {
        return Ok(());
    }
    Err(format!(
        "this directory was copied from {}, which runs at {}: this process has the same identity and would replace it. Start a new node \
         with an empty directory; `hypercache check` shows what is in the copy",
        member.name, member.http
    ))
}
