//! A standby: one of its nodes is a replica of the source and a client of its own cluster.
//!
//! The position is written in the transaction that brings the changes, so any node can take over. The link runs on a
//! thread of its own, which may hang; this one ends promotions without it. See `docs/design/0032-followers.md`.

mod applier;
mod metadata;
mod session;
mod source;

use self::session::Session;
use crate::LocalNode;
use anyhow::Result;
use commands::server::standby::parse_source;
use std::sync::Arc;
use std::time::Duration;
use stdx::Mono;

const PERIOD: Duration = Duration::from_millis(20);
const IDLE_PERIOD: Duration = Duration::from_millis(100);
/// A promotion gives up the source's last changes after so long without a byte from it, or after so long in all.
const SILENCE_MAX: Duration = Duration::from_secs(1);
const PROMOTION_MAX: Duration = Duration::from_secs(30);

/// Follows the source whenever that is this node's job. Returns when the node stops.
pub fn run(node: &Arc<LocalNode>) {
    let (mut session, mut promoting_since) = (None, None);
    while !node.is_stopping() {
        if let Err(error) =
            obey_directive(node).and_then(|()| supervise(node, &mut session, &mut promoting_since))
        {
            tracing::debug!("the standby's state is not changed yet: {error:#}");
        }
        std::thread::sleep(if session.is_some() { PERIOD } else { IDLE_PERIOD });
    }
}

fn obey_directive(node: &LocalNode) -> Result<()> {
    let text = node.directives.replicaof();
    let source =
        text.split_once(' ').and_then(|(host, port)| parse_source(host.as_bytes(), port.as_bytes()).ok()?);
    if source.is_none() || !node.shared.knows_sites() {
        return Ok(());
    }
    node.change_site(|site| {
        if !site.configured.contains(&text) {
            site.configured.push(text.clone());
            site.follow(source.clone());
        }
    })
}

fn supervise(
    node: &Arc<LocalNode>,
    running: &mut Option<Arc<Session>>,
    promoting_since: &mut Option<Mono>,
) -> Result<()> {
    let (site, now) = (node.shared.site(), node.shared.clock().mono());
    if site.source.is_some() && node.shared.replace_gaps(false) {
        node.change_site(|site| site.generation += 1).inspect_err(|_| _ = node.shared.replace_gaps(true))?;
    }
    running.take_if(|it| !it.is_wanted());
    *promoting_since = promoting_since.or(Some(now)).filter(|_| site.is_promoting);
    let Some(source) = site.source.clone().filter(|_| node.shared.runs_site_tasks()) else { return Ok(()) };
    let session = match running {
        Some(session) => session,
        None => running.insert(Session::start(node, source)?),
    };
    let Some(since) = *promoting_since else { return Ok(()) };
    let has_all = session.is_drained();
    if has_all || site.is_syncing || session.is_silent_for(SILENCE_MAX) || now.since(since) > PROMOTION_MAX {
        session.end();
        node.change_site(|site| {
            if site.is_promoting {
                site.promote();
            }
        })?;
        match (has_all, site.is_syncing) {
            (true, _) => tracing::info!("promoted, with all writes of the source"),
            (_, true) => {
                tracing::error!("promoted during a full sync, with only a part of the source's keys");
            }
            _ => tracing::warn!(
                "promoted without the last writes of the source, which does not answer in time"
            ),
        }
    }
    Ok(())
}
