//! The transitions of a site, and the greetings between two.

use super::*;

const FIRST: u64 = 1;
const SECOND: u64 = 2;

fn at(port: u16) -> Address {
    ("127.0.0.1".to_owned(), port)
}

fn lineage(site: &Site, cluster: u64) -> Lineage {
    site.lineage(cluster, 256)
}

fn greet(from: &Site, sender: u64, to: &mut Site, receiver: u64) {
    let greeting = from.greeting(lineage(from, sender), vec![at(7000 + sender as u16)]);
    let greeting = Greeting::decode(&greeting.encode()).expect("it is well formed");
    to.meet(&lineage(to, receiver), &greeting, 0);
}

/// The second site follows the first, which knows that.
fn pair() -> (Site, Site) {
    let (mut first, mut second) = (Site::default(), Site::default());
    second.request_source(at(7001));
    (second.source_id, second.origin) =
        (Some(format!("{FIRST:016x}")), Some(lineage(&first, FIRST).origin()));
    greet(&second, SECOND, &mut first, FIRST);
    (first, second)
}

fn promote(site: &mut Site, cut: u64, is_takeover: bool) {
    let from = Origin { cut, ..site.origin.expect("it is a copy") };
    site.promote();
    site.branch = Some(Branch { from, history: Some(256), is_drained: false, is_takeover, first_cut: None });
}

#[test]
fn a_takeover_fences_the_first_site_and_a_split_does_not() {
    for is_takeover in [true, false] {
        let (mut first, mut second) = pair();
        promote(&mut second, 10, is_takeover);
        greet(&first, FIRST, &mut second, SECOND);
        assert_eq!((second.peers.len(), &second.source), (usize::from(is_takeover), &None));
        greet(&second, SECOND, &mut first, FIRST);
        assert_eq!(first.stop, is_takeover.then_some(Stop::Replaced));
        assert_eq!((first.has_stopped_writes(), first.consent), (is_takeover, Consent::None));
        greet(&first, FIRST, &mut second, SECOND);
        assert_eq!((first.peers.len(), second.peers.len()), (0, 0));
    }
}

#[test]
fn a_replaced_site_is_told_how_much_its_successor_may_lack() {
    for (history, expected) in [(Some(256), "last writes"), (None, "any number"), (Some(255), "any number")] {
        let (mut first, mut second) = pair();
        promote(&mut second, 10, true);
        second.branch = second.branch.map(|it| Branch { history, ..it });
        greet(&second, SECOND, &mut first, FIRST);
        assert!(first.error.is_some_and(|it| it.contains(expected)), "{history:?}");
    }
}

#[test]
fn a_fenced_site_that_is_promoted_again_is_left_alone() {
    let (mut first, mut second) = pair();
    promote(&mut second, 10, true);
    greet(&second, SECOND, &mut first, FIRST);
    first.promote();
    greet(&second, SECOND, &mut first, FIRST);
    assert_eq!(first.source, None);
}

#[test]
fn only_a_branch_with_all_writes_and_without_a_loss_descends() {
    let (first, mut second) = pair();
    let timeline = lineage(&first, FIRST).timeline;
    promote(&mut second, 10, false);
    assert!(lineage(&second, SECOND).descends_from(timeline, 10));
    assert!(!lineage(&second, SECOND).descends_from(timeline, 11));
    assert!(!second.lineage(SECOND, 257).descends_from(timeline, 10));
    assert!(!first.lineage(FIRST, 257).descends_from(timeline, 0));
}

#[test]
fn a_cluster_with_a_standby_follows_only_after_a_switch() {
    let (mut first, mut second) = pair();
    first.request_source(at(7002));
    assert_eq!((&first.source, first.outcome_of(Awaited::Switch(1))), (&None, None));
    assert_eq!(first.outcome_of(Awaited::Target(1)), Some(Ok(())));
    let mut aborted = first.clone();
    aborted.request_promotion();
    assert!(aborted.outcome_of(Awaited::Switch(1)).is_some_and(|it| it.is_err()) && !aborted.is_promoting);

    let switch = first.switch.as_mut().expect("it has begun");
    (switch.last_cut, switch.confirmed, switch.is_failover) = (Some(10), [SECOND].into(), true);
    first.complete_switch(&lineage(&first, FIRST), SECOND, at(7002));
    assert_eq!(
        (first.outcome_of(Awaited::Switch(1)), first.origin.map(|it| it.cut)),
        (Some(Ok(())), Some(10))
    );
    greet(&first, FIRST, &mut second, SECOND);
    assert!(second.is_promoting);
}

#[test]
fn repeating_replicaof_is_no_consent() {
    let (_, mut second) = pair();
    (second.consent, second.stop) = (Consent::None, Some(Stop::SourceLoss));
    let before = second.clone();
    second.request_source(at(7001));
    assert_eq!(second, before);
}

#[test]
fn an_unreadable_state_refuses_writes_until_an_operator_decides() {
    let mut site = Site::decode(br#"{"source":["10.0.0.1",6379],"generation":"x"}"#);
    assert!(site.has_stopped_writes() && !site.is_linked());
    site.request_promotion();
    assert_eq!((site.stop, site.is_promoting), (None, true));
}

#[test]
fn a_greeting_with_text_for_a_host_is_refused() {
    let site = Site::default();
    for nodes in
        [vec![("a\r\nrole:master".to_owned(), 1)], Vec::new(), vec![at(0)], vec![at(1); NODES_MAX + 1]]
    {
        assert_eq!(Greeting::decode(&site.greeting(lineage(&site, FIRST), nodes).encode()), None);
    }
}
