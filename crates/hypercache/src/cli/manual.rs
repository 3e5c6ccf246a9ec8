//! `hypercache man` and `hypercache completions`, both generated from the definition of the command line.

use anyhow::anyhow;
use clap::{Arg, ArgMatches, Command, value_parser};
use clap_complete::Shell;
use process::console::print;
use std::path::PathBuf;
use std::process::ExitCode;

pub(super) fn man_command() -> Command {
    let dir = Arg::new("dir").value_name("DIR").required(true).value_parser(value_parser!(PathBuf));
    Command::new("man")
        .about("Write the man pages, one for each subcommand")
        .after_help("Example:\n  hypercache man ~/.local/share/man/man1")
        .arg(dir.help("The directory to write them to; it is created if missing"))
}

pub(super) fn completions_command() -> Command {
    let shell = Arg::new("shell").value_name("SHELL").required(true).value_parser(value_parser!(Shell));
    Command::new("completions")
        .about("Print the completion script for a shell")
        .after_help("Example:\n  source <(hypercache completions bash)")
        .arg(shell.help("The shell"))
}

pub(super) fn run_man(matches: &ArgMatches) -> ExitCode {
    let dir = matches.get_one::<PathBuf>("dir").expect("clap requires it");
    let written = std::fs::create_dir_all(dir).and_then(|()| clap_mangen::generate_to(super::command(), dir));
    super::conclude(
        written.map(|()| "").map_err(|error| anyhow!("cannot write to {}: {error}", dir.display())),
    )
}

pub(super) fn run_completions(matches: &ArgMatches) -> ExitCode {
    let shell = *matches.get_one::<Shell>("shell").expect("clap requires it");
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut super::command(), "hypercache", &mut script);
    print(&String::from_utf8_lossy(&script))
}
