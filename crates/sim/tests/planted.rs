//! Every planted bug is caught: by a directed test beside its code, or by the simulator.
//!
//! `planted_seeds.txt` names a run that finds each of the latter. Any change of behaviour changes what a run
//! does, so that run is only where the search begins. `UPDATE_SEEDS=1` writes down where it ended.

use parking_lot::Mutex;
use sim::{BUGS, Bug, Setup, run, run_with};
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// Machines at most.
const NODES: usize = 5;
/// Runs within which a bug has to be found. One that needs over a tenth of them deserves a directed test.
const RUNS_MAX: usize = 600;
const HEADER: &str =
    "# Bug, seed and variation. Refresh with `UPDATE_SEEDS=1 cargo test -p sim --test planted`.\n";
/// The calls by which a directed test turns a bug on.
const PLANTING_CALLS: &[&str] = &["fails_with(", "guards_against(", "plant(Some("];

#[derive(Clone, Copy, PartialEq)]
struct Hint {
    bug: &'static Bug,
    seed: u64,
    variation: u64,
}

impl Hint {
    fn parse(line: &str) -> Option<Hint> {
        let [name, seed, variation] = line.split(' ').collect::<Vec<_>>()[..] else { return None };
        let bug = BUGS.iter().find(|bug| bug.name == name)?;
        Some(Hint { bug, seed: seed.parse().ok()?, variation: variation.parse().ok()? })
    }

    fn setup(&self) -> Setup {
        Setup { variation: self.variation, ..Setup::of_seed(self.seed, NODES) }
    }

    /// Alternates between the same kinds of faults at other times, which are likely to find the bug again,
    /// and other seeds, in case they no longer can.
    fn search(self) -> Option<Hint> {
        let candidates = (0..).flat_map(|step| {
            [Hint { variation: self.variation + step, ..self }, Hint { seed: step, variation: 0, ..self }]
        });
        candidates.take(RUNS_MAX).find(|hint| !run_with(hint.setup(), Some(self.bug)).violations.is_empty())
    }
}

fn hints_path() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/planted_seeds.txt")
}

fn hints() -> Vec<Hint> {
    let text = fs::read_to_string(hints_path()).expect("the seeds are readable");
    text.lines().filter(|line| !line.starts_with('#')).map(|line| Hint::parse(line).expect(line)).collect()
}

#[test]
fn the_simulator_finds_its_planted_bugs() {
    let mut hints = hints();
    let queue = Mutex::new(hints.iter_mut());
    let failures = Mutex::new(Vec::new());
    let search_queue = || {
        for hint in std::iter::from_fn(|| queue.lock().next()) {
            let name = hint.bug.name;
            match hint.search() {
                None => failures.lock().push(format!("{name}: not found in {RUNS_MAX} runs")),
                Some(found) if found == *hint => {}
                Some(found) if run(found.setup()).violations.is_empty() => {
                    eprintln!("{name}: now found by seed {}, variation {}", found.seed, found.variation);
                    *hint = found;
                }
                Some(Hint { seed, variation, .. }) => {
                    failures.lock().push(format!(
                        "--only plain --seed {seed} --variation {variation} fails without {name} too"
                    ));
                }
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(search_queue);
        }
    });
    if std::env::var_os("UPDATE_SEEDS").is_some() {
        let lines = hints.iter().map(|hint| format!("{} {} {}\n", hint.bug.name, hint.seed, hint.variation));
        fs::write(hints_path(), HEADER.to_owned() + &lines.collect::<String>())
            .expect("the seeds are writable");
    }
    let failures = failures.into_inner();
    assert!(failures.is_empty(), "{failures:#?}");
}

#[test]
fn every_planted_bug_has_a_seed_or_a_directed_test() {
    let mut sources = Vec::new();
    read_sources(&Path::new(env!("CARGO_MANIFEST_DIR")).join(".."), &mut sources);
    let mut uncaught = without_directed_test(&sources);
    for hint in hints() {
        uncaught.remove(hint.bug.name);
    }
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
