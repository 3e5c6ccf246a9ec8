//! Scripts that each depend on the one before take at most a few rounds each, whatever is guessed for them.

use super::pipelines::numbers;
use super::{Apart, eval, repeated};
use crate::harness::Setup;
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
fn moves_between_this_node_and_others_are_predicted_on_copies() {
    guards_against(&["copy-no-key-of-this-node"], || {
        let body = "redis.call('LMOVE', KEYS[1], KEYS[2], 'LEFT', 'RIGHT') \
            return math.min(1, redis.call('INCR', '{' .. KEYS[1] .. '}moves'))";
        let (mut apart, lines) = moves("RPUSH", 3, body);
        assert_eq!(apart.within(12, &[lines]), "(1)");
    });
}
