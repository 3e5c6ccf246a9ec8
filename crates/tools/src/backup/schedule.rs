//! Scheduled backups. One node takes them, and the cluster map has when the next is due, so another can take over.

use super::fetch::{self, Request};
use super::location::{Location, cluster_of, scheduled_name};
use super::s3::Access;
use crate::LocalNode;
use crate::import::progress::Progress;
use crate::local_node::line_of;
use anyhow::{Context, Result};
use chrono::{DateTime, Utc};
use std::path::Path;
use std::time::Duration;

const PERIOD: Duration = Duration::from_millis(250);
/// A failed backup is tried again after so many seconds, or at its next time if that is sooner.
const RETRY_SECONDS: u64 = 60;

/// Takes the backups whenever that is this node's job. Returns when the node stops.
pub fn run(node: &LocalNode) {
    let mut retry_at = 0;
    while !node.is_stopping() {
        std::thread::sleep(PERIOD);
        if node.shared.runs_site_tasks()
            && let Err(error) = step(node, &mut retry_at)
        {
            tracing::debug!("the schedule of backups is not recorded yet: {error:#}");
        }
    }
}

fn now(node: &LocalNode) -> u64 {
    node.shared.clock().wall().0 / 1_000
}

fn step(node: &LocalNode, retry_at: &mut u64) -> Result<()> {
    let (schedule, site) = (node.directives.backup_schedule(), node.shared.site());
    let next = || config::schedule::next(&schedule, now(node)).ok().map(|at| (schedule.clone(), at));
    match &site.backup_due {
        None if schedule.is_empty() => return Ok(()),
        Some((known, due)) if *known == schedule => {
            if now(node) < *due.max(retry_at) || site.is_syncing {
                return Ok(());
            }
        }
        _ => {
            *retry_at = 0;
            return node.change_site(|site| (site.backup_due, site.backup_error) = (next(), None));
        }
    }
    // Its buffers are no reason to evict keys.
    node.shared.set_apart(true);
    let outcome = take(node);
    node.shared.set_apart(false);
    *retry_at = next().map_or(u64::MAX, |it| it.1).min(now(node) + RETRY_SECONDS);
    match outcome {
        Ok(()) => node.change_site(|site| {
            (site.backup_due, site.backup_done_at, site.backup_error) = (next(), now(node), None);
        }),
        Err(error) => {
            tracing::error!("the scheduled backup has failed: {}", line_of(&error));
            node.change_site(|site| site.backup_error = Some(line_of(&error)))
        }
    }
}

fn take(node: &LocalNode) -> Result<()> {
    let directives = &node.directives;
    let access = Access {
        endpoint: directives.backup_s3_endpoint(),
        region: directives.backup_s3_region(),
        access_key: directives.backup_s3_access_key().expose().to_owned(),
        secret_key: directives.backup_s3_secret_key().expose().to_owned(),
    };
    let place = Location::of(Path::new(&directives.backup_location()), &access)?;
    // Some servers create a bucket at the first write, so a misspelt one shows only here.
    let mut older = place.scheduled().with_context(|| place.to_string())?;
    let cluster_id = node.shared.map().cluster_id;
    let name =
        scheduled_name(DateTime::<Utc>::from_timestamp(now(node) as i64, 0).unwrap_or_default(), cluster_id);
    let file = place.join(&name);
    let request = Request { source: &node.address, has_users: true, is_for_valkey: false, stop: &node.stop };
    let contents = fetch::save(&file, &request, &mut Progress::silent())?;
    tracing::info!(%file, %contents, "the scheduled backup is saved");
    older.retain(|it| cluster_of(it) == Some(cluster_id) && *it != name);
    let Some(kept) = directives.backup_keep().checked_sub(1) else { return Ok(()) };
    for old in older.iter().rev().skip(kept as usize).map(|it| place.join(it)) {
        if let Err(error) = old.delete() {
            tracing::error!(file = %old, "an old backup cannot be deleted: {}", line_of(&error));
        }
    }
    Ok(())
}
