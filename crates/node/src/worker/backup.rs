//! SYNC: sends a client one RDB file of the whole cluster. See `docs/design/0023-backups.md`.
//!
//! A transaction takes shared locks on all partitions, begins a checkpoint in each, and ends. This worker then
//! fetches chunks from every node, one at a time from each, as fast as the client reads them.

use crate::base::{Delivery, Owner, ReplyTo, SlabId};
use crate::wire::Message;
use crate::wire::backup::{Begun, Chunk, Order};
use crate::worker::Worker;
use crate::worker::connection::Connection;
use crate::worker::connection::answers::answer;
use crate::worker::env::Env;
use crate::worker::fan_out::then::Then;
use crate::worker::queues::Flush;
use crate::worker::request::{Invocation, Outcome, new_meta};
use crate::worker::route::fan_out::send_to_node;
use crate::worker::transaction::scheduling::Hints;
use commands::Args;
use commands::generic::payload::backup::{self as file, Checksum};
use commands::server::sync::{NO_SYNC, SyncOptions};
use commands::session::ReplyMode;
use protocol::{Reply, Version};
use std::borrow::Cow;
use std::collections::VecDeque;
use std::time::Duration;
use stdx::{Mono, NodeId};
use store::Reached;

/// No chunk is added while the client has more than this to read.
const UNREAD_BYTES_MAX: usize = 256 * 1024;
/// A backup fails after this long without progress: Redis's `repl-timeout`.
const STALL_MAX: Duration = Duration::from_secs(60);
const KEEP_PERIOD: Duration = Duration::from_secs(1);
const NOT_READY: &str = "CLUSTERDOWN this node has not joined its cluster yet";
const HAS_MESSAGES: &str = "ERR SYNC is not allowed on a connection that receives messages";

/// The backups that a worker is sending.
#[derive(Default)]
pub(crate) struct Backups(Vec<Backup>);

struct Backup {
    connection: SlabId,
    /// The place of SYNC among the connection's replies. It stays open while the file goes to the output.
    slot: u64,
    options: SyncOptions,
    /// Stands before and after the file, whose length is not known.
    end_mark: String,
    has_begun: bool,
    /// Nodes with keys left, in the order of their turns.
    sources: VecDeque<Source>,
    /// The last chunk ended within a value, so the next must come from the first source again.
    is_within_value: bool,
    checksum: Checksum,
    /// Replies that have arrived: from a node, or from the transaction.
    replies: Vec<(Option<NodeId>, Vec<u8>)>,
    progress_at: Mono,
    keep_at: Mono,
}

struct Source {
    begun: Begun,
    is_asked: bool,
    chunk: Option<Chunk>,
}

impl Backups {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Backup {
    /// Writes all that precedes the keys.
    fn begin(&mut self, env: &Env, checkpoints: &[Begun], out: &mut Vec<u8>) {
        let mut head = file::header(checkpoints.iter().map(|begun| begun.keys).sum(), env.wall.0 / 1_000);
        for user in env.shared.users().iter().filter(|_| self.options.has_users) {
            file::field(file::USER_FIELD, &[user.name(), b" ", &user.rules()].concat(), &mut head);
        }
        let stores = env.shared.stores();
        for store in stores.iter().filter(|_| stores.version() > 0 && !self.options.is_functions_only) {
            file::field(file::STORE_FIELD, commands::stores::definition::line(store).as_bytes(), &mut head);
        }
        for library in env.shared.libraries.current().iter() {
            file::library(&library.shared_source(), &mut head);
        }
        self.checksum.add(&head);
        out.extend_from_slice(format!("$EOF:{}\r\n", self.end_mark).as_bytes());
        out.extend_from_slice(&head);
        self.sources.extend(checkpoints.iter().map(|&begun| Source { begun, is_asked: false, chunk: None }));
        self.has_begun = true;
    }

    /// Passes on what has arrived, as far as the client reads it. Returns whether there is new output.
    fn write(&mut self, env: &Env, connection: &mut Connection) -> Result<bool, String> {
        let before = connection.output.len();
        for (from, reply) in std::mem::take(&mut self.replies) {
            if let Some(source) = self.sources.iter_mut().find(|source| Some(source.begun.node) == from) {
                let name = env.routing.map.member(source.begun.node).map_or("that has left", |it| &it.name);
                source.chunk = Some(Chunk::decode(reply).map_err(|why| format!("node {name}: {why}"))?);
            } else {
                let error = || String::from_utf8_lossy(&reply).trim_start_matches('-').trim_end().to_owned();
                self.begin(env, &Begun::decode_all(&reply).ok_or_else(error)?, &mut connection.output);
            }
        }
        while connection.unread_bytes() <= UNREAD_BYTES_MAX
            && let Some(bytes) = self.next_chunk()
        {
            self.checksum.add(&bytes);
            connection.output.extend_from_slice(&bytes);
            self.progress_at = env.now;
        }
        // This makes a turn begin when the client has read it.
        connection.flow.is_backed_up = connection.unread_bytes() > UNREAD_BYTES_MAX;
        if env.now > self.progress_at + STALL_MAX {
            return Err(format!("the client has stalled for {STALL_MAX:?}"));
        }
        Ok(connection.output.len() > before)
    }

    fn next_chunk(&mut self) -> Option<Vec<u8>> {
        let at =
            if self.is_within_value { 0 } else { self.sources.iter().position(|it| it.chunk.is_some())? };
        let Chunk { bytes, reached } = self.sources.get_mut(at)?.chunk.take()?;
        let source = Source { is_asked: false, ..self.sources.remove(at)? };
        self.is_within_value = reached == Reached::WithinValue;
        match reached {
            Reached::WithinValue => self.sources.push_front(source),
            Reached::NextKey => self.sources.push_back(source),
            Reached::End => {}
        }
        Some(bytes)
    }
}

/// Runs SYNC. Returns whether it has failed, or `None` if it has to wait for earlier replies.
pub(crate) fn begin_backup(
    worker: &mut Worker,
    conn_id: SlabId,
    connection: &mut Connection,
    mode: ReplyMode,
) -> Option<bool> {
    if let Some(refusal) = refusal_of_backup(&worker.env, connection) {
        return answer(&worker.env, connection, Err(refusal), mode);
    }
    if !connection.is_direct() {
        return None;
    }
    let random = &mut worker.env.random;
    let mut backup = Backup {
        connection: conn_id,
        slot: connection.next_slot(),
        options: connection.session.sync,
        end_mark: format!("{:020}{:020}", random.next_u64(), random.next_u64()),
        has_begun: false,
        sources: VecDeque::new(),
        is_within_value: false,
        checksum: Checksum::default(),
        replies: Vec::new(),
        progress_at: worker.env.now,
        keep_at: worker.env.now + KEEP_PERIOD,
    };
    connection.await_reply(true, false);
    if backup.options.is_functions_only {
        backup.begin(&worker.env, &[], &mut connection.output);
    } else {
        tracing::info!(client = connection.session.addr, "backup started");
        worker.env.shared.backups.stats.lock().in_progress += 1;
        let command = commands::table::lookup(b"sync").expect("it is in the table");
        let argv = [&b"sync"[..], backup.end_mark.as_bytes()];
        let mut out = Vec::new();
        let meta = new_meta(&worker.env, 0, Version::Resp2);
        let reply_to = reply_to_backup(worker, conn_id, None);
        let call = Invocation { command, args: Args::new(&argv), meta: &meta, reply_to };
        if worker.transaction_runner().begin_transaction(&call, Hints::default(), &mut out) == Outcome::Ready
        {
            worker.queues.deliveries.push_back((reply_to, Delivery::Bytes(out)));
        }
    }
    worker.backups.0.push(backup);
    Some(false)
}

/// Takes a reply for the backup of this connection.
pub(crate) fn backup_answered(worker: &mut Worker, connection: SlabId, from: Option<NodeId>, reply: Vec<u8>) {
    if let Some(backup) = worker.backups.0.iter_mut().find(|backup| backup.connection == connection) {
        backup.replies.push((from, reply));
        worker.queues.go_on_next_turn(Flush::Connection(connection));
    }
}

/// Advances every backup by at most one chunk of each node.
#[cold]
pub(crate) fn advance_backups(worker: &mut Worker) {
    for mut backup in std::mem::take(&mut worker.backups.0) {
        let connection = worker.clients.get_mut(backup.connection).filter(|it| !it.is_gone && !it.killed);
        let written = connection
            .ok_or_else(|| "the client has disconnected".to_owned())
            .and_then(|connection| backup.write(&worker.env, connection));
        if written == Ok(true) {
            worker.clients.flush_now(&mut worker.queues, backup.connection);
        }
        if written.is_err() || (backup.has_begun && backup.sources.is_empty()) {
            end_backup(worker, &backup, written.err());
            continue;
        }
        let is_keep_due = worker.env.now >= backup.keep_at;
        if is_keep_due {
            backup.keep_at = worker.env.now + KEEP_PERIOD;
        }
        for source in &mut backup.sources {
            if !std::mem::replace(&mut source.is_asked, true) {
                let reply_to = reply_to_backup(worker, backup.connection, Some(source.begun.node));
                order_checkpoint(worker, source.begun, Order::Read, reply_to);
            } else if is_keep_due {
                order_checkpoint(worker, source.begun, Order::Keep, worker.env.discarded_reply());
            }
        }
        worker.backups.0.push(backup);
    }
}

fn reply_to_backup(worker: &mut Worker, connection: SlabId, from: Option<NodeId>) -> ReplyTo {
    let then = Then::Backup { connection, from };
    let op = worker.fan_outs.begin(worker.env.discarded_reply(), Version::Resp2, then, 1);
    worker.env.reply_to(Owner::FanOut(op), 0)
}

fn order_checkpoint(worker: &mut Worker, Begun { node, id, .. }: Begun, order: Order, reply_to: ReplyTo) {
    let message = Message::Backup { order, checkpoint: id };
    send_to_node(worker, node, Cow::Owned(message), reply_to, worker.env.deadline());
}

fn end_backup(worker: &mut Worker, backup: &Backup, failure: Option<String>) {
    for source in &backup.sources {
        order_checkpoint(worker, source.begun, Order::Abandon, worker.env.discarded_reply());
    }
    let mut last = Vec::new();
    match &failure {
        None => {
            backup.checksum.end(&mut last);
            last.extend_from_slice(backup.end_mark.as_bytes());
        }
        Some(why) if !backup.has_begun => Reply::new(&mut last, Version::Resp2).error(why),
        // Also within a value: the file is void anyway, and the client looks at its last bytes.
        Some(why) => file::field(file::ERROR_FIELD, why.as_bytes(), &mut last),
    }
    if let Some(connection) = worker.clients.get_mut(backup.connection) {
        connection.closing = true;
        connection.killed |= worker.env.now > backup.progress_at + STALL_MAX;
    }
    let reply_to = worker.env.reply_to(Owner::Connection(backup.connection), backup.slot);
    worker.queues.deliveries.push_back((reply_to, Delivery::Bytes(last)));
    if !backup.options.is_functions_only {
        count_backup(&worker.env, failure);
    }
}

fn refusal_of_backup(env: &Env, Connection { session, .. }: &Connection) -> Option<&'static str> {
    if !(session.sync.takes_end_mark && session.sync.is_rdb_only) {
        Some(NO_SYNC)
    } else if let Some(refusal) = session.sync.refusal_for(session) {
        Some(refusal)
    } else if session.monitoring || session.tracking.is_some() || session.subscriptions.total() > 0 {
        Some(HAS_MESSAGES)
    } else {
        (env.routing.partitions() == 0).then_some(NOT_READY)
    }
}

fn count_backup(env: &Env, failure: Option<String>) {
    let mut stats = env.shared.backups.stats.lock();
    stats.in_progress -= 1;
    if let Some(reason) = failure {
        stats.failed += 1;
        tracing::warn!(reason, "backup failed");
    } else {
        stats.completed += 1;
        stats.last_success_unix_seconds = env.wall.0 / 1_000;
        tracing::info!("backup sent");
    }
}
