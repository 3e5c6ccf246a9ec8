//! `hypercache cluster drain`: asks for it, and waits until the node holds nothing.

use anyhow::{Context, Result, bail};
use std::thread::sleep;

use serde_json::Value;

use super::{accepted, members, nothing};
use crate::cli::watch::PERIOD;
use net::admin_client::AdminClient;
use process::console::inform;

/// Drains the node with this name or id. Interrupting the command stops the wait, not the drain.
pub(super) fn run(client: &AdminClient, node: &str) -> Result<String> {
    accepted(client.post(&format!("/api/cluster/drain/{node}"), &nothing()))?;
    let mut last = None;
    let mut was_draining = false;
    loop {
        let status = accepted(client.get("/api/cluster/status"))?;
        let is_it = |member: &&Value| member["name"] == node || member["id"] == node;
        let member =
            members(&status).iter().find(is_it).with_context(|| format!("{node} is no longer a member"))?;
        // The queried node's map may not show the drain yet.
        match (was_draining, member["draining"] == true) {
            (true, false) => bail!("{node} is no longer drained: the drain was cancelled"),
            (_, is_draining) => was_draining = is_draining,
        }
        let held = ["primaries", "replicas", "learners"].map(|role| member[role].as_u64().unwrap_or(0));
        let left: u64 = held.iter().sum();
        if was_draining && left == 0 {
            return Ok(format!(
                "{node} holds no partitions; `drain {node} --undo` gives it its share again\n"
            ));
        }
        if last.replace(left) != Some(left) {
            inform(&format!("{node} holds {left} partitions\n"));
        }
        sleep(PERIOD);
    }
}
