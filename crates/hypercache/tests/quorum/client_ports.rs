//! The ports that nodes name to their clients.

use crate::process::{Process, is_ready, wait_until};
use crate::support::free_ports;

#[test]
fn a_node_with_only_a_unix_socket_stays_alone_until_it_has_a_port() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let (socket, [port, http, gossip]) = (dir.path().join("s").display().to_string(), free_ports());
    let mut a = Process::start_on([0, http, gossip], "server", "a", None, &["--unixsocket", &socket]);
    wait_until(&a, is_ready);
    let b = Process::start("server", "b", Some(&a), &[]);
    wait_until(&b, |b| b.log().contains("a needs port or tls-port"));
    a.kill();
    a.set_flag("--port", &port.to_string());
    a.restart();
    wait_until(&b, is_ready);
    assert!(b.client().ask(&["CLUSTER", "NODES"]).contains(&format!(":{port}@")));
}
