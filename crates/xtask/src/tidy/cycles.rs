//! No import cycle between the children of certain modules, so that they can be read from the bottom up.
//!
//! Tests may use any module. What the parent itself defines belongs to no child.

use super::layers::place;
use super::modules::{Crate, Segments};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The root file of a crate, and the path of the parent module in it.
const PARENTS: &[(&str, &[&str])] =
    &[("crates/node/src/lib.rs", &["worker"]), ("crates/store/src/lib.rs", &[])];

/// Places that are printed for each step of a cycle.
const PLACES_SHOWN_MAX: usize = 5;

/// For each child: the siblings that it uses, and where.
type Graph = BTreeMap<String, BTreeMap<String, Vec<String>>>;

pub(super) fn check(tree: &Crate) -> Vec<String> {
    let mut findings = Vec::new();
    for (_, parent) in PARENTS.iter().filter(|(root, _)| *root == tree.root) {
        let parent: Segments = parent.iter().map(|name| (*name).to_owned()).collect();
        let Some(module) = tree.modules.get(&parent) else {
            findings.push(format!("{}: no module `{}` to check for cycles", tree.root, parent.join("::")));
            continue;
        };
        let mut graph = graph(tree, &parent);
        while let Some(cycle) =
            graph.keys().filter_map(|start| shortest_cycle(&graph, start)).min_by_key(Vec::len)
        {
            findings.push(format!("{}: {}", module.file, describe(&graph, &cycle)));
            // The least used step is the likeliest to be cut. Without it, the next cycle is another problem.
            let step = cycle.windows(2).min_by_key(|step| graph[&step[0]][&step[1]].len());
            let step = step.expect("a cycle has steps");
            graph.entry(step[0].clone()).or_default().remove(&step[1]);
        }
    }
    findings
}

fn graph(tree: &Crate, parent: &[String]) -> Graph {
    let child_of = |path: &[String]| place(tree, path).strip_prefix(parent)?.first().cloned();
    let mut graph = Graph::new();
    for (path, module) in &tree.modules {
        let Some(child) = child_of(path) else { continue };
        let uses = graph.entry(child.clone()).or_default();
        let mut seen = BTreeSet::new();
        for mention in module.mentions.iter().filter(|mention| !mention.is_test) {
            let new = tree.reached(path, mention).into_iter().filter(|target| seen.insert(target.clone()));
            let siblings: BTreeSet<String> = new.filter_map(|target| child_of(&target)).collect();
            for sibling in siblings.into_iter().filter(|sibling| *sibling != child) {
                let place = format!("{}:{}: {}", module.file, mention.line, mention.path.join("::"));
                uses.entry(sibling).or_default().push(place);
            }
        }
    }
    graph
}

/// A breadth-first search. The cycle begins and ends with `start`.
fn shortest_cycle(graph: &Graph, start: &str) -> Option<Vec<String>> {
    let mut seen = BTreeSet::new();
    let mut paths = VecDeque::from([vec![start.to_owned()]]);
    while let Some(path) = paths.pop_front() {
        for next in graph.get(path.last()?).into_iter().flat_map(BTreeMap::keys) {
            let longer = [&path, std::slice::from_ref(next)].concat();
            if next == start {
                return Some(longer);
            }
            if seen.insert(next) {
                paths.push_back(longer);
            }
        }
    }
    None
}

fn describe(graph: &Graph, cycle: &[String]) -> String {
    let mut lines = vec![format!("import cycle {}", cycle.join(" -> "))];
    for step in cycle.windows(2) {
        let places = &graph[&step[0]][&step[1]];
        lines.push(format!("  {} -> {}", step[0], step[1]));
        lines.extend(places.iter().take(PLACES_SHOWN_MAX).map(|place| format!("    {place}")));
        if places.len() > PLACES_SHOWN_MAX {
            lines.push(format!("    and {} more", places.len() - PLACES_SHOWN_MAX));
        }
    }
    lines.join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// `high` uses `middle`, which uses `low`.
    fn findings(low: &str) -> Vec<String> {
        let worker =
            "mod high; mod middle; mod low; use self::high::High as Renamed; pub use high::*; struct Worker;";
        let sources = [
            ("lib.rs", "mod worker; pub use worker::High;"),
            ("worker.rs", worker),
            ("worker/high.rs", "use super::*; pub struct High(middle::Middle);"),
            ("worker/middle/mod.rs", "use super::low; pub struct Middle;"),
            ("worker/low.rs", low),
        ];
        check(&Crate::of("node", &sources))
    }

    #[test]
    fn a_cycle_is_found_however_it_is_written() {
        for low in [
            "use super::high::High;",
            "use crate::worker::{high::{self}};",
            "use super::high::*;",
            "use super::Renamed;",
            "use super::High;",
            "use crate::High;",
            "use super::*; fn f(_: Vec<Renamed>) {}",
            "fn f() { super::high::High::new(); }",
            "fn f() { assert!(g(super::Renamed::new())); }",
            "mod inner { use super::super::Renamed; }",
            "#[cfg(not(test))] use super::Renamed;",
        ] {
            let found = findings(low).concat();
            assert!(found.contains("high -> middle -> low -> high"), "{low}: {found}");
            assert!(found.contains("crates/node/src/worker/low.rs:1"), "{low}: {found}");
        }
    }

    #[test]
    fn tests_comments_and_equal_names_make_no_cycle() {
        for low in [
            "use super::Worker; // super::high",
            "#[cfg(test)] mod tests { use crate::High; }",
            "use super::*; fn f(high: u8) -> u8 { high }",
            "use super::*; struct High; fn f(_: High) {}",
            "use super::*; use other::High; fn f(_: High) {}",
        ] {
            assert_eq!(findings(low).concat(), "", "{low}");
        }
    }

    #[test]
    fn the_shortest_cycle_comes_first() {
        assert!(findings("use super::{high, middle};")[0].contains("cycle low -> middle -> low\n"));
    }

    #[test]
    fn the_store_is_checked_from_its_root() {
        let source = "mod a { use crate::b; } mod b { use crate::a; }";
        assert_eq!(check(&Crate::of("store", &[("lib.rs", source)])).len(), 1);
    }

    #[test]
    fn renaming_the_parent_does_not_turn_the_rule_off() {
        assert_eq!(check(&Crate::of("node", &[("lib.rs", "mod renamed {}")])).len(), 1);
    }
}
