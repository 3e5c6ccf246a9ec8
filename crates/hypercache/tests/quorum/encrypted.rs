//! `tls-cluster`: what can be read between nodes, and how a cluster is switched.

use crate::process::{Process, cluster, wait_formed};
use crate::support::Wait;
use crate::writes::{write_during, write_through};
use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream, UdpSocket};
use std::sync::{Arc, Mutex};

const MARK: &str = "a value that nobody else may read";

/// Where a node says it is reached; there is only the tap.
const TAPPED: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);

/// Passes on what is sent to the HTTP and the gossip port of a node, and remembers what went over the former.
struct Tap(Arc<Mutex<Vec<u8>>>);

impl Tap {
    fn of(node: &Process) -> Tap {
        let [_, http, gossip] = node.ports;
        let seen: Arc<Mutex<Vec<u8>>> = Arc::default();
        let all = Arc::clone(&seen);
        let listener = TcpListener::bind((TAPPED, http)).expect("a free port");
        std::thread::spawn(move || {
            for near in listener.incoming() {
                let near = near.expect("a connection");
                let Ok(far) = TcpStream::connect((Ipv4Addr::LOCALHOST, http)) else { continue };
                for (from, to) in [(&near, &far), (&far, &near)] {
                    let (from, to) = (from.try_clone().expect("open"), to.try_clone().expect("open"));
                    let seen = Arc::clone(&all);
                    std::thread::spawn(move || pass_on(from, to, &seen));
                }
            }
        });
        let datagrams = UdpSocket::bind((TAPPED, gossip)).expect("a free port");
        std::thread::spawn(move || {
            let way_on = UdpSocket::bind("127.0.0.1:0").expect("a free port");
            let mut datagram = [0; 65_536];
            while let Ok(length) = datagrams.recv(&mut datagram) {
                way_on.send_to(&datagram[..length], (Ipv4Addr::LOCALHOST, gossip)).expect("a small datagram");
            }
        });
        Tap(seen)
    }

    fn has_seen(&self, words: &str) -> bool {
        let seen = self.0.lock().expect("the lock is not poisoned");
        seen.windows(words.len()).any(|window| window == words.as_bytes())
    }
}

fn pass_on(mut from: TcpStream, mut to: TcpStream, seen: &Mutex<Vec<u8>>) {
    let mut buffer = [0; 65_536];
    while let Ok(length @ 1..) = from.read(&mut buffer) {
        seen.lock().expect("the lock is not poisoned").extend_from_slice(&buffer[..length]);
        if to.write_all(&buffer[..length]).is_err() {
            break;
        }
    }
    // One of them may be gone already.
    let _ = (to.shutdown(Shutdown::Both), from.shutdown(Shutdown::Both));
}

#[test]
fn values_cross_the_network_in_clear_only_without_encryption() {
    for tls_cluster in ["no", "yes"] {
        let flags = ["--cluster-secret", "hush", "--tls-cluster", tls_cluster];
        let first = Process::start("server", "one", None, &flags);
        let tapped = [&flags[..], &["--advertise-address", "127.0.0.2"]].concat();
        let second = Process::start("server", "two", Some(&first), &tapped);
        let tap = Tap::of(&second);
        let mut third = Process::start("server", "three", Some(&first), &flags);
        wait_formed(&[&first, &second, &third]);
        let mut client = first.client();
        for key in 0..100 {
            assert_eq!(client.ask(&["SET", &format!("marked:{key}"), MARK]), "OK");
        }
        for node in [&first, &second, &third] {
            let mut client = node.client();
            for key in 0..100 {
                assert_eq!(client.ask(&["GET", &format!("marked:{key}")]), MARK);
            }
        }
        assert!(tap.has_seen("hypercache-link"), "links go through it");
        assert_eq!(tap.has_seen(MARK), tls_cluster == "no");

        write_during(&mut client, 0, || third.kill());
        for key in 0..100 {
            assert_eq!(client.ask(&["GET", &format!("marked:{key}")]), MARK);
        }
    }
}

#[test]
fn encryption_is_enabled_node_by_node_without_errors() {
    let mut nodes = cluster(&["one", "two", "three"], &["--cluster-secret", "hush", "--tls-cluster", "no"]);
    for index in [1, 0, 2] {
        let others = (0..4).map(|client| nodes[(index + 1 + client % 2) % 3].client());
        let errors = write_through(&mut others.collect::<Vec<_>>(), index, || {
            nodes[index].terminate();
            nodes[index].set_flag("--tls-cluster", "yes");
            nodes[index].restart();
            let wait = Wait::begin();
            while nodes[index].get("/readyz").is_none_or(|answer| answer.status != 200) {
                assert!(wait.has_time_left(), "it does not become ready: {}", nodes[index].log());
            }
        });
        let logs: Vec<String> = nodes.iter().map(Process::log).collect();
        assert_eq!(errors, [""; 0], "{}", logs.join("\n"));
    }
    wait_formed(&nodes.iter().collect::<Vec<_>>());
    for node in &nodes {
        assert_eq!(node.client().ask(&["CONFIG", "GET", "tls-cluster"]), "tls-cluster yes");
    }
}
