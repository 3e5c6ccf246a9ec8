//! What the command lines of all comparisons share: `--help`, error reports and exit codes.

use harness::Result;
use std::process::ExitCode;

/// Runs the comparison `name`: parses its arguments, then has `measure` say whether all its limits hold.
pub(crate) fn run<S>(
    name: &str,
    usage: &str,
    arguments: &[String],
    parse: impl FnOnce(&[String]) -> Result<S>,
    measure: impl FnOnce(&S) -> Result<bool>,
) -> ExitCode {
    if arguments.iter().any(|argument| argument == "--help") {
        println!("{usage}");
        return ExitCode::SUCCESS;
    }
    match parse(arguments).map(|settings| measure(&settings)) {
        Ok(Ok(true)) => ExitCode::SUCCESS,
        Ok(Ok(false)) => ExitCode::FAILURE,
        Ok(Err(error)) => {
            eprintln!("compare {name}: {error}");
            ExitCode::FAILURE
        }
        Err(error) => {
            eprintln!("compare {name}: {error}\n\n{usage}");
            ExitCode::from(harness::EXIT_USAGE)
        }
    }
}
