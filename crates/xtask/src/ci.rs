//! The jobs that continuous integration is made of, in two tiers: a quick one for every change, and `--full`.

use crate::artifacts::{Build, Executable};
use crate::command::{cargo, cargo_output, output_of, run};
use crate::summary::Summary;
use crate::toolchain::Toolchain;
use crate::{Result, dist, frameworks, instructions, integrations, released, runner, tidy, tools};
use std::path::Path;

/// The scenarios of the quick tier. They need no root, and no program but Redis, Valkey and Schemathesis.
const CORE_SCENARIOS: &[&str] = &[
    "form",
    "cross-node",
    "kill",
    "restart",
    "transactions",
    "stampede",
    "store-limits",
    "differential",
    "command-table",
    "followers",
    "search",
    "openapi",
];

/// `--full` runs every scenario but these. The first six measure speed ratios, so on a busy machine they
/// would fail spuriously. The others are campaigns.
const NOT_IN_TESTS: &[&str] = &[
    "latency",
    "http",
    "lua",
    "standby-speed",
    "vector-speed",
    "compression-speed",
    "migration",
    "false-failovers",
];

/// Clusters that are simulated, each with faults of its own.
const SIMULATED: &str = "50";
const SIMULATED_IN_FULL: &str = "500";

/// For the quick tier, which builds from scratch: optimising the top crates takes longer than it saves.
const UNOPTIMISED: &[&str] = &[
    "hypercache-process",
    "hypercache-config",
    "hypercache-net",
    "hypercache-control",
    "hypercache-durability",
    "hypercache-http-api",
    "hypercache-tools",
    "hypercache",
    "sim",
    "hypercache-harness",
    "acceptance",
    "bench",
    "instructions",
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

/// Format, house rules and lints, then [`test`] and the instruction counts. Without `--full` a failure skips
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
    // Without these, `test` skips the comparison with them, which must not count as a pass.
    summary.step("Redis is installed", || tools::install_from_conda(root, &tools::REDIS));
    summary.step("Upstash's SDKs are installed", || crate::web_clients::install_sdks(root));
    summary.step("Valkey is installed", || tools::install_from_conda(root, &tools::VALKEY));
    summary.step("Schemathesis is installed", || tools::install_schemathesis(root));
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
        let unoptimised = |name| format!("--config=profile.dev.package.{name}.opt-level=0");
        let profile: Vec<String> = UNOPTIMISED.iter().filter(|_| !options.full).map(unoptimised).collect();
        let profile: Vec<&str> = profile.iter().map(String::as_str).collect();
        std::thread::scope(|scope| {
            // It needs an optimised build, which gets the time in which tests wait for their servers.
            let count = checks.counts_instructions.then(|| scope.spawn(|| instructions::count(root)));
            run_tests(root, options, &profile, &mut summary);
            let Some(count) = count else { return };
            summary.step(INSTRUCTIONS, || {
                let counts = count.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
                instructions::check(root, &counts?)
            });
        });
    }
    summary.finish()
}

/// Unit and integration tests, simulated clusters and scenarios. A failed step does not stop the others.
pub(crate) fn test(root: &Path, arguments: &[String]) -> Result<()> {
    let options = Options::parse(arguments)?;
    let mut summary = Summary::default();
    run_tests(root, options, &[], &mut summary);
    summary.finish()
}

/// Installs all that `test --full` needs.
pub(crate) fn setup(root: &Path) -> Result<()> {
    let mut summary = Summary::default();
    install(root, true, &mut summary);
    summary.step("tools of the adapters", || tools::node_checkers(root).and(tools::adapter_python(root)));
    summary.step("cargo-deny", || tools::cargo_deny(root));
    summary.finish()
}

fn run_tests(root: &Path, options: Options, profile: &[&str], summary: &mut Summary) {
    install(root, options.full, summary);
    summary.step("no test features in the server", || check_server_features(root));
    // One invocation, so that cargo settles on one set of features and compiles every crate once.
    let targets = [&["--workspace", "--bins", "--tests"], profile].concat();
    if let Some(build) = summary.step("build", || Build::run(root, &targets)) {
        test_executables(root, &build, summary);
        let documentation = [&["test", "--workspace", "--locked", "--doc"], profile].concat();
        summary.step("documentation tests", || cargo(root, &documentation));
        let seeds = if options.full { SIMULATED_IN_FULL } else { SIMULATED };
        let simulate = || run(root, build.program("simulate")?, &["--seeds", seeds]);
        summary.step(&format!("{seeds} simulated clusters"), simulate);
        let fail = || run(root, build.program("simulate")?, &["--seeds", seeds, "--only", "failover"]);
        summary.step(&format!("{seeds} clusters whose clients never retry"), fail);
        let lose_power = || run(root, build.program("simulate")?, &["--seeds", SIMULATED, "--only", "power"]);
        summary.step(&format!("{SIMULATED} clusters that lose power"), lose_power);
        if options.full {
            let fill = || run(root, build.program("simulate")?, &["--seeds", SIMULATED, "--only", "memory"]);
            summary.step(&format!("{SIMULATED} clusters with memory limits"), fill);
        }
        if let Some(server) = summary.step("server for the adapters", || build.program("hypercache")) {
            integrations::test_steps(root, server, options.full, summary);
        }
        if options.full {
            // Criterion does not measure without `cargo bench`.
            let benches = ["test", "--workspace", "--locked", "--no-fail-fast", "--examples", "--bench", "*"];
            summary.step("each bench once", || cargo(root, &benches));
            all_scenarios(root, &build, summary);
        } else {
            summary.step("core scenarios", || scenarios(root, &build, &build, CORE_SCENARIOS));
            summary.step("web clients", || scenarios(root, &build, &build, crate::web_clients::SCENARIOS));
        }
    }
    if !options.full {
        return;
    }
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

/// Installs what a tier needs, and reports as skipped what depends on something that is unavailable.
fn install(root: &Path, full: bool, summary: &mut Summary) {
    if full {
        summary.step("system packages and clients", || tools::install_clients(root));
        summary.step("frameworks and other servers", || frameworks::install(root));
        summary.step("the previous release", || released::install(root));
    } else {
        summary.step("tools", || frameworks::install_references(root));
    }
    summary.step("SDKs and browser", || crate::web_clients::install(root));
    match tools::missing(root) {
        Ok(missing) => {
            let is_needed = |name: &str| {
                full || frameworks::REFERENCES.contains(&name) || crate::web_clients::NAMES.contains(&name)
            };
            for (name, reason) in missing.iter().filter(|(name, _)| is_needed(name)) {
                summary.skip(&format!("what needs {name}"), reason);
            }
        }
        Err(error) => _ = summary.step::<()>("list of missing tools", || Err(error)),
    }
}

fn test_executables(root: &Path, build: &Build, summary: &mut Summary) {
    let has_openssl = tools::has_openssl(root);
    if !has_openssl {
        summary.skip("-p hypercache --test tls", "openssl is not installed, nor Redis, which brings one");
    }
    let tests: Vec<&Executable> = build.tests().filter(|test| has_openssl || test.name != "tls").collect();
    let Some(path) = summary.step("PATH for tests", || tools::path_for_tests(root)) else { return };
    let mut arguments = Vec::new();
    if !std::env::split_paths(&path).any(|dir| dir.join("redis-server").is_file()) {
        summary.skip("-p hypercache --test backup redis_loads", "Redis is not installed");
        arguments.push("--skip=redis_loads");
    }
    summary.step("unit and integration tests", || runner::run_all(&tests, &path, &arguments));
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
    match CORE_SCENARIOS.iter().find(|core| !names.contains(core)) {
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
    fn the_full_tier_has_every_listed_scenario_that_is_not_excepted() {
        let names = [CORE_SCENARIOS, &["latency", "new"]].concat();
        let rows: Vec<String> = names.iter().map(|name| format!("  {name}  what it shows")).collect();
        let help = format!("usage: acceptance\n\nruns:\n{}\n", rows.join("\n"));
        assert_eq!(scenarios_in(&help), Ok([CORE_SCENARIOS, &["new"]].concat()));
        assert!(scenarios_in("usage: acceptance").is_err());
    }
}
