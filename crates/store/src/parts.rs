//! Snapshots of large values in parts, so that copying one does not block clients.
//!
//! The first part is an effect that sets the key; the others change it. The result is the current value,
//! whatever was written between two parts, because the receiver also gets every write, in order. Those writes
//! keep the elements before the cursor correct; later elements may be wrong or missing until their part
//! arrives.
//!
//! List elements have no names; `list::copies` describes how lists are sent. Filters and JSON documents cannot be
//! changed while parts are missing: see `partition::loading`.

use crate::key_record::{KeyRecord, value_of, with_effect_on};
use crate::list::{List, PART};
use crate::members::Members;
use crate::table::POSITIONS;
use crate::{Filter, HashRef, ListRef, SortedSetRef, Stream, ValueRef};
use effect::{Delivery, Effect, Elements, ElementsBuilder, Kind, RecordBuilder, StreamChange, StreamId};
use stdx::Wall;

/// Where a part begins.
type From = (u64, u64);

/// A key whose value goes in parts.
struct Key<'a> {
    db: u8,
    key: &'a [u8],
    expire_at: Option<Wall>,
    /// Nothing of it has been copied yet.
    is_new: bool,
}

/// Pushes about `bytes_max` bytes of a value, starting at `from`; returns where the next part begins, if any.
pub(crate) fn copy_part(
    db: u8,
    record: &KeyRecord,
    expire_at: Option<Wall>,
    from: From,
    bytes_max: usize,
    out: &mut RecordBuilder,
) -> Option<From> {
    let key = Key { db, key: record.key(), expire_at, is_new: from == (0, 0) };
    copy_part_to(&key, record, from, bytes_max, out)
}

/// Like [`copy_part`], for a value that does not change between its parts. They set `key`, without a TTL.
/// `position` is empty before the first part and after the last.
pub(crate) fn read_part(
    db: u8,
    key: &[u8],
    record: &KeyRecord,
    position: &mut Vec<u64>,
    bytes_max: usize,
    out: &mut RecordBuilder,
) {
    let to = Key { db, key, expire_at: None, is_new: position.is_empty() };
    let from = if let [first, second] = position[..] { (first, second) } else { (0, 0) };
    let next = match value_of(record) {
        ValueRef::Json(document) => {
            return crate::json::parts::read_part(db, key, document, position, bytes_max, out);
        }
        ValueRef::Filter(filter) => read_filter(&to, filter, from.0, bytes_max, out),
        ValueRef::SortedSet(set) => read_sorted_set(&to, set, from.0, bytes_max, out),
        ValueRef::List(list) => read_list(&to, list, from, bytes_max, out),
        _ => copy_part_to(&to, record, from, bytes_max, out),
    };
    *position = next.map_or(Vec::new(), |(first, second)| vec![first, second]);
}

fn read_filter(
    key: &Key<'_>,
    filter: &Filter,
    offset: u64,
    bytes_max: usize,
    out: &mut RecordBuilder,
) -> Option<From> {
    let Key { db, key, expire_at, is_new } = *key;
    let mut bytes = if is_new { filter.header() } else { Vec::new() };
    filter.encode_range(usize::try_from(offset).ok()? + bytes.len(), bytes_max.max(1), &mut bytes);
    out.push(&match is_new {
        true => Effect::SetFilter { db, key, filter: &bytes, expire_at },
        false => Effect::LoadFilter { db, key, offset, bytes: &bytes },
    });
    let end = offset + bytes.len() as u64;
    (end < filter.encoded_len() as u64).then_some((end, 0))
}

/// By the index of the next element, and the number of parts so far.
fn read_list(
    key: &Key<'_>,
    list: ListRef<'_>,
    from: From,
    bytes_max: usize,
    out: &mut RecordBuilder,
) -> Option<From> {
    let (index, revision) = from;
    let part = elements_from(list, usize::try_from(index).ok()?, bytes_max);
    out.push(&Effect::SpliceList {
        db: key.db,
        key: key.key,
        revision,
        index,
        removed: 0,
        elements: Elements::words(&part),
    });
    let end = index + part.len() as u64;
    (end < list.len() as u64).then_some((end, revision + 1))
}

/// By rank, in which order the copy is built much faster.
fn read_sorted_set(
    key: &Key<'_>,
    set: SortedSetRef<'_>,
    rank: u64,
    bytes_max: usize,
    out: &mut RecordBuilder,
) -> Option<From> {
    let mut elements = ElementsBuilder::new();
    for (score, member) in set.range(usize::try_from(rank).ok()?..set.len()) {
        elements.push(&score.to_le_bytes());
        elements.push(member);
        if elements.elements().encoded_bytes() >= bytes_max {
            break;
        }
    }
    let elements = elements.elements();
    out.push(&Effect::PutElements { db: key.db, key: key.key, kind: Kind::SortedSet, elements });
    let end = rank + elements.len() as u64 / 2;
    (end < set.len() as u64).then_some((end, 0))
}

fn elements_from(list: ListRef<'_>, start: usize, bytes_max: usize) -> Vec<&[u8]> {
    let mut bytes = 0;
    let fits = |element: &&[u8]| {
        let has_room = bytes < bytes_max.max(1);
        bytes += element.len() + 1;
        has_room
    };
    list.iter_from(start).take_while(fits).collect()
}

fn copy_part_to(
    key: &Key<'_>,
    record: &KeyRecord,
    from: From,
    bytes_max: usize,
    out: &mut RecordBuilder,
) -> Option<From> {
    let value = value_of(record);
    let (kind, members) = match &value {
        ValueRef::String(string) => {
            return copy_bytes(key, &string.bytes(), from.0, bytes_max, out);
        }
        ValueRef::Stream(stream) => {
            return copy_stream(key, stream, StreamId { ms: from.0, seq: from.1 }, bytes_max, out);
        }
        ValueRef::Hash(hash) => (Kind::Hash, hash.members()),
        ValueRef::Set(set) => (Kind::Set, set.members()),
        ValueRef::SortedSet(set) => (Kind::SortedSet, set.members()),
        ValueRef::List(list) if let Some(list) = list.as_large() => {
            return copy_list(key, list, from, bytes_max, out);
        }
        _ => (Kind::List, None),
    };
    match members {
        Some(members) => {
            let deadlines = if let ValueRef::Hash(hash) = value { Some(hash) } else { None };
            copy_members(key, kind, members, deadlines, from.0, bytes_max, out)
        }
        None => {
            with_effect_on(key.db, key.key, record, key.expire_at, &mut |effect| out.push(&effect));
            None
        }
    }
}

fn copy_bytes(
    key: &Key<'_>,
    value: &[u8],
    offset: u64,
    bytes_max: usize,
    out: &mut RecordBuilder,
) -> Option<From> {
    let rest = value.get(usize::try_from(offset).ok()?..)?;
    let part = rest.get(..bytes_max.max(1)).unwrap_or(rest);
    let Key { db, key, expire_at, is_new } = *key;
    if is_new && part.len() == value.len() {
        out.push(&Effect::SetString { db, key, value, expire_at });
        return None;
    }
    if is_new {
        // The last byte comes first, so that the string is allocated once.
        let last = value.len() - 1;
        out.push(&Effect::SetString { db, key, value: b"", expire_at });
        out.push(&Effect::Splice { db, key, offset: last as u64, bytes: &value[last..] });
    }
    if !part.is_empty() {
        out.push(&Effect::Splice { db, key, offset, bytes: part });
    }
    (part.len() < rest.len()).then_some((offset + part.len() as u64, 0))
}

/// Members of sets, fields of hashes, elements of sorted sets: by the positions of their table.
fn copy_members(
    key: &Key<'_>,
    kind: Kind,
    members: &Members,
    hash: Option<HashRef<'_>>,
    from: u64,
    bytes_max: usize,
    out: &mut RecordBuilder,
) -> Option<From> {
    let mut elements = ElementsBuilder::new();
    let mut deadlines = Vec::new();
    let next = members.walk(from, bytes_max, &mut |member, bytes| match kind {
        Kind::Set => elements.push(member),
        Kind::SortedSet => {
            elements.push(bytes);
            elements.push(member);
        }
        _ => {
            elements.push(member);
            elements.push(bytes);
            deadlines.extend(hash.and_then(|hash| Some((hash.deadline(member)?, member.to_vec()))));
        }
    });
    let Key { db, key, expire_at, is_new } = *key;
    let elements = elements.elements();
    if is_new {
        out.push(&Effect::SetCollection { db, key, kind, elements, expire_at });
    } else if !elements.is_empty() {
        out.push(&Effect::PutElements { db, key, kind, elements });
    }
    for (at, field) in &deadlines {
        out.push(&Effect::ExpireFields { db, key, at: Some(*at), fields: Elements::words(&[field]) });
    }
    (next < POSITIONS).then_some((next, 0))
}

/// Paired with a list's copy id, so that a position in an earlier value of another type is not taken for one.
const OF_LIST: u64 = u64::MAX;

/// Elements from the left, by the number of the copy, which the list keeps.
fn copy_list(
    key: &Key<'_>,
    list: &List,
    from: From,
    bytes_max: usize,
    out: &mut RecordBuilder,
) -> Option<From> {
    // An unknown id belongs to another list, or was displaced by newer copies: start again with the first
    // part.
    let (id, of) = from;
    let known = list.copies().len_of(id).filter(|_| of == OF_LIST);
    let (id, start) = known.map_or_else(|| (list.copies().begin(), 0), |len| (id, len));
    let mut part = elements_from(ListRef::large(list), start, bytes_max);
    let end = start + part.len();
    let is_last = end == list.len();
    list.copies().set(id, (!is_last).then_some(end));
    let Key { db, key, expire_at, .. } = *key;
    if known.is_some() {
        let revision = list.revision() | PART;
        let elements = Elements::words(&part);
        out.push(&Effect::SpliceList { db, key, revision, index: is_last.into(), removed: 0, elements });
    } else {
        let revision = (list.revision() | if is_last { 0 } else { PART }).to_le_bytes();
        part.insert(0, &revision);
        let kind = Kind::List;
        let elements = Elements::words(&part);
        out.push(&Effect::SetCollection { db, key, kind, elements, expire_at });
    }
    (!is_last).then_some((id, OF_LIST))
}

/// Groups and consumers go with the first part; entries, pending entries and iids follow by id. Between parts
/// the stream has its real last id, so that writes append at the end.
fn copy_stream(
    key: &Key<'_>,
    stream: &Stream,
    start: StreamId,
    bytes_max: usize,
    out: &mut RecordBuilder,
) -> Option<From> {
    let Key { db, key, expire_at, is_new } = *key;
    if is_new {
        let mut elements = ElementsBuilder::new();
        Stream::new().push_whole(&mut elements);
        let kind = Kind::Stream;
        let elements = elements.elements();
        out.push(&Effect::SetCollection { db, key, kind, elements, expire_at });
    }
    let mut push = |change: StreamChange<'_>| out.push(&Effect::ChangeStream { db, key, change });
    let ids =
        |last| StreamChange::SetId { last, added: stream.entries_added(), deleted: stream.max_deleted_id() };
    push(ids(start.previous().unwrap_or_default()));
    let before = |next: Option<StreamId>| next.and_then(StreamId::previous).unwrap_or(StreamId::MAX);
    let mut bytes = 0;
    let mut next = stream.end_of_references(start, bytes_max / size_of::<Delivery>());
    for entry in stream.range(start, before(next)) {
        if bytes >= bytes_max.max(1) {
            next = Some(entry.id());
            break;
        }
        let fields: Vec<&[u8]> = entry.fields().flat_map(|(field, value)| [field, value]).collect();
        let fields = Elements::words(&fields);
        bytes += fields.content_bytes();
        push(StreamChange::Append { id: entry.id(), fields });
    }
    push(ids(stream.last_id()));
    if is_new {
        stream.for_each_head_change(&mut push);
    }
    stream.for_each_reference_change(&(start..=before(next)), &mut push);
    next.map(|id| (id.ms, id.seq))
}
