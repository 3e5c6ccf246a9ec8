//! EXEC runs if and only if no watched key has changed, whatever else happens to its partition.

use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup, id};
use cluster::map::MapCommand;
use std::time::Duration;

/// What another client does to a watched key `$` of 20 KB, and whether that is a change.
const CHANGES: [(&[&str], bool); 4] = [
    (&[], false),
    (&["APPEND $ x"], true),
    (&["EXPIRE $ 1000"], true),
    (&["SETRANGE $ 0 y", "SETRANGE $ 0 x"], true),
];

/// A client that watches a key, and a missing one beside it.
struct Watcher {
    client: ClientId,
    key: String,
    commands: &'static [&'static str],
    is_changed: bool,
}

/// One watcher at `node` for each of the [`CHANGES`], all in the partition of `tag`.
fn watchers(cluster: &mut Cluster, node: usize, tag: &str, name: &str) -> Vec<Watcher> {
    let mut watchers = Vec::new();
    for (number, (commands, is_changed)) in CHANGES.into_iter().enumerate() {
        let (client, key) = (cluster.connect(node), format!("{{{tag}}}{name}{number}"));
        cluster.check(client, &format!("SET {key} {}", "x".repeat(20_000)), "OK");
        cluster.check(client, &format!("WATCH {key} {key}:missing"), "OK");
        watchers.push(Watcher { client, key, commands, is_changed });
    }
    watchers
}

fn change(cluster: &mut Cluster, writer: ClientId, watchers: &[Watcher]) {
    for Watcher { key, commands, .. } in watchers {
        // Other keys of the partition change in any case.
        for command in commands.iter().chain(&["INCR $:other"]) {
            let reply = text(&cluster.call(writer, &command.replace('$', key)));
            assert!(reply.starts_with('('), "{command}: {reply}");
        }
    }
}

fn commits(cluster: &mut Cluster, client: ClientId, key: &str) -> bool {
    cluster.check(client, "MULTI", "OK");
    cluster.check(client, &format!("SET {key} mine"), "QUEUED");
    let reply = text(&cluster.call(client, "EXEC"));
    assert!(reply == "[OK]" || reply == "nil", "{reply}");
    reply == "[OK]"
}

fn check(cluster: &mut Cluster, watchers: &[Watcher]) {
    for Watcher { client, key, commands, is_changed } in watchers {
        assert_eq!(commits(cluster, *client, key), !is_changed, "{key}: {commands:?}");
    }
}

fn watch_many_others(cluster: &mut Cluster, client: ClientId, tag: &str) {
    let many: Vec<String> = (0..1_100).map(|number| format!("{{{tag}}}{number}")).collect();
    cluster.check(client, &format!("WATCH {}", many.join(" ")), "OK");
    cluster.check(client, "UNWATCH", "OK");
}

#[test]
fn a_watch_outlasts_other_watches_and_sweeps() {
    let mut cluster = Cluster::settled(Setup { workers: 1, partitions: 4, ..Setup::default() });
    let (tag, writer) = (cluster.key_on(0, "tag"), cluster.connect(0));
    let mut all = watchers(&mut cluster, 0, &tag, "near");
    all.extend(watchers(&mut cluster, 1, &tag, "far"));
    change(&mut cluster, writer, &all);
    watch_many_others(&mut cluster, writer, &tag);
    // Long enough for the watches that nobody renews to be dropped.
    let round_max = std::mem::replace(&mut cluster.round_max, Duration::from_millis(40));
    cluster.run(Duration::from_secs(13));
    cluster.round_max = round_max;
    check(&mut cluster, &all);
}

#[test]
fn a_watch_outlasts_a_handover() {
    // With one copy, the new primary had none when the keys were watched.
    for copies in [1, 2] {
        let mut cluster = Cluster::settled(Setup { copies, partitions: 4, ..Setup::default() });
        let (tag, writer) = (cluster.key_on(0, "tag"), cluster.connect(1));
        let [before, after] = ["before", "after"].map(|name| watchers(&mut cluster, 0, &tag, name));
        change(&mut cluster, writer, &before);
        cluster.control.plans = true;
        cluster.control.coordinates = true;
        cluster.commit(&MapCommand::Drain { node: id(0), undo: false });
        // No node has the new map yet when the writes begin.
        cluster.until("the keys are elsewhere", |cluster| cluster.primary_of(&tag) != 0);
        change(&mut cluster, writer, &after);
        check(&mut cluster, &before);
        check(&mut cluster, &after);
    }
}

#[test]
fn a_watch_outlasts_a_failover() {
    let mut cluster = Cluster::settled(Setup { partitions: 4, keeps: true, ..Setup::default() });
    let (tag, writer) = (cluster.key_on(0, "tag"), cluster.connect(1));
    let [before, after] = ["before", "after"].map(|name| watchers(&mut cluster, 2, &tag, name));
    change(&mut cluster, writer, &before);
    cluster.nodes[0].paused = true;
    cluster.fail_over(0);
    (1..3).for_each(|node| cluster.deliver_map(node));
    change(&mut cluster, writer, &after);
    check(&mut cluster, &before);
    check(&mut cluster, &after);
}

#[test]
fn watches_work_while_the_cluster_is_upgraded() {
    let mut cluster = Cluster::settled(Setup { partitions: 4, is_upgrading: true, ..Setup::default() });
    let (tag, writer) = (cluster.key_on(0, "tag"), cluster.connect(0));
    let all = watchers(&mut cluster, 1, &tag, "key");
    let records = cluster.nodes[0].shared.record_counters();
    watch_many_others(&mut cluster, writer, &tag);
    assert_eq!(cluster.nodes[0].shared.record_counters(), records, "earlier releases know no such records");
    change(&mut cluster, writer, &all);
    check(&mut cluster, &all);
}

#[test]
fn flushes_and_trims_count_as_in_redis() {
    let mut cluster = Cluster::settled(Setup::default());
    let (client, writer, key) = (cluster.connect(0), cluster.connect(2), cluster.key_on(1, "list"));
    for (exists, command, is_changed) in [
        (false, "FLUSHALL", false),
        (false, "SWAPDB 0 1", false),
        (false, "LTRIM $ 0 -1", false),
        (true, "FLUSHDB", true),
        (true, "LTRIM $ 0 -1", true),
    ] {
        cluster.call(writer, &format!("DEL {key}"));
        cluster.call(writer, &format!("SET {{{key}}}other 1"));
        if exists {
            cluster.check(writer, &format!("RPUSH {key} a"), "(1)");
        }
        cluster.check(client, &format!("WATCH {key}"), "OK");
        cluster.check(writer, &command.replace('$', &key), "OK");
        assert_eq!(commits(&mut cluster, client, &key), !is_changed, "{command}");
    }
}
