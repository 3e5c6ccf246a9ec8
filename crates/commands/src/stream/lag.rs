//! A consumer group's progress: entries read, and its lag, where they can be determined.
//!
//! Deleted entries between the group and the end of its stream make it unknown, as in Redis since 7.2.6
//! (redis/redis#13338, #13473 and #13958; before them trimmed entries counted as unread ones).

use effect::StreamId;
use store::{Group, Stream};

/// A group's entries-read count after `id` is delivered, given its count `read` up to `last`.
pub(super) fn read_through(stream: &Stream, read: Option<u64>, last: StreamId, id: StreamId) -> Option<u64> {
    match read {
        Some(read) if is_whole_from(stream, last) => Some(read + 1),
        read if stream.entries_added() == 0 => read,
        _ => stream.entries_added_through(id),
    }
}

/// How many entries of the stream the group has not read yet.
pub(super) fn lag(stream: &Stream, group: &Group) -> Option<i64> {
    let last = group.last_id();
    let deleted = stream.max_deleted_id();
    let Some(first) = stream.oldest_id() else { return Some(0) };
    if last < first && deleted < first {
        return Some(stream.len().cast_signed());
    }
    let read = match group.entries_read() {
        Some(read) if is_whole_from(stream, last) => Some(read),
        _ => stream.entries_added_through(last),
    };
    read.map(|read| stream.entries_added().wrapping_sub(read).cast_signed())
}

/// Whether every entry added after this id is still there.
fn is_whole_from(stream: &Stream, id: StreamId) -> bool {
    stream.oldest_id().is_some_and(|first| first <= id && stream.max_deleted_id() < id)
}
