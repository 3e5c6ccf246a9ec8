//! Rule 21: a transaction has one time, which follows the serial order.

mod expiry;

use crate::harness::client::{ClientId, text};
use crate::harness::{Cluster, Setup, id};
use cluster::map::PartitionOp;
use protocol::Value;
use std::collections::BTreeSet;
use std::time::Duration;
use stdx::planted::fails_with;

const NOW: &str = "local function now() local t = redis.call('TIME') return t[1] * 1e6 + t[2] end ";
/// Stores its time in its keys and arguments, and gives that time and by how much it follows the stored ones.
const STAMP: &str = "local time, lead = now(), 1e9 \
                     for _, names in ipairs({KEYS, ARGV}) do for _, key in ipairs(names) do \
                         lead = math.min(lead, time - (redis.call('GET', key) or 0)) \
                         redis.call('SET', key, string.format('%.0f', time)) \
                     end end \
                     return {time, lead}";

fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

impl Cluster {
    /// Sends a script that may call `now()`.
    fn send_timed(&mut self, client: ClientId, script: &str, keys: &[&str], arguments: &[&str]) {
        let (script, count) = (format!("{NOW}{script}"), keys.len().to_string());
        let words = [&["EVAL", &script, &count], keys, arguments].concat();
        self.send_words(client, &words.iter().map(|word| word.as_bytes()).collect::<Vec<_>>());
    }

    /// Waits for the reply of [`STAMP`], and gives its time.
    fn expect_later_stamp(&mut self, client: ClientId) -> i64 {
        let reply = self.wait(client);
        let Value::Array(parts) = &reply else { panic!("{}", text(&reply)) };
        let [time, lead] = [0, 1].map(|at| parts[at].as_integer().expect("a number"));
        assert!(lead > 0, "TIME is {} us before a stored one (seed {})", -lead, self.setup.seed);
        time
    }

    /// Makes a transaction that node 0 coordinates hold `key`, one of its own, until [`Cluster::release`].
    fn hold(&mut self, key: &str) -> ClientId {
        let (client, far) = (self.connect(0), self.key_on(2, "far"));
        self.check(client, &format!("MGET {key} {far}"), "[nil nil]");
        self.net.stall(2, 0, true);
        self.send_timed(
            client,
            "redis.call('GET', KEYS[1]) redis.call('DEL', KEYS[1]) return redis.call('GET', KEYS[2])",
            &[key, &far],
            &[],
        );
        self.run(ms(10));
        client
    }

    fn release(&mut self, holder: ClientId) {
        self.net.stall(2, 0, false);
        assert_eq!(text(&self.wait(holder)), "nil");
    }
}

#[test]
fn rule_21_time_follows_the_order_of_scripts_whatever_the_clocks_show() {
    for (seed, ahead_ms) in [(1, [0, 0, 0]), (2, [0, 3_000, 700])] {
        let mut cluster = Cluster::skewed(Setup { seed, ..Setup::default() }, &ahead_ms);
        let [a, b, c] = [0, 1, 2].map(|node| cluster.key_on(node, "key"));
        let clients: Vec<ClientId> = (0..9).map(|number| cluster.connect(number % 3)).collect();
        // Declared and undeclared keys, on one primary and on two.
        let shapes: [(&[&str], &[&str]); 5] =
            [(&[&a, &b], &[]), (&[&a], &[]), (&[&c, &a], &[]), (&[&c], &[&b]), (&[], &[&a, &c])];
        let mut times = BTreeSet::new();
        for round in 0..5 {
            for (number, client) in clients.iter().enumerate() {
                let (keys, undeclared) = shapes[(number / 2 + round) % shapes.len()];
                cluster.send_timed(*client, STAMP, keys, undeclared);
            }
            times.extend(clients.iter().map(|client| cluster.expect_later_stamp(*client)));
        }
        assert!(times.len() > 30, "{times:?}");
    }
}

#[test]
fn rule_21_time_does_not_go_back_with_a_new_primary_unless_a_clock_was_wrong() {
    for (ahead_ms, is_followed) in [(5_000, true), (3_600_000, false)] {
        let mut cluster = Cluster::skewed(Setup::default(), &[ahead_ms, 0, 0]);
        let (key, client) = (cluster.key_on(0, "key"), cluster.connect(1));
        cluster.send_timed(client, STAMP, &[&key], &[]);
        let first = cluster.expect_later_stamp(client);
        cluster.change(&key, PartitionOp::HandOver { to: id(cluster.replicas_of(&key)[0]) });
        cluster.run(ms(20));
        cluster.send_timed(client, "return now()", &[&key], &[]);
        assert_eq!(cluster.wait(client).as_integer() > Some(first), is_followed);
    }
}

#[test]
fn rule_21_time_stands_still_in_a_script_that_waits_for_a_node() {
    let mut cluster = Cluster::settled(Setup::default());
    let (near, far, client) = (cluster.key_on(0, "near"), cluster.key_on(2, "far"), cluster.connect(0));
    let script = "local first = now() redis.call('SET', KEYS[1], 1, 'PX', 9000) local far = redis.call('GET', ARGV[1]) \
                  redis.call('SET', ARGV[2], 1, 'PX', 9000) \
                  return {now() - first, redis.call('PEXPIRETIME', ARGV[2]) - redis.call('PEXPIRETIME', KEYS[1])}";
    let other = (0..)
        .map(|number| cluster.key_on(0, &format!("other{number}:")))
        .find(|it| cluster.partition_of(it) != cluster.partition_of(&near));
    cluster.check(client, &format!("GET {far}"), "nil");
    cluster.net.stall(2, 0, true);
    cluster.send_timed(client, script, &[&near], &[&far, &other.expect("it has several partitions")]);
    cluster.run(ms(150));
    cluster.net.stall(2, 0, false);
    assert_eq!(text(&cluster.wait(client)), "[(0) (0)]");
}

#[test]
fn rule_21_a_multi_shares_one_time_with_its_scripts() {
    let mut cluster = Cluster::skewed(Setup::default(), &[0, 3_000, 0]);
    let (near, far, client) = (cluster.key_on(0, "near"), cluster.key_on(1, "far"), cluster.connect(0));
    for other in [&far, &near] {
        cluster.send_timed(client, STAMP, &[&far], &[]);
        let stamp = cluster.expect_later_stamp(client);
        for command in [
            "MULTI",
            "TIME",
            &format!("GET {other}"),
            &format!("EVAL return(redis.call('TIME')) 1 {far}"),
            "TIME",
        ] {
            cluster.call(client, command);
        }
        let Value::Array(replies) = cluster.call(client, "EXEC") else { panic!("it has failed") };
        let [first, scripted, last] = [0, 2, 3].map(|at| text(&replies[at]));
        assert_eq!([&scripted, &last], [&first; 2]);
        let numbers = first.split('"').filter_map(|it| it.parse::<i64>().ok());
        assert!(numbers.fold(0, |time, it| time * 1_000_000 + it) > stamp, "{first} is before {stamp}");
    }
}

#[test]
fn rule_21_a_ttl_counts_from_after_the_wait_for_a_lock() {
    let set = "redis.call('SET', ARGV[1], 1, 'NX', 'PX', 200)";
    let take = "local taken = redis.call('INCR', ARGV[2])";
    for script in [Some(format!("{set} {take}")), Some(format!("{take} {set}")), None] {
        // Without replicas, a stalled link holds up nothing but the holder of the lock.
        let mut cluster = Cluster::settled(Setup { copies: 1, ..Setup::default() });
        let (held, lease, client) =
            (cluster.key_on(0, "held"), cluster.key_on(1, "lease"), cluster.connect(1));
        let holder = cluster.hold(&held);
        match &script {
            Some(script) => cluster.send_timed(client, script, &[], &[&lease, &held]),
            None => {
                for command in ["MULTI", &format!("SET {lease} 1 NX PX 200"), &format!("INCR {held}")] {
                    cluster.call(client, command);
                }
                cluster.send(client, "EXEC");
            }
        }
        cluster.run(ms(250));
        cluster.release(holder);
        cluster.wait(client);
        let left = cluster.call(client, &format!("PTTL {lease}")).as_integer();
        assert!(left > Some(150), "{left:?} ms are left after {script:?}");
        cluster.check(client, &format!("GET {held}"), "\"1\"");
    }
}

#[test]
fn scripts_use_no_new_message_while_a_node_of_the_former_release_may_take_part() {
    let mut cluster =
        Cluster::skewed(Setup { is_upgrading: true, keeps: true, ..Setup::default() }, &[0, 5_000, 0]);
    let (near, far, client) = (cluster.key_on(0, "near"), cluster.key_on(1, "far"), cluster.connect(0));
    for keys in [&[near.as_str(), &far][..], &[&near]] {
        cluster.send_timed(client, STAMP, keys, &[]);
        let time = cluster.expect_later_stamp(client).unsigned_abs();
        assert!(time <= cluster.clock.wall_us(), "no participant was asked for its clock");
    }
    let book = cluster.nodes[0].book.as_ref().expect("it keeps");
    assert!(!book.has_metadata(effect::Metadata::ScriptTime));
}

#[test]
fn the_time_of_a_script_is_logged() {
    let mut cluster = Cluster::settled(Setup { keeps: true, ..Setup::default() });
    let (key, client) = (cluster.key_on(0, "near"), cluster.connect(0));
    cluster.send_timed(client, STAMP, &[&key], &[]);
    cluster.expect_later_stamp(client);
    assert!(cluster.nodes[0].book.as_ref().expect("it keeps").has_metadata(effect::Metadata::ScriptTime));
}

#[test]
fn planted_bugs_are_caught() {
    assert!(fails_with(
        "take-the-coordinators-time",
        rule_21_time_follows_the_order_of_scripts_whatever_the_clocks_show
    ));
    assert!(fails_with(
        "forget-the-time-at-failover",
        rule_21_time_does_not_go_back_with_a_new_primary_unless_a_clock_was_wrong
    ));
    assert!(fails_with("keep-the-time-while-waiting", rule_21_a_ttl_counts_from_after_the_wait_for_a_lock));
}
