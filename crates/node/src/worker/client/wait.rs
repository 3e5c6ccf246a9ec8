//! WAIT and WAITAOF: how far replicas and on-disk logs have confirmed a connection's writes.
//!
//! Those writes may have run on any node. Where their replies do not prove enough (`acks primary`, or a log
//! that is synced later), every node is asked to confirm all that it has written so far.

use super::connection::Connection;
use crate::base::{Delivery, Owner, ReplyTo, SlabId};
use crate::wire::query::Topic;
use crate::worker::poll::Poll;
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
    progress: Progress,
}

/// What the nodes have confirmed to a WAIT.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Progress {
    /// They are not asked: this node's own state decides.
    Local,
    Asking(Topic),
    Confirmed,
    /// A node has failed or has no log, so the writes will never be confirmed.
    Failed,
}

impl Wait {
    /// As [`Env::confirmed`], for all nodes.
    fn confirmed(&self, env: &Env, known: &OnceCell<i64>) -> (bool, i64) {
        match self.progress {
            Progress::Local => env.confirmed(self.wanted, known),
            Progress::Asking(_) | Progress::Failed => (false, 0),
            Progress::Confirmed => (true, env.shared.fewest_replicas()),
        }
    }

    fn is_for(&self, reply_to: ReplyTo) -> bool {
        (Owner::Connection(self.connection), self.slot) == (reply_to.owner, reply_to.slot)
    }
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

    /// What the nodes must confirm first, if anything.
    fn first_to_confirm(&self, wanted: Wanted) -> Option<Topic> {
        let syncs_later = || self.shared.durability.journal.read().as_ref().is_some_and(|it| !it.confirms());
        match wanted {
            _ if !self.routing.can_query() => None,
            Wanted::Replicas(..=0) | Wanted::Logs { own: false, replicas: 0, .. } => None,
            Wanted::Logs { .. } if !syncs_later() => None,
            _ if !self.shared.config.wait_for_in_sync => Some(Topic::Replicated),
            Wanted::Logs { .. } => Some(Topic::Durable),
            Wanted::Replicas(_) => None,
        }
    }

    /// How many replicas end a wait for `wanted`. Each node that INFO lists replicates only some partitions,
    /// so a client that asks for as many is answered once its writes have all the copies they will ever get.
    fn enough_replicas(&self, wanted: i64) -> i64 {
        let is_listed = wanted <= self.routing.followers.len() as i64;
        if is_listed { wanted.min(i64::from(self.routing.map.replication_factor) - 1) } else { wanted }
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
                error.map_or_else(|| Ok(wait.confirmed(env, &OnceCell::new())), Err),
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

    /// Whether the WAIT that replies there is still unanswered.
    pub(crate) fn is_waiting(&self, reply_to: ReplyTo) -> bool {
        self.waits.iter().any(|wait| wait.is_for(reply_to))
    }

    /// The poll of a WAIT has ended.
    pub(crate) fn advance_wait(
        &mut self,
        env: &Env,
        queues: &mut Queues,
        reply_to: ReplyTo,
        is_confirmed: bool,
    ) {
        let Some(wait) = self.waits.iter_mut().find(|wait| wait.is_for(reply_to)) else { return };
        wait.progress = match (wait.progress, wait.wanted) {
            _ if !is_confirmed => Progress::Failed,
            (Progress::Asking(Topic::Replicated), Wanted::Logs { .. }) => {
                queues.polls.push(Poll::of_wait(env, Topic::Durable, reply_to));
                Progress::Asking(Topic::Durable)
            }
            _ => Progress::Confirmed,
        };
        self.check_waits(env, queues);
    }

    pub(crate) fn check_waits(&mut self, env: &Env, queues: &mut Queues) {
        if self.waits.is_empty() {
            return;
        }
        let (now, in_sync) = (env.now, OnceCell::new());
        for wait in std::mem::take(&mut self.waits) {
            let (own, replicas) = wait.confirmed(env, &in_sync);
            let is_enough = match wait.wanted {
                Wanted::Replicas(wanted) => replicas >= env.enough_replicas(wanted),
                Wanted::Logs { own: wanted, replicas: others, .. } => {
                    own >= wanted && replicas >= env.enough_replicas(others)
                }
            };
            if is_enough
                || wait.progress == Progress::Failed
                || wait.deadline.is_some_and(|deadline| deadline <= now)
            {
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
        let (reply_to, topic) = (env.reply_to(Owner::Connection(key), slot), env.first_to_confirm(wanted));
        queues.polls.extend(topic.map(|topic| Poll::of_wait(env, topic, reply_to)));
        let progress = topic.map_or(Progress::Local, Progress::Asking);
        self.waits.push(Wait { connection: key, slot, version, wanted, deadline, progress });
        self.note_blocked(env, reply_to, true);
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
