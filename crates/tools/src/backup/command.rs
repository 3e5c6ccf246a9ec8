//! The command lines of `hypercache backup` and `hypercache restore`.

use super::fetch;
use super::location::Location;
use super::pick::Wanted;
use super::restore::{Checked, Options};
use crate::import::Outcome;
use crate::import::command::{
    Failure, connections_of, existing_of, flag, loading_arguments, node_arguments, node_of, report,
};
use crate::import::{Existing, stop_flag};
use anyhow::{Context, Result};
use clap::{Arg, ArgMatches, Command, value_parser};
use config::Secret;
use config::s3::{Access, CREDENTIALS, Credentials, Keys};
use site::schedule::Origin;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

const BACKUP_HELP: &str = "\
The file holds the whole cluster as of one point in time, while clients keep writing. It is replaced only by a complete backup.
The user needs PING, REPLCONF, SYNC and ACL LIST.

Examples:
  hypercache backup cache.rdb --from 10.0.0.9:6379
  hypercache backup - | gzip > cache.rdb.gz";

const RESTORE_HELP: &str = "\
The whole file is checked before anything changes. The cluster may have any size, and must have no keys unless --flush or --replace
is given. If you log in with a password, your user and the default user stay as they are.

From the location of scheduled backups it takes the target's newest. It stops and lists the choices if that one follows a loss of data,
or if all belong to other clusters.

Examples:
  hypercache restore s3://backups/cache --cluster any --to 10.0.0.9:6379
  hypercache restore cache.rdb --to 10.0.0.9:6379
  hypercache restore cache.rdb --check";

/// The subcommand `backup`.
pub fn backup_command() -> Command {
    Command::new("backup")
        .about("Save the keys, functions and users of a running cluster to a file")
        .after_help(BACKUP_HELP)
        .arg(file("The file to write, s3://BUCKET/KEY, or - for standard output"))
        .args(s3_arguments())
        .arg(
            Arg::new("s3-kms-key-id")
                .long("s3-kms-key-id")
                .value_name("ID")
                .help("Encrypt the object with this key of KMS"),
        )
        .arg(flag("s3-no-checksums", "Send parts without checksums, for a server that refuses them"))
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
        .arg(Arg::new("cluster").long("cluster").value_name("ID").value_parser(origin_of).help(
            "Take the scheduled backups of this cluster, or with 'any' of all, instead of the target's",
        ))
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
    let stop = stop_flag().map_err(|error| Failure::Broken(format!("{error:#}")))?;
    let access = Access {
        kms_key_id: setting(matches, "kms-key-id", None).unwrap_or_default(),
        has_checksums: !matches.get_flag("s3-no-checksums")
            && directive("checksums").is_none_or(|it| is_yes(&it)),
        ..access_of(matches).map_err(Failure::usage)?
    };
    let location = location_of(matches, &access, Arc::clone(&stop))?;
    let (has_users, is_for_valkey) = (!matches.get_flag("no-users"), matches.get_flag("for-valkey"));
    report(fetch::run(&location, &fetch::Request { source: &source, has_users, is_for_valkey, stop: &stop }))
}

/// Restores a backup. Returns the report, and whether everything was restored.
pub fn restore(matches: &ArgMatches) -> Result<(String, bool), Failure> {
    let options = Options {
        target: node_of(matches, "to").map_err(Failure::usage)?,
        connections: connections_of(matches),
        existing: if matches.get_flag("missing") { Existing::Keep } else { existing_of(matches) },
        has_users: !matches.get_flag("no-users"),
    };
    let location = location_of(matches, &access_of(matches).map_err(Failure::usage)?, Arc::default())?;
    let wanted = match matches.get_one::<Origin>("cluster") {
        Some(origin) => Wanted::Given(*origin),
        None if matches.get_flag("check") => Wanted::Sole,
        None => Wanted::Target(&options.target),
    };
    report(Checked::open(&location, wanted).and_then(|checked| match matches.get_flag("check") {
        true => {
            Ok(Outcome { text: format!("the backup is sound; {}\n", checked.contents), is_complete: true })
        }
        false => checked.restore(&options),
    }))
}

fn file(help: &'static str) -> Arg {
    Arg::new("file").value_name("FILE").required(true).value_parser(value_parser!(PathBuf)).help(help)
}

fn origin_of(text: &str) -> Result<Origin, &'static str> {
    match text {
        "any" => Ok(Origin::Any),
        id => u64::from_str_radix(id, 16)
            .map(Origin::Named)
            .map_err(|_| "expects `any`, or a cluster's 16 hexadecimal digits"),
    }
}

fn s3_arguments() -> [Arg; 4] {
    let option = |name, value, help: &'static str| Arg::new(name).long(name).value_name(value).help(help);
    [
        option("s3-endpoint", "URL", "The S3 server, if not AWS [env: AWS_ENDPOINT_URL]"),
        option("s3-region", "NAME", "The region of the bucket [env: AWS_REGION] [default: us-east-1]"),
        option("s3-credentials", "SOURCE", "A role, or 'keys' from AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN [default: keys]")
            .value_parser(CREDENTIALS.to_vec()),
        flag("s3-virtual-hosted", "Name the bucket in the host instead of the path"),
    ]
}

fn location_of(matches: &ArgMatches, access: &Access, stop: Arc<AtomicBool>) -> Result<Location, Failure> {
    Location::of(matches.get_one::<PathBuf>("file").expect("clap requires it"), access, stop)
        .map_err(Failure::usage)
}

/// How the bucket is read. Only `backup` has the flags for writing.
fn access_of(matches: &ArgMatches) -> Result<Access> {
    let secret = |value: Option<String>| Secret::new(value.unwrap_or_default());
    let [access, secret_key, session_token] = match variable("AWS_ACCESS_KEY_ID") {
        Some(id) => [Some(id), variable("AWS_SECRET_ACCESS_KEY"), variable("AWS_SESSION_TOKEN")],
        None => ["access-key", "secret-key", "session-token"].map(directive),
    };
    let keys =
        Keys { access: secret(access), secret: secret(secret_key), session_token: secret(session_token) };
    let source = setting(matches, "credentials", None).unwrap_or_else(|| "keys".to_owned());
    Ok(Access {
        endpoint: setting(matches, "endpoint", Some("AWS_ENDPOINT_URL")).unwrap_or_default(),
        region: setting(matches, "region", Some("AWS_REGION")).unwrap_or_else(|| "us-east-1".to_owned()),
        credentials: Credentials::named(&source, keys)
            .with_context(|| format!("the credentials for S3 are one of {CREDENTIALS:?}, not {source:?}"))?,
        is_virtual_hosted: matches.get_flag("s3-virtual-hosted")
            || directive("virtual-hosted").is_some_and(|it| is_yes(&it)),
        kms_key_id: String::new(),
        has_checksums: false,
    })
}

/// The flag `--s3-NAME`, or else AWS's variable, or else the directive.
fn setting(matches: &ArgMatches, name: &str, of_aws: Option<&str>) -> Option<String> {
    let flag = matches.get_one::<String>(&format!("s3-{name}")).cloned();
    flag.or_else(|| variable(of_aws?)).or_else(|| directive(name))
}

/// The directive `backup-s3-NAME` from the environment, so that a command in a node's container reaches the node's bucket.
fn directive(name: &str) -> Option<String> {
    variable(&format!("HYPERCACHE_BACKUP_S3_{}", name.to_ascii_uppercase().replace('-', "_")))
}

fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|it| !it.is_empty())
}

fn is_yes(value: &str) -> bool {
    value.eq_ignore_ascii_case("yes")
}
