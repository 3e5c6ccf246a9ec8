//! After a wrong guess, a transaction runs only those of its scripts again that the guess has reached.

use super::pipelines::{numbers, replies, send};
use super::{Apart, eval};
use crate::harness::client::text;
use stdx::planted::guards_against;

/// Its first run guesses that the key is missing.
const COPY_IF_THERE: &str = "redis.call('INCR', KEYS[1]) local value = redis.call('GET', KEYS[2]) \
    if value then redis.call('SET', KEYS[3], value) end return value";

impl Apart {
    /// Sends the lines as one pipeline, whose scripts share a transaction.
    fn together(&mut self, lines: &[String], round_trips_max: u32) -> Vec<String> {
        let cluster = &mut self.cluster;
        let (began, client) = (cluster.now(), send(cluster, 0, lines));
        cluster.write_at_once(client);
        let replies = replies(cluster, client, lines.len());
        let round_trips = cluster.now().since(began).div_duration_f64(self.round_trip) as u32;
        assert!(round_trips <= round_trips_max, "{round_trips} round trips");
        replies
    }

    /// A counter at the coordinator, a key with a value, and a missing one.
    fn keys_to_copy(&mut self) -> [String; 3] {
        let keys =
            [(0, "count"), (1, "source"), (1, "target")].map(|(at, name)| self.cluster.key_on(at, name));
        self.within(4, &[vec![format!("SET {} value", keys[1])]]);
        keys
    }
}

/// As in a flow of BullMQ, the last child of a parent wakes it. The clock shows in which run a script has ended.
#[test]
fn of_the_children_of_a_parent_only_the_first_and_the_last_run_twice() {
    guards_against(&["keep-a-request-with-a-wrong-guess"], || {
        let mut apart = Apart::far();
        let [count, woken, a, b] =
            [(0, "count"), (1, "woken"), (1, "a"), (1, "b")].map(|(at, name)| apart.cluster.key_on(at, name));
        apart
            .within(4, &[vec![format!("SADD {a} 0 1 2 3 4 5 6 7 8"), format!("SADD {b} 0 1 2 3 4 5 6 7 8")]]);
        let body = "local n = redis.call('INCR', KEYS[1]) redis.call('SREM', KEYS[2], ARGV[1]) \
            if redis.call('SCARD', KEYS[2]) == 0 then redis.call('RPUSH', KEYS[3], n) end return {n, os.clock() * 1000}";
        let child = |at: usize| {
            format!("{} {}", eval(body, &[&count, [&a, &b][at / 9], &woken].map(String::clone)), at % 9)
        };
        let replies = apart.together(&Vec::from_iter((0..18).map(child)), 3);
        let (counts, times): (Vec<_>, Vec<_>) =
            replies.iter().map(|it| numbers(it)).map(|it| (it[0], it[1])).unzip();
        assert!(counts.into_iter().eq(1..=18), "{replies:?}");
        let first_run = *times.iter().min().unwrap();
        assert_eq!(Vec::from_iter((0..18).filter(|at| times[*at] > first_run + 10)), [0, 8, 9, 17]);
        assert_eq!(apart.within(2, &[vec![format!("LRANGE {woken} 0 -1")]]), r#"["9" "18"]"#);
        let admin = apart.cluster.connect(0);
        let stats = text(&apart.cluster.call(admin, "INFO commandstats"));
        for expected in ["incr:calls=18,", "srem:calls=18,", "scard:calls=18,", "rpush:calls=2,"] {
            assert!(stats.contains(expected), "{expected} in {stats}");
        }
    });
}

#[test]
fn a_script_runs_again_if_the_true_run_of_an_earlier_one_writes_what_it_has_read() {
    guards_against(&["keep-a-request-after-other-writes"], || {
        let mut apart = Apart::far();
        let keys = apart.keys_to_copy();
        let reader = eval("redis.call('INCR', KEYS[1]) return redis.call('GET', KEYS[3])", &keys);
        assert_eq!(apart.together(&[eval(COPY_IF_THERE, &keys), reader], 4), ["\"value\""; 2]);
        assert_eq!(apart.cluster.nodes[0].shared.info().transactions.retries, 0);
    });
}

#[test]
fn the_message_of_a_script_whose_guesses_were_right_is_published_once() {
    guards_against(&["keep-a-request-with-other-effects"], || {
        let mut apart = Apart::far();
        let keys = apart.keys_to_copy();
        let subscriber = apart.cluster.connect(2);
        apart.cluster.call(subscriber, "SUBSCRIBE counts");
        let publisher = eval("return redis.call('PUBLISH', 'counts', redis.call('INCR', KEYS[1]))", &keys);
        assert_eq!(apart.together(&[eval(COPY_IF_THERE, &keys), publisher], 4), ["\"value\"", "(1)"]);
        apart.cluster.run(5 * apart.round_trip);
        let heard =
            Vec::from_iter(std::iter::from_fn(|| apart.cluster.reply(subscriber)).map(|it| text(&it)));
        assert_eq!(heard, [r#"["message" "counts" "2"]"#]);
    });
}

#[test]
fn a_reply_that_is_only_compared_needs_the_same_outcome_and_one_that_is_kept_its_value() {
    let mut apart = Apart::far();
    let keys = apart.keys_to_copy();
    apart.within(4, &[vec![format!("SADD {} a b c", keys[2])]]);
    let cases = [
        ("if redis.call('SCARD', KEYS[3]) ~= 0 then return 1 end return 0", "(1)"),
        ("if redis.call('SCARD', KEYS[3]) ~= 3 then return 1 end return 0", "(0)"),
        ("local n = redis.call('SCARD', KEYS[3]) if n ~= 0 then return n end return 0", "(3)"),
        ("if redis.call('SCARD', KEYS[2]) ~= 0 then return 1 end return 0", "-WRONGTYPE"),
        // Neither part is the sum.
        ("if redis.call('EXISTS', KEYS[1], KEYS[2], KEYS[3]) == 3 then return 1 end return 0", "(1)"),
    ];
    for (body, expected) in cases {
        let line = eval(&format!("redis.call('INCR', KEYS[1]) {body}"), &keys);
        let replies = apart.together(&[line.clone(), line], 3);
        assert!(replies.iter().all(|it| it.starts_with(expected)), "{body}: {replies:?}");
    }
}
