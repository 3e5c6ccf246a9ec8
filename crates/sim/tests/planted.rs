//! Every planted bug is caught by a directed test, and the checkers of the simulator can fail.

use sim::{BUGS, Bug, Setup, run_with};
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

/// The calls by which a directed test turns a bug on.
const PLANTING_CALLS: &[&str] = &["fails_with(", "guards_against(", "plant(Some("];

/// Bugs that many runs meet, so that no seed has to be kept: for single keys, counters, transactions, speculation,
/// the cache-aside workload and the invariants.
#[test]
fn the_simulator_finds_common_bugs() {
    for name in [
        "acknowledge-before-replicas",
        "retry-what-is-in-doubt",
        "abort-without-undo",
        "fill-despite-an-invalidated-tag",
        "serve-without-lease",
        "trust-a-guess",
        "keep-the-writes-of-a-wrong-guess",
    ] {
        let finds =
            |seed| !run_with(Setup::of_seed(seed, 5), Some(&Bug { name, what: "" })).violations.is_empty();
        assert!((0..100).any(finds), "{name}");
    }
}

#[test]
fn every_planted_bug_has_a_directed_test() {
    let mut sources = Vec::new();
    read_sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join(".."), &mut sources);
    let uncaught = without_directed_test(&sources);
    assert!(uncaught.is_empty(), "nothing catches {uncaught:?}");
    let planted = planted_in(&sources);
    for bug in BUGS {
        assert!(planted.contains(bug.name), "{} is listed, but planted nowhere", bug.name);
    }
}

#[test]
fn naming_a_bug_is_not_testing_it() {
    let sources = [
        "planted(\"caught\") planted(\"named\") planted(\"ignored\") planted(\n\"forgotten\")",
        "#[test] fn a() { fails_with(\"caught\", b) } #[test] fn b() { \"named\" }",
        "#[test] #[ignore] fn c() { fails_with(\"ignored\", b) }",
    ];
    assert_eq!(
        without_directed_test(&sources.map(str::to_owned)),
        BTreeSet::from(["forgotten", "ignored", "named"])
    );
}

fn planted_in(sources: &[String]) -> BTreeSet<&str> {
    let arguments = sources.iter().flat_map(|source| source.split("planted(").skip(1));
    let literals = arguments.filter_map(|rest| rest.trim_start().strip_prefix('"')?.split('"').next());
    literals.filter(|name| name.starts_with(char::is_alphabetic)).collect()
}

fn without_directed_test(sources: &[String]) -> BTreeSet<&str> {
    let tests = sources.iter().flat_map(|source| source.split("#[test]").skip(1));
    let mut bugs = planted_in(sources);
    for test in tests
        .filter(|test| !test.contains("#[ignore") && PLANTING_CALLS.iter().any(|call| test.contains(call)))
    {
        bugs.retain(|bug| !test.contains(&format!("\"{bug}\"")));
    }
    bugs
}

fn read_sources(dir: &Path, sources: &mut Vec<String>) {
    for entry in fs::read_dir(dir).expect("the checkout is readable") {
        let path = entry.expect("the checkout is readable").path();
        if path.is_dir() {
            read_sources(&path, sources);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            sources.push(fs::read_to_string(&path).expect("source is text"));
        }
    }
}
