//! MONITOR: streams the commands that clients send to this node.
//!
//! As in Redis, a command is shown once it has run; a read also if its reply is not known yet. While any client
//! monitors, no command takes the fast path. Forwarded commands are shown only on their client's node,
//! and so are the calls of their scripts.

use crate::base::{Counter, SlabId, Subscriber};
use crate::shared::shortcuts::Reason;
use crate::worker::clients::Clients;
use crate::worker::connection::Connection;
use crate::worker::env::Env;
use crate::worker::queues::Queues;

impl Clients {
    /// Writes one line to a MONITOR client, unless it is of a database that the client may not use.
    pub(crate) fn show_line(&mut self, env: &Env, queues: &mut Queues, conn_id: SlabId, line: &[u8]) {
        let Some(connection) = self.get_mut(conn_id) else { return };
        let user = &connection.session.user;
        let is_hidden = user.is_limited_to_databases()
            && !database_of_line(line).is_some_and(|db| user.may_use_database(db));
        if !connection.session.monitoring || is_hidden {
            return;
        }
        connection.reply(line);
        let limit = env.limits.output_bytes_max_pubsub;
        if limit > 0 && connection.unsent_bytes() > limit {
            (connection.closing, connection.killed) = (true, true);
            env.stat(Counter::OutputLimitCloses, 1);
        }
        self.queue_flush(env, queues, conn_id);
    }
}

fn subscriber(env: &Env, connection: SlabId) -> Subscriber {
    Subscriber { worker: env.worker(), connection }
}

/// Puts the connection in MONITOR mode.
pub(crate) fn begin_monitoring(env: &Env, conn_id: SlabId, connection: &mut Connection) {
    if std::mem::replace(&mut connection.session.monitoring, true) {
        return;
    }
    let mut monitors = env.shared.telemetry.monitors.lock();
    monitors.push(subscriber(env, conn_id));
    env.node.shortcuts.set(Reason::Monitored, true);
}

/// Ends MONITOR mode for a connection.
pub(crate) fn end_monitoring(env: &Env, key: SlabId) {
    if !env.node.is_monitored() {
        return;
    }
    let who = subscriber(env, key);
    let mut monitors = env.shared.telemetry.monitors.lock();
    monitors.retain(|other| *other != who);
    env.node.shortcuts.set(Reason::Monitored, !monitors.is_empty());
}

/// The database in a line of [`commands::server::monitor::line`], which may come from another node: `+time [db client] ...`.
fn database_of_line(line: &[u8]) -> Option<u8> {
    let number = line.split(|byte| *byte == b' ').nth(1)?.strip_prefix(b"[")?;
    u8::try_from(protocol::parse_i64(number)?).ok()
}
