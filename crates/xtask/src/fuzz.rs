//! `campaign fuzz`: libFuzzer on the decoders, by the stable compiler and without a tool of its own.

use crate::Result;
use crate::command::{cargo, output_of, run};
use std::fs;
use std::path::Path;

const RUNS: &str = "10000000";
/// Longer inputs are slower and hardly ever find more.
const INPUT_BYTES_MAX: &str = "1024";
/// The instrumentation that libFuzzer needs: edge coverage and comparison tracing.
const INSTRUMENTATION: &[&str] = &[
    "--cfg=fuzzing",
    "-Cpasses=sancov-module",
    "-Cllvm-args=-sanitizer-coverage-level=4",
    "-Cllvm-args=-sanitizer-coverage-inline-8bit-counters",
    "-Cllvm-args=-sanitizer-coverage-pc-table",
    "-Cllvm-args=-sanitizer-coverage-trace-compares",
    "-Ccodegen-units=1",
    "-Cdebug-assertions",
];

/// Runs the named targets, or all, for `--runs N` inputs each. The corpus is kept in `target/fuzz/corpus`.
/// Fails when the build fails, or an input does; that input is saved in `target/fuzz`.
pub(crate) fn campaign(root: &Path, arguments: &[String]) -> Result<()> {
    let (mut runs, mut chosen) = (RUNS, Vec::new());
    let mut rest = arguments.iter().map(String::as_str);
    while let Some(argument) = rest.next() {
        match argument {
            "--runs" => runs = rest.next().ok_or("--runs needs a number")?,
            target => chosen.push(target.to_owned()),
        }
    }
    if chosen.is_empty() {
        chosen = targets(root)?;
    }
    let version = output_of(root, "rustc", &["-vV"]).ok_or("rustc does not answer")?;
    let host = version.lines().find_map(|line| line.strip_prefix("host: ")).ok_or("rustc names no host")?;
    let flags: Vec<String> = INSTRUMENTATION.iter().map(|flag| format!("{flag:?}")).collect();
    let flags = format!("target.{host}.rustflags=[{}]", flags.join(","));
    // With `--target`, build scripts and procedural macros are not instrumented.
    let build = ["build", "--release", "--locked", "--manifest-path", "fuzz/Cargo.toml", "--target-dir"];
    cargo(root, &[&build[..], &["target/fuzz", "--target", host, "--config", &flags]].concat())?;
    for target in chosen {
        let corpus = root.join("target/fuzz/corpus").join(&target);
        fs::create_dir_all(&corpus).map_err(|error| format!("{}: {error}", corpus.display()))?;
        let program = root.join("target/fuzz").join(host).join("release").join(&target);
        let (runs, length) = (format!("-runs={runs}"), format!("-max_len={INPUT_BYTES_MAX}"));
        let findings = format!("-artifact_prefix=target/fuzz/{target}-");
        let corpus = corpus.display().to_string();
        let options =
            [&runs, &length, &findings, "-timeout=5", "-print_final_stats=1", "-verbosity=0", &corpus];
        println!("fuzz {target}");
        run(root, &program.display().to_string(), &options)?;
    }
    Ok(())
}

fn targets(root: &Path) -> Result<Vec<String>> {
    let directory = root.join("fuzz/fuzz_targets");
    let files = fs::read_dir(&directory).map_err(|error| format!("{}: {error}", directory.display()))?;
    let mut names: Vec<String> =
        files.filter_map(|file| file.ok()?.path().file_stem()?.to_str().map(str::to_owned)).collect();
    names.sort();
    Ok(names)
}
