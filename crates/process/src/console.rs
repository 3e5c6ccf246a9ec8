//! Standard output and standard error of the command line.

use std::io::{self, ErrorKind, Write};
use std::process::ExitCode;

/// Writes to standard error, ignoring failures: there is nowhere left to report them.
pub fn complain(text: &impl std::fmt::Display) {
    let _ = writeln!(io::stderr(), "{text}");
}

/// Writes to standard output; a reader that has seen enough, such as `head`, is no failure.
pub fn print(text: &str) -> ExitCode {
    let mut out = io::stdout().lock();
    match out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            complain(&format!("cannot write: {error}"));
            ExitCode::FAILURE
        }
        _ => ExitCode::SUCCESS,
    }
}

/// Like [`print`], for text on which the exit code does not depend.
pub fn inform(text: &str) {
    let _ = print(text);
}
