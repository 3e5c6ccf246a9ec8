//! `cargo xtask`: everything this project automates, one subcommand per job.
//!
//! It uses none of our crates, so that it builds quickly, and when they do not. What it runs is printed before it
//! runs; a step that fails gives the whole command a non-zero exit code. `ci` is continuous integration, so
//! what passes here passes there.

#![allow(clippy::print_stdout, reason = "printing what runs is part of the job")]

mod accept;
mod artifacts;
mod ci;
mod command;
mod dist;
mod files;
mod frameworks;
mod fuzz;
mod instructions;
mod integrations;
mod redis_tests;
mod registries;
mod release_checks;
mod released;
mod runner;
mod sanitizer;
mod summary;
mod tidy;
mod toolchain;
mod tools;
mod web_clients;
mod wrapper;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// What a step may fail with: a message for the user.
type Result<T> = std::result::Result<T, String>;

const EXIT_USAGE: u8 = 2;

const USAGE: &str = "\
usage: cargo xtask COMMAND

  ci [--full] [--pinned] [--without-miri] [--without-instructions]
                             format, tidy, lint, clippy, test, the tests that need other programs, instructions: what continuous integration runs
                             only the pinned compiler counts instructions and fails on warnings; --pinned refuses any other
  test                       unit and integration tests, 20 simulated clusters and the quick scenarios; needs only Rust and a C compiler
  test --full [--without-miri]
                             also the tests of ci, 500 clusters, the other scenarios, dist --check, each bench once, the fuzz targets' check, deny, sanitize, Miri
  instructions [--record]    instructions per request, by callgrind: at most 3% above the baseline, or a new baseline
  sanitize                   tests of the heap and the store under AddressSanitizer
  miri                       unit tests of crates with unsafe code under Miri, which it installs
  tidy                       house rules that no compiler checks
  lint                       eslint, ruff, tsc and mypy
  integrations [--full] [--binary PATH]
                             the adapters, packed and installed, against a cluster; --full also builds Next.js applications
  deny                       licences, bans, sources, and advisories where their database can be fetched
  setup                      only install what test --full needs
  dist [tarball] [deb] [image] [--binary PATH] [--check]
                             packages in target/packages; --check installs and runs each, which takes root
  check-release [workflow] [macos] [install] [package]
                             lint the workflows; from scratch: type-check for macOS, cargo install --git, cargo package
  accept [NAME...|all] [--short] [--rounds N] [--operations N] [--seed N]
                             acceptance runs against real processes; all of them without a name
  bench latency|http|lua|memory|standby|follower|capacity|compression|vectors|search
                             the acceptance runs that are benches
  bench peers [PART..] [--all] [--short] [--binary PATH] [--print-only] [--help]
                             memory, CPU time and stalls beside Valkey and Redis; writes docs/internals/performance.md
  bench hitratio [--short] [--cluster] [--trace NAME..] [--share SHARE..] [--policy NAME..]
                             hit ratios of recorded traces, beside Redis and simulators
  bench durability [set] [recovery] [snapshot] [--short] [--rounds N]
                             what persistence costs and how fast data come back, beside Redis
  bench transactions [--short] [--rounds N] [--binary PATH]
                             CPU time per request over three nodes, beside one Valkey with a replica
  bench queues [--short] [--rounds N]
                             jobs per second of Sidekiq, RQ, BullMQ and Celery on three nodes, beside Valkey
  bench backup [--short] [--binary PATH]
                             time and memory of a backup and a restore, at one and at ten times the data
  bench expiry [dead-keys|burst|memory].. [--short] [--rounds N] [--seconds S] [--seed N]
                             dead keys held, latency while a million expire, memory above its limit; beside Redis
  campaign kill|restart|pause|isolated|severed|nemesis|migration|false-failovers|cross-node|malformed [--rounds N] [--operations N] [--seed N]
                             long forms of the runs that search for faults
  campaign differential [--commands N] [--seed N] [--family NAME]..
                             five million random commands, every reply compared with redis-server
  campaign sim [--seeds N] [--seed S] [--nodes N] [--with OPTION=VALUE,...] [--bug NAME|all] | --scale N
                             a thousand simulated clusters with faults; or how soon a planted bug is found; or one large cluster
  campaign fuzz [TARGET]... [--runs N]
                             ten million inputs for each decoder, with libFuzzer
  campaign crash-images      100,000 states in which a crash may leave a disk, or PERSISTENCE_IMAGES of them
  campaign bit-flips         100,000 flipped bits in closed logs and as many in others, or PERSISTENCE_IMAGES of each
";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if let Some(failure) = wrapper::wrap_compiler(&arguments).or_else(|| sanitizer::wrap_compiler(&arguments))
    {
        return failure;
    }
    let root = root();
    let Some((job, rest)) = arguments.split_first() else {
        println!("{USAGE}");
        return ExitCode::from(EXIT_USAGE);
    };
    let done = match job.as_str() {
        "ci" => ci::ci(&root, rest),
        "test" => ci::test(&root, rest),
        "lint" => integrations::lint(&root),
        "integrations" => integrations::integrations(&root, rest),
        "instructions" => instructions::instructions(&root, rest),
        "sanitize" => sanitizer::sanitize(&root),
        "miri" => ci::miri(&root),
        "tidy" => tidy::tidy(&root),
        "deny" => ci::deny(&root),
        "setup" => ci::setup(&root),
        "dist" => dist::dist(&root, rest),
        "check-release" => release_checks::check_release(&root, rest),
        "accept" => accept::accept(&root, rest),
        "bench" => accept::bench(&root, rest),
        "campaign" => accept::campaign(&root, rest),
        "help" | "--help" | "-h" => {
            println!("{USAGE}");
            Ok(())
        }
        other => {
            eprintln!("xtask: there is no job named {other:?}\n\n{USAGE}");
            return ExitCode::from(EXIT_USAGE);
        }
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(message) => {
            eprintln!("xtask {job}: {message}");
            ExitCode::FAILURE
        }
    }
}

/// The workspace's root: two levels above this crate.
fn root() -> PathBuf {
    // Checkouts that share a target directory share this program, so what `cargo run` says comes first.
    let crate_dir =
        std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_else(|| env!("CARGO_MANIFEST_DIR").into());
    let crate_dir = Path::new(&crate_dir);
    crate_dir.ancestors().nth(2).unwrap_or(crate_dir).to_path_buf()
}
