//! The module tree of one crate, and where the paths in it lead.
//!
//! Names are resolved as the compiler does, through `super`, imports, re-exports and globs, with three
//! simplifications: an import in a function counts for its whole module, macros are not expanded, and a
//! method call names no module.

mod reader;

use std::collections::{BTreeMap, BTreeSet};

/// Parsed files, by their path from the root of the checkout.
pub(super) type Files = BTreeMap<String, syn::File>;

/// The segments of a path. An absolute one starts at the crate's root, without `crate`.
pub(super) type Segments = Vec<String>;

/// A path as the source has it.
pub(super) struct Mention {
    pub(super) path: Segments,
    pub(super) line: usize,
    /// It is compiled only for tests.
    pub(super) is_test: bool,
    is_import: bool,
}

#[derive(Default)]
pub(super) struct Module {
    pub(super) file: String,
    /// Every path in its imports and its code.
    pub(super) mentions: Vec<Mention>,
    /// The types of its inherent `impl` blocks.
    pub(super) impls: Vec<Mention>,
    /// The names of its functions that have a tuple pattern as a parameter.
    pub(super) tuple_functions: Vec<Mention>,
    items: BTreeSet<String>,
    imports: BTreeMap<String, Segments>,
    globs: Vec<Segments>,
}

impl Module {
    pub(super) fn imports(&self, name: &str) -> bool {
        self.imports.contains_key(name)
    }
}

pub(super) struct Crate {
    /// Its `lib.rs` or `main.rs`.
    pub(super) root: String,
    /// By their absolute paths.
    pub(super) modules: BTreeMap<Segments, Module>,
}

impl Crate {
    pub(super) fn read(root: &str, files: &Files) -> Crate {
        Crate { root: root.to_owned(), modules: reader::read(root, files) }
    }

    /// The absolute path of the module or item that `path` means in the module `from`, if this crate has it.
    pub(super) fn resolve(&self, from: &[String], path: &[String]) -> Option<Segments> {
        self.follow(from, path, &mut Vec::new())
    }

    /// Every module and item that a mention goes through: naming a module's re-export depends on that module.
    pub(super) fn reached(&self, from: &[String], mention: &Mention) -> Vec<Segments> {
        let prefixes = (1..=mention.path.len()).map(|length| &mention.path[..length]);
        let mut reached: Vec<Segments> = prefixes.filter_map(|prefix| self.resolve(from, prefix)).collect();
        if mention.path.len() == 1 && !mention.is_import {
            // A variable may have the name of a module.
            reached.retain(|target| !self.modules.contains_key(target));
        }
        reached
    }

    /// `pending` holds the look-ups that are under way, because globs may import each other.
    fn follow(&self, from: &[String], path: &[String], pending: &mut Vec<Segments>) -> Option<Segments> {
        let mut at = from.to_vec();
        for segment in path {
            match segment.as_str() {
                "crate" => at.clear(),
                "super" => _ = at.pop()?,
                "self" => {}
                // The rest is a variant or an associated item.
                _ if !self.modules.contains_key(&at) => break,
                name => at = self.look_up(&at, name, pending)?,
            }
        }
        Some(at)
    }

    fn look_up(&self, at: &[String], name: &str, pending: &mut Vec<Segments>) -> Option<Segments> {
        let module = self.modules.get(at)?;
        let here = [at, &[name.to_owned()]].concat();
        if module.items.contains(name) || self.modules.contains_key(&here) {
            return Some(here);
        }
        if pending.contains(&here) {
            return None;
        }
        pending.push(here);
        let found = match module.imports.get(name) {
            Some(import) => self.follow(at, import, pending),
            None => module.globs.iter().find_map(|glob| {
                let source = self.follow(at, glob, pending)?;
                self.look_up(&source, name, pending)
            }),
        };
        pending.pop();
        found
    }

    /// The library `name`, from the paths of its files under `src` and their text.
    #[cfg(test)]
    pub(super) fn of(name: &str, sources: &[(&str, &str)]) -> Crate {
        let files = sources
            .iter()
            .map(|(path, text)| (format!("crates/{name}/src/{path}"), syn::parse_file(text).expect(text)));
        Crate::read(&format!("crates/{name}/src/lib.rs"), &files.collect())
    }
}
