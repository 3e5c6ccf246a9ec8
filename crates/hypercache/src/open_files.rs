//! The limit of open files: every connection takes one.

use config::Config;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Files that are no clients' connections: links between nodes, the log, snapshots.
const OTHERS: u64 = 128;
/// With many workers, this many for each instead: its event loop, and two links for each of 14 other nodes.
const OTHERS_PER_WORKER: u64 = 32;
/// HTTP connections get at most this share of all files: they need no authentication.
const HTTP_PART: u64 = 4;
/// What macOS grants when it reports no maximum but refuses an unlimited number.
const OPEN_MAX: u64 = 10_240;

/// Raises the open files limit to its maximum. If `maxclients` still does not fit, lowers that, as Redis
/// does, so that excess clients get an error instead of hanging. Returns the limit on HTTP connections.
pub(crate) fn prepare(config: &Config) -> u32 {
    let directives = &config.directives;
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let raise = |current| setrlimit(Resource::Nofile, Rlimit { current, maximum });
    let raised = raise(maximum).or_else(|error| match (current, maximum) {
        (Some(..OPEN_MAX), None) => raise(Some(OPEN_MAX)),
        _ => Err(error),
    });
    if let Err(error) = raised {
        tracing::warn!(%error, "the limit of open files could not be raised");
    }
    let Some(files) = getrlimit(Resource::Nofile).current else { return http_api::CONNECTIONS_MAX };
    let http = u32::try_from(files / HTTP_PART).unwrap_or(u32::MAX).clamp(1, http_api::CONNECTIONS_MAX);
    let others = (config.io_threads as u64 * OTHERS_PER_WORKER).min(files / 2).max(OTHERS);
    let possible = files.saturating_sub(others + u64::from(http)).max(1);
    let wanted = directives.maxclients();
    if wanted <= possible {
        return http;
    }
    match directives.set_all(&[("maxclients", &possible.to_string())]) {
        Ok(()) => tracing::warn!(
            "maxclients is {possible} instead of {wanted}: this process may have {files} open files (ulimit -n)"
        ),
        Err(error) => tracing::error!(error, "maxclients is too high for {files} open files"),
    }
    http
}
