//! The cursors that this node has opened. A client may read one through any node.

use crate::users::script_caller::CallerDescription;
use crate::wire::Request;
use parking_lot::Mutex;
use search::Cursor;
use std::collections::BTreeMap;
use std::sync::Arc;
use stdx::Mono;

/// Of one node. Together they may keep as much memory as one result.
const CURSORS_MAX: usize = 4_096;

#[derive(Clone)]
pub(crate) struct OpenCursor {
    pub(crate) id: u64,
    pub(crate) cursor: Cursor,
    /// Its `FT.AGGREGATE`, and the id of that index.
    pub(crate) request: Arc<Request>,
    pub(crate) index: u64,
    /// Tells a read that another node has sent twice.
    pub(crate) last_read: u64,
}

/// By id, each with the time at which it ends.
#[derive(Default)]
pub(crate) struct Cursors(Mutex<BTreeMap<u64, (Mono, OpenCursor)>>);

impl Cursors {
    /// Keeps one for its next read, unless it has ended.
    pub(crate) fn keep(&self, open: OpenCursor, bytes_max: usize, now: Mono) -> Result<(), String> {
        let mut all = self.0.lock();
        all.remove(&open.id);
        let bytes = |it: &OpenCursor| it.cursor.memory_bytes() + it.request.argv.bytes.len();
        if open.cursor.has_ended() {
            return Ok(());
        } else if open.last_read == 0
            && (all.len() >= CURSORS_MAX
                || all.values().map(|it| bytes(&it.1)).sum::<usize>() + bytes(&open) > bytes_max)
        {
            return Err(format!(
                "a node may keep {CURSORS_MAX} cursors, and {bytes_max} bytes of their sorted or grouped rows: read or delete others"
            ));
        }
        all.insert(open.id, (now + open.cursor.idle_max, open));
        Ok(())
    }

    /// The cursor of this user, for one read. One that has to ask the primaries stays, since that may begin again.
    pub(crate) fn take(
        &self,
        id: u64,
        caller: Option<&Arc<CallerDescription>>,
        now: Mono,
    ) -> Option<OpenCursor> {
        let mut all = self.0.lock();
        let is_own =
            |open: &OpenCursor| open.request.caller.as_ref().map(|it| &it.user) == caller.map(|it| &it.user);
        let (ends_at, open) = all.get_mut(&id).filter(|(ends_at, open)| now < *ends_at && is_own(open))?;
        (*ends_at, open.last_read) = (now + open.cursor.idle_max, open.last_read.max(1));
        if open.cursor.context().is_some() { Some(open.clone()) } else { Some(all.remove(&id)?.1) }
    }

    /// Whether it has the cursor for a read that another node sends. If that comes again, its rows may have been lost,
    /// and so the cursor ends.
    pub(crate) fn accepts(&self, id: u64, read: u64) -> bool {
        let mut all = self.0.lock();
        let is_new =
            all.get_mut(&id).is_some_and(|(_, open)| std::mem::replace(&mut open.last_read, read) != read);
        if !is_new {
            all.remove(&id);
        }
        is_new
    }

    pub(crate) fn remove(&self, id: u64) {
        self.0.lock().remove(&id);
    }

    /// Removes those that have been idle for too long, and those of other indexes. Returns the bytes of the others' rows.
    pub(super) fn sweep(&self, has_index: impl Fn(u64) -> bool, now: Mono) -> usize {
        let mut all = self.0.lock();
        all.retain(|_, (ends_at, open)| now < *ends_at && has_index(open.index));
        all.values().map(|(_, open)| open.cursor.memory_bytes()).sum()
    }
}
