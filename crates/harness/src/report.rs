//! A scenario's results: measurements with their limits, and what was skipped. Passing is derived, never set.

use std::fmt::Display;

const MEASURED_CHARS_MAX: usize = 60;

/// One measurement.
struct Figure {
    name: String,
    measured: String,
    limit: String,
    holds: bool,
}

impl Figure {
    fn row(&self) -> String {
        format!("{}: {} ({}) {}", self.name, self.measured, self.limit, verdict(self.holds))
    }
}

/// The results of one scenario.
#[derive(Default)]
pub struct Report {
    figures: Vec<Figure>,
    notes: Vec<String>,
    skipped: Vec<String>,
    /// None of it can run here, whatever is installed.
    is_not_for_here: bool,
}

impl Report {
    /// A scenario that cannot run here whatever is installed, and why. It counts as skipped.
    pub fn not_for_here(reason: &str) -> Report {
        Report { skipped: vec![reason.to_owned()], is_not_for_here: true, ..Report::default() }
    }

    /// A scenario that aborted. It counts as failed, with the reason as its result.
    pub fn broken(reason: &str) -> Report {
        let mut report = Report::default();
        report.require("run completes", false, reason);
        report
    }

    /// A measurement that must not exceed its limit.
    pub fn at_most(&mut self, name: &str, measured: f64, limit: f64, unit: &str) {
        self.push(name, amount(measured, unit), format!("<= {}", amount(limit, unit)), measured <= limit);
    }

    /// A measurement that must reach its limit.
    pub fn at_least(&mut self, name: &str, measured: f64, limit: f64, unit: &str) {
        self.push(name, amount(measured, unit), format!(">= {}", amount(limit, unit)), measured >= limit);
    }

    /// A count that must be exactly `limit`.
    pub fn exactly(&mut self, name: &str, measured: u64, limit: u64) {
        self.push(name, measured.to_string(), format!("= {limit}"), measured == limit);
    }

    /// A yes-or-no check, with what was seen.
    pub fn require(&mut self, name: &str, holds: bool, seen: impl Display) {
        self.push(name, seen.to_string(), "yes".to_owned(), holds);
    }

    /// A part of the scenario that must not abort: a failed check if it did, and no row otherwise.
    pub fn require_ok(&mut self, name: &str, outcome: Result<(), impl Display>) {
        if let Err(error) = outcome {
            self.require(name, false, error);
        }
    }

    /// Something worth printing that no limit applies to.
    pub fn note(&mut self, text: impl Into<String>) {
        self.notes.push(text.into());
    }

    /// The report of a scenario that cannot run here, with the reason.
    pub fn skipped(reason: impl Into<String>) -> Report {
        let mut report = Report::default();
        report.skip(reason);
        report
    }

    /// Something that could not be run here, and why: printed and counted.
    pub fn skip(&mut self, text: impl Into<String>) {
        self.skipped.push(text.into());
    }

    /// Adds the results of a part of the scenario.
    pub fn append(&mut self, mut part: Report) {
        self.figures.append(&mut part.figures);
        self.notes.append(&mut part.notes);
        self.skipped.append(&mut part.skipped);
    }

    /// True when every check holds. A scenario without any check has not passed, whatever it skipped.
    pub fn passed(&self) -> bool {
        self.is_not_for_here || (!self.figures.is_empty() && self.figures.iter().all(|figure| figure.holds))
    }

    /// How many parts were skipped.
    pub fn skipped_count(&self) -> usize {
        self.skipped.len()
    }

    /// The lines printed right after the scenario.
    pub fn rows(&self) -> Vec<String> {
        let mut rows: Vec<String> = self.notes.clone();
        rows.extend(self.skipped.iter().map(|skipped| format!("skipped: {skipped}")));
        rows.extend(self.figures.iter().map(Figure::row));
        rows
    }

    /// The lines of the checks that do not hold.
    pub fn failed_rows(&self) -> Vec<String> {
        self.figures.iter().filter(|figure| !figure.holds).map(Figure::row).collect()
    }

    /// The lines of the closing table.
    pub fn table_rows(&self, run: &str) -> Vec<String> {
        let mut rows: Vec<String> = self
            .figures
            .iter()
            .map(|figure| {
                let measured = shortened(&figure.measured);
                let result = verdict(figure.holds);
                format!("{run:<16} {:<44} {measured:>22} {:>16}  {result}", figure.name, figure.limit)
            })
            .collect();
        rows.extend(self.skipped.iter().map(|skipped| format!("{run:<16} skipped: {skipped}")));
        rows
    }

    fn push(&mut self, name: &str, measured: String, limit: String, holds: bool) {
        self.figures.push(Figure { name: name.to_owned(), measured, limit, holds });
    }
}

fn verdict(holds: bool) -> &'static str {
    if holds { "pass" } else { "FAIL" }
}

/// Shortens a text, which may be a whole log, to fit the table.
fn shortened(text: &str) -> String {
    text.lines().next().unwrap_or_default().chars().take(MEASURED_CHARS_MAX).collect()
}

fn amount(value: f64, unit: &str) -> String {
    let number =
        if value.fract() == 0.0 && value.abs() < 1e15 { format!("{value}") } else { format!("{value:.3}") };
    if unit.is_empty() { number } else { format!("{number} {unit}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_passes_only_with_figures_that_all_hold() {
        assert!(!Report::default().passed());
        let mut report = Report::default();
        report.at_most("time", 1.5, 1.5, "s");
        report.exactly("lost", 0, 0);
        assert!(report.passed());
        report.at_least("ratio", 0.49, 0.5, "");
        assert!(!report.passed());
        assert!(!Report::broken("no server").passed());
        let mut report = Report::default();
        report.skip("not installed");
        assert!(!report.passed(), "nothing was shown");
    }
}
