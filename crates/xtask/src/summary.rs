//! The outcome of every step of a test run, so that it can continue after a failure and list all at the end.

use crate::Result;
use std::time::{Duration, Instant};

enum Outcome {
    Passed(Duration),
    Failed(Duration, String),
    Skipped(String),
}

/// Steps in the order in which they ran.
#[derive(Default)]
pub(crate) struct Summary {
    steps: Vec<(String, Outcome)>,
}

impl Summary {
    /// Runs a step, records its outcome and returns its value if it passed.
    #[allow(clippy::disallowed_methods, reason = "xtask does not depend on stdx")]
    pub(crate) fn step<T>(&mut self, name: &str, step: impl FnOnce() -> Result<T>) -> Option<T> {
        println!("== {name}");
        let start = Instant::now();
        let (value, outcome) = match step() {
            Ok(value) => (Some(value), Outcome::Passed(start.elapsed())),
            Err(reason) => {
                println!("FAILED {name}: {reason}");
                (None, Outcome::Failed(start.elapsed(), reason))
            }
        };
        self.steps.push((name.to_owned(), outcome));
        value
    }

    /// Records that something did not run, and why.
    pub(crate) fn skip(&mut self, name: &str, reason: &str) {
        self.steps.push((name.to_owned(), Outcome::Skipped(reason.to_owned())));
    }

    /// Adds the steps that ran on another thread.
    pub(crate) fn append(&mut self, other: Summary) {
        self.steps.extend(other.steps);
    }

    /// The names of the steps that have failed so far.
    pub(crate) fn failed(&self) -> Vec<&str> {
        let failed = self.steps.iter().filter(|(_, outcome)| matches!(outcome, Outcome::Failed(..)));
        failed.map(|(name, _)| name.as_str()).collect()
    }

    /// Prints one line for each step.
    pub(crate) fn finish(self) -> Result<()> {
        println!();
        for (name, outcome) in &self.steps {
            match outcome {
                Outcome::Passed(took) => println!("passed   {name} ({} s)", took.as_secs()),
                Outcome::Failed(took, reason) => println!("FAILED   {name} ({} s): {reason}", took.as_secs()),
                Outcome::Skipped(reason) => println!("skipped  {name}: {reason}"),
            }
        }
        let failed = self.failed();
        if failed.is_empty() { Ok(()) } else { Err(format!("failed: {}", failed.join("; "))) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_fails_the_run_at_its_end_and_a_skip_does_not() {
        let mut summary = Summary::default();
        summary.skip("Miri", "no toolchain");
        assert_eq!(summary.finish(), Ok(()));

        let mut summary = Summary::default();
        assert_eq!(summary.step("first", || Err::<(), _>("broken".to_owned())), None);
        assert_eq!(summary.step("second", || Ok(2)), Some(2));
        let mut other = Summary::default();
        other.step::<()>("third", || Err("broken".to_owned()));
        summary.append(other);
        assert_eq!(summary.finish(), Err("failed: first; third".to_owned()));
    }
}
