//! What every node does for the site: it obeys the directive `replicaof`, and reports what only it can know.

use super::context::{Context, next_tick};
use super::full_sync::delete_spare_files;
use anyhow::Result;
use commands::server::standby::parse_source;
use commands::site::{Site, Stop};
use std::rc::Rc;
use std::time::Duration;

const RETRY_PAUSE: Duration = Duration::from_millis(100);

pub(super) async fn run(cx: Rc<Context>) {
    // The version of the site at which the directory was last cleaned.
    let mut cleaned_at = None;
    let mut stop = None;
    loop {
        if let Err(error) = report(&cx).await {
            tracing::debug!("the state of the site is not changed yet: {error:#}");
            cx.sleep(RETRY_PAUSE).await;
        }
        let (site, version) = (cx.site(), cx.shared.map().site.version);
        if std::mem::replace(&mut stop, site.stop) != site.stop && site.stop == Some(Stop::Replaced) {
            tracing::error!("this cluster refuses writes: {}", site.error.as_deref().unwrap_or_default());
        }
        // A link cleans up after itself.
        let is_quiet =
            !cx.has_link.get() && cx.shared.may_serve(cx.now()) && site.stop != Some(Stop::Unreadable);
        if is_quiet
            && cleaned_at.replace(version) != Some(version)
            && let Err(error) = delete_spare_files(&cx)
        {
            tracing::warn!("the file of a full sync cannot be deleted: {error}");
        }
        next_tick().await;
    }
}

async fn report(cx: &Context) -> Result<()> {
    obey_directive(cx).await?;
    if cx.site().source.is_some() && cx.shared.replace_gaps(false) {
        cx.change_site(|site| site.generation += 1)
            .await
            .inspect_err(|_| _ = cx.shared.replace_gaps(true))?;
    }
    if cx.site().switch.is_some() {
        cx.change_site(|site| advance_switch(cx, site)).await?;
    }
    Ok(())
}

async fn obey_directive(cx: &Context) -> Result<()> {
    let text = cx.platform.settings().replicaof;
    let source =
        text.split_once(' ').and_then(|(host, port)| parse_source(host.as_bytes(), port.as_bytes()).ok()?);
    let Some(source) = source.filter(|_| cx.shared.knows_sites() && !cx.site().configured.contains(&text))
    else {
        return Ok(());
    };
    cx.change_site(|site| {
        if !site.configured.contains(&text) && site.switch.is_none() {
            site.configured.push(text.clone());
            site.request_source(source.clone());
        }
    })
    .await
}

/// Adds what this node knows to a planned switch: that its writes have ended, and which standbys have the last one.
fn advance_switch(cx: &Context, site: &mut Site) {
    let (shared, standbys) = (&cx.shared, site.standbys().map(|it| it.cluster).collect::<Vec<_>>());
    let Some(switch) = &mut site.switch else { return };
    if let Some(last_cut) = switch.last_cut {
        return switch
            .confirmed
            .extend(standbys.into_iter().filter(|it| shared.has_standby_stored(*it, last_cut)));
    }
    if let Some(cut) = shared.cut_of_last_write(site.switches) {
        switch.stopped.entry(shared.me().0).or_insert(cut);
    }
    let map = shared.map();
    let mut living = map.members.values().filter(|it| it.is_alive() && !it.is_witness());
    if living.all(|it| switch.stopped.contains_key(&it.node.0)) {
        // A node that has failed meanwhile may have written later than the others knew when they reported.
        let reported = switch.stopped.values().copied().max().unwrap_or(0);
        switch.last_cut = Some(reported.max(shared.present_cut()));
    }
}
