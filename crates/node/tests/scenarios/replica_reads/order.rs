//! Nothing shows a write while a replica that answers reads may still lack it.

use super::{MOMENT, Scene, guards_against};
use crate::harness::Setup;
use crate::harness::client::text;
use std::time::Duration;

/// A replica with a lease that gets no more records, and a key of the same primary that is not held up.
fn lagging(setup: Setup) -> (Scene, String) {
    let mut scene = Scene::leased(setup);
    scene.cluster.net.stall(0, scene.replica, true);
    let other = scene.key_at(0, scene.third);
    (scene, other)
}

#[test]
fn a_pipeline_reads_its_own_writes() {
    guards_against(&["overtake-at-the-replica"], || {
        let mut scene = Scene::leased(Setup::default());
        for (write, read, value) in [
            ("SET $ a", "GET $", "\"a\""),
            ("MSET $ b", "GET $", "\"b\""),
            ("SET $ c", "GETRANGE $ 0 1", "\"c\""),
        ] {
            assert!(scene.comes_to_answer(read));
            scene.send(scene.reader, write);
            assert_eq!(scene.call(scene.reader, read), "OK");
            assert_eq!(text(&scene.cluster.wait(scene.reader)), value);
        }
    });
}

#[test]
fn rule_16_an_ordered_command_waits_until_earlier_writes_are_confirmed() {
    guards_against(&["notify-before-the-replicas"], || {
        for (command, has_strict_pipelines) in [
            ("LPUSH # a", false),
            ("MSET # a {#}b b", false),
            ("EVAL redis.call('lpush',KEYS[1],1) 1 #", false),
            ("SET # a", true),
        ] {
            for is_forwarded in [false, true] {
                let (mut scene, other) = lagging(Setup { has_strict_pipelines, ..Setup::default() });
                let client = scene.cluster.connect(if is_forwarded { scene.third } else { 0 });
                scene.send(client, "SET $ new");
                scene.send(client, &command.replace('#', &other));
                assert!(scene.waits(client));
                assert_eq!(scene.call(scene.writer, &format!("EXISTS {other}")), "(0)", "{command}");
                scene.cluster.net.stall(0, scene.replica, false);
                scene.cluster.run(MOMENT);
                assert_eq!(scene.call(scene.writer, &format!("EXISTS {other}")), "(1)", "{command}");
            }
        }
    });
}

#[test]
fn a_message_follows_the_write_before_it() {
    let script = "EVAL redis.call('set',KEYS[1],'new');redis.call('publish','news','x') 1 $";
    for commands in
        [&["SET $ new", "PUBLISH news x"][..], &[script], &["MULTI", "SET $ new", "PUBLISH news x", "EXEC"]]
    {
        let mut scene = Scene::leased(Setup::default());
        let subscriber = scene.cluster.connect(0);
        scene.call(subscriber, "SUBSCRIBE news");
        scene.cluster.net.stall(0, scene.replica, true);
        commands.iter().for_each(|command| scene.send(scene.writer, command));
        assert!(scene.waits(subscriber), "{commands:?}");
        scene.cluster.net.stall(0, scene.replica, false);
        scene.cluster.wait(subscriber);
        assert_eq!(scene.read("GET $").0, "\"new\"");
    }
}

#[test]
fn watch_an_abort_and_a_token_wait_for_the_write_that_they_follow() {
    guards_against(&["build-on-an-unconfirmed-write"], || {
        let (mut scene, _) = lagging(Setup::default());
        let clients = [0, 0, scene.third, 0].map(|node| scene.cluster.connect(node));
        scene.call(clients[0], "WATCH $");
        scene.call(clients[0], "MULTI");
        scene.send(scene.writer, "DEL $ {$}page");
        scene.cluster.run(MOMENT);
        for (client, command) in clients.into_iter().zip(["EXEC", "WATCH $", "WATCH $", "CACHE.GET {$}page"])
        {
            scene.send(client, command);
            assert!(scene.waits(client), "{command}");
        }
        scene.cluster.net.stall(0, scene.replica, false);
        let replies = clients.map(|client| text(&scene.cluster.wait(client)));
        assert_eq!(replies[..3], ["nil", "OK", "OK"]);
    });
}

/// A request that has the new key and the old other one lies between their writes. So once the other has been
/// written, the key must be new everywhere.
#[test]
fn rule_13_a_request_on_several_partitions_keeps_its_place_among_replica_reads() {
    guards_against(&["build-on-an-unconfirmed-write"], || {
        let script = "EVAL return{redis.call('get',KEYS[1]),redis.call('get',KEYS[2])} 2 $ #";
        for (command, is_remote) in
            [("MGET $ #", false), ("MGET $ #", true), (script, false), ("COPY # $ REPLACE", false)]
        {
            let (mut scene, near) = lagging(Setup::default());
            let other = if is_remote { scene.key_at(scene.third, 0) } else { near };
            let [between, last] = [0, 0].map(|node| scene.cluster.connect(node));
            scene.call(last, &format!("SET {other} first"));
            if !command.starts_with("COPY") {
                scene.send(scene.writer, "SET $ new");
            }
            scene.cluster.run(4 * MOMENT);
            scene.send(between, &command.replace('#', &other));
            scene.cluster.run(MOMENT);
            scene.send(last, &format!("SET {other} second"));
            let is_overtaken = !scene.waits(last);
            assert_eq!(scene.read("GET $"), ("\"old\"".to_owned(), true));
            scene.cluster.net.stall(0, scene.replica, false);
            let seen = text(&scene.cluster.wait(between)) + &scene.read("GET $").0;
            assert!(seen.contains(if is_overtaken { "second" } else { "first" }), "{command}: {seen}");
        }
    });
}

#[test]
fn a_primary_stops_granting_leases_that_slow_its_pipelines_down() {
    let mut scene = Scene::leased(Setup::default());
    let end = scene.cluster.now() + Duration::from_millis(1_200);
    while scene.cluster.now() < end {
        (0..16).for_each(|_| scene.send(scene.writer, "LPUSH {$}queue job"));
        (0..16).for_each(|_| drop(scene.cluster.wait(scene.writer)));
        scene.read("GET $");
    }
    assert!(!scene.comes_to_answer("GET $"));
    scene.cluster.clock.advance(Duration::from_secs(30));
    assert!(scene.comes_to_answer("GET $"));
}
