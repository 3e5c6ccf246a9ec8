//! Limits on one connection: its share of a turn, unread output, and idle time.

use super::NO_AUTH_OUTPUT_BYTES_MAX;
use crate::base::{Counter, Limits, SlabId, Stats};
use crate::worker::client::connection::Connection;
use crate::worker::{Clients, Env, Flush, Queues, TURN_TIME};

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

    /// Closes clients that were idle too long.
    pub(crate) fn close_idle(&mut self, env: &Env, queues: &mut Queues) {
        let (now, idle_max) = (env.now, env.limits.idle_seconds_max);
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

impl Env {
    /// Whether this turn has taken so long that other connections must be served first.
    pub(crate) fn is_turn_over(&self) -> bool {
        self.shared.clock.mono().since(self.turn_began) > TURN_TIME
    }

    /// [`Env::is_turn_over`] after a command that began at `started`, by its clock reading if it made one.
    #[inline]
    pub(crate) fn ended_turn(&self, started: stdx::Mono) -> bool {
        if self.now == started { self.is_turn_over() } else { self.now.since(self.turn_began) > TURN_TIME }
    }
}

impl Queues {
    /// Whether this connection must yield before its next command; if so, schedules it to resume.
    pub(crate) fn yields(&mut self, env: &Env, conn_id: SlabId, connection: &mut Connection) -> bool {
        let has_woken = std::mem::take(&mut self.has_woken);
        if env.is_turn_over() {
            self.go_on_next_turn(Flush::Connection(conn_id));
        } else if has_woken {
            // Pending deliveries run first.
            self.ready.push(conn_id);
        } else {
            return false;
        }
        connection.stalled = true;
        true
    }

    /// Schedules the remaining input of a connection or link for the next turn, which starts at once.
    pub(crate) fn go_on_next_turn(&mut self, place: Flush) {
        if !self.unfinished.contains(&place) {
            self.unfinished.push(place);
        }
    }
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
