//! The layers of `node`: each may use only those below it.

use super::scan::{code_lines, has_word};

/// From the bottom up.
const LAYERS: &[&str] = &["base", "wire", "partition", "shared", "transaction", "execute", "worker"];
const SOURCE: &str = "crates/node/src/";

/// Checks one file; `name` is its path from the root.
pub(crate) fn check(name: &str, source: &str) -> Vec<String> {
    let Some(path) = name.strip_prefix(SOURCE).filter(|path| *path != "lib.rs") else { return Vec::new() };
    let top = path.split(['/', '.']).next().unwrap_or_default();
    let Some(own) = LAYERS.iter().position(|layer| *layer == top) else {
        return vec![format!("{name}: in none of the layers ({})", LAYERS.join(", "))];
    };
    let to_root = ["crate::".to_owned(), "super::".repeat(path.matches('/').count() + 1)];
    let mut findings = Vec::new();
    for (index, line) in code_lines(source).iter().enumerate() {
        // The indented `super` of a test module is one step short of the root.
        let roots = to_root.iter().filter(|root| *root == "crate::" || !line.starts_with("    use super::"));
        for rest in roots.flat_map(|root| line.split(root.as_str()).skip(1)) {
            let first = rest.split(|c: char| !(c.is_alphanumeric() || c == '_')).next().unwrap_or_default();
            // The root's own re-exports, and groups, could hide any layer.
            if !LAYERS[..=own].iter().any(|layer| has_word(first, layer)) {
                findings.push(format!(
                    "{name}:{}: `{top}` may name only {}",
                    index + 1,
                    LAYERS[..=own].join(", ")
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
        let findings = |path: &str, source| check(&format!("{SOURCE}{path}"), source).len();
        for upward in
            ["use crate::worker::Worker;", "fn f(_: crate::Shared) {}", "use crate::{base, shared};"]
        {
            assert_eq!(findings("partition/role.rs", upward), 1, "{upward}");
        }
        assert_eq!(findings("partition/role.rs", "use super::super::shared::Shared;"), 1);
        assert_eq!(findings("partition.rs", "use super::shared::Shared;"), 1);
        assert_eq!(
            findings("partition/role.rs", "use crate::wire::frame;\nuse super::State; // crate::worker"),
            0
        );
        assert_eq!(findings("stray.rs", ""), 1);
    }
}
