//! The limits of open files and of the address space, as services and shells set them.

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

/// A server under this option of prlimit, with its port and a client.
fn limited(option: &str, dir: &tempfile::TempDir) -> (Server, u16, Client) {
    let ports = free_ports().map(|port| port.to_string());

    let mut command = Command::new("prlimit");
    command.arg(option).arg(program().get_program());
    command.args(["server", "--io-threads", "1", "--port", &ports[0], "--http-port", &ports[1]]);
    command.args(["--gossip-port", &ports[2], "--dir"]).arg(dir.path());
    let server = Server(command.stderr(Stdio::null()).spawn().expect("prlimit is part of every Linux"));
    let port = ports[0].parse().expect("a port");
    let wait = Wait::begin();
    loop {
        match Client::connect(port) {
            Some(client) => return (server, port, client),
            None => assert!(wait.has_time_left(), "the port is closed"),
        }
    }
}

#[test]
fn two_gigabytes_of_addresses_are_enough() {
    let dir = tempfile::tempdir().expect("a directory");
    let (_server, _, mut client) = limited("--as=2147483648", &dir);
    let fill = "for i = 1, 20000 do redis.call('SET', i, string.rep('v', 4000)) end return 1";
    assert_eq!(client.ask(&["EVAL", fill, "0"]), "1");
}

#[test]
fn clients_beyond_the_file_limit_get_an_error() {
    const FILES: usize = 400;
    let dir = tempfile::tempdir().expect("a directory");
    let (_server, port, mut first) = limited(&format!("--nofile={FILES}:{FILES}"), &dir);
    let said = first.ask(&["CONFIG", "GET", "maxclients"]);
    let clients_max: usize =
        said.split_whitespace().last().and_then(|last| last.parse().ok()).expect("a number");
    assert!((100..FILES).contains(&clients_max), "{said}");
    let mut others: Vec<Client> = (0..clients_max).filter_map(|_| Client::connect(port)).collect();
    let refused = others.last_mut().expect("all of them connect").reply();
    assert_eq!(refused, "-ERR max number of clients reached");
    assert_eq!(first.ask(&["PING"]), "PONG");
}
