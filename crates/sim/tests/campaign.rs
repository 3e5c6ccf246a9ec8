//! The simulator in short: no seed violates anything.

use sim::{Bug, Options, Setup, run, run_with};
use workload::Anomaly;

/// Seeds of the short pass.
const SEEDS: u64 = 12;
/// Machines at most.
const NODES: usize = 5;

#[test]
fn no_write_is_lost_and_no_read_is_stale() {
    let (mut answered, mut crashes, mut replica_reads) = (0, 0, 0);
    let (mut figures, mut timed) = (workload::Figures::default(), [0; 3]);
    for seed in 0..SEEDS {
        // Faults leave a run so few timed operations that one run in three is too small a sample.
        let report = run(Setup { skews_clocks: true, ..Setup::of_seed(seed, NODES) });
        assert!(report.violations.is_empty(), "seed {seed}:\n{}", report.violations.join("\n"));
        answered += report.answered;
        crashes += report.crashes;
        replica_reads += report.replica_reads;
        figures.add(&report.multi_key);
        let workload::TimeFigures { stamps, hits, misses } = report.timed;
        timed = [timed[0] + stamps, timed[1] + hits, timed[2] + misses];
    }
    assert!(
        timed.iter().all(|count| *count > SEEDS),
        "times, hits and misses under skewed clocks: {timed:?}"
    );
    assert!(replica_reads > 10 * SEEDS, "{replica_reads} reads at replicas");
    assert!(figures.cache.named().iter().all(|(_, count)| *count > SEEDS), "{:?}", figures.cache);
    assert!(
        answered > 100 * SEEDS as usize && crashes > SEEDS as usize / 2,
        "{answered} answers, {crashes} crashes"
    );
}

#[test]
fn subscribers_get_messages_once_and_in_order() {
    // At a distance, more faults strike between a transaction's prepare and its messages.
    let distance = std::time::Duration::from_millis(5);
    let setup = |seed| Setup { has_subscribers: true, distance, ..Setup::of_seed(seed, NODES) };
    let mut messages = 0;
    for seed in 0..SEEDS / 2 {
        let report = run(setup(seed));
        assert!(report.violations.is_empty(), "seed {seed}:\n{}", report.violations.join("\n"));
        messages += report.messages;
    }
    assert!(messages > 10 * SEEDS, "{messages} messages");
    // Messages that participants leave out are lost, or come late from a coordinator that was cut off.
    let is_of_messages = |it: &Anomaly| matches!(it, Anomaly::LostMessage | Anomaly::WrongMessage);
    for (name, faults) in [("recover-without-messages", "coordinators"), ("show-messages-again", "network")] {
        let report = |seed| run_with(Setup { faults, ..setup(seed) }, Some(&Bug { name, what: "" }));
        let finds = |seed| report(seed).anomalies.iter().any(is_of_messages);
        assert!((0..300).any(finds), "{name}");
    }
}

#[test]
fn no_key_is_lost_while_prefix_rules_change() {
    let setup = |seed| Setup { changes_prefix_rules: true, ..Setup::of_seed(seed, NODES) };
    let mut changes = 0;
    for seed in 0..SEEDS / 2 {
        let report = run(setup(seed));
        assert!(report.violations.is_empty(), "seed {seed}:\n{}", report.violations.join("\n"));
        changes += report.multi_key.rule_changes;
    }
    assert!(changes > SEEDS, "{changes} changes");
    for name in ["change-a-prefix-rule-despite-its-keys", "serve-a-closed-prefix"] {
        let finds = |seed| !run_with(setup(seed), Some(&Bug { name, what: "" })).violations.is_empty();
        assert!((0..100).any(finds), "{name}");
    }
}

#[test]
fn a_bug_that_needs_two_options_is_found_when_they_meet() {
    let fails_with = |seed, name: Option<&'static str>, options: &str| {
        let options = Options::of_seed(seed).with(&format!("simplest,{options}")).expect("they exist");
        let setup = Setup {
            fault_time: std::time::Duration::from_secs(2),
            ..sim::with_options(Setup::of_seed(seed, 3), &options)
        };
        sim::run_with(setup, name.map(|name| sim::Bug { name, what: "" }).as_ref()).violations.join("\n")
    };
    let bug = Some("hide-evictions-from-followers");
    let both = "maxmemory=allkeys,standby=yes";
    // About nine seeds in ten find it.
    let finds = |seed: &u64| fails_with(*seed, bug, both).contains("the standby does not become equal");
    let seed = (0..4).find(finds).expect("a seed finds the bug");
    assert_eq!(fails_with(seed, None, both), "");
    assert_eq!(fails_with(seed, bug, "maxmemory=allkeys"), "");
    assert_eq!(fails_with(seed, bug, "standby=yes"), "");
}
