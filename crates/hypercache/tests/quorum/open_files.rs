//! The limit of open files, as services and shells set it.

use crate::support::{Client, Wait, free_ports, program, wait};
use std::process::{Child, Command, Stdio};

/// Ends with the test, however that ends.
struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.0.kill();
        wait(&mut self.0);
    }
}

#[test]
fn clients_beyond_the_file_limit_get_an_error() {
    const FILES: usize = 400;
    let ports = free_ports().map(|port| port.to_string());
    let dir = tempfile::tempdir().expect("a directory");
    let mut command = Command::new("prlimit");
    command.arg(format!("--nofile={FILES}:{FILES}")).arg(program().get_program());
    command.args(["server", "--io-threads", "1", "--port", &ports[0], "--http-port", &ports[1]]);
    command.args(["--gossip-port", &ports[2], "--dir"]).arg(dir.path());
    let _server = Server(command.stderr(Stdio::null()).spawn().expect("prlimit is part of every Linux"));
    let port = ports[0].parse().expect("a port");
    let wait = Wait::begin();
    let mut first = loop {
        match Client::connect(port) {
            Some(client) => break client,
            None => assert!(wait.has_time_left(), "the port is closed"),
        }
    };
    let said = first.ask(&["CONFIG", "GET", "maxclients"]);
    let clients_max: usize =
        said.split_whitespace().last().and_then(|last| last.parse().ok()).expect("a number");
    assert!((100..FILES).contains(&clients_max), "{said}");
    let mut others: Vec<Client> = (0..clients_max).filter_map(|_| Client::connect(port)).collect();
    let refused = others.last_mut().expect("all of them connect").reply();
    assert_eq!(refused, "-ERR max number of clients reached");
    assert_eq!(first.ask(&["PING"]), "PONG");
}
