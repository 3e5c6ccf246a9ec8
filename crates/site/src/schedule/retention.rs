//! Which backups may be deleted.
//!
//! A backup replaces only those that it descends from. The last backup before a loss has no such successor, so it
//! outlasts `backup-keep`.

use super::{Name, Place};
use stdx::planted;

/// How many last backups of earlier histories stay, beside the newest `backup-keep` backups.
pub const EARLIER_HISTORIES_MAX: usize = 5;

/// The backups among `names` that `cluster` no longer keeps, oldest first. A `keep` of 0 keeps all.
///
/// Backups of other clusters always stay. So do those of 0.2.0, because any of them may be the last before a loss.
pub fn expired(names: &[Name], cluster: u64, keep: u64) -> Vec<Name> {
    let mut own: Vec<(Place, Name)> =
        names.iter().filter(|it| it.cluster == cluster).filter_map(|it| Some((it.place?, *it))).collect();
    own.sort_unstable();
    own.dedup();
    let older = if keep == 0 { 0 } else { own.len().saturating_sub(keep.try_into().unwrap_or(usize::MAX)) };
    let ends_history =
        |at: &usize| own[*at].0.history != own[at + 1].0.history && !planted("retention-ignores-history");
    let mut lasts: Vec<usize> = (0..older).filter(ends_history).collect();
    while lasts.len() > EARLIER_HISTORIES_MAX {
        let keys: Vec<u64> = lasts.iter().map(|at| own[*at].0.keys).collect();
        lasts.remove(if planted("retention-drops-the-oldest-history") { 0 } else { most_replaceable(&keys) });
    }
    (0..older).filter(|at| !lasts.contains(at)).map(|at| own[at].1).collect()
}

/// Given the keys of backups, oldest first, the index of the backup whose size a later one comes closest to.
///
/// The oldest wins a tie, so histories of like size leave in order. A series of empty or nearly empty restarts
/// displaces its own backups, and not the one before it.
fn most_replaceable(keys: &[u64]) -> usize {
    let missing_per_mille = |at: &usize| {
        let later = keys[at + 1..].iter().copied().max().unwrap_or(0);
        u128::from(keys[*at].saturating_sub(later)) * 1_000 / u128::from(keys[*at].max(1))
    };
    (0..keys.len()).min_by_key(missing_per_mille).unwrap_or(0)
}
