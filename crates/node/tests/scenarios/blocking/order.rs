//! A woken client is served as part of the write that woke it, wherever it is connected.

use super::{check_waiting, rest, settled};
use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup};
use std::time::Duration;

/// A cluster in which `KEY` is a key of node 0, `NEAR` another one, and `FAR` a key of node 1.
struct Scene {
    cluster: Cluster,
    names: [(&'static str, String); 3],
}

impl Scene {
    fn new(seed: u64) -> Scene {
        Scene::of(settled(seed))
    }

    fn of(cluster: Cluster) -> Scene {
        let names = [("KEY", 0), ("NEAR", 0), ("FAR", 1)];
        let names = names.map(|(name, node)| (name, cluster.key_on(node, &name.to_lowercase())));
        Scene { cluster, names }
    }

    /// Sends commands that are separated by `; ` as one pipeline of a new client.
    fn send(&mut self, node: usize, commands: &str) -> ClientId {
        let client = self.cluster.connect(node);
        let commands = self.names.iter().fold(commands.to_owned(), |it, (name, key)| it.replace(name, key));
        commands.split("; ").for_each(|command| self.cluster.send(client, command));
        client
    }

    fn reply(&mut self, client: ClientId) -> String {
        let reply = text(&self.cluster.wait(client)).replace('"', "");
        self.names.iter().fold(reply, |it, (name, key)| it.replace(key, name))
    }

    /// The replies to a pipeline, separated like its commands.
    fn run(&mut self, node: usize, commands: &str) -> String {
        let client = self.send(node, commands);
        commands.split("; ").map(|_| self.reply(client)).collect::<Vec<_>>().join("; ")
    }

    fn block(&mut self, node: usize, command: &str) -> ClientId {
        let client = self.send(node, command);
        check_waiting(&mut self.cluster, &[client]);
        client
    }
}

/// Checks what a blocked client and a pipeline behind it get, with both on every node.
fn check(setup: &str, waits: &str, pipeline: &str, replies: &str, served: &str) {
    let mut scene = Scene::new(0);
    for (waiting, writing) in (0..3).flat_map(|waiting| (0..3).map(move |writing| (waiting, writing))) {
        let context = format!("{waits} at {waiting}, {pipeline} at {writing}");
        scene.run(0, &format!("DEL KEY NEAR FAR; {setup}"));
        let client = scene.block(waiting, waits);
        let began = scene.cluster.now();
        assert_eq!(scene.run(writing, pipeline), replies, "{context}");
        assert_eq!(scene.reply(client), served, "{context}");
        assert!(scene.cluster.now().since(began) < Duration::from_millis(150), "it has expired: {context}");
    }
}

#[test]
fn no_later_command_takes_or_sees_the_element() {
    for (later, replies) in [
        ("LPOP KEY", "nil"),
        ("LLEN KEY", "(0)"),
        ("DEL KEY FAR", "(0)"),
        ("LPUSH KEY b", "(1)"),
        ("RPUSH KEY b; LPOP KEY", "(1); b"),
        ("LMOVE KEY FAR LEFT LEFT", "nil"),
        ("BLPOP FAR KEY 0.01", "nil"),
        ("BLPOP NEAR KEY 0.01", "nil"),
        ("MULTI; LPOP KEY; EXEC", "OK; QUEUED; [nil]"),
        ("EVAL return(redis.call('LPOP','KEY')) 1 KEY", "nil"),
        ("FLUSHDB", "OK"),
        ("DELPREFIX k", "OK"),
    ] {
        check("PING", "BLPOP KEY 0", &format!("RPUSH KEY a; {later}"), &format!("(1); {replies}"), "[KEY a]");
    }
}

#[test]
fn every_kind_of_blocked_client_is_served_first() {
    for (waits, served) in [
        ("BRPOP FAR NEAR KEY 0", "[KEY a]"),
        ("BLPOP KEY FAR 0", "[KEY a]"),
        ("BLPOP NEAR KEY KEY 0", "[KEY a]"),
        ("BLMOVE KEY FAR LEFT LEFT 0", "a"),
        ("BLMOVE KEY NEAR LEFT LEFT 0", "a"),
        ("BLMPOP 0 1 KEY LEFT COUNT 5", "[KEY [a]]"),
    ] {
        check("PING", waits, "RPUSH KEY a; LPOP KEY", "(1); nil", served);
    }
    check("PING", "BZPOPMIN KEY 0", "ZADD KEY 2 a; ZADD KEY 1 b; ZCARD KEY", "(1); (1); (1)", "[KEY a 2]");
    let entry = "[[KEY [[1-1 [f v]]]]]";
    check("PING", "XREAD BLOCK 0 STREAMS KEY $", "XADD KEY 1-1 f v; DEL KEY", "1-1; (1)", entry);
    check("PING", "XREAD BLOCK 0 STREAMS FAR KEY $ $", "XADD KEY 1-1 f v; DEL KEY", "1-1; (1)", entry);
    check(
        "XGROUP CREATE KEY g $ MKSTREAM",
        "XREADGROUP GROUP g first BLOCK 0 STREAMS KEY >",
        "XADD KEY 1-1 f v; XREADGROUP GROUP g late STREAMS KEY >",
        "1-1; nil",
        entry,
    );
}

/// Requests behind a transaction would otherwise join it.
#[test]
fn a_client_is_served_between_the_requests_of_one_transaction() {
    let pipeline = "LMOVE FAR KEY LEFT LEFT; LPOP KEY; LMOVE FAR KEY LEFT LEFT; LPOP KEY";
    check("RPUSH FAR a b", "BLPOP KEY 0", pipeline, "a; nil; b; b", "[KEY a]");
    let pipeline = "MSET FAR 1 NEAR 1; RPUSH KEY a; LPOP KEY; GET FAR";
    check("PING", "BLPOP KEY 0", pipeline, "OK; (1); nil; 1", "[KEY a]");
}

#[test]
fn many_clients_of_few_links_get_their_elements_in_order() {
    let mut scene = Scene::new(1);
    let elements: Vec<String> = (0..50).map(|number| number.to_string()).collect();
    let one_by_one: Vec<String> = elements.iter().map(|element| format!("RPUSH KEY {element}")).collect();
    for pushes in [format!("RPUSH KEY {}", elements.join(" ")), one_by_one.join("; ")] {
        let waits = ["BLPOP KEY 0", "BLPOP FAR KEY 0"];
        let clients: Vec<ClientId> = (0..50).map(|at| scene.block(at % 3, waits[at / 3 % 2])).collect();
        assert!(scene.run(2, &format!("{pushes}; LPOP KEY")).ends_with("; nil"));
        for (client, element) in clients.into_iter().zip(&elements) {
            assert_eq!(scene.reply(client), format!("[KEY {element}]"));
        }
    }
}

#[test]
fn a_client_that_was_served_from_one_key_leaves_the_queues_of_the_others() {
    let mut scene = Scene::new(2);
    let (first, second) = (scene.block(2, "BLPOP KEY NEAR FAR 0"), scene.block(2, "BLPOP NEAR FAR 0"));
    scene.run(0, "RPUSH KEY a");
    assert_eq!(scene.reply(first), "[KEY a]");
    scene.send(0, "RPUSH NEAR b");
    rest(&mut scene.cluster);
    assert!(scene.cluster.reply(second).is_some());
}

#[test]
fn clients_of_a_silent_node_hold_up_a_key_only_briefly() {
    let mut scene = Scene::new(3);
    let key = scene.names[0].1.clone();
    let silent = 3 - scene.cluster.replicas_of(&key)[0];
    for _ in 0..10 {
        scene.block(silent, "BLPOP KEY 0");
    }
    scene.cluster.nodes[silent].paused = true;
    let began = scene.cluster.now();
    assert_eq!(scene.run(0, "RPUSH KEY a; LPOP KEY"), "(1); a");
    assert!(scene.cluster.now().since(began) < Duration::from_millis(700));
}

#[test]
fn a_key_of_another_type_is_an_error_once_another_key_has_data() {
    let mut scene = Scene::new(0);
    for (waits, write, left) in [
        ("BLPOP FAR KEY 0", "RPUSH KEY a", "LLEN KEY"),
        ("BZPOPMIN FAR KEY 0", "ZADD KEY 1 a", "ZCARD KEY"),
        ("XREAD BLOCK 0 STREAMS KEY FAR $ $", "XADD KEY 1 f v", "XLEN KEY"),
    ] {
        let client = scene.block(2, waits);
        scene.run(0, "SET FAR text");
        check_waiting(&mut scene.cluster, &[client]);
        scene.run(0, write);
        assert!(scene.reply(client).starts_with("-WRONGTYPE"), "{waits}");
        assert_eq!(scene.run(0, &format!("{left}; DEL KEY FAR")), "(1); (2)");
    }
    // A pop does not look beyond the first key with data, and a timeout at no key.
    let (popping, timed) = (scene.block(2, "BLPOP KEY FAR 0"), scene.block(2, "BLPOP FAR NEAR 0.2"));
    scene.run(0, "SET FAR text; RPUSH KEY a");
    assert_eq!([popping, timed].map(|client| scene.reply(client)), ["[KEY a]", "nil"]);
}

#[test]
fn xread_checks_each_stream_and_then_its_id() {
    let mut scene = Scene::new(0);
    scene.run(0, "SET KEY text");
    for (streams, error) in [
        ("KEY bad", "-WRONGTYPE"),
        ("KEY FAR 0 bad", "-WRONGTYPE"),
        ("KEY FAR $ >", "-WRONGTYPE"),
        ("FAR KEY bad $", "-ERR Invalid stream ID"),
        ("NEAR KEY bad $", "-ERR Invalid stream ID"),
    ] {
        for block in ["", "BLOCK 1 "] {
            let reply = scene.run(2, &format!("XREAD {block}STREAMS {streams}"));
            assert!(reply.starts_with(error), "{block}{streams}: {reply}");
        }
    }
}

#[test]
fn clients_are_served_first_during_an_upgrade_too() {
    let mut scene = Scene::of(Cluster::settled(Setup { is_upgrading: true, ..Setup::default() }));
    let client = scene.block(2, "BLPOP FAR KEY 0");
    assert_eq!(scene.run(1, "RPUSH KEY a; LPOP KEY; DELPREFIX k"), "(1); nil; OK");
    assert_eq!(scene.reply(client), "[KEY a]");
    scene.run(1, "XADD FAR 1 f v");
    let client = scene.block(2, "XREAD BLOCK 0 STREAMS FAR NEAR KEY $ $ $");
    assert_eq!(scene.run(1, "XADD KEY 1 f v; DEL KEY"), "1-0; (1)");
    assert_eq!(scene.reply(client), "[[KEY [[1-0 [f v]]]]]");
}

/// Entries are added to both streams at once, so a reader gets both or neither.
#[test]
fn xread_resolves_all_its_dollars_at_one_moment() {
    let mut scene = Scene::new(4);
    for round in 0..40 {
        let add = |id: u64| format!("MULTI; XADD KEY {id} f v; XADD FAR {id} f v; EXEC");
        let reader = scene.send(2, "XREAD COUNT 1 BLOCK 0 STREAMS KEY FAR $ $");
        scene.cluster.run(Duration::from_micros(round * 50));
        scene.run(0, &add(2 * round + 1));
        rest(&mut scene.cluster);
        scene.run(0, &add(2 * round + 2));
        let both = |id| format!("[[KEY [[{id}-0 [f v]]]] [FAR [[{id}-0 [f v]]]]]");
        let reply = scene.reply(reader);
        assert!(reply == both(2 * round + 1) || reply == both(2 * round + 2), "{reply}");
    }
}

#[test]
fn a_woken_move_has_reached_its_destination_when_the_push_is_answered() {
    let mut scene = Scene::new(0);
    for (waiting, writing) in (0..3).flat_map(|waiting| (0..3).map(move |writing| (waiting, writing))) {
        for push in [
            "RPUSH KEY x",
            "MULTI; RPUSH KEY x; EXEC",
            "MULTI; PUBLISH c m; DEL FAR; RPUSH KEY x; EXEC",
            "RPUSH NEAR x; LMOVE NEAR KEY LEFT LEFT",
        ] {
            let client = scene.block(waiting, "BLMOVE KEY FAR LEFT LEFT 0");
            let began = scene.cluster.now();
            scene.run(writing, push);
            assert_eq!(scene.run(1, "LPOP FAR"), "x", "{push} at {writing}, the move at {waiting}");
            assert_eq!(scene.reply(client), "x");
            assert!(scene.cluster.now().since(began) < Duration::from_millis(100));
        }
    }
}
