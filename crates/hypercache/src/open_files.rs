//! The limit of open files: every connection takes one.

use config::Config;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Files that are no clients' connections: links between nodes, the log, snapshots.
const OTHERS: u64 = 128;
/// HTTP connections get at most this part of all files: anybody may open them.
const HTTP_PART: u64 = 4;

/// Raises this process's limit as far as it may. If there cannot be as many clients as `maxclients` says even then, lowers that, as
/// Redis does: clients beyond it are told so, instead of waiting for a connection that cannot be accepted. Returns how many HTTP
/// connections there may be.
pub(crate) fn prepare(config: &Config) -> u32 {
    let directives = &config.directives;
    let Rlimit { maximum, .. } = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum }) {
        tracing::warn!(%error, "the limit of open files could not be raised");
    }
    let Some(files) = getrlimit(Resource::Nofile).current else { return http_api::CONNECTIONS_MAX };
    let http = u32::try_from(files / HTTP_PART).unwrap_or(u32::MAX).clamp(1, http_api::CONNECTIONS_MAX);
    let possible = files.saturating_sub(OTHERS + u64::from(http)).max(1);
    let wanted = directives.maxclients();
    if wanted <= possible {
        return http;
    }
    match directives.set_all(&[("maxclients", &possible.to_string())]) {
        Ok(()) => tracing::warn!(
            "maxclients is {possible} instead of {wanted}: this process may have {files} open files (ulimit -n)"
        ),
        Err(error) => tracing::error!(error, "maxclients cannot be kept with {files} open files"),
    }
    http
}
