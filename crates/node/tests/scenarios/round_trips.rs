//! Round trips between nodes should grow with the depth of true dependence, never with the number of commands,
//! keys or clients.
//!
//! Execution takes no time here, so a request's time over the fixed round trip is its count.

mod blocked;
mod branching;
mod consecutive_scripts;
mod contention;
mod databases;
mod dependent_scripts;
mod every_command;
mod hot_scripts;
mod kept_scripts;
mod pipelines;
mod scripts;

use crate::harness::client::{ClientId, text};
use crate::harness::fails_with;
use crate::harness::{Cluster, Setup};
use protocol::Value;
use std::time::Duration;

/// Three nodes at a distance.
struct Apart {
    cluster: Cluster,
    round_trip: Duration,
}

/// What a load has taken, and each client's replies.
struct Counted {
    round_trips: u32,
    replies: Vec<Vec<Value>>,
}

impl Apart {
    fn new(setup: Setup, round_trip: Duration) -> Apart {
        let mut cluster = Cluster::settled(setup);
        cluster.net.fixed_delay = Some(round_trip / 2);
        Apart { cluster, round_trip }
    }

    fn far() -> Apart {
        let mut apart = Apart::new(Setup::default(), Duration::from_millis(20));
        // The nodes measure their distance.
        apart.cluster.run(Duration::from_millis(130));
        apart
    }

    /// Sends each pipeline from a client of its own at node 0. Gives up after `limit` round trips.
    fn count(&mut self, pipelines: &[Vec<String>], limit: u32) -> Option<Counted> {
        let cluster = &mut self.cluster;
        let clients: Vec<ClientId> = pipelines.iter().map(|_| cluster.connect(0)).collect();
        for (client, lines) in clients.iter().zip(pipelines) {
            lines.iter().for_each(|line| cluster.send(*client, line));
        }
        let began = cluster.now();
        let mut counted = Counted { round_trips: 0, replies: vec![Vec::new(); clients.len()] };
        while counted.replies.iter().zip(pipelines).any(|(replies, lines)| replies.len() < lines.len()) {
            cluster.round();
            counted.round_trips = cluster.now().since(began).div_duration_f64(self.round_trip) as u32;
            if counted.round_trips > limit {
                return None;
            }
            for (client, replies) in clients.iter().zip(&mut counted.replies) {
                replies.extend(std::iter::from_fn(|| cluster.reply(*client)));
            }
        }
        clients.into_iter().for_each(|client| cluster.close(client));
        Some(counted)
    }

    /// Returns the last reply of the first client.
    fn within(&mut self, limit: u32, pipelines: &[Vec<String>]) -> String {
        let Counted { replies, round_trips } =
            self.count(pipelines, 4 * limit).expect("far too many round trips");
        assert!(round_trips <= limit, "{round_trips} round trips");

        assert_eq!(replies.iter().flatten().find(|reply| matches!(reply, Value::Error(_))).map(text), None);
        text(replies[0].last().unwrap())
    }
}

/// The lines `count` times, with that number in place of `#`.
fn repeated(count: usize, lines: &[&str]) -> Vec<String> {
    (0..count)
        .flat_map(|number| lines.iter().map(move |line| line.replace('#', &number.to_string())))
        .collect()
}

/// An EVAL as a line, in which spaces separate arguments.
fn eval(body: &str, keys: &[String]) -> String {
    format!("EVAL {} {} {}", body.replace(' ', "\t"), keys.len(), keys.join(" ")).trim_end().to_owned()
}

#[test]
fn a_pipeline_of_sets_takes_two_and_one_of_gets_one() {
    let mut apart = Apart::far();
    let counts =
        ["SET k# v", "GET k#"].map(|line| apart.count(&[repeated(50, &[line])], 9).unwrap().round_trips);
    assert_eq!(counts, [2, 1]);
}

#[test]
fn a_pipeline_of_pushes() {
    assert_eq!(Apart::far().within(5, &[repeated(50, &["LPUSH k# v"])]), "(1)");
}

#[test]
fn a_pipeline_of_zadd_with_expire() {
    assert_eq!(Apart::far().within(5, &[repeated(50, &["ZADD k# 1 v", "EXPIRE k# 60"])]), "(1)");
}

#[test]
fn a_pipeline_of_sets_with_keyspace_events() {
    let mut apart = Apart::far();
    let admin = apart.cluster.connect(0);
    apart.cluster.check(admin, "CONFIG SET notify-keyspace-events KEA", "OK");
    apart.cluster.call(admin, "PSUBSCRIBE __keyevent@0__:*");
    apart.cluster.run(5 * apart.round_trip);
    assert_eq!(apart.within(5, &[repeated(50, &["SET k# v"])]), "OK");
}

#[test]
fn only_writes_that_may_raise_a_published_event_wait_for_each_other() {
    let mut apart = Apart::far();
    let subscriber = apart.cluster.connect(0);
    apart.cluster.check(subscriber, "CONFIG SET notify-keyspace-events Egx", "OK");
    apart.cluster.call(subscriber, "PSUBSCRIBE __keyevent@0__:*");
    apart.cluster.run(5 * apart.round_trip);
    let mut count = |line| apart.count(&[repeated(50, &[line])], 9).unwrap().round_trips;
    assert_eq!(["SET k# v", "HSET h# f v", "INCR n#"].map(&mut count), [2; 3]);
    assert!(count("SET k# v EX 60") > 2);

    apart.cluster.run(5 * apart.round_trip);
    let heard: Vec<_> = std::iter::from_fn(|| apart.cluster.reply(subscriber)).map(|it| text(&it)).collect();
    let expected = repeated(50, &[r##"["pmessage" "__keyevent@0__:*" "__keyevent@0__:expire" "k#"]"##]);
    assert_eq!(heard, expected);
}

#[test]
fn plain_writes_are_heard_in_order_if_their_store_has_a_default_ttl() {
    let mut apart = Apart::far();
    let subscriber = apart.cluster.connect(0);
    apart.cluster.check(subscriber, "STORE SET default TTL 600", "OK");
    apart.cluster.check(subscriber, "CONFIG SET notify-keyspace-events Egx", "OK");
    apart.cluster.call(subscriber, "PSUBSCRIBE __keyevent@0__:*");
    apart.cluster.run(5 * apart.round_trip);
    assert_eq!(apart.within(5, &[repeated(50, &["SET k# v"])]), "OK");

    apart.cluster.run(5 * apart.round_trip);
    let heard: Vec<_> = std::iter::from_fn(|| apart.cluster.reply(subscriber)).map(|it| text(&it)).collect();
    assert_eq!(heard, repeated(50, &[r##"["pmessage" "__keyevent@0__:*" "__keyevent@0__:expire" "k#"]"##]));
}

#[test]
fn a_pipeline_of_set_and_publish() {
    assert_eq!(Apart::far().within(6, &[repeated(50, &["SET k# v", "PUBLISH news #"])]), "(0)");
}

#[test]
fn a_pipeline_of_multis() {
    assert_eq!(
        Apart::far().within(5, &[repeated(50, &["MULTI", "INCR k#", "EXPIRE k# 60", "EXEC"])]),
        "[(1) (1)]"
    );
}

#[test]
fn a_pipeline_of_multis_that_publish() {
    assert_eq!(
        Apart::far().within(8, &[repeated(50, &["MULTI", "LPUSH k# v", "PUBLISH news #", "EXEC"])]),
        "[(1) (0)]"
    );
}

#[test]
fn a_pipeline_of_pushes_with_pings_between() {
    let lines = ["PING", "ECHO #", "LPUSH k# v"];
    assert_eq!(Apart::far().within(6, &[repeated(50, &lines)]), "(1)");
}

#[test]
fn a_pipeline_of_rate_limiters() {
    let body = "local n = redis.call('INCR', KEYS[1]) \
                if n == 1 then redis.call('EXPIRE', KEYS[1], 60) end return n";
    assert_eq!(Apart::far().within(6, &[repeated(50, &[&eval(body, &["k#".to_owned()])])]), "(1)");
}

/// The sum of what a command answers for each of a script's 50 keys, which hold their numbers.
fn sum_by_script(command: &str) -> String {
    let mut apart = Apart::far();
    apart.count(&[repeated(50, &["SET k# #"])], 2).unwrap();
    let body = format!("local n = 0 for i = 1, 50 do n = n + redis.call('{command}', KEYS[i]) end return n");
    apart.within(6, &[vec![eval(&body, &repeated(50, &["k#"]))]])
}

#[test]
fn a_script_that_reads_its_keys() {
    assert_eq!(sum_by_script("GET"), "(1225)");
}

#[test]
fn a_script_that_increments_its_keys() {
    assert_eq!(sum_by_script("INCR"), "(1275)");
}

#[test]
fn a_script_that_finds_keys_and_deletes_each() {
    let mut apart = Apart::far();
    let fill = format!("MSET {}", repeated(50_000, &["k# v"]).join(" "));
    apart.count(&[vec![fill]], 50).unwrap();
    let body = "local n = 0 for _, key in ipairs(redis.call('KEYS', 'k*')) do \
                n = n + redis.call('DEL', key) end return n";
    assert_eq!(apart.within(100, &[vec![eval(body, &[])]]), "(50000)");
}

#[test]
fn a_write_beside_a_script_on_all_keys_of_another_database() {
    let mut apart = Apart::far();
    let other = apart.cluster.connect(1);
    apart.cluster.send(other, &eval("while true do redis.call('KEYS', '*') end", &[]));
    apart.cluster.run(3 * apart.round_trip);
    assert_eq!(apart.within(2, &[repeated(1, &["SELECT 1", "SET k v"])]), "OK");
}

#[test]
fn a_pop_from_many_empty_lists() {
    let pop = format!("BRPOP {} 0.001", repeated(270, &["k#"]).join(" "));
    assert_eq!(Apart::far().within(3, &[vec![pop]]), "nil");
}

#[test]
fn overlapping_msets() {
    let mut apart = Apart::far();
    let mut pair = |_| format!(" k{} v", apart.cluster.random.below(500));
    let msets: Vec<_> =
        (0..200).map(|_| vec![format!("MSET{}", (0..20).map(&mut pair).collect::<String>())]).collect();
    assert_eq!(apart.within(60, &msets), "OK");
}

fn add_job() -> String {
    let body = "local id = redis.call('INCR', KEYS[1]) redis.call('HSET', 'job:' .. id, 'state', 'new') \
                if redis.call('HEXISTS', KEYS[2], 'paused') == 0 then redis.call('LPUSH', KEYS[3], id) end \
                redis.call('ZADD', KEYS[4], 0, 'next') redis.call('XADD', KEYS[5], '*', 'added', id) \
                redis.call('XADD', KEYS[5], '*', 'waiting', id)";
    eval(body, &repeated(5, &["queue#"]))
}

/// 30 clients add 8 jobs each, and send so many before they wait for a reply.
fn round_trips_per_job_through_all_nodes(workers: usize, pipeline: usize) -> f64 {
    let Apart { mut cluster, round_trip } =
        Apart::new(Setup { workers, ..Setup::default() }, Duration::from_millis(20));
    cluster.run(Duration::from_millis(130));
    let began = cluster.now();
    let mut clients = Vec::new();
    for number in 0..30 {
        clients.push((pipelines::send(&mut cluster, number % 3, &vec![add_job(); pipeline]), 0));
        cluster.run(round_trip / 10);
    }
    cluster.until("all jobs", |cluster| {
        for (client, answered) in &mut clients {
            while let Some(reply) = cluster.reply(*client) {
                assert_eq!(text(&reply), "nil");
                *answered += 1;
                if *answered + pipeline <= 8 {
                    cluster.send(*client, &add_job());
                }
            }
        }
        clients.iter().all(|(_, answered)| *answered == 8)
    });
    cluster.now().since(began).div_duration_f64(round_trip) / 240.0
}

/// They gather at one node, where each worker's clients share its turn at the locks.
#[test]
fn scripts_that_add_jobs_through_all_nodes() {
    let test = || {
        for pipeline in [8, 1] {
            let per_job = [1, 2].map(|workers| round_trips_per_job_through_all_nodes(workers, pipeline));
            assert!(per_job[0] < 0.33 && per_job[1] < 0.8, "{per_job:?} round trips for a job");
        }
    };
    test();
    assert!(fails_with("coordinate-hot-keys-everywhere", test));
}

#[test]
fn scripts_that_add_jobs_to_one_queue() {
    let mut apart = Apart::far();
    apart.within(60, &vec![vec![add_job(); 4]; 30]);
    assert_eq!(apart.within(2, &[repeated(1, &["LLEN queue2"])]), "(120)");
}

#[test]
fn a_pipeline_of_scripts_that_add_jobs() {
    let mut apart = Apart::far();
    apart.within(12, &[vec![add_job(); 100]]);
    assert_eq!(apart.within(2, &[repeated(1, &["LLEN queue2"])]), "(100)");
}

#[test]
fn a_search_takes_one_and_with_scores_two() {
    let mut apart = Apart::far();
    apart.within(100, &[vec!["FT.CREATE i SCHEMA t TEXT".to_owned(), "HSET k t word".to_owned()]]);
    for (limit, query) in [(1, "*"), (2, "word")] {
        let replies = apart.within(limit, &[vec![format!("FT.SEARCH i {query} NOCONTENT")]]);
        assert!(replies.contains(r#"[(1) "k"]"#), "{replies}");
    }
}
