//! CLIENT LIST and CLIENT KILL: what others of the same node have just become is known at once.

use crate::harness::client::text;
use crate::harness::{Cluster, Setup};
use std::time::Duration;

#[test]
fn client_list_shows_the_current_state_of_other_clients() {
    for workers in [1, 2] {
        let mut cluster = Cluster::settled(Setup { workers, ..Setup::default() });
        let (asking, other) = (cluster.connect(0), cluster.connect(0));
        cluster.check(asking, "ACL SETUSER alice on >secret +@all allkeys allchannels", "OK");
        let id = text(&cluster.call(other, "CLIENT ID"));
        let id = id.trim_matches(['(', ')']);
        let look = |cluster: &mut Cluster, shown: &str| {
            let line = text(&cluster.call(asking, &format!("CLIENT LIST ID {id}")));
            assert!(line.contains(shown), "{shown} in {line}");
        };
        cluster.check(other, "SELECT 3", "OK");
        look(&mut cluster, " db=3 ");
        cluster.call(other, "SUBSCRIBE news");
        look(&mut cluster, " sub=1 ");
        cluster.check(other, "RESET", "RESET");
        look(&mut cluster, " sub=0 ");
        cluster.send(other, "BLPOP queue 0");
        cluster.check(asking, "PING", "PONG");
        look(&mut cluster, " flags=b ");
        cluster.check(asking, "RPUSH queue x", "(1)");
        cluster.wait(other);
        look(&mut cluster, " flags=N ");
        cluster.check(other, "AUTH alice secret", "OK");
        cluster.check(asking, "CLIENT KILL USER alice", "(1)");
    }
}

#[test]
fn a_paused_client_is_blocked() {
    let mut cluster = Cluster::settled(Setup { workers: 2, ..Setup::default() });
    let (asking, paused) = (cluster.connect(0), cluster.connect(0));
    cluster.check(asking, "CLIENT PAUSE 60000 WRITE", "OK");
    cluster.check(asking, "CLIENT PAUSE 10 WRITE", "OK");
    cluster.send(paused, "SET key value");
    cluster.run(Duration::from_millis(50));
    let blocked = |cluster: &mut Cluster| {
        let list = text(&cluster.call(asking, "CLIENT LIST"));
        let count = text(&cluster.call(asking, "INFO clients"));
        (list.contains(" flags=b "), count.contains("blocked_clients:1\r\n"))
    };
    assert_eq!(blocked(&mut cluster), (true, true));
    cluster.check(asking, "CLIENT UNPAUSE", "OK");
    assert_eq!(text(&cluster.wait(paused)), "OK");
    assert_eq!(blocked(&mut cluster), (false, false));
}

#[test]
fn a_blocking_command_is_counted_and_logged_when_answered() {
    let mut cluster = Cluster::settled(Setup { logs_all: true, ..Setup::default() });
    let (asking, waiting) = (cluster.connect(0), cluster.connect(0));
    let seen = |cluster: &mut Cluster| {
        let log = text(&cluster.call(asking, "SLOWLOG GET"));
        let stats = text(&cluster.call(asking, "INFO commandstats"));
        (log.contains("BLPOP"), stats.contains("cmdstat_blpop:calls=1,"))
    };
    cluster.send(waiting, "BLPOP queue 0");
    cluster.run(Duration::from_millis(50));
    assert_eq!(seen(&mut cluster), (false, false));
    cluster.check(asking, "RPUSH queue x", "(1)");
    cluster.wait(waiting);
    assert_eq!(seen(&mut cluster), (true, true));
    cluster.send(waiting, "BLPOP queue 0");
    let id = text(&cluster.call(asking, "CLIENT LIST"));
    let id = id.split("id=").find(|line| line.contains("flags=b")).and_then(|line| line.split(' ').next());
    cluster.check(asking, &format!("CLIENT UNBLOCK {} ERROR", id.expect("it is blocked")), "(1)");
    cluster.wait(waiting);
    let errors = text(&cluster.call(asking, "INFO errorstats"));
    assert!(errors.contains("errorstat_UNBLOCKED:count=1"), "{errors}");
}

#[test]
fn errors_in_transactions_and_of_incomplete_commands_are_counted() {
    let mut cluster = Cluster::settled(Setup::default());
    let client = cluster.connect(0);
    for words in ["MULTI", "AUTH a", "EXEC", "SET key"] {
        cluster.call(client, words);
    }
    let stats = text(&cluster.call(client, "INFO everything"));
    for expected in ["errorstat_ERR:count=2", "cmdstat_auth:calls=1,", "cmdstat_set:calls=0,"] {
        assert!(stats.contains(expected), "{expected} in {stats}");
    }
}

#[test]
fn expired_keys_are_hidden_but_stay_while_writes_are_paused() {
    let mut cluster = Cluster::settled(Setup::default());
    let (client, key) = (cluster.connect(0), cluster.key_on(1, "key"));
    cluster.check(client, &format!("SET {key} 1 PX 100"), "OK");
    cluster.check(client, "CLIENT PAUSE 1000 WRITE", "OK");
    cluster.run(Duration::from_millis(600));
    cluster.check(client, &format!("EXISTS {key}"), "(0)");
    cluster.check(client, "DBSIZE", "(1)");
    cluster.run(Duration::from_millis(1_000));
    cluster.check(client, "DBSIZE", "(0)");
}
