//! Builds and runs scenarios, benches and campaigns.

use crate::artifacts::Build;
use crate::command::{cargo, run};
use crate::{Result, frameworks, fuzz, released, tools, web_clients};
use std::path::Path;

/// Debian's packages for `bench peers`, and a file of each.
const TASKSET: (&str, &str) = ("util-linux", "/usr/bin/taskset");
const MEMCACHED: (&str, &str) = ("memcached", "/usr/bin/memcached");

/// What comparisons with Redis alone need: servers are bound to processors there as well.
const REDIS_PACKAGES: &[(&str, &str)] = &[("redis-server", "/usr/bin/redis-server"), TASKSET];

/// Benches by their short names, with the scenario that measures each.
const BENCHES: &[(&str, &str)] = &[
    ("latency", "latency"),
    ("http", "http"),
    ("lua", "lua"),
    ("standby", "standby-speed"),
    ("follower", "follower-cost"),
    ("vectors", "vector-speed"),
    ("search", "search-speed"),
    ("compression", "compression-speed"),
    ("capacity", "compression"),
    ("memory", "idle-memory"),
];

/// The scenarios that search for bugs, and find more the longer they run.
const CAMPAIGNS: &[&str] = &[
    "kill",
    "restart",
    "isolated",
    "severed",
    "full-disk",
    "power-loss",
    "followers",
    "second-site",
    "slow",
    "memory-mixed",
    "nemesis",
    "exactly-once",
    "migration",
    "false-failovers",
    "cross-node",
    "malformed",
    "differential",
    "redis-tests",
];

/// `persistence` campaigns on a simulated disk, `PERSISTENCE_IMAGES` cases long, each with its test.
const DISK_CAMPAIGNS: &[(&str, &str)] =
    &[("crash-images", "campaign_of_crash_images"), ("bit-flips", "campaign_of_bit_flips")];

/// Runs acceptance scenarios; `all` when none is named.
pub(crate) fn accept(root: &Path, arguments: &[String]) -> Result<()> {
    let mut arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
    if arguments.first().is_none_or(|first| first.starts_with('-')) {
        arguments.insert(0, "all");
    }
    if !arguments.contains(&"--help") {
        prepare_scenarios(root, &arguments)?;
    }
    let build = Build::run(root, &["--release", "--package", "acceptance"])?;
    run(root, build.program("acceptance")?, &arguments)
}

fn prepare_scenarios(root: &Path, arguments: &[&str]) -> Result<()> {
    tools::install_clients(root)?;
    frameworks::install(root)?;
    web_clients::install(root)?;
    if arguments.iter().any(|name| ["all", "upgrade", "rollback", "nemesis"].contains(name)) {
        released::install(root)?;
    }
    if arguments.iter().any(|name| ["all", "search-speed", "vector-speed"].contains(name)) {
        released::install_optimised(root)?;
    }
    if !arguments.contains(&"--binary") {
        cargo(root, &["build", "--profile=dist", "--locked", "--bin", "hypercache"])?;
    }
    Ok(())
}

/// Optimised, and with debug assertions.
fn simulate(root: &Path, arguments: &[String]) -> Result<()> {
    let build = Build::run(root, &["--profile=campaign", "--package", "sim", "--features", "simulator"])?;
    run(root, build.program("simulate")?, &arguments.iter().map(String::as_str).collect::<Vec<_>>())
}

/// Runs one of the benches.
pub(crate) fn bench(root: &Path, arguments: &[String]) -> Result<()> {
    let (name, rest) = arguments.split_first().ok_or(
        "which bench: latency, http, lua, memory, standby, follower, capacity, compression, vectors, search, peers, hitratio, durability, expiry, queues, \
         transactions or backup?",
    )?;
    match name.as_str() {
        "peers" => {
            install_valkey(root)?;
            tools::install_from_conda(root, &tools::REDIS)?;
            if rest.iter().any(|argument| argument.to_lowercase().contains("memcached")) {
                install_packages(root, &[MEMCACHED])?;
            }
            return comparison(root, arguments);
        }
        "transactions" => return bench(root, &with_name("peers", arguments)),
        "hitratio" | "durability" | "expiry" => {
            install_packages(root, REDIS_PACKAGES)?;
            return comparison(root, arguments);
        }
        "queues" => {
            tools::install_clients(root)?;
            frameworks::install_only(root, &["Valkey", "Sidekiq", "RQ", "BullMQ", "Celery"])?;
            return comparison(root, arguments);
        }
        "backup" => return comparison(root, arguments),
        _ => {}
    }
    let (_, scenario) =
        BENCHES.iter().find(|(bench, _)| bench == name).ok_or_else(|| format!("no bench named {name:?}"))?;
    accept(root, &with_name(scenario, rest))
}

/// Compares with other servers; see `crates/bench/src/peers`, `hitratio` and `expiry`.
fn comparison(root: &Path, arguments: &[String]) -> Result<()> {
    let mut arguments = arguments.to_vec();
    if !arguments.iter().any(|argument| argument == "--binary" || argument == "--help") {
        // Published figures are those of the packaged server.
        let server = Build::run(root, &["--profile", "dist", "--package", "hypercache"])?;
        arguments.extend(["--binary".to_owned(), server.program("hypercache")?.to_owned()]);
    }
    let build = Build::run(root, &["--release", "--package", "bench"])?;
    run(root, build.program("compare")?, &arguments.iter().map(String::as_str).collect::<Vec<_>>())
}

fn install_packages(root: &Path, packages: &[(&str, &str)]) -> Result<()> {
    let missing: Vec<&str> =
        packages.iter().filter(|(_, file)| !Path::new(file).exists()).map(|(package, _)| *package).collect();
    if missing.is_empty() { Ok(()) } else { tools::install_debian_packages(root, &missing) }
}

fn install_valkey(root: &Path) -> Result<()> {
    install_packages(root, &[TASKSET])?;
    tools::install_from_conda(root, &tools::VALKEY)
}

/// Runs the long form of one of the campaigns.
pub(crate) fn campaign(root: &Path, arguments: &[String]) -> Result<()> {
    let (name, rest) =
        arguments.split_first().ok_or_else(|| format!("which campaign: {}?", CAMPAIGNS.join(", ")))?;
    if let Some((_, test)) = DISK_CAMPAIGNS.iter().find(|(campaign, _)| campaign == name) {
        let release = ["test", "--release", "--locked", "-p", "hypercache-persistence"];
        return cargo(root, &[&release[..], &[test, "--", "--ignored", "--nocapture"]].concat());
    }
    if name == "sim" {
        return simulate(root, rest);
    }
    if name == "fuzz" {
        return fuzz::campaign(root, rest);
    }
    if !CAMPAIGNS.contains(&name.as_str()) {
        return Err(format!("no campaign named {name:?}"));
    }
    accept(root, &with_name(name, rest))
}

fn with_name(name: &str, rest: &[String]) -> Vec<String> {
    std::iter::once(name.to_owned()).chain(rest.iter().cloned()).collect()
}
