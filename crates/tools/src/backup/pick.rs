//! Finds the backup that `restore` is to take from a location, or tells the operator what to choose from.

use super::fetch::announced_keys;
use super::location::Location;
use crate::import::address::Address;
use crate::import::link::{Link, LinkError};
use crate::import::progress::Progress;
use anyhow::{Result, bail};
use site::schedule::{Choice, Name, Origin, choose};
use std::collections::BTreeMap;

/// The names of 0.2.0 lack the number of keys, so it is read from the files: from this many of each cluster, newest first.
const OPENED_MAX: usize = 100;
/// The most backups that an error lists.
const LISTED_MAX: usize = 10;

/// Whose backups the command line asks for.
#[derive(Clone, Copy)]
pub(super) enum Wanted<'a> {
    /// The operator has given `--cluster`.
    Given(Origin),
    /// Those of the cluster at this address.
    Target(&'a Address),
    /// Those of the only cluster in the location. `--check` has no target.
    Sole,
}

/// The file itself, unless `location` holds scheduled backups.
pub(super) fn file_in(location: &Location, wanted: Wanted<'_>, progress: &Progress) -> Result<Location> {
    let names = if location.may_hold_backups() { location.scheduled()? } else { Vec::new() };
    let Some(first) = names.first() else { return Ok(location.clone()) };
    let origin = match wanted {
        Wanted::Given(origin) => origin,
        Wanted::Target(address) => Origin::Target(cluster_at(address)?),
        Wanted::Sole if names.iter().all(|it| it.cluster == first.cluster) => Origin::Any,
        Wanted::Sole => Origin::Target(None),
    };
    let backups = with_keys(location, names, progress);
    let described = |name: &Name| format!("{} ({} keys)", location.join(name), backups[name]);
    match choose(&backups, origin) {
        Choice::Newest { newest, before_loss } => {
            progress.warn(&format!("the newest backup is {newest}"));
            if let Some(last) = before_loss {
                progress.warn(&format!(
                    "data may have been lost before it; the last backup before that is {}",
                    described(&last)
                ));
            }
            Ok(location.join(&newest))
        }
        Choice::AfterLoss { newest, before_loss } => {
            let line = |name| format!("\n  the last backup before a loss: {}", described(name));
            let lines: String = before_loss.iter().take(LISTED_MAX).map(line).collect();
            let newest = described(&newest);
            bail!(
                "the newest backup seems to follow a loss of data. Give one of these files in place of the location:\
                 {lines}\n  the newest backup: {newest}"
            )
        }
        Choice::OnlyOthers(newest) => {
            let problem = match origin {
                Origin::Target(Some(id)) => {
                    format!("it has no backup of the target, which is cluster {id:016x}")
                }
                Origin::Named(id) => format!("it has no backup of cluster {id:016x}"),
                Origin::Target(None) | Origin::Any => {
                    "it is not clear which cluster's backups are meant".to_owned()
                }
            };
            let line = |name: &Name| {
                let fuller = match choose(&backups, Origin::Named(name.cluster)) {
                    Choice::AfterLoss { before_loss, .. } => {
                        format!("; the last before a loss is {}", described(&before_loss[0]))
                    }
                    _ => String::new(),
                };
                format!(
                    "\n  --cluster {:016x}    its newest backup is {}{fuller}",
                    name.cluster,
                    described(name)
                )
            };
            let lines: String = newest.iter().take(LISTED_MAX).map(line).collect();
            bail!("{problem}. To say whose backups to take, add one of these options:{lines}")
        }
    }
}

/// The id of the cluster at this address; `None` if it is a Redis, or if the user may not ask.
fn cluster_at(address: &Address) -> Result<Option<u64>> {
    let info = match Link::connect(address)?.ask_text(&["INFO", "replication"]) {
        Err(LinkError::Rejected { .. }) => return Ok(None),
        info => info?,
    };
    let id = info.lines().find_map(|line| line.strip_prefix("hypercache_cluster_id:"));
    Ok(id.and_then(|id| u64::from_str_radix(id.trim(), 16).ok()))
}

fn with_keys(location: &Location, names: Vec<Name>, progress: &Progress) -> BTreeMap<Name, u64> {
    let mut opened: BTreeMap<u64, usize> = BTreeMap::new();
    let mut backups = BTreeMap::new();
    for name in names.into_iter().rev() {
        let opened = opened.entry(name.cluster).or_default();
        let keys = match name.place {
            Some(place) => place.keys,
            None if *opened == OPENED_MAX => continue,
            None => {
                *opened += 1;
                location.join(&name).open_beginning().and_then(announced_keys).unwrap_or_else(|error| {
                    progress.warn(&format!("{name} cannot be read, and counts as empty: {error:#}"));
                    0
                })
            }
        };
        backups.insert(name, keys);
    }
    backups
}
