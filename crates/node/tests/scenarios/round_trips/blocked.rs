//! Pops from the lists of several nodes: waiting takes no locks, and the order of the lists still holds.

use super::pipelines::{near, numbers, send};
use super::{Apart, repeated};
use crate::harness::client::text;
use crate::harness::{Cluster, Setup, fails_with};
use std::time::Duration;

#[test]
fn idle_workers_get_each_job_at_once_and_time_out_without_a_transaction() {
    let round_trip = Duration::from_millis(4);
    let mut cluster = Apart::new(Setup::default(), round_trip).cluster;
    let pop = [format!("BRPOP {} 0.2", repeated(30, &["list#"]).join(" "))];
    let workers: Vec<_> = (0..3_000).map(|number| send(&mut cluster, number % 3, &pop)).collect();
    let producer = cluster.connect(0);
    let mut timeouts = 0;
    cluster.run(3 * round_trip);
    for job in 0..20 {
        let pushed_at = cluster.now();
        cluster.send(producer, &format!("LPUSH list{} {job}", job * 7 % 30));
        let mut popped = Vec::new();
        while popped.is_empty() {
            cluster.round();
            assert!(cluster.now().since(pushed_at) < 12 * round_trip, "job {job} waits");
            for worker in &workers {
                let Some(reply) = cluster.reply(*worker).map(|it| text(&it)) else { continue };
                if reply == "nil" {
                    timeouts += 1;
                } else {
                    popped.push(numbers(&reply));
                }
                cluster.send(*worker, &pop[0]);
            }
        }
        assert_eq!(popped, [[job * 7 % 30, job]]);
    }
    let transactions: u64 = cluster.nodes.iter().map(|it| it.shared.info().transactions.rounds).sum();
    assert!(timeouts > 2_900 && transactions < 100, "{timeouts} timeouts, {transactions} rounds");
}

#[test]
fn of_two_lists_that_are_filled_together_the_first_is_served() {
    let test = || {
        for seed in 0..27 {
            let mut cluster = Cluster::settled(Setup { seed: seed as u64, ..Setup::default() });
            let [high, low] =
                [(seed % 3, "high"), (seed / 3 % 3, "low")].map(|(node, name)| cluster.key_on(node, name));
            let worker = send(&mut cluster, 0, &[format!("BLPOP {high} {low} 0")]);
            cluster.run(Duration::from_millis(20));
            send(
                &mut cluster,
                seed / 9,
                &repeated(1, &["MULTI", &format!("RPUSH {low} v"), &format!("RPUSH {high} v"), "EXEC"]),
            );
            assert!(text(&cluster.wait(worker)).contains("high"), "seed {seed}");
        }
    };
    test();
    assert!(fails_with("claim-before-earlier-keys-are-known", test));
}

#[test]
fn a_claim_that_comes_after_its_reservation_has_ended_takes_nothing() {
    let test = || {
        let mut cluster =
            Apart::new(Setup { copies: 1, ..Setup::default() }, Duration::from_millis(20)).cluster;
        let [high, low] = [cluster.key_on(0, "high"), cluster.key_on(1, "low")];
        let worker = send(&mut cluster, 0, &[format!("BLPOP {high} {low} 0")]);
        let [beside_high, beside_low] = [0, 1].map(|node| cluster.connect(node));
        cluster.run(Duration::from_millis(100));
        cluster.check(beside_low, &format!("RPUSH {low} old"), "(1)");
        // The poll has arrived, and the claim has not.
        cluster.run(Duration::from_millis(28));
        cluster.net.stall(0, 1, true);
        cluster.check(beside_low, &format!("LPOP {low}"), "\"old\"");
        cluster.check(beside_high, &format!("RPUSH {high} v"), "(1)");
        cluster.check(beside_low, &format!("RPUSH {low} new"), "(1)");
        cluster.net.stall(0, 1, false);
        assert!(text(&cluster.wait(worker)).contains("high"));
    };
    test();
    assert!(fails_with("claim-without-a-reservation", test));
}

#[test]
fn workers_with_their_own_orders_of_lists_get_every_job_once() {
    for seed in 0..6 {
        let mut cluster = near(Setup { seed, ..Setup::default() });
        let mut lists = repeated(6, &["list#"]);
        let mut workers = Vec::new();
        for number in 0..20 {
            lists.swap(number % 6, cluster.random.below(6) as usize);
            let pop = format!("BRPOP {} {}", lists.join(" "), ["0", "0.01"][number % 2]);
            workers.push(send(&mut cluster, number % 3, &vec![pop; 100]));
        }
        let mut jobs = Vec::new();
        for job in 0..100 {
            let list = cluster.random.below(6);
            send(&mut cluster, job % 3, &[format!("LPUSH list{list} {job}")]);
            cluster.run(Duration::from_micros(seed * 400));
        }
        let pushed_at = cluster.now();
        cluster.until("all jobs are taken", |cluster| {
            let replies = workers.iter().filter_map(|worker| cluster.reply(*worker)).map(|it| text(&it));
            jobs.extend(replies.filter(|it| it != "nil").map(|it| *numbers(&it).get(1).expect(&it)));
            jobs.len() >= 100
        });
        let took = cluster.now().since(pushed_at);

        jobs.sort_unstable();
        assert!(jobs.into_iter().eq(0..100) && took < Duration::from_secs(1), "seed {seed}");
    }
}

#[test]
fn the_last_of_many_lists_serves_many_workers_in_a_few_round_trips() {
    let mut apart = Apart::far();
    let lists = repeated(60, &["list#"]).join(" ");
    apart.within(5, &[repeated(51, &["RPUSH list59 #"])]);
    assert_eq!(numbers(&apart.within(4, &[vec![format!("LMPOP 60 {lists} LEFT")]])), [59, 0]);
    apart.within(20, &vec![vec![format!("BLPOP {lists} 0")]; 50]);
    assert_eq!(apart.within(2, &[repeated(1, &["LLEN list59"])]), "(0)");
}

#[test]
fn a_push_between_two_pops_of_a_group_is_seen() {
    let test = || {
        let mut cluster =
            Apart::new(Setup { workers: 1, ..Setup::default() }, Duration::from_millis(20)).cluster;
        let [high, low] = [cluster.key_on(1, "high"), cluster.key_on(2, "low")];
        super::pipelines::run(&mut cluster, &[format!("RPUSH {low} 1 2 3 4")]);
        let pop = format!("BLPOP {high} {low} 0");
        // Each pop polls for a round trip. All requests behind the first then gather in one transaction.
        let requests = [(&pop, 3), (&pop, 6), (&pop, 18), (&format!("LMOVE {low} {high} LEFT LEFT"), 0)];
        let clients = requests.map(|(line, pause_ms)| {
            let client = send(&mut cluster, 0, std::slice::from_ref(line));
            cluster.run(Duration::from_millis(pause_ms));
            client
        });
        assert_eq!(text(&cluster.wait(clients[2])), format!("[\"{high}\" \"3\"]"));
    };
    test();
    assert!(fails_with("take-a-filled-list-for-empty", test));
}

#[test]
fn a_push_is_answered_after_a_whole_chain_of_moves() {
    let test = || {
        for seed in 0..18 {
            let mut cluster =
                near(Setup { seed: seed as u64, copies: 1 + seed as u8 % 2, ..Setup::default() });
            let first = cluster.key_on(0, "first");
            let next =
                |node, name| if seed < 9 { format!("{name}{{{first}}}") } else { cluster.key_on(node, name) };
            let lists = [first.clone(), next(1, "second"), next(seed % 3, "third"), first.clone()];
            for (at, pair) in lists.windows(2).enumerate() {
                send(&mut cluster, (seed / 3 + at) % 3, &[format!("BRPOPLPUSH {} {} 0", pair[0], pair[1])]);
            }
            cluster.run(Duration::from_millis(20));
            let (client, pushed_at) = (cluster.connect(seed % 3), cluster.now());
            cluster.check(client, &format!("RPUSH {first} v"), "(1)");
            cluster.check(client, &format!("LLEN {first}"), "(1)");
            assert!(cluster.now().since(pushed_at) < Duration::from_millis(100), "seed {seed}");
        }
    };
    test();
    assert!(fails_with("answer-a-push-before-its-last-move", test));
}

/// Movers between the lists of changing nodes, from the first to the last.
fn chain_of_movers(cluster: &mut Cluster, moves: usize) -> [String; 2] {
    let lists = Vec::from_iter((0..=moves).map(|at| cluster.key_on(at % 3, &format!("list{at}-"))));
    for (at, pair) in lists.windows(2).enumerate() {
        send(cluster, (at + 2) % 3, &[format!("BLMOVE {} {} LEFT LEFT 0", pair[0], pair[1])]);
    }
    cluster.run(Duration::from_millis(100));
    [lists[0].clone(), lists[moves].clone()]
}

#[test]
fn a_push_waits_for_a_chain_however_long_it_moves() {
    let mut cluster = Apart::far().cluster;
    let [first, last] = chain_of_movers(&mut cluster, 20);
    let (client, pushed_at) = (cluster.connect(0), cluster.now());
    cluster.check(client, &format!("RPUSH {first} v"), "(1)");
    assert!(cluster.now().since(pushed_at) > Duration::from_millis(500));
    cluster.check(client, &format!("LLEN {last}"), "(1)");
}

#[test]
fn a_push_stops_waiting_for_a_chain_whose_node_is_gone() {
    let mut cluster = Apart::far().cluster;
    let [first, _] = chain_of_movers(&mut cluster, 20);
    let client = send(&mut cluster, 0, &[format!("RPUSH {first} v")]);
    cluster.run(Duration::from_millis(200));
    let failed_at = cluster.now();
    cluster.restart(2);
    assert_eq!(super::pipelines::replies(&mut cluster, client, 1), ["(1)"]);
    assert!(cluster.now().since(failed_at) < Duration::from_millis(500));
}

#[test]
fn commands_behind_a_push_see_what_it_has_moved() {
    stdx::planted::guards_against(&["overtake-a-move"], || {
        let pushes: [&[&str]; 4] = [
            &["RPUSH $ v"],
            &["MULTI", "RPUSH $ v", "EXEC"],
            &["EVAL redis.call('RPUSH',KEYS[1],'v') 1 $"],
            &["RPUSH a v", "RPUSH b v", "RPUSH c v", "RPUSH d v", "RPUSH e v", "RPUSH $ v", "RPUSH f v"],
        ];
        for (seed, nodes) in (0..24).map(|seed| (seed, if seed < 20 { 3 } else { 1 })) {
            let mut cluster = near(Setup { seed: seed as u64, nodes, ..Setup::default() });
            let [first, last] = if nodes > 1 {
                chain_of_movers(&mut cluster, 1 + seed % 3)
            } else {
                send(&mut cluster, 0, &["BRPOPLPUSH from to 0".to_owned()]);
                cluster.run(Duration::from_millis(10));
                ["from", "to"].map(str::to_owned)
            };
            let mut lines = Vec::from_iter(pushes[seed % 4].iter().map(|it| it.replace('$', &first)));
            lines.push(format!("LLEN {last}"));
            let client = send(&mut cluster, seed / 4 % nodes, &lines);
            let replies = super::pipelines::replies(&mut cluster, client, lines.len());
            assert_eq!(replies.last().unwrap(), "(1)", "seed {seed}");
        }
    });
}

#[test]
fn a_mover_holds_up_no_pipeline_on_other_keys_and_none_once_it_has_ended() {
    let mut apart = Apart::far();
    let [first, last] = chain_of_movers(&mut apart.cluster, 1);
    apart.within(5, &[repeated(50, &["RPUSH k# v", &format!("LLEN {last}")])]);
    apart.within(9, &[vec![format!("RPUSH {first} v")]]);
    apart.cluster.run(Duration::from_millis(150));
    apart.within(5, &[repeated(50, &[&format!("RPUSH {first} v"), &format!("LLEN {last}")])]);
}

/// At this distance the list is locked during a sweep of the blocked clients.
#[test]
fn a_slow_transaction_is_answered_after_the_move_that_it_wakes() {
    let mut cluster = Apart::new(Setup { copies: 1, ..Setup::default() }, Duration::from_millis(60)).cluster;
    let [source, other] = [0, 1].map(|node| cluster.key_on(node, "k"));
    send(&mut cluster, 2, &[format!("BRPOPLPUSH {source} to{{{source}}} 0")]);
    cluster.run(Duration::from_millis(200));
    let client = send(
        &mut cluster,
        0,
        &repeated(1, &["MULTI", &format!("RPUSH {source} v"), &format!("INCR {other}"), "EXEC"]),
    );
    // The commit goes on, but the mover does not hear of it yet.
    cluster.net.stall(0, 2, true);
    cluster.run(Duration::from_millis(160));
    cluster.net.stall(0, 2, false);
    super::pipelines::replies(&mut cluster, client, 4);
    cluster.check(client, &format!("LLEN to{{{source}}}"), "(1)");
}

#[test]
fn a_burst_of_jobs_reaches_workers_whose_timeouts_pass_meanwhile() {
    let test = || {
        for timeout in ["0", "0.2"] {
            let mut cluster = Apart::new(Setup::default(), Duration::from_millis(2)).cluster;
            let pop = [format!("BRPOP {} {timeout}", repeated(30, &["list#"]).join(" "))];
            let workers: Vec<_> = (0..300).map(|number| send(&mut cluster, number % 3, &pop)).collect();
            cluster.run(Duration::from_millis(150));
            let pushes: Vec<_> = (0..300).map(|job| format!("LPUSH list{} {job}", job % 30)).collect();
            let (producer, pushed_at) = (send(&mut cluster, 0, &pushes), cluster.now());
            let mut jobs = Vec::new();
            while jobs.len() < pushes.len() {
                cluster.round();
                assert!(
                    cluster.now().since(pushed_at) < Duration::from_millis(400),
                    "only {} jobs",
                    jobs.len()
                );
                for worker in &workers {
                    let Some(reply) = cluster.reply(*worker).map(|it| text(&it)) else { continue };
                    jobs.extend((reply != "nil").then(|| *numbers(&reply).get(1).expect(&reply)));
                    cluster.send(*worker, &pop[0]);
                }
            }
            jobs.sort_unstable();
            assert!(jobs.into_iter().eq(0..300));
            assert!(
                super::pipelines::replies(&mut cluster, producer, 300).iter().all(|it| it.starts_with('('))
            );
        }
    };
    test();
    assert!(fails_with("hold-the-pushes-of-a-burst", test));
}

#[test]
fn no_command_times_out_behind_a_long_line_of_movers() {
    let test = || {
        let setup = Setup { forward_timeout: Duration::from_millis(400), ..Setup::default() };
        let mut cluster = Apart::new(setup, Duration::from_millis(10)).cluster;
        let movers: Vec<_> = (0..60)
            .map(|at| send(&mut cluster, at % 3, &[format!("BLMOVE jobs own{at} RIGHT LEFT 0")]))
            .collect();
        cluster.run(Duration::from_millis(300));
        let producer = send(&mut cluster, 0, &[format!("LPUSH jobs {}", repeated(60, &["#"]).join(" "))]);
        cluster.run(Duration::from_millis(30));
        let readers = [0, 1, 2].map(|node| send(&mut cluster, node, &repeated(1, &["RPOP jobs"])));

        let mut moved: Vec<_> = movers.into_iter().flat_map(|it| numbers(&text(&cluster.wait(it)))).collect();
        moved.sort_unstable();
        assert_eq!(moved, Vec::from_iter(0..60));
        assert_eq!(text(&cluster.wait(producer)), "(60)");
        assert_eq!(readers.map(|it| text(&cluster.wait(it))), ["nil"; 3]);
    };
    test();
    assert!(fails_with("time-out-behind-woken-clients", test));
}

#[test]
fn idle_movers_wait_and_time_out_together() {
    let test = || {
        let mut apart = Apart::far();
        let line = format!("BLMOVE {} own# RIGHT LEFT 0.1", apart.cluster.key_on(1, "jobs"));
        let movers: Vec<_> = repeated(300, &[&line]).into_iter().map(|it| vec![it]).collect();
        assert_eq!(apart.within(8, &movers), "nil");
    };
    test();
    assert!(fails_with("lock-for-idle-movers", test));
}

#[test]
fn bursts_reach_workers_that_each_wait_on_some_of_the_lists() {
    for seed in 0..2 {
        let mut cluster = Apart::new(Setup { seed, ..Setup::default() }, Duration::from_millis(2)).cluster;
        let mut lists = repeated(6, &["list#"]);
        let mut workers = Vec::new();
        for number in 0..600 {
            (0..3).for_each(|at| lists.swap(at, cluster.random.below(6) as usize));
            let pop = format!("BRPOP {} 0", lists[..3].join(" "));
            workers.push(send(&mut cluster, number % 3, &vec![pop; 200]));
        }
        cluster.run(Duration::from_millis(50));
        for node in 0..3 {
            let push = |job: usize| {
                format!("LPUSH list{} {}", cluster.random.below(11).saturating_sub(5), job * 3 + node)
            };
            let pushes: Vec<_> = (0..600).map(push).collect();
            send(&mut cluster, node, &pushes);
        }
        let (mut jobs, pushed_at) = (Vec::new(), cluster.now());
        cluster.until("all jobs are taken", |cluster| {
            let replies = workers.iter().filter_map(|worker| cluster.reply(*worker)).map(|it| text(&it));
            jobs.extend(replies.map(|it| *numbers(&it).get(1).expect(&it)));
            jobs.len() >= 1_800
        });
        let took = cluster.now().since(pushed_at);
        jobs.sort_unstable();
        assert!(jobs.into_iter().eq(0..1_800) && took < Duration::from_secs(4), "seed {seed}: {took:?}");
    }
}
