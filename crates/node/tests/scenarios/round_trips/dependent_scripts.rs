//! Scripts that each depend on the one before take at most a few rounds each, whatever is guessed for them.

use super::pipelines::numbers;
use super::{Apart, eval, repeated};
use crate::harness::Setup;
use crate::harness::client::text;
use std::time::Duration;
use stdx::planted::guards_against;

const SCRIPTS: usize = 100;

/// Three collections on different nodes, of so many elements each, and scripts that move some from one to the next.
fn moves(fill: &str, len: usize, body: &str) -> (Apart, Vec<String>) {
    let mut apart = Apart::new(Setup { workers: 1, ..Setup::default() }, Duration::from_millis(20));
    apart.cluster.run(Duration::from_millis(130));
    let keys = [0, 1, 2].map(|node| apart.cluster.key_on(node, "k"));
    let fill = |key: &String| format!("{fill} {key} {}", repeated(len, &[&format!("{key}.#")]).join(" "));
    apart.within(6, &[keys.iter().map(fill).collect()]);
    let script = |at: usize| eval(body, &[at, at + 1].map(|it| keys[it % 3].clone()));
    (apart, (0..SCRIPTS).map(script).collect())
}

/// An undo does not restore the order of a large set, so the same draw may then find another member.
#[test]
fn draws_from_large_sets() {
    guards_against(&["repeat-what-differs-each-time"], || {
        let body = "return redis.call('SADD', KEYS[2], unpack(redis.call('SPOP', KEYS[1], 20)))";
        let (mut apart, lines) = moves("SADD", 700, body);
        let multi = [vec!["MULTI".to_owned()], lines, vec!["EXEC".to_owned()]].concat();
        assert_eq!(numbers(&apart.within(250, &[multi])), [20; SCRIPTS]);
    });
}

/// Each needs a run, so their transaction commits before the last one has had its turn.
#[test]
fn a_long_transaction_commits_all_that_have_proved_right() {
    guards_against(&["cut-off-what-has-proved-right"], || {
        let (mut apart, lines) =
            moves("SADD", 60, "return redis.call('SADD', KEYS[2], redis.call('SPOP', KEYS[1]))");
        let clients = Vec::from_iter(lines.into_iter().map(|line| vec![line]));
        assert_eq!(apart.within(40, &clients), "(1)");
    });
}

/// The counters of this node are not guessed, so its lists have been written before any round to another.
#[test]
fn moves_between_this_node_and_others_follow_each_other_in_one_run() {
    guards_against(&["guess-here-beside-another-node"], || {
        let body = "redis.call('LMOVE', KEYS[1], KEYS[2], 'LEFT', 'RIGHT') \
            return math.min(1, redis.call('INCR', '{' .. KEYS[1] .. '}moves'))";
        let (mut apart, lines) = moves("RPUSH", 3, body);
        assert_eq!(apart.within(12, &[lines]), "(1)");
    });
}

#[test]
fn a_loop_of_moves_that_looks_at_its_lists() {
    let (mut apart, _) = moves("RPUSH", 300, "");
    let keys = [0, 1, 2].map(|node| apart.cluster.key_on(node, "k"));
    for (from, to) in [(0, 1), (1, 0), (1, 2)] {
        let body = "local n = 0 for i = 1, 160 do redis.call('RPOPLPUSH', KEYS[1], KEYS[2]) \
            n = n + redis.call('LLEN', KEYS[1]) + redis.call('LLEN', KEYS[2]) end return n / 160";
        let total = apart.within(10, &[vec![eval(body, &[from, to].map(|at| keys[at].clone()))]]);
        assert_eq!(total, "(600)");
    }
}

/// A cursor cannot be guessed, but the calls for the members of its page can.
#[test]
fn a_chain_takes_one_round_for_each_link_whatever_is_called_between() {
    guards_against(&["guess-each-link-of-a-chain"], || {
        let (mut apart, _) = moves("SADD", 1_000, "");
        let key = apart.cluster.key_on(1, "k");
        let body = "local cursor, pages, found = '0', 0, 0 repeat \
            local page = redis.call('SSCAN', 'KEY', cursor) cursor, pages = page[1], pages + 1 \
            for _, member in ipairs(page[2]) do found = found + redis.call('INCR', member) end \
            until cursor == '0' return {found, pages}";
        let counted = apart.count(&[vec![eval(&body.replace("KEY", &key), &[])]], 2_000).unwrap();
        let [found, pages] = numbers(&text(&counted.replies[0][0]))[..] else { panic!("two numbers") };
        assert!(found == 1_000 && pages > 50, "{found} in {pages} pages");
        assert!(counted.round_trips as usize <= pages + 8, "{} for {pages}", counted.round_trips);
    });
}
