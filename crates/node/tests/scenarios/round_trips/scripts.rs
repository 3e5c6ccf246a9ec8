//! Scripts that run ahead of their replies do what they do on one node, and wrong guesses leave no trace.

use super::pipelines::{near, numbers, replies, run, send};
use super::{Apart, eval, repeated};
use crate::harness::client::text;
use crate::harness::{Cluster, Setup, fails_with};
use crate::scenarios::latency::let_memory_count;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Statements for the body of a loop, whose calls depend on `i` and on earlier replies in `n`.
const STATEMENTS: &[&str] = &[
    "n = n + c('INCR', 'n' .. i % 7)",
    "c('INCRBY', 'n' .. n % 7, i)",
    "n = n + (c('GET', 'n' .. i % 7) or 0)",
    "if c('EXISTS', 'n' .. i % 7, 's1') == 1 then c('RPUSH', 'l1', n) end",
    "c('SET', 's' .. i % 3, n)",
    "n = n + c('DEL', 's' .. i % 3, 'n' .. i % 5)",
    "while c('LPOP', 'l' .. i % 3) do n = n + 1 end",
    "if c('RPUSH', 'l' .. i % 3, i) == 5 then return n end",
    "c('LMOVE', 'l1', 'l2', 'LEFT', 'RIGHT')",
    "if type(redis.pcall('LLEN', 's' .. i % 3)) == 'table' then n = n + 1 end",
    "if n % 11 == 10 then c('HLEN', 'n1') end",
    "c('PUBLISH', 'news', n)",
    "n = n + c('COPY', 'n' .. i % 7, 's' .. i % 3, 'REPLACE')",
    "if redis.pcall('RENAME', 's' .. i % 3, 'n' .. i % 7).ok then n = n + 1 end",
    "n = n + (c('RPOPLPUSH', 'l' .. i % 3, 'l' .. 3 + i % 4) or 0)",
    "if n % 5 < 3 then c('FLUSHDB') end",
    "c('SELECT', n % 2)",
    "n = n + c('DBSIZE')",
    "redis.pcall('BLPOP', 'l1', 'never')",
];

/// All that clients can learn of these requests.
fn outcome(cluster: &mut Cluster, lines: &[String]) -> Vec<String> {
    let subscriber = cluster.connect(0);
    cluster.call(subscriber, "SUBSCRIBE news");
    let mut seen = run(cluster, lines);
    seen.extend(run(
        cluster,
        &repeated(
            7,
            &["SELECT 0", "MGET n# s#", "LRANGE l# 0 -1", "SELECT 1", "MGET n# s#", "LRANGE l# 0 -1"],
        ),
    ));
    seen.extend(std::iter::from_fn(|| cluster.reply(subscriber)).map(|message| text(&message)));
    let counts = cluster.nodes[0].shared.stats().commands().into_iter().filter(|it| it.calls > 0);
    seen.extend(counts.map(|it| format!("{}: {} calls, {} failed", it.name, it.calls, it.failed_calls)));
    seen
}

fn compare_with_one_node() {
    for seed in 0..40 {
        let mut cluster = near(Setup { seed, workers: 1, ..Setup::default() });
        let mut lines = Vec::new();
        for _ in 0..4 {
            let mut below = |bound: usize| cluster.random.below(bound as u64) as usize;
            let body: Vec<&str> = (0..=below(3)).map(|_| STATEMENTS[below(STATEMENTS.len())]).collect();
            // One long loop, or a pipeline of short ones.
            let (scripts, turns) = [(1, 25), (14, 0)][below(2)];
            let body = format!(
                "local c, n = redis.call, 0 for i = #, # + {turns} do {} end return n",
                body.join(" ")
            );
            lines.extend(repeated(scripts, &[&eval(&body, &["n#".to_owned()])]));
            // The same script again and again, each in a transaction of its own.
            let again = body.replace(&format!("# + {turns}"), "#").replace('#', "KEYS[2]");
            lines.extend(repeated(6, &[&eval(&again, &["n0".to_owned(), "#".to_owned()])]));
        }
        let expected = outcome(&mut near(Setup { nodes: 1, copies: 1, ..Setup::default() }), &lines);
        assert_eq!(outcome(&mut cluster, &lines), expected, "seed {seed}");
    }
}

#[test]
fn random_scripts_do_what_they_do_on_one_node() {
    compare_with_one_node();
    assert!(fails_with("trust-a-guess", compare_with_one_node));
    assert!(fails_with("keep-the-writes-of-a-wrong-guess", compare_with_one_node));
}

/// A script that runs `statement` only if it takes the last of its INCRs of `key` to answer as the one before.
fn after_a_wrong_guess(key: &str, statement: &str) -> String {
    eval(
        &format!(
            "local n for i = 1, 3 do n = redis.call('INCR', '{key}') end if n == 2 then {statement} end return n"
        ),
        &[],
    )
}

#[test]
fn a_wrong_guess_causes_no_error() {
    let limited = Some((1, 1 << 30, store::eviction::Policy::NoEviction));
    let mut cluster = near(Setup { limited, copies: 1, ..Setup::default() });
    cluster.nodes[1].allocated.store(2 << 30, Ordering::Relaxed);
    let_memory_count(&mut cluster);
    let client = cluster.connect(0);
    cluster.check(client, "ACL SETUSER default -flushall", "OK");
    let at_full_node = format!("redis.call('INCR', '{}')", cluster.key_on(1, "full"));
    let key = cluster.key_on(2, "counter");
    for statement in
        ["error('no')", "while true do end", "redis.call('FLUSHALL')", "redis.call('FLUSHDB')", &at_full_node]
    {
        cluster.check(client, &after_a_wrong_guess(&key, statement), "(3)");
        cluster.check(client, &format!("GETDEL {key}"), "\"3\"");
    }
    cluster.check(client, "ACL LOG", "[]");
}

#[test]
fn time_and_random_numbers_are_the_same_in_each_run() {
    let body = "local t = redis.call('TIME')[2] for i = 1, 50 do redis.call('RPUSH', 'k' .. i % 9, t, math.random()) end \
                return math.random(1000000000)";
    let mut apart = Apart::far();
    let [first, second] = [(); 2].map(|()| {
        // A commit that arrives after its TIME would restart the script.
        apart.cluster.run(2 * apart.round_trip);
        apart.within(6, &[vec![eval(body, &[])]])
    });
    assert_ne!(first, second);
}

#[test]
fn a_pipeline_finds_a_script_that_only_another_node_has() {
    let mut cluster = near(Setup::default());
    let body = "return(redis.call('INCR',KEYS[1]))";
    let other = cluster.connect(1);
    cluster.check(other, &format!("EVAL {body} 1 {}", cluster.key_on(1, "k")), "(1)");
    let digest = text(&cluster.call(other, &format!("EVAL return(redis.sha1hex(ARGV[1])) 0 {body}")));
    let mut lines = repeated(20, &["EVAL return(redis.call('DECR',KEYS[1])) 1 n#"]);
    lines.extend(repeated(20, &[&format!("EVALSHA {} 1 n#", digest.trim_matches('"'))]));
    assert_eq!(run(&mut cluster, &lines), [["(-1)"; 20], ["(0)"; 20]].concat());
}

#[test]
fn jobs_from_all_nodes_get_their_own_ids_through_broken_links() {
    let body = "local id = redis.call('INCR', KEYS[1]) redis.call('HINCRBY', 'job:' .. id, 'added', 1) \
                redis.call('RPUSH', KEYS[2], id) return id";
    for seed in 0..12 {
        let mut cluster = near(Setup { seed, ..Setup::default() });
        let keys = [1, 2].map(|node| cluster.key_on(node, "queue"));
        let clients: Vec<_> =
            (0..45).map(|at| send(&mut cluster, at % 3, &vec![eval(body, &keys); 3])).collect();
        cluster.run(Duration::from_millis(2 * seed));
        let now = cluster.now();
        cluster.net.break_links(0, 2, now, &mut cluster.random);
        let answers: Vec<String> = clients.into_iter().flat_map(|it| replies(&mut cluster, it, 3)).collect();

        let ids: std::collections::BTreeSet<usize> = numbers(&answers.concat()).into_iter().collect();
        let queue = numbers(&run(&mut cluster, &[format!("LRANGE {} 0 -1", keys[1])])[0]);
        assert!(ids.len() == answers.len() && ids.last() <= queue.last(), "seed {seed}: {answers:?}");
        assert!(queue.iter().copied().eq(1..=queue.len()), "seed {seed}: {queue:?}");
        assert_eq!(
            numbers(&run(&mut cluster, &repeated(200, &["HGET job:# added"])).concat()),
            vec![1; queue.len()]
        );
    }
}

#[test]
fn a_function_keeps_no_guess_in_its_library_and_loses_nothing_from_it() {
    keep_replies_in_a_library();
    assert!(fails_with("keep-a-guess-in-a-library", keep_replies_in_a_library));
}

fn keep_replies_in_a_library() {
    let mut cluster = near(Setup::default());
    let key = cluster.key_on(2, "counter");
    let code = format!(
        "#!lua name=kept\nlocal kept, calls = {{}}, 0 redis.register_function('keep', function() calls = calls + 1 \
         for i = 1, 3 do local n = redis.call('INCR', '{key}') kept[#kept + 1] = n end return {{calls, kept}} end)"
    );
    let client = cluster.connect(0);
    cluster.send_words(client, &[b"FUNCTION", b"LOAD", code.as_bytes()]);
    assert_eq!(text(&cluster.wait(client)), "\"kept\"");
    cluster.check(client, "FCALL keep 0", "[(1) [(1) (2) (3)]]");
    cluster.check(client, "FCALL keep 0", "[(2) [(1) (2) (3) (4) (5) (6)]]");
}

#[test]
fn a_function_whose_library_keeps_a_coroutine_is_given_no_guess() {
    stdx::planted::guards_against(&["guess-for-a-library-that-cannot-be-saved"], || {
        let mut cluster = near(Setup { workers: 1, ..Setup::default() });
        let (key, other) = (cluster.key_on(2, "counter"), cluster.key_on(1, "k"));
        let code = format!(
            "#!lua name=kept\nlocal add redis.register_function('begin', function() redis.call('INCR', '{key}') \
             add = coroutine.wrap(function(sum) while true do sum = sum + coroutine.yield(sum) end end) end) \
             redis.register_function('add', function() \
             for i = 1, 3 do add(redis.call('INCR', '{key}')) end return add(0) end)"
        );
        let client = cluster.connect(0);
        cluster.send_words(client, &[b"FUNCTION", b"LOAD", code.as_bytes()]);
        assert_eq!(text(&cluster.wait(client)), "\"kept\"");
        cluster.check(client, &format!("FCALL begin 2 {key} {other}"), "nil");
        cluster.check(client, &format!("FCALL add 2 {key} {other}"), "(9)");
        // The script before it has to run again, and the function still runs once.
        let guessing = eval("redis.call('GET', KEYS[1]) return redis.call('INCR', KEYS[1])", &[key, other]);
        let lines = ["MULTI".to_owned(), guessing, "FCALL add 0".to_owned(), "EXEC".to_owned()];
        assert_eq!(run(&mut cluster, &lines)[3], "[(5) (30)]");
    });
}

#[test]
fn a_script_waits_only_for_the_replies_that_it_uses() {
    let mut apart = Apart::new(Setup { workers: 1, ..Setup::default() }, Duration::from_millis(20));
    let [first, second] = [1, 2].map(|node| apart.cluster.key_on(node, "k"));
    let body = "local c, k = redis.call, '{' .. KEYS[2] .. '}' c('EXISTS', k) local id = c('INCR', KEYS[1]) \
         c('HSET', k .. id, 'a', 1) c('EXPIRE', k .. id, 99) c('ZADD', k .. 'z', id, id) \
         c('SADD', k .. 's', id) c('XADD', k .. 'x', '*', 'id', id) c('DEL', k) return c('RPUSH', KEYS[2], id)";
    let add = [vec![eval(body, &[first, second.clone()])]];
    for id in 1..=4 {
        assert_eq!(apart.within(4, &add), format!("({id})"));
    }
    assert_eq!(numbers(&apart.within(2, &[vec![format!("LRANGE {second} 0 -1")]])), [1, 2, 3, 4]);
}

#[test]
fn a_loop_moves_the_elements_of_one_list() {
    let mut apart = Apart::far();
    let lists = [1, 2].map(|node| apart.cluster.key_on(node, "list"));
    apart.within(2, &[vec![format!("RPUSH {} {}", lists[0], repeated(100, &["#"]).join(" "))]]);
    let body =
        "while redis.call('RPOPLPUSH', KEYS[1], KEYS[2]) do end return redis.call('LRANGE', KEYS[2], 0, -1)";
    assert!(numbers(&apart.within(14, &[vec![eval(body, &lists)]])).into_iter().eq(0..100));
}

#[test]
fn draws_are_the_same_in_each_run_and_fair() {
    let test = || {
        let mut apart = Apart::far();
        let set = apart.cluster.key_on(1, "set");
        apart.within(2, &[vec![format!("SADD {set} 0 1 2")]]);
        // Another node coordinates. The second counter is with the set, so a wrong guess has the draws undone.
        let keys = [apart.cluster.key_on(0, "unused"), set];
        let body = "for i = 1, 60 do local n = redis.call('SRANDMEMBER', KEYS[2]) \
                    redis.call('INCR', 'n' .. n) redis.call('INCR', '{' .. KEYS[2] .. '}' .. n) end";
        for _ in 0..10 {
            apart.within(14, &[vec![eval(body, &keys)]]);
        }
        let counts = numbers(&run(&mut apart.cluster, &["MGET n0 n1 n2".to_owned()])[0]);
        assert!(
            counts.iter().sum::<usize>() == 600 && counts.iter().all(|it| (130..270).contains(it)),
            "{counts:?}"
        );
    };
    test();
    assert!(fails_with("draw-anew-after-an-undo", test));
}
