//! Tests the adapters under `integrations/` as users get them: packed, installed elsewhere, and run against
//! a cluster. Also the linters and type checkers of all code that is not Rust.

use crate::artifacts::Build;
use crate::command::{command, run, run_command};
use crate::files::{at, copy, list, temp_dir, text, write};
use crate::summary::Summary;
use crate::{Result, tools};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use tempfile::TempDir;

const NEXTJS: &str = "integrations/nextjs";
const PYTHON: &str = "integrations/python";

/// `cargo xtask lint`.
pub(crate) fn lint(root: &Path) -> Result<()> {
    let mut summary = Summary::default();
    lint_steps(root, &mut summary);
    summary.finish()
}

/// Lints scripts with their tests, and checks the types of those that are shipped.
pub(crate) fn lint_steps(root: &Path, summary: &mut Summary) {
    let eslint = ["--config=tests/eslint.config.mjs", "--max-warnings=0", "."];
    summary.step("eslint", || run_node_tool(root, root, "eslint", &eslint));
    summary.step("ruff", || run(root, &tools::ruff(root)?, &["check", "--no-cache"]));
    summary.step("tsc: console", || run_node_tool(root, root, "tsc", &["--project", "tests/dashboard"]));
    summary.step("tsc: Next.js adapter", || {
        run_node_tool(root, nextjs_sources(root)?.path(), "tsc", &["--noEmit"])
    });
    summary.step("mypy", || {
        let cache = format!("--cache-dir={}", text(&root.join("target/mypy")));
        let mypy = ["-m", "mypy", "--strict", &cache, "src", "tests/signatures.py"];
        run(&root.join(PYTHON), &tools::adapter_python(root)?, &mypy)
    });
}

/// `cargo xtask integrations`.
pub(crate) fn integrations(root: &Path, arguments: &[String]) -> Result<()> {
    let (mut full, mut binary) = (false, None);
    let mut arguments = arguments.iter();
    while let Some(argument) = arguments.next() {
        match argument.as_str() {
            "--full" => full = true,
            "--binary" => binary = Some(Path::new(arguments.next().ok_or("--binary needs a path")?)),
            unknown => return Err(format!("unknown option {unknown}")),
        }
    }
    let server = match binary {
        Some(path) => text(&at(path, path.canonicalize())?),
        None => Build::run(root, &["--bin", "hypercache"])?.program("hypercache")?.to_owned(),
    };
    let mut summary = Summary::default();
    test_steps(root, &server, full, &mut summary);
    summary.finish()
}

/// Tests both adapters. Installing Next.js and building applications with it is left to `full`.
pub(crate) fn test_steps(root: &Path, server: &str, full: bool, summary: &mut Summary) {
    summary.step("Python adapter", || test_python(root, server));
    summary.step("Next.js adapter", || test_nextjs(root, server, full));
}

fn test_python(root: &Path, server: &str) -> Result<()> {
    let python = tools::adapter_python(root)?;
    let temporary = temp_dir("python")?;
    let dir = temporary.path();
    let pip = |arguments: &[&str]| {
        run(dir, &python, &[&["-m", "pip"], arguments, &["--quiet", "--no-index", "--no-deps"]].concat())
    };
    pip(&["wheel", "--no-build-isolation", &text(&root.join(PYTHON))])?;
    // By its name, as a requirements file asks for it.
    pip(&["install", "--target", "installed", "--find-links", ".", "hypercache-python"])?;
    let mut tests = with_cluster(root, server, &root.join(PYTHON).join("tests"));
    run_command(tests.env("PYTHONPATH", dir.join("installed")).args([&python, "-m", "unittest"])).map(drop)
}

fn test_nextjs(root: &Path, server: &str, full: bool) -> Result<()> {
    let sources = nextjs_sources(root)?;
    run(sources.path(), "npm", &["pack", "--loglevel=error"])?;
    let temporary = temp_dir("nextjs-tests")?;
    let dir = temporary.path();
    copy_tree(&root.join(NEXTJS).join("tests"), dir)?;
    write(&dir.join("package.json"), "{}")?;
    let tarball = text(&built(sources.path(), "tgz")?);
    let install = ["install", "--no-audit", "--no-fund", "--prefer-offline", &tarball, tools::NODE_REDIS];
    run(dir, "npm", &[&install[..], if full { tools::NEXT_PACKAGES } else { &[] }].concat())?;
    let test =
        |file| run_command(with_cluster(root, server, dir).args(["node", "--test-reporter=spec", file]));
    test("handlers.test.mjs")?;
    if full {
        let check = ["--strict", "--noEmit", "--skipLibCheck", "--module", "nodenext", "--types", "node"];
        run_node_tool(root, dir, "tsc", &[&check[..], &["interfaces.mts"]].concat())?;
        test("next.test.mjs")?;
    }
    Ok(())
}

/// A copy of the package with the pinned tools as its dependencies, so that the checkout stays clean.
fn nextjs_sources(root: &Path) -> Result<TempDir> {
    let temporary = temp_dir("nextjs")?;
    let dir = temporary.path();
    for name in ["package.json", "tsconfig.json", "README.md", "src"] {
        copy_tree(&root.join(NEXTJS).join(name), &dir.join(name))?;
    }
    at(dir, std::os::unix::fs::symlink(tools::typescript(root)?, dir.join("node_modules")))?;
    Ok(temporary)
}

fn run_node_tool(root: &Path, dir: &Path, name: &str, arguments: &[&str]) -> Result<()> {
    let modules = if name == "eslint" { tools::eslint(root)? } else { tools::typescript(root)? };
    run(dir, &text(&modules.join(".bin").join(name)), arguments)
}

/// Runs the program that is added as arguments while a cluster of `server` is up.
fn with_cluster(root: &Path, server: &str, dir: &Path) -> Command {
    let mut python = command(dir, "python3");
    python.arg(root.join("integrations/with_cluster.py")).arg(server).stdout(Stdio::inherit());
    python
}

fn built(dir: &Path, extension: &str) -> Result<PathBuf> {
    let package = list(dir)?.into_iter().find(|path| path.extension().is_some_and(|own| own == extension));
    package.ok_or_else(|| format!("no .{extension} file was built in {}", dir.display()))
}

fn copy_tree(from: &Path, to: &Path) -> Result<()> {
    if !from.is_dir() {
        return copy(from, to);
    }
    list(from)?.iter().try_for_each(|entry| copy_tree(entry, &to.join(entry.file_name().unwrap_or_default())))
}
