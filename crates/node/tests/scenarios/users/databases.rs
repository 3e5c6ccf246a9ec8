//! A user that `db=` limits learns no key name of another database.

use crate::harness::client::{ClientId, code, text};
use crate::harness::{Cluster, Setup};
use std::time::Duration;

/// Rules that allow database 1 alone: in the root selector, and beside a root selector without keys.
const RULES: [&str; 2] = ["+@all ~* &* db=1", "+@connection +@pubsub +@admin &* (+@all ~* db=1)"];

/// A cluster, a client of the default user, and one of the same node that `rules` limit to database 1.
fn with_limited_client(setup: Setup, rules: &str) -> (Cluster, ClientId, ClientId) {
    let mut cluster = Cluster::settled(setup);
    let [admin, limited] = [0, 0].map(|node| cluster.connect(node));
    cluster.check(admin, &format!("ACL SETUSER one on nopass {rules}"), "OK");
    cluster.call(limited, "HELLO 3");
    cluster.check(limited, "AUTH one any", "OK");
    cluster.check(limited, "SELECT 1", "OK");
    (cluster, admin, limited)
}

/// Writes a hash on every node, in databases 0 and 2 as `hidden...` and in database 1 as `own...`.
fn write_everywhere(cluster: &mut Cluster, admin: ClientId) -> Vec<String> {
    for (db, name) in [(0, "hidden"), (1, "own"), (2, "hidden")] {
        cluster.check(admin, &format!("SELECT {db}"), "OK");
        for node in 0..3 {
            cluster.call(admin, &format!("HINCRBY {} field 1", cluster.key_on(node, name)));
        }
    }
    (0..3).map(|node| cluster.key_on(node, "own")).collect()
}

fn received(cluster: &mut Cluster, client: ClientId) -> String {
    cluster.run(Duration::from_millis(30));
    std::iter::from_fn(|| cluster.reply(client)).map(|value| text(&value)).collect()
}

#[test]
fn invalidations_events_and_monitor_lines_name_only_its_own_keys() {
    for rules in RULES {
        for request in ["CLIENT TRACKING ON BCAST", "PSUBSCRIBE *", "MONITOR"] {
            let (mut cluster, admin, limited) = with_limited_client(Setup::default(), rules);
            cluster.check(admin, "CONFIG SET notify-keyspace-events AKESTIV", "OK");
            assert_eq!(code(&cluster.call(limited, request)), "");
            let own = write_everywhere(&mut cluster, admin);
            let seen = received(&mut cluster, limited);
            assert!(own.iter().all(|key| seen.contains(key)), "{rules}, {request}: {seen}");
            assert!(!seen.contains("hidden"), "{rules}, {request}: {seen}");

            cluster.check(admin, "ACL SETUSER one db=3 clearselectors", "OK");
            write_everywhere(&mut cluster, admin);
            assert_eq!(received(&mut cluster, limited), "", "{request} follows a change of the rules");
        }
    }
}

#[test]
fn a_tracked_key_is_not_invalidated_by_its_namesake_in_a_closed_database() {
    let (mut cluster, admin, limited) = with_limited_client(Setup::default(), RULES[0]);
    cluster.check(limited, "CLIENT TRACKING ON", "OK");
    for node in 0..3 {
        let key = cluster.key_on(node, "key");
        cluster.check(limited, &format!("GET {key}"), "nil");
        for (db, expected) in [(0, String::new()), (1, format!("[\"invalidate\" [\"{key}\"]]"))] {
            cluster.check(admin, &format!("SELECT {db}"), "OK");
            cluster.check(admin, &format!("SET {key} v"), "OK");
            assert_eq!(received(&mut cluster, limited), expected, "database {db}");
        }
    }
}

#[test]
fn during_an_upgrade_a_broadcast_from_another_node_names_no_key() {
    let setup = Setup { is_upgrading: true, ..Setup::default() };
    let (mut cluster, admin, limited) = with_limited_client(setup, RULES[0]);
    cluster.check(limited, "CLIENT TRACKING ON BCAST", "OK");
    cluster.run(Duration::from_millis(10));
    cluster.check(admin, &format!("SET {} v", cluster.key_on(1, "hidden")), "OK");
    assert_eq!(received(&mut cluster, limited), "[\"invalidate\" nil]");
}

#[test]
fn reports_over_other_databases_are_refused() {
    for rules in RULES {
        let (mut cluster, _, limited) = with_limited_client(Setup::default(), rules);
        for request in [
            "BIGKEYS",
            "BIGKEYS PREFIXES",
            "HOTKEYS",
            "HOTKEYS COUNT 1",
            "HOTKEYS GET",
            "SLOWLOG GET",
            "COMMANDLOG GET 1 LARGE-REPLY",
            "ACL LOG",
            "CLUSTER GETKEYSINSLOT 0 1",
        ] {
            cluster.check(limited, request, "-NOPERM No permissions to access database");
        }
    }
}

#[test]
fn a_user_of_one_store_begins_in_it() {
    let mut cluster = Cluster::settled(Setup::default());
    let admin = cluster.connect(0);
    for line in [
        "STORE CREATE pages PLACEMENT together",
        "SELECT pages",
        "SET k page",
        "ACL SETUSER web on >pw ~* +@all db=pages",
        "ACL SETUSER both on >pw ~* +@all db=pages,0",
        "ACL SETUSER early on >pw ~* +@all db=missing",
    ] {
        cluster.check(admin, line, "OK");
    }
    let mut read_after = |login: &str| {
        let client = cluster.connect(1);
        [login, "STRLEN k"].into_iter().for_each(|line| cluster.send(client, line));
        cluster.wait(client);
        text(&cluster.wait(client))
    };
    assert_eq!(
        ["AUTH web pw", "HELLO 3 AUTH web pw", "AUTH both pw"].map(&mut read_after),
        ["(4)", "(4)", "(0)"]
    );
    assert!(
        read_after("AUTH early pw")
            .contains("NOPERM No permissions to access database: no such store 'missing'")
    );
}
