//! The ports that nodes name to their clients.

use crate::process::{Process, cluster, is_ready, wait_formed, wait_until};
use crate::support::{Client, free_ports};

#[test]
fn a_node_with_only_a_unix_socket_stays_alone_until_it_has_a_port() {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let socket = dir.path().join("s").display().to_string();
    let [port, http, gossip] = free_ports();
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

fn shard_port(node: &Process) -> u16 {
    wait_until(node, is_ready);
    let reply = node.client().ask(&["CONFIG", "GET", "shard-port"]);
    reply.trim_start_matches("shard-port ").parse().expect("a port")
}

#[test]
fn cluster_clients_get_the_shard_ports() {
    let a = Process::start("server", "a", None, &["--shard-port", "0", "--advertise-shard-port", "7001"]);
    let flags = ["--shard-port", "0", "--io-backend", "epoll", "--bind", "127.0.0.1 127.0.0.2"];
    let mut b = Process::start("server", "b", Some(&a), &flags);
    let port = shard_port(&b);
    assert!(std::net::TcpStream::connect(("127.0.0.2", port)).is_ok());
    for (node, other_port) in [(&a, port), (&b, 7001)] {
        wait_until(node, |it| it.client().ask(&["CLUSTER", "SLOTS"]).contains(&format!(".1 {other_port} ")));
        wait_until(node, |it| it.status()["settled"] == true);
        assert!(node.client().ask(&["CLUSTER", "SHARDS"]).contains(&format!("port {other_port} ")));
        let mut shard = Client::connect(shard_port(node)).expect("it listens");
        let moved = format!(" 127.0.0.1:{other_port}");
        let key = (0..100).map(|key| key.to_string()).find(|key| shard.ask(&["GET", key]).ends_with(&moved));
        assert_eq!(node.client().ask(&["GET", &key.expect("a key of the other node")]), "(nil)");
    }
    a.client().check(&[("SET kept 1", "OK")]);
    let (from, to) = (format!("redis://127.0.0.1:{}", a.ports[0]), format!("127.0.0.1:{port}"));
    let mut import = std::process::Command::new(env!("CARGO_BIN_EXE_hypercache"));
    let refused = import.args(["import", &from, "--flush", "--to", &to]).output().expect("it runs");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("not its `shard-port`"), "{refused:?}");
    a.client().check(&[("GET kept", "1")]);
    b.kill();
    b.set_flag("--shard-port", "-1");
    b.restart();
    wait_until(&a, |a| a.client().ask(&["CLUSTER", "NODES"]).contains(&format!(":{}@", b.ports[0])));
}

#[test]
fn sentinel_clients_get_the_usual_port_of_a_node_with_a_quorum() {
    let [mut first, second, mut witness] = crate::with_witness_and(&["--shard-port", "0"]);
    first.client().check(&[("CONFIG SET sentinel-master-name cache", "OK")]);
    first.kill();
    let masters = |node: &Process| node.client().ask(&["SENTINEL", "MASTERS"]);
    let named = format!("name cache ip 127.0.0.1 port {} ", second.ports[0]);
    wait_until(&second, |it| masters(it).starts_with(&named) && masters(it).contains("num-slaves 0"));
    witness.kill();
    wait_until(&second, |it| masters(it).is_empty());
}

#[test]
fn sentinel_clients_are_told_once_when_a_node_fails_stops_or_leaves() {
    let mut nodes = cluster(&["a", "b", "c"], &["--sentinel-master-name", "cache", "--partitions", "16"]);
    let mut listeners = [1, 2].map(|at| (nodes[at].client(), nodes[at].ports[0]));
    for (listener, _) in &mut listeners {
        listener.check(&[("SUBSCRIBE +switch-master", "subscribe +switch-master 1")]);
    }
    let lost = nodes[0].ports[0];
    let mut check = || {
        for (listener, own) in &mut listeners {
            assert_eq!(
                listener.reply(),
                format!("message +switch-master cache 127.0.0.1 {lost} 127.0.0.1 {own}")
            );
            listener.check(&[("PING end", "pong end")]);
        }
    };
    for end in [Process::kill, Process::terminate] {
        end(&mut nodes[0]);
        check();
        nodes[0].restart();
        wait_until(&nodes[0], is_ready);
        wait_formed(&nodes.iter().collect::<Vec<_>>());
    }
    nodes[0].command(&["cluster", "leave"]);
    check();
}

#[test]
fn a_node_is_no_sentinel_for_redisinsight_or_without_a_master_name() {
    let node = Process::start("server", "a", None, &[]);
    wait_until(&node, crate::process::is_ready);
    let mut client = node.client();
    client.check(&[("CLIENT SETNAME redisinsight-common-1", "OK")]);
    assert!(client.ask(&["SENTINEL", "MASTERS"]).starts_with("-ERR This node holds data"));
    wait_until(&node, |it| it.client().ask(&["SENTINEL", "MASTERS"]).starts_with("name mymaster "));
    assert_eq!(client.ask(&["CONFIG", "SET", "sentinel-master-name", ""]), "OK");
    for line in ["SENTINEL MASTERS", "SENTINEL MYID", "SENTINEL GET-MASTER-ADDR-BY-NAME any"] {
        node.client().check(&[(line, "-ERR SENTINEL is turned off, because sentinel-master-name is empty")]);
    }
}

#[test]
fn clients_learn_the_zones_of_nodes_as_from_valkey() {
    let first = Process::start("server", "one", None, &["--availability-zone", "eu-1a"]);
    let second = Process::start("server", "two", Some(&first), &["--zone", "eu-1b"]);
    let third = Process::start("server", "three", Some(&first), &[]);
    crate::process::wait_formed(&[&first, &second, &third]);
    let (mut zoned, mut plain) = (first.client(), third.client());
    zoned.check(&[("CONFIG SET availability-zone eu-1c", "OK")]);
    zoned.check(&[("CONFIG GET availability-zone", "availability-zone eu-1a")]);
    assert!(zoned.ask(&["HELLO"]).ends_with(" availability_zone eu-1a"));
    assert!(zoned.ask(&["INFO", "server"]).contains("\r\navailability_zone:eu-1a\r\n"));
    assert!(!plain.ask(&["HELLO"]).contains("zone"));
    assert!(plain.ask(&["INFO", "server"]).contains("\r\navailability_zone:\r\n"));
    let (shards, slots) = (plain.ask(&["CLUSTER", "SHARDS"]), plain.ask(&["CLUSTER", "SLOTS"]));
    assert_eq!(shards.matches("availability-zone").count(), 2, "{shards}");
    for zone in ["eu-1a", "eu-1b"] {
        assert!(shards.contains(&format!("health online availability-zone {zone}")), "{shards}");
        assert!(slots.contains(&format!(" availability-zone {zone}")), "{slots}");
    }
}
