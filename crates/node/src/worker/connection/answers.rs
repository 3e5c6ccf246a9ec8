//! Replies that a connection gets without routing, and the limits that close it.

use crate::base::{Counter, Limits, Stats};
use crate::worker::connection::Connection;
use crate::worker::env::Env;
use commands::session::ReplyMode;
use protocol::Reply;

/// Output limit of an unauthenticated client: it gets only errors, and may never read them.
const NO_AUTH_OUTPUT_BYTES_MAX: usize = 64 * 1024;

pub(crate) fn answer(
    env: &Env,
    connection: &mut Connection,
    result: Result<(), &str>,
    mode: ReplyMode,
) -> Option<bool> {
    let mut bytes = Vec::new();
    let mut reply = Reply::new(&mut bytes, connection.session.version);
    match result {
        Ok(()) => reply.ok(),
        Err(text) => {
            reply.error(text);
            env.node.stats.of(env.index).error(text.as_bytes());
        }
    }
    if !connection.discards(mode) {
        connection.reply(&bytes);
    }
    Some(result.is_err())
}

pub(crate) fn answer_error(env: &Env, connection: &mut Connection, text: &str, mode: ReplyMode) {
    env.node.stats.of(env.index).error(text.as_bytes());
    connection.session.end_caching();
    if connection.discards(mode) {
        return;
    }
    let mut bytes = Vec::new();
    Reply::new(&mut bytes, connection.session.version).error(text);
    connection.reply(&bytes);
}

/// Whether a client may have this many bytes of requests waiting. If not, it is told so and closed.
pub(crate) fn limit_query(env: &Env, connection: &mut Connection, bytes: usize) -> bool {
    let limit = env.limits.query_bytes_max;
    if bytes > limit {
        // A client that is still sending may never read the error.
        tracing::warn!(client = connection.session.addr, limit, "above client-query-buffer-limit: closed");
        let mode = connection.session.reply_mode;
        answer_error(env, connection, "ERR the request is above client-query-buffer-limit", mode);
        connection.closing = true;
    }
    bytes <= limit
}

/// Disconnects a client whose unsent output exceeds the hard limit.
#[inline]
pub(crate) fn limit_output(connection: &mut Connection, limits: &Limits, stats: &Stats) {
    let limit = match limits.output_bytes_max_normal {
        _ if !connection.session.authenticated => NO_AUTH_OUTPUT_BYTES_MAX,
        0 => usize::MAX,
        limit => limit,
    };
    if connection.unsent_bytes() > limit && !connection.killed {
        // Kill it: open replies must not take the place of the dropped ones.
        (connection.closing, connection.killed) = (true, true);
        stats.add(Counter::OutputLimitCloses, 1);
    }
}
