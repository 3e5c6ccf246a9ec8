//! The command lines of `hypercache backup` and `hypercache restore`.

use super::fetch;
use super::restore::{Checked, Options};
use super::{location::Location, s3::Access};
use crate::import::Outcome;
use crate::import::command::{
    Failure, connections_of, existing_of, flag, loading_arguments, node_arguments, node_of, report,
};
use crate::import::{Existing, stop_flag};
use clap::{Arg, ArgMatches, Command, value_parser};
use std::path::PathBuf;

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
        .arg(file("The file to write, s3://BUCKET/KEY, or - for standard output"))
        .args(s3_arguments())
        .arg(flag("for-valkey", "Write a file for Valkey 9, which Redis does not load"))
        .args(node_arguments("from"))
        .arg(flag("no-users", "Leave out users and their password hashes"))
}

/// The subcommand `restore`.
pub fn restore_command() -> Command {
    Command::new("restore")
        .about("Load a backup into a running cluster")
        .after_help(RESTORE_HELP)
        .arg(file("The backup, s3://BUCKET/KEY, - for standard input, or the location of scheduled backups"))
        .args(s3_arguments())
        .args(node_arguments("to"))
        .args(loading_arguments())
        .arg(
            flag("missing", "Add only the keys, stores, functions and users that the target lacks")
                .conflicts_with_all(["flush", "replace"]),
        )
        .arg(flag("no-users", "Leave all users as they are"))
        .arg(flag("check", "Only check the file; needs no cluster"))
}

/// Makes a backup. Returns the report, and whether all of it can be restored.
pub fn backup(matches: &ArgMatches) -> Result<(String, bool), Failure> {
    let source = node_of(matches, "from").map_err(Failure::usage)?;
    let location = location_of(matches)?;
    let (has_users, is_for_valkey) = (!matches.get_flag("no-users"), matches.get_flag("for-valkey"));
    report(stop_flag().and_then(|stop| {
        fetch::run(&location, &fetch::Request { source: &source, has_users, is_for_valkey, stop: &stop })
    }))
}

/// Restores a backup. Returns the report, and whether everything was restored.
pub fn restore(matches: &ArgMatches) -> Result<(String, bool), Failure> {
    let options = Options {
        target: node_of(matches, "to").map_err(Failure::usage)?,
        connections: connections_of(matches),
        existing: if matches.get_flag("missing") { Existing::Keep } else { existing_of(matches) },
        has_users: !matches.get_flag("no-users"),
    };
    report(Checked::open(&location_of(matches)?).and_then(|checked| match matches.get_flag("check") {
        true => {
            Ok(Outcome { text: format!("the backup is sound; {}\n", checked.contents), is_complete: true })
        }
        false => checked.restore(&options),
    }))
}

fn file(help: &'static str) -> Arg {
    Arg::new("file").value_name("FILE").required(true).value_parser(value_parser!(PathBuf)).help(help)
}

fn s3_arguments() -> [Arg; 2] {
    [
Arg::new("s3-endpoint").long("s3-endpoint").value_name("URL").help("The S3 server, if not AWS [env: AWS_ENDPOINT_URL]. Keys come from AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"),
Arg::new("s3-region").long("s3-region").value_name("NAME").help("The region of the bucket [env: AWS_REGION] [default: us-east-1]") ]
}

fn location_of(matches: &ArgMatches) -> Result<Location, Failure> {
    let variable = |name| std::env::var(name).ok();
    let given = |flag, name| matches.get_one::<String>(flag).cloned().or_else(|| variable(name));
    let access = Access {
        endpoint: given("s3-endpoint", "AWS_ENDPOINT_URL").unwrap_or_default(),
        region: given("s3-region", "AWS_REGION").unwrap_or_else(|| "us-east-1".to_owned()),
        access_key: variable("AWS_ACCESS_KEY_ID").unwrap_or_default(),
        secret_key: variable("AWS_SECRET_ACCESS_KEY").unwrap_or_default(),
    };
    Location::of(matches.get_one::<PathBuf>("file").expect("clap requires it"), &access)
        .map_err(Failure::usage)
}
