//! Scripts that branch on their replies, as those of real libraries do, take rounds by their depth of dependence.

use super::pipelines::numbers;
use super::{Apart, eval, repeated};
use crate::harness::client::text;
use crate::harness::{Setup, fails_with};
use std::time::Duration;
use stdx::planted::guards_against;

/// How a script is called.
#[derive(Clone, Copy, Debug)]
enum Way {
    Script,
    Function,
    Restricted,
}

const WAYS: [Way; 3] = [Way::Script, Way::Function, Way::Restricted];

impl Apart {
    /// Short round trips, since each costs rounds of the harness.
    fn quick() -> Apart {
        Apart::new(Setup { workers: 1, ..Setup::default() }, Duration::from_millis(4))
    }

    /// The line that calls `body` in this way, up to its number of keys.
    fn install(&mut self, way: Way, body: &str) -> String {
        let admin = self.cluster.connect(0);
        match way {
            Way::Script => {}
            Way::Restricted => {
                self.cluster.check(admin, "ACL SETUSER default resetkeys ~[^_]* -flushall", "OK");
            }
            Way::Function => {
                let code =
                    format!("#!lua name=l\nredis.register_function('f', function(KEYS, ARGV) {body} end)");
                self.cluster.send_words(admin, &[b"FUNCTION", b"LOAD", code.as_bytes()]);
                assert_eq!(text(&self.cluster.wait(admin)), "\"l\"");
                return "FCALL f".to_owned();
            }
        }
        format!("EVAL {}", body.replace(' ', "\t"))
    }

    fn rounds(&self) -> u64 {
        self.cluster.nodes.iter().map(|node| node.shared.info().transactions.rounds).sum()
    }

    /// The rounds of one client's lines, and its last reply.
    fn rounds_of(&mut self, lines: Vec<String>) -> (u64, String) {
        let before = self.rounds();
        let reply = self.within(500, &[lines]);
        (self.rounds() - before, reply)
    }

    fn fill(&mut self, keys: usize) {
        for first in (0..keys).step_by(10_000) {
            let pairs = String::from_iter((first..keys.min(first + 10_000)).map(|it| format!(" k{it} v")));
            self.within(50, &[vec![format!("MSET{pairs}")]]);
        }
    }
}

fn multi(lines: Vec<String>) -> Vec<String> {
    [vec!["MULTI".to_owned()], lines, vec!["EXEC".to_owned()]].concat()
}

/// As in a flow of BullMQ: the id is new, a job with a parent waits for it, and a paused queue has another list.
const ADD_JOB: &str = "local c = redis.call local id = c('INCR', KEYS[1]) \
    if c('EXISTS', 'q:' .. id) == 1 then return -1 end \
    if ARGV[1] ~= '0' then if c('EXISTS', 'q:1') == 0 then return -2 end c('SADD', 'q:1:children', id) end \
    c('HMSET', 'q:' .. id, 'data', ARGV[1]) \
    local most = c('HGET', KEYS[2], 'events') if not most then most = 100 c('HSET', KEYS[2], 'events', most) end \
    local list = c('HEXISTS', KEYS[2], 'paused') == 1 and 'q:paused' or KEYS[3] \
    c('LPUSH', list, id) if c('LLEN', list) % 100 == 1 then c('ZADD', 'q:marker', id, 0) end \
    c('XADD', 'q:events', 'MAXLEN', '~', most, '*', 'added', id) return id";

#[test]
fn a_multi_of_a_thousand_scripts_that_add_jobs() {
    for way in WAYS {
        let mut apart = Apart::quick();
        let call = format!("{} 3 q:id q:meta q:wait #", apart.install(way, ADD_JOB));
        let (rounds, reply) = apart.rounds_of(multi(repeated(1_000, &[&call])));
        assert!(numbers(&reply).into_iter().eq(1..=1_000), "{way:?}: {reply:.200}");
        assert!(rounds <= 100, "{way:?}: {rounds} rounds");
        assert_eq!(apart.rounds_of(vec!["SCARD q:1:children".to_owned()]).1, "(999)");
    }
}

fn delete_the_pages_of_a_site(way: Way) {
    let mut apart = Apart::quick();
    let site = |id: u64| stdx::hash::mix64(id) % 3;
    let pages = (0..4_000).map(|id| format!("HSET page:{id} site {}", site(id)));
    apart
        .within(200, &[pages.chain([format!("SADD pages {}", repeated(4_000, &["#"]).join(" "))]).collect()]);
    let body = "local n = 0 for _, id in ipairs(redis.call('SMEMBERS', KEYS[1])) do \
        if redis.call('HGET', 'page:' .. id, 'site') == ARGV[1] then \
        n = n + redis.call('DEL', 'page:' .. id) redis.call('SREM', KEYS[1], id) end end return n";
    let call = format!("{} 1 pages 1", apart.install(way, body));
    let (rounds, reply) = apart.rounds_of(vec![call]);
    let deleted = (0..4_000).filter(|id| site(*id) == 1).count();
    assert_eq!(reply, format!("({deleted})"));
    assert!(rounds <= 100, "{way:?}: {rounds} rounds");
    assert_eq!(apart.rounds_of(vec!["DBSIZE".to_owned()]).1, format!("({})", 4_001 - deleted));
}

#[test]
fn a_script_that_reads_four_thousand_pages_and_deletes_some() {
    WAYS.into_iter().for_each(delete_the_pages_of_a_site);
}

const SCAN_AND_DELETE: &str = "local at, n = '0', 0 repeat local page = redis.call('SCAN', at, 'MATCH', 'k*') \
    at = page[1] for _, key in ipairs(page[2]) do n = n + redis.call('DEL', key) end until at == '0' return n";

#[test]
fn a_loop_of_scan_and_del_over_a_hundred_thousand_keys() {
    let mut apart = Apart::quick();
    apart.fill(100_000);
    let (rounds, reply) = apart.rounds_of(vec![eval(SCAN_AND_DELETE, &[])]);
    assert!(reply == "(100000)" && rounds <= 200, "{reply} in {rounds} rounds");
}

#[test]
fn a_scan_that_reads_ahead_leaves_out_what_the_script_has_deleted() {
    guards_against(&["scan-a-key-that-was-deleted"], || {
        let mut apart = Apart::quick();
        apart.fill(1_000);
        let body = "local at, pages, dead = '0', 0, 0 repeat local page = redis.call('SCAN', at) at = page[1] \
            for _, key in ipairs(page[2]) do dead = dead + 1 - redis.call('EXISTS', key) end pages = pages + 1 \
            if pages == 7 then for i = 0, 999, 2 do redis.call('DEL', 'k' .. i) end end until at == '0' return dead";
        assert_eq!(apart.rounds_of(vec![eval(body, &[])]).1, "(0)");
    });
}

#[test]
fn a_multi_that_copies_counts_and_deletes_again_and_again() {
    let rounds = [10, 100, 1_000].map(|times| {
        let mut apart = Apart::quick();
        let [a, b] = [1, 2].map(|node| apart.cluster.key_on(node, "counted"));
        apart.within(4, &[vec![format!("PFADD {a} y")]]);
        let lines = [format!("COPY {a} {b}"), format!("PFADD {b} x"), format!("UNLINK {b}")];
        let (rounds, reply) = apart.rounds_of(multi(repeated(times, &lines.each_ref().map(String::as_str))));
        assert_eq!(numbers(&reply), vec![1; 3 * times]);
        rounds
    });
    assert!(rounds.iter().all(|it| *it <= 8), "{rounds:?}");
}

/// The clock jumps in the middle of turns, as it does for a thread that has lost its processor.
#[test]
fn starved_processors_cause_no_further_rounds() {
    let [idle, starved] = [Duration::ZERO, Duration::from_millis(3)].map(|stall| {
        let mut apart = Apart::quick();
        apart.fill(50_000);
        let (before, cluster) = (apart.rounds(), &mut apart.cluster);
        let body = "local n = 0 for _, key in ipairs(redis.call('KEYS', 'k*')) do \
                    n = n + redis.call('DEL', key) end return n";
        let client = cluster.connect(0);
        cluster.send(client, &eval(body, &[]));
        let reply = loop {
            cluster.clock.advance_at_reading(1 + cluster.random.below(400), stall);
            cluster.round();
            if let Some(reply) = cluster.reply(client) {
                break reply;
            }
        };
        assert_eq!(text(&reply), "(50000)");
        apart.rounds() - before
    });
    assert!(idle == starved && idle <= 30, "{idle} rounds when idle, {starved} when starved");
}

#[test]
fn the_error_of_a_call_whose_reply_is_not_used_ends_the_script() {
    guards_against(&["overlook-the-error-of-an-unused-reply", "commit-on-an-unchecked-assumption"], || {
        let mut apart = Apart::quick();
        let [text_key, after] = [1, 2].map(|node| apart.cluster.key_on(node, "k"));
        let client = apart.cluster.connect(0);
        apart.cluster.check(client, &format!("SET {text_key} v"), "OK");
        // The assumption is checked with the commit, or by an earlier round.
        for end in ["", "return redis.call('GET', KEYS[2])"] {
            let body = format!("redis.call('RPUSH', KEYS[1], 1) redis.call('INCR', KEYS[2]) {end}");
            let reply = text(&apart.cluster.call(client, &eval(&body, &[text_key.clone(), after.clone()])));
            assert!(reply.starts_with("-WRONGTYPE"), "{reply}");
            apart.cluster.check(client, &format!("GET {after}"), "nil");
        }
    });
}

#[test]
fn a_chain_of_reads_and_writes_on_one_key() {
    let test = || {
        let mut apart = Apart::quick();
        let keys = [1, 2].map(|node| apart.cluster.key_on(node, "k"));
        let body = "redis.call('GET', KEYS[2]) for i = 1, 300 do local n = tonumber(redis.call('GET', KEYS[1]) or 0) \
            redis.call('SET', KEYS[1], n + i) end return redis.call('GET', KEYS[1])";
        let (rounds, reply) = apart.rounds_of(vec![eval(body, &keys)]);
        assert!(reply == "\"45150\"" && rounds <= 12, "{reply} in {rounds} rounds");
    };
    test();
    assert!(fails_with("predict-despite-a-write", test));
}

#[test]
fn fields_and_values_have_one_order_although_an_undo_changes_it() {
    guards_against(&["mix-the-orders-of-a-hash"], || {
        let mut apart = Apart::quick();
        let keys = [1, 2].map(|node| apart.cluster.key_on(node, "k"));
        apart.within(4, &[vec![format!("HSET {} {}", keys[0], repeated(600, &["# #"]).join(" "))]]);
        // The guess for the second INCR is 1. The true run takes a round before HVALS.
        let body = "local fields = redis.call('HKEYS', KEYS[1]) local n = redis.call('INCR', KEYS[2]) \
            if redis.call('INCR', KEYS[2]) < 2 then redis.call('HDEL', KEYS[1], unpack(fields, 1, 300)) return end \
            for i = 1, 300 do n = redis.call('GET', KEYS[2] .. i) end \
            for i, value in ipairs(redis.call('HVALS', KEYS[1])) do if value ~= fields[i] then return 0 end end return 1";
        assert_eq!(apart.rounds_of(vec![eval(body, &keys)]).1, "(1)");
    });
}

/// The first run guesses that the lists are empty, and so comes to the MULTI. The true one is long, and commits without it.
#[test]
fn a_request_that_only_an_earlier_run_has_reached_begins_anew() {
    guards_against(&["cut-off-a-request-that-has-begun"], || {
        let mut apart = Apart::far();
        let (shared, other) = (apart.cluster.key_on(1, "shared"), apart.cluster.key_on(2, "other"));
        let chains = Vec::from_iter((0..3).map(|chain| {
            Vec::from_iter(
                (0..12).map(|link| apart.cluster.key_on(1 + link % 2, &format!("{chain}:{link}:"))),
            )
        }));
        let links =
            chains.iter().flat_map(|keys| keys.windows(2)).map(|it| format!("SET {} {}", it[0], it[1]));
        apart.within(4, &[links.collect()]);
        let body = "redis.call('INCR', KEYS[1]) local key, n = KEYS[3], 0 \
        while key do key, n = redis.call('GET', key), n + 1 end return n";
        let scripts =
            chains.iter().map(|keys| vec![eval(body, &[shared.clone(), other.clone(), keys[0].clone()])]);
        let counters = multi(vec![format!("INCR {shared}"), format!("INCR {other}")]);
        let replies = apart.count(&Vec::from_iter(scripts.chain([counters])), 100).unwrap().replies;
        let last = Vec::from_iter(replies.iter().map(|it| text(it.last().unwrap())));
        assert_eq!(last, ["(12)", "(12)", "(12)", "[(4) (1)]"]);
    });
}

/// In the second run, MGET has its result from node 1 at once and waits for node 0. Then node 1 has to undo all.
#[test]
fn a_result_is_taken_again_by_a_command_that_waits_for_another_node() {
    guards_against(&["keep-a-freed-slot"], || {
        let mut apart = Apart::quick();
        let keys = [1, 0].map(|node| apart.cluster.key_on(node, "k"));
        apart.within(4, &[vec![format!("MSET {} 5 {{{}}}6 six", keys[0], keys[1])]]);
        let body = "local old = redis.call('GET', KEYS[1]) local n = redis.call('INCR', KEYS[1]) \
            local both = redis.call('MGET', KEYS[1], '{' .. KEYS[2] .. '}' .. n) \
            redis.call('SET', KEYS[1], n * 2) return both";
        assert_eq!(apart.rounds_of(vec![eval(body, &keys)]).1, "[\"6\" \"six\"]");
        assert_eq!(apart.rounds_of(vec![format!("GET {}", keys[0])]).1, "\"12\"");
    });
}

#[test]
fn a_monitor_is_shown_each_call_once_and_only_its_first_megabyte_runs_ahead() {
    let rounds = [100, 40_000].map(|bytes| {
        let mut apart = Apart::quick();
        let keys = [1, 2].map(|node| apart.cluster.key_on(node, "k"));
        let monitor = apart.cluster.connect(0);
        apart.cluster.check(monitor, "MONITOR", "OK");
        let body = format!(
            "local n for i = 1, 60 do n = redis.call('HSETNX', KEYS[1], i, string.rep('x', {bytes})) end return n"
        );
        let (rounds, reply) = apart.rounds_of(vec![eval(&body, &keys)]);
        apart.cluster.run(Duration::from_millis(100));
        let lines = Vec::from_iter(std::iter::from_fn(|| apart.cluster.reply(monitor)).map(|it| text(&it)));
        assert_eq!((&*reply, lines.iter().filter(|it| it.contains("lua]")).count()), ("(1)", 60));
        rounds
    });
    assert!(rounds[0] <= 4 && (30..=45).contains(&rounds[1]), "{rounds:?}");
}

/// The first run guesses that there is no member to add, and finds `x` missing. The second one adds a member, and then
/// guesses that `x` is still missing. Returns the rounds and the reply.
fn add_and_look_for_x(member: &str) -> (u64, String) {
    let mut apart = Apart::quick();
    let keys = [(1, "other"), (1, "member"), (2, "set")].map(|(node, name)| apart.cluster.key_on(node, name));
    apart.within(4, &[vec![format!("SET {} {member}", keys[1])]]);
    let body = "local other, member = redis.call('EXISTS', KEYS[1]), redis.call('GET', KEYS[2]) \
        if member then redis.call('SADD', KEYS[3], member) end \
        if redis.call('SISMEMBER', KEYS[3], 'x') == 1 then return 'found' end return 'missing'";
    apart.rounds_of(vec![eval(body, &keys)])
}

#[test]
fn a_likely_guess_is_checked_with_the_prepare() {
    guards_against(&["check-each-guess-in-a-round", "commit-on-an-unchecked-assumption"], || {
        assert_eq!(add_and_look_for_x("y"), (3, "\"missing\"".to_owned()));
        assert_eq!(add_and_look_for_x("x").1, "\"found\"");
    });
}
