//! `multi-node-demo`, as a subcommand and as the name of the program.

#[allow(dead_code, reason = "other tests use the rest")]
mod support;

use std::io::Write;
use std::net::{Ipv4Addr, TcpStream};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command};
use support::{Client, Wait, free_ports, program};

struct Node {
    child: Child,
    /// RESP, HTTP and gossip.
    ports: [u16; 3],
    _dir: tempfile::TempDir,
}

impl Node {
    fn start(command: &mut Command) -> Node {
        let ports = free_ports();
        let dir = tempfile::tempdir().expect("a temporary directory");
        for (flag, port) in ["--port", "--http-port", "--gossip-port"].into_iter().zip(ports) {
            command.args([flag, &port.to_string()]);
        }
        let child = command.env("TMPDIR", dir.path()).spawn().expect("the binary runs");
        let node = Node { child, ports, _dir: dir };
        let wait = Wait::begin();
        while !node.get("/readyz").is_ok_and(|response| response.starts_with("HTTP/1.1 200")) {
            assert!(wait.has_time_left(), "{:?}", node.get("/readyz"));
        }
        node
    }

    fn get(&self, path: &str) -> std::io::Result<String> {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, self.ports[1]))?;
        write!(stream, "GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
        std::io::read_to_string(stream)
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        self.child.kill().and_then(|()| self.child.wait()).expect("a child of ours");
    }
}

#[test]
fn nodes_form_a_cluster_and_answer_with_their_numbers() {
    let first = Node::start(program().args(["multi-node-demo", "1"]));
    Client::connect(first.ports[0]).expect("it is ready").check(&[("SET greeting hello", "OK")]);
    let seed = format!("127.0.0.1:{}", first.ports[2]);
    let second = Node::start(program().arg0("./bin/multi-node-demo").args(["2", &seed]));
    for (node, name) in [(&first, r#""node":"1""#), (&second, r#""node":"2""#)] {
        let response = node.get("/api/cache/greeting").expect("it is ready");
        assert!(response.contains(name) && response.contains("hello"), "{response}");
    }
}

#[test]
fn a_number_out_of_range_is_refused() {
    let output = program().arg0("multi-node-demo").arg("0").output().expect("the binary runs");
    assert_eq!(output.status.code(), Some(2));
    assert!(String::from_utf8_lossy(&output.stderr).contains("0 is not in 1..=100"), "{output:?}");
}
