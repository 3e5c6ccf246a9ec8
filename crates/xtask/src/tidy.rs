//! House rules that no compiler checks: crate edges, layers, import cycles, the place of methods, tuple
//! parameters, file and function sizes, forbidden words, links.
//!
//! Each rule is a function from source to findings, and every finding names its file and line. Exceptions are
//! written at the place itself, with a reason, never in a list here, so that they are seen in review.

mod cycles;
mod edges;
mod layers;
mod links;
mod methods;
mod modules;
mod rust;

use self::modules::{Crate, Files};
use crate::Result;
use crate::files::read;
use proc_macro2::TokenStream;
use std::fs;
use std::path::{Path, PathBuf};

const SKIPPED_DIRS: &[&str] = &["target", ".git", ".tools", "node_modules"];

/// Runs every rule over the checkout.
/// Fails when there is any finding; they are printed first.
pub(crate) fn tidy(root: &Path) -> Result<()> {
    let mut files = Vec::new();
    collect(root, &mut files)?;
    files.sort();
    let mut findings = edges::check(root)?;
    let mut parsed = Files::new();
    let mut documents = 0;
    for path in &files {
        let name = path.strip_prefix(root).unwrap_or(path).display().to_string();
        match path.extension().and_then(|extension| extension.to_str()) {
            Some("rs") => {
                let source = read(path)?;
                let unparsable = |error: syn::Error| format!("{name}:{}: {error}", error.span().start().line);
                let tokens = source.parse::<TokenStream>().map_err(|error| unparsable(error.into()))?;
                findings.extend(rust::check(&name, &source, tokens.clone()));
                parsed.insert(name.clone(), syn::parse2(tokens).map_err(unparsable)?);
            }
            Some("md") => {
                documents += 1;
                findings.extend(links::check(&name, &read(path)?, &|target| text_at(path, target)));
            }
            _ => {}
        }
    }
    for name in parsed.keys().filter(|name| name.ends_with("/src/lib.rs") || name.ends_with("/src/main.rs")) {
        let tree = Crate::read(name, &parsed);
        findings.extend(layers::check(&tree));
        findings.extend(cycles::check(&tree));
        findings.extend(methods::misplaced_impls(&tree));
        findings.extend(methods::tuple_parameters(&tree));
    }
    for finding in &findings {
        println!("{finding}");
    }
    if !findings.is_empty() {
        return Err(format!("{} findings", findings.len()));
    }
    println!("tidy: {} source files and {documents} documents are in order", parsed.len());
    Ok(())
}

fn collect(dir: &Path, files: &mut Vec<PathBuf>) -> Result<()> {
    let entries = fs::read_dir(dir).map_err(|error| format!("{}: {error}", dir.display()))?;
    for entry in entries {
        let path = entry.map_err(|error| error.to_string())?.path();
        let name = path.file_name().and_then(|name| name.to_str()).unwrap_or_default();
        if path.is_dir() && !SKIPPED_DIRS.contains(&name) {
            collect(&path, files)?;
        } else if path.is_file() {
            files.push(path);
        }
    }
    Ok(())
}

/// The text at a link's target; empty for one that exists but is not text, such as a directory or image.
fn text_at(document: &Path, target: &str) -> Option<String> {
    let path = document.parent()?.join(target);
    path.exists().then(|| fs::read_to_string(&path).unwrap_or_default())
}
