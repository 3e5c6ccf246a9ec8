//! `multi-node-demo N [SEED]`: one node of a cluster on this machine, with a name and ports from its number.

use clap::builder::NonEmptyStringValueParser;
use clap::{Arg, ArgMatches, Command, value_parser};
use config::DIRECTIVES;
use process::usage::Allocator;
use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

/// The subcommand, and the program name that implies it.
pub(super) const NAME: &str = "multi-node-demo";
/// The highest number of a node.
const NODES_MAX: i64 = 100;
/// The gossip address of node 1.
const DEFAULT_SEED: &str = "127.0.0.1:7946";

const EXAMPLES: &str = "\
It also takes the flags of hypercache server. A link to hypercache that is named multi-node-demo runs this command.

Examples:
  hypercache multi-node-demo 1
  hypercache multi-node-demo 2
  hypercache multi-node-demo 3 127.0.0.1:7947";

/// Turns the command line `multi-node-demo ...` into `hypercache multi-node-demo ...`.
pub(super) fn expand_program_name(arguments: impl IntoIterator<Item = OsString>) -> Vec<OsString> {
    let mut arguments: Vec<OsString> = arguments.into_iter().collect();
    if arguments.first().is_some_and(|program| Path::new(program).ends_with(NAME)) {
        arguments.splice(..1, ["hypercache".into(), NAME.into()]);
    }
    arguments
}

pub(super) fn command() -> Command {
    let number = Arg::new("number")
        .value_name("N")
        .required(true)
        .value_parser(value_parser!(i64).range(1..=NODES_MAX))
        .help("Number and name of the node: HTTP on 8079+N, gossip on 7945+N, RESP on 6378+N");
    let seed = Arg::new("seed")
        .value_name("SEED")
        .value_parser(NonEmptyStringValueParser::new())
        .help(format!("HOST:GOSSIP_PORT to join [default: {DEFAULT_SEED}, and none for node 1]"));
    Command::new(NAME)
        .about("Run numbered node N of a cluster by hand, one terminal each")
        .after_help(EXAMPLES)
        .arg(number)
        .arg(seed)
        .args(DIRECTIVES.iter().map(|directive| super::flag(directive).hide(true)))
}

pub(super) fn run(matches: &ArgMatches, allocator: Allocator) -> ExitCode {
    super::start(&flags(matches), allocator)
}

/// The flags that were given, and for the others what follows from the node's number.
fn flags(matches: &ArgMatches) -> Vec<(String, String)> {
    let n = super::number(matches, "number");
    let mut flags = super::flags_given(matches, DIRECTIVES);
    flags.extend(matches.get_one::<String>("seed").map(|seed| ("join".to_owned(), seed.clone())));
    let dir = std::env::temp_dir().join("hypercache-multi-node-demo").join(n.to_string());
    let defaults = [
        ("node-id", n.to_string()),
        ("http-port", (8079 + n).to_string()),
        ("gossip-port", (7945 + n).to_string()),
        ("port", (6378 + n).to_string()),
        ("dir", dir.display().to_string()),
    ];
    for (name, value) in defaults.into_iter().chain((n > 1).then(|| ("join", DEFAULT_SEED.to_owned()))) {
        if !flags.iter().any(|(given, _)| given == name) {
            flags.push((name.to_owned(), value));
        }
    }
    flags
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_ports_and_seed_follow_from_the_number() {
        for (line, expected) in [
            ("1", "node-id=1 http-port=8080 gossip-port=7946 port=6379"),
            ("2", "node-id=2 http-port=8081 gossip-port=7947 port=6380 join=127.0.0.1:7946"),
            ("3 seed:1 --port 9", "port=9 join=seed:1 node-id=3 http-port=8082 gossip-port=7948"),
        ] {
            let matches = command().no_binary_name(true).get_matches_from(line.split(' '));
            let flags = flags(&matches).into_iter().filter(|(name, _)| name != "dir");
            let flags: Vec<String> = flags.map(|(name, value)| format!("{name}={value}")).collect();
            assert_eq!(flags.join(" "), expected);
        }
    }
}
