//! The command line: which parts run, for how long, and whether their results are kept.

use super::parts::{self, PARTS, Part};
use harness::Result;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

const USAGE: &str = "\
usage: compare peers [NAME]... [--all] [--short] [--rounds N] [--seconds S] [--peers NAME,..]
                     [--binary PATH] [--beside PATH] [--print-only]

  --all          also the parts marked with +
  --short        few keys and turns, to see that it runs
  --rounds N     turns of each server at a workload (6)
  --seconds S    the length of a turn (0.25)
  --peers        valkey, and any of redis and memcached (valkey,redis)
  --binary PATH  the server to measure, instead of a new build with the profile dist
  --beside PATH  a further build, for the parts on a full cache, large and rest; implies --print-only
  --print-only   leave the docs alone; otherwise each whole default part rewrites its block

A NAME is a part, one of its rows, or the beginning of several:
";

const PEERS: [&str; 3] = ["valkey", "redis", "memcached"];
const ROUNDS: usize = 6;
const ROUNDS_SHORT: usize = 2;
/// A noisy neighbour slows a processor down for seconds or minutes, and must affect all servers equally.
const TURN: Duration = Duration::from_millis(250);

/// The text of `--help`.
pub(super) fn usage() -> String {
    let mut text = USAGE.to_owned();
    for part in PARTS {
        text += &format!("\n{} {:<20} {}", if part.is_default { ' ' } else { '+' }, part.name, part.what);
        for rows in (part.rows)().chunks(8) {
            text += &format!("\n{:<25}{}", "", rows.join(" "));
        }
    }
    text
}

/// How much is run.
pub(super) struct Settings {
    /// The HyperCache program, which also is the load generator.
    pub(super) binary: PathBuf,
    /// Another HyperCache program to compare it with.
    pub(super) beside: Option<PathBuf>,
    /// The checkout.
    pub(super) root: PathBuf,
    pub(super) short: bool,
    pub(super) rounds: usize,
    pub(super) turn: Duration,
    print_only: bool,
    peers: Vec<String>,
    /// The parts that run whole, and all rows that run.
    chosen: BTreeSet<String>,
}

impl Settings {
    pub(super) fn parse(arguments: &[String]) -> Result<Settings> {
        let root = harness::context::repository_root();
        let mut settings = Settings {
            binary: root.join("target/dist/hypercache"),
            beside: None,
            root,
            short: false,
            rounds: ROUNDS,
            turn: TURN,
            print_only: false,
            peers: vec!["valkey".to_owned(), "redis".to_owned()],
            chosen: BTreeSet::new(),
        };
        let mut rest = arguments.iter();
        let mut rounds = None;
        while let Some(argument) = rest.next() {
            let mut value = || rest.next().ok_or(format!("{argument} needs a value"));
            match argument.as_str() {
                "--all" => settings.chosen.extend(parts::names()),
                "--short" => settings.short = true,
                "--print-only" => settings.print_only = true,
                "--rounds" => rounds = Some(value()?.parse::<usize>()?.max(1)),
                "--seconds" => {
                    settings.turn = Duration::try_from_secs_f64(value()?.parse::<f64>()?.clamp(0.1, 600.0))?;
                }
                "--binary" => settings.binary = PathBuf::from(value()?),
                "--beside" => (settings.beside, settings.print_only) = (Some(PathBuf::from(value()?)), true),
                "--peers" => {
                    settings.peers = value()?.split(',').map(|it| it.trim().to_lowercase()).collect();
                }
                "--workload" => settings.choose(value()?)?,
                option if option.starts_with('-') => return Err(format!("unknown option {option}").into()),
                name => settings.choose(name)?,
            }
        }
        if let Some(unknown) = settings.peers.iter().find(|peer| !PEERS.contains(&peer.as_str())) {
            return Err(format!("no peer is called {unknown:?}").into());
        }
        if !settings.compares("valkey") {
            return Err("--peers must name valkey, the baseline of all ratios".into());
        }
        if settings.chosen.is_empty() {
            PARTS.iter().filter(|part| part.is_default).try_for_each(|part| settings.choose(part.name))?;
        }
        settings.rounds = rounds.unwrap_or(if settings.short { ROUNDS_SHORT } else { ROUNDS });
        Ok(settings)
    }

    /// Adds what has this name or, if nothing has, all that begins with it.
    fn choose(&mut self, wanted: &str) -> Result<()> {
        let mut names = parts::names();
        let is_whole = names.iter().any(|name| name == wanted);
        names.retain(|name| if is_whole { name == wanted } else { name.starts_with(wanted) });
        if names.is_empty() {
            return Err(format!("no part or row begins with {wanted:?}").into());
        }
        let parts = PARTS.iter().filter(|part| names.iter().any(|name| name == part.name));
        self.chosen.extend(parts.flat_map(|part| (part.rows)()));
        self.chosen.extend(names);
        Ok(())
    }

    /// Whether a row, or a whole part, was asked for.
    pub(super) fn wants(&self, name: &str) -> bool {
        self.chosen.contains(name)
    }

    /// Whether any of a part was asked for.
    pub(super) fn runs(&self, part: &Part) -> bool {
        self.wants(part.name) || (part.rows)().iter().any(|row| self.wants(row))
    }

    /// Whether a peer was asked for.
    pub(super) fn compares(&self, peer: &str) -> bool {
        self.peers.iter().any(|chosen| chosen == peer)
    }

    /// Whether the default parts run, at their default length.
    pub(super) fn is_default(&self) -> bool {
        (self.rounds, self.turn) == (ROUNDS, TURN) && PARTS.iter().all(|it| self.runs(it) == it.is_default)
    }

    /// Whether the result of a part goes into the documentation.
    pub(super) fn keeps(&self, part: &Part) -> bool {
        let is_long = !self.short && self.rounds >= ROUNDS && self.turn >= TURN;
        is_long && !self.print_only && part.is_default && self.wants(part.name) && self.compares("redis")
    }

    /// A number of keys, scaled down in a short run.
    pub(super) fn keys(&self, full: u64) -> u64 {
        if self.short { full / 50 } else { full }
    }

    /// A turn for what a quarter of a second cannot show, such as a percentile.
    pub(super) fn long_turn(&self) -> Duration {
        self.turn * if self.short { 2 } else { 8 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Settings> {
        Settings::parse(&line.split_whitespace().map(str::to_owned).collect::<Vec<_>>())
    }

    fn parts(line: &str, test: fn(&Settings, &Part) -> bool) -> Vec<&'static str> {
        let settings = parse(line).expect("valid");
        PARTS.iter().filter(|part| test(&settings, part)).map(|part| part.name).collect()
    }

    #[test]
    fn an_exact_name_does_not_match_as_a_prefix() {
        assert_eq!(parts("growth", Settings::runs), ["growth"]);
        assert_eq!(parts("--workload grow hset", Settings::runs), ["types", "growth", "growth-20m"]);
        assert!(!parse("get-p1").expect("valid").wants("get-p16"));
        assert!(parse("").expect("valid").is_default());
        for wrong in ["nothing", "--peers redis", "--peers valkey,other", "--seconds NaN", "--rounds"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn only_whole_default_parts_at_full_length_are_kept() {
        assert_eq!(parts("cluster hset idle --binary other", Settings::keeps), ["cluster"]);
        for less in ["--short", "--rounds 2", "--seconds 0.1", "--peers valkey", "--print-only"] {
            assert!(parts(less, Settings::keeps).is_empty(), "{less}");
        }
    }
}
