//! The link to one source, opened again for as long as this node is to follow it.

use super::applier::{Applier, Position};
use super::metadata;
use super::source::{CLUSTER_SILENCE_MAX, Source};
use crate::LocalNode;
use crate::import::address::Address;
use crate::import::link::{Link, LinkError, SILENCE_MAX, arguments_of};
use crate::import::primary::{Primary, Resync, offset_of};
use crate::import::progress::Progress;
use crate::import::replay::Replay;
use crate::import::target::{Target, encoded};
use crate::import::{Import, members};
use crate::local_node::line_of;
use anyhow::{Context, Result, bail, ensure};
use commands::generic::payload::RdbReader;
use commands::site::Site;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use stdx::{Mono, Wall};

/// The pause after a failure doubles from the first to the second.
const RETRY_PAUSES: [Duration; 2] = [Duration::from_millis(50), Duration::from_secs(1)];
/// After a failed full sync, which the source pays for.
const SYNC_PAUSE: Duration = Duration::from_secs(3);
const READ_TIMEOUT: Duration = Duration::from_millis(50);
const ACK_PERIOD: Duration = Duration::from_millis(100);
/// An idle Redis sends pings, which would in the end push the stored position out of its backlog.
const UNSTORED_BYTES_MAX: u64 = 4_096;
/// Units that have arrived share a transaction up to this size.
const TRANSACTION_BYTES: usize = 1024 * 1024;
const LOADING_CONNECTIONS: usize = 4;

pub(super) struct Session {
    node: Arc<LocalNode>,
    source: (String, u16),
    has_ended: Arc<AtomicBool>,
    is_drained: AtomicBool,
    heard_at: Mutex<Mono>,
    /// Held while changes are applied, so that no promotion comes between.
    applying: Mutex<()>,
}

/// The commands behind a snapshot.
struct Stream {
    link: Link,
    address: Address,
    is_redis: bool,
    replay: Replay,
    applier: Applier,
    /// Behind the last command, and as it is stored.
    position: Position,
    stored: u64,
    /// The last command has left a transaction or a cut incomplete.
    is_within_unit: bool,
    /// The source's time at the end of the last unit.
    time: Option<Wall>,
    /// During a promotion: the offset at which a Redis was. A cluster says by itself when it has sent all.
    end: Option<u64>,
}

impl Session {
    pub(super) fn start(node: &Arc<LocalNode>, source: (String, u16)) -> Result<Arc<Session>> {
        let session = Arc::new(Session {
            node: Arc::clone(node),
            source,
            has_ended: Arc::default(),
            is_drained: false.into(),
            heard_at: node.shared.clock().mono().into(),
            applying: Mutex::default(),
        });
        let running = Arc::clone(&session);
        process::critical_thread::spawn("standby-link", move || running.run())?;
        Ok(session)
    }

    pub(super) fn is_wanted(&self) -> bool {
        let shared = &self.node.shared;
        let is_over = self.node.is_stopping()
            || !shared.runs_site_tasks()
            || shared.site().source.as_ref() != Some(&self.source);
        !(self.has_ended.fetch_or(is_over, Relaxed) || is_over)
    }

    pub(super) fn is_drained(&self) -> bool {
        self.is_drained.load(Relaxed)
    }

    pub(super) fn is_silent_for(&self, time: Duration) -> bool {
        !self.applying.is_locked() && self.now().since(*self.heard_at.lock()) > time
    }

    /// Returns once no transaction runs.
    pub(super) fn end(&self) {
        self.has_ended.store(true, Relaxed);
        drop(self.applying.lock());
    }

    fn now(&self) -> Mono {
        self.node.shared.clock().mono()
    }

    fn change_site(&self, change: impl Fn(&mut Site)) -> Result<()> {
        self.node.change_site(|site| {
            if site.source.as_ref() == Some(&self.source) && self.is_wanted() {
                change(site);
            }
        })?;
        ensure!(self.is_wanted(), "this node does not follow it any more");
        Ok(())
    }

    fn run(&self) {
        let (mut turn, mut pause) = (0, RETRY_PAUSES[0]);
        while self.is_wanted() {
            let before = self.node.shared.site();
            let others = before.source_nodes.iter().filter(|it| **it != self.source);
            let place = std::iter::once(&self.source).chain(others).cycle().nth(turn).unwrap_or(&self.source);
            let began = self.now();
            let Err(error) = self.follow(place) else { return };
            let (text, site) = (line_of(&error), self.node.shared.site());
            // The other nodes of a source that is down would only repeat it in other words.
            if self.is_wanted()
                && site.error.as_ref() != Some(&text)
                && (site.error.is_none() || *place == self.source)
            {
                tracing::warn!("the link to the source is down: {text}");
                if let Err(error) = self.change_site(|site| site.error = Some(text.clone())) {
                    tracing::debug!("the other nodes do not know that: {error:#}");
                }
            }
            turn = (turn + 1) % before.source_nodes.len().max(1).saturating_add(1);
            pause = if self.now().since(began) > RETRY_PAUSES[1] {
                RETRY_PAUSES[0]
            } else {
                RETRY_PAUSES[1].min(2 * pause)
            };
            std::thread::sleep(if site.is_syncing && site.generation > before.generation {
                SYNC_PAUSE
            } else {
                pause
            });
        }
    }

    fn address_of(&self, place: &(String, u16)) -> Address {
        let directives = &self.node.directives;
        let given = |text: &str| Some(text.to_owned()).filter(|it| !it.is_empty());
        Address {
            user: given(directives.masteruser().expose()),
            password: given(directives.masterauth().expose()),
            tls: directives.tls_replication().then(|| self.node.trust.clone()),
            local: None,
            ..self.node.address.at(&place.0, place.1)
        }
    }

    fn follow(&self, place: &(String, u16)) -> Result<()> {
        self.hide_incomplete_data()?;
        let (address, site, own_id) =
            (self.address_of(place), self.node.shared.site(), self.node.shared.map().cluster_id);
        let mut source = Source::connect(&address)?;
        let (id, replay) = (source.cluster_id.clone(), source.replay);
        ensure!(*place == self.source || id == site.source_id, "{address} is no node of the source any more");
        ensure!(
            id != Some(format!("{own_id:016x}")),
            "{address} is a node of this cluster, which cannot follow itself"
        );
        let nodes = if id.is_some() {
            members::of(&mut source.link)?.into_iter().map(|it| (it.host, it.port)).collect()
        } else {
            Vec::new()
        };
        let mut applier = Applier::connect(&self.node)?;
        let stored = applier.position().filter(|_| !site.is_syncing);
        // It may be following this cluster, and then both would delete their keys.
        let refusal = || format!("{address} is a replica itself: a full sync begins once it is promoted");
        ensure!(stored.is_some() || !source.is_replica, refusal());
        let (mut link, position) = match (source.psync(own_id, stored.as_ref())?, stored) {
            (Resync::Partial(replid), Some(stored)) => {
                (source.link, Position { replid: replid.unwrap_or(stored.replid), ..stored })
            }
            (Resync::Full(replid, offset), _) if !source.is_replica => {
                let link = self.load(source)?;
                applier = Applier::connect(&self.node)?;
                (link, Position { replid, offset, db: 0 })
            }
            _ => bail!(refusal()),
        };
        self.change_site(|site| (site.source_id, site.source_nodes) = (id.clone(), nodes.clone()))?;
        link.set_read_timeout(READ_TIMEOUT)?;
        let is_redis = id.is_none();
        self.stream(Stream {
            link,
            address,
            is_redis,
            replay,
            applier,
            stored: position.offset,
            position,
            is_within_unit: !is_redis,
            time: None,
            end: None,
        })
    }

    /// A standby that has lost keys answers `LOADING` even while its source is out of reach.
    fn hide_incomplete_data(&self) -> Result<()> {
        let site = self.node.shared.site();
        if site.has_synced && !site.is_syncing && Applier::connect(&self.node)?.position().is_none() {
            self.change_site(|site| site.is_syncing = true)?;
        }
        Ok(())
    }

    /// Replaces all keys with those of the snapshot that follows.
    fn load(&self, Source { mut link, cluster_id, .. }: Source) -> Result<Link> {
        link.set_read_timeout(SILENCE_MAX)?;
        let metadata = match cluster_id {
            Some(_) => arguments_of(link.frame()?).get(2).map(|it| it.to_vec()),
            None => None,
        };
        let mut primary = Primary::await_snapshot(link, 0)?;
        self.change_site(|site| {
            if !site.is_promoting {
                (site.is_syncing, site.generation, site.error) = (true, site.generation + 1, None);
            }
        })?;
        ensure!(self.node.shared.site().is_syncing, "this cluster is being promoted");
        tracing::info!(source = primary.link.name(), "a full sync begins");
        let mut own = Link::connect(&self.node.address)?;
        own.ask(&["FLUSHALL"])?;
        let reader = match metadata {
            Some(metadata) => {
                metadata::adopt(&self.node, &metadata).map(|()| RdbReader::of_backup(&mut primary.link))?
            }
            None => own.ask(&["FUNCTION", "FLUSH"]).map(|_| RdbReader::new(&mut primary.link))?,
        };
        let mut target = Target::connect(&self.node.address, LOADING_CONNECTIONS)?;
        let read = Import::of_standby(Arc::clone(&self.has_ended)).snapshot(
            reader.with_any_size(),
            None,
            &mut target,
            &mut Progress::silent(),
        )?;
        primary.end_snapshot(read)?;
        ensure!(
            target.refusals.count == 0,
            "{} keys of the source are refused: {}",
            target.refusals.count,
            target.refusals.named.join("; ")
        );
        tracing::info!(keys = target.keys, "the full sync is loaded");
        Ok(primary.link)
    }

    fn stream(&self, mut stream: Stream) -> Result<()> {
        let (mut ack_at, mut heard_at) = (self.now(), self.now());
        loop {
            let applying = self.applying.lock();
            if !self.is_wanted() {
                return Ok(());
            }
            let has_more = stream.take_commands(&self.node)?;
            if !stream.is_within_unit {
                self.commit(&mut stream)?;
            }
            drop(applying);
            if self.node.shared.site().is_promoting && stream.end.is_none() {
                *self.heard_at.lock() = self.now();
                stream.ask_for_the_rest()?;
            }
            if self.now() >= ack_at {
                ack_at = self.now() + ACK_PERIOD;
                stream.acknowledge()?;
            }
            if has_more || stream.link.wait()? {
                heard_at = self.now();
            } else if self.now().since(heard_at)
                > if stream.is_redis { SILENCE_MAX } else { CLUSTER_SILENCE_MAX }
            {
                return Err(LinkError::Silent(stream.address.to_string()).into());
            }
            // An idle Redis says nothing for ten seconds.
            let alive_at = if stream.is_redis && stream.end.is_none() { self.now() } else { heard_at };
            let mut known = self.heard_at.lock();
            *known = alive_at.max(*known);
        }
    }

    fn commit(&self, stream: &mut Stream) -> Result<()> {
        stream.applier.must_have_all_data(&self.node)?;
        let site = self.node.shared.site();
        if stream.applier.bytes > 0
            || site.is_syncing
            || stream.is_redis && stream.position.offset - stream.stored > UNSTORED_BYTES_MAX
        {
            stream.applier.commit(&stream.position)?;
            stream.stored = stream.position.offset;
            *self.heard_at.lock() = self.now();
        }
        stream.time.take().into_iter().for_each(|time| self.node.shared.note_followed(time));
        if !site.is_linked() {
            tracing::info!(source = %stream.address, "following");
            self.change_site(|site| (site.is_syncing, site.has_synced, site.error) = (false, true, None))?;
        }
        self.is_drained.store(stream.end.is_some_and(|end| stream.position.offset >= end), Relaxed);
        Ok(())
    }
}

impl Stream {
    /// Queues the commands that have arrived. Returns whether it has left some for the next transaction.
    fn take_commands(&mut self, node: &LocalNode) -> Result<bool> {
        let number = |word: &[u8]| {
            protocol::parse_i64(word)
                .map(i64::unsigned_abs)
                .context("the source has sent no number where one belongs")
        };
        while self.is_within_unit || self.applier.bytes < TRANSACTION_BYTES {
            let Some(command) = self.link.buffered_frame()? else {
                if self.is_redis && self.link.has_drained_socket() {
                    self.time = Some(node.shared.clock().wall());
                }
                return Ok(false);
            };
            self.position.offset += if self.is_redis { command.len() as u64 } else { 0 };
            let words = arguments_of(command);
            let Some((name, rest)) = words.split_first() else { continue };
            match (&name.to_ascii_uppercase()[..], rest) {
                (b"SELECT", [db]) => self.position.db = number(db)? as usize,
                (name @ (b"MULTI" | b"EXEC"), _) => self.is_within_unit = name == b"MULTI",
                (b"REPLCONF", [b"CUT", cut, time]) => {
                    (self.position.offset, self.time, self.is_within_unit) =
                        (number(cut)?, Some(Wall(number(time)?)), false);
                }
                (b"REPLCONF", [b"METADATA", backup]) => {
                    // What is queued may be for a store that goes.
                    if self.applier.bytes > 0 {
                        self.applier.commit(&self.position)?;
                        self.stored = self.position.offset;
                    }
                    metadata::adopt(node, backup)?;
                    self.applier.learn_databases(node);
                }
                (b"REPLCONF", [b"DRAINED"]) => self.end = Some(0),
                (b"PING" | b"REPLCONF", _) => {}
                _ => {
                    self.is_within_unit |= !self.is_redis;
                    self.applier.push(self.position.db, command, self.is_redis.then_some(self.replay))?;
                }
            }
        }
        Ok(true)
    }

    /// A cluster drops what is acknowledged, so it is told only the stored position.
    fn acknowledge(&mut self) -> Result<()> {
        let offset =
            if self.is_redis && self.applier.bytes == 0 { self.position.offset } else { self.stored };
        Ok(self.link.send(&encoded(&["REPLCONF", "ACK", &offset.to_string()]))?)
    }

    fn ask_for_the_rest(&mut self) -> Result<()> {
        self.end = Some(match self.is_redis {
            true => offset_of(&mut Link::connect(&self.address)?)?,
            false => self
                .link
                .send(&encoded(&["REPLCONF", "DRAIN", &self.stored.to_string()]))
                .map(|()| u64::MAX)?,
        });
        Ok(())
    }
}
