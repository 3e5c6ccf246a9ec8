//! When a key or a hash field counts as expired.

use stdx::Wall;

/// Whether a key is hidden and due for removal: from the millisecond of its expiry time on.
#[inline]
pub(crate) fn is_expired(expire_at: Option<Wall>, now: Wall) -> bool {
    expire_at.is_some_and(|at| at <= now)
}
