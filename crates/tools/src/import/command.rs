//! The command line of `hypercache import`.

use super::address::Address;
use super::stream::Trust;
use super::{Existing, Options, Outcome, Source};
use anyhow::{Result, bail};
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use std::path::PathBuf;

/// Maximum number of connections to the target.
const CONNECTIONS_MAX: u64 = 64;

const EXAMPLES: &str = "\
Connects to the source as a replica, so the source needs no changes; its user needs PSYNC, REPLCONF, PING, INFO and EXISTS. After
the snapshot it replicates new writes and reports when it has caught up. On Ctrl-C it applies all writes made until then and exits.
If the import fails, run it again with --flush.

Exit codes: 0 if everything was imported, 1 if something was rejected or the import failed, 2 for a usage error.

Examples:
  hypercache import redis://10.0.0.5:6379                       a snapshot, then live writes
  hypercache import redis://ann:secret@10.0.0.5 --to 10.0.0.9:6379
  hypercache import dump.rdb                                    a file that SAVE or BGSAVE has written
  hypercache import rediss://cache.example.com --scan           from a service that allows no replicas, over TLS
  hypercache import redis://127.0.0.1:6379 --scan --flush --to 10.0.0.5:6379
                                                                the way back to Redis; --flush deletes its old data";

/// The subcommand.
pub fn command() -> Command {
    let flag = |name: &'static str, help: &'static str| {
        Arg::new(name).long(name).action(ArgAction::SetTrue).help(help)
    };
    let source = Arg::new("source").value_name("SOURCE").required(true).help(
        "An RDB file, or redis://[USER:PASSWORD@]HOST[:PORT], rediss:// over TLS [default password: the environment's REDISCLI_AUTH]",
    );
    let to = Arg::new("to")
        .long("to")
        .value_name("HOST:PORT")
        .default_value("127.0.0.1:6379")
        .help("Any node of HyperCache; over TLS with rediss:// before it");
    let password = Arg::new("requirepass")
        .long("requirepass")
        .value_name("PASSWORD")
        .help("Password there, or USER:PASSWORD [default: the environment's HYPERCACHE_REQUIREPASS]");
    let connections = Arg::new("connections")
        .long("connections")
        .value_name("N")
        .default_value("4")
        .value_parser(value_parser!(u64).range(1..=CONNECTIONS_MAX))
        .help("Connections that load the snapshot");
    let file = |name: &'static str, help: &'static str| {
        Arg::new(name).long(name).value_name("FILE").value_parser(value_parser!(PathBuf)).help(help)
    };
    let tls = [
        file("cacert", "Authorities to trust over TLS [default: those of the system]"),
        file("cert", "Certificate to show over TLS, to servers that ask for one").requires("key"),
        file("key", "Its key").requires("cert"),
    ];
    Command::new("import")
        .about("Bring the data of a running Redis or Valkey, or of an RDB file, into HyperCache")
        .after_help(EXAMPLES)
        .args([source, to, password, connections])
        .args(tls)
        .arg(flag("flush", "Delete everything that HyperCache holds first").conflicts_with("replace"))
        .arg(flag("replace", "Keep what HyperCache holds, but for keys that the source has as well"))
        .arg(flag("once", "End after the snapshot"))
        .arg(flag(
            "scan",
            "Ask for key after key, without replication; what is written meanwhile may be missed",
        ))
}

/// Why an import failed.
pub enum Failure {
    /// The command line is wrong.
    Usage(String),
    /// The import could not start or was aborted.
    Broken(String),
}

/// Runs the import. Returns the report, and whether everything was imported.
pub fn run(matches: &ArgMatches) -> Result<(String, bool), Failure> {
    let options = options(matches).map_err(|error| Failure::Usage(format!("{error:#}")))?;
    let Outcome { text, is_complete } =
        super::run(&options).map_err(|error| Failure::Broken(format!("{error:#}")))?;
    Ok((text, is_complete))
}

fn options(matches: &ArgMatches) -> Result<Options> {
    let word = |name: &str| matches.get_one::<String>(name).cloned();
    let environment = |name: &str| std::env::var(name).ok();
    let file = |name: &str| matches.get_one::<PathBuf>(name).cloned();
    let trust = Trust { authorities: file("cacert"), identity: file("cert").zip(file("key")) };
    let source = word("source").unwrap_or_default();
    let source = match (Address::of_url(&source).transpose()?, matches.get_flag("scan")) {
        (None, false) => Source::File(PathBuf::from(source)),
        (None, true) => bail!("--scan is for a running server: redis://HOST:PORT"),
        (Some(address), scan) => {
            let address = address.or_password(environment("REDISCLI_AUTH")).or_trust(&trust);
            if scan { Source::Scan(address) } else { Source::Primary(address) }
        }
    };
    let password = word("requirepass").or_else(|| environment("HYPERCACHE_REQUIREPASS"));
    let existing = match (matches.get_flag("flush"), matches.get_flag("replace")) {
        (true, _) => Existing::Flush,
        (_, true) => Existing::Replace,
        _ => Existing::Refuse,
    };
    let target = word("to").unwrap_or_default();
    let target = Address::of_url(&target).unwrap_or_else(|| Address::of_authority(&target))?;
    let connections = matches.get_one::<u64>("connections").copied().unwrap_or(1);
    Ok(Options {
        source,
        target: target.or_password(password).or_trust(&trust),
        existing,
        once: matches.get_flag("once"),
        connections: usize::try_from(connections).unwrap_or(1),
    })
}
