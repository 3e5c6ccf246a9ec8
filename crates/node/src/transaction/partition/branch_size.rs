//! What a script keeps at this node until it commits. Unlike other writes, that is not bounded by its request.

use crate::memory::partition::data_meter::DataMeter;
use crate::transaction::id::TransactionId;
use std::sync::Arc;

/// A branch reports its size in such steps, so that small ones never take the node's lock.
const STEP_BYTES: u64 = 8 * 1024;

/// The size of one transaction, over all partitions.
#[derive(Default)]
pub(crate) struct Total {
    bytes: u64,
    largest_step: u64,
}

/// A branch's part of its transaction's [`Total`].
#[derive(Default)]
pub(super) struct BranchSize {
    reported: u64,
    to: Option<(TransactionId, Arc<DataMeter>)>,
}

impl BranchSize {
    /// If the size has changed by a step, returns that of the transaction, less its largest write.
    pub(super) fn report(&mut self, id: TransactionId, bytes: u64, meter: &Arc<DataMeter>) -> Option<u64> {
        if bytes.abs_diff(self.reported) < STEP_BYTES {
            return None;
        }
        self.to.get_or_insert_with(|| (id, Arc::clone(meter)));
        self.set(bytes)
    }

    fn set(&mut self, bytes: u64) -> Option<u64> {
        let (id, meter) = self.to.as_ref()?;
        let mut totals = meter.transactions.lock();
        let total = totals.entry(*id).or_default();
        total.bytes = total.bytes + bytes - self.reported;
        total.largest_step = total.largest_step.max(bytes.saturating_sub(self.reported));
        self.reported = bytes;
        let rest = total.bytes.saturating_sub(total.largest_step);
        if total.bytes == 0 {
            totals.remove(id);
        }
        Some(rest)
    }
}

impl Drop for BranchSize {
    #[inline]
    fn drop(&mut self) {
        if self.reported > 0 {
            self.set(0);
        }
    }
}
