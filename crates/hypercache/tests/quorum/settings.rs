//! Settings and secrets that change while a cluster runs.

use crate::process::{Process, cluster, is_ready, wait_formed, wait_until};
use crate::writes::write_during;
use serde_json::json;
use std::collections::BTreeSet;

fn get(node: &Process, name: &str) -> String {
    node.client().ask(&["CONFIG", "GET", name]).replacen(&format!("{name} "), "", 1)
}

#[test]
fn config_set_holds_on_all_nodes_also_those_that_restart_or_join() {
    let mut nodes = cluster(&["a", "b", "c"], &["--maxmemory", "1gb"]);
    nodes[1].client().check(&[("CONFIG SET maxmemory-policy allkeys-lru maxmemory 100mb", "OK")]);
    let check = |node: &Process| {
        assert_eq!([get(node, "maxmemory"), get(node, "maxmemory-policy")], ["104857600", "allkeys-lru"]);
    };
    nodes.iter().for_each(check);
    nodes[2].terminate();
    nodes[2].restart();
    nodes.push(Process::start("server", "d", Some(&nodes[0]), &[]));
    nodes.iter().for_each(|node| wait_until(node, is_ready));
    nodes.iter().for_each(check);
    assert!(nodes[2].log().contains("CONFIG SET overrides maxmemory (--maxmemory)"));

    let mut client = nodes[0].client();
    assert!(client.ask(&["CONFIG", "SET", "maxmemory", "1", "hz", "many"]).starts_with("-ERR"));
    assert!(client.ask(&["CONFIG", "UNSET", "maxmemory", "port"]).contains("immutable"));
    nodes.iter().for_each(check);
    client.check(&[("CONFIG UNSET maxmemory", "OK")]);
    let gb = "1073741824";
    let differing = json!({"maxmemory": {"a": gb, "b": gb, "c": gb, "d": "0"}});
    wait_until(&nodes[0], |a| a.status()["differing_settings"] == differing);
    assert!(nodes[0].command(&["cluster", "status"]).contains("differ between nodes:\n  maxmemory: a"));

    client.check(&[("CONFIG SET config-scope node timeout 700", "OK")]);
    nodes[1].client().check(&[("CONFIG SET hz 20", "OK")]);
    assert_eq!(
        [get(&nodes[1], "timeout"), get(&nodes[0], "timeout"), get(&nodes[0], "hz")],
        ["0", "700", "10"]
    );
    client.check(&[("CONFIG SET config-scope cluster", "OK"), ("CONFIG GET hz", "hz 20")]);
    client.check(&[("MULTI", "OK"), ("CONFIG SET hz 30", "QUEUED"), ("EXEC", "OK")]);
    wait_until(&nodes[3], |d| get(d, "hz") == "30");
}

#[test]
fn a_password_closes_every_node_even_one_that_restarts_without_a_quorum() {
    let mut nodes = cluster(&["a", "b", "c"], &[]);
    let mut admin = nodes[1].client();
    admin.check(&[("CONFIG SET requirepass x", "OK")]);
    let is_closed = |node: &Process| {
        node.client().check(&[("GET k", "-NOAUTH Authentication required."), ("AUTH x", "OK")]);
        assert_eq!(node.get("/api/cache/k").map(|answer| answer.status), Some(401));
    };
    nodes.iter().for_each(is_closed);
    nodes.push(Process::start("server", "d", Some(&nodes[0]), &[]));
    wait_until(&nodes[3], is_ready);
    is_closed(&nodes[3]);
    admin.check(&[("CONFIG UNSET requirepass", "OK")]);
    nodes.iter().for_each(|node| node.client().check(&[("GET k", "(nil)")]));
    admin.check(&[("CONFIG SET requirepass x", "OK")]);
    nodes.iter_mut().for_each(Process::kill);
    nodes[0].restart();
    wait_until(&nodes[0], |a| a.get("/health").is_some());
    is_closed(&nodes[0]);
}

#[test]
fn every_node_shows_the_password_and_no_file_has_it() {
    const PASSWORD: &str = "correct-horse-battery";
    let mut nodes = cluster(&["a", "b", "c"], &[]);
    nodes[1].client().check(&[(&format!("CONFIG SET requirepass {PASSWORD}"), "OK")]);
    let shown = |node: &Process| {
        let mut client = node.client();
        client.check(&[(&format!("AUTH {PASSWORD}"), "OK")]);
        client.ask(&["CONFIG", "GET", "requirepass"])
    };
    let expected = format!("requirepass {PASSWORD}");
    nodes.iter().for_each(|node| assert_eq!(shown(node), expected));
    nodes[1].kill();
    nodes[1].restart();
    wait_until(&nodes[1], |node| is_ready(node) && shown(node) == expected);
    for node in &nodes {
        let log = node.raft_log();
        assert!(log.contains("requirepass") && !log.contains(PASSWORD) && !node.log().contains(PASSWORD));
    }
}

#[test]
fn a_change_without_a_quorum_reaches_the_others_later_unless_theirs_is_newer() {
    let mut nodes = cluster(&["a", "b", "c"], &[]);
    nodes[1..].iter_mut().for_each(Process::kill);
    wait_until(&nodes[0], |a| a.log().contains("the quorum is lost"));
    nodes[0].client().check(&[("CONFIG SET hz 20 timeout 700", "OK"), ("CONFIG GET hz", "hz 20")]);
    nodes[0].pause();
    nodes[1..].iter_mut().for_each(Process::restart);
    wait_until(&nodes[1], |b| b.status()["quorum"] == true);
    nodes[1].client().check(&[("CONFIG SET hz 30", "OK")]);
    nodes[0].resume();
    for node in &nodes {
        wait_until(node, |node| [get(node, "hz"), get(node, "timeout")] == ["30", "700"]);
    }
}

#[test]
fn the_replication_factor_changes_under_load_and_config_get_shows_it() {
    let mut nodes = cluster(&["a", "b", "c"], &["--replication-factor", "2"]);
    nodes[2].terminate();
    nodes[2].set_flag("--replication-factor", "3");
    nodes[2].restart();
    wait_until(&nodes[2], |c| is_ready(c) && c.log().contains("CONFIG SET replication-factor changes it"));
    assert_eq!(get(&nodes[2], "replication-factor"), "2");
    for factor in [3, 1, 2] {
        let errors = write_during(&mut nodes[0].client(), factor, || {
            nodes[2].client().check(&[(&format!("CONFIG SET replication-factor {factor}"), "OK")]);
            assert_eq!(get(&nodes[1], "replication-factor"), factor.to_string());
            wait_formed(&nodes.iter().collect::<Vec<_>>());
        });
        let status = nodes[0].status();
        let replicas =
            status["members"].as_array().expect("members").iter().filter_map(|it| it["replicas"].as_u64());
        assert_eq!((errors, replicas.sum::<u64>()), (vec![], 256 * (factor as u64 - 1)));
    }
}

/// Adds a page of keys, which may be empty, and returns the next cursor.
fn scan(node: &Process, cursor: &str, keys: &mut BTreeSet<String>) -> String {
    let page = node.client().ask(&["SCAN", cursor, "COUNT", "50"]);
    assert!(!page.starts_with('-'), "{page}");
    let mut words = page.split_whitespace().map(str::to_owned);
    let next = words.next().expect("a cursor");
    keys.extend(words);
    next
}

#[test]
fn the_cluster_secret_changes_node_by_node() {
    let new = "a secret that is long enough";
    let mut nodes = cluster(
        &["a", "b", "c"],
        &["--cluster-secret", "old", "--cluster-secret-also", "", "--partitions", "16"],
    );
    assert!(nodes[0].log().contains("cluster-secret is short"));
    let mut client = nodes[0].client();
    (0..400).for_each(|number| client.check(&[(&format!("SET {{scanned}}{number} v"), "OK")]));
    let mut cursor = "0".to_owned();
    let mut scanned = BTreeSet::new();
    while scanned.is_empty() {
        cursor = scan(&nodes[0], &cursor, &mut scanned);
        assert_ne!(cursor, "0", "the iteration is left unfinished");
    }
    for round in 0..6 {
        let at = round % 3;
        let mut writer = nodes[(at + 1) % 3].client();
        writer.check(&[("SELECT 1", "OK")]);
        let errors = write_during(&mut writer, round, || {
            nodes[at].terminate();
            nodes[at].set_flag("--cluster-secret", new);
            nodes[at].set_flag("--cluster-secret-also", if round < 3 { "old" } else { "" });
            nodes[at].restart();
            wait_until(&nodes[at], is_ready);
            wait_formed(&nodes.iter().collect::<Vec<_>>());
        });
        assert_eq!(errors, [""; 0], "round {round}");
        assert_eq!(get(&nodes[at], "cluster-secret-also"), if round < 3 { "***" } else { "" });
    }
    while cursor != "0" {
        cursor = scan(&nodes[0], &cursor, &mut scanned);
    }
    assert_eq!(scanned.len(), 400, "cursors outlast the secret");
    let stranger = Process::start("server", "d", Some(&nodes[0]), &["--cluster-secret", "old"]);
    wait_until(&stranger, |d| d.log().contains("not registered in a cluster yet"));
}

#[test]
fn a_cluster_gets_its_first_secret_node_by_node() {
    let flags = ["--cluster-secret", "", "--cluster-secret-optional", "no", "--partitions", "16"];
    let mut nodes = cluster(&["a", "b", "c"], &flags);
    nodes[0].client().check(&[("SET kept 1", "OK")]);
    for round in 0..6 {
        let at = round % 3;
        let errors = write_during(&mut nodes[(at + 1) % 3].client(), round, || {
            nodes[at].terminate();
            nodes[at].set_flag("--cluster-secret", "a secret that is long enough");
            nodes[at].set_flag("--cluster-secret-optional", if round < 3 { "yes" } else { "no" });
            nodes[at].restart();
            wait_until(&nodes[at], is_ready);
            wait_formed(&nodes.iter().collect::<Vec<_>>());
        });
        assert_eq!(errors, [""; 0], "round {round}");
    }
    nodes[0].client().check(&[("GET kept", "1")]);
    assert!(nodes[0].log().contains("cluster-secret-optional is on"));
    let stranger = Process::start("server", "d", Some(&nodes[0]), &[]);
    wait_until(&stranger, |d| d.log().contains("not registered in a cluster yet"));
    let mistaken = Process::start("server", "e", None, &["--cluster-secret-optional", "yes"]);
    wait_until(&mistaken, |e| e.log().contains("cluster-secret-optional needs cluster-secret"));
}

#[test]
fn requirepass_changes_a_default_user_that_the_cluster_stores() {
    let file = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(&file, "user default on >old ~* &* +@all -lolwut\n").expect("it is writable");
    let path = file.path().display().to_string();
    let empty = ["--aclfile", "", "--cluster-secret", "a secret that is long enough", "--partitions", "16"];
    let mut nodes = cluster(&["a", "b", "c"], &empty);
    let check = |node: &Process, password: &str| {
        let mut client = node.client();
        assert!(client.ask(&["AUTH", "old"]).starts_with("-WRONGPASS"));
        assert_eq!(client.ask(&["AUTH", password]), "OK");
        assert!(client.ask(&["LOLWUT"]).starts_with("-NOPERM"), "the other rules stay");
    };
    let mut admin = nodes[1].client();
    admin.check(&[("ACL SETUSER default >old -lolwut", "OK"), ("CONFIG SET requirepass new", "OK")]);
    nodes.iter().for_each(|node| check(node, "new"));
    admin.check(&[("CONFIG SET requirepass newer", "OK"), ("CONFIG GET requirepass", "requirepass newer")]);
    // The warning comes once the passwords have differed for two seconds.
    std::thread::sleep(std::time::Duration::from_millis(2_500));
    nodes[2].terminate();
    assert!(nodes.iter().all(|node| !node.log().contains("requirepass has no effect")));
    nodes[2].set_flag("--aclfile", &path);
    nodes[2].restart();
    wait_until(&nodes[2], is_ready);
    check(&nodes[2], "newer");
    // The directive has this value already.
    nodes[2].client().check(&[("AUTH newer", "OK"), ("ACL LOAD", "OK")]);
    let mut admin = nodes[1].client();
    admin.check(&[("AUTH old", "OK"), ("CONFIG SET requirepass newer", "OK")]);
    nodes.iter().for_each(|node| check(node, "newer"));
    assert_eq!(admin.ask(&["CONFIG", "SET", "requirepass", ""]), "OK");
    nodes.iter().for_each(|node| node.client().check(&[("GET k", "(nil)")]));
    nodes[0].kill();
    nodes[2].kill();
    wait_until(&nodes[1], |node| node.client().ask(&["SENTINEL", "CKQUORUM", "m"]).starts_with("-NOQUORUM"));
    assert!(admin.ask(&["CONFIG", "SET", "requirepass", "x"]).contains("no quorum"));
}
