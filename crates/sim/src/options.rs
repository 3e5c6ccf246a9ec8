//! The options of a run. A seed draws each by itself, so that all features meet, and a new option changes no other's value.
//!
//! To have a new feature simulated, add a row to [`OPTIONS`].

use crate::setup::Setup;
use std::time::Duration;
use stdx::stores::Compression;
use store::eviction::Policy;
use workload::DocumentOptions;

/// The longest documents where they have a limit to fill, and elsewhere.
const FILLING_BYTES_MAX: usize = 6_000;
const DOCUMENT_BYTES_MAX: usize = 100;
/// Pieces in a run that moves much data: only its longer documents and batches are split.
const BULK_PIECE_BYTES: usize = 1_024;

/// Each option's values. One is drawn as often as it is listed, and the first is the simplest.
pub(crate) const OPTIONS: &[(&str, &[&str])] = &[
    ("maxmemory", &["no", "no", "allkeys", "allkeys", "volatile", "noeviction"]),
    ("compression", &["no", "auto", "auto", "always"]),
    ("store", &["no", "no", "evicting", "together", "noeviction"]),
    ("indexes", &["no", "yes"]),
    ("log", &["no", "no", "everysec", "always"]),
    ("acks", &["insync", "insync", "insync", "insync", "primary"]),
    ("copies", &["2", "2", "3"]),
    ("workers", &["1", "2"]),
    ("distance", &["no", "1ms"]),
    ("standby", &["no", "no", "yes"]),
    ("backups", &["no", "no", "yes"]),
    ("level", &["latest", "latest", "latest", "previous"]),
    ("strict-pipelines", &["no", "no", "no", "yes"]),
    ("bootstrap-expect", &["no", "no", "no", "yes"]),
    ("pieces", &["no", "no", "no", "yes"]),
    ("parts", &["no", "no", "no", "yes"]),
    ("slow-nodes", &["no", "no", "yes"]),
    ("raft-crashes", &["no", "no", "yes"]),
    ("skewed-clocks", &["no", "no", "yes"]),
    ("faults", &["none", "all", "all", "all", "all", "mixed", "network", "network", "crashes", "crashes"]),
];

/// A value for every option.
#[derive(Clone, Debug)]
pub struct Options(Vec<(&'static str, &'static str)>);

fn draw<T: Copy>(seed: u64, name: &str, values: &[T]) -> T {
    values[(stdx::hash::hash64(stdx::hash::mix64(seed), name.as_bytes()) % values.len() as u64) as usize]
}

impl Options {
    /// The values that a seed draws.
    pub fn of_seed(seed: u64) -> Options {
        Options(OPTIONS.iter().map(|(name, values)| (*name, draw(seed, name, values))).collect())
    }

    /// Overrides some, as in `log=always,standby=no`. The word `simplest` resets all.
    pub fn with(mut self, list: &str) -> Result<Options, String> {
        for item in list.split_terminator(',') {
            if item == "simplest" {
                self.0 = OPTIONS.iter().map(|(name, values)| (*name, values[0])).collect();
                continue;
            }
            let (name, value) = item.split_once('=').unwrap_or((item, ""));
            let at = OPTIONS
                .iter()
                .position(|it| it.0 == name)
                .ok_or_else(|| format!("no option is called {name}"))?;
            let mut values = OPTIONS[at].1.to_vec();
            values.dedup();
            self.0[at].1 = values
                .iter()
                .find(|it| **it == value)
                .ok_or_else(|| format!("{name} is one of {}", values.join(", ")))?;
        }
        Ok(self)
    }

    /// Each as `name=value`.
    pub fn labels(&self) -> Vec<String> {
        self.0.iter().map(|(name, value)| format!("{name}={value}")).collect()
    }

    /// The run with these options. Its seed, size and clients are those of `plain`.
    pub fn apply(&self, plain: Setup) -> Setup {
        let value = |name: &str| self.0.iter().find(|it| it.0 == name).expect("it is in the table").1;
        let has = |name: &str| value(name) != "no";
        let policies: Vec<Policy> =
            Policy::all().filter(|it| it.name().starts_with(value("maxmemory"))).collect();
        let has_limit = has("maxmemory") || has("store");
        let documents = DocumentOptions {
            bytes_max: if has_limit { FILLING_BYTES_MAX } else { DOCUMENT_BYTES_MAX },
            store_rules: match value("store") {
                "evicting" => Some("MAXMEMORY 300kb POLICY allkeys-lfu"),
                "together" => Some("MAXMEMORY 300kb PLACEMENT together"),
                "noeviction" => Some("MAXMEMORY 300kb POLICY noeviction"),
                _ => None,
            },
            are_indexed: has("indexes"),
        };
        let moves_much = has_limit || has("standby") || has("backups");
        Setup {
            eviction: has("maxmemory").then(|| draw(plain.seed, "policy", &policies)),
            compression: match value("compression") {
                "auto" => Compression::Auto,
                "always" => Compression::Always,
                _ => Compression::No,
            },
            documents: Some(documents),
            is_persistent: has("log"),
            syncs_every_second: value("log") == "everysec",
            waits_for_replicas: value("acks") == "insync",
            copies: value("copies").parse().expect("a number"),
            workers: value("workers").parse().expect("a number"),
            distance: if has("distance") { Duration::from_millis(1) } else { plain.distance },
            has_standby: has("standby"),
            takes_backups: has("backups"),
            has_previous_level: value("level") == "previous",
            has_strict_pipelines: has("strict-pipelines"),
            is_unattended: has("bootstrap-expect"),
            piece_bytes: has("pieces").then_some(if moves_much { BULK_PIECE_BYTES } else { 8 }),
            has_small_parts: has("parts"),
            has_slow_nodes: has("slow-nodes"),
            crashes_in_raft: has("raft-crashes"),
            skews_clocks: has("skewed-clocks"),
            faults: value("faults"),
            ..plain
        }
    }
}
