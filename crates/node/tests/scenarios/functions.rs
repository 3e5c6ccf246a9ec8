//! Functions: on every node once a library is loaded, and after whatever happened to a node meanwhile.

use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup};
use protocol::Value;
use std::time::Duration;
use store::eviction::Policy;

const COUNTER: &str = "#!lua name=counter
redis.register_function('bump', function(keys, args) return redis.call('incrby', keys[1], args[1]) end)
redis.register_function{function_name='look', flags={'no-writes'}, callback=function(keys) return redis.call('get', keys[1]) end}";

fn load(cluster: &mut Cluster, client: ClientId, words: &[&str]) -> String {
    let words: Vec<&[u8]> = ["FUNCTION", "LOAD"].iter().chain(words).map(|word| word.as_bytes()).collect();
    cluster.send_words(client, &words);
    text(&cluster.wait(client))
}

fn library(name: &str, function: &str, value: u32) -> String {
    format!("#!lua name={name}\nredis.register_function('{function}', function() return {value} end)")
}

fn clients(cluster: &mut Cluster) -> Vec<ClientId> {
    (0..cluster.setup.nodes).map(|node| cluster.connect(node)).collect()
}

#[test]
fn a_call_does_not_see_a_library_loaded_later_in_its_pipeline() {
    for seed in 0..20 {
        let mut cluster = Cluster::settled(Setup { seed, ..Setup::default() });
        let keys = [0, 1, 2].map(|node| cluster.key_on(node, "k"));
        let client = cluster.connect(0);
        for version in 0..5 {
            cluster.send_words(
                client,
                &[b"FUNCTION", b"LOAD", b"REPLACE", library("a", "f", version).as_bytes()],
            );
            keys.iter().for_each(|key| cluster.send(client, &format!("FCALL f 1 {key}")));
        }
        for version in 0..5 {
            let replies = [(); 4].map(|()| text(&cluster.wait(client)));
            let called = format!("({version})");
            assert_eq!(replies, ["\"a\"", &called, &called, &called], "seed {seed}");
        }
    }
}

#[test]
fn a_function_may_have_keys_of_several_nodes() {
    let mut cluster = Cluster::settled(Setup::default());
    let clients = clients(&mut cluster);
    let keys = [0, 1, 2].map(|node| cluster.key_on(node, "k")).join(" ");
    let code = "#!lua name=many
        redis.register_function('put', function(keys, args)
            for _, key in ipairs(keys) do redis.call('set', key, args[1]) end
            return redis.call('get', keys[3])
        end)
        redis.register_function{function_name='look', flags={'no-writes'}, callback=function(keys)
            redis.pcall('del', keys[1])
            return redis.call('mget', unpack(keys))
        end}
        redis.register_function('find', function(keys, args) return redis.call('get', args[1]) end)";
    assert_eq!(load(&mut cluster, clients[1], &[code]), "\"many\"");
    for (number, &client) in clients.iter().enumerate() {
        cluster.check(client, &format!("FCALL put 3 {keys} {number}"), &format!("\"{number}\""));
        cluster.check(
            client,
            &format!("FCALL_RO look 3 {keys}"),
            &format!("[\"{number}\" \"{number}\" \"{number}\"]"),
        );
        let refused = "-ERR Can not execute a script with write flag using *_ro command.";
        cluster.check(client, &format!("FCALL_RO put 3 {keys} x"), refused);
        for key in keys.split(' ') {
            cluster.check(client, &format!("FCALL find 0 {key}"), &format!("\"{number}\""));
        }
    }
}

#[test]
fn a_transaction_changes_functions_one_after_the_other() {
    let mut cluster = Cluster::settled(Setup::default());
    let client = cluster.connect(0);
    let one = library("one", "first", 1);
    for _ in 0..5 {
        cluster.check(client, "MULTI", "OK");
        for words in [&[&b"FUNCTION"[..], b"LOAD", one.as_bytes()][..], &[b"FUNCTION", b"DELETE", b"one"]] {
            cluster.send_words(client, words);
            assert_eq!(text(&cluster.wait(client)), "QUEUED");
        }
        cluster.check(client, "EXEC", "[\"one\" OK]");
    }
}

#[test]
fn a_function_is_on_every_node_once_it_is_loaded() {
    let mut cluster = Cluster::settled(Setup::default());
    let clients = clients(&mut cluster);
    assert_eq!(load(&mut cluster, clients[1], &[COUNTER]), "\"counter\"");
    let list = text(&cluster.call(clients[1], "FUNCTION LIST WITHCODE"));
    for owner in 0..3 {
        let key = cluster.key_on(owner, "count");
        for (number, &client) in clients.iter().enumerate() {
            cluster.check(client, &format!("FCALL bump 1 {key} 2"), &format!("({})", 2 * number + 2));
            cluster.check(client, &format!("fcall_ro LOOK 1 {key}"), &format!("\"{}\"", 2 * number + 2));
            cluster.check(
                client,
                &format!("FCALL_RO bump 1 {key} 2"),
                "-ERR Can not execute a script with write flag using *_ro command.",
            );
            cluster.check(client, "FUNCTION LIST WITHCODE", &list);
        }
    }
    let client = clients[2];
    cluster.check(client, "FCALL nosuch x", "-ERR Function not found");
    cluster.check(client, "FCALL bump x", "-ERR Bad number of keys provided");
    cluster.check(client, "FCALL bump 2 k", "-ERR Number of keys can't be greater than number of args");
    cluster.check(client, "FCALL bump -1", "-ERR Number of keys can't be negative");
    cluster.check(client, "FUNCTION KILL", "-NOTBUSY No scripts in execution right now.");
    cluster.check(client, "FUNCTION DELETE counter", "OK");
    for client in clients {
        cluster.check(client, "FCALL bump 1 k 1", "-ERR Function not found");
    }
}

#[test]
fn a_replaced_library_no_longer_runs() {
    let mut cluster = Cluster::settled(Setup::default());
    let clients = clients(&mut cluster);
    for version in 1..4 {
        load(&mut cluster, clients[0], &["REPLACE", &library("a", "f", version)]);
        for &client in &clients {
            for owner in 0..3 {
                let key = cluster.key_on(owner, "k");
                cluster.check(client, &format!("FCALL f 1 {key}"), &format!("({version})"));
            }
        }
    }
    let exists = load(&mut cluster, clients[1], &[&library("a", "f", 9)]);
    assert_eq!(exists, "-ERR Library 'a' already exists");
    let exists = load(&mut cluster, clients[1], &[&library("b", "F", 9)]);
    assert_eq!(exists, "-ERR Function F already exists");
}

#[test]
fn libraries_loaded_at_the_same_time_are_all_kept() {
    let mut cluster = Cluster::settled(Setup::default());
    let clients: Vec<_> = (0..6).map(|client| cluster.connect(client % 3)).collect();
    for (number, &client) in clients.iter().enumerate() {
        let code = library(&format!("l{number}"), &format!("f{}", number % 5), 1);
        cluster.send_words(client, &[b"FUNCTION", b"LOAD", code.as_bytes()]);
    }
    let replies: Vec<String> = clients.iter().map(|client| text(&cluster.wait(*client))).collect();
    // Two of them have a function of the same name, and one was first.
    let refused = replies.iter().filter(|reply| *reply == "-ERR Function f0 already exists").count();
    assert_eq!(
        (refused, replies.iter().filter(|reply| reply.starts_with("\"l")).count()),
        (1, 5),
        "{replies:?}"
    );
    let stats = text(&cluster.call(clients[2], "FUNCTION STATS"));
    assert!(stats.ends_with("[\"LUA\" [\"libraries_count\" (5) \"functions_count\" (5)]]]"), "{stats}");
}

#[test]
fn a_node_that_comes_back_has_the_libraries() {
    let mut cluster = Cluster::settled(Setup { keeps: true, ..Setup::default() });
    let client = cluster.connect(0);
    cluster.nodes[2].isolated = true;
    load(&mut cluster, client, &[COUNTER]);
    cluster.nodes[2].isolated = false;
    cluster.run(Duration::from_millis(100));
    let other = cluster.connect(2);
    assert!(text(&cluster.call(other, "FUNCTION LIST")).contains("counter"));
    cluster.restart(2);
    cluster.run(Duration::from_millis(100));
    let other = cluster.connect(2);
    assert!(text(&cluster.call(other, "FUNCTION LIST")).contains("counter"));
}

#[test]
fn payloads_carry_libraries_to_another_cluster() {
    let mut cluster = Cluster::settled(Setup::default());
    let client = cluster.connect(0);
    load(&mut cluster, client, &[COUNTER]);
    let Value::Bulk(payload) = cluster.call(client, "FUNCTION DUMP") else { panic!("no payload") };
    let mut cluster = Cluster::settled(Setup { seed: 2, ..Setup::default() });
    let clients = clients(&mut cluster);
    load(&mut cluster, clients[0], &[&library("other", "bump", 9)]);
    let mut restore = |client: ClientId, policy: &str| {
        cluster.send_words(client, &[b"FUNCTION", b"RESTORE", &payload, policy.as_bytes()]);
        text(&cluster.wait(client))
    };
    assert_eq!(restore(clients[1], "APPEND"), "-ERR Function bump already exists");
    assert_eq!(restore(clients[1], "REPLACE"), "-ERR Function bump already exists");
    assert_eq!(restore(clients[1], "FLUSH"), "OK");
    assert_eq!(restore(clients[2], "APPEND"), "-ERR Library counter already exists");
    assert_eq!(restore(clients[2], "REPLACE"), "OK");
    for client in clients {
        cluster.check(client, "FCALL_RO look 1 k", "nil");
        cluster.check(client, "FUNCTION LIST LIBRARYNAME other", "[]");
    }
}

#[test]
fn functions_run_in_transactions() {
    let mut cluster = Cluster::settled(Setup::default());
    let client = cluster.connect(0);
    load(&mut cluster, client, &[COUNTER]);
    let key = cluster.key_on(1, "count");
    cluster.check(client, "MULTI", "OK");
    cluster.check(client, &format!("SET {key} 40"), "QUEUED");
    cluster.check(client, &format!("FCALL bump 1 {key} 2"), "QUEUED");
    cluster.check(client, &format!("FCALL nosuch 1 {key}"), "QUEUED");
    cluster.check(client, "EXEC", "[OK (42) -ERR Function not found]");
}

#[test]
fn flags_decide_where_and_when_a_function_runs() {
    let flagged = |name: &str, flags: &str, body: &str| {
        format!(
            "#!lua name={name}\nredis.register_function{{function_name='{name}', flags={{{flags}}}, \
             callback=function(keys) return {body} end}}"
        )
    };
    let write = "redis.call('set', keys[1], string.rep('x', 2000000))";
    let limited = Some((0, 1_000_000, Policy::NoEviction));
    let mut cluster = Cluster::settled(Setup { nodes: 1, copies: 1, limited, ..Setup::default() });
    let client = cluster.connect(0);
    for (name, flags, body) in [
        ("plain", "", write),
        ("allowed", "'allow-oom'", write),
        ("reads", "'no-writes'", "redis.call('strlen', keys[1])"),
        ("lies", "'no-writes'", write),
        ("alone", "'no-cluster'", "1"),
        ("any", "'allow-stale','allow-cross-slot-keys'", "1"),
    ] {
        assert_eq!(load(&mut cluster, client, &[&flagged(name, flags, body)]), format!("\"{name}\""));
    }
    cluster.check(client, "FCALL alone 1 k", "(1)");
    cluster.check(client, "FCALL any 1 k", "(1)");
    cluster.check(client, "FCALL allowed 1 k", "OK");
    cluster.check(
        client,
        "FCALL plain 1 k",
        "-OOM allow-oom flag is not set on the script, can not run it when used memory > 'maxmemory'",
    );
    cluster.check(client, "FCALL reads 1 k", "(2000000)");
    cluster.check(
        client,
        "FCALL lies 1 k",
        "-ERR Write commands are not allowed from read-only scripts. script: lies, on @user_function:2.",
    );
    let mut cluster = Cluster::settled(Setup::default());
    let client = cluster.connect(0);
    load(&mut cluster, client, &[&flagged("alone", "'no-cluster'", "1")]);
    cluster.check(client, "FCALL alone 1 k", "-ERR Can not run script on cluster, 'no-cluster' flag is set.");
}

#[test]
fn a_restarted_node_knows_loaded_scripts() {
    let mut cluster = Cluster::settled(Setup::default());
    let client = cluster.connect(0);
    let digest = text(&cluster.call(client, "SCRIPT LOAD return(7)"));
    cluster.restart(2);
    cluster.run(Duration::from_millis(200));
    let client = cluster.connect(2);
    cluster.check(client, &format!("EVALSHA {} 0", digest.trim_matches('"')), "(7)");
}
