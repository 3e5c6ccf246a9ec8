//! Nodes that reach each other only through mapped ports, which delay all traffic.

use crate::process::{Process, is_ready, wait_formed, wait_until};
use crate::support::free_ports;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream, UdpSocket};
use tokio::runtime::Runtime;
use tokio::time::sleep;

const HOST: Ipv4Addr = Ipv4Addr::LOCALHOST;

async fn copy_late(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, delay: Duration) {
    let (queue, mut queued) = tokio::sync::mpsc::unbounded_channel();
    tokio::spawn(async move {
        let mut buffer = vec![0; 64 * 1024];
        while let Ok(length @ 1..) = from.read(&mut buffer).await
            && queue.send((sleep(delay), buffer[..length].to_vec())).is_ok()
        {}
    });
    while let Some((due, bytes)) = queued.recv().await {
        due.await;
        if to.write_all(&bytes).await.is_err() {
            return;
        }
    }
}

async fn map_tcp(outer: u16, inner: u16, delay: Duration) {
    let listener = TcpListener::bind((HOST, outer)).await.expect("a free port");
    while let Ok((client, _)) = listener.accept().await {
        tokio::spawn(async move {
            // The TCP handshake.
            sleep(delay * 2).await;
            let Ok(server) = TcpStream::connect((HOST, inner)).await else { return };
            client.set_nodelay(true).and(server.set_nodelay(true)).expect("sockets");
            let client = client.into_split();
            let server = server.into_split();
            tokio::join!(copy_late(client.0, server.1, delay), copy_late(server.0, client.1, delay));
        });
    }
}

async fn map_udp(outer: u16, inner: u16, delay: Duration) {
    let socket = Arc::new(UdpSocket::bind((HOST, outer)).await.expect("a free port"));
    let mut buffer = [0; 2048];
    while let Ok((length, _)) = socket.recv_from(&mut buffer).await {
        let socket = Arc::clone(&socket);
        tokio::spawn(async move {
            sleep(delay).await;
            socket.send_to(&buffer[..length], (HOST, inner)).await
        });
    }
}

fn distant_cluster(round_trip_ms: u64, more: &str) -> (Runtime, Vec<Process>) {
    let runtime = Runtime::new().expect("a runtime");
    let delay = Duration::from_millis(round_trip_ms / 2);
    let outer = [free_ports(), free_ports(), free_ports()];
    let seeds = outer.map(|ports| format!("--join {HOST}:{}", ports[2])).join(" ");
    let nodes = outer.iter().enumerate().map(|(at, [_, http, gossip])| {
        let inner = free_ports();
        runtime.spawn(map_tcp(*http, inner[1], delay));
        runtime.spawn(map_udp(*gossip, inner[2], delay));
        let flags = format!(
            "{seeds} --bootstrap-expect 3 --partitions 16 --advertise-http-port {http} --advertise-gossip-port {gossip} {more}"
        );
        Process::start_on(inner, "server", &format!("n{at}"), None, &flags.split_whitespace().collect::<Vec<_>>())
    });
    let nodes = nodes.collect();
    (runtime, nodes)
}

fn check_service(node: &Process, value: &str) {
    let mut client = node.client();
    for key in ["a", "b", "c", "d"] {
        client.check(&[(&format!("SET {key} {value}"), "OK"), (&format!("GET {key}"), value)]);
    }
    client.check(&[("MSET a 1 b 2 c 3 d 4", "OK"), ("MGET a b c d", "1 2 3 4")]);
}

#[test]
fn the_defaults_serve_fail_over_and_rebalance_with_round_trips_of_150_ms() {
    let (_network, mut nodes) = distant_cluster(150, "");
    wait_formed(&nodes.iter().collect::<Vec<_>>());
    nodes.iter().for_each(|node| check_service(node, &node.name));
    let leader = nodes.iter().position(|node| node.status()["leader"] == *node.name).expect("a leader");
    nodes.swap(0, leader);
    nodes[0].kill();
    wait_until(&nodes[1], |node| node.log().contains("is down") && node.status()["settled"] == true);
    nodes[1].client().check(&[("MGET a b c d", "1 2 3 4")]);
    // Every partition always has unconfirmed writes while it moves back.
    let is_done = Arc::new(AtomicBool::new(false));
    let writers: Vec<_> = (0..4)
        .map(|_| {
            let mut client = nodes[1].client();
            let is_done = Arc::clone(&is_done);
            let writes: String = (0..64).map(|key| format!("SET key{key} v\r\n")).collect();
            std::thread::sleep(Duration::from_millis(70));
            std::thread::spawn(move || {
                while !is_done.load(Ordering::Relaxed) {
                    client.send(writes.as_bytes()).expect("connected");
                    (0..64).for_each(|_| assert_eq!(client.reply(), "OK"));
                }
            })
        })
        .collect();
    nodes[0].restart();
    wait_until(&nodes[0], is_ready);
    wait_formed(&nodes.iter().collect::<Vec<_>>());
    is_done.store(true, Ordering::Relaxed);
    writers.into_iter().for_each(|writer| writer.join().expect("no write fails"));
}

#[test]
fn a_longer_round_trip_is_logged_with_timings_that_serve() {
    let (_network, nodes) = distant_cluster(320, "");
    wait_until(&nodes[0], |node| node.log().contains("on all nodes set raft-election-max-ms"));
    let log = nodes[0].log();
    drop(nodes);
    let advice = log.lines().find_map(|line| line.split_once("on all nodes set ")).expect("logged").1;
    let (_network, nodes) = distant_cluster(320, &format!("--{}", advice.replace(", ", " --")));
    wait_formed(&nodes.iter().collect::<Vec<_>>());
    check_service(&nodes[0], "far");
    assert!(!nodes[0].log().contains("too long for the timings"));
}

#[test]
fn cluster_clients_get_the_announced_name_and_port() {
    let flags = ["--cluster-announce-hostname", "a.example", "--cluster-announce-port", "7001"];
    let a = Process::start("server", "a", None, &flags);
    let b = Process::start(
        "server",
        "b",
        Some(&a),
        &["--redirect", "moved", "--cluster-announce-ip", "127.0.0.9"],
    );
    wait_until(&b, |b| is_ready(b) && b.status()["settled"] == true);
    wait_until(&b, |b| b.client().ask(&["CLUSTER", "SLOTS"]).contains("a.example 7001"));
    assert!(a.client().ask(&["CLUSTER", "NODES"]).contains(&format!("127.0.0.9:{}@", b.ports[0])));
    let moved =
        (0..100).map(|key| b.client().ask(&["GET", &key.to_string()])).find(|it| it.starts_with("-MOVED"));
    assert!(moved.is_some_and(|moved| moved.ends_with(" a.example:7001")));
}
