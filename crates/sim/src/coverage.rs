//! Which options and faults have met in a campaign. Two meet when one run has both.

use crate::setup::Report;
use crate::world::faults;
use std::collections::{BTreeMap, BTreeSet};
use workload::{OPTIONS, Options};

/// Without logs a blackout leaves nothing to check, and the latest level has nothing to finalize.
const IMPOSSIBLE: [[&str; 2]; 2] = [["Blackout", "log=no"], ["Finalize", "level=latest"]];

/// The number of runs for each pair that can meet.
pub struct Coverage(BTreeMap<[String; 2], u64>);

fn pairs(labels: &BTreeSet<String>) -> impl Iterator<Item = [String; 2]> {
    labels.iter().flat_map(|a| labels.iter().filter(move |b| a < *b).map(|b| [a.clone(), b.clone()]))
}

impl Default for Coverage {
    fn default() -> Coverage {
        // The faults that have struck count, instead of the mix that they were drawn from.
        let options = OPTIONS.iter().filter(|(name, _)| *name != "faults");
        let values =
            options.flat_map(|(name, values)| values.iter().map(move |value| format!("{name}={value}")));
        let labels = values.chain(faults::names()).collect();
        let can_meet = |[a, b]: &[String; 2]| {
            a.split('=').next() != b.split('=').next() && !IMPOSSIBLE.contains(&[a, b])
        };
        Coverage(pairs(&labels).filter(can_meet).map(|pair| (pair, 0)).collect())
    }
}

impl Coverage {
    /// Counts one run.
    pub fn add(&mut self, options: &Options, report: &Report) {
        for pair in pairs(&options.labels().into_iter().chain(report.struck.clone()).collect()) {
            self.0.entry(pair).and_modify(|runs| *runs += 1);
        }
    }

    /// Every pair after the number of its runs, the rarest first.
    pub fn by_runs(&self) -> Vec<(u64, String)> {
        let mut all: Vec<_> = self.0.iter().map(|(pair, runs)| (*runs, pair.join(" with "))).collect();
        all.sort();
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_values_meet_and_a_fault_that_spares_an_option_shows() {
        let mut coverage = Coverage::default();
        for options in (0..300).map(Options::of_seed) {
            let has_standby = options.labels().contains(&"standby=yes".to_owned());
            let struck = faults::names().filter(|name| name != "Wipe" || !has_standby).collect();
            coverage.add(&options, &Report { struck, ..Report::default() });
        }
        let unmet: Vec<_> = coverage.by_runs().into_iter().filter(|it| it.0 == 0).map(|it| it.1).collect();
        assert_eq!(unmet, ["Wipe with standby=yes"]);
    }
}
