//! The command line of `hypercache import`, and the options that `backup` and `restore` share with it.

use super::address::Address;
use super::stream::Trust;
use super::{Existing, Options, Outcome, Source};
use anyhow::{Result, anyhow, bail};
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use std::fmt::Display;
use std::path::PathBuf;

/// Maximum number of connections to the target.
const CONNECTIONS_MAX: u64 = 64;

const EXAMPLES: &str = "\
Connects to the source as a replica, so the source needs no changes; its user needs PSYNC, REPLCONF, PING, INFO and EXISTS. After
the snapshot it replicates new writes and reports when it has caught up. On Ctrl-C it applies all writes made until then and exits.
Any node of a Redis Cluster stands for the whole cluster; the user then also needs CLUSTER SLOTS and CLUSTER NODES.
If the import fails, run it again with --flush.

Exit codes: 0 if everything was imported, 1 if something was left out or the import failed, 2 for a usage error.

Examples:
  hypercache import redis://10.0.0.5:6379                       a snapshot, then live writes
  hypercache import redis://ann:secret@10.0.0.5 --to 10.0.0.9:6379
  hypercache import dump.rdb                                    a file that SAVE or BGSAVE has written
  hypercache import rediss://cache.example.com --scan           from a service that allows no replicas, over TLS
  hypercache import redis://127.0.0.1:6379 --scan --flush --to 10.0.0.5:6379
                                                                migrate back to Redis; --flush deletes its old data";

/// The subcommand.
pub fn command() -> Command {
    let source = Arg::new("source").value_name("SOURCE").required(true).help(
        "An RDB file, an .aof file or its .manifest, or redis://[USER:PASSWORD@]HOST[:PORT], rediss:// \
         over TLS [default password: REDISCLI_AUTH]",
    );
    Command::new("import")
        .about("Import the data of a running Redis or Valkey, or of an RDB file")
        .after_help(EXAMPLES)
        .arg(source)
        .args(node_arguments("to"))
        .args(loading_arguments())
        .arg(flag("cluster", "With --replace: import the whole Redis Cluster, not only the node named"))
        .arg(flag("no-users", "Do not check that HyperCache has the source's ACL users"))
        .arg(flag("once", "Exit after the snapshot"))
        .arg(flag("scan", "Copy with SCAN instead of replication; concurrent writes may be missed"))
}

pub(crate) fn flag(name: &'static str, help: &'static str) -> Arg {
    Arg::new(name).long(name).action(ArgAction::SetTrue).help(help)
}

/// How to reach a node, whose address is the option `name`.
pub(crate) fn node_arguments(name: &'static str) -> [Arg; 5] {
    let address = Arg::new(name)
        .long(name)
        .value_name("HOST:PORT")
        .default_value("127.0.0.1:6379")
        .help("Any HyperCache node; prefix rediss:// for TLS");
    let password = Arg::new("requirepass")
        .long("requirepass")
        .value_name("PASSWORD")
        .help("Password of that node, or USER:PASSWORD [default: HYPERCACHE_REQUIREPASS or HYPERCACHE_REQUIREPASS_FILE]");
    let file = |name: &'static str, help: &'static str| {
        Arg::new(name).long(name).value_name("FILE").value_parser(value_parser!(PathBuf)).help(help)
    };
    [
        address,
        password,
        file("cacert", "CA certificates to trust [default: those of the system]"),
        file("cert", "Client certificate for TLS").requires("key"),
        file("key", "Private key of --cert").requires("cert"),
    ]
}

/// How keys are loaded.
pub(crate) fn loading_arguments() -> [Arg; 3] {
    let connections = Arg::new("connections")
        .long("connections")
        .value_name("N")
        .default_value("4")
        .value_parser(value_parser!(u64).range(1..=CONNECTIONS_MAX))
        .help("Connections that load the snapshot");
    [
        connections,
        flag("flush", "Delete all data in the target first").conflicts_with("replace"),
        flag("replace", "Overwrite keys of the same name, and keep the target's others"),
    ]
}

/// Why an import, backup or restore failed.
pub enum Failure {
    /// The command line is wrong.
    Usage(String),
    /// It could not start or was aborted.
    Broken(String),
}

impl Failure {
    pub(crate) fn usage(error: impl Display) -> Failure {
        Failure::Usage(format!("{error:#}"))
    }
}

/// Runs the import. Returns the report, and whether everything was imported.
pub fn run(matches: &ArgMatches) -> Result<(String, bool), Failure> {
    report(super::run(&options(matches).map_err(Failure::usage)?))
}

pub(crate) fn report(outcome: Result<Outcome>) -> Result<(String, bool), Failure> {
    let Outcome { text, is_complete } = outcome.map_err(|error| Failure::Broken(format!("{error:#}")))?;
    Ok((text, is_complete))
}

fn options(matches: &ArgMatches) -> Result<Options> {
    let source = matches.get_one::<String>("source").cloned().unwrap_or_default();
    let source = match (Address::of_url(&source).transpose()?, matches.get_flag("scan")) {
        (None, false) => Source::File(PathBuf::from(source)),
        (None, true) => bail!("--scan is for a running server: redis://HOST:PORT"),
        (Some(address), scan) => {
            let address =
                address.or_password(std::env::var("REDISCLI_AUTH").ok()).or_trust(&trust_of(matches));
            if scan { Source::Scan(address) } else { Source::Primary(address) }
        }
    };
    if matches.get_flag("cluster") && matches!(source, Source::File(_)) {
        bail!("--cluster is for a running server: redis://HOST:PORT");
    }
    Ok(Options {
        source,
        target: node_of(matches, "to")?,
        existing: existing_of(matches),
        whole_cluster: matches.get_flag("cluster") || !matches.get_flag("replace"),
        checks_users: !matches.get_flag("no-users"),
        once: matches.get_flag("once"),
        connections: connections_of(matches),
    })
}

/// The node that [`node_arguments`] describe.
pub(crate) fn node_of(matches: &ArgMatches, name: &str) -> Result<Address> {
    let password = match matches.get_one::<String>("requirepass") {
        Some(password) => Some(password.clone()),
        None => config::password_from_environment().map_err(|mistake| anyhow!("{mistake}"))?,
    };
    let text = matches.get_one::<String>(name).map_or("", String::as_str);
    let address = Address::of_url(text).unwrap_or_else(|| Address::of_authority(text))?;
    Ok(address.or_password(password).or_trust(&trust_of(matches)))
}

fn trust_of(matches: &ArgMatches) -> Trust {
    let file = |name: &str| matches.get_one::<PathBuf>(name).cloned();
    Trust { authorities: file("cacert"), identity: file("cert").zip(file("key")) }
}

pub(crate) fn existing_of(matches: &ArgMatches) -> Existing {
    match (matches.get_flag("flush"), matches.get_flag("replace")) {
        (true, _) => Existing::Flush,
        (_, true) => Existing::Replace,
        _ => Existing::Refuse,
    }
}

pub(crate) fn connections_of(matches: &ArgMatches) -> usize {
    matches.get_one::<u64>("connections").and_then(|count| usize::try_from(*count).ok()).unwrap_or(1)
}
