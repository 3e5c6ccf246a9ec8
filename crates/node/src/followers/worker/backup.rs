//! Sends a client one RDB file of the whole cluster, for SYNC or a follower. See `docs/internals/design/0023-backups.md`.
//!
//! A transaction takes shared locks on all partitions, begins a checkpoint in each, and ends. This worker then
//! fetches chunks from every node, one at a time from each, as fast as the client reads them.

use super::{Feeder, FeederRequest};
use crate::base::{Delivery, Owner, ReplyTo, SlabId};
use crate::followers::wire::backup::Wishes;
use crate::followers::wire::backup::{Begun, Chunk, Order};
use crate::wire::Message;
use crate::worker::connection::Connection;
use crate::worker::connection::answers::answer;
use crate::worker::env::Env;
use crate::worker::fan_out::then::Then;
use crate::worker::queues::Flush;
use commands::follower::Capabilities;
use commands::server::sync::{NO_SYNC, SyncOptions};
use commands::session::ReplyMode;
use protocol::{Reply, Version};
use rdb::backup::{self as file, Checksum};
use std::collections::VecDeque;
use std::time::Duration;
use stdx::{Mono, NodeId};
use store::Reached;

/// No chunk is added while the client has more than this to read.
pub(super) const UNREAD_BYTES_MAX: usize = 256 * 1024;
/// A backup fails after this long without progress.
const STALL_MAX: Duration = Duration::from_secs(60);
const KEEP_PERIOD: Duration = Duration::from_secs(1);
const NOT_READY: &str = "CLUSTERDOWN this node has not joined its cluster yet";
const HAS_MESSAGES: &str = "ERR SYNC is not allowed on a connection that receives messages";

/// The backups that a worker is sending.
#[derive(Default)]
pub(crate) struct Backups {
    running: Vec<Backup>,
    /// For the feeds, by connection: the cut of each partition, or why it has failed.
    pub(super) ended: Vec<(SlabId, Result<Vec<u64>, String>)>,
}

pub(super) enum Purpose {
    /// SYNC, with its place among the connection's replies. That stays open while the file goes to the output.
    File { slot: u64 },
    /// Only looks for what a replica cannot hold.
    Check(Capabilities),
    /// The full sync of a follower.
    Sync { follower: u64, replid: String, whole_json: bool },
}

struct Backup {
    connection: SlabId,
    purpose: Purpose,
    cuts: Vec<(stdx::PartitionId, u64)>,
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
    pub(super) fn has(&self, connection: SlabId) -> bool {
        self.running.iter().any(|it| it.connection == connection)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.running.is_empty()
    }
}

impl Backup {
    /// Writes all that precedes the keys.
    fn begin(&mut self, env: &Env, checkpoints: &[Begun], out: &mut Vec<u8>) {
        self.sources.extend(checkpoints.iter().cloned().map(|begun| Source {
            begun,
            is_asked: false,
            chunk: None,
        }));
        self.cuts = checkpoints.iter().flat_map(|begun| begun.cuts.iter().copied()).collect();
        self.cuts.sort_unstable();
        self.has_begun = true;
        match &self.purpose {
            Purpose::Check(_) => return,
            Purpose::Sync { replid, .. } => {
                out.extend_from_slice(format!("+FULLRESYNC {replid} 0\r\n").as_bytes());
            }
            Purpose::File { .. } => {}
        }
        let mut head = file::header(checkpoints.iter().map(|begun| begun.keys).sum(), env.wall.0 / 1_000);
        if self.options.is_valkey {
            head[..file::VALKEY_MAGIC.len()].copy_from_slice(file::VALKEY_MAGIC);
        }
        write_metadata(env, self.options.has_users, !self.options.is_functions_only, &mut head);
        if self.options.standby.is_some() {
            // It defines the stores before it loads their keys.
            let mut metadata = Vec::new();
            write_metadata_for_standby(env, &mut metadata);
            self.options.write(&metadata, out);
        }
        self.checksum.add(&head);
        self.options.write(format!("$EOF:{}\r\n", self.end_mark).as_bytes(), out);
        self.options.write(&head, out);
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
            if let Purpose::Check(capabilities) = self.purpose {
                capabilities.check_census(&bytes)?;
            } else {
                self.checksum.add(&bytes);
                self.options.write(&bytes, &mut connection.output);
            }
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
    feeder: &mut Feeder<'_>,
    conn_id: SlabId,
    connection: &mut Connection,
    mode: ReplyMode,
) -> Option<bool> {
    let options = connection.session.sync;
    if let Some(refusal) =
        refusal_of_sync(feeder.env, connection).or((!options.is_rdb_only).then_some(NO_SYNC))
    {
        return answer(feeder.env, connection, Err(refusal), mode);
    }
    if !connection.is_direct() {
        return None;
    }
    let slot = connection.next_slot();
    connection.await_reply(true, false);
    if !options.is_functions_only {
        tracing::info!(client = connection.session.addr, "backup started");
        feeder.env.shared.backups.stats.lock().in_progress += 1;
    }
    start(feeder, conn_id, options, Purpose::File { slot });
    Some(false)
}

pub(super) fn start(feeder: &mut Feeder<'_>, conn_id: SlabId, options: SyncOptions, purpose: Purpose) {
    let mut wishes = Wishes { is_for_valkey: options.is_valkey, ..Wishes::default() };
    match purpose {
        Purpose::File { .. } => {}
        Purpose::Check(_) => wishes.is_census = true,
        Purpose::Sync { follower, whole_json, .. } => {
            (wishes.follower, wishes.whole_json) = (Some(follower), whole_json);
        }
    }
    let random = &mut feeder.env.random;
    let mut backup = Backup {
        connection: conn_id,
        purpose,
        options,
        cuts: Vec::new(),
        end_mark: format!("{:020}{:020}", random.next_u64(), random.next_u64()),
        has_begun: false,
        sources: VecDeque::new(),
        is_within_value: false,
        checksum: Checksum::default(),
        replies: Vec::new(),
        progress_at: feeder.env.now,
        keep_at: feeder.env.now + KEEP_PERIOD,
    };
    if options.is_functions_only {
        backup.replies.push((None, b"*0\r\n".to_vec()));
    } else {
        let reply_to = reply_to_backup(feeder, conn_id, None);
        feeder.requests.push((FeederRequest::Checkpoints(wishes.behind(&backup.end_mark)), reply_to));
    }
    feeder.backups.running.push(backup);
    feeder.queues.go_on_next_turn(Flush::Connection(conn_id));
}

/// Takes a reply for the backup of this connection.
pub(crate) fn backup_answered(
    feeder: &mut Feeder<'_>,
    connection: SlabId,
    from: Option<NodeId>,
    reply: Vec<u8>,
) {
    if let Some(backup) = feeder.backups.running.iter_mut().find(|backup| backup.connection == connection) {
        backup.replies.push((from, reply));
        feeder.queues.go_on_next_turn(Flush::Connection(connection));
    }
}

/// Advances every backup by at most one chunk of each node.
#[cold]
pub(crate) fn advance_backups(feeder: &mut Feeder<'_>) {
    for mut backup in std::mem::take(&mut feeder.backups.running) {
        let connection = feeder.clients.get_mut(backup.connection).filter(|it| !it.is_gone && !it.killed);
        let written =
            connection.ok_or_else(|| "the client has disconnected".to_owned()).and_then(|connection| {
                feeder.spare_buffers.lend_output(connection);
                backup.write(feeder.env, connection)
            });
        if written == Ok(true) {
            feeder.clients.flush_now(feeder.queues, backup.connection);
        }
        if written.is_err() || (backup.has_begun && backup.sources.is_empty()) {
            end_backup(feeder, &backup, written.err());
            continue;
        }
        let is_keep_due = feeder.env.now >= backup.keep_at;
        if is_keep_due {
            backup.keep_at = feeder.env.now + KEEP_PERIOD;
        }
        for source in &mut backup.sources {
            if !std::mem::replace(&mut source.is_asked, true) {
                let reply_to = reply_to_backup(feeder, backup.connection, Some(source.begun.node));
                order_checkpoint(feeder, &source.begun, Order::Read, reply_to);
            } else if is_keep_due {
                order_checkpoint(feeder, &source.begun, Order::Keep, feeder.env.discarded_reply());
            }
        }
        feeder.backups.running.push(backup);
    }
}

fn reply_to_backup(feeder: &mut Feeder<'_>, connection: SlabId, from: Option<NodeId>) -> ReplyTo {
    let then = Then::Backup { connection, from };
    let op = feeder.fan_outs.begin(feeder.env.discarded_reply(), Version::Resp2, then, 1);
    feeder.env.reply_to(Owner::FanOut(op), 0)
}

fn order_checkpoint(
    feeder: &mut Feeder<'_>,
    &Begun { node, id, .. }: &Begun,
    order: Order,
    reply_to: ReplyTo,
) {
    let message = Message::Backup { order, checkpoint: id };
    feeder.requests.push((FeederRequest::ToNode(node, message), reply_to));
}

fn end_backup(feeder: &mut Feeder<'_>, backup: &Backup, failure: Option<String>) {
    for source in &backup.sources {
        order_checkpoint(feeder, &source.begun, Order::Abandon, feeder.env.discarded_reply());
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
    let Purpose::File { slot } = backup.purpose else {
        if let (Purpose::Sync { .. }, Some(connection)) =
            (&backup.purpose, feeder.clients.get_mut(backup.connection))
        {
            match backup.has_begun {
                true => backup.options.write(&last, &mut connection.output),
                false => connection.output.append(&mut last),
            }
            feeder.clients.flush_now(feeder.queues, backup.connection);
        }
        let cuts = backup.cuts.iter().map(|(_, cut)| *cut).collect();
        return feeder.backups.ended.push((backup.connection, failure.map_or(Ok(cuts), Err)));
    };
    if let Some(connection) = feeder.clients.get_mut(backup.connection) {
        connection.closing = true;
        connection.killed |= feeder.env.now > backup.progress_at + STALL_MAX;
    }
    let reply_to = feeder.env.reply_to(Owner::Connection(backup.connection), slot);
    feeder.queues.deliveries.push_back((reply_to, Delivery::Bytes(last)));
    if !backup.options.is_functions_only {
        count_backup(feeder.env, failure);
    }
}

pub(super) fn refusal_of_sync(env: &Env, Connection { session, .. }: &Connection) -> Option<&'static str> {
    if !session.sync.takes_end_mark {
        Some(NO_SYNC)
    } else if session.sync.standby == Some(env.routing.map.cluster_id) {
        Some(commands::server::standby::FOLLOWS_ITSELF)
    } else if session.sync.is_valkey && env.routing.map.feature_level() < cluster::FeatureLevel::V0_2 {
        Some(crate::base::errors::TOO_NEW)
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

/// A backup without keys.
pub(super) fn write_metadata_for_standby(env: &Env, out: &mut Vec<u8>) {
    let mut bytes = file::header(0, env.wall.0 / 1_000);
    write_metadata(env, true, true, &mut bytes);
    let mut checksum = Checksum::default();
    checksum.add(&bytes);
    checksum.end(&mut bytes);
    protocol::encode_command(out, &[&b"REPLCONF"[..], b"METADATA", &bytes]);
}

fn write_metadata(env: &Env, has_users: bool, has_stores: bool, out: &mut Vec<u8>) {
    for user in env.shared.users().iter().filter(|_| has_users) {
        file::field(file::USER_FIELD, &[user.name(), b" ", &user.rules()].concat(), out);
    }
    let stores = env.shared.stores();
    for store in stores.iter().filter(|_| stores.version() > 0 && has_stores) {
        file::field(file::STORE_FIELD, commands::stores::definition::line(store).as_bytes(), out);
    }
    // A cluster that was upgraded has no rules because it never had any, which is no reason to remove another's.
    if has_stores && (!stores.prefix_rules().is_empty() || stores.prefix_rules_changed_at() > 0) {
        file::field(
            file::PLACEMENT_FIELD,
            &commands::stores::prefix_rules::encode(stores.prefix_rules()),
            out,
        );
    }
    for index in stores.indexes().values().filter(|_| has_stores) {
        file::field(file::INDEX_FIELD, &commands::search::encode(index), out);
    }
    for library in env.shared.libraries.current().iter() {
        file::library(&library.shared_source(), out);
    }
}
