//! Compression on real values: how much fits, and that it fits again.

mod capacity;
mod corpus;
mod restarts;
pub(crate) mod speed;

use harness::Result;
use harness::context::Context;
use harness::report::Report;

type Part = fn(&Context, &[corpus::Corpus], &mut Report) -> Result<()>;

/// `--family` chooses parts.
pub(crate) fn run(context: &Context) -> Result<Report> {
    let Some(corpora) = corpus::Corpus::all(context)? else {
        return Ok(Report::not_for_here(corpus::MISSING));
    };
    let mut report = Report::default();
    let parts: [(&str, Part); 4] = [
        ("capacity", capacity::check),
        ("restarts", restarts::check),
        ("limits", restarts::check_limits),
        ("growth", restarts::check_growth),
    ];
    for (name, check) in parts {
        if context.families.is_empty() || context.families.iter().any(|it| it == name) {
            let outcome = check(context, &corpora, &mut report);
            report.require_ok(&format!("{name}: completes"), outcome);
        }
    }
    Ok(report)
}

/// Other scenarios, with every value compressed that can be.
pub(crate) fn run_others(context: &Context) -> Result<Report> {
    let context = Context { compresses: true, ..context.clone() };
    let mut report = Report::default();
    for run in [crate::differential::run, super::memory::resident::run] {
        report.append(run(&context)?);
    }
    Ok(report)
}
