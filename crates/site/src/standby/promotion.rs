//! `REPLICAOF NO ONE`: waits for what can still be had, and records where this cluster leaves its source's timeline.

use super::applier::Applier;
use super::connection::{Connection, Rejected};
use super::context::{Context, beside, until};
use super::source::{Source, replid_of};
use crate::resp::encoded;
use anyhow::{Result, ensure};
use commands::site::{Address, Branch, NODES_MAX, Origin, PROMOTION_REFUSED, Peer, Site};
use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;
use stdx::{NodeId, planted};

/// A promotion gives up the source's last changes after so long without a byte from it, or after so long in all.
const SILENCE_MAX: Duration = Duration::from_secs(1);
const DRAIN_MAX: Duration = Duration::from_secs(30);
/// It waits so long for each answer of its own cluster, whose trouble must not keep the other partitions from serving.
const OWN_CLUSTER_MAX: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

pub(super) async fn run(cx: Rc<Context>) {
    while let Err(error) = promote(&cx).await {
        tracing::debug!("the promotion is not recorded yet: {error:#}");
        cx.sleep(RETRY_PAUSE).await;
    }
}

/// What a source does during a promotion.
#[derive(Clone, Copy, Default)]
struct Answer {
    /// It is there, and has lost nothing as far as this cluster can tell.
    is_alive: bool,
    /// This cluster has all that it had then.
    is_drained: bool,
}

async fn promote(cx: &Context) -> Result<()> {
    if cx.site().source.is_some() {
        await_load(cx).await;
        let answer = drain(cx).await;
        cx.progress.is_ended.set(true);
        cx.pass().await;
        leave_source(cx, answer).await?;
    }
    // A node that still took itself for a standby would run a client's write as if no key could expire.
    cx.change_site(|site| site.is_promoting &= site.source.is_some()).await
}

/// The keys are gone once a load has begun, so it has to end.
async fn await_load(cx: &Context) {
    let failures = cx.progress.failed_loads.get();
    let is_loading = || {
        let site = cx.site();
        site.snapshot.as_ref().is_some_and(|it| it.node == cx.shared.me().0) && !site.has_refused_promotion
    };
    let has_failed = || cx.progress.failed_loads.get() > failures;
    until(|| (!is_loading() || has_failed() || planted("promote-during-the-load")).then_some(())).await;
}

async fn drain(cx: &Context) -> Answer {
    let (progress, began) = (&cx.progress, cx.now());
    let (is_alive, redis_offset) = (Cell::new(false), Cell::new(None));
    let is_drained = || {
        let has_offset =
            cx.site().is_linked() && redis_offset.get().is_some_and(|end| progress.offset.get() >= end);
        progress.is_drained.get() || has_offset
    };
    let is_silent =
        || !progress.is_behind.get() && cx.now().since(progress.active_at.get().max(began)) > SILENCE_MAX;
    let asking = async {
        let site = cx.site();
        for address in addresses_of_source(&site) {
            match Source::connect(cx, &address).await {
                Ok(Source { offer, .. }) => {
                    let timeline = offer.greeting.map(|it| it.lineage.timeline);
                    is_alive.set(timeline == site.origin.map(|it| it.timeline));
                    redis_offset.set(offer.cluster.is_none().then_some(offer.offset));
                }
                // A wrong password is no reason to take a site for lost.
                Err(error) => is_alive.set(error.downcast_ref().is_some_and(is_denied)),
            }
            if is_alive.get() {
                return;
            }
        }
    };
    cx.within(DRAIN_MAX, beside(asking, until(|| (is_drained() || is_silent()).then_some(())))).await;
    Answer { is_alive: is_alive.get() || is_drained(), is_drained: is_drained() }
}

fn is_denied(rejected: &Rejected) -> bool {
    ["WRONGPASS", "NOAUTH", "NOPERM"].iter().any(|code| rejected.reply.starts_with(code))
}

fn addresses_of_source(site: &Site) -> Vec<Address> {
    let others = site.source_nodes.iter().filter(|it| Some(*it) != site.source.as_ref());
    site.source.iter().chain(others).take(NODES_MAX).cloned().collect()
}

async fn leave_source(cx: &Context, answer: Answer) -> Result<()> {
    let (site, own) = (cx.site(), cx.shared.lineage());
    if site.source.is_none() {
        // Another node has done it while this one waited. To do it again would erase the branch.
        return Ok(());
    }
    let position = cx.within(OWN_CLUSTER_MAX, last_position(cx)).await.and_then(Result::ok);
    let lacks_keys = site.is_syncing || site.has_synced && position == Some(None);
    if lacks_keys && !site.has_refused_promotion {
        let text = format!("{PROMOTION_REFUSED}. {}", remedy(cx, &site));
        tracing::error!("{text}");
        let refuse = |site: &mut Site| {
            if std::mem::take(&mut site.is_promoting) {
                (site.error, site.has_refused_promotion, site.is_syncing) = (Some(text.clone()), true, true);
            }
        };
        return cx.change_site(refuse).await;
    }
    let position =
        position.flatten().filter(|_| !lacks_keys && site.stop != Some(commands::site::Stop::Diverged));
    let has_source_stopped = cx.progress.has_source_stopped.get() && position.is_some();
    let mut branch = None;
    if let (Some(origin), Some(own)) = (site.origin, own)
        && origin.timeline.cluster != own.timeline.cluster
    {
        let former = origin.timeline.cluster;
        let cut = position.filter(|it| it.replid == replid_of(former)).map(|it| it.offset);
        let first_cut = match has_source_stopped {
            true => cx.within(OWN_CLUSTER_MAX, keep_changes_for(cx, former)).await.and_then(Result::ok),
            false => None,
        };
        branch = Some(Branch {
            from: Origin { cut: cut.unwrap_or(0), ..origin },
            history: cut.map(|_| own.timeline.history),
            is_drained: answer.is_drained,
            is_takeover: !answer.is_alive,
            first_cut,
        });
    }
    cx.change_site(|now| {
        if now.is_promoting && (&now.source, now.generation) == (&site.source, site.generation) {
            let nodes = addresses_of_source(now);
            now.is_syncing |= lacks_keys;
            now.promote();
            // A node of release 0.2.0 would not end the promotion.
            (now.branch, now.is_promoting) = (branch, own.is_some());
            if let Some(cluster) = branch.map(|it| it.from.timeline.cluster) {
                now.note_peer(Peer { cluster, nodes, is_standby: false, seen_at: cx.unix_seconds() });
            }
        }
    })
    .await?;
    match (lacks_keys, answer.is_drained || has_source_stopped) {
        _ if cx.site().source.is_some() => {}
        (true, _) => tracing::error!("promoted, perhaps without some of the source's keys"),
        (false, true) => tracing::info!("promoted, with all writes of the source"),
        (false, false) => {
            tracing::warn!("promoted without the last writes of the source, which has not sent them in time");
        }
    }
    Ok(())
}

/// The final position. Storing it again makes a transaction fail that the link has left on its way.
async fn last_position(cx: &Context) -> Result<Option<commands::site::Position>> {
    loop {
        let mut applier = Applier::open(cx).await?;
        let Some(position) = applier.position() else { return Ok(None) };
        match applier.store(&position).await {
            Ok(()) => return Ok(Some(position)),
            Err(error) => tracing::debug!("the position has moved: {error:#}"),
        }
        cx.sleep(RETRY_PAUSE).await;
    }
}

/// How a standby that lacks keys gets them back.
pub(super) fn remedy(cx: &Context, site: &Site) -> String {
    let map = cx.shared.map();
    match site.snapshot.as_ref().map(|it| (it, map.member(NodeId(it.node)))) {
        Some((snapshot, Some(member))) if member.node == cx.shared.me() => {
            format!(
                "All are in standby/{} on node {}, which cannot be loaded: see its log",
                snapshot.file, member.name
            )
        }
        Some((snapshot, Some(member))) => {
            format!("All are in standby/{} on node {}: start that node", snapshot.file, member.name)
        }
        _ => "Its nodes have lost data, or may have lost their last writes in a crash. It syncs again by \
              itself once a source answers that has lost nothing"
            .to_owned(),
    }
}

/// Has all partitions keep their changes for the former source, and returns the cut behind which those begin.
///
/// The first step of a full sync does just that, in one transaction. The snapshot itself is not read.
async fn keep_changes_for(cx: &Context, cluster: u64) -> Result<u64> {
    let mut own = Connection::own(cx)?;
    own.ask(&["REPLCONF", "capa", "eof", "standby", &cluster.to_string()]).await?;
    own.send(&encoded(&["PSYNC", "?", "-1"])).await?;
    let line = own.line().await?;
    ensure!(line.starts_with("+FULLRESYNC"), "this cluster keeps no changes: {line}");
    Ok(cx.shared.present_cut())
}
