//! The correlation id of an HTTP request, in the logs of real processes.

#[path = "support/process.rs"]
#[allow(dead_code, reason = "shared with other tests")]
mod process;
#[allow(dead_code, reason = "this test speaks HTTP")]
mod support;

use std::io::{Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use support::Wait;

#[test]
fn the_receiving_node_and_the_primary_log_the_id() {
    let nodes = process::cluster(&["a", "b", "c"], &["--loglevel", "debug"]);
    for (method, body) in [("PUT", r#"{"value":1}"#), ("GET", ""), ("DELETE", "")] {
        for entry in &nodes {
            let id = format!("{method}-through-{}", entry.name);
            let mut response = String::new();
            let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, entry.ports[1])).expect("it listens");
            let head = format!("host: localhost\r\nconnection: close\r\ncontent-length: {}", body.len());
            let request =
                format!("{method} /api/cache/key HTTP/1.1\r\nx-correlation-id: {id}\r\n{head}\r\n\r\n{body}");
            stream.write_all(request.as_bytes()).expect("it reads");
            stream.read_to_string(&mut response).expect("it answers");
            assert!(response.starts_with("HTTP/1.1 200") && response.contains("\"primary\""), "{response}");
            for node in &nodes {
                let is_primary = response.contains(&format!("\"primary\":\"{}\"", node.name));
                let wait = Wait::begin();
                while node.log().contains(&id) != (is_primary || node.name == entry.name) {
                    assert!(wait.has_time_left(), "{id} at {}: {response}", node.name);
                }
            }
        }
    }
}
