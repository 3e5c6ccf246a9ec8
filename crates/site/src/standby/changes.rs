//! The stream of changes behind a snapshot: one half receives it and acknowledges, and the other applies it.
//!
//! A unit is what has to be applied as a whole: a batch of a cluster up to its cut, or a command or `MULTI` of a Redis.
//! Units that have arrived together share a transaction.

use super::applier::{Applier, Batch, Databases, Outcome};
use super::connection::{Connection, Frames};
use super::context::{Context, Halt, next_tick, until};
use super::metadata::Metadata;
use super::source::{Offer, patience};
use super::spool::Spool;
use crate::resp::{arguments_of, encoded};
use crate::rewrite;
use anyhow::{Context as _, Result, bail};
use commands::site::{Consent, Position, Stop};
use std::cell::{Cell, RefCell};
use std::convert::Infallible;
use std::time::Duration;
use stdx::{Mono, Wall};

const ACK_PERIOD: Duration = Duration::from_millis(100);
/// An idle Redis sends pings, which would in the end push the stored position out of its backlog.
const UNSTORED_BYTES_MAX: u64 = 4_096;
/// The pause before a refused transaction is tried again is a tenth of the time for which it has been refused, or this.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// After so long the link counts as down. After the second time, a full standby tries whether a full sync fits.
const REFUSED_QUIETLY_MAX: Duration = Duration::from_secs(5);
const REFUSED_MAX: Duration = Duration::from_secs(60);
/// A full standby looks for deletions in so many times the bytes of a usual transaction.
const LOOK_AHEAD_BATCHES: usize = 32;

/// What the two halves share.
pub(super) struct Inbox<'c> {
    spool: RefCell<Spool<'c>>,
    /// Why no more will come.
    end: RefCell<Option<anyhow::Error>>,
    /// The offset that the source may be told, and whether it has asked.
    acknowledged: Cell<u64>,
    is_ack_due: Cell<bool>,
}

impl<'c> Inbox<'c> {
    pub(super) fn new(cx: &'c Context, offset: u64) -> Result<Inbox<'c>> {
        let disk = cx.platform.disk().context("cannot open the directory `standby` in `dir`")?;
        Ok(Inbox {
            spool: Spool::new(disk).into(),
            end: RefCell::default(),
            acknowledged: offset.into(),
            is_ack_due: true.into(),
        })
    }

    /// Receives until the connection fails. What has arrived by then is still applied.
    pub(super) async fn receive(&self, cx: &Context, mut connection: Connection<'_>, is_cluster: bool) {
        let Err(error) = self.receive_all(cx, &mut connection, is_cluster).await;
        self.end.replace(Some(error));
    }

    async fn receive_all(
        &self,
        cx: &Context,
        connection: &mut Connection<'_>,
        is_cluster: bool,
    ) -> Result<Infallible> {
        let (mut ack_at, mut has_asked_for_rest) = (cx.now(), false);
        loop {
            let wants_rest = is_cluster && cx.site().is_promoting;
            let is_first_request = wants_rest && !std::mem::replace(&mut has_asked_for_rest, true);
            has_asked_for_rest &= wants_rest;
            if is_first_request || self.is_ack_due.take() || cx.now() >= ack_at {
                ack_at = cx.now() + ACK_PERIOD;
                // `repl-timeout` may have changed.
                connection.patience = patience(cx, is_cluster);
                let verb = if is_first_request { "DRAIN" } else { "ACK" };
                connection
                    .notify(&encoded(&["REPLCONF", verb, &self.acknowledged.get().to_string()]))
                    .await?;
            }
            if !self.spool.borrow().is_full() {
                if connection.input.rest().is_empty() {
                    connection.receive()?;
                }
                let count = connection.input.rest().len();
                if count > 0 {
                    self.spool.borrow_mut().push(connection.input.take(count));
                    cx.progress.active_at.set(cx.now());
                    cx.has_work.set(true);
                }
            }
            next_tick().await;
        }
    }
}

/// The applying half.
pub(super) struct Changes<'c> {
    cx: &'c Context,
    inbox: &'c Inbox<'c>,
    offer: &'c Offer,
    applier: Applier<'c>,
    frames: Frames,
    /// The commands of the unit that is arriving, and the position behind them.
    unit: Batch,
    is_within_unit: bool,
    position: Position,
    /// The whole units that are not applied yet, and the position behind them.
    whole: Batch,
    reached: Position,
    /// The offset of the stored position, if it is of this stream.
    stored: Option<u64>,
    /// What came with the units, to be done once they are applied.
    news: News,
    /// Since when transactions have been refused.
    refused_since: Option<Mono>,
}

#[derive(Default)]
struct News {
    /// The source is streaming: a cluster has ended a batch.
    has_begun: bool,
    /// The source's time at the end of the last unit.
    time: Option<Wall>,
    /// New stores, functions and users. What follows may need them, so it is not read yet.
    metadata: Option<Vec<u8>>,
    is_ack_wanted: bool,
    is_drained: bool,
    /// A cluster has said behind its last batch that its writes have ended.
    has_source_stopped: bool,
}

impl<'c> Changes<'c> {
    pub(super) fn new(
        cx: &'c Context,
        inbox: &'c Inbox<'c>,
        offer: &'c Offer,
        applier: Applier<'c>,
        position: Position,
    ) -> Changes<'c> {
        Changes {
            stored: applier.position().filter(|it| it.replid == position.replid).map(|it| it.offset),
            cx,
            inbox,
            offer,
            applier,
            frames: Frames::new(),
            unit: Batch::default(),
            is_within_unit: false,
            reached: position.clone(),
            position,
            whole: Batch::default(),
            news: News { has_begun: offer.cluster.is_none(), ..News::default() },
            refused_since: None,
        }
    }

    /// Applies changes until the link fails.
    pub(super) async fn apply(mut self) -> Result<Infallible> {
        let (cx, inbox) = (self.cx, self.inbox);
        loop {
            let batches = if self.refused_since.is_some() { LOOK_AHEAD_BATCHES } else { 1 };
            let has_more = self.take_units(batches * cx.batch_bytes())?;
            cx.progress.is_behind.set(true);
            self.note_unapplied();
            if !self.commit().await? {
                continue;
            }
            self.note_unapplied();
            self.act_on_news().await?;
            if has_more {
                cx.pass().await;
                continue;
            }
            let is_idle = || inbox.spool.borrow().is_empty();
            cx.progress.is_behind.set(!is_idle());
            if let Some(error) = inbox.end.borrow_mut().take_if(|_| is_idle()) {
                return Err(error);
            }
            if self.offer.cluster.is_none() && is_idle() {
                cx.shared.note_followed(cx.shared.clock().wall());
            }
            cx.within(ACK_PERIOD, until(|| (!is_idle() || inbox.end.borrow().is_some()).then_some(()))).await;
        }
    }

    fn note_unapplied(&self) {
        self.cx.shared.note_unapplied((self.whole.bytes.capacity() + self.unit.bytes.capacity()) as u64);
    }

    /// Reads units up to so many bytes. Returns whether more may be at hand.
    fn take_units(&mut self, bytes_max: usize) -> Result<bool> {
        while self.whole.bytes.len() < bytes_max && self.news.metadata.is_none() {
            match self.frames.scan().with_context(|| format!("{} has sent no command", self.offer.name))? {
                Some(length) => self.take_command(length)?,
                None => match self
                    .inbox
                    .spool
                    .borrow_mut()
                    .pop()
                    .context("cannot read the changes back from disk")?
                {
                    Some(bytes) => self.frames.extend(&bytes),
                    None => return Ok(false),
                },
            }
        }
        Ok(true)
    }

    fn take_command(&mut self, length: usize) -> Result<()> {
        let number = |word: &[u8]| {
            protocol::parse_i64(word)
                .map(i64::unsigned_abs)
                .context("the source has sent no number where one belongs")
        };
        let (is_redis, news) = (self.offer.cluster.is_none(), &mut self.news);
        let command = self.frames.take(length);
        self.position.offset += if is_redis { length as u64 } else { 0 };
        let words = arguments_of(command);
        let name = words.first().map(|it| it.to_ascii_uppercase()).unwrap_or_default();
        match (&name[..], words.get(1..).unwrap_or_default()) {
            (b"SELECT", [db]) => {
                self.position.db = number(db)? as usize;
                self.is_within_unit |= !is_redis;
            }
            (b"MULTI" | b"EXEC", _) => self.is_within_unit = name == b"MULTI",
            (b"REPLCONF", [b"CUT", cut, time]) => {
                (self.position.offset, self.is_within_unit) = (number(cut)?, false);
                (news.time, news.has_begun, news.has_source_stopped) =
                    (Some(Wall(number(time)?)), true, false);
            }
            (b"REPLCONF", [b"METADATA", backup]) => news.metadata = Some(backup.to_vec()),
            (b"REPLCONF", [b"DRAINED"]) => news.is_drained = true,
            (b"REPLCONF", [verb, _]) if verb.eq_ignore_ascii_case(b"GETACK") => {
                (news.is_ack_wanted, news.has_source_stopped) = (true, !is_redis);
            }
            (b"PING" | b"REPLCONF" | b"", _) => {}
            _ => {
                self.is_within_unit |= !is_redis;
                let (db, databases) = (self.position.db, &self.applier.databases);
                match is_redis
                    .then(|| rewrite::for_standby(&name, &words, self.offer.deletes_empty_json))
                    .flatten()
                {
                    Some(commands) => {
                        commands.iter().try_for_each(|it| self.unit.push(db, &encoded(it), databases))?;
                    }
                    None => self.unit.push(db, command, databases)?,
                }
            }
        }
        if !self.is_within_unit {
            self.whole.append(&mut self.unit, &self.applier.databases)?;
            self.reached.clone_from(&self.position);
        }
        Ok(())
    }

    /// Applies the whole units. Returns false, after a pause, if the cluster does not take them yet.
    async fn commit(&mut self) -> Result<bool> {
        let (cx, is_redis) = (self.cx, self.offer.cluster.is_none());
        self.applier.must_have_all_keys()?;
        let is_worth_storing = self.stored.is_none_or(|stored| match is_redis {
            true => self.reached.offset.saturating_sub(stored) > UNSTORED_BYTES_MAX,
            // A snapshot does not say its cut, so only the first batch gives a position to resume from.
            false => (self.news.is_ack_wanted || stored == 0) && self.reached.offset > stored,
        });
        if self.whole.is_empty() && !is_worth_storing {
            return Ok(true);
        }
        let deletes = self.refused_since.is_some() && self.frees_memory();
        let Outcome::Refused(reason) = self.applier.commit(&self.whole, &self.reached, deletes).await? else {
            (self.whole, self.stored, self.refused_since) =
                (Batch::default(), Some(self.reached.offset), None);
            cx.progress.active_at.set(cx.now());
            return Ok(true);
        };
        let refused_for = cx.now().since(*self.refused_since.get_or_insert(cx.now()));
        if refused_for > REFUSED_QUIETLY_MAX {
            let text = format!("this cluster refuses writes of the source: {reason}");
            if refused_for > REFUSED_MAX && reason.starts_with("OOM") {
                bail!(Halt(
                    Stop::Unfit,
                    format!("{text} Raise its maxmemory, add nodes, or delete keys at the source")
                ));
            }
            super::link::report(cx, &anyhow::anyhow!(text)).await;
        }
        cx.sleep((refused_for / 10).clamp(PAUSE_MIN, PAUSE_MAX)).await;
        Ok(false)
    }

    /// Whether the whole units may pass the memory limit. Counting keys misjudges their sizes, so that has a bound.
    fn frees_memory(&self) -> bool {
        let ((deletions, writes), (limit, used)) =
            (self.whole.deletions_and_writes(), self.cx.shared.memory_limit_and_use());
        let is_enough = deletions >= 2 * writes || deletions >= writes && used < limit + limit / 8;
        is_enough && self.cx.shared.lineage().is_some() && !stdx::planted("refuse-deletions-when-full")
    }

    async fn act_on_news(&mut self) -> Result<()> {
        let (cx, news) = (self.cx, &mut self.news);
        // A cluster drops what is acknowledged, so it is told only the stored position.
        let offset =
            if self.offer.cluster.is_some() { self.stored.unwrap_or(0) } else { self.reached.offset };
        self.inbox.acknowledged.set(offset);
        if std::mem::take(&mut news.is_ack_wanted) {
            self.inbox.is_ack_due.set(true);
            cx.has_work.set(true);
        }
        news.time.take().into_iter().for_each(|time| cx.shared.note_followed(time));
        if let Some(backup) = news.metadata.take() {
            Metadata::of_backup(&backup)?.adopt(cx, true).await?;
            self.applier.databases = Databases::of(cx);
        }
        let origin = self.offer.greeting.as_ref().map(|it| it.lineage.origin());
        let site = cx.site();
        let whole_in = cx.shared.lineage().and(Some(self.applier.map_history));
        if news.has_begun && !(site.is_linked() && site.origin == origin && site.whole_in == whole_in) {
            tracing::info!(source = self.offer.name, "following");
            cx.change_site(|site| {
                (site.has_synced, site.origin, site.whole_in, site.error) = (true, origin, whole_in, None);
                (site.stop, site.consent, site.has_refused_promotion) = (None, Consent::None, false);
            })
            .await?;
        }
        cx.progress.offset.set(self.reached.offset);
        cx.progress.has_source_stopped.set(news.has_source_stopped);
        cx.progress.is_drained.set(cx.progress.is_drained.get() || std::mem::take(&mut news.is_drained));
        Ok(())
    }
}

impl Drop for Changes<'_> {
    fn drop(&mut self) {
        self.cx.shared.note_unapplied(0);
    }
}
