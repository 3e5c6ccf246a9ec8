//! Each finding, by one change to a sound cluster.

use super::facts::{Facts, Node, list};
use super::*;
use crate::SetAside;
use Severity::{Critical, Warning};
use cluster::balance::Capacity;
use commands::site::{Site, Stop};
use std::collections::{BTreeMap, BTreeSet};

const NOW: u64 = 1_800_000_000_000;
const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;
const GB: u64 = 1 << 30;

/// A full cache of three nodes on three machines.
fn sound() -> Facts {
    let node = |number: u64| Node {
        name: format!("node-{number}"),
        gossip_address: format!("10.0.0.{number}:7946"),
        is_alive: true,
        is_voter: true,
        directives: BTreeMap::from([("maxmemory-policy".to_owned(), "allkeys-lru".to_owned())]),
        report: Some(NodeReport {
            machine: number,
            workers: 16,
            clients: 9_000,
            clients_max: 10_000,
            used_bytes: 6 * GB,
            limit_bytes: 6 * GB,
            available_bytes: 8 * GB,
            keys: 1_000,
            is_exposed: true,
            certificate: Some((NOW - 60 * DAY, NOW + 30 * DAY)),
            ..NodeReport::default()
        }),
        clock_ahead_ms: (-1_500, 500),
        ..Node::default()
    };
    Facts {
        now: NOW,
        has_quorum: true,
        nodes: (1..=3).map(node).collect(),
        replication_factor: 2,
        copies: (0..256).map(|partition| vec![partition % 3, (partition + 1) % 3]).collect(),
        capacity: Some(Capacity { used_bytes: 9 * GB, free_bytes: 0, fits_after_node_loss: true }),
        ..Facts::default()
    }
}

/// That of the second node.
fn report(facts: &mut Facts) -> &mut NodeReport {
    facts.nodes[1].report.as_mut().unwrap()
}

fn reports(facts: &mut Facts, change: fn(&mut NodeReport)) {
    facts.nodes.iter_mut().flat_map(|node| &mut node.report).for_each(change);
}

fn set(facts: &mut Facts, name: &str, value: &str) {
    for node in &mut facts.nodes {
        node.directives.insert(name.to_owned(), value.to_owned());
    }
}

fn zones(facts: &mut Facts, zones: [&str; 3]) {
    facts.nodes.iter_mut().zip(zones).for_each(|(node, zone)| node.zone = Some(zone.to_owned()));
}

fn site(facts: &mut Facts) -> &mut Site {
    Arc::make_mut(&mut facts.site.site)
}

fn standby(facts: &mut Facts) -> &mut Site {
    site(facts).source = Some(("source".to_owned(), 6379));
    site(facts)
}

fn keep_nodes(facts: &mut Facts, count: usize) {
    facts.nodes.truncate(count);
    facts.copies.fill((0..count).collect());
}

fn half_full_without_eviction(facts: &mut Facts) {
    set(facts, "maxmemory-policy", "noeviction");
    reports(facts, |it| it.used_bytes = 3 * GB);
}

fn differ(facts: &mut Facts, name: &str) {
    facts.differing_settings.insert(name.to_owned(), BTreeMap::new());
}

/// The name and severity of the one finding that a change causes, and a part of its text or command.
type Case = (&'static str, Severity, &'static str, fn(&mut Facts));

const CASES: &[Case] = &[
    ("node-failed", Critical, "node-2 has stopped serving: EIO", |it| {
        report(it).failure = Some("EIO".into());
    }),
    ("no-quorum", Critical, "hypercache cluster recover", |it| it.has_quorum = false),
    ("partitions-unavailable", Critical, "7 partitions", |it| it.unavailable = 7),
    ("node-down", Warning, "hypercache cluster forget node-3", |it| {
        (it.nodes[2].is_alive, it.nodes[2].report) = (false, None);
    }),
    ("node-silent", Warning, "from node-3,", |it| it.nodes[2].report = None),
    ("duplicate-names", Warning, "are named node-1,", |it| it.nodes[2].name = "node-1".to_owned()),
    ("broken-path", Warning, "node-2 reaches node-1 only through node-3", |it| {
        report(it).tunnels.insert("node-1".into(), "node-3".into());
    }),
    ("no-failover", Warning, "hypercache witness --config FILE --node-id NAME --join 10.0.0.1:7946", |it| {
        keep_nodes(it, 2);
    }),
    ("voters-in-one-zone", Warning, "in the zone a: node-1 and node-2.", |it| {
        zones(it, ["a", "a", "b"]);
        it.copies.fill(vec![0, 2]);
    }),
    ("clock-skew", Warning, "node-3 is 2.5 s ahead of that of node-1", |it| {
        it.nodes[2].clock_ahead_ms = (3_000, 3_010);
    }),
    ("clock-skew", Warning, "ahead of that of node-2", |it| it.nodes[1].clock_ahead_ms = (-9_000, -8_990)),
    ("many-clients", Warning, "CONFIG SET maxclients 20000", |it| report(it).clients = 9_001),
    ("differing-settings", Warning, "differ in databases,", |it| differ(it, "databases")),
    ("upgrade-unfinished", Warning, "cluster finalize", |it| {
        (it.is_upgrading, it.nodes[2].report) = (true, None);
    }),
    ("single-copy", Warning, "hypercache server --config FILE", |it| keep_nodes(it, 1)),
    ("single-copy", Warning, "CONFIG SET replication-factor 2", |it| it.replication_factor = 1),
    ("under-replicated", Warning, "5 partitions", |it| it.under_replicated = 5),
    ("copies-in-one-zone", Warning, "256 of 256 partitions have all their copies in the zone a.", |it| {
        zones(it, ["a"; 3]);
    }),
    ("copies-in-one-zone", Warning, "on one machine", |it| reports(it, |it| it.machine = 7)),
    ("acks-primary", Warning, "node-1, node-2 and node-3", |it| set(it, "acks", "primary")),
    ("disk-failing", Critical, "node-2 cannot write", |it| report(it).disk_failure = Some("full".into())),
    ("writes-set-aside", Warning, "hypercache check /data/a --extract", |it| {
        it.set_aside.push(SetAside { node: "node-1".into(), path: "/data/a".into() });
    }),
    ("no-backup", Warning, "hypercache backup", |it| set(it, "appendonly", "yes")),
    ("no-backup", Warning, "26 hours", |it| {
        set(it, "save", "60 1");
        report(it).last_backup = NOW - 27 * HOUR;
    }),
    ("backup-failing", Warning, "failed: denied", |it| site(it).backup_error = Some("denied".into())),
    ("backup-failing", Warning, "120 minutes late", |it| it.site.backup_overdue_seconds = 7_200),
    ("standby-behind", Warning, "source: refused", |it| standby(it).error = Some("refused".into())),
    ("standby-behind", Warning, "40 s behind", |it| {
        (standby(it).error, it.site.lag_ms) = (None, Some(40_000));
    }),
    ("standby-behind", Critical, "has stopped", |it| {
        (standby(it).error, standby(it).stop) = (Some("lost".into()), Some(Stop::SourceLoss));
    }),
    ("no-memory-limit", Warning, "CONFIG SET maxmemory 75%", |it| report(it).limit_bytes = 0),
    ("memory-limit-too-high", Warning, "machine of node-2", |it| report(it).limit_bytes = 7 * GB),
    ("memory-limit-too-high", Warning, "CONFIG SET maxmemory 25%", |it| {
        zones(it, ["a", "b", "c"]);
        reports(it, |it| (it.machine, it.shares_memory) = (1, true));
    }),
    ("eviction-policy", Warning, "is noeviction", half_full_without_eviction),
    ("eviction-policy", Warning, "which 299 of 3000 keys have", |it| {
        set(it, "maxmemory-policy", "volatile-lru");
        report(it).expiring_keys = 299;
    }),
    ("memory-full", Warning, "in use on node-2,", |it| {
        half_full_without_eviction(it);
        set(it, "appendonly", "yes");
        (report(it).last_backup, report(it).used_bytes) = (NOW, 11 * GB / 2);
    }),
    ("too-full-to-lose-a-node", Warning, "would not fit", |it| {
        it.capacity.as_mut().unwrap().fits_after_node_loss = false;
    }),
    ("open-default-user", Critical, "other machines can reach node-2", |it| report(it).is_open = true),
    ("open-default-user", Warning, "CONFIG SET requirepass", |it| {
        (report(it).is_open, report(it).is_exposed) = (true, false);
    }),
    ("cluster-secret", Critical, "reaches node-2 can join", |it| report(it).admits_any_node = true),
    ("cluster-secret", Warning, "accepted by node-2", |it| report(it).has_second_secret = true),
    ("certificate-expiry", Warning, "node-2 expires in 29 days", |it| {
        report(it).certificate = Some((NOW - 300 * DAY, NOW + 29 * DAY));
    }),
    ("certificate-expiry", Warning, "5 hours", |it| {
        report(it).certificate = Some((NOW - DAY, NOW + 5 * HOUR));
    }),
    ("certificate-expiry", Critical, "has expired", |it| report(it).certificate = Some((NOW - DAY, NOW - 1))),
    ("few-partitions", Warning, "--partitions 2048", |it| reports(it, |it| it.workers = 32)),
    ("slow-requests", Warning, "node-2 are often delayed: waited", |it| {
        report(it).delay = Some("waited".into());
    }),
    ("prefix-rule", Warning, "PLACEMENT SET a: 1", |it| {
        report(it).prefix_rule = Some("PLACEMENT SET a: 1".into());
    }),
];

fn findings_after(change: fn(&mut Facts)) -> Vec<Finding> {
    let mut facts = sound();
    change(&mut facts);
    findings(&facts)
}

#[test]
fn each_fault_gives_its_finding_and_no_other() {
    for (name, severity, text, change) in CASES {
        let found = findings_after(*change);
        assert_eq!(found.iter().map(|it| (it.name, it.severity)).collect::<Vec<_>>(), [(*name, *severity)]);
        assert!(format!("{found:?}").contains(text), "{text} is not in {found:?}");
    }
    assert_eq!(CASES.iter().map(|case| case.0).collect::<BTreeSet<_>>(), finding_names().collect());
}

#[test]
fn a_sound_cluster_has_no_finding() {
    let sound_changes: &[fn(&mut Facts)] = &[
        |_| {},
        |it| differ(it, "maxmemory"),
        |it| {
            reports(it, |it| it.machine = 7);
            zones(it, ["a", "b", "c"]);
        },
        |it| reports(it, |it| it.machine = 0),
        |it| {
            it.nodes[2].is_witness = true;
            it.nodes[2].report = Some(NodeReport { workers: 64, ..NodeReport::default() });
            it.nodes[2].directives.clear();
            it.copies.fill(vec![0, 1]);
        },
        |it| {
            set(it, "maxmemory-policy", "volatile-lru");
            report(it).expiring_keys = 300;
        },
        |it| {
            half_full_without_eviction(it);
            set(it, "appendonly", "yes");
            set(it, "backup-schedule", "@weekly");
        },
        |it| {
            set(it, "appendonly", "yes");
            set(it, "appendfsync", "always");
            set(it, "acks", "primary");
            report(it).last_backup = NOW - 25 * HOUR;
        },
        |it| {
            set(it, "appendonly", "yes");
            (standby(it).error, it.site.lag_ms) = (None, Some(80));
        },
        |it| report(it).certificate = Some((NOW - 16 * HOUR, NOW + 8 * HOUR)),
    ];
    for (number, change) in sound_changes.iter().enumerate() {
        assert_eq!(findings_after(*change), [], "change {number}");
    }
}

#[test]
fn critical_findings_come_first_and_a_node_without_a_cluster_has_just_one() {
    let found = findings_after(|it| (it.under_replicated, report(it).is_open) = (1, true));
    assert_eq!(found.iter().map(|it| it.name).collect::<Vec<_>>(), ["open-default-user", "under-replicated"]);
    assert_eq!(findings(&Facts::default()).iter().map(|it| it.name).collect::<Vec<_>>(), ["no-quorum"]);
}

#[test]
fn long_lists_of_names_are_cut() {
    let first = |count| list(["a", "b", "c", "d", "e", "f", "g"].into_iter().take(count));
    assert_eq!(first(0), None);
    assert_eq!(first(6).unwrap(), "a, b, c, d, e and f");
    assert_eq!(first(7).unwrap(), "a, b, c, d, e and 2 more");
}

#[test]
fn the_manual_lists_every_finding() {
    let rows = include_str!("../../../../docs/operate/doctor.md").lines();
    let listed = rows.filter_map(|row| row.strip_prefix("| `")?.split('`').next());
    assert_eq!(listed.collect::<Vec<_>>(), finding_names().collect::<Vec<_>>());
}
