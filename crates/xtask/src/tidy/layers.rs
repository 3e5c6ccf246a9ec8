//! The layers of `node`: each may use only those below it.

use super::modules::Crate;

/// From the bottom up.
const LAYERS: &[&str] = &["base", "wire", "partition", "shared", "admit", "transaction", "execute", "worker"];
const ROOT: &str = "crates/node/src/lib.rs";

pub(super) fn check(tree: &Crate) -> Vec<String> {
    if tree.root != ROOT {
        return Vec::new();
    }
    let mut findings = Vec::new();
    for (path, module) in &tree.modules {
        let Some(top) = path.first() else { continue };
        let Some(own) = LAYERS.iter().position(|layer| layer == top) else {
            findings.push(format!("{}: in none of the layers ({})", module.file, LAYERS.join(", ")));
            continue;
        };
        let allowed = &LAYERS[..=own];
        for mention in &module.mentions {
            let reached = tree.reached(path, mention);
            if reached
                .iter()
                .filter_map(|target| target.first())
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
