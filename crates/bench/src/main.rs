//! `compare`: benchmarks of HyperCache and other servers as real processes, each with its own options.

#![allow(clippy::print_stdout, reason = "printing figures is what this program is for")]
#![allow(
    clippy::disallowed_methods,
    reason = "measures other processes from outside, by the wall clock; nothing here is simulated"
)]

mod backup;
mod cli;
mod durability;
mod expiry;
mod hitratio;
mod peers;
mod queues;
mod trace;

use harness::{EXIT_USAGE, floor};
use std::process::ExitCode;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.split_first().map(|(first, rest)| (first.as_str(), rest)) {
        Some(("peers", rest)) => peers::main(rest),
        Some(("durability", rest)) => durability::main(rest),
        Some(("backup", rest)) => backup::main(rest),
        Some(("hitratio", rest)) => hitratio::main(rest),
        Some(("queues", rest)) => queues::main(rest),
        Some(("expiry", rest)) => expiry::main(rest),
        Some((floor::NAME, rest)) => floor::main(rest),
        _ => {
            eprintln!("usage: compare peers|hitratio|durability|backup|expiry|queues [--help]");
            ExitCode::from(EXIT_USAGE)
        }
    }
}
