//! The tiers of tests. Each includes the one before it:
//!
//! - `test`, the quick tier, needs only Rust and a C compiler, and installs nothing;
//! - `ci` adds lints, instruction counts, and the tests that need other programs, for which a missing one is an error;
//! - `--full` adds all that takes long.

use crate::artifacts::Build;
use crate::command::{at_lowest_priority, cargo, cargo_output, output_of, run, run_command};
use crate::runner::{self, Selection};
use crate::summary::Summary;
use crate::toolchain::Toolchain;
use crate::{Result, dist, frameworks, instructions, integrations, released, tidy, tools, web_clients};
use std::path::Path;
use std::process::Stdio;

/// The scenarios of the quick tier. They need no root, and no program but our own.
const QUICK_SCENARIOS: &[&str] =
    &["form", "cross-node", "kill", "restart", "transactions", "stampede", "store-limits", "search"];

/// The further scenarios of `ci`. They need Redis, Valkey, Schemathesis, Upstash's SDKs, mdBook or a browser.
const CI_SCENARIOS: &[&str] =
    &["differential", "branching", "command-table", "followers", "openapi", "upstash", "console", "manual"];

/// `--full` runs every scenario but these. The first eight measure speed ratios, so on a busy machine they
/// would fail spuriously. The others are campaigns.
const NOT_IN_TESTS: &[&str] = &[
    "latency",
    "http",
    "lua",
    "standby-speed",
    "follower-cost",
    "vector-speed",
    "search-speed",
    "compression-speed",
    "migration",
    "false-failovers",
];

/// Options under which a simulated run is short. A later `--with` overrides them.
const SHORT: &str =
    "maxmemory=no,store=no,standby=no,backups=no,single-failures=no,power-loss=no,acks=insync";
/// A kind of simulated run, the simulator's options for it, and its number of seeds in CI and with `--full`.
/// The quick tier leaves them to the tests of `sim`.
const SIMULATIONS: &[(&str, &[&str], [u32; 2])] = &[
    ("clusters with drawn options", &[], [20, 20]),
    ("short runs", &["--with", SHORT, "--require", "all-commands"], [100, 500]),
    (
        "clusters whose clients never retry",
        &["--with", SHORT, "--with", "faults=none,single-failures=yes"],
        [50, 500],
    ),
    (
        "clusters that lose power",
        &["--with", SHORT, "--with", "faults=none,power-loss=yes,log=everysec"],
        [50, 50],
    ),
    ("pairs of sites", &["--with", SHORT, "--with", "faults=none,standby=switches"], [20, 200]),
];

/// Features that no server for users may have.
const TEST_FEATURES: &[&str] = &["planted-bugs", "test-support", "test-util"];

/// Crates whose `unsafe` is more than system calls, and which of their tests run under Miri: the tests
/// unrelated to `unsafe` would take hours.
const MIRI_RUNS: &[(&str, &[&str])] = &[
    ("hypercache-store", STORE_SKIPPED),
    ("hypercache-stdx", &["allocator"]),
    ("hypercache-protocol", &["append"]),
];

/// Tests of modules that are built from vectors and trees alone.
const STORE_SKIPPED: &[&str] =
    &["--skip", "bloom", "--skip", "cuckoo", "--skip", "list::", "--skip", "stream::", "--skip", "json::"];

const INSTRUCTIONS: &str = "instructions per request";

/// The options of `test` and `ci`.
#[derive(Clone, Copy, Default)]
struct Options {
    full: bool,
    pinned: bool,
    without_miri: bool,
    without_instructions: bool,
}

impl Options {
    fn parse(arguments: &[String]) -> Result<Options> {
        let mut options = Options::default();
        for argument in arguments {
            match argument.as_str() {
                "--full" => options.full = true,
                "--pinned" => options.pinned = true,
                "--without-miri" => options.without_miri = true,
                "--without-instructions" => options.without_instructions = true,
                unknown => return Err(format!("unknown option {unknown}")),
            }
        }
        Ok(options)
    }
}

/// The checks whose outcome depends on the compiler.
struct CompilerChecks {
    denies_warnings: bool,
    counts_instructions: bool,
}

impl CompilerChecks {
    /// Lists those that it leaves out as skipped.
    fn choose(
        options: Options,
        in_use: &Toolchain,
        pinned: &Toolchain,
        summary: &mut Summary,
    ) -> Result<CompilerChecks> {
        let mismatch = format!("the pinned compiler is {pinned}, and this is {in_use}");
        if options.pinned && in_use != pinned {
            return Err(mismatch);
        }
        let denies_warnings = in_use.release == pinned.release;
        if !denies_warnings {
            summary.skip("warnings as errors", &mismatch);
        }
        let counts_instructions = in_use == pinned && !options.without_instructions;
        if !counts_instructions {
            summary.skip(
                INSTRUCTIONS,
                if options.without_instructions { "left out, as asked" } else { &mismatch },
            );
        }
        Ok(CompilerChecks { denies_warnings, counts_instructions })
    }
}

/// Format, house rules and lints, then all tests and the instruction counts. Without `--full` a failure skips
/// the long builds.
pub(crate) fn ci(root: &Path, arguments: &[String]) -> Result<()> {
    let options = Options::parse(arguments)?;
    let mut summary = Summary::default();
    let checks = CompilerChecks::choose(
        options,
        &Toolchain::in_use(root)?,
        &instructions::pinned_toolchain(root)?,
        &mut summary,
    )?;
    summary.step("format", || cargo(root, &["fmt", "--all", "--check"]));
    summary.step("tidy", || tidy::tidy(root));
    integrations::lint_steps(root, &mut summary);
    install(root, options.full, &mut summary);
    if checks.counts_instructions {
        summary.step("valgrind is installed", || instructions::install_valgrind(root));
    }
    let goes_on = |summary: &Summary| options.full || summary.failed().is_empty();
    if goes_on(&summary) {
        let mut clippy = vec!["clippy", "--workspace", "--all-targets", "--locked"];
        if checks.denies_warnings {
            clippy.extend(["--", "-D", "warnings"]);
        }
        summary.step("clippy", || cargo(root, &clippy));
    }
    if goes_on(&summary) {
        std::thread::scope(|scope| {
            // It needs an optimised build, which gets the time in which tests wait for their servers.
            let count = checks.counts_instructions.then(|| scope.spawn(|| instructions::count(root)));
            all_tests(root, options, &mut summary);
            let Some(count) = count else { return };
            summary.step(INSTRUCTIONS, || {
                let counts = count.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
                instructions::check(root, &counts?)
            });
        });
    }
    summary.finish()
}

/// The quick tier, or with `--full` all tests. A failed step does not stop the others.
pub(crate) fn test(root: &Path, arguments: &[String]) -> Result<()> {
    let options = Options::parse(arguments)?;
    let mut summary = Summary::default();
    if options.full {
        install(root, true, &mut summary);
        all_tests(root, options, &mut summary);
    } else {
        if let Some(build) = build_tests(root, &mut summary) {
            own_programs(root, &build, &mut summary);
        }
        summary.skip("tests that need other programs", "`cargo xtask ci` installs those and runs them");
    }
    summary.finish()
}

/// Installs all that `test --full` needs.
pub(crate) fn setup(root: &Path) -> Result<()> {
    let mut summary = Summary::default();
    install(root, true, &mut summary);
    summary.step("tools of the adapters", || {
        tools::eslint(root).and(tools::typescript(root)).and(tools::adapter_python(root))
    });
    summary.step("cargo-deny", || tools::cargo_deny(root));
    summary.finish()
}

fn build_tests(root: &Path, summary: &mut Summary) -> Option<Build> {
    summary.step("no test features in the server", || check_server_features(root));
    summary.step("build", || {
        let (cargo, _wrapper) = crate::wrapper::wrapping_cargo(root)?;
        // One invocation, so that cargo settles on one set of features and compiles every crate once.
        Build::run_with(cargo, &["--workspace", "--bins", "--tests"])
    })
}

/// Runs what needs no program but those of the build. Returns the tests that are left because they need others.
fn own_programs<'a>(root: &Path, build: &'a Build, summary: &mut Summary) -> Vec<Selection<'a>> {
    let mut left = Vec::new();
    summary.step("unit and integration tests", || runner::run_plain(build.tests(), &mut left));
    summary.step("documentation tests", || cargo(root, &["test", "--workspace", "--locked", "--doc"]));
    summary.step("quick scenarios", || scenarios(root, build, build, QUICK_SCENARIOS));
    left
}

/// The quick tier, the simulated runs, and what needs the programs that [`install`] has provided.
fn all_tests(root: &Path, options: Options, summary: &mut Summary) {
    let build = build_tests(root, summary);
    std::thread::scope(|scope| {
        // Simulated runs do not depend on real time, so they get the time in which tests wait for their servers.
        let simulated =
            build.as_ref().map(|build| scope.spawn(move || simulations(root, build, options.full)));
        if let Some(build) = &build {
            tests_in_real_time(root, build, options.full, summary);
        }
        if options.full {
            checks_with_own_builds(root, options, summary);
        }
        if let Some(simulated) = simulated {
            summary.append(simulated.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        }
    });
}

fn simulations(root: &Path, build: &Build, full: bool) -> Summary {
    let mut summary = Summary::default();
    for (what, options, seeds) in SIMULATIONS {
        let seeds = seeds[usize::from(full)].to_string();
        summary.step(&format!("{seeds} {what}"), || {
            let mut simulate = at_lowest_priority(root, build.program("simulate")?);
            run_command(simulate.args(["--seeds", &seeds]).args(*options).stdout(Stdio::inherit()))
        });
    }
    summary
}

fn tests_in_real_time(root: &Path, build: &Build, full: bool, summary: &mut Summary) {
    let left = own_programs(root, build, summary);
    summary.step("tests that need other programs", || runner::run_left(&left, &tools::path_for_tests(root)?));
    if let Some(server) = summary.step("server for the adapters", || build.program("hypercache")) {
        integrations::test_steps(root, server, full, summary);
    }
    if full {
        let placement =
            ["test", "--workspace", "--locked", "--lib", "more_random_clusters", "--", "--ignored"];
        summary.step("placement by bytes", || cargo(root, &placement));
        // Criterion does not measure without `cargo bench`.
        let benches = ["test", "--workspace", "--locked", "--no-fail-fast", "--examples", "--bench", "*"];
        summary.step("each bench once", || cargo(root, &benches));
        all_scenarios(root, build, summary);
    } else {
        summary.step("scenarios with other programs", || scenarios(root, build, build, CI_SCENARIOS));
    }
}

fn checks_with_own_builds(root: &Path, options: Options, summary: &mut Summary) {
    summary.step("fuzz targets compile", || check_fuzz_targets(root));
    summary.step("cargo-deny", || deny(root));
    summary.step("AddressSanitizer", || crate::sanitizer::sanitize(root));
    if options.without_miri {
        summary.skip("Miri", "left out, as asked");
    } else if tools::has_miri(root) {
        summary.step("Miri", || run_miri(root));
    } else {
        summary.skip(
            "Miri",
            &format!("{} is not installed; `cargo xtask miri` fetches it", tools::MIRI_TOOLCHAIN),
        );
    }
}

/// Installs what `ci` or `--full` needs. Whatever `ci` needs is an error if it is missing. The tests of the
/// other frameworks are reported as skipped.
fn install(root: &Path, full: bool, summary: &mut Summary) {
    if full {
        summary.step("system packages and clients", || tools::install_clients(root));
        summary.step("frameworks and other servers", || frameworks::install(root));
        summary.step("the previous release", || released::install(root));
    } else {
        summary.step("Redis, Valkey and Schemathesis", || frameworks::install_references(root));
    }
    summary.step("SDKs and browser", || web_clients::install(root));
    let missing = summary.step("list of missing tools", || tools::missing(root));
    note_missing_tools(&missing.unwrap_or_default(), full, summary);
}

fn note_missing_tools(missing: &[(String, String)], full: bool, summary: &mut Summary) {
    for (name, reason) in missing {
        if frameworks::REFERENCES.iter().chain(&web_clients::NAMES).any(|required| required == name) {
            summary.step::<()>(&format!("{name} is installed"), || Err(reason.clone()));
        } else if full {
            summary.skip(&format!("what needs {name}"), reason);
        }
    }
}

/// Tests the server as it is packaged: optimised, and without debug assertions or test features.
fn all_scenarios(root: &Path, build: &Build, summary: &mut Summary) {
    let optimised = || Build::run(root, &["--profile=dist", "--bin", "hypercache"]);
    let Some(server) = summary.step("optimised server", optimised) else { return };
    summary.step("packages", || {
        dist::dist(root, &["--check", "--binary", server.program("hypercache")?].map(str::to_owned))
    });
    summary.step("Schemathesis at length", || {
        run(root, build.program("acceptance")?, &["openapi", "--binary", server.program("hypercache")?])
    });
    summary.step("scenarios", || {
        let help = output_of(root, build.program("acceptance")?, &["--help"]);
        scenarios(root, build, &server, &scenarios_in(&help.ok_or("acceptance --help fails")?)?)
    });
}

/// The scenarios of `--full`, from the list in the help of `acceptance`, so that a new one is not forgotten.
fn scenarios_in(help: &str) -> Result<Vec<&str>> {
    let rows = help.lines().skip_while(|line| *line != "runs:").skip(1);
    let names = rows.map_while(|row| row.split_whitespace().next());
    let names: Vec<&str> = names.filter(|name| !NOT_IN_TESTS.contains(name)).collect();
    match QUICK_SCENARIOS.iter().chain(CI_SCENARIOS).find(|core| !names.contains(core)) {
        Some(core) => Err(format!("acceptance --help does not list {core}")),
        None => Ok(names),
    }
}

fn scenarios(root: &Path, driver: &Build, server: &Build, names: &[&str]) -> Result<()> {
    let options = ["--short", "--binary", server.program("hypercache")?];
    run(root, driver.program("acceptance")?, &[names, &options].concat())
}

/// `cargo build --workspace` unifies the non-test features of all packages.
fn check_server_features(root: &Path) -> Result<()> {
    let tree =
        ["tree", "--workspace", "--locked", "--edges", "normal", "--prefix", "none", "--format", "{p} {f}"];
    let tree = cargo_output(root, &tree)?;
    match tree.lines().find(|line| line.split([' ', ',']).any(|word| TEST_FEATURES.contains(&word))) {
        Some(line) => Err(format!("`cargo build --workspace` would build {line}")),
        None => Ok(()),
    }
}

/// The fuzz targets are a workspace of their own. Nothing is linked, so libFuzzer need not be built.
fn check_fuzz_targets(root: &Path) -> Result<()> {
    let without_fuzzer = "env.CUSTOM_LIBFUZZER_PATH='/none/libfuzzer.a'";
    let fuzz = ["check", "--locked", "--manifest-path", "fuzz/Cargo.toml", "--target-dir", "target"];
    cargo(root, &[&fuzz[..], &["--config", without_fuzzer]].concat())
}

/// Unit tests under Miri, which sees undefined behaviour that a passing test does not.
pub(crate) fn miri(root: &Path) -> Result<()> {
    tools::install_miri(root)?;
    run_miri(root)
}

fn run_miri(root: &Path) -> Result<()> {
    for (package, tests) in MIRI_RUNS {
        let miri = ["run", tools::MIRI_TOOLCHAIN, "cargo", "miri", "test", "--locked", "-p", package, "--"];
        run(root, "rustup", &[&miri[..], tests].concat())?;
    }
    Ok(())
}

/// Licences, banned crates and sources; known vulnerabilities where their database is available.
pub(crate) fn deny(root: &Path) -> Result<()> {
    let program = tools::cargo_deny(root)?.display().to_string();
    run(root, &program, &["--log-level", "error", "check", "licenses", "bans", "sources"])?;
    if output_of(root, &program, &["fetch", "db"]).is_none() {
        println!("deny: advisories not checked, their database cannot be fetched from here");
        return Ok(());
    }
    run(root, &program, &["check", "advisories"])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_another_compiler_relaxes_the_checks_and_pinned_refuses_it() {
        let choose = |in_use, pinned| {
            let toolchain = |line| Toolchain::parse(line).expect(line);
            let options = Options { pinned, ..Options::default() };
            let checks = CompilerChecks::choose(
                options,
                &toolchain(in_use),
                &toolchain("rustc 1 x86"),
                &mut Summary::default(),
            );
            checks.ok().map(|checks| (checks.denies_warnings, checks.counts_instructions))
        };
        assert_eq!(choose("rustc 1 x86", false), Some((true, true)));
        assert_eq!(choose("rustc 1 x86", true), Some((true, true)));
        assert_eq!(choose("rustc 1 arm", false), Some((true, false)));
        assert_eq!(choose("rustc 2 x86", false), Some((false, false)));
        assert_eq!(choose("rustc 2 x86", true), None);
    }

    #[test]
    fn a_missing_tool_is_an_error_if_ci_needs_it() {
        let names = ["Redis", "Celery", "Schemathesis", "Chromium"];
        let missing = names.map(|name| (name.to_owned(), "no such package".to_owned()));
        for full in [false, true] {
            let mut summary = Summary::default();
            note_missing_tools(&missing, full, &mut summary);
            let failed = ["Redis is installed", "Schemathesis is installed", "Chromium is installed"];
            assert_eq!(summary.failed(), failed);
        }
    }

    #[test]
    fn the_full_tier_has_every_listed_scenario_that_is_not_excepted() {
        let names = [QUICK_SCENARIOS, CI_SCENARIOS, &["latency", "new"]].concat();
        let rows: Vec<String> = names.iter().map(|name| format!("  {name}  what it shows")).collect();
        let help = format!("usage: acceptance\n\nruns:\n{}\n", rows.join("\n"));
        assert_eq!(scenarios_in(&help), Ok([QUICK_SCENARIOS, CI_SCENARIOS, &["new"]].concat()));
        assert!(scenarios_in("usage: acceptance").is_err());
    }
}
