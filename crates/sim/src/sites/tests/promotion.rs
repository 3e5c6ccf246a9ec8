//! What the reply to `REPLICAOF NO ONE` means.

use super::*;

/// The source dies, and so does the standby's node that is loading a snapshot.
fn refuse_a_promotion(run: &mut Run) -> Outcome {
    overrun(run, |run| fill(run, 0..300, 512))?;
    run.until("a load begins", |run| run.state(1).snapshot.is_some())?;
    let holder = run.runner(1).ok_or("no node loads")?;
    run.inflict(Fault::Kill(holder));
    run.kill_together(0, NODES);
    run.work(3 * SECOND)?;
    run.until("INFO has the remedy", |run| {
        run.state(1).error.as_ref().is_some_and(|it| it.contains("start that node"))
    })?;
    let reply = run.order(1, "FAILOVER FORCE")?;
    require(reply.is_err_and(|it| it.contains("NO ONE first")), "force needs a refusal first")?;
    let reply = run.order(1, "REPLICAOF NO ONE")?;
    require(reply.is_err_and(|it| it.contains("start that node")), "a promotion with a part is refused")
}

#[test]
fn a_load_goes_on_after_its_node_has_restarted() {
    check(Log::Off, |run| {
        refuse_a_promotion(run)?;
        run.heal(1)?;
        promote(run, 1)?;
        require(run.audit(1)?.is_some() && size_of(run, at(1, 0))? > Some(300), "it has all keys")
    });
}

#[test]
fn only_force_promotes_a_standby_that_lacks_keys() {
    let test = || {
        check(Log::Off, |run| {
            refuse_a_promotion(run)?;
            let reply = run.order(1, "REPLICAOF NO ONE")?;
            require(reply.is_err_and(|it| it.contains("FAILOVER FORCE")), "a retry is refused too")?;
            run.ledger.excuse(1);
            run.ledger.excuse_torn_writes();
            run.order(1, "FAILOVER FORCE")??;
            run.order(1, "SET k v")?
        });
    };
    test();
    assert!(fails_with("take-a-retry-for-force", test));
}

#[test]
fn a_node_that_has_just_started_does_not_take_its_cluster_for_promoted() {
    check(Log::Off, |run| {
        run.inflict(Fault::Kill(at(1, 0)));
        run.inflict(Fault::Repair(1));
        require(run.ask(at(1, 0), "REPLICAOF NO ONE")?.is_some_and(|it| !it.is_error()), "it succeeds")?;
        require(run.state(1).source.is_none(), "OK means that it is promoted")
    });
}

#[test]
fn a_repeated_promotion_is_answered_only_when_it_has_ended() {
    check(Log::Off, |run| {
        run.inflict(Fault::CutLine);
        let mut first = Client::new(run.pair.network.connect(at(1, 0), false));
        first.send("REPLICAOF NO ONE");
        run.work(SECOND / 4)?;
        require(run.state(1).is_promoting, "it waits for the source")?;
        run.order(1, "REPLICAOF NO ONE")??;
        require(run.state(1).source.is_none(), "OK means that it is promoted")
    });
}

#[test]
fn a_promotion_beside_a_living_source_leaves_that_alone() {
    check(Log::Off, |run| {
        run.order(1, "REPLICAOF NO ONE")??;
        run.until("they have forgotten each other", |run| {
            (0..2).all(|site| run.state(site).peers.is_empty())
        })?;
        run.order(0, "SET k v")?
    });
}

#[test]
fn only_abort_ends_a_failover_that_waits() {
    check(Log::Off, |run| {
        run.inflict(Fault::CutLine);
        run.order(0, "FAILOVER")??;
        let reply = run.order(0, "REPLICAOF NO ONE")?;
        require(reply.is_err_and(|it| it.contains("while failing over")), "it is refused as in Redis")?;
        run.order(0, "FAILOVER ABORT")??;
        run.order(0, "SET k v")?
    });
}
