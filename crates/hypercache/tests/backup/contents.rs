//! What a backup holds, and who can load it.

use crate::process::Process;
use crate::support::{Client, Wait, free_ports, wait};
use crate::{backup, cluster, fails, restore, scratch_file, succeeds};
use std::process::{Child, Command, Stdio};

/// A backup of [`fill_all`] in format 1. It is kept forever.
pub(crate) const FIXTURE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/backup/fixtures/format-1.rdb");
const LIBRARY: &str = "#!lua name=answers\nredis.register_function('answer', function() return 42 end)";

/// A write, a read, and its reply.
type Case = (&'static str, &'static str, &'static str);

/// What Redis 7.0 has.
const PLAIN: &[Case] = &[
    ("SET text hello", "GET text", "hello"),
    ("SET number -12 PXAT 99999999999999", "PEXPIRETIME number", "99999999999999"),
    ("RPUSH list a b a", "LRANGE list 0 -1", "a b a"),
    ("SADD set 2 1", "SMEMBERS set", "1 2"),
    ("HSET hash f v", "HGETALL hash", "f v"),
    ("ZADD scores 1.5 a -inf b", "ZRANGE scores 0 -1 WITHSCORES", "b -inf a 1.5"),
    ("SELECT 15", "SELECT 15", "OK"),
    ("SET text other", "GET text", "other"),
];
const FILTERS: &[Case] = &[
    ("BF.ADD bloom a", "BF.MEXISTS bloom a b", "1 0"),
    ("CF.ADD cuckoo a", "CF.MEXISTS cuckoo a b", "1 0"),
    ("PEXPIREAT cuckoo 99999999999999", "PEXPIRETIME cuckoo", "99999999999999"),
];
const OTHERS: &[Case] = &[
    ("XADD stream 1-1 f v", "XRANGE stream - +", "1-1 f v"),
    ("XGROUP CREATE stream group 0", "XLEN stream", "1"),
    ("XREADGROUP GROUP group reader STREAMS stream >", "XPENDING stream group", "1 1-1 1-1 reader 1"),
    ("HSET session f v g w", "HGET session g", "w"),
    ("HPEXPIREAT session 9999999999999 FIELDS 1 f", "HPEXPIRETIME session FIELDS 2 f g", "9999999999999 -1"),
    ("ACL SETUSER app on >secret ~text +get (~list +llen)", "ACL DRYRUN app LLEN list", "OK"),
];

fn fill(node: &Process, cases: &[Case]) {
    let mut client = node.client();
    assert_eq!(client.ask(&["FUNCTION", "LOAD", LIBRARY]), "answers");
    for (write, ..) in cases {
        let reply = client.ask(&write.split(' ').collect::<Vec<_>>());
        assert!(!reply.starts_with('-'), "{write}: {reply}");
    }
}

fn check(client: &mut Client, cases: &[Case]) {
    client.check(&[("FCALL answer 0", "42")]);
    cases.iter().for_each(|(_, read, reply)| client.check(&[(read, reply)]));
}

fn fill_all(node: &Process) {
    fill(node, &[OTHERS, PLAIN, FILTERS].concat());
}

fn check_all(node: &Process) {
    check(&mut node.client(), &[OTHERS, PLAIN, FILTERS].concat());
    node.client().check(&[("DBSIZE", "8"), ("AUTH app secret", "OK"), ("GET text", "hello")]);
}

#[test]
fn all_types_databases_functions_and_users_come_back() {
    let source = cluster(2, &["--appendonly", "yes"]);
    let target = cluster(1, &[]);
    let file = scratch_file();
    fill_all(&source[0]);
    let report = succeeds(&mut backup(&file, &source[1]));
    assert!(report.starts_with("keys: 11, function libraries: 1, users: 2,"), "{report}");
    succeeds(&mut restore(&file, &target[0]));
    check_all(&target[0]);
}

#[test]
fn json_documents_come_back() {
    let source = &cluster(1, &[])[0];
    let target = &cluster(1, &[])[0];
    let file = scratch_file();
    let large = format!("[{}null]", r#"{"b":0.5,"a":"é"},"#.repeat(20_000));
    assert_eq!(source.client().ask(&["JSON.MSET", "large", "$", &large, "small", "$", "7"]), "OK");
    source.client().check(&[("PEXPIREAT small 99999999999999", "1")]);
    succeeds(&mut backup(&file, source));
    succeeds(&mut restore(&file, target));
    target.client().check(&[
        ("JSON.GET large", &large),
        ("JSON.GET small", "7"),
        ("PEXPIRETIME small", "99999999999999"),
    ]);
}

#[test]
fn the_first_format_is_restored_and_existing_keys_need_a_flag() {
    let node = &cluster(1, &[])[0];
    node.client().check(&[("MSET own 1 text 2", "OK")]);
    fails(&mut restore(FIXTURE, node), "holds 2 keys");
    succeeds(restore(FIXTURE, node).args(["--replace", "--no-users"]));
    node.client().check(&[("MGET own text", "1 hello"), ("ACL USERS", "default")]);
    succeeds(restore("-", node).arg("--flush").stdin(std::fs::File::open(FIXTURE).expect("it is there")));
    check_all(node);
}

/// Release 0.2.0 wrote both files from the same data, the second for a Valkey.
#[test]
fn stored_backups_with_stores_indexes_and_tags_are_restored() {
    for name in ["format-1-stores.rdb", "format-1-valkey.rdb"] {
        let node = &cluster(1, &[])[0];
        succeeds(&mut restore(std::path::Path::new(FIXTURE).with_file_name(name), node));
        let mut client = node.client();
        let pages = client.ask(&["STORE", "INFO", "pages"]);
        assert!(pages.contains("compression always"), "{name}: {pages}");
        client.check(&[
            ("FT.SEARCH titles kept NOCONTENT", "1 doc:1"),
            ("TAG.LIST tagged", "t"),
            ("OBJECT CONTENTTYPE tagged", "a/b"),
            ("HPEXPIRETIME session FIELDS 2 f g", "9999999999999 -1"),
            ("XPENDING saved g", "3 1-1 1-3 a 1 b 2"),
            ("SELECT jobs", "OK"),
            ("LRANGE queue 0 -1", "job"),
            ("SELECT pages", "OK"),
            ("GET page", "v"),
        ]);
    }
}

/// A new cluster wrote the stored file, after `PLACEMENT SET jobs: 2`, `PLACEMENT DEL dramatiq:` and `SET jobs:a:b:c v`.
#[test]
fn prefix_rules_come_back_unless_keys_are_in_their_way() {
    const RULES: &str = "bull: 1 jobs: 2 laravel-database-queues: 1 laravel_database_queues: 1";
    let (source, file) = (&cluster(1, &[])[0], scratch_file());
    succeeds(&mut restore(std::path::Path::new(FIXTURE).with_file_name("format-1-placement.rdb"), source));
    source.client().check(&[("PLACEMENT LIST", RULES), ("GET jobs:a:b:c", "v")]);
    succeeds(&mut backup(&file, source));
    let target = cluster(2, &[]);
    target[0].client().check(&[("SET jobs:own 1", "OK")]);
    let report = succeeds(restore(&file, &target[0]).arg("--replace"));
    assert!(report.contains(r#"the rule for the prefix "jobs:" stays as it is"#), "{report}");
    target[1].client().check(&[("MGET jobs:own jobs:a:b:c", "1 v")]);
    succeeds(restore(&file, &target[0]).arg("--flush"));
    target[1].client().check(&[("PLACEMENT LIST", RULES), ("GET jobs:a:b:c", "v")]);
}

#[test]
fn keys_in_the_way_of_a_placement_are_named_before_anything_changes() {
    let (source, target, file) = (&cluster(1, &[])[0], &cluster(1, &[])[0], scratch_file());
    source.client().check(&[
        ("STORE CREATE first DB 4", "OK"),
        ("STORE CREATE jobs DB 5 PLACEMENT together", "OK"),
        ("SELECT 5", "OK"),
        ("SET job 1", "OK"),
    ]);
    succeeds(&mut backup(&file, source));
    target.client().check(&[("SELECT 5", "OK"), ("SET own 1", "OK")]);
    for flag in ["--missing", "--replace"] {
        fails(restore(&file, target).arg(flag), "jobs needs PLACEMENT together, but database 5");
        target.client().check(&[("STORES", "default")]);
    }
    for flag in ["--flush", "--replace", "--missing"] {
        succeeds(restore(&file, target).arg(flag));
        target.client().check(&[("SELECT jobs", "OK"), ("KEYS *", "job")]);
    }
}

#[test]
fn requirepass_works_after_a_restore_and_is_never_overridden_in_silence() {
    let node = &cluster(1, &[])[0];
    let file = scratch_file();
    succeeds(&mut backup(&file, node));
    succeeds(&mut restore(&file, node));
    let mut admin = node.client();
    admin.check(&[("CONFIG SET requirepass x", "OK")]);
    node.client().check(&[("GET k", "-NOAUTH Authentication required.")]);
    admin.check(&[("ACL SETUSER default nopass", "OK")]);
    crate::wait_logged(node, "requirepass has no effect");
}

#[test]
fn large_values_come_back_in_parts() {
    const FILL: &str = "for i = 1, 1500 do local e = string.rep(i .. '-', 200) redis.call('rpush', 'l', e) \
        redis.call('sadd', 's', e) redis.call('hset', 'h', i, e) redis.call('zadd', 'z', i / 7, e) \
        redis.call('append', 't', e) end return redis.call('pexpireat', 'l', 99999999999999)";
    let one = cluster(1, &[]);
    let two = cluster(2, &[]);
    let file = scratch_file();
    let read = |node: &Process| {
        let ask = |command: &str| node.client().ask(&command.split(' ').collect::<Vec<_>>());
        let mut words = ask("HGETALL h").split(' ').map(str::to_owned).collect::<Vec<_>>();
        words.sort();
        (
            words,
            ["LRANGE l 0 -1", "SORT s ALPHA", "ZRANGE z 0 -1 WITHSCORES", "GET t", "PEXPIRETIME l"].map(ask),
        )
    };
    assert_eq!(one[0].client().ask(&["EVAL", FILL, "0"]), "1");
    let expected = read(&one[0]);
    for (from, to) in [(&one[0], &two[0]), (&two[1], &one[0])] {
        succeeds(&mut backup(&file, from));
        succeeds(restore(&file, to).arg("--replace"));
        assert!(read(to) == expected);
    }
}

#[test]
fn passwords_are_needed_and_a_restore_does_not_remove_them() {
    let node = &cluster(1, &[])[0];
    let file = scratch_file();
    let secret = scratch_file();
    node.client().check(&[
        ("ACL SETUSER saver on >pw +ping +replconf +sync", "OK"),
        ("ACL SETUSER default >closed", "OK"),
    ]);
    fails(&mut backup(&file, node), "NOAUTH");
    fails(backup(&file, node).args(["--requirepass", "saver:pw"]), "--no-users");
    assert!(
        succeeds(backup(&file, node).args(["--requirepass", "saver:pw", "--no-users"])).contains("users: 0")
    );
    let report = succeeds(restore(FIXTURE, node).env("HYPERCACHE_REQUIREPASS", "closed"));
    assert!(report.contains("user default keeps"), "{report}");
    std::fs::write(&secret, "closed\n").expect("a temporary file");
    succeeds(backup(&file, node).env("HYPERCACHE_REQUIREPASS_FILE", &secret));
    let open = &cluster(1, &[])[0];
    succeeds(&mut restore(&file, open));
    for mut client in [node, open].map(Process::client) {
        assert!(client.ask(&["GET", "text"]).starts_with("-NOAUTH"));
        client.check(&[("AUTH closed", "OK"), ("ACL USERS", "app default saver")]);
    }
}

struct Redis(Child);

impl Drop for Redis {
    fn drop(&mut self) {
        if self.0.kill().is_ok() {
            wait(&mut self.0);
        }
    }
}

#[test]
#[ignore = "needs the program redis-server"]
fn redis_loads_what_redis_cli_fetches() {
    let nodes = cluster(3, &[]);
    let dir = tempfile::tempdir().expect("a temporary directory");
    fill(&nodes[0], &[FILTERS, PLAIN].concat());
    assert!(nodes[0].client().ask(&["SYNC"]).contains("needs REPLCONF capa eof"));
    for (option, cases, keys) in [("--rdb", PLAIN, "6"), ("--functions-rdb", &[][..], "0")] {
        let ours = nodes[1].ports[0].to_string();
        let port = free_ports()[0];
        succeeds(Command::new("redis-cli").current_dir(&dir).args(["-p", &ours, option, "dump.rdb"]));
        let mut server = Command::new("redis-server");
        server
            .current_dir(&dir)
            .args(["--bind", "127.0.0.1", "--port", &port.to_string()])
            .stdout(Stdio::null());
        let _redis = Redis(server.spawn().expect("`cargo xtask ci` installs it"));
        let wait = Wait::begin();
        while Client::connect(port).is_none_or(|mut client| client.ask(&["DBSIZE"]) != keys) {
            assert!(wait.has_time_left(), "Redis does not load the file of {option}");
        }
        check(&mut Client::connect(port).expect("it listens"), cases);
    }
}
