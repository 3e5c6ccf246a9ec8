//! The command line: defines the subcommands and dispatches them.
//!
//! The flags of `hypercache server` are made from the table of directives, so that a new directive is a flag
//! with help without a line here. Exit codes: 0 for success, 1 for failure, 2 for a mistake of the user's.

mod check;
mod cluster;
mod manual;
mod multi_node_demo;
mod redis_flags;
mod secrets;
mod top;
mod watch;
mod witness;

use anyhow::{Result, anyhow};
use std::ffi::OsString;
use std::fmt::Display;
use std::path::Path;
use std::process::ExitCode;

use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};

pub use self::secrets::hide_secrets;
use crate::{daemon, server};
use config::{Config, DIRECTIVES, Directive, Kind, Mistake};
use process::console::{complain, inform, print};
use process::usage::Allocator;
use tools::{backup, demo, import, load};

/// Exit code for wrong flags, wrong or contradictory values.
const EXIT_USAGE: u8 = 2;
/// Most nodes of a demo: their ports stay in one row, and two cores still carry them.
const DEMO_NODES_MAX: i64 = 9;
/// Fewest: with two nodes no majority is left after the kill that the demo shows.
const DEMO_NODES_MIN: i64 = 3;

const EXAMPLES: &str = "\
Examples:
  hypercache server                                    one node: RESP on 6379, HTTP and dashboard on 8080
  hypercache server --port 6380 --http-port 8081 --gossip-port 7947 --dir node-2 --join 127.0.0.1:7946
                                                       a second node that joins it
  hypercache witness --join 127.0.0.1:7946 --http-port 8082 --gossip-port 7948 --dir witness
                                                       a vote without data, so that one of the two may fail
  hypercache demo                                      three nodes on this machine, and a tour of what they do
  hypercache cluster status                            members and their state
  hypercache cluster doctor                            what will hurt in production, and how to mend it
  hypercache top                                       the most requested keys
  hypercache bench --populate                          throughput and latency over 50 connections
  hypercache import redis://10.0.0.5:6379              copy a running Redis, then follow its writes
  hypercache backup cache.rdb                          the whole cluster in one file, which restore loads
  hypercache check hypercache-data                     check a node's files for damage
  hypercache config show > hypercache.toml             a documented file with every directive

Any Redis client works: redis-cli -p 6379 set greeting hello
So does HTTP:           curl -X POST localhost:8080/api/cache/greeting -d '{\"value\": \"hello\", \"ttl\": 60}'";

const SERVER_EXAMPLES: &str = "\
Every flag is also a line of the --config file and an environment variable (HYPERCACHE_HTTP_PORT for --http-port).
A flag takes precedence over the environment, the environment over the file. Bytes: 1k = 1000, 1kb = 1024, mb, gb.

Examples:
  hypercache server --maxmemory 2gb --requirepass secret
  hypercache server /etc/redis/redis.conf --daemonize no
  hypercache server --config /etc/hypercache.toml --node-id cache-1
  hypercache server --bind 0.0.0.0 --requirepass secret --cluster-secret s3cret --join cache.internal:7946";

/// Runs the command line `arguments`, the program's name first, in a process that allocates with `allocator`;
/// returns the exit code of the process.
pub fn run(arguments: impl IntoIterator<Item = OsString>, allocator: Allocator) -> ExitCode {
    let (arguments, redis_flags) = redis_flags::normalize(multi_node_demo::expand_program_name(arguments));
    let matches = match command().try_get_matches_from(arguments) {
        Ok(matches) => matches,
        // clap knows which of its errors are help and version, to standard output with code 0.
        Err(error) => {
            let printed = error.print();
            return match (error.exit_code(), printed) {
                (0, Ok(())) => ExitCode::SUCCESS,
                _ => ExitCode::from(EXIT_USAGE),
            };
        }
    };
    match matches.subcommand() {
        Some(("server", matches)) => run_server(matches, redis_flags, allocator),
        Some(("witness", matches)) => witness::run(matches, allocator),
        Some(("config", matches)) => run_config(matches),
        Some(("demo", matches)) => {
            let nodes = usize::try_from(number(matches, "nodes")).expect("clap checked the range");
            // Its nodes would inherit the refusal.
            process::allocator::allow_huge_pages();
            demo::run(nodes, matches.get_flag("once"))
        }
        Some((multi_node_demo::NAME, matches)) => multi_node_demo::run(matches, allocator),
        Some(("cluster", matches)) => cluster::run(matches),
        Some(("top", matches)) => top::run(matches),
        Some(("check", matches)) => check::run(matches),
        Some(("import", matches)) => report(import::command::run(matches)),
        Some(("backup", matches)) => report(backup::command::backup(matches)),
        Some(("restore", matches)) => report(backup::command::restore(matches)),
        Some(("bench", matches)) => run_bench(matches),
        Some(("man", matches)) => manual::run_man(matches),
        Some(("completions", matches)) => manual::run_completions(matches),
        _ => unreachable!("clap requires one of the subcommands"),
    }
}

/// The whole command line.
pub fn command() -> Command {
    Command::new("hypercache")
        .version(env!("CARGO_PKG_VERSION"))
        .about("A distributed Redis-compatible cache in one binary: any Redis client, or plain HTTP, on any node.")
        .after_help(EXAMPLES)
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(server_command())
        .subcommand(witness::command())
        .subcommand(demo_command())
        .subcommand(multi_node_demo::command())
        .subcommand(cluster::command())
        .subcommand(top::command())
        .subcommand(check::command())
        .subcommand(import::command::command())
        .subcommand(backup::command::backup_command())
        .subcommand(backup::command::restore_command())
        .subcommand(load::command::command())
        .subcommand(config_command())
        .subcommand(manual::man_command())
        .subcommand(manual::completions_command())
}

fn server_command() -> Command {
    let stop_with_parent = Arg::new("stop-with-parent")
        .long("stop-with-parent")
        .value_name("PROCESS")
        .hide(true)
        .value_parser(value_parser!(i32).range(1..));
    Command::new("server")
        .about("Run a node in the foreground")
        .after_help(SERVER_EXAMPLES)
        .arg(Arg::new("file").value_name("FILE").conflicts_with("config").help("The same as --config FILE"))
        .args(DIRECTIVES.iter().map(flag))
        .arg(stop_with_parent)
}

/// The flag of a directive. All may be repeated: the last counts, or all of them for `join`.
fn flag(directive: &'static Directive) -> Arg {
    let doc = directive.plain_doc();
    let mut traits = String::new();
    if let Kind::Enum(words) = directive.kind {
        traits += &format!(" [values: {}]", words.join(", "));
    }
    if !directive.unit.is_empty() {
        traits += &format!(" [unit: {}]", directive.unit);
    }
    if !directive.default.is_empty() {
        traits += &format!(" [default: {}]", directive.default);
    }
    Arg::new(directive.name)
        .long(directive.name)
        .value_name(if directive.name == "store" { "DEFINITION" } else { directive.kind.placeholder() })
        .help(format!("{}{traits}", first_sentence(&doc)))
        .long_help(format!("{doc}{traits}"))
        .help_heading(directive.section.title())
        .action(ArgAction::Append)
        .allow_negative_numbers(true)
}

/// Without its full stop. An ellipsis ends no sentence.
fn first_sentence(text: &str) -> &str {
    text.match_indices(". ")
        .map(|(at, _)| &text[..at])
        .find(|it| !it.ends_with('.'))
        .unwrap_or(text.trim_end_matches('.'))
}

fn config_command() -> Command {
    let file = Arg::new("file")
        .value_name("FILE")
        .required(true)
        .value_parser(clap::builder::NonEmptyStringValueParser::new())
        .help("A TOML file or a redis.conf");
    Command::new("config")
        .about("Check or convert a configuration file, or list the directives")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(Command::new("check").about("Explain every mistake in a file, with its line").arg(&file))
        .subcommand(Command::new("convert").about("Print a redis.conf and its includes as TOML").arg(file))
        .subcommand(Command::new("show").about("Print a documented TOML file with every default"))
        .subcommand(Command::new("docs").about("Print the reference of all directives as Markdown"))
}

fn demo_command() -> Command {
    let nodes = Arg::new("nodes")
        .long("nodes")
        .value_name("N")
        .default_value("3")
        .value_parser(value_parser!(i64).range(DEMO_NODES_MIN..=DEMO_NODES_MAX))
        .help("How many nodes to start");
    let once = Arg::new("once")
        .long("once")
        .action(ArgAction::SetTrue)
        .help("Stop afterwards; exit code 0 if all steps passed");
    Command::new("demo")
        .about("Start a cluster on this machine, demonstrate it, and keep it running")
        .arg(nodes)
        .arg(once)
}

fn number(matches: &ArgMatches, name: &str) -> i64 {
    *matches.get_one::<i64>(name).expect("clap requires it or has a default")
}

fn run_server(matches: &ArgMatches, mut flags: Vec<(String, String)>, allocator: Allocator) -> ExitCode {
    if let Some(parent) = matches.get_one::<i32>("stop-with-parent")
        && let Err(error) = stop_with_parent(*parent)
    {
        return fail(&error);
    }
    flags.extend(matches.get_one::<String>("file").map(|file| ("config".to_owned(), file.clone())));
    flags.extend(flags_given(matches, DIRECTIVES));
    start(&flags, allocator)
}

/// Names and values of those of `directives` that are given as flags.
fn flags_given<'a>(
    matches: &ArgMatches,
    directives: impl IntoIterator<Item = &'a Directive>,
) -> Vec<(String, String)> {
    let values = |directive: &'a Directive| {
        let values = matches.get_many::<String>(directive.name).into_iter().flatten();
        values.map(|value| (directive.name.to_owned(), value.clone()))
    };
    directives.into_iter().flat_map(values).collect()
}

/// Loads the configuration and runs the server with it.
fn start(flags: &[(String, String)], allocator: Allocator) -> ExitCode {
    start_as(flags, Ok, allocator)
}

/// Loads the configuration, has it finished by `finish`, and runs the server with it.
fn start_as(
    flags: &[(String, String)],
    finish: impl FnOnce(Config) -> Result<Config, Mistake>,
    allocator: Allocator,
) -> ExitCode {
    let loaded = match load_config(flags) {
        Ok(loaded) => loaded,
        Err(mistakes) => return refuse(&mistakes),
    };
    let config = match finish(loaded.config) {
        Ok(config) => config,
        Err(mistake) => return refuse(&[mistake]),
    };
    match daemon::detach(&config) {
        Ok(None) => server::run_logged(config, &loaded.warnings, allocator),
        Ok(Some(code)) => code,
        Err(error) => fail(&error),
    }
}

fn load_config(flags: &[(String, String)]) -> Result<config::Loaded, Vec<Mistake>> {
    config::load(flags, &config::process_environment()?)
}

/// Has the kernel stop this process when its parent, `parent`, ends: the demo leaves nothing behind even if
/// it is killed. Systems without that are left to the demo's own cleaning up.
fn stop_with_parent(parent: i32) -> Result<()> {
    #[cfg(target_os = "linux")]
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))
        .map_err(|error| anyhow!("cannot follow the parent process: {error}"))?;
    // The parent may have ended before the kernel was asked.
    match rustix::process::getppid() {
        Some(now) if now.as_raw_nonzero().get() == parent => Ok(()),
        _ => Err(anyhow!("the parent process {parent} has ended")),
    }
}

/// Error replies make a run worthless, so they fail it; the report is still printed.
fn run_bench(matches: &ArgMatches) -> ExitCode {
    match load::command::run(matches) {
        Ok((report, true)) => print(&report),
        Ok((report, false)) => {
            inform(&report);
            fail(&"the server answered with errors")
        }
        Err(error) => fail(&error),
    }
}

/// Prints the outcome of an import, backup or restore.
fn report(outcome: Result<(String, bool), import::command::Failure>) -> ExitCode {
    match outcome {
        Ok((report, true)) => print(&report),
        Ok((report, false)) => {
            inform(&report);
            ExitCode::FAILURE
        }
        Err(import::command::Failure::Usage(mistake)) => {
            complain(&mistake);
            ExitCode::from(EXIT_USAGE)
        }
        Err(import::command::Failure::Broken(error)) => fail(&error),
    }
}

fn run_config(matches: &ArgMatches) -> ExitCode {
    match matches.subcommand() {
        Some(("show", _)) => print(&config::toml_document()),
        Some(("docs", _)) => print(&config::markdown()),
        Some(("check", matches)) => {
            check_config(matches.get_one::<String>("file").expect("clap requires it"))
        }
        Some(("convert", matches)) => {
            match config::convert(Path::new(matches.get_one::<String>("file").expect("clap requires it"))) {
                Ok((toml, warnings)) => {
                    warn(&warnings);
                    print(&toml)
                }
                Err(mistakes) => refuse(&mistakes),
            }
        }
        _ => unreachable!("clap requires one of the subcommands"),
    }
}

/// Loads `file` as `hypercache server` would, and looks at the files that it names.
fn check_config(file: &str) -> ExitCode {
    let loaded = match load_config(&[("config".to_owned(), file.to_owned())]) {
        Ok(loaded) => loaded,
        Err(mistakes) => return refuse(&mistakes),
    };
    warn(&loaded.warnings);
    match &server::check(&loaded.config)[..] {
        [] => print(&format!("{file}: ok, {} directives\n", loaded.config.directives.count_in_file())),
        mistakes => refuse(mistakes),
    }
}

fn warn(warnings: &[String]) {
    warnings.iter().for_each(|warning| complain(&format!("warning: {warning}")));
}

/// Reports an error; returns the exit code for a failure.
fn fail(error: &impl Display) -> ExitCode {
    complain(error);
    // rustls has only this word for it, which arrives as text within other errors.
    if format!("{error:#}").contains("UnknownIssuer") {
        complain(&"to trust that certificate, give the file of the CA that signed it with --cacert");
    }
    ExitCode::FAILURE
}

/// Prints a subcommand's output, or reports its error.
fn conclude(outcome: Result<impl AsRef<str>>) -> ExitCode {
    outcome.map_or_else(|error| fail(&error), |text| print(text.as_ref()))
}

fn refuse(mistakes: &[impl Display]) -> ExitCode {
    for mistake in mistakes {
        complain(mistake);
    }
    let plural = if mistakes.len() == 1 { "mistake" } else { "mistakes" };
    complain(&format!("{} {plural} in the configuration", mistakes.len()));
    ExitCode::from(EXIT_USAGE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_command_line_is_consistent() {
        command().debug_assert();
    }

    #[test]
    fn the_help_of_a_flag_has_its_values_and_its_unit() {
        let short = server_command().render_help().to_string();
        for text in ["... of ACL SETUSER", "[values: text, json]", "slow log [unit: microseconds]"] {
            assert!(short.contains(text), "{text}");
        }
        assert!(server_command().render_long_help().to_string().contains("-1 opens none"));
    }

    #[test]
    fn no_help_has_markdown() {
        let mut commands = vec![command()];
        while let Some(mut command) = commands.pop() {
            commands.extend(command.get_subcommands().cloned());
            for line in command.render_long_help().to_string().lines() {
                let has_markdown = ["`", "](", "**"].iter().any(|mark| line.contains(mark));
                assert!(!has_markdown, "{}: {line}", command.get_name());
            }
        }
        assert!(server_command().render_long_help().to_string().contains("Commands with other names, each"));
    }

    #[test]
    fn every_directive_is_a_flag_in_both_forms() {
        for directive in DIRECTIVES {
            for arguments in
                [vec![format!("--{}", directive.name), "-1".into()], vec![format!("--{}=-1", directive.name)]]
            {
                let line = ["hypercache".to_string(), "server".to_string()].into_iter().chain(arguments);
                let matches = command().try_get_matches_from(line).expect("it is a flag");
                let (_, server) = matches.subcommand().expect("server was given");
                assert_eq!(server.get_one::<String>(directive.name).map(String::as_str), Some("-1"));
            }
        }
    }
}
