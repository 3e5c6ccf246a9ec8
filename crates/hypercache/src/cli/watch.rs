//! Refreshes a command's output periodically, like watch(1).

use anyhow::Result;
use std::io::{IsTerminal, Write, stdout};
use std::process::ExitCode;
use std::thread::sleep;
use std::time::Duration;

/// Time between refreshes.
pub(super) const PERIOD: Duration = Duration::from_secs(1);
/// Back to the top left corner, and nothing below it.
const CLEAR: &str = "\x1b[H\x1b[J";

/// Prints the result of `fetch` every second until stdout is closed: in place on a terminal, otherwise
/// followed by `after`. Errors are shown too, since the node may be about to start.
pub(super) fn watch(after: &str, fetch: impl Fn() -> Result<String>) -> ExitCode {
    let mut out = stdout();
    let (before, after) = if out.is_terminal() { (CLEAR, "") } else { ("", after) };
    loop {
        let text = fetch().unwrap_or_else(|reason| format!("{reason}\n"));
        if write!(out, "{before}{text}{after}").and_then(|()| out.flush()).is_err() {
            return ExitCode::SUCCESS;
        }
        sleep(PERIOD);
    }
}
