//! The command lines of `hypercache backup` and `hypercache restore`.

use super::fetch;
use super::restore::{Checked, Options};
use crate::import::Outcome;
use crate::import::command::{
    Failure, connections_of, existing_of, flag, loading_arguments, node_arguments, node_of, report,
};
use clap::{Arg, ArgMatches, Command, value_parser};
use std::path::{Path, PathBuf};

const BACKUP_HELP: &str = "\
The file holds the whole cluster as of one point in time, while clients keep writing. It is replaced only by a complete backup.
The user needs PING, REPLCONF, SYNC and ACL LIST.

Examples:
  hypercache backup cache.rdb --from 10.0.0.9:6379
  hypercache backup - | gzip > cache.rdb.gz";

const RESTORE_HELP: &str = "\
The whole file is checked before anything changes. The cluster may have any size, and must have no keys unless --flush or --replace
is given. If you log in with a password, your user and the default user stay as they are.

Examples:
  hypercache restore cache.rdb --to 10.0.0.9:6379
  hypercache restore cache.rdb --check";

/// The subcommand `backup`.
pub fn backup_command() -> Command {
    Command::new("backup")
        .about("Save the keys, functions and users of a running cluster to a file")
        .after_help(BACKUP_HELP)
        .arg(file("The file to write, or - for standard output"))
        .args(node_arguments("from"))
        .arg(flag("no-users", "Leave out users and their password hashes"))
}

/// The subcommand `restore`.
pub fn restore_command() -> Command {
    Command::new("restore")
        .about("Load a backup into a running cluster")
        .after_help(RESTORE_HELP)
        .arg(file("The backup, or - for standard input"))
        .args(node_arguments("to"))
        .args(loading_arguments())
        .arg(flag("no-users", "Leave all users as they are"))
        .arg(flag("check", "Only check the file; needs no cluster"))
}

/// Makes a backup. Returns the report, and whether all of it can be restored.
pub fn backup(matches: &ArgMatches) -> Result<(String, bool), Failure> {
    let source = node_of(matches, "from").map_err(Failure::usage)?;
    report(fetch::run(file_of(matches), &source, !matches.get_flag("no-users")))
}

/// Restores a backup. Returns the report, and whether everything was restored.
pub fn restore(matches: &ArgMatches) -> Result<(String, bool), Failure> {
    let options = Options {
        target: node_of(matches, "to").map_err(Failure::usage)?,
        connections: connections_of(matches),
        existing: existing_of(matches),
        has_users: !matches.get_flag("no-users"),
    };
    report(Checked::open(file_of(matches)).and_then(|checked| match matches.get_flag("check") {
        true => {
            let contents = checked.contents;
            let text = format!("the backup is sound; {contents}\n{}", contents.oversized_report());
            Ok(Outcome { text, is_complete: contents.oversized.is_empty() })
        }
        false => checked.restore(&options),
    }))
}

fn file(help: &'static str) -> Arg {
    Arg::new("file").value_name("FILE").required(true).value_parser(value_parser!(PathBuf)).help(help)
}

fn file_of(matches: &ArgMatches) -> &Path {
    matches.get_one::<PathBuf>("file").expect("clap requires it")
}
