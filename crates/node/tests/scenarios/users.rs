//! Users: changed on one node and in force on all of them, checked wherever a command can run.

mod databases;
mod tokens;

use crate::harness::client::{code, text};
use crate::harness::{Cluster, Setup};
use std::time::Duration;

fn cluster(seed: u64) -> Cluster {
    Cluster::settled(Setup { seed, ..Setup::default() })
}

#[test]
fn a_user_is_on_every_node_when_it_is_confirmed() {
    let mut cluster = cluster(1);
    let admin = cluster.connect(0);
    cluster.check(admin, "ACL SETUSER alice on >pw ~a* +get +set +ping", "OK");
    for node in 0..3 {
        let client = cluster.connect(node);
        cluster.check(client, "AUTH alice pw", "OK");
        cluster.check(
            client,
            "ACL WHOAMI",
            "-NOPERM User alice has no permissions to run the 'acl|whoami' command",
        );
        cluster.check(client, "SET a1 x", "OK");
        cluster.check(client, "GET a1", "\"x\"");
        cluster.check(client, "GET b1", "-NOPERM No permissions to access a key");
        cluster.check(client, "DEL a1", "-NOPERM User alice has no permissions to run the 'del' command");
    }
}

#[test]
fn every_command_of_a_pipeline_is_checked() {
    for (nodes, copies, workers) in [(1, 1, 1), (1, 1, 2), (3, 2, 1)] {
        let mut cluster = Cluster::settled(Setup { nodes, copies, workers, ..Setup::default() });
        let (admin, client) = (cluster.connect(0), cluster.connect(0));
        cluster.check(admin, "ACL SETUSER alice on nopass ~a* %R~r* %W~w* +get +set +mget", "OK");
        cluster.check(client, "AUTH alice x", "OK");
        let allowed = ["SET a1 x", "GET a1", "GET r1", "SET w1 x", "MGET a1 a2 a3 a4 a5 a6 a7 a8 r1"];
        let denied = [
            "GET b1",
            "SET r1 x",
            "GET w1",
            "SET w1 x GET",
            "PING",
            "DEL a1",
            "MGET a1 a2 a3 a4 a5 a6 a7 a8 b1",
        ];
        let pairs =
            allowed.iter().flat_map(|first| denied.iter().flat_map(move |second| [first, first, second]));
        pairs.clone().for_each(|command| cluster.send(client, command));
        for command in pairs {
            let reply = text(&cluster.wait(client));
            assert_eq!(reply.starts_with("-NOPERM"), denied.contains(command), "{command}: {reply}");
        }
        cluster.check(admin, "MGET a1 r1", "[\"x\" nil]");
    }
}

#[test]
fn a_revoked_permission_applies_on_the_fast_path() {
    let mut cluster = cluster(2);
    let (admin, client) = (cluster.connect(0), cluster.connect(0));
    cluster.check(admin, "ACL SETUSER alice on nopass ~* &* +@all -acl", "OK");
    cluster.check(client, "AUTH alice x", "OK");
    let keys = [cluster.key_on(0, "k"), cluster.key_on(1, "k")];
    for key in &keys {
        cluster.check(client, &format!("SET {key} 1"), "OK");
    }
    cluster.check(admin, "ACL SETUSER alice -get", "OK");
    // All of them have arrived before the first is run.
    for key in keys.iter().cycle().take(8) {
        cluster.send(client, &format!("GET {key}"));
    }
    for _ in 0..8 {
        assert_eq!(code(&cluster.wait(client)), "NOPERM");
    }
}

#[test]
fn a_deleted_user_is_disconnected_on_all_nodes() {
    let mut cluster = cluster(3);
    let admin = cluster.connect(0);
    cluster.check(admin, "ACL SETUSER alice on nopass ~* &* +@all", "OK");
    let clients: Vec<_> = (0..3).map(|node| cluster.connect(node)).collect();
    for &client in &clients {
        cluster.check(client, "AUTH alice x", "OK");
    }
    cluster.check(admin, "ACL DELUSER alice nobody", "(1)");
    cluster.run(Duration::from_millis(50));
    for &client in &clients {
        assert!(cluster.is_closed(client), "{client:?}");
    }
    cluster.check(admin, "PING", "PONG");
}

#[test]
fn a_revoked_channel_delivers_no_messages() {
    let mut cluster = cluster(4);
    let admin = cluster.connect(0);
    cluster.check(admin, "ACL SETUSER alice on nopass &news &other +@all", "OK");
    let (news, other) = (cluster.connect(1), cluster.connect(1));
    for (client, channel) in [(news, "news"), (other, "other")] {
        cluster.check(client, "AUTH alice x", "OK");
        cluster.call(client, &format!("SUBSCRIBE {channel}"));
    }
    cluster.check(admin, "ACL SETUSER alice resetchannels &news", "OK");
    cluster.run(Duration::from_millis(50));
    assert!(!cluster.is_closed(news) && cluster.is_closed(other));
}

#[test]
fn transactions_are_checked_twice() {
    let mut cluster = cluster(5);
    let (admin, client) = (cluster.connect(0), cluster.connect(1));
    cluster.check(admin, "ACL SETUSER alice on nopass ~* &* +@all", "OK");
    cluster.check(client, "AUTH alice x", "OK");
    cluster.check(client, "MULTI", "OK");
    cluster.check(client, "SET k 1", "QUEUED");
    cluster.check(client, "INCR k", "QUEUED");
    cluster.check(client, "PING", "QUEUED");
    cluster.check(admin, "ACL SETUSER alice -incr -ping", "OK");
    let reply = text(&cluster.call(client, "EXEC"));
    let gone =
        "no longer allowed for the following reason: no permission to execute the command or subcommand";
    assert_eq!(reply.matches(gone).count(), 2, "{reply}");
    cluster.check(client, "GET k", "\"1\"");
    cluster.check(client, "MULTI", "OK");
    assert_eq!(code(&cluster.call(client, "INCR k")), "NOPERM");
    assert_eq!(code(&cluster.call(client, "EXEC")), "EXECABORT");
    let log = text(&cluster.call(admin, "ACL LOG"));
    assert_eq!(log, "[]", "the log is the node's own");
}

#[test]
fn a_blocked_client_is_checked_again_when_it_wakes() {
    let mut cluster = cluster(10);
    let (admin, client) = (cluster.connect(0), cluster.connect(1));
    cluster.check(admin, "ACL SETUSER alice on nopass ~* &* +@all", "OK");
    cluster.check(client, "AUTH alice x", "OK");
    cluster.send(client, "BLPOP list 0");
    cluster.run(Duration::from_millis(20));
    cluster.check(admin, "ACL SETUSER alice -blpop", "OK");
    cluster.check(admin, "RPUSH list a", "(1)");
    assert_eq!(
        text(&cluster.wait(client)),
        "-NOPERM User alice has no permissions to run the 'blpop' command"
    );
    cluster.check(client, "LLEN list", "(1)");
}

#[test]
fn a_transaction_can_change_users() {
    let mut cluster = cluster(6);
    let client = cluster.connect(1);
    cluster.check(client, "MULTI", "OK");
    cluster.check(client, "ACL SETUSER alice on >pw +@all", "QUEUED");
    cluster.check(client, "ACL SETUSER bob on >pw +@all", "QUEUED");
    cluster.send(client, "EXEC");
    cluster.send(client, "AUTH bob pw");
    assert_eq!(text(&cluster.wait(client)), "[OK OK]");
    assert_eq!(text(&cluster.wait(client)), "OK");
}

#[test]
fn users_changed_at_the_same_time_are_all_kept() {
    let mut cluster = cluster(7);
    let clients: Vec<_> = (0..6).map(|client| cluster.connect(client % 3)).collect();
    for (number, &client) in clients.iter().enumerate() {
        cluster.send(client, &format!("ACL SETUSER alice +@all ~{number}"));
    }
    for &client in &clients {
        assert_eq!(text(&cluster.wait(client)), "OK");
    }
    let list = text(&cluster.call(clients[0], "ACL LIST"));
    assert!((0..6).all(|number| list.contains(&format!("~{number} "))), "{list}");
}

#[test]
fn a_node_that_comes_back_has_the_users() {
    let mut cluster = cluster(8);
    let admin = cluster.connect(0);
    cluster.nodes[2].isolated = true;
    cluster.check(admin, "ACL SETUSER alice on >pw +@all", "OK");
    cluster.nodes[2].isolated = false;
    cluster.run(Duration::from_millis(100));
    let client = cluster.connect(2);
    cluster.check(client, "AUTH alice pw", "OK");
    cluster.restart(2);
    cluster.run(Duration::from_millis(100));
    let client = cluster.connect(2);
    cluster.check(client, "AUTH alice pw", "OK");
}

#[test]
fn without_a_quorum_nothing_changes() {
    let mut cluster = cluster(9);
    let client = cluster.connect(0);
    cluster.nodes[0].isolated = true;
    let reply = text(&cluster.call(client, "ACL SETUSER alice on"));
    assert!(reply.contains("the users could not be changed: no quorum answers"), "{reply}");
    cluster.check(client, "ACL USERS", "[\"default\"]");
}

#[test]
fn deferred_commands_are_checked_again() {
    let mut cluster = Cluster::settled(Setup::default());
    let (owner, users) = (cluster.connect(1), [cluster.connect(0), cluster.connect(0)]);
    cluster.check(owner, "ACL SETUSER u on nopass +@all ~*", "OK");
    users.iter().for_each(|&user| cluster.check(user, "AUTH u any", "OK"));
    let key = cluster.key_on(0, "k");
    cluster.check(users[1], "MULTI", "OK");
    cluster.check(users[1], &format!("SET {key} v"), "QUEUED");
    cluster.nodes[0].isolated = true;
    cluster.run(Duration::from_millis(1_100));
    cluster.send(users[0], &format!("SET {key} v"));
    cluster.send(users[1], "EXEC");
    cluster.run(Duration::from_millis(50));
    assert!(users.iter().all(|&user| cluster.reply(user).is_none()), "without a lease nothing is answered");
    cluster.check(owner, "ACL SETUSER u -set", "OK");
    cluster.nodes[0].isolated = false;
    let replies = users.map(|user| text(&cluster.wait(user)));
    assert!(replies.iter().all(|reply| reply.starts_with("-NOPERM ")), "{replies:?}");
    cluster.check(owner, &format!("EXISTS {key}"), "(0)");
}

#[test]
fn a_command_is_counted_where_the_client_is() {
    let mut cluster = Cluster::settled(Setup::default());
    let clients = [0, 1, 2].map(|node| cluster.connect(node));
    for number in 0..30 {
        cluster.check(clients[0], &format!("SET k{number} v"), "OK");
    }
    let counts = clients.map(|client| {
        let info = text(&cluster.call(client, "INFO commandstats"));
        info.split_once("cmdstat_set:calls=").map(|(_, rest)| rest.starts_with("30,"))
    });
    assert_eq!(counts, [Some(true), None, None]);
}

#[test]
fn a_user_stays_in_its_databases_on_every_path() {
    let mut cluster = Cluster::settled(Setup::default());
    let (client, here, there) = (cluster.connect(0), cluster.key_on(0, "a"), cluster.key_on(1, "b"));
    cluster.check(client, "ACL SETUSER app on nopass +@all ~* &* db=1 (+select db=2)", "OK");
    cluster.check(client, "AUTH app x", "OK");
    let mut check = |line: &str, expected: &str| {
        let reply = text(&cluster.call(client, line));
        assert!(reply.contains(expected), "{line}: {reply}");
    };
    let denied = "No permissions to access database";
    check(&format!("GET {here}"), denied);
    check(&format!("GET {there}"), denied);
    check("MULTI", "OK");
    check("SELECT 1", "QUEUED");
    check(&format!("SET {there} kept"), "QUEUED");
    check("EXEC", "OK");
    check(&format!("GET {there}"), "kept");
    for keys in [format!("1 {here}"), format!("1 {there}"), format!("2 {here} {there}")] {
        check(&format!("EVAL redis.call('SELECT',0) {keys}"), denied);
        check(&format!("EVAL redis.call('SELECT',2);redis.call('GET',KEYS[1]) {keys}"), denied);
        let asks = "return(tostring(redis.acl_check_cmd('GET','k')))";
        check(&format!("EVAL {asks} {keys}"), "true");
        check(&format!("EVAL redis.call('SELECT',2);{asks} {keys}"), "false");
    }
    check("MULTI", "OK");
    check("SELECT 2", "QUEUED");
    check(&format!("GET {there}"), denied);
}

#[test]
fn a_login_at_a_restarted_node_waits_for_its_users() {
    let mut cluster = Cluster::settled(Setup::default());
    let admin = cluster.connect(0);
    cluster.check(admin, "ACL SETUSER app on >secret +@all", "OK");
    cluster.restart(1);
    cluster.nodes[1].isolated = true;
    let clients = ["AUTH app secret", "HELLO 2 AUTH app secret", "AUTH app wrong"].map(|line| {
        let client = cluster.connect(1);
        cluster.send(client, line);
        client
    });
    cluster.run(Duration::from_millis(100));
    cluster.nodes[1].isolated = false;
    assert_eq!(clients.map(|client| text(&cluster.wait(client)).starts_with('-')), [false, false, true]);
}

#[test]
fn a_denied_pattern_of_sort_fails_alone_in_its_multi() {
    let mut cluster = Cluster::settled(Setup::default());
    let client = cluster.connect(0);
    for line in ["ACL SETUSER app on nopass ~k* +@all", "AUTH app x", "MULTI"] {
        cluster.check(client, line, "OK");
    }
    for line in ["SORT k1 GET *", "INCR k2"] {
        cluster.check(client, line, "QUEUED");
    }
    cluster.check(
        client,
        "EXEC",
        "[-ERR GET option of SORT denied due to insufficient ACL permissions. (1)]",
    );
    let denied = "-ERR GET option of SORT denied due to insufficient ACL permissions.";
    cluster.check(client, "EVAL return(redis.pcall('SORT',KEYS[1],'GET','*')) 1 k1", denied);
}
