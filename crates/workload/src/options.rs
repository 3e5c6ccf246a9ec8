//! The options of a run, for the simulator and the nemesis. A seed draws each by itself, so that all features meet, and
//! a new option changes no other's value.
//!
//! To have a new feature tested with all others, add a row to [`OPTIONS`], and let both drivers heed it.

use store::eviction::Policy;

/// Each option's values. One is drawn as often as it is listed, and the first is the simplest.
pub const OPTIONS: &[(&str, &[&str])] = &[
    ("maxmemory", &["no", "no", "allkeys", "allkeys", "volatile", "noeviction"]),
    ("unequal-limits", &["no", "no", "yes"]),
    ("compression", &["no", "auto", "auto", "always"]),
    ("store", &["no", "no", "evicting", "together", "noeviction"]),
    ("indexes", &["no", "yes"]),
    ("prefix-rules", &["no", "yes"]),
    ("log", &["no", "no", "everysec", "always"]),
    ("snapshots", &["no", "yes"]),
    ("acks", &["insync", "insync", "insync", "insync", "primary"]),
    ("copies", &["2", "2", "3"]),
    ("workers", &["1", "2"]),
    ("distance", &["no", "1ms"]),
    ("zones", &["no", "no", "yes"]),
    ("standby", &["no", "no", "no", "no", "no", "no", "yes", "yes", "switches"]),
    ("backups", &["no", "no", "yes"]),
    ("level", &["latest", "latest", "latest", "previous"]),
    ("strict-pipelines", &["no", "no", "no", "yes"]),
    ("bootstrap-expect", &["no", "no", "no", "yes"]),
    ("pieces", &["no", "no", "no", "yes"]),
    ("parts", &["no", "no", "no", "yes"]),
    ("slow-nodes", &["no", "no", "yes"]),
    ("raft-crashes", &["no", "no", "yes"]),
    ("skewed-clocks", &["no", "no", "yes"]),
    ("single-failures", &["no", "no", "no", "yes"]),
    ("power-loss", &["no", "no", "no", "yes"]),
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

    /// The value of an option.
    ///
    /// # Panics
    /// If it is not in the table.
    pub fn value(&self, name: &str) -> &'static str {
        self.0.iter().find(|it| it.0 == name).expect("it is in the table").1
    }

    /// Whether an option has another value than `no`.
    pub fn has(&self, name: &str) -> bool {
        self.value(name) != "no"
    }

    /// One of the policies of the family that `maxmemory` names; `None` without a limit.
    pub fn policy(&self, seed: u64) -> Option<Policy> {
        let family = Policy::all().filter(|it| it.name().starts_with(self.value("maxmemory")));
        self.has("maxmemory").then(|| draw(seed, "policy", &family.collect::<Vec<_>>()))
    }

    /// Documents of at most this size, in database 0 and in the store.
    pub fn documents(&self, bytes_max: usize) -> crate::DocumentOptions {
        let store_rules = match self.value("store") {
            "evicting" => Some("MAXMEMORY 300kb POLICY allkeys-lfu"),
            "together" => Some("MAXMEMORY 300kb PLACEMENT together"),
            "noeviction" => Some("MAXMEMORY 300kb POLICY noeviction"),
            _ => None,
        };
        crate::DocumentOptions { bytes_max, db: 0, store_rules, are_indexed: self.has("indexes") }
    }
}
