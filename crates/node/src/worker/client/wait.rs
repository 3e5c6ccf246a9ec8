//! WAIT and WAITAOF: how far replicas and on-disk logs have confirmed a connection's writes.

use super::connection::Connection;
use crate::base::{Delivery, Owner, SlabId};
use crate::worker::{Clients, Env, Queues};
use commands::blocking::milliseconds;
use commands::session::ReplyMode;
use commands::{Args, ConnectionOp, transaction as texts};
use protocol::{Reply, Version};
use std::cell::OnceCell;
use std::time::Duration;
use stdx::Mono;

/// A WAIT that has not been answered.
pub(crate) struct Wait {
    pub(crate) connection: SlabId,
    slot: u64,
    version: Version,
    wanted: Wanted,
    deadline: Option<Mono>,
}

/// What a WAIT waits for.
#[derive(Clone, Copy)]
pub(crate) enum Wanted {
    /// WAIT: the number of replicas.
    Replicas(i64),
    /// WAITAOF: whether this node's log must be durable up to `position`, and how many replicas' logs.
    Logs { own: bool, position: u64, replicas: i64 },
}

impl Env {
    /// Parses the arguments of WAIT or WAITAOF: the condition, and the timeout in milliseconds.
    pub(crate) fn wanted(&self, is_wait: bool, args: Args<'_>) -> Result<(Wanted, u64), String> {
        let number = |at: usize| args.get(at).and_then(protocol::parse_i64).ok_or(texts::NOT_AN_INTEGER);
        let timeout = |at: usize| milliseconds(args.at(at)).map_err(|error| error.to_string());
        if is_wait {
            return Ok((Wanted::Replicas(number(1)?), timeout(2)?));
        }
        let position = self.shared.durability.journal.read().as_ref().map(|journal| journal.position());
        let (own, replicas, timeout) = texts::parse_waitaof(args, position.is_some())?;
        Ok((Wanted::Logs { own, position: position.unwrap_or(u64::MAX), replicas }, timeout))
    }

    pub(crate) fn reply_wait(&self, wanted: Wanted, reply: &mut Reply<'_>) {
        reply_confirmed(wanted, self.confirmed(wanted, &OnceCell::new()), reply);
    }

    /// Whether the local log is durable far enough, and the in-sync replica count (a scan, unless `known`).
    fn confirmed(&self, wanted: Wanted, known: &OnceCell<i64>) -> (bool, i64) {
        let in_sync =
            || *known.get_or_init(|| self.shared.replicas_in_sync(|| self.shared.replication_lag()));
        match wanted {
            Wanted::Replicas(_) => (false, in_sync()),
            Wanted::Logs { position, .. } => {
                let durable = self.shared.durability.durable_up_to.load(std::sync::atomic::Ordering::Acquire);
                // Only with `appendfsync always` does a replica's confirmation say that its log is on disk.
                let confirms =
                    self.shared.durability.journal.read().as_ref().is_some_and(|journal| journal.confirms());
                (position <= durable, if confirms { in_sync() } else { 0 })
            }
        }
    }
}

impl Clients {
    /// Ends a WAIT early (CLIENT UNBLOCK), with the current counts or with an error.
    pub(crate) fn unblock_wait(
        &mut self,
        env: &Env,
        queues: &mut Queues,
        connection: SlabId,
        error: Option<&str>,
    ) {
        if let Some(at) = self.waits.iter().position(|wait| wait.connection == connection) {
            let wait = self.waits.swap_remove(at);
            self.end_wait(
                env,
                queues,
                &wait,
                error.map_or_else(|| Ok(env.confirmed(wait.wanted, &OnceCell::new())), Err),
            );
        }
    }

    fn end_wait(
        &mut self,
        env: &Env,
        queues: &mut Queues,
        wait: &Wait,
        confirmed: Result<(bool, i64), &str>,
    ) {
        let mut bytes = Vec::new();
        let mut reply = Reply::new(&mut bytes, wait.version);
        match confirmed {
            Err(error) => reply.error(error),
            Ok(confirmed) => reply_confirmed(wait.wanted, confirmed, &mut reply),
        }
        let reply_to = env.reply_to(Owner::Connection(wait.connection), wait.slot);
        self.note_blocked(env, reply_to, false);
        queues.deliveries.push_back((reply_to, Delivery::Bytes(bytes)));
    }

    pub(crate) fn check_waits(&mut self, env: &Env, queues: &mut Queues) {
        if self.waits.is_empty() {
            return;
        }
        let (now, in_sync) = (env.now, OnceCell::new());
        for wait in std::mem::take(&mut self.waits) {
            let (own, replicas) = env.confirmed(wait.wanted, &in_sync);
            let is_enough = match wait.wanted {
                Wanted::Replicas(wanted) => replicas >= wanted,
                Wanted::Logs { own: wanted, replicas: others, .. } => own >= wanted && replicas >= others,
            };
            if is_enough || wait.deadline.is_some_and(|deadline| deadline <= now) {
                self.end_wait(env, queues, &wait, Ok((own, replicas)));
            } else {
                self.waits.push(wait);
            }
        }
    }

    pub(crate) fn wait(
        &mut self,
        env: &Env,
        queues: &mut Queues,
        key: SlabId,
        connection: &mut Connection,
        (op, args): (ConnectionOp, Args<'_>),
        mode: ReplyMode,
    ) -> Option<bool> {
        let timeout = match env.wanted(op == ConnectionOp::Wait, args) {
            Ok((_, timeout)) => timeout,
            Err(error) => return env.answer(connection, Err(&error), mode),
        };
        // Replies of earlier writes come first; once they are out, those writes are committed.
        if connection.open_replies() > 0 {
            return None;
        }
        // Only now does the log position cover all of those writes.
        let Ok((wanted, _)) = env.wanted(op == ConnectionOp::Wait, args) else { return None };
        let slot = connection.next_slot();
        let discard = connection.discards(mode);
        connection.await_reply(true, discard);
        let deadline = (timeout > 0).then(|| env.now + Duration::from_millis(timeout));
        let version = connection.session.version;
        self.waits.push(Wait { connection: key, slot, version, wanted, deadline });
        self.note_blocked(env, env.reply_to(Owner::Connection(key), slot), true);
        self.check_waits(env, queues);
        // The connection is taken out of the slab while its command runs.
        connection.session.blocked = self.waits.iter().any(|wait| wait.connection == key);
        Some(false)
    }
}

fn reply_confirmed(wanted: Wanted, (own, replicas): (bool, i64), reply: &mut Reply<'_>) {
    if matches!(wanted, Wanted::Logs { .. }) {
        reply.array(2);
        reply.integer(i64::from(own));
    }
    reply.integer(replicas);
}
