//! CLIENT over all nodes.

use super::{MOMENT, ask, block, multi, start};
use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup};
use std::collections::BTreeSet;

fn id_of(cluster: &mut Cluster, client: ClientId) -> i64 {
    cluster.call(client, "CLIENT ID").as_integer().expect("a number")
}

fn listed(cluster: &mut Cluster, client: ClientId, filter: &str) -> Vec<i64> {
    let list = ask(cluster, client, format!("CLIENT LIST {filter}").trim_end());
    let id = |line: &str| line.strip_prefix("id=")?.split(' ').next()?.parse().ok();
    list.trim_matches('"').lines().map(|line| id(line).expect(line)).collect()
}

#[test]
fn ids_differ_between_nodes_and_after_a_restart() {
    let (mut cluster, clients) = start(Setup::default());
    let mut ids = BTreeSet::from(clients.map(|client| id_of(&mut cluster, client)));
    cluster.restart(0);
    let client = cluster.connect(0);
    ids.insert(id_of(&mut cluster, client));
    assert_eq!(ids.range(1..1 << 53).count(), 4, "{ids:?}");
}

#[test]
fn list_covers_all_nodes() {
    let (mut cluster, [a, b, c]) = start(Setup::default());
    let ids = [a, b, c].map(|client| id_of(&mut cluster, client));
    cluster.check(c, "CLIENT SETNAME third", "OK");
    cluster.call(a, "HELLO 3");
    assert_eq!(listed(&mut cluster, a, ""), ids);
    assert_eq!(listed(&mut cluster, a, "SKIPME yes"), ids[1..]);
    assert_eq!(listed(&mut cluster, b, "NAME third"), ids[2..]);
    assert_eq!(listed(&mut cluster, c, &format!("ID {} {}", ids[0], ids[1])), ids[..2]);
    cluster.check(a, "CLIENT LIST TYPE x", "-ERR Unknown client type 'x'");
    cluster.check(c, "WATCH a b", "OK");
    cluster.check(c, "GET a", "nil");
    let line = ask(&mut cluster, c, "CLIENT INFO");
    assert!(line.contains(" watch=2 ") && line.contains(" tot-cmds=5 "), "{line}");
}

#[test]
fn kill_closes_the_client_of_another_node_and_no_other() {
    let (mut cluster, clients @ [a, ..]) = start(Setup::default());
    cluster.check(a, "ACL SETUSER alice on nopass +@all &*", "OK");
    for filter in ["ID {id}", "ADDR {addr}", "{addr}", "USER alice", "TYPE pubsub", "NOT-USER default DB 0"] {
        let victim = cluster.connect(2);
        let (id, line) = (id_of(&mut cluster, victim), ask(&mut cluster, victim, "CLIENT INFO"));
        let addr = line.split(' ').find_map(|field| field.strip_prefix("addr=")).expect("a field");
        cluster.check(victim, "AUTH alice any", "OK");
        cluster.call(victim, "SUBSCRIBE news");
        let command =
            format!("CLIENT KILL {}", filter.replace("{id}", &id.to_string()).replace("{addr}", addr));
        let replies = if filter == "{addr}" { ["OK", "-ERR No such client"] } else { ["(1)", "(0)"] };
        cluster.check(a, &command, replies[0]);
        cluster.until("it is closed", |cluster| cluster.is_closed(victim));
        cluster.check(a, &command, replies[1]);
        clients.into_iter().for_each(|client| cluster.check(client, "PING", "PONG"));
    }
    cluster.check(a, "CLIENT KILL TYPE normal", "(2)");
    cluster.run(MOMENT);
    let last = cluster.connect(1);
    cluster.check(a, "CLIENT KILL TYPE normal SKIPME no", "(2)");
    cluster.until("both are closed", |cluster| cluster.is_closed(a) && cluster.is_closed(last));
}

#[test]
fn pause_and_unblock_reach_other_nodes() {
    let (mut cluster, [a, b, c]) = start(Setup::default());
    let unblock = format!("CLIENT UNBLOCK {} ERROR", id_of(&mut cluster, b));
    cluster.check(a, &unblock, "(0)");
    block(&mut cluster, b, "BLPOP queue 0");
    cluster.check(a, &unblock, "(1)");
    assert!(text(&cluster.wait(b)).starts_with("-UNBLOCKED"));
    cluster.check(a, "CLIENT PAUSE 9223372036854775807", "-ERR timeout is out of range");
    for (mode, command, reply) in [("WRITE", "SET k v", "OK"), ("ALL", "PING", "PONG")] {
        cluster.check(a, &format!("CLIENT PAUSE 600000 {mode}"), "OK");
        [a, b].into_iter().for_each(|client| block(&mut cluster, client, command));
        cluster.check(c, "CLIENT UNPAUSE", "OK");
        assert_eq!([a, b].map(|client| text(&cluster.wait(client))), [reply; 2]);
    }
}

#[test]
fn client_commands_keep_their_order_in_multi_and_in_a_pipeline() {
    let (mut cluster, [a, b, c]) = start(Setup::default());
    let kill = format!("CLIENT KILL ID {}", id_of(&mut cluster, b));
    let replies = multi(&mut cluster, a, &["CLIENT PAUSE 600000 WRITE", "INCR n", &kill, "PING"]);
    assert_eq!(replies, "[OK (1) (1) PONG]");
    block(&mut cluster, c, "SET k v");
    for command in ["CLIENT REPLY SKIP", "CLIENT LIST", "CLIENT UNPAUSE", "INCR n"] {
        cluster.send(a, command);
    }
    assert_eq!([a, a, c].map(|client| text(&cluster.wait(client))), ["OK", "(2)", "OK"]);
}

#[test]
fn a_silent_node_is_named_until_it_is_declared_failed() {
    let (mut cluster, [a, b, _]) = start(Setup::default());
    let ids = [a, b].map(|client| id_of(&mut cluster, client));
    cluster.nodes[2].paused = true;
    assert_eq!(listed(&mut cluster, a, ""), ids);
    let doubt = "-INDOUBT no answer from node-3; the other nodes have executed the command";
    cluster.check(a, "CLIENT PAUSE 600000 WRITE", doubt);
    block(&mut cluster, b, "SET k v");
    cluster.check(a, "CLIENT KILL TYPE pubsub", doubt);
    cluster.check(a, &format!("CLIENT KILL ID {}", ids[1]), "(1)");
    block(&mut cluster, a, "CLIENT UNPAUSE");
    cluster.fail_over(2);
    assert_eq!(text(&cluster.wait(a)), "OK");
}

#[test]
fn client_commands_stay_on_the_node_for_cluster_clients() {
    let (mut cluster, [a, b, _]) = start(Setup { redirects: true, ..Setup::default() });
    assert_eq!(listed(&mut cluster, a, "").len(), 1);
    cluster.check(a, "CLIENT KILL TYPE normal", "(0)");
    cluster.check(a, "CLIENT PAUSE 600000", "OK");
    cluster.check(b, "PING", "PONG");
}

#[test]
fn invalidations_are_redirected_to_another_node() {
    let (mut cluster, [reader, target, writer]) = start(Setup::default());
    let id = id_of(&mut cluster, target);
    cluster.call(target, "SUBSCRIBE __redis__:invalidate");
    cluster.call(reader, "HELLO 3");
    let unknown = "-ERR The client ID you want redirect to does not exist";
    cluster.check(reader, &format!("CLIENT TRACKING ON REDIRECT {}", id + 1), unknown);
    cluster.check(reader, &format!("CLIENT TRACKING ON REDIRECT {id}"), "OK");
    for (write, keys) in [("SET k 1", "[\"k\"]"), ("FLUSHALL", "nil")] {
        cluster.call(reader, "GET k");
        cluster.check(writer, write, "OK");
        assert_eq!(text(&cluster.wait(target)), format!("[\"message\" \"__redis__:invalidate\" {keys}]"));
    }
    cluster.close(target);
    cluster.call(reader, "GET k");
    cluster.check(writer, "SET k 2", "OK");
    assert_eq!(text(&cluster.wait(reader)), format!("[\"tracking-redir-broken\" ({id})]"));
}

#[test]
fn a_client_whose_invalidation_may_be_lost_is_disconnected() {
    let (mut cluster, [reader, target, writer]) = start(Setup { copies: 1, ..Setup::default() });
    let (id, key) = (id_of(&mut cluster, target), cluster.key_on(0, "k"));
    cluster.check(reader, &format!("CLIENT TRACKING ON BCAST REDIRECT {id}"), "OK");
    cluster.nodes[1].paused = true;
    cluster.check(writer, &format!("SET {key} 1"), "OK");
    cluster.until("it is closed", |cluster| cluster.is_closed(reader));
}
