//! CACHE.GET, CACHE.FILL and CACHE.RELEASE in a cluster.

use crate::harness::client::{ClientId, code, text};
use crate::harness::{Cluster, Setup, fails_with};
use protocol::Value;
use std::time::Duration;

const BUSY: &str = r#"["busy" nil nil]"#;
const HIT: &str = r#"["hit" "v" nil]"#;
const MOMENT: Duration = Duration::from_millis(30);

/// A cluster, a client of `node`, and a key of node 0.
fn start(node: usize) -> (Cluster, ClientId, String) {
    let mut cluster = Cluster::settled(Setup::default());
    let (client, key) = (cluster.connect(node), cluster.key_on(0, "page"));
    (cluster, client, key)
}

/// The token at the end of a reply that has this state.
fn token_in(reply: &Value, state: &str) -> String {
    let text = text(reply);
    assert!(text.contains(&format!("[\"{state}\" ")) && !text.contains("nil]"), "{text}");
    text.rsplit('"').nth(1).expect("it ends with a string").to_owned()
}

fn miss(cluster: &mut Cluster, client: ClientId, arguments: &str) -> String {
    token_in(&cluster.call(client, &format!("CACHE.GET {arguments}")), "miss")
}

/// Runs commands that are separated by `; `, and returns the last reply.
fn run_all(cluster: &mut Cluster, client: ClientId, commands: &str) -> Value {
    let mut reply = Value::Null;
    for command in commands.split("; ") {
        reply = cluster.call(client, command);
        assert!(!reply.is_error(), "{command}: {}", text(&reply));
    }
    reply
}

/// One client of each node waits for the key.
fn waiters(cluster: &mut Cluster, key: &str) -> [ClientId; 3] {
    [1, 0, 2].map(|node| {
        let client = cluster.connect(node);
        cluster.send(client, &format!("CACHE.GET {key} WAIT 60000"));
        cluster.run(MOMENT);
        assert_eq!(cluster.reply(client), None);
        client
    })
}

#[test]
fn a_token_fills_its_own_key_once() {
    for node in [0, 1] {
        let (mut cluster, client, key) = start(node);
        cluster.check(client, &format!("CACHE.GET {key} LEASE 0"), r#"["miss" nil nil]"#);
        let (token, other) = (miss(&mut cluster, client, &key), miss(&mut cluster, client, "other"));
        for options in ["", " LEASE 0", " WAIT 20"] {
            cluster.check(client, &format!("CACHE.GET {key}{options}"), BUSY);
        }
        cluster.check(client, "DBSIZE", "(0)");
        cluster.check(client, &format!("CACHE.FILL {key} {other} v"), "(0)");
        assert_eq!(code(&cluster.call(client, &format!("CACHE.FILL {key} {token} v EX 0"))), "ERR");
        cluster.check(client, &format!("CACHE.FILL {key} {token} v EX 99 TAGS 1 a CONTENTTYPE a/b"), "(1)");
        cluster.check(client, &format!("CACHE.FILL {key} {token} again"), "(0)");
        cluster.check(client, &format!("CACHE.RELEASE {key} {token}"), "(0)");
        cluster.check(client, &format!("CACHE.GET {key} WAIT 100"), HIT);
        cluster.check(client, &format!("TTL {key}"), "(99)");
        cluster.check(client, &format!("TAG.LIST {key}"), r#"["a"]"#);
        cluster.check(client, &format!("OBJECT CONTENTTYPE {key}"), r#""a/b""#);
    }
}

/// Commands that void a token for `KEY` with the tag `a`. `FAR` has another primary.
const VOIDING: &[&str] = &[
    "SET KEY new",
    "SET KEY new PX 1",
    "MSET KEY 1 FAR 1",
    "INCR KEY",
    "BF.ADD KEY a",
    "XGROUP CREATE KEY group $ MKSTREAM",
    "SET FAR 1; RENAME FAR KEY",
    "SETRANGE {KEY}large 999999 x; RENAME {KEY}large KEY",
    "SELECT 1; SET KEY 1; MOVE KEY 0; SELECT 0",
    "DEL KEY",
    "DEL FAR KEY",
    "UNLINK KEY",
    "GETDEL KEY",
    "DELEX KEY",
    "DELIFEQ KEY old",
    "EXPIRE KEY 0",
    "PEXPIRE KEY 5",
    "MULTI; DEL KEY; EXEC",
    "MULTI; DEL KEY; SET FAR 1; EXEC",
    "EVAL redis.call('DEL',KEYS[1]) 1 KEY",
    "EVAL redis.call('DEL',KEYS[1]);redis.call('GET','FAR') 1 KEY",
    "FLUSHDB",
    "SELECT 1; FLUSHALL; SELECT 0",
    "SWAPDB 1 0",
    "DELPREFIX pa",
    "TAG.INVALIDATE b a",
    "TAG.INVALIDATE a STALE 10",
    "MULTI; TAG.INVALIDATE a; EXEC",
];

const HARMLESS: &[&str] = &[
    "GET KEY",
    "DEL FAR",
    "DELPREFIX KEYx",
    "TAG.INVALIDATE b",
    "SELECT 1; DEL KEY; FLUSHDB; DELPREFIX pa; TAG.INVALIDATE a; SELECT 0",
];

#[test]
fn writes_deletes_and_invalidations_void_a_token() {
    for node in [0, 1] {
        let (mut cluster, client, key) = start(node);
        let far = cluster.key_on(2, "far");
        for commands in VOIDING.iter().chain(HARMLESS) {
            run_all(&mut cluster, client, "FLUSHALL; TAG.INVALIDATE a");
            let token = miss(&mut cluster, client, &key);
            let named = commands.replace("KEYS", "\0").replace("KEY", &key).replace('\0', "KEYS");
            run_all(&mut cluster, client, &named.replace("FAR", &far));
            let filled = cluster.call(client, &format!("CACHE.FILL {key} {token} v TAGS 1 a"));
            assert_eq!(filled, Value::Integer(HARMLESS.contains(commands).into()), "{commands}");
        }
    }
}

#[test]
fn one_client_refreshes_a_value_that_is_nearly_expired_or_stale() {
    let (mut cluster, client, key) = start(1);
    let token = miss(&mut cluster, client, &key);
    cluster.check(client, &format!("CACHE.FILL {key} {token} v PX 1200 STALE 1"), "(1)");
    let get = format!("CACHE.GET {key} EARLY 1");
    cluster.check(client, &get, HIT);
    cluster.run(Duration::from_millis(300));
    let token = token_in(&cluster.call(client, &get), "hit");
    cluster.check(client, &get, HIT);
    cluster.run(Duration::from_secs(1));
    cluster.check(client, &format!("{get} WAIT 60000"), r#"["stale" "v" nil]"#);
    cluster.check(client, &format!("GET {key}"), "nil");
    cluster.run(Duration::from_secs(1));
    cluster.check(client, &get, BUSY);
    cluster.check(client, &format!("CACHE.FILL {key} {token} v TAGS 1 a"), "(1)");
    // The sweep of an earlier invalidation voids nothing either.
    for (stale, state) in [(10, "stale"), (0, "miss")] {
        cluster.check(client, &format!("TAG.INVALIDATE a STALE {stale}"), "OK");
        let token = token_in(&cluster.call(client, &get), state);
        cluster.run(Duration::from_millis(300));
        cluster.check(client, &format!("CACHE.FILL {key} {token} v TAGS 1 a"), "(1)");
        cluster.check(client, &get, HIT);
    }
}

#[test]
fn when_a_lease_ends_the_first_waiter_gets_the_next_token() {
    let (mut cluster, client, key) = start(1);
    for (lease_ms, end) in [
        (300, "PING"),
        (60_000, "CACHE.RELEASE KEY TOKEN"),
        (60_000, "DEL KEY"),
        (60_000, "DELPREFIX KEY"),
        (60_000, "MULTI; DELPREFIX KEY; EXEC"),
        (60_000, "TAG.INVALIDATE a; CACHE.FILL KEY TOKEN old TAGS 1 a"),
    ] {
        let token = miss(&mut cluster, client, &format!("{key} LEASE {lease_ms}"));
        let (began, [first, others @ ..]) = (cluster.now(), waiters(&mut cluster, &key));
        run_all(&mut cluster, client, &end.replace("KEY", &key).replace("TOKEN", &token));
        let next = token_in(&cluster.wait(first), "miss");
        assert!(cluster.now().since(began) < Duration::from_millis(370), "{end}");
        cluster.check(client, &format!("CACHE.FILL {key} {next} v"), "(1)");
        assert_eq!(others.map(|other| text(&cluster.wait(other))), [HIT; 2], "{end}");
        cluster.check(client, &format!("DEL {key}"), "(1)");
    }
}

#[test]
fn a_new_client_does_not_get_the_token_before_a_waiter() {
    let (mut cluster, client, key) = start(0);
    for (lease_ms, end) in [(60_000, format!("DEL {key}")), (130, "PING".to_owned())] {
        let began = cluster.now();
        miss(&mut cluster, client, &format!("{key} LEASE {lease_ms}"));
        let [first, others @ ..] = waiters(&mut cluster, &key);
        cluster.send(client, &end);
        cluster.send(client, &format!("CACHE.GET {key}"));
        cluster.wait(client);
        assert_eq!(text(&cluster.wait(client)), BUSY);
        while cluster.now().since(began) < Duration::from_millis(200) {
            cluster.check(client, &format!("CACHE.GET {key}"), BUSY);
            cluster.run(Duration::from_millis(1));
        }
        let token = token_in(&cluster.wait(first), "miss");
        cluster.check(client, &format!("CACHE.FILL {key} {token} v"), "(1)");
        assert_eq!(others.map(|other| text(&cluster.wait(other))), [HIT; 2]);
        cluster.check(client, &format!("DEL {key}"), "(1)");
    }
}

#[test]
fn any_write_wakes_all_waiters() {
    let (mut cluster, client, key) = start(0);
    for (write, reply) in [("SET", HIT), ("SADD", "-WRONGTYPE")] {
        miss(&mut cluster, client, &key);
        let waiters = waiters(&mut cluster, &key);
        cluster.call(client, &format!("{write} {key} v"));
        assert!(waiters.iter().all(|waiter| text(&cluster.wait(*waiter)).starts_with(reply)), "{write}");
        cluster.check(client, &format!("DEL {key}"), "(1)");
    }
}

#[test]
fn of_a_late_holder_and_its_successor_the_first_to_fill_wins() {
    let (mut cluster, client, key) = start(1);
    for winner in [0, 1] {
        let late = miss(&mut cluster, client, &format!("{key} LEASE 10"));
        cluster.run(MOMENT);
        let tokens = [late, miss(&mut cluster, client, &key)];
        cluster.check(client, &format!("CACHE.FILL {key} {} v", tokens[winner]), "(1)");
        cluster.check(client, &format!("CACHE.FILL {key} {} other", tokens[1 - winner]), "(0)");
        cluster.check(client, &format!("GETDEL {key}"), r#""v""#);
    }
}

#[test]
fn a_transaction_that_starts_again_takes_and_uses_its_token_once() {
    let (mut cluster, client, key) = start(0);
    let far = cluster.key_on(2, "far");
    let multi = |command: &str| format!("MULTI; EXISTS {far}; {command}; EXEC");
    let script = |command: &str| {
        format!("EVAL return({{redis.call(unpack(ARGV)),redis.call('EXISTS','{far}')}})[1] 1 {key} {command}")
    };
    for wrap in [&multi as &dyn Fn(&str) -> String, &script] {
        let get = wrap(&format!("CACHE.GET {key} WAIT 60000"));
        let token = token_in(&run_all(&mut cluster, client, &get), "miss");
        assert!(text(&run_all(&mut cluster, client, &get)).contains(BUSY));
        run_all(&mut cluster, client, &wrap(&format!("CACHE.FILL {key} {token} v")));
        cluster.check(client, &format!("GETDEL {key}"), r#""v""#);
    }
    let info = text(&cluster.call(client, "INFO stats"));
    for line in ["cache_leases:0", "cache_leases_granted:2", "cache_fills:2", "cache_fills_refused:0"] {
        assert!(info.lines().any(|other| other == line), "{line}: {info}");
    }
    let reply = run_all(&mut cluster, client, "CONFIG RESETSTAT; INFO stats");
    assert!(text(&reply).contains("cache_fills:0"));
}

#[test]
fn a_token_ends_with_its_primary_and_a_waiter_goes_on() {
    let (mut cluster, client, key) = start(1);
    let old = miss(&mut cluster, client, &format!("{key} LEASE 60000"));
    cluster.send(client, &format!("CACHE.GET {key} WAIT 60000"));
    cluster.run(MOMENT);
    cluster.nodes[0].paused = true;
    cluster.fail_over(0);
    let new = token_in(&cluster.wait(client), "miss");
    cluster.check(client, &format!("CACHE.FILL {key} {old} old"), "(0)");
    cluster.check(client, &format!("CACHE.FILL {key} {new} v"), "(1)");
}

#[test]
fn a_token_ends_with_its_store() {
    let (mut cluster, client, key) = start(1);
    for placement in ["spread", "together"] {
        let create = format!("STORE CREATE pages DB 5 PLACEMENT {placement}; SELECT pages");
        run_all(&mut cluster, client, &create);
        let old = miss(&mut cluster, client, &key);
        run_all(&mut cluster, client, &format!("SELECT 0; STORE DROP pages; {create}"));
        cluster.check(client, &format!("CACHE.FILL {key} {old} old"), "(0)");
        miss(&mut cluster, client, &format!("{key} LEASE 100"));
        let new = miss(&mut cluster, client, &format!("{key} WAIT 60000"));
        cluster.check(client, &format!("CACHE.FILL {key} {new} v"), "(1)");
        run_all(&mut cluster, client, "SELECT 0; STORE DROP pages");
    }
}

/// The silent replica may have a fill of the former primary, and be the next to take over.
fn delete_after_a_failover() {
    let mut cluster = Cluster::settled(Setup { copies: 3, ..Setup::default() });
    let key = cluster.key_on(0, "page");
    cluster.nodes[0].paused = true;
    cluster.fail_over(0);
    let (primary, replica) = (cluster.primary_of(&key), cluster.replicas_of(&key)[0]);
    cluster.nodes[replica].paused = true;
    let client = cluster.connect(primary);
    cluster.check(client, &format!("GET {key}"), "nil");
    cluster.send(client, &format!("DEL {key}"));
    cluster.run(MOMENT);
    assert_eq!(cluster.reply(client), None);
    cluster.nodes[replica].paused = false;
    assert_eq!(cluster.wait(client), Value::Integer(0));
}

#[test]
fn a_new_primary_answers_a_delete_of_nothing_only_once_its_replicas_agree() {
    delete_after_a_failover();
    assert!(fails_with("delete-nothing-without-replicas", delete_after_a_failover));
}

#[test]
fn only_a_user_who_may_write_a_key_takes_its_token() {
    let (mut cluster, client, _) = start(0);
    run_all(&mut cluster, client, "ACL SETUSER app on >secret ~own %R~read %W~write +@all; AUTH app secret");
    miss(&mut cluster, client, "own");
    cluster.check(client, "CACHE.GET read LEASE 0", r#"["miss" nil nil]"#);
    for command in ["CACHE.GET read", "CACHE.GET write", "CACHE.FILL read t v", "CACHE.RELEASE read t"] {
        assert_eq!(code(&cluster.call(client, command)), "NOPERM", "{command}");
    }
}

#[test]
fn a_fill_notifies_tracking_clients_and_subscribers() {
    let (mut cluster, client, key) = start(1);
    let (tracker, listener) = (cluster.connect(2), cluster.connect(2));
    run_all(&mut cluster, listener, "CONFIG SET notify-keyspace-events EA; SUBSCRIBE __keyevent@0__:set");
    run_all(&mut cluster, tracker, "HELLO 3; CLIENT TRACKING ON");
    let token = miss(&mut cluster, tracker, &key);
    cluster.check(client, &format!("CACHE.FILL {key} {token} v"), "(1)");
    assert_eq!(text(&cluster.wait(tracker)), format!(r#"["invalidate" ["{key}"]]"#));
    assert_eq!(text(&cluster.wait(listener)), format!(r#"["message" "__keyevent@0__:set" "{key}"]"#));
}

#[test]
fn a_stale_value_of_another_type_is_a_miss() {
    let (mut cluster, client, key) = start(1);
    run_all(&mut cluster, client, &format!("HSET {key} f 1; TAG.ADD {key} t; TAG.INVALIDATE t STALE 100"));
    let token = miss(&mut cluster, client, &key);
    let waiting = waiters(&mut cluster, &key);
    cluster.check(client, &format!("CACHE.FILL {key} {token} v"), "(1)");
    assert_eq!(waiting.map(|it| text(&cluster.wait(it))), [HIT; 3]);
}

#[test]
fn planted_bugs_are_caught() {
    assert!(fails_with("fill-despite-an-invalidated-tag", writes_deletes_and_invalidations_void_a_token));
    assert!(fails_with("keep-the-token-of-a-missing-key", writes_deletes_and_invalidations_void_a_token));
    assert!(fails_with("keep-the-tokens-of-a-prefix", writes_deletes_and_invalidations_void_a_token));
}
