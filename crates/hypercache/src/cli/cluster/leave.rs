//! `hypercache cluster leave`: asks for it, and waits until the node has handed everything over and ended.

use anyhow::{Result, anyhow, bail, ensure};
use std::thread::sleep;
use std::time::Duration;

use super::{accepted, kubernetes, members, nothing};
use crate::cli::watch::PERIOD;
use net::admin_client::{AdminClient, ClientError};
use process::console::inform;

/// Polls allowed while peers still list a node that has exited, or a node that has left still answers.
const LOOKS_MAX: usize = 5;
/// Longest wait for a node's own report that it has left.
const HANDOVER_MAX: Duration = Duration::from_hours(24);

/// Leaves if the node's ordinal is beyond the number of nodes in `file`, or of `stateful_set`. With 0 nodes
/// wanted all of them stay members, so that they can be started again.
pub(super) fn run_if_scaled_down(
    client: &AdminClient,
    file: &str,
    stateful_set: Option<&str>,
) -> Result<&'static str> {
    let text = std::fs::read_to_string(file).map_err(|error| anyhow!("{file}: {error}"))?;
    let wanted: u64 = text.trim().parse().map_err(|_| anyhow!("{file} does not hold a number of nodes"))?;
    let status = accepted(client.get("/api/cluster/status"))?;
    let name = status["node"].as_str().unwrap_or_default();
    let digits = name.rsplit(|c: char| !c.is_ascii_digit()).next().unwrap_or_default();
    let ordinal: u64 =
        digits.parse().map_err(|_| anyhow!("the node's name, {name:?}, does not end with a number"))?;
    let is_surplus = |wanted| (1..=ordinal).contains(&wanted);
    // The file comes first, so that an announced scale-down does not depend on the API server.
    if is_surplus(wanted) || stateful_set.map(kubernetes::replicas).transpose()?.is_some_and(is_surplus) {
        run(client)
    } else {
        Ok("the node stays a member\n")
    }
}

/// Makes the node behind `client` leave. Interrupting the command stops the wait, not the leave.
pub(super) fn run(client: &AdminClient) -> Result<&'static str> {
    let ask = || accepted(client.get("/api/cluster/status"));
    let mut status = ask()?;
    // One that was started a moment ago does not know the others yet.
    for _ in 0..LOOKS_MAX {
        if members(&status).iter().any(|member| member["id"] == status["id"]) {
            break;
        }
        sleep(PERIOD);
        status = ask()?;
    }
    if client.is_encrypted() {
        return leave_over_https(client);
    }
    let id = &status["id"];
    accepted(client.post("/api/cluster/leave", &nothing()))?;
    inform("the node is handing over its partitions\n");
    // A crash ends it too, and a supervisor may restart it: only its peers can confirm that it has left.
    let others = members(&status).iter().filter(|member| member["id"] != *id);
    let others: Vec<AdminClient> =
        others.filter_map(|member| Some(client.at(member["http"].as_str()?))).collect();
    let has_left = || {
        let seen = others.iter().find_map(|other| accepted(other.get("/api/cluster/status")).ok());
        seen.is_some_and(|seen| members(&seen).iter().all(|member| member["id"] != *id))
    };
    let mut looks = 0;
    while !has_left() {
        looks += usize::from(has_ended(client));
        if looks == LOOKS_MAX {
            bail!(
                "the node has exited, but the others still count it as a member: it may have crashed \
                 before the handover completed"
            );
        }
        sleep(PERIOD);
    }
    Ok(await_exit(client))
}

/// The peers' HTTPS ports and the names in their certificates are unknown, so the node itself confirms.
fn leave_over_https(client: &AdminClient) -> Result<&'static str> {
    inform("waiting for the node to hand over its partitions\n");
    let answer = client.with_timeout(HANDOVER_MAX).post("/api/cluster/leave?wait=true", &nothing());
    if let Err(ClientError::Io(error)) = &answer {
        bail!("the node has not confirmed the handover ({error}): see `cluster status` at another node");
    }
    ensure!(
        accepted(answer)?["message"].as_str().is_some_and(|message| message.starts_with("Left")),
        "the node is leaving, but its release cannot confirm the handover over HTTPS: see `cluster status` at another node"
    );
    Ok(await_exit(client))
}

fn has_ended(client: &AdminClient) -> bool {
    matches!(client.get("/health"), Err(ClientError::Connect(..)))
}

fn await_exit(client: &AdminClient) -> &'static str {
    for _ in 0..LOOKS_MAX {
        if has_ended(client) {
            break;
        }
        sleep(PERIOD);
    }
    "the node has left the cluster and exited\n"
}
