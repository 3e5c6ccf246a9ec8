//! Counts instructions per request with callgrind, and compares them with the committed baseline.
//!
//! The requests are those of `crates/instructions`. Counts depend on the compiler and the architecture, so
//! the baseline names both, and a comparison with any other fails.

use crate::artifacts::Build;
use crate::command::{at_lowest_priority, cargo_program, command, on_path, run_command};
use crate::toolchain::Toolchain;
use crate::{Result, tools};
use std::fs;
use std::path::Path;

const BASELINE: &str = "crates/instructions/baseline.txt";
const RECORD: &str = "cargo xtask instructions --record";
const GROWTH_PERCENT_MAX: f64 = 3.0;
/// glibc chooses `memcpy` and its like by processor. This leaves those that every x86-64 runs.
const PLAIN_GLIBC: &str =
    "glibc.cpu.hwcaps=-AVX,-AVX2,-AVX512F,-AVX512VL,-AVX_Fast_Unaligned_Load,-ERMS,-SSSE3,-SSE4_1,-SSE4_2";

/// Instructions per request of each case, and what they were compiled with.
#[derive(Debug, PartialEq)]
pub(crate) struct Counts {
    toolchain: Toolchain,
    cases: Vec<(String, f64)>,
}

/// `cargo xtask instructions [--record]`.
pub(crate) fn instructions(root: &Path, arguments: &[String]) -> Result<()> {
    if let Some(unknown) = arguments.iter().find(|argument| *argument != "--record") {
        return Err(format!("unknown option {unknown}"));
    }
    install_valgrind(root)?;
    let counts = count(root)?;
    if arguments.is_empty() {
        return check(root, &counts);
    }
    let text = counts.text();
    print!("{text}");
    fs::write(root.join(BASELINE), text).map_err(|error| format!("{BASELINE}: {error}"))
}

/// Takes root if it is missing.
pub(crate) fn install_valgrind(root: &Path) -> Result<()> {
    if on_path("valgrind") { Ok(()) } else { tools::install_debian_packages(root, &["valgrind"]) }
}

fn build(root: &Path) -> Result<Build> {
    let mut cargo = at_lowest_priority(root, &cargo_program());
    // Each of these changes the code.
    cargo.env("CARGO_INCREMENTAL", "0");
    for flags in ["RUSTFLAGS", "CARGO_ENCODED_RUSTFLAGS", "CARGO_BUILD_RUSTFLAGS", "CFLAGS"] {
        cargo.env_remove(flags);
    }
    Build::run_with(cargo, &["--quiet", "--profile", "counted", "--package", "instructions"])
}

/// Fails if a case takes too many instructions, or cannot be compared.
pub(crate) fn check(root: &Path, counts: &Counts) -> Result<()> {
    counts.compare(&baseline(root)?)
}

/// The compiler that the baseline was recorded with.
pub(crate) fn pinned_toolchain(root: &Path) -> Result<Toolchain> {
    Ok(baseline(root)?.toolchain)
}

fn baseline(root: &Path) -> Result<Counts> {
    let text = fs::read_to_string(root.join(BASELINE)).map_err(|error| format!("{BASELINE}: {error}"))?;
    Counts::parse(&text).ok_or(format!("{BASELINE} is malformed; `{RECORD}` writes it"))
}

/// Builds the program and counts its cases, at the lowest priority, so that other steps can run meanwhile.
pub(crate) fn count(root: &Path) -> Result<Counts> {
    let build = build(root)?;
    let program = build.program("instructions")?;
    let names = run_command(&mut command(root, program))?;
    let cases = names.lines().map(|name| Ok((name.to_owned(), count_case(root, program, name)?)));
    Ok(Counts { toolchain: Toolchain::in_use(root)?, cases: cases.collect::<Result<_>>()? })
}

/// The profile stays beside the program, for `callgrind_annotate`.
fn count_case(root: &Path, program: &str, name: &str) -> Result<f64> {
    let path = format!("{program}.{name}.callgrind");
    let mut valgrind = at_lowest_priority(root, "valgrind");
    valgrind.env_clear().envs(std::env::vars_os().filter(|(name, _)| name == "PATH"));
    valgrind.env("GLIBC_TUNABLES", PLAIN_GLIBC);
    valgrind.args(["--quiet", "--tool=callgrind", "--toggle-collect=instructions*counted*"]);
    let requests = run_command(valgrind.args([&format!("--callgrind-out-file={path}"), program, name]))?;
    let profile = fs::read_to_string(&path).map_err(|error| format!("{path}: {error}"))?;
    let total = profile.lines().find_map(|line| line.strip_prefix("totals:")).and_then(positive);
    let each = total.zip(positive(&requests)).map(|(total, requests)| total / requests);
    each.ok_or(format!("{path}: nothing was counted"))
}

fn positive(text: &str) -> Option<f64> {
    text.trim().parse().ok().filter(|number: &f64| number.is_finite() && *number > 0.0)
}

impl Counts {
    fn parse(text: &str) -> Option<Counts> {
        let mut lines = text.lines().filter(|line| !line.starts_with('#'));
        let toolchain = Toolchain::parse(lines.next()?)?;
        let case = |line: &str| {
            let (name, count) = line.split_once(' ')?;
            Some((name.to_owned(), positive(count)?))
        };
        Some(Counts { toolchain, cases: lines.map(case).collect::<Option<_>>()? })
    }

    fn text(&self) -> String {
        let cases: Vec<_> =
            self.cases.iter().map(|(name, count)| format!("{name:<16} {count:>8.1}")).collect();
        format!("# Instructions per request, by `{RECORD}`.\n{}\n{}\n", self.toolchain, cases.join("\n"))
    }

    fn compare(&self, baseline: &Counts) -> Result<()> {
        if !self.cases.iter().map(|(name, _)| name).eq(baseline.cases.iter().map(|(name, _)| name)) {
            return Err(format!("{BASELINE} has other cases; run `{RECORD}`"));
        }
        let mut grown = Vec::new();
        for ((name, count), (_, recorded)) in self.cases.iter().zip(&baseline.cases) {
            let percent = (count - recorded) * 100.0 / recorded;
            let advice = if percent < -GROWTH_PERCENT_MAX { "; record it to keep the gain" } else { "" };
            println!(
                "{name:<16} {count:>8.1} instructions, baseline {recorded:>8.1}: {percent:+.2}%{advice}"
            );
            if percent > GROWTH_PERCENT_MAX {
                grown.push(format!("{name} {percent:+.1}%"));
            }
        }
        if self.toolchain != baseline.toolchain {
            return Err(format!(
                "the baseline is for {}, not {}: run `{RECORD}` on the commit before your change",
                baseline.toolchain, self.toolchain
            ));
        }
        if grown.is_empty() {
            return Ok(());
        }
        let grown = grown.join(", ");
        Err(format!("over {GROWTH_PERCENT_MAX}% more instructions: {grown}; if intended, run `{RECORD}`"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn counts(text: &str) -> Counts {
        Counts::parse(text).expect("well-formed")
    }

    #[test]
    fn one_case_above_three_percent_fails_whatever_the_others_gain() {
        let baseline = counts("rustc 1 x86\nget 1000\nset 1000");
        assert_eq!(counts("rustc 1 x86\nget 500\nset 1030").compare(&baseline), Ok(()));
        let error = counts("rustc 1 x86\nget 500\nset 1031").compare(&baseline).expect_err("3.1% more");
        assert!(error.contains(": set +3.1%;"), "{error}");
    }

    #[test]
    fn what_cannot_be_compared_does_not_pass() {
        let baseline = counts("rustc 1 x86\nget 1000");
        for other in
            ["rustc 2 x86\nget 1000", "rustc 1 x86", "rustc 1 x86\nset 1000", "rustc 1 x86\nget 1000\nset 1"]
        {
            assert!(counts(other).compare(&baseline).is_err(), "{other}");
        }
        for malformed in
            ["", "rustc 1 x86\nget", "rustc 1 x86\nget 0", "rustc 1 x86\nget NaN", "rustc 1 x86\nget inf"]
        {
            assert_eq!(Counts::parse(malformed), None, "{malformed}");
        }
        assert_eq!(counts(&baseline.text()), baseline);
    }
}
