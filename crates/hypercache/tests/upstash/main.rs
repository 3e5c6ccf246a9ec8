//! Upstash's REST protocol, and the sessions under it, against real processes.

mod access;
#[path = "../support/process.rs"]
#[allow(dead_code, reason = "shared with other tests")]
mod process;
mod requests;
#[path = "../support/mod.rs"]
#[allow(dead_code, reason = "shared with other tests")]
mod support;
mod waiting;

use process::{Process, is_ready, wait_until};
use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::time::Duration;

fn start(flags: &[&str]) -> Process {
    let node = Process::start("server", "a", None, flags);
    wait_until(&node, is_ready);
    node
}

/// A request that was sent. It is one of HTTP/1.0, so that a stream comes without chunks.
struct Sent(BufReader<TcpStream>);

fn send(node: &Process, line: &str, headers: &[&str], body: &str) -> Sent {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, node.ports[1])).expect("it listens");
    stream.set_read_timeout(Some(Duration::from_secs(30))).expect("a plain socket");
    let headers: String = headers.iter().flat_map(|header| [header, "\r\n"]).collect();
    let request = format!("{line} HTTP/1.0\r\n{headers}content-length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).expect("it reads");
    Sent(BufReader::new(stream))
}

impl Sent {
    /// The lines up to an empty one: the head of the response, or an event.
    fn paragraph(&mut self) -> String {
        let lines = (&mut self.0).lines().map(|line| line.expect("it answers"));
        lines.take_while(|line| !line.is_empty()).collect::<Vec<_>>().join("\n")
    }

    /// The status and the body.
    fn answer(mut self) -> String {
        let mut answer = self.paragraph()[9..13].to_owned();
        self.0.read_to_string(&mut answer).expect("it answers");
        answer
    }
}

/// Sends requests, each a line and a body, and compares the beginning of each answer.
#[track_caller]
fn check(node: &Process, headers: &[&str], cases: &[(&str, &str, &str)]) {
    for (line, body, expected) in cases {
        let answer = send(node, line, headers, body).answer();
        assert!(
            answer.starts_with(expected),
            "{line} {headers:?} {body}\n    got {answer}\n wanted {expected}"
        );
    }
}

fn wait_for_info(node: &Process, line: &str) {
    wait_until(node, |node| node.client().ask(&["INFO"]).lines().any(|it| it == line));
}
