//! Directed runs of two sites. Each shows one rule, and fails with the bug that is planted to break that rule.

mod loads;
mod promotion;
mod without_lineage;

use super::run::{Fault, Outcome, Run};
use super::*;
use crate::machine::index_of;
use crate::network::{Client, Host, Network, port_of};
use crate::setup::Setup;
use protocol::Value;
use stdx::planted::fails_with;

/// The nodes of each site.
const NODES: usize = 3;
const SECOND: Duration = Duration::from_secs(1);

/// The `appendfsync` of both sites.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Log {
    Off,
    EverySecond,
    Always,
}

/// Two sites whose nodes do not run yet.
fn unstarted(log: Log) -> Run {
    let mut sites = [0, 1].map(|site| {
        World::new(Setup {
            site,
            partitions: 8 >> site,
            copies: 2,
            workers: 1,
            clients: 0,
            switches_sites: true,
            piece_bytes: None,
            is_persistent: log != Log::Off,
            syncs_every_second: log == Log::EverySecond,
            ..Setup::for_one_part(1 ^ (site as u64) << 40, NODES)
        })
    });
    let mut run = Run::new(Pair { network: Network::new(&mut sites.each_mut()), sites });
    (run.pair.network.line.delay, run.pair.network.line.bytes_per_step, run.backups.site) =
        (Duration::from_millis(5), 1 << 16, 0);
    run.pair.network.load_bytes_per_step = 1 << 16;
    run
}

/// A source and its standby.
fn linked(log: Log) -> Run {
    let mut run = unstarted(log);
    assert_eq!(begin(&mut run), Ok(()), "{}", run.event_log.join("\n"));
    run
}

/// Starts both sites, with the second as the standby of the first.
fn begin(run: &mut Run) -> Outcome {
    run.inflict(Fault::Repair(1));
    run.heal(0).and_then(|()| run.heal(1))?;
    run.ledger.think_time_max = Some(THINK_TIME_MAX / 10);
    run.work(Duration::from_millis(500))?;
    run.ledger.think_time_max = Some(THINK_TIME_MAX);
    let address = run.address_of(0);
    run.replace_keys(1, &format!("REPLICAOF {address}"))?;
    run.await_equal()
}

fn check(log: Log, play: impl FnOnce(&mut Run) -> Outcome) {
    let mut run = linked(log);
    let outcome = play(&mut run);
    assert_eq!(outcome, Ok(()), "{}", run.event_log.join("\n"));
}

fn require(holds: bool, what: &str) -> Outcome {
    holds.then_some(()).ok_or_else(|| format!("it is not so that {what}"))
}

fn at(site: usize, node: usize) -> Host {
    Host { site, node }
}

fn fill(run: &mut Run, keys: std::ops::Range<u64>, bytes: usize) -> Outcome {
    let mut value = || {
        (0..bytes / 16).map(|_| format!("{:016x}", run.pair.network.random.next_u64())).collect::<String>()
    };
    let lines: Vec<String> = keys.map(|it| format!("SET filler{it} {}", value())).collect();
    run.order(run.source, &lines.join(";"))?
}

fn size_of(run: &mut Run, host: Host) -> Outcome<Option<i64>> {
    Ok(run.ask(host, "DBSIZE")?.and_then(|it| it.as_integer()))
}

/// Lets the writers rest until both sites have the same number of keys. An audit does not see fillers.
fn await_size(run: &mut Run) -> Outcome {
    let think_time_max = run.ledger.think_time_max.take();
    for _ in 0..50 {
        if size_of(run, at(0, 0))? == size_of(run, at(1, 0))? {
            run.ledger.think_time_max = think_time_max;
            return Ok(());
        }
        run.work(SECOND / 5)?;
    }
    Err("the standby does not get as many keys as its source".to_owned())
}

fn limit_memory(run: &mut Run, site: usize, bytes: u64) {
    for machine in &mut run.pair.sites[site].machines {
        machine.limit_memory(bytes);
    }
}

/// Cuts the line until the source has dropped the changes that the standby lacks.
fn overrun(run: &mut Run, meanwhile: impl FnOnce(&mut Run) -> Outcome) -> Outcome {
    run.inflict(Fault::CutLine);
    run.limit_backlog(0, 1);
    meanwhile(run)?;
    run.work(SECOND)?;
    run.limit_backlog(0, 1 << 28);
    run.inflict(Fault::RepairLine);
    Ok(())
}

#[test]
fn random_episodes_lose_nothing() {
    for log in [Log::Off, Log::EverySecond, Log::Always] {
        check(log, |run| (0..EPISODES).try_for_each(|_| episode(run)));
    }
}

#[test]
fn a_switch_waits_for_a_stalled_line_and_needs_no_copy() {
    check(Log::Off, |run| {
        for is_failover in [false, true] {
            let generation = run.state(run.source).generation;
            run.inflict(Fault::StallLine);
            run.planned.push((run.pair.now() + Duration::from_millis(2_500), Fault::RepairLine));
            let (old, new) = (run.source, run.standby());
            switch(run, is_failover)?;
            require(run.source == new, "the roles have changed")?;
            require(run.state(old).generation == generation + 1, "the former source has not synced in full")?;
            run.work(SECOND)?;
            run.await_equal()?;
            let kept = |node| run.pair.shared(at(old, node)).map(|it| it.site_info().backlog_bytes);
            require((0..NODES).all(|node| kept(node) == Some(0)), "it keeps no changes for its new source")?;
        }
        Ok(())
    });
}

#[test]
fn a_switch_that_is_not_confirmed_is_given_up() {
    check(Log::Off, |run| {
        // The standby hears nothing, but its address is known and refuses connections.
        run.inflict(Fault::CutLine);
        run.work(SECOND)?;
        let address = run.address_of(1);
        let reply = run.order(0, &format!("REPLICAOF {address}"))?;
        require(reply.is_err_and(|it| it.contains("goes on taking writes")), "the switch is given up")?;
        run.order(0, "SET after v")??;
        run.inflict(Fault::RepairLine);
        run.await_equal()
    });
}

/// Writes of a client at a node that is slow to reach the others, or that has been failed over meanwhile.
fn switch_beside(trouble: impl FnOnce(&mut Run, Host) -> Outcome) {
    check(Log::Off, |run| {
        run.ledger.think_time_max = None;
        let runner = run.runner(0).ok_or("no node leads")?;
        let host = at(0, (runner.node + 1) % NODES);
        let mut clients: Vec<Client> =
            (0..12).map(|_| Client::new(run.pair.network.connect(host, false))).collect();
        run.work(SECOND / 10)?;
        trouble(run, host)?;
        for (number, client) in clients.iter_mut().enumerate() {
            client.send(&if number % 2 == 0 {
                format!("SET late{number} v")
            } else {
                format!("MSET late{number} v other{number} v")
            });
        }
        run.work(SECOND / 100)?;
        let address = run.address_of(1);
        let reply = run.ask(runner, &format!("REPLICAOF {address}"))?;
        require(reply.as_ref().is_some_and(|it| !it.is_error()), &format!("the switch ends: {reply:?}"))?;
        run.order(1, "REPLICAOF NO ONE")??;
        run.source = 1;
        // A node that has hung reads its clients before it hears of the new map.
        run.inflict(Fault::Repair(0));
        run.pair.sites[0].machines[host.node].is_control_starved = true;
        run.work(SECOND / 5)?;
        run.pair.sites[0].machines[host.node].is_control_starved = false;
        run.heal(0)?;
        for (number, client) in clients.iter_mut().enumerate() {
            let is_acknowledged = client.replies(1).is_some_and(|it| !it[0].is_error());
            let exists = run.ask(at(1, 0), &format!("EXISTS late{number}"))? == Some(Value::Integer(1));
            require(
                exists || !is_acknowledged,
                &format!("the new source has the acknowledged write late{number}"),
            )?;
        }
        run.await_equal()?;
        require(size_of(run, at(0, 0))? == size_of(run, at(1, 0))?, "the former source has no key of its own")
    });
}

#[test]
fn a_switch_waits_for_writes_in_flight() {
    check(Log::Off, |run| {
        run.ledger.think_time_max = None;
        await_size(run)?;
        // The slow link must not hold up the standby's feed.
        let port = run.state(1).source.as_ref().map(|it| it.1);
        let feeder = (0..NODES).find(|it| Some(port_of(at(0, *it))) == port).ok_or("no node feeds")?;
        let (host, primary) = ((feeder + 1) % NODES, (feeder + 2) % NODES);
        let map = run.pair.sites[0].invariants.newest.clone();
        let primary_of =
            |key: &str| map.primary_of(map.partition_of_slot(stdx::crc16::slot_of(key.as_bytes()))?);
        let mut keys = (0..100).map(|it| format!("late{it}"));
        let key = keys.find(|it| primary_of(it).map(index_of) == Some(primary)).ok_or("it is no primary")?;
        let (mut client, until) =
            (Client::new(run.pair.network.connect(at(0, host), false)), run.pair.now() + SECOND);
        run.pair.sites[0].hold_links(host, primary, until);
        client.send(&format!("SET {key} v"));
        run.work(SECOND / 100)?;
        let address = run.address_of(1);
        run.order(0, &format!("REPLICAOF {address}"))??;
        let has_arrived = run.ask(at(1, 0), &format!("EXISTS {key}"))? == Some(Value::Integer(1));
        run.until("the write is answered", |_| !client.received().is_empty())?;
        require(
            client.received() == b"+OK\r\n" && has_arrived,
            "the standby has the write when the switch ends",
        )
    });
}

#[test]
fn a_switch_outlasts_a_broken_link_between_nodes() {
    switch_beside(|run, host| {
        // Its control plane still reaches the leader, while its requests to the third node wait for a link.
        let third =
            (0..NODES).find(|it| *it != host.node && run.runner(0) != Some(at(0, *it))).ok_or("no third")?;
        run.pair.sites[0].conditions.cut(host.node, third);
        run.pair.sites[0].break_links(host.node, third);
        run.planned.push((run.pair.now() + SECOND, Fault::Repair(0)));
        Ok(())
    });
}

#[test]
fn a_node_that_has_hung_through_a_switch_writes_nothing() {
    switch_beside(|run, host| {
        run.inflict(Fault::Hang(host));
        Ok(())
    });
}

#[test]
fn a_node_that_has_missed_a_switch_is_up_again_only_once_it_knows() {
    // Either its request to register or the leader's next attempt to send it the log may come first.
    for pause in (0..5).map(|step| step * SECOND / 8) {
        check(Log::Off, |run| {
            let (host, address) = (at(0, 2), run.address_of(1));
            run.inflict(Fault::Isolate(host));
            run.ask(at(0, 0), &format!("REPLICAOF {address}"))?;
            run.work(pause)?;
            run.inflict(Fault::Repair(0));
            // What it sends is quick, and the log is slow to reach it.
            run.pair.sites[0].conditions.delay(host.node, SECOND / 10);
            run.until("it is up", |run| {
                run.pair.sites[0].invariants.newest.members.values().all(|it| it.is_alive())
            })?;
            require(
                run.pair.shared(host).is_some_and(|it| it.site().source.is_some()),
                "it knows of the switch",
            )
        });
    }
}

#[test]
fn a_standby_keeps_its_keys_when_the_source_restarts_empty() {
    for count in [2, 3] {
        check(Log::Off, |run| {
            restart(run, 0, count)?;
            require(run.within(5 * SECOND, |run| run.state(1).stop == Some(Stop::SourceLoss))?, "it stops")?;
            require(run.audit(1)?.is_some(), "it serves reads")?;
            run.work(10 * SECOND)?;
            require(run.backups.files.len() > 2, "the last backup before the loss is kept")?;
            recover(run)
        });
    }
}

#[test]
fn a_power_loss_of_both_holders_counts_as_a_loss_at_either_site() {
    check(Log::EverySecond, |run| {
        let generation = run.state(1).generation;
        restart(run, 1, 2)?;
        run.await_equal()?;
        require(run.state(1).generation > generation, "the standby has synced in full")?;
        restart(run, 0, 2)?;
        require(run.within(5 * SECOND, |run| run.state(1).stop == Some(Stop::SourceLoss))?, "it stops")
    });
}

#[test]
fn a_read_that_has_waited_through_a_loss_at_the_standby_sees_no_part() {
    check(Log::Off, |run| {
        fill(run, 0..16, 16)?;
        await_size(run)?;
        run.inflict(Fault::CutLine);
        run.kill_together(1, 2);
        run.work(SECOND / 10)?;
        let reads = (0..16).flat_map(|it| {
            [format!("GET filler{it}"), format!("EVAL_RO return(redis.call('GET','filler{it}')) 0")]
        });
        let mut clients = Vec::new();
        for line in reads {
            let mut client = Client::new(run.pair.network.connect(at(1, 2), false));
            client.send(&line);
            clients.push(client);
        }
        run.heal(1)?;
        let mut has_reply = |start: &[u8]| clients.iter_mut().any(|it| it.received().starts_with(start));
        require(has_reply(b"-LOADING") && !has_reply(b"$-1"), "a lost key is refused, and is no miss")
    });
}

#[test]
fn a_write_in_flight_during_a_change_of_role_keeps_its_ttl() {
    check(Log::Off, |run| {
        run.ledger.think_time_max = None;
        run.order(1, "REPLICAOF NO ONE")??;
        let (mut client, until) =
            (Client::new(run.pair.network.connect(at(1, 0), false)), run.pair.now() + SECOND / 2);
        (1..NODES).for_each(|node| run.pair.sites[1].hold_links(0, node, until));
        let each = |line: &str| (0..8).map(|it| line.replace('#', &it.to_string())).collect::<Vec<_>>();
        let count = client.send(&format!("MULTI;{};EXEC", each("SET late# v EX 1000").join(";")));
        run.work(SECOND / 100)?;
        run.order(1, "REPLICAOF 127.0.0.1 1")??;
        run.work(SECOND)?;
        let reply = client.replies(count).and_then(|mut it| it.pop());
        require(matches!(reply, Some(Value::Array(_))), &format!("it is acknowledged: {reply:?}"))?;
        let found = run.ask(at(1, 0), &format!("EXISTS {}", each("late#").join(" ")))?;
        require(found == Some(Value::Integer(8)), "its keys exist")
    });
}

#[test]
fn a_loss_behind_the_greeting_ends_the_feed() {
    check(Log::Off, |run| {
        let mut client = Client::new(run.pair.network.connect(at(0, 2), false));
        let own = run.pair.shared(at(1, 0)).and_then(|it| it.greeting()).ok_or("no greeting")?;
        client.send(&format!(
            "REPLCONF site {};REPLCONF capa eof standby 7",
            String::from_utf8_lossy(&own.encode())
        ));
        run.until("it is greeted", |_| client.replies(2).is_some())?;
        restart(run, 0, 2)?;
        client.send("PSYNC ? -1");
        run.until("it is answered", |_| !client.received().is_empty())?;
        require(client.received().starts_with(b"-NOMASTERLINK"), "it gets no snapshot of another history")
    });
}

#[test]
fn a_promotion_during_a_full_sync_keeps_all_keys() {
    for is_loading in [false, true] {
        check(Log::Off, |run| {
            fill(run, 0..300, 512)?;
            await_size(run)?;
            // The load has to outlast the second for which a promotion waits for its source anyway.
            (run.pair.network.line.bytes_per_step, run.pair.network.load_bytes_per_step) = (512, 128);
            overrun(run, |_| Ok(()))?;
            if is_loading {
                run.until("the keys are deleted", |run| {
                    run.state(1).is_syncing
                        && run.pair.shared(at(1, 0)).is_some_and(|it| it.keys_held() < 100)
                })?;
            } else {
                run.until("a full sync begins", |run| run.state(1).is_in_full_sync())?;
                run.work(SECOND / 10)?;
                require(run.audit(1)?.is_some() && !run.state(1).is_syncing, "it serves reads meanwhile")?;
            }
            run.kill_together(0, NODES);
            run.order(1, "REPLICAOF NO ONE")??;
            require(run.audit(1)?.is_some() && size_of(run, at(1, 0))? > Some(300), "it has all keys")
        });
    }
}

#[test]
fn a_standby_that_is_too_small_says_so_and_keeps_its_keys() {
    check(Log::Off, |run| {
        limit_memory(run, 1, 100_000);
        overrun(run, |run| fill(run, 0..400, 2_048))?;
        run.until("the standby stops", |run| run.state(1).stop == Some(Stop::Unfit))?;
        require(run.state(1).error.as_ref().is_some_and(|it| it.contains("too small")), "it says why")?;
        require(run.audit(1)?.is_some(), "it serves its keys")?;
        limit_memory(run, 1, 10_000_000);
        run.await_equal()
    });
}

#[test]
fn a_full_standby_gives_up_replicas_and_takes_deletions() {
    check(Log::Off, |run| {
        run.ledger.think_time_max = None;
        let generation = run.state(1).generation;
        // One copy fits, and two do not.
        limit_memory(run, 1, 400_000);
        (0..8).try_for_each(|round| {
            fill(run, 50 * round..50 * (round + 1), 2_048).and_then(|()| await_size(run))
        })?;
        require(
            run.pair.sites[1].invariants.newest.assignments.iter().any(|it| it.in_sync.len() == 1),
            "it lacks replicas",
        )?;
        limit_memory(run, 1, 50_000);
        run.work(SECOND)?;
        fill(run, 400..410, 2_048)?;
        run.work(SECOND)?;
        run.order(
            0,
            &format!("DEL {}", (0..400).map(|it| format!("filler{it}")).collect::<Vec<_>>().join(" ")),
        )??;
        await_size(run)?;
        require(run.state(1).generation == generation, "it has not synced in full")
    });
}

#[test]
fn a_command_that_fails_at_the_standby_stops_it() {
    check(Log::Off, |run| {
        run.ledger.think_time_max = None;
        run.order(0, "SET damaged a")??;
        run.await_equal()?;
        // Its effects cannot be of this key.
        let mut stream = Vec::new();
        protocol::encode_command(&mut stream, &["REPLAY", "damaged", "EFFECTS", "not effects"]);
        let mut blocks = Vec::new();
        commands::server::sync::SyncOptions { standby: Some(1), ..Default::default() }
            .write(&stream, &mut blocks);
        run.pair.network.inject(&blocks);
        require(
            run.within(3 * SECOND, |run| run.state(1).stop == Some(Stop::Diverged))?,
            "the standby stops",
        )?;
        run.work(3 * SECOND)?;
        require(!run.state(1).is_linked() && run.audit(1)?.is_some(), "it stays so, and serves reads")?;
        run.order(1, "RESYNC")??;
        run.await_equal()
    });
}

#[test]
fn a_source_that_returns_after_a_takeover_refuses_writes_and_keeps_its_keys() {
    check(Log::Always, |run| {
        run.inflict(Fault::CutLine);
        run.work(SECOND)?;
        run.kill_together(0, NODES);
        promote(run, 1)?;
        let promoted_at = run.pair.now();
        (run.pair.network.line.delay, run.ledger.think_time_max) = (SECOND / 10, Some(SECOND / 20));
        run.inflict(Fault::RepairLine);
        run.inflict(Fault::Repair(0));
        let mut early = Client::new(run.pair.network.connect(at(0, 1), false));
        early.send("SET early v");
        run.heal(0)?;
        run.until("the first write is answered", |_| !early.received().is_empty())?;
        let has_written = run.ledger.acknowledged.values().any(|it| it.0 == 0 && it.1 > promoted_at);
        require(
            !has_written && early.received().starts_with(b"-READONLY"),
            "it takes not even its first writes",
        )?;
        run.ledger.think_time_max = Some(THINK_TIME_MAX);
        require(run.order(0, "SET k v")?.is_err_and(|it| it.starts_with("READONLY")), "it refuses writes")?;
        recover(run)
    });
}

#[test]
fn a_node_that_returns_long_before_its_quorum_still_asks_its_standby() {
    check(Log::Always, |run| {
        run.kill_together(0, NODES);
        promote(run, 1)?;
        let promoted_at = run.pair.now();
        run.pair.sites[0].start(0);
        run.work(3 * SECOND)?;
        require(run.order(0, "SET k v")?.is_err_and(|it| it.starts_with("CLUSTERDOWN")), "no write hangs")?;
        // The first address of the standby is silent.
        run.inflict(Fault::Hang(at(1, 0)));
        (run.pair.network.line.delay, run.ledger.think_time_max) = (SECOND * 3 / 5, Some(SECOND / 20));
        run.inflict(Fault::Repair(0));
        while run.state(0).source.is_none() {
            require(run.ask(at(0, 0), "SET k v")?.is_some_and(|it| it.is_error()), "it takes no write")?;
        }
        let has_written = run.ledger.acknowledged.values().any(|it| it.0 == 0 && it.1 > promoted_at);
        require(!has_written, "the other nodes take none either")
    });
}

#[test]
fn a_source_that_starts_waits_only_briefly_for_a_silent_standby() {
    check(Log::Always, |run| {
        run.inflict(Fault::StallLine);
        restart(run, 0, NODES)?;
        let waits = |run: &mut Run| run.pair.shared(at(0, 0)).is_some_and(|it| it.may_be_replaced());
        let mut client = Client::new(run.pair.network.connect(at(0, 0), false));
        client.send("SET k v");
        require(waits(run) && run.within(2 * SECOND, |run| !waits(run))?, "it waits, and gives up")?;
        require(run.within(SECOND / 5, |_| client.received() == b"+OK\r\n")?, "the write goes on")
    });
}

#[test]
fn an_unreadable_state_refuses_writes_until_an_operator_decides() {
    check(Log::Off, |run| {
        let process = run.pair.sites[1].machines[0].process.as_ref().ok_or("it does not run")?;
        let entries = vec![(commands::site::ENTRY.to_owned(), Some(r#"{"source":7}"#.to_owned()))];
        let update =
            cluster::AgreedUpdate { expected: process.shared.map().site.version, replaces: false, entries };
        process.control.propose(cluster::MapCommand::SetSite(update), Box::new(drop));
        run.until("it says so", |run| run.state(1).stop == Some(Stop::Unreadable))?;
        run.work(SECOND)?;
        require(run.order(1, "SET k v")?.is_err_and(|it| it.starts_with("READONLY")), "it refuses writes")?;
        run.order(1, "REPLICAOF NO ONE")??;
        run.order(1, "SET k v")?
    });
}

#[test]
fn planted_bugs_of_switches_are_caught() {
    let tests: [(&str, fn()); 8] = [
        ("readmit-with-an-old-map", a_node_that_has_missed_a_switch_is_up_again_only_once_it_knows),
        (
            "write-before-asking-the-standby",
            a_source_that_returns_after_a_takeover_refuses_writes_and_keeps_its_keys,
        ),
        ("backdate-a-write-of-a-client", a_write_in_flight_during_a_change_of_role_keeps_its_ttl),
        ("switch-before-the-confirmation", a_switch_that_is_not_confirmed_is_given_up),
        ("switch-with-writes-in-flight", a_switch_waits_for_writes_in_flight),
        ("take-writes-from-a-failed-node", a_node_that_has_hung_through_a_switch_writes_nothing),
        ("retry-a-write-on-a-standby", a_node_that_has_hung_through_a_switch_writes_nothing),
        (
            "write-beside-the-promoted-standby",
            a_source_that_returns_after_a_takeover_refuses_writes_and_keeps_its_keys,
        ),
    ];
    assert_eq!(
        tests.into_iter().filter(|(bug, test)| !fails_with(bug, *test)).map(|it| it.0).collect::<Vec<_>>(),
        [""; 0]
    );
}

#[test]
fn planted_bugs_of_the_link_are_caught() {
    let tests: [(&str, fn()); 9] = [
        ("overlook-a-lost-log-tail", a_power_loss_of_both_holders_counts_as_a_loss_at_either_site),
        (
            "retry-a-read-on-a-partial-standby",
            a_read_that_has_waited_through_a_loss_at_the_standby_sees_no_part,
        ),
        ("follow-a-source-that-has-lost-keys", a_standby_keeps_its_keys_when_the_source_restarts_empty),
        ("retention-ignores-history", a_standby_keeps_its_keys_when_the_source_restarts_empty),
        ("feed-across-a-loss", a_loss_behind_the_greeting_ends_the_feed),
        ("delete-the-keys-before-the-download", a_promotion_during_a_full_sync_keeps_all_keys),
        ("promote-during-the-load", a_promotion_during_a_full_sync_keeps_all_keys),
        ("refuse-deletions-when-full", a_full_standby_gives_up_replicas_and_takes_deletions),
        ("go-on-after-a-failed-command", a_command_that_fails_at_the_standby_stops_it),
    ];
    assert_eq!(
        tests.into_iter().filter(|(bug, test)| !fails_with(bug, *test)).map(|it| it.0).collect::<Vec<_>>(),
        [""; 0]
    );
}
