//! Random programs in redis-server and in HyperCache: see [`crate::differential`].

use crate::differential;
use harness::Result;
use harness::context::Context;
use harness::report::Report;

/// Runs it.
pub(crate) fn run(context: &Context) -> Result<Report> {
    differential::run(context)
}
