//! Which backup `restore` takes from a location.
//!
//! It takes the newest backup of the cluster that is meant, unless that may be the wrong one. Then the operator chooses.

use super::Name;
use std::collections::BTreeMap;

/// After a loss, the newest backup is taken unasked only with this share of the keys from before the loss.
const REFILLED_PERCENT_MIN: u128 = 90;
/// Backups of 0.2.0 do not say their history. A fall below this share of the keys is taken for a loss.
const UNKNOWN_PERCENT_MIN: u128 = 50;

/// Whose backups are meant.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Origin {
    /// The operator has named no cluster, and restores into the cluster with this id, if it has one.
    Target(Option<u64>),
    /// The operator has named this cluster.
    Named(u64),
    /// The operator takes the backups of any cluster.
    Any,
}

/// The answer of [`choose`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Choice {
    /// This backup is the one.
    Newest {
        /// The newest backup.
        newest: Name,
        /// The last backup before the latest loss, if there was one. The operator should hear of it.
        before_loss: Option<Name>,
    },
    /// The newest backup lacks much of what an earlier one has, and may not descend from it.
    AfterLoss {
        /// The newest backup.
        newest: Name,
        /// The last backups before such losses, newest first.
        before_loss: Vec<Name>,
    },
    /// The cluster has no backup. These are the newest backups of the other clusters, newest first.
    OnlyOthers(Vec<Name>),
}

/// Chooses among the backups of a location, which are given with their numbers of keys.
pub fn choose(backups: &BTreeMap<Name, u64>, origin: Origin) -> Choice {
    let mut clusters: BTreeMap<u64, Vec<Name>> = BTreeMap::new();
    backups.keys().for_each(|name| clusters.entry(name.cluster).or_default().push(*name));
    let mut clusters: Vec<Vec<Name>> = clusters.into_values().map(in_order).collect();
    clusters.sort_by_key(|names| names.last().copied());
    let at = clusters.iter().rposition(|names| match origin {
        Origin::Target(id) => id == Some(names[0].cluster),
        Origin::Named(id) => id == names[0].cluster,
        Origin::Any => true,
    });
    let Some(own) = at.map(|at| clusters.remove(at)) else {
        return Choice::OnlyOthers(clusters.iter().rev().filter_map(|it| it.last().copied()).collect());
    };
    let newest = own[own.len() - 1];
    // A cluster whose nodes all lost their directories has a new id, and its backups begin where the former id's end.
    clusters.retain(|names| {
        let has_ended = names.iter().all(|it| it.unix_seconds <= own[0].unix_seconds);
        !matches!(origin, Origin::Named(_)) && (has_ended || backups[&newest] == 0)
    });
    let line: Vec<Name> = clusters.into_iter().flatten().chain(own).collect();
    let is_below = |later: &Name, percent: u128, earlier: &Name| {
        u128::from(backups[later]) * 100 < u128::from(backups[earlier]) * percent
    };
    let is_loss = |pair: &&[Name]| match (pair[0].place, pair[1].place) {
        _ if pair[0].cluster != pair[1].cluster => true,
        (Some(earlier), Some(later)) => earlier.history != later.history,
        _ => is_below(&pair[1], UNKNOWN_PERCENT_MIN, &pair[0]),
    };
    let lasts: Vec<Name> = line.windows(2).rev().filter(is_loss).map(|pair| pair[0]).collect();
    let fuller: Vec<Name> =
        lasts.iter().copied().filter(|it| is_below(&newest, REFILLED_PERCENT_MIN, it)).collect();
    match fuller.is_empty() {
        true => Choice::Newest { newest, before_loss: lasts.into_iter().find(|it| backups[it] > 0) },
        false => Choice::AfterLoss { newest, before_loss: fuller },
    }
}

/// Sorts the backups of one cluster, oldest first. One of 0.2.0 has no number, and is placed by its time.
fn in_order(mut names: Vec<Name>) -> Vec<Name> {
    let numbered: Vec<(u64, u64)> =
        names.iter().filter_map(|it| Some((it.unix_seconds, it.place?.number))).collect();
    names.sort_by_cached_key(|name| {
        let number_before = || numbered.iter().filter(|it| it.0 < name.unix_seconds).map(|it| it.1).max();
        (name.place.map(|it| it.number).or_else(number_before), name.place.is_none(), *name)
    });
    names
}
