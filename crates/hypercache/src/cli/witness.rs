//! `hypercache witness`: a member that votes and holds no data, the third voter of a cluster of two nodes.
//!
//! It is the same program with the same control plane; a witness simply registers with a weight of 0.

use std::process::ExitCode;

use clap::{ArgMatches, Command};

use super::{flag, flags_given, start_as};
use config::{Config, DIRECTIVES, Directive, Section, WITNESS_FLAGS};
use process::usage::Allocator;

/// Directives that mean something to a witness, besides the timings.
const NAMES: &[&str] = &[
    "config",
    "node-id",
    "dir",
    "bind",
    "http-port",
    "http-plaintext",
    "https-port",
    "tls-cert-file",
    "tls-key-file",
    "tls-ca-cert-file",
    "tls-auth-clients",
    "gossip-port",
    "advertise-address",
    "advertise-http-port",
    "advertise-gossip-port",
    "requirepass",
    "user",
    "aclfile",
    "allow-insecure-bind",
    "join",
    "cluster-secret",
    "cluster-secret-also",
    "cluster-secret-optional",
    "tls-cluster",
    "zone",
    "daemonize",
    "supervised",
    "pidfile",
    "logfile",
    "loglevel",
    "log-format",
    "syslog-enabled",
    "syslog-ident",
    "syslog-facility",
    "syslog-socket",
];

const EXAMPLES: &str = "\
A cluster of two nodes cannot tell a dead node from a broken network. With a witness as the third voter, either node serves
when the other fails. It needs little memory and disk; put it on a third machine.

Examples:
  hypercache witness --join 10.0.0.1:7946
  hypercache witness --bind 0.0.0.0 --requirepass secret --cluster-secret s3cret --join cache.internal:7946";

fn directives() -> impl Iterator<Item = &'static Directive> {
    DIRECTIVES
        .iter()
        .filter(|directive| directive.section == Section::Timing || NAMES.contains(&directive.name))
}

pub(super) fn command() -> Command {
    Command::new("witness")
        .about("Run a member that only votes: it lets a cluster of two nodes survive the loss of one")
        .after_help(EXAMPLES)
        .args(directives().map(flag))
}

pub(super) fn run(matches: &ArgMatches, allocator: Allocator) -> ExitCode {
    let mut flags = flags_given(matches, directives());
    flags.extend(WITNESS_FLAGS.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
    start_as(&flags, Config::into_witness, allocator)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_name_is_a_directive() {
        for name in NAMES {
            assert!(DIRECTIVES.iter().any(|directive| directive.name == *name), "{name}");
        }
    }
}
