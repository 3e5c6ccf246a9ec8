//! PSYNC: feeds a Redis replica or a standby with the whole cluster (`docs/internals/design/0032-followers.md`).
//!
//! ```text
//! Resuming --too far behind--> Checking (only a Redis) --> Syncing --> Loading --first ACK--> Streaming
//!     `--------------------------------------------------------------------------------------------^
//! ```

mod batch;
mod stream;

use self::batch::{Batch, Outcome};
use super::{Feeder, FeederRequest};
use crate::base::{Owner, SlabId};
use crate::cuts::clock::CUT_PERIOD;
use crate::followers::wire::feed::Pull;
use crate::followers::worker::backup;
use crate::followers::worker::backup::{Purpose, UNREAD_BYTES_MAX};
use crate::wire::Message;
use crate::worker::connection::Connection;
use crate::worker::connection::answers::answer;
use crate::worker::env::Env;
use crate::worker::fan_out::then::Then;
use crate::worker::queues::Flush;
use commands::Args;
use commands::follower::Capabilities;
use commands::server::sync::SyncOptions;
use commands::session::ReplyMode;
use protocol::{Version, encode_command};
use std::time::Duration;
use stdx::Mono;

/// Most followers that one node feeds at a time.
const FOLLOWERS_MAX: usize = 16;
/// A follower hears something so often.
const HEARTBEAT_PERIOD: Duration = Duration::from_millis(100);
/// A Redis asks again every second, but the keys are searched only so often.
const REFUSAL_LIFE: Duration = Duration::from_secs(5);
/// Most batches that a Redis may leave unacknowledged before it gets no more.
const UNACKNOWLEDGED_MAX: usize = 4_096;
/// Writes that were running when a standby asked for the rest end within so many cuts.
const DRAIN_CUTS: u64 = 5;
/// Partitions empty a store within so many cuts of each other, unless some did before the snapshot.
const TORN_CUTS_MAX: u64 = 500;
const PING: &[u8] = b"*1\r\n$4\r\nPING\r\n";
const OVERRUN: &str = "it is further behind than repl-backlog-size allows";
const TORN: &str = "some partitions have gone back to before a change of the stores, so it needs a full sync";
const HAS_LOST_KEYS: &str = "NOMASTERLINK this cluster has lost keys that the replica still has. To keep them, run \
    REPLICAOF NO ONE at the replica. To discard them, then run its REPLICAOF again, or set on-source-loss follow here";

/// The followers that a worker feeds.
#[derive(Default)]
pub(crate) struct Feeds(Vec<Feed>);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    New,
    Resuming,
    Checking,
    Syncing,
    Loading,
    Streaming,
}

struct Feed {
    connection: SlabId,
    client: u64,
    options: SyncOptions,
    /// The node's own promotion has asked, only to begin a backlog.
    is_own: bool,
    /// The history and term of the cluster that the follower means to copy.
    lineage: Option<(u64, u64)>,
    stage: Stage,
    /// The next, or the one in flight.
    pull: Pull,
    is_asked: bool,
    replies: Option<Vec<Vec<u8>>>,
    pull_at: Mono,
    torn_since: Option<u64>,
    /// The bytes of the stream so far, which a Redis counts.
    offset: u64,
    /// The last cut with changes that a standby was sent.
    changed_in: u64,
    /// A standby is told when it has been sent this cut.
    drained_in: Option<u64>,
    metadata: Option<[u64; 3]>,
    sent_at: Mono,
    heard_at: Mono,
}

impl Feeds {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn next_tick(&self, now: Mono, next: Mono) -> Mono {
        if self.is_empty() { next } else { next.min(now + CUT_PERIOD / 2) }
    }
}

/// Runs PSYNC. Returns whether it has failed, or `None` if it has to wait for earlier replies.
pub(crate) fn begin_feed(
    feeder: &mut Feeder<'_>,
    conn_id: SlabId,
    connection: &mut Connection,
    args: Args<'_>,
    mode: ReplyMode,
) -> Option<bool> {
    let env = &*feeder.env;
    let is_fed = feeder.feeds.0.iter().any(|feed| feed.connection == conn_id);
    let refusal = backup::refusal_of_sync(env, connection)
        .or((env.routing.map.feature_level() < cluster::FeatureLevel::V0_2)
            .then_some(crate::base::errors::TOO_NEW))
        .or(is_of_lost_history(env, args.at(1)).then_some(HAS_LOST_KEYS))
        .or(is_fed.then_some("ERR this connection is being fed already"))
        .or((env.shared.followers.infos().len() >= FOLLOWERS_MAX)
            .then_some("NOMASTERLINK this node has too many followers: use another"));
    if let Some(refusal) = refusal {
        return answer(env, connection, Err(refusal), mode);
    }
    if !connection.is_direct() {
        return None;
    }
    let session = &mut connection.session;
    session.no_evict = true;
    let options = session.sync;
    let address = match (session.addr.rsplit_once(':'), options.listening_port) {
        (Some((host, _)), Some(port)) => format!("{host}:{port}"),
        _ => session.addr.clone(),
    };
    let follower =
        options.standby.unwrap_or_else(|| stdx::hash::hash64(env.routing.me.0, address.as_bytes()));
    let offset = protocol::parse_i64(args.at(2)).and_then(|it| u64::try_from(it).ok()?.checked_sub(1));
    let after = env.shared.followers.with_follower(follower, |known| {
        (known.client, known.stored) = (Some((session.id, address)), 0);
        let after = if options.standby.is_some() {
            let is_known =
                args.at(1) == cluster_replid(env).as_bytes() && offset <= Some(env.shared.cuts.present());
            is_known.then_some(vec![offset?])
        } else {
            known.offsets.retain(|(end, _)| Some(*end) == offset && args.at(1) == known.replid.as_bytes());
            known.offsets.back().map(|(_, cuts)| cuts.clone())
        };
        after.filter(|cuts| cuts.iter().all(|cut| *cut >= known.torn_at))
    });
    feeder.feeds.0.push(Feed {
        connection: conn_id,
        client: session.id,
        is_own: session.is_loader,
        options,
        lineage: if options.has_greeted { options.lineage } else { present_lineage(env) },
        stage: if after.is_some() { Stage::Resuming } else { Stage::New },
        pull: first_pull(follower, after.unwrap_or_default()),
        is_asked: false,
        replies: None,
        pull_at: env.now,
        torn_since: None,
        offset: offset.unwrap_or(0),
        changed_in: 0,
        drained_in: None,
        metadata: None,
        sent_at: env.now,
        heard_at: env.now,
    });
    Some(false)
}

/// A cut means the same on every node, so a standby can go on at any.
fn cluster_replid(env: &Env) -> String {
    format!("{:040x}", env.routing.map.cluster_id)
}

fn present_lineage(env: &Env) -> Option<(u64, u64)> {
    env.routing.lineage.map(|it| (it.timeline.history, it.term))
}

/// The id of a Redis's stream begins with the cluster's id and its history, and ends with 16 random digits.
fn replid_prefix(env: &Env) -> String {
    let (cluster, history) =
        env.routing.lineage.map_or((0, 0), |it| (it.timeline.cluster, it.timeline.history));
    format!("{cluster:016x}{:08x}", stdx::hash::mix64(history) as u32)
}

/// Whether a Redis has keys that this cluster has lost. It would replace them without asking.
fn is_of_lost_history(env: &Env, replid: &[u8]) -> bool {
    let prefix = replid_prefix(env);
    env.routing.lineage.is_some()
        && !env.limits.follows_loss
        && replid.starts_with(&prefix.as_bytes()[..16])
        && !replid.starts_with(prefix.as_bytes())
}

fn first_pull(follower: u64, after: Vec<u64>) -> Pull {
    let cuts = || after.iter().copied();
    Pull { follower, acknowledged: cuts().min().unwrap_or(0), through: cuts().max().unwrap_or(0), after }
}

/// All nodes have replied to a pull, or will not.
pub(crate) fn pull_answered(feeder: &mut Feeder<'_>, connection: SlabId, replies: Vec<Vec<u8>>) {
    if let Some(feed) = feeder.feeds.0.iter_mut().find(|feed| feed.connection == connection) {
        feed.replies = Some(replies);
        feeder.queues.go_on_next_turn(Flush::Connection(connection));
    }
}

#[cold]
pub(crate) fn advance_feeds(feeder: &mut Feeder<'_>) {
    for mut feed in std::mem::take(&mut feeder.feeds.0) {
        match feed.advance(feeder) {
            Ok(()) => feeder.feeds.0.push(feed),
            Err(reason) => feed.end(feeder, &reason),
        }
    }
    feeder.backups.ended.clear();
}

impl Feed {
    fn advance(&mut self, feeder: &mut Feeder<'_>) -> Result<(), String> {
        if self.lineage != present_lineage(feeder.env) && !stdx::planted("feed-across-a-loss") {
            return Err("this cluster has lost keys, or has changed its role or feature level".to_owned());
        }
        self.advance_sync(feeder)?;
        let env = &*feeder.env;
        let connection = feeder
            .clients
            .get_mut(self.connection)
            .filter(|it| !it.is_gone && !it.killed)
            .ok_or("it has disconnected")?;
        connection.session.last_interaction = env.now;
        let has_room = self.take_acknowledgement(env, &mut connection.session.sync)?
            && connection.unread_bytes() <= UNREAD_BYTES_MAX;
        let before = connection.output.len();
        if let Some(replies) = self.replies.take() {
            feeder.spare_buffers.lend_output(connection);
            self.take_replies(env, &replies, &mut connection.output)?;
        }
        if has_room && env.now.since(self.sent_at) > 2 * HEARTBEAT_PERIOD {
            self.keep_alive(env, &mut connection.output);
        }
        if connection.output.len() > before {
            feeder.clients.flush_now(feeder.queues, self.connection);
        }
        if has_room
            && !self.is_asked
            && env.now >= self.pull_at
            && matches!(self.stage, Stage::Resuming | Stage::Streaming)
        {
            self.ask(feeder);
        }
        Ok(())
    }

    fn capabilities(&self, env: &Env) -> Capabilities {
        Capabilities {
            databases: env.limits.redis_databases,
            has_json: env.limits.redis_has_json,
            is_valkey: self.options.is_valkey,
        }
    }

    /// Begins the next step of a full sync, if the last has ended.
    fn advance_sync(&mut self, feeder: &mut Feeder<'_>) -> Result<(), String> {
        let follower = self.pull.follower;
        let ended =
            feeder.backups.ended.extract_if(.., |(key, _)| *key == self.connection).next().map(|it| it.1);
        let env = &mut *feeder.env;
        let purpose = match (self.stage, ended) {
            (Stage::New, _) if self.options.standby.is_none() => {
                let refusal = env.shared.followers.with_follower(follower, |it| it.refusal.clone());
                refusal.filter(|(_, until)| env.now < *until).map_or(Ok(()), |(text, _)| Err(text))?;
                self.stage = Stage::Checking;
                Purpose::Check(self.capabilities(env))
            }
            (Stage::Checking, Some(Err(text))) => return Err(self.refuse(env, text)),
            (Stage::New, _) | (Stage::Checking, Some(Ok(_))) => {
                let is_redis = self.options.standby.is_none();
                let replid = match is_redis {
                    true => format!("{}{:016x}", replid_prefix(env), env.random.next_u64()),
                    false => cluster_replid(env),
                };
                env.shared.followers.with_follower(follower, |it| {
                    (it.replid, it.reached, it.offsets) = (replid.clone(), 0, [].into());
                });
                self.stage = Stage::Syncing;
                Purpose::Sync { follower, replid, whole_json: is_redis && env.limits.redis_has_json }
            }
            (Stage::Syncing, Some(ended)) => {
                (self.pull, self.offset, self.stage) = (first_pull(follower, ended?), 0, Stage::Loading);
                self.note_offset(env);
                return Ok(());
            }
            _ => return Ok(()),
        };
        backup::start(feeder, self.connection, self.options, purpose);
        Ok(())
    }

    fn refuse(&self, env: &Env, text: String) -> String {
        env.shared.followers.with_follower(self.pull.follower, |it| {
            (it.refusal, it.offsets) = (Some((text.clone(), env.now + REFUSAL_LIFE)), [].into());
        });
        text
    }

    /// Returns whether the follower may be sent more.
    fn take_acknowledgement(&mut self, env: &Env, options: &mut SyncOptions) -> Result<bool, String> {
        if std::mem::take(&mut options.wants_rest) {
            self.drained_in = Some(env.shared.cuts.present() + DRAIN_CUTS);
        }
        let acknowledged = options.acknowledged.take();
        if acknowledged.is_some() || self.stage != Stage::Streaming {
            self.heard_at = env.now;
        }
        if acknowledged.is_some() && self.stage == Stage::Loading {
            // A Redis finds the end of the file only if nothing follows it.
            self.stage = Stage::Streaming;
        }
        if env.now.since(self.heard_at) > env.limits.replication_timeout {
            return Err("it has been silent for longer than repl-timeout".to_owned());
        }
        if env.node.serving.is_cut_off() || env.routing.site.is_syncing {
            return Err("this node cannot serve now".to_owned());
        }
        env.shared.followers.with_follower(self.pull.follower, |known| {
            known.client.as_ref().filter(|it| it.0 == self.client).ok_or("it has connected again")?;
            if let Some(offset) = acknowledged.filter(|_| self.stage == Stage::Streaming) {
                while known.offsets.get(1).is_some_and(|(end, _)| *end <= offset) {
                    known.offsets.pop_front();
                }
                known.stored = offset;
                let sent = self.pull.after.iter().copied().min().unwrap_or(0);
                let cut = known.offsets.front().and_then(|it| it.1.iter().copied().min()).unwrap_or(offset);
                self.pull.acknowledged = self.pull.acknowledged.max(cut.min(sent));
                known.reached = if cut >= self.changed_in { sent } else { self.pull.acknowledged };
            }
            Ok(known.offsets.len() < UNACKNOWLEDGED_MAX)
        })
    }

    fn ask(&mut self, feeder: &mut Feeder<'_>) {
        let members = feeder.env.routing.map.members.values();
        let nodes: Vec<_> =
            members.filter(|it| it.is_alive() && !it.is_witness()).map(|it| it.node).collect();
        self.is_asked = !nodes.is_empty();
        if self.is_asked {
            let op = feeder.fan_outs.begin(
                feeder.env.discarded_reply(),
                Version::Resp2,
                Then::Pull(self.connection),
                nodes.len(),
            );
            for (part, node) in (0..).zip(nodes) {
                let request = FeederRequest::ToNode(node, Message::Pull(Box::new(self.pull.clone())));
                feeder.requests.push((request, feeder.env.reply_to(Owner::FanOut(op), part)));
            }
            feeder.queues.go_on_next_turn(Flush::Connection(self.connection));
        }
    }

    fn take_replies(&mut self, env: &Env, replies: &[Vec<u8>], output: &mut Vec<u8>) -> Result<(), String> {
        let through = self.pull.through;
        match batch::assemble(&self.pull, replies, env.routing.partitions()) {
            Outcome::Incomplete => {}
            Outcome::Torn(next) if next < *self.torn_since.get_or_insert(through) + TORN_CUTS_MAX => {
                self.pull.through = next;
            }
            Outcome::Overrun | Outcome::Torn(_) if self.stage == Stage::Resuming => self.stage = Stage::New,
            Outcome::Overrun => return Err(OVERRUN.to_owned()),
            Outcome::Torn(_) => {
                let torn_at = self.torn_since.unwrap_or(through);
                env.shared.followers.with_follower(self.pull.follower, |known| known.torn_at = torn_at);
                return Err(TORN.to_owned());
            }
            Outcome::Whole(batch, next) => {
                if std::mem::replace(&mut self.stage, Stage::Streaming) == Stage::Resuming {
                    output.extend_from_slice(b"+CONTINUE\r\n");
                }
                (self.pull.after, self.pull.through, self.torn_since) = (vec![through], next, None);
                self.send_batch(env, &batch, through, output).map_err(|text| self.refuse(env, text))?;
            }
        }
        self.is_asked = false;
        self.pull_at = if self.pull.through > through { env.now } else { env.now + CUT_PERIOD / 2 };
        Ok(())
    }

    fn send_batch(
        &mut self,
        env: &Env,
        batch: &Batch<'_>,
        cut: u64,
        output: &mut Vec<u8>,
    ) -> Result<(), String> {
        let versions = stream::metadata_versions(env);
        let before = self.metadata.replace(versions);
        let site = &env.routing.site;
        // During a planned switch and after it: the cut that has the cluster's last write, once that is known.
        let last_cut = match (&site.switch, site.origin) {
            (Some(switch), _) => Some(switch.last_cut.unwrap_or(u64::MAX)),
            (None, origin) => {
                origin.filter(|it| it.timeline.cluster == env.routing.map.cluster_id).map(|it| it.cut)
            }
        };
        let has_ended = last_cut.is_some_and(|last| last <= cut);
        let is_drained = self.drained_in.take_if(|it| *it <= cut && last_cut <= Some(cut)).is_some();
        let has_new_libraries = before.is_none_or(|it| it[0] != versions[0]);
        if !batch.is_empty() {
            self.changed_in = cut;
        }
        let start = output.len();
        if self.options.standby.is_some() {
            let mut out = Vec::new();
            if before != Some(versions) {
                backup::write_metadata_for_standby(env, &mut out);
            }
            if !batch.is_empty() || before.is_none() || env.now.since(self.sent_at) >= HEARTBEAT_PERIOD {
                stream::write_for_standby(env, batch, cut, &mut out, |block| {
                    self.options.write(block, output);
                });
                if has_ended {
                    encode_command(&mut out, &["REPLCONF", "GETACK", "*"]);
                }
            }
            if is_drained {
                encode_command(&mut out, &["REPLCONF", "DRAINED"]);
            }
            self.options.write(&out, output);
        } else if has_new_libraries || !batch.is_empty() {
            output.reserve(batch.command_bytes());
            encode_command(output, &["MULTI"]);
            if has_new_libraries {
                stream::write_libraries(env, output);
            }
            stream::write_for_redis(batch, self.capabilities(env), output)
                .inspect_err(|_| output.truncate(start))?;
            encode_command(output, &["EXEC"]);
        }
        if output.len() > start {
            self.note_sent(env, output.len() - start);
        }
        Ok(())
    }

    fn keep_alive(&mut self, env: &Env, output: &mut Vec<u8>) {
        self.sent_at = env.now;
        match self.stage {
            Stage::Resuming | Stage::Checking => output.push(b'\n'),
            Stage::Streaming => {
                self.options.write(PING, output);
                self.note_sent(env, PING.len());
            }
            Stage::New | Stage::Syncing | Stage::Loading => {}
        }
    }

    fn note_sent(&mut self, env: &Env, bytes: usize) {
        (self.offset, self.sent_at) = (self.offset + bytes as u64, env.now);
        self.note_offset(env);
    }

    fn note_offset(&self, env: &Env) {
        if self.options.standby.is_none() {
            env.shared.followers.with_follower(self.pull.follower, |it| {
                it.offsets.push_back((self.offset, self.pull.after.clone()));
            });
        }
    }

    fn end(&self, feeder: &mut Feeder<'_>, reason: &str) {
        let client = feeder
            .env
            .shared
            .followers
            .with_follower(self.pull.follower, |it| it.client.take_if(|it| it.0 == self.client));
        if !self.is_own {
            tracing::warn!(follower = client.map(|it| it.1), reason, "a follower is not fed any more");
        }
        let Some(connection) = feeder.clients.get_mut(self.connection) else { return };
        if matches!(self.stage, Stage::New | Stage::Resuming | Stage::Checking) {
            // A Redis logs an error with this code, keeps its data, and asks again.
            protocol::Reply::new(&mut connection.output, Version::Resp2)
                .error(&format!("NOMASTERLINK {reason}"));
        }
        connection.closing = true;
        // A snapshot that is under way must not be completed.
        connection.killed |=
            connection.unread_bytes() > UNREAD_BYTES_MAX || feeder.backups.has(self.connection);
        feeder.clients.flush_now(feeder.queues, self.connection);
    }
}
