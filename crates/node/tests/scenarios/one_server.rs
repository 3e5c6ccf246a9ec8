//! Three nodes look like one server to tools too: CLIENT, WAIT, INFO, and what scripts know and show.

mod clients;
mod info;
mod pause;
mod scripts;
mod wait;

use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup};
use std::time::Duration;

/// Long enough for all that is in flight to arrive, and shorter than any timeout.
const MOMENT: Duration = Duration::from_millis(100);

/// A cluster with one client on each node.
fn start(setup: Setup) -> (Cluster, [ClientId; 3]) {
    let mut cluster = Cluster::settled(setup);
    let clients = [0, 1, 2].map(|node| cluster.connect(node));
    (cluster, clients)
}

fn ask(cluster: &mut Cluster, client: ClientId, command: &str) -> String {
    text(&cluster.call(client, command))
}

/// The reply of EXEC.
fn multi(cluster: &mut Cluster, client: ClientId, commands: &[&str]) -> String {
    cluster.check(client, "MULTI", "OK");
    commands.iter().for_each(|command| cluster.check(client, command, "QUEUED"));
    ask(cluster, client, "EXEC")
}

/// Sends a command that gets no reply for now.
fn block(cluster: &mut Cluster, client: ClientId, command: &str) {
    cluster.send(client, command);
    cluster.run(MOMENT);
    assert_eq!(cluster.reply(client), None, "{command}");
}
