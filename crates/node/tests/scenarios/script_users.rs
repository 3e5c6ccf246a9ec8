//! What a script calls is checked against the user who runs it, on whatever node that is.

use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup};
use parking_lot::Mutex;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tracing::span;

fn eval(cluster: &mut Cluster, client: ClientId, script: &str, key: &str) -> String {
    cluster.send_words(client, &[b"EVAL", script.as_bytes(), b"1", key.as_bytes()]);
    text(&cluster.wait(client))
}

/// A cluster with an operator and alice on each node; alice may run scripts, and some GET and PUBLISH.
fn with_alice(seed: u64) -> (Cluster, Vec<ClientId>, Vec<ClientId>) {
    let mut cluster = Cluster::settled(Setup { seed, ..Setup::default() });
    let operators: Vec<ClientId> = (0..3).map(|node| cluster.connect(node)).collect();
    let rules = "on >pw ~a* &news +eval +evalsha +fcall +get +publish +multi +exec +auth +info";
    cluster.check(operators[0], &format!("ACL SETUSER alice {rules}"), "OK");
    let clients: Vec<ClientId> = (0..3).map(|node| cluster.connect(node)).collect();
    for &client in &clients {
        cluster.check(client, "AUTH alice pw", "OK");
    }
    (cluster, operators, clients)
}

#[test]
fn commands_keys_and_channels_are_checked_wherever_a_script_runs() {
    let (mut cluster, operators, clients) = with_alice(1);
    for (owner, &operator) in operators.iter().enumerate() {
        let key = cluster.key_on(owner, "a");
        cluster.check(operator, &format!("SET {key} v"), "OK");
        for &client in &clients {
            for (script, expected) in [
                ("return redis.call('get', KEYS[1])", "\"v\""),
                (
                    "return redis.call('set', KEYS[1], 1)",
                    "-ERR ACL failure in script: User alice has no permissions to run the 'set' command script: ",
                ),
                (
                    "return redis.call('get', 'b')",
                    "-ERR ACL failure in script: No permissions to access a key script: ",
                ),
                (
                    "return redis.call('publish', 'other', 1)",
                    "-ERR ACL failure in script: No permissions to access a channel script: ",
                ),
                ("return redis.call('publish', 'news', 1)", "(0)"),
                ("return redis.pcall('del', KEYS[1])['err']", "\"ERR ACL failure in script: User alice"),
                ("return {redis.acl_check_cmd('get', 'a'), redis.acl_check_cmd('get', 'b')}", "[(1) nil]"),
            ] {
                let reply = eval(&mut cluster, client, script, &key);
                assert!(reply.starts_with(expected), "{script}: {reply}");
            }
        }
        cluster.check(operator, &format!("GET {key}"), "\"v\"");
    }
    let key = cluster.key_on(0, "b");
    let reply = eval(&mut cluster, clients[1], "return 1", &key);
    assert_eq!(reply, "-NOPERM No permissions to access a key", "its own keys are checked before");
}

#[test]
fn functions_and_transactions_do_not_bypass_acls() {
    let (mut cluster, operators, clients) = with_alice(2);
    let key = cluster.key_on(0, "a");
    let code = "#!lua name=l\nredis.register_function('put', function(keys) return redis.call('set', keys[1], 'x') end)";
    cluster.send_words(operators[2], &[b"FUNCTION", b"LOAD", code.as_bytes()]);
    assert_eq!(text(&cluster.wait(operators[2])), "\"l\"");
    let refused =
        "ERR ACL failure in script: User alice has no permissions to run the 'set' command script: put";
    for &client in &clients {
        let reply = text(&cluster.call(client, &format!("FCALL put 1 {key}")));
        assert!(reply.contains(refused), "{reply}");
        cluster.check(client, "MULTI", "OK");
        cluster.check(client, &format!("GET {key}"), "QUEUED");
        cluster.check(client, &format!("FCALL put 1 {key}"), "QUEUED");
        let reply = text(&cluster.call(client, "EXEC"));
        assert!(reply.starts_with("[nil -ERR ACL failure") && reply.contains(refused), "{reply}");
    }
    cluster.check(operators[1], "ACL SETUSER alice +set", "OK");
    cluster.check(clients[1], &format!("FCALL put 1 {key}"), "OK");
}

#[test]
fn refusals_are_in_the_log_of_the_node_that_was_asked() {
    let (mut cluster, operators, clients) = with_alice(3);
    for (node, &client) in clients.iter().enumerate() {
        for owner in 0..3 {
            let key = cluster.key_on(owner, "a");
            eval(&mut cluster, client, "return redis.call('del', KEYS[1])", &key);
        }
        cluster.run(Duration::from_millis(20));
        let log = text(&cluster.call(operators[node], "ACL LOG"));
        let entry = "\"count\" (3) \"reason\" \"command\" \"context\" \"lua\" \"object\" \"del\" \"username\" \"alice\"";
        assert!(log.contains(entry), "{log}");
        cluster.check(operators[node], "ACL LOG RESET", "OK");
    }
}

#[test]
fn users_with_limits_run_scripts_over_several_nodes() {
    let (mut cluster, operators, clients) = with_alice(4);
    cluster.check(operators[0], "ACL SETUSER alice +mget +set", "OK");
    let keys = [0, 1, 2].map(|node| cluster.key_on(node, "a"));
    let secret = cluster.key_on(1, "b");
    let run = |cluster: &mut Cluster, client: ClientId, script: &str| {
        let mut words = vec![&b"EVAL"[..], script.as_bytes(), b"3"];
        words.extend(keys.iter().map(String::as_bytes));
        words.push(secret.as_bytes());
        cluster.send_words(client, &words);
        text(&cluster.wait(client))
    };
    for (node, &client) in clients.iter().enumerate() {
        let script = "for _, key in ipairs(KEYS) do redis.call('set', key, 'x') end return redis.call('mget', unpack(KEYS))";
        assert_eq!(run(&mut cluster, client, script), "[\"x\" \"x\" \"x\"]");
        for (script, expected) in [
            (
                "return redis.call('get', ARGV[1])",
                "-ERR ACL failure in script: No permissions to access a key script: ",
            ),
            (
                "return redis.call('del', KEYS[3])",
                "-ERR ACL failure in script: User alice has no permissions",
            ),
            (
                "return {redis.acl_check_cmd('get', KEYS[1]), redis.acl_check_cmd('get', ARGV[1])}",
                "[(1) nil]",
            ),
        ] {
            let reply = run(&mut cluster, client, script);
            assert!(reply.starts_with(expected), "{script}: {reply}");
        }
        let log = text(&cluster.call(operators[node], "ACL LOG"));
        assert!(log.contains("\"object\" \"del\" \"username\" \"alice\""), "{log}");
        cluster.check(client, "MULTI", "OK");
        assert_eq!(run(&mut cluster, client, "return redis.call('get', KEYS[2])"), "QUEUED");
        assert_eq!(run(&mut cluster, client, "return redis.call('get', ARGV[1])"), "QUEUED");
        let reply = text(&cluster.call(client, "EXEC"));
        assert!(reply.starts_with("[\"x\" -ERR ACL failure"), "{reply}");
    }
}

/// Keeps what scripts write to the server's log.
#[derive(Clone, Default)]
struct ScriptLog(Arc<Mutex<Vec<String>>>);

impl tracing::Subscriber for ScriptLog {
    fn enabled(&self, metadata: &tracing::Metadata<'_>) -> bool {
        metadata.target() == "script"
    }

    fn event(&self, event: &tracing::Event<'_>) {
        event.record(&mut |_: &tracing::field::Field, line: &dyn std::fmt::Debug| {
            self.0.lock().push(format!("{line:?}"));
        });
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}
    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}
    fn enter(&self, _: &span::Id) {}
    fn exit(&self, _: &span::Id) {}
}

#[test]
fn the_log_has_each_line_once_and_no_guess() {
    const SCRIPT: &str = "local value = redis.call('get', KEYS[2]) redis.call('incr', KEYS[1]) \
        redis.log(redis.LOG_WARNING, ARGV[1] .. ' saw ' .. tostring(value)) return value";
    const USERS: [&str; 3] = ["alice", "bob", "default"];
    let log = ScriptLog::default();
    tracing::subscriber::set_global_default(log.clone()).expect("no other test sets one");
    let mut cluster = Cluster::settled(Setup { workers: 1, ..Setup::default() });
    let (operator, counter) = (cluster.connect(0), cluster.key_on(1, "counter"));
    // The key at the clients' node is read at once, and that reply is at hand when the next script needs a guess.
    let keys = USERS.map(|user| cluster.key_on(if user == "alice" { 0 } else { 2 }, user));
    for (user, key) in USERS.iter().zip(&keys) {
        cluster.check(operator, &format!("SET {key} {user}"), "OK");
        if *user != "default" {
            cluster.check(operator, &format!("ACL SETUSER {user} on nopass +@all ~{key} ~{counter}"), "OK");
        }
    }
    let mut clients: Vec<_> = (0..12).map(|at| (cluster.connect(0), USERS[at % 3], &keys[at % 3])).collect();
    clients.iter().for_each(|(client, user, _)| cluster.check(*client, &format!("AUTH {user} x"), "OK"));
    for _ in 0..clients.len() {
        clients.rotate_left(1);
        for (client, user, key) in &clients {
            cluster.send_words(*client, &["EVAL", SCRIPT, "2", &counter, key, user].map(str::as_bytes));
        }
        for (client, user, _) in &clients {
            assert_eq!(text(&cluster.wait(*client)), format!("\"{user}\""));
        }
    }
    let lines = log.0.lock();
    let seen: BTreeSet<_> = lines.iter().filter_map(|line| line.split_once(" saw ")).collect();
    assert_eq!(seen, BTreeSet::from(USERS.map(|user| (user, user))));
    assert_eq!(lines.iter().filter(|line| line.contains(" saw ")).count(), clients.len().pow(2));
}
