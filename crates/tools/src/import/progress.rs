//! Import progress on standard error: one line a second, overwritten in place on a terminal.

use std::io::{IsTerminal, Write, stderr};
use std::time::Duration;
use stdx::{Clock, Mono};

const PERIOD: Duration = Duration::from_secs(1);
/// Returns to the start of the line and erases it.
const CLEAR: &str = "\r\x1b[K";

/// The progress of an import.
pub(crate) struct Progress {
    clock: Clock,
    began: Mono,
    said: Mono,
    /// What was counted when the last line was written.
    counted: u64,
    is_terminal: bool,
    /// No line is ever due.
    is_silent: bool,
    /// Begins each line.
    label: String,
}

impl Progress {
    /// Begins now.
    pub(crate) fn begin() -> Progress {
        let clock = Clock::system();
        let began = clock.mono();
        Progress {
            clock,
            began,
            said: began,
            counted: 0,
            is_terminal: stderr().is_terminal(),
            is_silent: false,
            label: String::new(),
        }
    }

    /// Begins now, for one of several sources.
    pub(crate) fn of(source: &impl std::fmt::Display) -> Progress {
        Progress { label: format!("{source}: "), ..Progress::begin() }
    }

    /// Begins now, for a server, whose standard error is its log.
    pub(crate) fn silent() -> Progress {
        Progress { is_silent: true, ..Progress::begin() }
    }

    /// Time since the beginning.
    pub(crate) fn elapsed(&self) -> Duration {
        self.clock.mono().since(self.began)
    }

    /// The rate of `count`, if another line is due. That line then counts as written.
    pub(crate) fn is_due(&mut self, count: u64) -> Option<Rate> {
        let now = self.clock.mono();
        let passed = now.since(self.said);
        if passed < PERIOD || self.is_silent {
            return None;
        }
        let per_second = count.saturating_sub(self.counted) as f64 / passed.as_secs_f64();
        (self.said, self.counted) = (now, count);
        Some(Rate(per_second))
    }

    /// Writes a line that the next one may replace. Errors on standard error are ignored.
    pub(crate) fn say(&self, text: &str) {
        let (before, after) = if self.is_terminal { (CLEAR, "") } else { ("", "\n") };
        let _ = write!(stderr(), "{before}{}{text}{after}", self.label);
    }

    /// Writes a line that stays.
    pub(crate) fn warn(&self, text: &str) {
        let before = if self.is_terminal { CLEAR } else { "" };
        let _ = writeln!(stderr(), "{before}{}{text}", self.label);
    }

    /// Leaves the last line as it stands.
    pub(crate) fn end_line(&self) {
        if self.is_terminal {
            let _ = writeln!(stderr());
        }
    }
}

/// A rate per second.
pub(crate) struct Rate(f64);

impl std::fmt::Display for Rate {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:.0}/s", self.0)
    }
}

/// A byte count in human-readable units.
pub(crate) fn bytes(count: u64) -> String {
    let units = [("GB", 1e9), ("MB", 1e6), ("kB", 1e3)];
    let unit = units.iter().find(|(_, size)| count as f64 >= *size);
    unit.map_or_else(|| format!("{count} bytes"), |(name, size)| format!("{:.1} {name}", count as f64 / size))
}

#[cfg(test)]
mod tests {
    use super::bytes;

    #[test]
    fn sizes() {
        assert_eq!(
            [999, 1_500, 2_000_000, 3_210_000_000].map(bytes),
            ["999 bytes", "1.5 kB", "2.0 MB", "3.2 GB"]
        );
    }
}
