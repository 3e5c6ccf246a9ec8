//! `hypercache cluster leave`: asks for it, and waits until the node has handed everything over and ended.

use anyhow::{Result, anyhow, bail};
use std::thread::sleep;

use super::{accepted, members, nothing};
use crate::cli::watch::PERIOD;
use net::admin_client::{AdminClient, ClientError};
use process::console::print;

/// Polls allowed while peers still list a node that has exited, or a node that has left still answers.
const LOOKS_MAX: usize = 5;

/// Leaves if the node's ordinal is beyond the number of nodes in `file`. With 0 nodes wanted all of them stay
/// members, so that they can be started again.
pub(super) fn run_if_scaled_down(client: &AdminClient, file: &str) -> Result<&'static str> {
    let text = std::fs::read_to_string(file).map_err(|error| anyhow!("{file}: {error}"))?;
    let wanted: u64 = text.trim().parse().map_err(|_| anyhow!("{file} does not hold a number of nodes"))?;
    let status = accepted(client.get("/api/cluster/status"))?;
    let name = status["node"].as_str().unwrap_or_default();
    let digits = name.rsplit(|c: char| !c.is_ascii_digit()).next().unwrap_or_default();
    let ordinal: u64 =
        digits.parse().map_err(|_| anyhow!("the node's name, {name:?}, does not end with a number"))?;
    if (1..=ordinal).contains(&wanted) { run(client) } else { Ok("the node stays a member\n") }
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
    let id = &status["id"];
    accepted(client.post("/api/cluster/leave", &nothing()))?;
    print("the node is handing over its partitions\n");
    // A crash ends it too, and a supervisor may restart it: only its peers can confirm that it has left.
    let others = members(&status).iter().filter(|member| member["id"] != *id);
    let others: Vec<AdminClient> =
        others.filter_map(|member| Some(client.at(member["http"].as_str()?))).collect();
    let has_ended = || matches!(client.get("/health"), Err(ClientError::Connect(..)));
    let has_left = || {
        let seen = others.iter().find_map(|other| accepted(other.get("/api/cluster/status")).ok());
        seen.is_some_and(|seen| members(&seen).iter().all(|member| member["id"] != *id))
    };
    let mut looks = 0;
    while !has_left() {
        looks += usize::from(has_ended());
        if looks == LOOKS_MAX {
            bail!(
                "the node has exited, but the others still count it as a member: it may have crashed \
                 before the handover completed"
            );
        }
        sleep(PERIOD);
    }
    for _ in 0..LOOKS_MAX {
        if has_ended() {
            break;
        }
        sleep(PERIOD);
    }
    Ok("the node has left the cluster and exited\n")
}
