//! `hypercache cluster status`: the cluster as a table, once or again and again.

use anyhow::{Result, anyhow};
use std::process::ExitCode;

use serde_json::Value;

use super::accepted;
use net::admin_client::AdminClient;

/// Shows the status every second.
pub(super) fn watch(client: &AdminClient, as_json: bool) -> ExitCode {
    crate::cli::watch::watch(if as_json { "" } else { "\n" }, || fetch(client, as_json))
}

/// The status now, as JSON or as a table.
pub(super) fn fetch(client: &AdminClient, as_json: bool) -> Result<String> {
    let status = accepted(client.get("/api/cluster/status"))?;
    match status["members"].is_array() {
        _ if as_json => Ok(format!("{status:#}\n")),
        true => Ok(render(&status)),
        false => Err(anyhow!("the response is not a cluster status")),
    }
}

/// The status as a table.
fn render(status: &Value) -> String {
    let settled = match (&status["settled"], status["misplaced"].as_u64()) {
        (Value::Bool(true), _) => "settled".to_owned(),
        (_, None | Some(0)) => "settling".to_owned(),
        (_, Some(misplaced)) => format!("{misplaced} partitions to move"),
    };
    let copies = match (status["copies"].as_u64(), status["replication_factor"].as_u64()) {
        (Some(copies), Some(wanted)) if copies < wanted => {
            format!("copies of each: {copies}, not {wanted} (too few nodes)")
        }
        (_, wanted) => format!("copies of each: {}", wanted.unwrap_or_default()),
    };
    let mut out = String::new();
    if let Some(reason) = status["failure"].as_str() {
        out += &format!("THIS NODE HAS FAILED and serves no requests until it is restarted: {reason}\n");
    } else if status["quorum"] == Value::Bool(false) {
        out += "NO QUORUM: this node holds no lease and serves only stale reads, if they are enabled; this status may be out of date\n";
    }
    out += &format!(
        "cluster {} seen by {}: epoch {}, leader {}, {} partitions, {copies}, {settled}, {} under-replicated{}\n\n",
        text(&status["cluster_id"]),
        text(&status["node"]),
        text(&status["epoch"]),
        text(&status["leader"]),
        text(&status["partitions"]),
        text(&status["under_replicated"]),
        feature_level(status),
    );
    let columns = [
        "name",
        "state",
        "resp",
        "http",
        "gossip",
        "primaries",
        "replicas",
        "learners",
        "voter",
        "witness",
        "draining",
    ];
    let mut rows = vec![columns.map(|column| column.to_uppercase()).to_vec()];
    let members = || status["members"].as_array().into_iter().flatten();
    for member in members() {
        let mut row: Vec<String> = columns.iter().map(|column| text(&member[*column])).collect();
        // By its name alone none of them can be drained or forgotten.
        if members().filter(|other| other["name"] == member["name"]).count() > 1 {
            row[0] = format!("{} ({})", row[0], text(&member["id"]));
        }
        rows.push(row);
    }
    let widths: Vec<usize> = (0..columns.len())
        .map(|at| rows.iter().map(|row| row[at].chars().count()).max().unwrap_or(0))
        .collect();
    for row in rows {
        let cells: Vec<String> =
            row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}")).collect();
        out += cells.join("  ").trim_end();
        out.push('\n');
    }
    out += &standby(&status["standby"]);
    for name in status["full_disks"].as_array().into_iter().flatten() {
        out += &format!("\nThe disk of {name} is full.\n");
    }
    for (name, third) in status["tunnels"].as_object().into_iter().flatten() {
        let third = third.as_str().unwrap_or_default();
        out += &format!("\nThis node cannot reach {name} directly. Its links go through {third}.\n");
    }
    out + &set_aside(status) + &memory(&status["memory"]) + &differing_settings(status)
}

/// A line for each directory with writes that the cluster lacks.
fn set_aside(status: &Value) -> String {
    let mut out = String::new();
    for copy in status["set_aside"].as_array().into_iter().flatten() {
        let (node, path) = (text(&copy["node"]), text(&copy["path"]));
        out += &format!(
            "\nThe cluster has continued without writes that {node} has SET ASIDE. To get them, run `hypercache check \
             {path} --extract FILE` there; then remove that directory.\n"
        );
    }
    out
}

fn standby(standby: &Value) -> String {
    let Some(source) = standby["source"].as_str() else { return String::new() };
    let link = match (standby["error"].as_str(), standby["lag_ms"].as_u64()) {
        (Some(error), _) if standby["stopped"].is_string() => format!("It has STOPPED: {error}"),
        (Some(error), _) => format!("The link is down: {error}"),
        (None, Some(lag)) if standby["syncing"] == false => format!("It is {lag} ms behind."),
        _ => "It is syncing.".to_owned(),
    };
    format!("\nThis is a standby of {source}. {link}\n")
}

/// A line on the cluster's capacity, if all nodes have a limit.
fn memory(memory: &Value) -> String {
    let megabytes = |field: &str| Some(memory[field].as_f64()? / f64::from(1 << 20));
    let Some((used, free)) = megabytes("used_bytes").zip(megabytes("free_bytes")) else {
        return String::new();
    };
    let verdict = if memory["fits_after_node_loss"] == true { "would fit" } else { "would NOT fit" };
    format!(
        "\n{used:.1} MB of data, and {free:.1} MB more fits. After losing a node, what cannot be evicted {verdict}.\n"
    )
}

/// A line for each directive on which the nodes differ.
fn differing_settings(status: &Value) -> String {
    let mut out = String::new();
    for (name, values) in status["differing_settings"].as_object().into_iter().flatten() {
        let values = values.as_object().into_iter().flatten().map(|(node, value)| format!("{node} {value}"));
        out += &format!("  {name}: {}\n", values.collect::<Vec<_>>().join(", "));
    }
    if out.is_empty() { out } else { format!("\nsettings that differ between nodes:\n{out}") }
}

/// The end of the first line; empty for a node of the first release, which reports no level.
fn feature_level(status: &Value) -> String {
    match (status["feature_level"].as_u64(), status["feature_level_supported"].as_u64()) {
        (Some(level), Some(supported)) if level < supported => {
            format!(", feature level {level} ({supported} once every member is upgraded and up)")
        }
        (Some(level), _) => format!(", feature level {level}"),
        (None, _) => String::new(),
    }
}

fn text(value: &Value) -> String {
    match value {
        Value::Null => "-".to_string(),
        Value::Bool(true) => "yes".to_string(),
        Value::Bool(false) => "no".to_string(),
        Value::String(text) => text.clone(),
        other => other.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_feature_level_ends_the_first_line() {
        for (level, expected) in
            [(1, ", feature level 1 (2 once every member is upgraded and up)"), (2, ", feature level 2")]
        {
            let shown = render(&serde_json::json!({"feature_level": level, "feature_level_supported": 2}));
            assert!(shown.lines().next().is_some_and(|line| line.ends_with(expected)), "{shown}");
        }
    }

    #[test]
    fn a_status_is_shown_as_a_table() {
        let status = serde_json::json!({
            "cluster_id": "c1", "epoch": 12, "copies": 2, "replication_factor": 2, "partitions": 256, "settled": true,
            "leader": "node-1", "node": "node-2", "under_replicated": 0,
            "members": [
                {"name": "node-1", "state": "up", "resp": "127.0.0.1:6379", "http": "127.0.0.1:8080",
                 "gossip": "127.0.0.1:7946", "primaries": 128, "replicas": 128, "learners": 0, "voter": true,
                 "witness": false, "draining": true},
                {"name": "node-2", "state": "suspect"},
            ],
        });
        let shown = render(&status);
        let lines: Vec<&str> = shown.lines().collect();
        assert_eq!(
            lines,
            [
                "cluster c1 seen by node-2: epoch 12, leader node-1, 256 partitions, copies of each: 2, settled, 0 under-replicated",
                "",
                "NAME    STATE    RESP            HTTP            GOSSIP          PRIMARIES  REPLICAS  LEARNERS  VOTER  WITNESS  DRAINING",
                "node-1  up       127.0.0.1:6379  127.0.0.1:8080  127.0.0.1:7946  128        128       0         yes    no       yes",
                "node-2  suspect  -               -               -               -          -         -         -      -        -",
            ]
        );
    }
}
