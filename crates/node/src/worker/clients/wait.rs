//! WAIT and WAITAOF: how far replicas and on-disk logs have confirmed a connection's writes.
//!
//! Those writes may have run on any node. Where their replies do not prove enough (`acks primary`, or a log
//! that is synced later), every node is asked to confirm all that it has written so far. A command
//! that must not wait asks only how far each node has come.

use crate::base::wait::{Confirmed, Wanted};
use crate::base::{Argv, Delivery, Owner, ReplyTo, SlabId};
use crate::wire::query::{CommandQuery, Query};
use crate::worker::clients::Clients;
use crate::worker::connection::Connection;
use crate::worker::connection::answers::answer;
use crate::worker::env::Env;
use crate::worker::fan_out::FanOut;
use crate::worker::fan_out::then::AfterQuery;
use crate::worker::queues::Queues;
use cluster::FeatureLevel;
use commands::other_nodes::Answers;
use commands::{Args, ConnectionOp};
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
    Asking(Stage),
    Confirmed,
    /// A node has failed or has no log, so the writes will never be confirmed.
    Failed,
}

/// How far the nodes' writes must have come.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Replicated,
    Durable,
}

impl Stage {
    fn query(self) -> Query {
        match self {
            Stage::Replicated => Query::Replicated,
            Stage::Durable => Query::Durable,
        }
    }
}

impl Wait {
    /// As [`confirmed_here`], for all nodes.
    fn confirmed(&self, env: &Env, known: &OnceCell<i64>) -> Confirmed {
        match self.progress {
            Progress::Local => confirmed_here(env, self.wanted, known),
            Progress::Asking(_) | Progress::Failed => Confirmed::default(),
            Progress::Confirmed => Confirmed { is_on_disk: true, replicas: env.node.fewest_replicas() },
        }
    }

    fn is_for(&self, reply_to: ReplyTo) -> bool {
        (Owner::Connection(self.connection), self.slot) == (reply_to.owner, reply_to.slot)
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

    fn end_wait(&mut self, env: &Env, queues: &mut Queues, wait: &Wait, confirmed: Result<Confirmed, &str>) {
        let mut bytes = Vec::new();
        let mut reply = Reply::new(&mut bytes, wait.version);
        match confirmed {
            Err(error) => reply.error(error),
            Ok(confirmed) => wait.wanted.reply(confirmed, &mut reply),
        }
        let reply_to = env.reply_to(Owner::Connection(wait.connection), wait.slot);
        self.note_blocked(env, reply_to, false);
        queues.deliveries.push_back((reply_to, Delivery::Bytes(bytes)));
    }

    /// Whether the WAIT that replies there is still unanswered.
    pub(crate) fn is_waiting(&self, reply_to: ReplyTo) -> bool {
        self.waits.iter().any(|wait| wait.is_for(reply_to))
    }

    /// The query of a WAIT has ended.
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
            (Progress::Asking(Stage::Replicated), Wanted::Logs { .. }) => {
                queues.fan_outs.push(FanOut::of_wait(env, Query::Durable, reply_to));
                Progress::Asking(Stage::Durable)
            }
            _ => Progress::Confirmed,
        };
        self.check_waits(env, queues);
    }

    pub(crate) fn check_waits(&mut self, env: &Env, queues: &mut Queues) {
        if self.waits.is_empty() {
            return;
        }
        let now = env.now;
        let in_sync = OnceCell::new();
        for wait in std::mem::take(&mut self.waits) {
            let confirmed = wait.confirmed(env, &in_sync);
            if wait.wanted.is_met_by(confirmed)
                || wait.progress == Progress::Failed
                || wait.deadline.is_some_and(|deadline| deadline <= now)
            {
                self.end_wait(env, queues, &wait, Ok(confirmed));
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
        op: ConnectionOp,
        args: Args<'_>,
    ) -> Option<bool> {
        let mode = connection.session.reply_mode;
        let (wanted, timeout) = match env.shared.durability.parse_wait(op, args) {
            Ok(parsed) => parsed,
            Err(error) => return answer(env, connection, Err(&error), mode),
        };
        // Replies of earlier writes come first; once they are out, those writes are committed, and the log
        // position covers them.
        if connection.open_replies() > 0 {
            return None;
        }
        let slot = connection.next_slot();
        let version = connection.session.version;
        let reply_to = env.reply_to(Owner::Connection(key), slot);
        let discard = connection.discards(mode);
        connection.await_reply(true, discard);
        if wanted.is_met_by(Confirmed::default()) {
            let mut bytes = Vec::new();
            if let Some(query) = answer_wait(env, op, args, None, &mut Reply::new(&mut bytes, version)) {
                let command = commands::find(args).expect("it has been found before");
                let argv = Argv::copy_of(args.as_slice());
                let then = AfterQuery::Rerun { conn_id: key, command, argv, reply_to };
                queues.fan_outs.push(FanOut::of_question(env, query, then));
            } else {
                queues.deliveries.push_back((reply_to, Delivery::Bytes(bytes)));
            }
            return Some(false);
        }
        let deadline = (timeout > 0).then(|| env.now + Duration::from_millis(timeout));
        let stage = first_to_confirm(env, wanted);
        queues.fan_outs.extend(stage.map(|stage| FanOut::of_wait(env, stage.query(), reply_to)));
        let progress = stage.map_or(Progress::Local, Progress::Asking);
        self.waits.push(Wait { connection: key, slot, version, wanted, deadline, progress });
        self.note_blocked(env, reply_to, true);
        self.check_waits(env, queues);
        // The connection is taken out of the slab while its command runs.
        connection.session.blocked = self.waits.iter().any(|wait| wait.connection == key);
        Some(false)
    }
}

/// Answers a WAIT or WAITAOF that does not wait: one in a MULTI, or one that asks for nothing. Where the
/// other nodes must be asked, the first call returns the query, and a second takes their `answers`.
pub(crate) fn answer_wait(
    env: &Env,
    op: ConnectionOp,
    args: Args<'_>,
    answers: Option<Answers>,
    reply: &mut Reply<'_>,
) -> Option<CommandQuery> {
    let wanted = match env.shared.durability.parse_wait(op, args) {
        Ok((wanted, _)) => wanted,
        Err(error) => {
            reply.error(&error);
            return None;
        }
    };
    let confirmed = match answers {
        None if asks_for_counts(env, wanted) => {
            return Some(CommandQuery { query: Query::Confirmed, is_change: false });
        }
        Some(Answers { replies, silent }) if silent.is_empty() => {
            let others = replies.iter().map(|(_, value)| Confirmed::decode(value).unwrap_or_default());
            others.fold(confirmed_here(env, wanted, &OnceCell::new()), Confirmed::and)
        }
        _ => env.shared.durability.confirmed_for_certain(&env.node, wanted),
    };
    wanted.reply(confirmed, reply);
    None
}

fn asks_for_counts(env: &Env, wanted: Wanted) -> bool {
    env.routing.map.feature_level() >= FeatureLevel::V0_2
        && env.shared.durability.depends_on_other_nodes(&env.node, wanted)
}

/// What the nodes must confirm first, if anything.
fn first_to_confirm(env: &Env, wanted: Wanted) -> Option<Stage> {
    match wanted {
        _ if !env.shared.durability.depends_on_other_nodes(&env.node, wanted) => None,
        // Without a log there is nothing to confirm, and with one that is synced at once only replicas.
        Wanted::Logs { position: u64::MAX, .. } => None,
        Wanted::Logs { replicas: 0, .. } if !env.shared.durability.syncs_later() => None,
        _ if env.node.config.wait_for_in_sync => Some(Stage::Durable),
        _ => Some(Stage::Replicated),
    }
}

/// Counting the replicas that do not lag takes a scan, unless it is `known`.
fn confirmed_here(env: &Env, wanted: Wanted, known: &OnceCell<i64>) -> Confirmed {
    let count = || env.node.replicas_in_sync(|| env.shared.replication_lag());
    env.shared.durability.confirmed_here(wanted, || *known.get_or_init(count))
}
