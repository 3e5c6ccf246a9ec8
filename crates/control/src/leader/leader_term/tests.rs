//! What a leader decides, step by step on a clock of its own.

use super::*;
use cluster::MapCommand;

const ME: NodeId = NodeId(1);
const OTHER: NodeId = NodeId(2);
const THIRD: NodeId = NodeId(3);
const FOURTH: NodeId = NodeId(4);
const LEASE: Duration = Duration::from_millis(1_000);
const RENEW: Duration = Duration::from_millis(250);
const MARGIN: Duration = Duration::from_millis(150);
const START: Mono = Mono(5_000_000_000);

fn at(ms: u64) -> Mono {
    START + Duration::from_millis(ms)
}

/// A member as it first registers.
pub(crate) fn member(node: NodeId) -> Member {
    let address = SocketAddr::from(([127, 0, 0, 1], 1));
    Member {
        node,
        incarnation: 1,
        name: format!("n{node}"),
        zone: None,
        weight: 1,
        resp: address,
        http: address,
        gossip: address,
        state: MemberState::Up,
        recovered: Vec::new(),
        restart: cluster::map::Restart::default(),
    }
}

/// A settled map of two members and one partition, so that planning plays no part.
fn map() -> ClusterMap {
    map_from(&MapCommand::bootstrap(1, 1, 1))
}

fn map_from(bootstrap: &MapCommand) -> ClusterMap {
    let mut map = ClusterMap::default();
    map.apply(bootstrap);
    for node in [ME, OTHER] {
        map.apply(&MapCommand::Register { member: member(node) });
    }
    while let changes @ [_, ..] = &plan(&map, PlanLimits::default())[..] {
        map.apply(&MapCommand::Changes(changes.to_vec()));
    }
    map.apply(&MapCommand::Settle { expected: map.version });
    map
}

/// Steps every 25 ms from `from` to `to`; the other member renews its lease and answers probes as told.
/// Returns what happened when, without probes and voter checks.
fn run(
    leader_term: &mut LeaderTerm,
    map: &ClusterMap,
    (from, to): (u64, u64),
    renews: bool,
    answers: bool,
) -> Vec<(u64, Action)> {
    let mut seen = Vec::new();
    map.desired();
    for ms in (from..=to).step_by(25) {
        if renews {
            let member = map.member(OTHER).expect("registered");
            leader_term.pardon(member);
            leader_term.granter.renew(OTHER, 1, at(ms), at(ms), map).expect("alive");
        }
        for action in leader_term.step(map, ME, at(ms)) {
            match action {
                Action::Probe { node, asked, .. } => leader_term.probed(node, asked, answers),
                Action::Reconcile(_) => leader_term.reconciled(false, at(ms)),
                other => seen.push((ms, other)),
            }
        }
    }
    seen
}

fn leader_term() -> LeaderTerm {
    LeaderTerm::new(3, 1, START, LEASE, RENEW, MARGIN)
}

#[test]
fn a_dead_member_is_failed_over_as_soon_as_its_lease_is_over() {
    let (mut leader_term, map) = (leader_term(), map());
    assert_eq!(run(&mut leader_term, &map, (0, 1_000), true, true), []);
    // Killed just after a renewal at 1000 ms: its lease ends at 2000, the margin at 2150.
    let seen = run(&mut leader_term, &map, (1_025, 3_000), false, false);
    let down = Action::NodesDown(vec![(OTHER, 1)]);
    assert_eq!(seen, [(1_600, Action::Condemned(OTHER)), (2_150, down)], "and proposed once");
}

#[test]
fn a_member_that_answers_is_given_time_to_renew() {
    let (mut leader_term, map) = (leader_term(), map());
    run(&mut leader_term, &map, (0, 1_000), true, true);
    assert_eq!(run(&mut leader_term, &map, (1_025, 3_350), false, true), []);
    let seen = run(&mut leader_term, &map, (3_375, 3_500), false, true);
    assert_eq!(seen[0], (3_400, Action::Condemned(OTHER)), "it answers but renews nothing");
}

#[test]
fn a_member_that_returns_before_its_failure_is_proposed_is_pardoned() {
    let (mut leader_term, map) = (leader_term(), map());
    run(&mut leader_term, &map, (0, 1_000), true, true);
    assert_eq!(
        run(&mut leader_term, &map, (1_025, 2_000), false, false),
        [(1_600, Action::Condemned(OTHER))]
    );
    assert_eq!(run(&mut leader_term, &map, (2_025, 5_000), true, true), []);
    // Once proposed it is too late: no lease until the outcome is known and it has registered again.
    run(&mut leader_term, &map, (5_025, 6_500), false, false);
    let member = map.member(OTHER).expect("registered");
    assert!(!leader_term.pardon(member) && leader_term.granter.is_condemned(OTHER));
    let mut after = map.clone();
    after.apply(&MapCommand::NodesDown(vec![(OTHER, 1)]));
    leader_term.step(&after, ME, at(6_525));
    assert!(leader_term.granter.is_condemned(OTHER), "another proposal may be on its way");
    leader_term.failure_decided();
    leader_term.step(&after, ME, at(6_550));
    assert!(!leader_term.granter.is_condemned(OTHER));
    after.apply(&MapCommand::Register { member: member.clone() });
    leader_term.granter.renew(OTHER, 1, at(6_575), at(6_575), &after).expect("alive again");
}

#[test]
fn a_leader_that_stood_still_does_not_blame_the_others() {
    let (mut leader_term, map) = (leader_term(), map());
    run(&mut leader_term, &map, (0, 1_000), true, true);
    run(&mut leader_term, &map, (1_025, 1_500), false, false);
    // Stopped for ten seconds with a failed probe in hand; at once after, the other answers and renews.
    assert_eq!(run(&mut leader_term, &map, (11_500, 11_500), false, true), []);
    assert_eq!(run(&mut leader_term, &map, (11_525, 12_500), true, true), []);
}

#[test]
fn a_member_that_returns_at_once_is_not_failed_over_again() {
    let (mut leader_term, mut map) = (leader_term(), map());
    run(&mut leader_term, &map, (0, 1_000), true, true);
    run(&mut leader_term, &map, (1_025, 2_500), false, false);
    let returned = map.member(OTHER).expect("registered").clone();
    map.apply(&MapCommand::NodesDown(vec![(OTHER, 1)]));
    map.apply(&MapCommand::Register { member: returned });
    leader_term.failure_decided();
    assert_eq!(run(&mut leader_term, &map, (2_525, 2_550), false, true), []);
    assert_eq!(run(&mut leader_term, &map, (2_575, 5_000), true, true), []);
}

#[test]
fn nothing_is_given_to_a_member_that_is_silent_too() {
    // Both copies are on the leader's peers. One was restarted: it answers, but has not registered.
    const RESTARTED: NodeId = NodeId(3);
    let mut map = map();
    let described = map.member(OTHER).expect("registered").clone();
    map.apply(&MapCommand::Register { member: Member { node: RESTARTED, ..described.clone() } });
    map.apply(&MapCommand::Register { member: member(FOURTH) });
    map.assignments[0].primary = Some(OTHER);
    map.assignments[0].in_sync = vec![OTHER, RESTARTED];
    map.assignments[0].learners.clear();
    let mut leader_term = leader_term();
    let step = |leader_term: &mut LeaderTerm, map: &ClusterMap, ms: u64| {
        let mut failed = Vec::new();
        leader_term.granter.renew(FOURTH, 1, at(ms), at(ms), map).expect("alive");
        for action in leader_term.step(map, ME, at(ms)) {
            match action {
                Action::Probe { node, asked, .. } => leader_term.probed(node, asked, node == RESTARTED),
                Action::NodesDown(nodes) => failed.extend(nodes.iter().map(|(node, _)| *node)),
                _ => {}
            }
        }
        failed
    };
    let early: Vec<NodeId> = (0..=80).flat_map(|i| step(&mut leader_term, &map, i * 25)).collect();
    assert_eq!(early, [], "its lease is over since 1150 ms, but who would take over?");
    map.apply(&MapCommand::Register { member: Member { node: RESTARTED, incarnation: 2, ..described } });
    assert_eq!(map.assignments[0].in_sync, [OTHER], "the restarted process has no copy");
    assert_eq!(step(&mut leader_term, &map, 2_025), [OTHER]);
    let lost = map.apply(&MapCommand::NodesDown(vec![(OTHER, 1)])).data_lost;
    assert_eq!(
        (lost, &map.assignments[0].in_sync[..]),
        (Vec::new(), &[OTHER][..]),
        "it may come back with it"
    );
}

#[test]
fn nothing_is_given_to_a_leader_that_was_restarted() {
    let mut map = map();
    map.assignments[0].primary = Some(OTHER);
    map.assignments[0].in_sync = vec![OTHER, ME];
    let mut leader_term = LeaderTerm::new(3, 2, START, LEASE, RENEW, MARGIN);
    let failures = |seen: Vec<(u64, Action)>| -> Vec<Action> {
        seen.into_iter()
            .map(|(_, action)| action)
            .filter(|action| matches!(action, Action::NodesDown(_)))
            .collect()
    };
    assert_eq!(
        failures(run(&mut leader_term, &map, (0, 3_000), false, false)),
        [],
        "its former process had the other copy"
    );
    let described = map.member(ME).expect("registered").clone();
    map.apply(&MapCommand::Register { member: Member { incarnation: 2, ..described } });
    assert_eq!(map.assignments[0].in_sync, [OTHER]);
    let down = Action::NodesDown(vec![(OTHER, 1)]);
    assert_eq!(
        failures(run(&mut leader_term, &map, (3_025, 3_100), false, false)),
        [down],
        "it may come back with it"
    );
}

#[test]
fn a_replica_that_may_have_a_read_lease_is_left_to_its_primary() {
    let (mut leader_term, mut map) = (leader_term(), map());
    map.apply(&MapCommand::Drain { node: ME, undo: false });
    map.assignments[0].primary = Some(OTHER);
    map.assignments[0].in_sync = vec![OTHER, ME];
    assert_eq!(run(&mut leader_term, &map, (0, 600), true, true), []);
}

/// The failures that a leader proposes in five seconds. Two members share the partition: [`OTHER`] never
/// renews its lease, and [`THIRD`] does for half a second. A fourth member renews throughout if `is_heard`.
fn failures_of_two(is_heard: bool) -> Vec<(u64, Vec<(NodeId, u64)>)> {
    let mut map = map();
    map.apply(&MapCommand::Register { member: member(THIRD) });
    if is_heard {
        map.apply(&MapCommand::Register { member: member(FOURTH) });
    }
    map.assignments[0].primary = Some(OTHER);
    map.assignments[0].in_sync = vec![OTHER, THIRD];
    map.assignments[0].learners.clear();
    let mut leader_term = leader_term();
    let mut proposed = Vec::new();
    for ms in (0..=5_000).step_by(25) {
        for (node, _) in [(THIRD, ms <= 500), (FOURTH, is_heard)].into_iter().filter(|(_, renews)| *renews) {
            leader_term.granter.renew(node, 1, at(ms), at(ms), &map).expect("alive");
        }
        for action in leader_term.step(&map, ME, at(ms)) {
            match action {
                Action::Probe { node, asked, .. } => leader_term.probed(node, asked, false),
                Action::NodesDown(nodes) => proposed.push((ms, nodes)),
                _ => {}
            }
        }
    }
    proposed
}

#[test]
fn two_that_share_a_partition_fail_together() {
    // One was killed, and the other is only cut off a little later: neither is given what the other has.
    assert_eq!(failures_of_two(true), [(1_650, vec![(OTHER, 1), (THIRD, 1)])]);
}

#[test]
fn a_leader_that_hears_nobody_first_suspects_itself() {
    // The last member counts as silent from 900 ms on.
    assert_eq!(failures_of_two(false), [(3_900, vec![(OTHER, 1), (THIRD, 1)])]);
}

#[test]
fn a_member_that_has_just_come_is_given_time_for_its_first_lease() {
    let (mut leader_term, mut map) = (leader_term(), map());
    run(&mut leader_term, &map, (0, 1_000), true, true);
    run(&mut leader_term, &map, (1_025, 4_000), false, false);
    leader_term.failure_decided();
    map.apply(&MapCommand::NodesDown(vec![(OTHER, 1)]));
    assert_eq!(run(&mut leader_term, &map, (4_025, 8_000), false, false), []);
    let returned = Member { incarnation: 2, ..map.member(OTHER).expect("remembered").clone() };
    map.apply(&MapCommand::Register { member: returned });
    let seen = run(&mut leader_term, &map, (8_025, 9_000), false, false);
    let down = Action::NodesDown(vec![(OTHER, 2)]);
    assert_eq!(seen, [(8_625, Action::Condemned(OTHER)), (8_625, down)], "it never held a lease");
}

#[test]
fn a_new_process_is_not_failed_over_for_the_old_one() {
    let (mut leader_term, mut map) = (leader_term(), map());
    run(&mut leader_term, &map, (0, 1_000), true, true);
    assert_eq!(
        run(&mut leader_term, &map, (1_025, 1_800), false, false),
        [(1_600, Action::Condemned(OTHER))]
    );
    let returned = Member { incarnation: 2, ..map.member(OTHER).expect("registered").clone() };
    map.apply(&MapCommand::Register { member: returned });
    // The old one's lease would have expired at 2150 ms.
    assert_eq!(run(&mut leader_term, &map, (1_825, 2_300), false, true), []);
}

#[test]
fn a_drained_member_is_forgotten_and_the_leader_is_not() {
    let (mut leader_term, mut map) = (leader_term(), map());
    let holder = map.assignments[0].primary.expect("assigned");
    let idle = if holder == ME { OTHER } else { ME };
    map.apply(&MapCommand::Leave { node: idle });
    let seen: Vec<_> = (0..40).flat_map(|i| leader_term.step(&map, holder, at(i * 25))).collect();
    assert!(seen.contains(&Action::Forget(idle)), "{seen:?}");
    let mut own = self::leader_term();
    let seen: Vec<_> = (0..40).flat_map(|i| own.step(&map, idle, at(i * 25))).collect();
    assert!(!seen.contains(&Action::Forget(idle)), "{seen:?}");
}

#[test]
fn a_leader_that_serves_no_more_is_failed_over_together_with_its_replicas() {
    let mut map = map();
    map.assignments[0].primary = Some(OTHER);
    map.assignments[0].in_sync = vec![OTHER, ME];
    map.assignments[0].learners.clear();
    for is_serving in [true, false] {
        let mut leader_term = leader_term();
        leader_term.is_serving = is_serving;
        let mut proposed = Vec::new();
        for ms in (0..=4_000).step_by(25) {
            // The leader's log has failed a little later.
            if is_serving || ms <= 500 {
                leader_term.granter.renew(ME, 1, at(ms), at(ms), &map).expect("alive");
            }
            for action in leader_term.step(&map, ME, at(ms)) {
                match action {
                    Action::Probe { node, asked, .. } => leader_term.probed(node, asked, false),
                    Action::NodesDown(nodes) => proposed.extend(nodes.iter().map(|(node, _)| *node)),
                    _ => {}
                }
            }
        }
        assert_eq!(proposed, if is_serving { vec![OTHER] } else { vec![ME, OTHER] });
    }
}

#[test]
fn no_member_is_failed_over_while_the_quorum_is_stopping() {
    let (mut leader_term, map) = (leader_term(), map());
    leader_term.voters = vec![ME];
    for second in [0, 1_000, 2_000] {
        leader_term.stopping.note(&map, ME, at(second));
        let seen = run(&mut leader_term, &map, (second, second + 975), false, false);
        assert!(seen.iter().all(|(_, action)| matches!(action, Action::Condemned(_))), "{seen:?}");
    }
    let seen = run(&mut leader_term, &map, (3_000, 3_100), false, false);
    assert_eq!(seen, [(3_000, Action::NodesDown(vec![(OTHER, 1)]))], "the stop is no longer announced");
}

#[test]
fn planted_bugs_are_caught() {
    assert!(stdx::planted::fails_with(
        "fail-over-to-the-silent",
        nothing_is_given_to_a_member_that_is_silent_too
    ));
}

#[test]
fn a_new_cluster_waits_a_moment_for_nodes_that_are_about_to_join() {
    let mut map = ClusterMap::default();
    map.apply(&MapCommand::bootstrap(1, 1, 1));
    map.apply(&MapCommand::Register { member: member(ME) });
    map.desired();
    let first_plan = |joins_at: u64| {
        let mut leader_term = LeaderTerm::new(1, 1, START, LEASE, RENEW, MARGIN);
        (0..1_000).step_by(25).find(|ms| {
            leader_term.expects_founder = *ms < joins_at;
            leader_term.step(&map, ME, at(*ms)).iter().any(|action| matches!(action, Action::Plan(_)))
        })
    };
    assert_eq!([0, 100, u64::MAX].map(first_plan), [Some(0), Some(100), Some(500)]);
}
