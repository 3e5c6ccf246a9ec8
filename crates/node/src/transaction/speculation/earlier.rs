//! What the requests of a transaction have seen in attempts that were rolled back. The locks of those are gone, so a
//! later attempt may only guess it. It still saves the runs that found the keys.

use super::predictor::ByHash;
use std::sync::Arc;

/// Most results that are kept, and most bytes of each.
const RESULTS_MAX: usize = 8_192;
const RESULT_BYTES_MAX: usize = 512;

/// Results, by the hashes of their operations.
#[derive(Clone, Default)]
pub(crate) struct EarlierResults(Option<Arc<ByHash<Arc<[u8]>>>>);

impl EarlierResults {
    pub(super) fn get(&self, name: u64) -> Option<Arc<[u8]>> {
        self.0.as_ref()?.get(&name).cloned()
    }

    pub(super) fn extend(&mut self, results: impl Iterator<Item = (u64, Arc<[u8]>)>) {
        let kept = Arc::make_mut(self.0.get_or_insert_default());
        for (name, result) in results.filter(|(_, result)| result.len() <= RESULT_BYTES_MAX) {
            if kept.len() < RESULTS_MAX || kept.contains_key(&name) {
                kept.insert(name, result);
            }
        }
    }
}
