//! Limits on one connection: its share of a turn, unread output, and idle time.

use crate::base::{Counter, SlabId};
use crate::worker::clients::Clients;
use crate::worker::connection::Connection;
use crate::worker::env::Env;
use crate::worker::queues::{Flush, Queues};
use commands::{ConnectionOp, Flags, Run};

impl Clients {
    /// Closes clients that have read too slowly for too long.
    pub(crate) fn close_slow(&mut self, env: &Env, queues: &mut Queues) {
        for key in self.connections.keys() {
            let Some(connection) = self.get_mut(key) else { continue };
            let limit = match connection.session.subscriptions.total() {
                0 => env.limits.output_soft_normal,
                _ => env.limits.output_soft_pubsub,
            };
            if limit.bytes == 0 || connection.unsent_bytes() <= limit.bytes {
                connection.slow_since = None;
                continue;
            }
            let since = *connection.slow_since.get_or_insert(env.now);
            if env.now.since(since).as_secs() >= limit.seconds {
                self.kill(env, queues, key);
                env.stat(Counter::OutputLimitCloses, 1);
            }
        }
    }

    /// When the cluster becomes a standby, or its data is replaced: what blocked clients wait for will not come.
    #[cold]
    pub(crate) fn unblock_all(&self, env: &Env) {
        for key in self
            .connections
            .keys()
            .into_iter()
            .filter(|key| self.get(*key).is_some_and(|it| it.session.blocked))
        {
            env.node.post(env.index, crate::shared::mail::Mail::Unblock(key, commands::host::Unblock::Error));
        }
    }

    /// Closes the clients that this node has failed for `forward-timeout-ms` by being cut off. Most libraries try
    /// another address only when their connection ends. Those who only inspect the node, or take stale reads, stay.
    pub(crate) fn close_if_cut_off(&mut self, env: &Env, queues: &mut Queues) {
        self.cut_off_since = self.cut_off_since.or(Some(env.now)).filter(|_| env.node.serving.is_cut_off());
        let Some(since) = self.cut_off_since.filter(|_| !env.limits.stale_reads) else { return };
        for key in self.connections.keys() {
            let Some(connection) = self.get_mut(key) else { continue };
            let session = &connection.session;
            let needs_cluster = session.subscriptions.total() > 0
                || commands::lookup::lookup(session.last_command.as_bytes()).is_some_and(|it| {
                    it.flags.has(Flags::WRITE)
                        || it.flags.has(Flags::READONLY)
                        || it.is(ConnectionOp::Exec)
                        || matches!(it.run, Run::Script(_) | Run::Nodes { .. })
                });
            let has_waited = env.now.since(since.max(session.created)) >= env.node.config.forward_timeout;
            if needs_cluster && has_waited && !session.is_loader && !session.readonly {
                // Open replies still go out, but a blocked command's would never come.
                connection.closing = true;
                if session.blocked { self.kill(env, queues, key) } else { self.queue_flush(env, queues, key) }
            }
        }
    }

    /// Closes clients that were idle too long.
    pub(crate) fn close_idle(&mut self, env: &Env, queues: &mut Queues) {
        let now = env.now;
        let idle_max = env.limits.idle_seconds_max;
        if idle_max == 0 {
            return;
        }
        for key in self.connections.keys() {
            let Some(connection) = self.get(key) else { continue };
            let session = &connection.session;
            let quiet = now.since(session.last_interaction).as_secs();
            let waits =
                session.blocked || session.monitoring || connection.deferred > 0 || connection.stalled;
            if quiet > idle_max && session.subscriptions.total() == 0 && !waits {
                self.kill(env, queues, key);
            }
        }
    }
}

/// Whether this connection must yield before its next command; if so, schedules it to resume.
pub(crate) fn yields(queues: &mut Queues, env: &Env, conn_id: SlabId, connection: &mut Connection) -> bool {
    let has_woken = std::mem::take(&mut queues.has_woken);
    if env.is_turn_over() {
        queues.go_on_next_turn(Flush::Connection(conn_id));
    } else if has_woken {
        // Pending deliveries run first.
        queues.ready.push(conn_id);
    } else {
        return false;
    }
    connection.stalled = true;
    true
}
