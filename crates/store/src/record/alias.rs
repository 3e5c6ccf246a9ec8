//! A second pointer to a member's record: the place of a sorted set's element in its order.

use super::MemberRecord;
use std::ptr::NonNull;

/// It does not own the record. A record's block stays in place while a table moves its slot.
#[derive(Clone, Copy, Debug)]
#[repr(transparent)]
pub(crate) struct Alias(NonNull<u8>);

// SAFETY: the caller of `Alias::of` promises that it changes threads only together with its record.
unsafe impl Send for Alias {}

impl Alias {
    /// # Safety
    /// No copy of the alias is read after the record is dropped, while the record is being changed, or on
    /// another thread than the one that has the record.
    #[inline]
    pub(crate) unsafe fn of(record: &MemberRecord) -> Alias {
        Alias(record.0)
    }

    #[inline]
    pub(crate) fn record(&self) -> &MemberRecord {
        // SAFETY: both types are transparent over the same pointer, which was copied with its provenance.
        // The caller of `Alias::of` promises that the record is alive and unchanged meanwhile.
        unsafe { NonNull::from(&self.0).cast::<MemberRecord>().as_ref() }
    }
}
