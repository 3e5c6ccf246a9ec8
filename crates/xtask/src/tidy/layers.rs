//! The layers of `node`: each may use only those below it.

use super::modules::{Crate, Segments};

/// From the bottom up.
const LAYERS: &[&str] = &["base", "wire", "partition", "shared", "admit", "transaction", "execute", "worker"];
const ROOT: &str = "crates/node/src/lib.rs";

/// The folders that span several layers, each with the layer of most of its modules.
const SUBJECTS: &[(&str, &str)] = &[
    ("cuts", "shared"),
    ("followers", "shared"),
    ("memory", "shared"),
    ("observation", "shared"),
    ("search", "shared"),
    ("transaction", "transaction"),
    ("users", "shared"),
];
/// Where their other modules stand, unless they are named after their layer.
const PLACED: &[(&str, &str)] = &[
    ("cuts::clock", "base"),
    ("followers::backlog", "partition"),
    ("memory::worker::peer", "worker::peer"),
    ("observation::worker::peer", "worker::peer"),
    ("search::worker::execute", "worker::execute"),
    ("search::worker::route", "worker::route"),
    ("transaction::id", "base"),
    ("transaction::locks", "partition"),
    ("transaction::participant", "execute"),
    ("transaction::tests", "execute"),
    ("users::script_caller", "base"),
];

/// The path of a module or item, behind that of its layer if it belongs to a subject.
pub(super) fn place(tree: &Crate, path: &[String]) -> Segments {
    let split = |text: &str| -> Segments { text.split("::").map(str::to_owned).collect() };
    let look_up = |table: &[(&str, &'static str)]| {
        table.iter().find(|it| path.starts_with(&split(it.0))).map(|it| it.1)
    };
    let Some(usual) = (tree.root == ROOT).then(|| look_up(SUBJECTS)).flatten() else { return path.to_vec() };
    let named = path.get(1).map(String::as_str).filter(|name| LAYERS.contains(name));
    [&split(look_up(PLACED).or(named).unwrap_or(usual)), path].concat()
}

pub(super) fn check(tree: &Crate) -> Vec<String> {
    if tree.root != ROOT {
        return Vec::new();
    }
    let mut findings = Vec::new();
    for (path, module) in &tree.modules {
        let Some(top) = &place(tree, path).into_iter().next() else { continue };
        let Some(own) = LAYERS.iter().position(|layer| layer == top) else {
            findings.push(format!("{}: in none of the layers ({})", module.file, LAYERS.join(", ")));
            continue;
        };
        let allowed = &LAYERS[..=own];
        for mention in &module.mentions {
            let reached = tree.reached(path, mention);
            if reached
                .iter()
                .filter(|target| !SUBJECTS.iter().any(|it| **target == [it.0]))
                .filter_map(|target| place(tree, target).into_iter().next())
                .any(|layer| !allowed.contains(&layer.as_str()))
            {
                findings.push(format!(
                    "{}:{}: `{top}` may name only {}",
                    module.file,
                    mention.line,
                    allowed.join(", ")
                ));
            }
        }
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_modules_of_a_subject_keep_to_their_layers() {
        for (cuts, count) in [
            ("mod partition { use crate::cuts::clock; } mod clock {}", 0),
            ("mod partition { use super::Cuts; } struct Cuts;", 1),
            ("mod clock { use super::partition; } mod partition {}", 1),
            ("mod worker { use super::Cuts; } struct Cuts;", 0),
            ("mod worker { struct Timer; } use worker::Timer;", 1),
        ] {
            let tree = Crate::of(
                "node",
                &[("lib.rs", "mod partition {} mod worker {} mod cuts;"), ("cuts.rs", cuts)],
            );
            assert_eq!(check(&tree).len(), count, "{cuts}");
        }
    }

    #[test]
    fn only_paths_to_higher_layers_are_found() {
        let root =
            "mod base {} mod partition { mod role; } mod shared { struct Shared; } use shared::Shared;";
        for (role, count) in [
            ("use crate::shared::Shared;", 1),
            ("fn f(_: crate::Shared) {}", 1),
            ("use crate::{base, shared};", 1),
            ("use super::super::shared::Shared;", 1),
            ("use crate::base; use super::State; // crate::shared", 0),
        ] {
            let tree = Crate::of("node", &[("lib.rs", root), ("partition/role.rs", role)]);
            assert_eq!(check(&tree).len(), count, "{role}");
        }
        assert_eq!(check(&Crate::of("node", &[("lib.rs", "mod stray {}")])).len(), 1);
    }
}
