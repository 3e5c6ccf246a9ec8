//! The link to one source, opened again for as long as this node is to follow it.

use super::applier::Applier;
use super::changes::{Changes, Inbox};
use super::context::{Context, Halt, beside, first, line_of, until};
use super::full_sync::{self, Contents};
use super::promotion::remedy;
use super::source::{Offer, Resync, Source};
use super::verdict::{Descent, Held};
use anyhow::{Result, anyhow, bail, ensure};
use commands::site::{Address, Consent, PROMOTION_REFUSED, Position, RECEIVING, Site, Snapshot, Stop};
use rdb::RdbError;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;
use stdx::planted;

/// The pause after a failure doubles from the first to the second.
const RETRY_PAUSES: [Duration; 2] = [Duration::from_millis(50), Duration::from_secs(1)];
/// After a failed full sync, which the source pays for, and after one that did not fit.
const SYNC_PAUSE: Duration = Duration::from_secs(3);
const UNFIT_PAUSE: Duration = Duration::from_secs(60);
const BEFORE_LINK_ERROR: &str = ". The link is down: ";

struct Link<'c> {
    cx: &'c Context,
    source: Address,
    /// The last attempt did not fit. This one asks for a new snapshot, since the source may have shrunk.
    starts_anew: bool,
    /// This attempt has made the source send a snapshot.
    has_begun_sync: bool,
}

pub(super) async fn run(cx: Rc<Context>, source: Address) {
    let mut link = Link { cx: &cx, source, starts_anew: false, has_begun_sync: false };
    let mut pause = RETRY_PAUSES[0];
    cx.progress.is_behind.set(false);
    cx.progress.has_source_stopped.set(false);
    for turn in 0..usize::MAX {
        let site = cx.site();
        let others = site.source_nodes.iter().filter(|it| **it != link.source);
        let places: Vec<&Address> = std::iter::once(&link.source).chain(others).collect();
        let (place, began) = (places[turn % places.len()].clone(), cx.now());
        let capacity = cx.capacity_bytes();
        let Err(error) = link.attempt(&place).await;
        cx.progress.is_behind.set(false);
        let stop = error.downcast_ref::<Halt>().map(|it| it.0);
        // The other nodes of a source that is down, or has lost keys, would only repeat it in other words.
        if stop.is_some_and(|it| it != Stop::SourceLoss || cx.site().stop != stop)
            || place == link.source
            || cx.site().error.as_deref().is_none_or(|it| it == RECEIVING)
        {
            report(&cx, &error).await;
        }
        if let Err(error) = full_sync::delete_spare_files(&cx) {
            tracing::warn!("the file of a full sync cannot be deleted: {error}");
        }
        let is_fresh = cx.now().since(began) > RETRY_PAUSES[1] || cx.site().promotes_source;
        pause = if is_fresh { RETRY_PAUSES[0] } else { RETRY_PAUSES[1].min(2 * pause) };
        let has_waited = link
            .wait(
                capacity,
                match stop {
                    Some(Stop::Unfit) => UNFIT_PAUSE,
                    _ if link.has_begun_sync && !cx.site().is_syncing => SYNC_PAUSE,
                    _ => pause,
                },
            )
            .await;
        link.starts_anew = stop == Some(Stop::Unfit) && has_waited && !link.starts_anew;
    }
}

/// Logs why the link is down, and tells the other nodes. The reason for a stop stays until another stop replaces it.
pub(super) async fn report(cx: &Context, error: &anyhow::Error) {
    let (text, stop) = (line_of(error), error.downcast_ref::<Halt>().map(|it| it.0));
    let has_snapshot = |site: &Site| site.snapshot.as_ref().is_some_and(|it| it.node == cx.shared.me().0);
    // Missing keys matter more to the operator than the link does.
    let text_for = |site: &Site| match site.error.as_deref().and_then(|it| it.split(BEFORE_LINK_ERROR).next())
    {
        Some(refusal) if site.has_refused_promotion && refusal.starts_with(PROMOTION_REFUSED) => {
            format!("{refusal}{BEFORE_LINK_ERROR}{text}")
        }
        _ if site.is_syncing && stop.is_none() && !has_snapshot(site) => {
            format!("this standby may lack some of its keys. {}{BEFORE_LINK_ERROR}{text}", remedy(cx, site))
        }
        _ => text.clone(),
    };
    let is_news = |site: &Site| {
        site.source.is_some()
            && site.error != Some(text_for(site))
            && (site.stop.is_none()
                || stop.is_some() && (site.stop, stop) != (Some(Stop::Replaced), Some(Stop::Replaced)))
    };
    match stop {
        _ if !is_news(&cx.site()) => {}
        Some(_) => tracing::error!("the standby has stopped: {text}"),
        None => tracing::warn!("the link to the source is down: {text}"),
    }
    let change = |site: &mut Site| {
        if is_news(site) {
            (site.error, site.stop) = (Some(text_for(site)), stop);
        }
        site.receiver = None;
        // The word to discard keys was not one to risk a load that cannot end.
        if stop == Some(Stop::Unfit) {
            site.consent = site.consent.min(Consent::Unrelated);
        }
    };
    // Nothing else records a divergence, and the stored position is already behind the command that failed.
    while let Err(error) = cx.change_site(change).await {
        tracing::debug!("the other nodes do not know that: {error:#}");
        if stop != Some(Stop::Diverged) {
            break;
        }
        cx.sleep(RETRY_PAUSES[0]).await;
    }
}

impl<'c> Link<'c> {
    /// Pauses, unless something changes that the last failure may have depended on. Returns whether nothing has.
    /// `capacity` is the cluster's when that attempt began.
    async fn wait(&self, capacity: u64, pause: Duration) -> bool {
        let state = || {
            let site = self.cx.site();
            (site.consent, site.is_promoting, site.generation)
        };
        let before = state();
        let has_changed = || state() != before || self.cx.capacity_bytes() != capacity;
        self.cx.within(pause, until(|| has_changed().then_some(()))).await.is_none()
    }

    async fn attempt(&mut self, place: &Address) -> Result<Infallible> {
        let cx = self.cx;
        self.has_begun_sync = false;
        let mut applier = self.recover().await?;
        let site = cx.site();
        let has_diverged = site.stop == Some(Stop::Diverged);
        let follows_loss = cx.shared.limits().follows_loss;
        ensure!(!has_diverged || site.consent == Consent::Any || follows_loss, "it has diverged");
        let mut source = Source::connect(cx, place).await?;
        let offer = source.offer.clone();
        let name = &offer.name;
        let is_same = offer.cluster.is_some() && offer.cluster == site.followed_cluster();
        ensure!(*place == self.source || is_same, "{name} is no node of the source any more");
        // The source may have been promoted between its INFO and its greeting.
        if !offer.greeting.as_ref().map_or(offer.is_replica, |it| it.is_standby) {
            cx.change_site(|site| site.promotes_source = false).await?;
        }
        let stored = applier.position().filter(|_| !site.is_syncing);
        let held = Held { site: &site, lineage: cx.shared.lineage(), position: stored.as_ref() };
        let descent = held.descent_of(&offer);
        let known = held.resumable(&offer).cloned().or_else(|| self.position_after_switch(&site, &offer));
        let known = known.filter(|_| !has_diverged && !self.starts_anew);
        // It may be following this cluster, and then both would delete their keys.
        let is_replica = || anyhow!("{name} is a replica itself, so this cluster waits for its promotion");
        if known.is_none() || site.stop == Some(Stop::SourceLoss) {
            ensure!(known.is_some() || !offer.is_replica, is_replica());
            self.permit(descent, &offer, &mut applier).await?;
        }
        source.register(cx).await?;
        match source.psync(cx, known.as_ref()).await? {
            Resync::Partial(position) => {
                let inbox = Inbox::new(cx, position.offset)?;
                let receiving = inbox.receive(cx, source.connection, offer.cluster.is_some());
                beside(receiving, Changes::new(cx, &inbox, &offer, applier, position).apply()).await
            }
            Resync::Full(_) if offer.is_replica => Err(is_replica()),
            Resync::Full(position) => {
                self.permit(descent, &offer, &mut applier).await?;
                self.sync_in_full(source, descent, position).await
            }
        }
    }

    /// Ends a load that was interrupted. Keys that fit no position are hidden, even while the source is out of reach.
    async fn recover(&self) -> Result<Applier<'c>> {
        let (cx, site) = (self.cx, self.cx.site());
        let wants_another = !site.is_promoting && (self.starts_anew || site.consent == Consent::Any);
        if let Some(snapshot) =
            site.snapshot.as_ref().filter(|it| it.node == cx.shared.me().0 && !wants_another)
        {
            let reloading = async {
                let contents = full_sync::inspect(cx, snapshot).await?;
                // What an earlier attempt still has on its way is void in the new generation.
                cx.change_site(|site| (site.generation, site.stop) = (site.generation + 1, None)).await?;
                full_sync::load(cx, snapshot, &contents).await
            };
            let outcome = self.counting_failure(reloading.await);
            if outcome.as_ref().is_err_and(|it| it.is::<RdbError>()) {
                cx.change_site(|site| _ = site.snapshot.take_if(|it| it == snapshot)).await?;
            }
            return outcome;
        }
        let applier = Applier::open(cx).await?;
        if site.has_synced && !site.is_syncing && applier.position().is_none() {
            cx.change_site(|now| now.is_syncing |= now.has_synced && now.generation == site.generation)
                .await?;
        }
        Ok(applier)
    }

    /// A promotion waits for a load, unless that cannot end.
    fn counting_failure<T>(&self, outcome: Result<T>) -> Result<T> {
        let failed_loads = &self.cx.progress.failed_loads;
        failed_loads.set(failed_loads.get() + u64::from(outcome.as_ref().is_err_and(|it| it.is::<Halt>())));
        outcome
    }

    /// After a planned switch both sites have the same keys, unless this one has lost some since.
    fn position_after_switch(&self, site: &Site, offer: &Offer) -> Option<Position> {
        let (origin, own, offered) =
            (site.origin?, self.cx.shared.lineage()?, offer.greeting.as_ref()?.lineage);
        // Had this process not lived through the switch, an outage of all nodes could have taken its last writes.
        let is_intact =
            self.cx.handed_over_in.get() == Some(site.generation) && own.timeline == origin.timeline;
        let offset = offered
            .branch?
            .first_cut
            .filter(|_| is_intact && offered.descends_from(origin.timeline, origin.cut))?;
        Some(Position { replid: offer.replid.clone(), offset, db: 0 })
    }

    /// Fails unless the source's keys may replace this cluster's.
    async fn permit(&self, descent: Descent, offer: &Offer, applier: &mut Applier<'_>) -> Result<()> {
        let (site, follows_loss) = (self.cx.site(), self.cx.shared.limits().follows_loss);
        if descent.permit(&site, offer, u64::MAX, follows_loss).is_ok() {
            return Ok(());
        }
        // A snapshot that is not loaded yet stands for the cluster's keys.
        let keys = match &site.snapshot {
            Some(snapshot) => snapshot.keys.unwrap_or(u64::MAX),
            None => applier.count_keys().await?,
        };
        Ok(descent.permit(&site, offer, keys, follows_loss)?)
    }

    async fn sync_in_full(
        &mut self,
        source: Source<'c>,
        descent: Descent,
        position: Position,
    ) -> Result<Infallible> {
        let (cx, Source { mut connection, mut offer }) = (self.cx, source);
        let site = cx.site();
        let is_forced = site.stop == Some(Stop::Unfit) && site.consent == Consent::Any;
        let promoted = || async {
            until(|| cx.site().is_promoting.then_some(())).await;
            anyhow!("this cluster is being promoted with the keys that it has")
        };
        ensure!(!site.is_promoting, promoted().await);
        tracing::info!(source = offer.name, "a full sync begins");
        self.has_begun_sync = true;
        cx.change_site(|site| {
            // A divergence, or a promotion elsewhere, has to be remembered until the keys are replaced.
            site.stop.take_if(|it| matches!(it, Stop::SourceLoss | Stop::Unfit));
            site.error = site.error.take().filter(|_| site.stop.is_some()).or(Some(RECEIVING.to_owned()));
            site.receiver = site.snapshot.is_some().then_some(cx.shared.me().0);
        })
        .await?;
        if planted("delete-the-keys-before-the-download") {
            super::connection::Connection::own(cx)?.ask(&["FLUSHALL"]).await?;
        }
        let is_cluster = offer.cluster.is_some();
        let downloading = full_sync::download(cx, &mut connection, is_cluster, position.clone());
        let snapshot = first(async { Err(promoted().await) }, downloading).await?;
        let inbox = Inbox::new(cx, position.offset)?;
        let syncing = async {
            let contents = full_sync::inspect(cx, &snapshot).await?;
            let snapshot = Snapshot { keys: Some(contents.keys), ..snapshot };
            offer.keys = contents.keys;
            self.permit(descent, &offer, &mut Applier::open(cx).await?).await?;
            if !is_forced {
                self.must_fit(&contents)?;
            }
            self.begin_load(&snapshot, &offer, descent).await?;
            let applier = self.counting_failure(full_sync::load(cx, &snapshot, &contents).await)?;
            self.has_begun_sync = false;
            full_sync::delete_spare_files(cx)?;
            Changes::new(cx, &inbox, &offer, applier, position).apply().await
        };
        beside(inbox.receive(cx, connection, is_cluster), syncing).await
    }

    fn must_fit(&self, contents: &Contents) -> Result<()> {
        let (needed, capacity) = (contents.memory_bytes, self.cx.capacity_bytes());
        if (1..needed).contains(&capacity) {
            bail!(full_sync::unfit(&format!(
                "it is too small: the source's {} keys need about {} MB, and its nodes have room for {} MB. Raise \
                 maxmemory, or add nodes. To try all the same, run RESYNC",
                contents.keys,
                needed.div_ceil(1 << 20),
                capacity >> 20,
            )));
        }
        Ok(())
    }

    /// From here on the file stands for the cluster's keys.
    async fn begin_load(&self, snapshot: &Snapshot, offer: &Offer, descent: Descent) -> Result<()> {
        let origin = offer.greeting.as_ref().map(|it| it.lineage.origin());
        let begin = |site: &mut Site| {
            if site.source.as_ref() == Some(&self.source) && !site.is_promoting {
                (site.snapshot, site.origin, site.generation) =
                    (Some(snapshot.clone()), origin, site.generation + 1);
                (site.is_syncing, site.has_synced, site.error) = (true, true, Some(RECEIVING.to_owned()));
                (site.stop, site.consent, site.receiver) = (None, Consent::None, None);
                site.replacements += u64::from(descent != Descent::Descends);
            }
        };
        // A proposal that has failed may yet be agreed, and must then find its file.
        while let Err(error) = self
            .cx
            .change_site(|site| {
                if site.snapshot.as_ref() != Some(snapshot) {
                    begin(site);
                }
            })
            .await
        {
            tracing::debug!("the load does not begin yet: {error:#}");
            self.cx.sleep(RETRY_PAUSES[0]).await;
        }
        ensure!(self.cx.site().snapshot.as_ref() == Some(snapshot), "this cluster is being promoted");
        Ok(())
    }
}
