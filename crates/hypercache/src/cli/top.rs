//! `hypercache top`: a live view of the most requested keys, or of those that take most memory.

use super::cluster::{accepted, connection_args, with_client};
use super::watch::watch;
use clap::{Arg, ArgMatches, Command, value_parser};
use serde_json::Value;
use std::process::ExitCode;
use std::time::Duration;

/// How long an answer may take.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A title and the name in the answer.
type Column = (&'static str, &'static str);

/// What keys can be ranked by: the option's value, the path, and what is shown.
const RANKINGS: [(&str, &str, [Column; 2]); 3] = [
    ("requests", "/api/keys/hot", [("PER SECOND", "requests_per_second"), ("KEY", "key")]),
    ("size", "/api/keys/big", [("BYTES", "bytes"), ("KEY", "key")]),
    ("prefix", "/api/keys/prefixes", [("BYTES", "bytes"), ("KEYS THAT BEGIN WITH", "prefix")]),
];

pub(super) fn command() -> Command {
    let count = Arg::new("count")
        .long("count")
        .value_name("N")
        .default_value("20")
        .value_parser(value_parser!(u16).range(1..=1_000))
        .help("Keys to show");
    let by = Arg::new("by")
        .long("by")
        .value_name("WORD")
        .default_value(RANKINGS[0].0)
        .value_parser(RANKINGS.map(|(word, ..)| word))
        .help("Rank by request rate, by memory per key (size), or by memory per key prefix");
    Command::new("top")
        .about("Show the cluster's most requested or largest keys, every second")
        .args(connection_args())
        .args([count, by])
}

pub(super) fn run(matches: &ArgMatches) -> ExitCode {
    let count = matches.get_one::<u16>("count").expect("it has a default");
    let by = matches.get_one::<String>("by").expect("it has a default");
    let (_, path, columns) =
        RANKINGS.iter().find(|(word, ..)| word == by).expect("clap allows only these words");
    let path = format!("{path}?count={count}");
    with_client(matches, TIMEOUT, |client| {
        watch("\n", || accepted(client.get(&path)).map(|answer| render(&answer, columns)))
    })
}

fn render(answer: &Value, [(number_title, number), (name_title, name)]: &[Column; 2]) -> String {
    let mut out = format!("{number_title:>12}  {name_title}\n");
    for row in answer["keys"].as_array().into_iter().flatten() {
        // A key may hold anything, a terminal's commands too.
        let number = row[number].to_string();
        let key = row[name].as_str().unwrap_or_default();
        out += &format!("{number:>12}  {}\n", key.escape_debug());
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_shown_with_their_rates() {
        let answer = serde_json::json!({"keys": [
            {"key": "user:1", "requests_per_second": 1200},
            {"key": "\u{1b}[2J", "requests_per_second": 7},
        ]});
        let shown = "  PER SECOND  KEY\n        1200  user:1\n           7  \\u{1b}[2J\n";
        assert_eq!(render(&answer, &RANKINGS[0].2), shown);
    }
}
