//! A standby and backups of the cluster under faults. Both run on the clients' host.

use super::documents::DocumentClients;
use super::options::may_lose;
use crate::scenarios::sites::{contents, follow};
use harness::Result;
use harness::cluster::{self, Cluster, NodeAddress};
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use workload::Options;

/// Starts a standby of two nodes, and waits for its first sync.
pub(super) fn start_standby(binary: &Path, options: &Options, source: &NodeAddress) -> Result<Cluster> {
    let mut nodes = cluster::Options::nodes(2);
    if may_lose(options) {
        nodes = nodes.flag("--on-source-loss", "follow");
    }
    let standby = Cluster::formed(binary, &nodes)?;
    follow(standby.nodes[0].address.resp, source.resp)?;
    Ok(standby)
}

/// Takes a backup, restores it into a new server, and checks its documents. Faults may prevent the first step only.
pub(super) fn back_up(
    binary: &Path,
    node: &NodeAddress,
    documents: &DocumentClients<'_>,
    has_faults: bool,
) -> Result<()> {
    let (directory, begun) = (tempfile::tempdir()?, documents.now());
    let run = |tool: &str, flag: &str, server: SocketAddr| -> Result<()> {
        let file = directory.path().join("backup.rdb");
        let output = Command::new(binary).arg(tool).arg(file).args([flag, &server.to_string()]).output()?;
        if output.status.success() {
            return Ok(());
        }
        Err(format!("{tool}: {}", String::from_utf8_lossy(&output.stderr).trim()).into())
    };
    match run("backup", "--from", node.resp) {
        Err(error) if has_faults => println!("      {error}"),
        taken => {
            taken?;
            let target = Cluster::formed(binary, &cluster::Options::nodes(1))?;
            let address = target.nodes[0].address.resp;
            run("restore", "--to", address)?;
            documents.check_backup(contents::keys(address)?.iter().map(|(_, key)| &key[..]), begun);
        }
    }
    Ok(())
}
