//! A document in parts, in the order of its text. A large string, array or object comes empty, and is then filled.

use super::{Entries, Json, JsonRef};
use effect::{Effect, Elements, JsonSplice, Kind, RecordBuilder};

/// Any number, and any character, fits into a part.
const PART_BYTES_MIN: usize = 16;

/// What comes next of a string, an array or an object.
struct Content {
    packed: Vec<u8>,
    /// Its bytes or entries.
    len: usize,
    /// It is one entry that has yet to be filled.
    is_open: bool,
}

/// Pushes about `bytes_max` bytes of a document that does not change meanwhile. `position` has the index of the next
/// entry or byte at each level; it is empty before the first part and after the last.
pub(crate) fn read_part(
    db: u8,
    key: &[u8],
    document: JsonRef<'_>,
    position: &mut Vec<u64>,
    bytes_max: usize,
    out: &mut RecordBuilder,
) {
    let bytes_max = bytes_max.max(PART_BYTES_MIN);
    let end = out.bytes().len() + bytes_max;
    if position.is_empty() {
        let whole = [&document.revision().to_le_bytes()[..], &emptied(document.root())];
        out.push(&Effect::SetCollection {
            db,
            key,
            kind: Kind::Json,
            elements: Elements::words(&whole),
            expire_at: None,
        });
        position.push(0);
    }
    while out.bytes().len() < end
        && let Some(index) = position.pop()
    {
        let steps = || position.iter().map(|step| *step as u32);
        let content = match document.root().at(steps()) {
            Some(Json::String(text)) => next_text(text, index as usize, bytes_max),
            Some(Json::Array(entries) | Json::Object(entries)) => {
                next_entries(entries, index as usize, bytes_max)
            }
            _ => None,
        };
        let Some(Content { packed, len, is_open }) = content else {
            if let Some(outer) = position.last_mut() {
                *outer += 1;
            }
            continue;
        };
        let path: Vec<[u8; 4]> = steps().map(u32::to_le_bytes).collect();
        let revision = document.revision() ^ JsonSplice::PART;
        let splice = JsonSplice { revision, path: &path, index: index as u32, removed: 0, part: &packed };
        out.push(&Effect::SpliceJson { db, key, splice });
        if is_open {
            position.extend([index, 0]);
        } else {
            position.push(index + len as u64);
        }
    }
}

fn emptied(value: Json<'_>) -> Vec<u8> {
    match value {
        Json::String(_) => Json::String(b"").to_packed(),
        Json::Array(entries) | Json::Object(entries) => entries.part([]),
        scalar => scalar.to_packed(),
    }
}

fn next_text(text: &[u8], index: usize, bytes_max: usize) -> Option<Content> {
    let rest = text.get(index..).filter(|rest| !rest.is_empty())?;
    let begins_character = |at: &usize| rest[*at] & 0xc0 != 0x80;
    let len = (bytes_max..rest.len()).find(begins_character).unwrap_or(rest.len());
    Some(Content { packed: Json::String(&rest[..len]).to_packed(), len, is_open: false })
}

fn next_entries(entries: Entries<'_>, index: usize, bytes_max: usize) -> Option<Content> {
    let (name, first) = entries.iter_from(index).next()?;
    if first.packed_len() > bytes_max {
        return Some(Content {
            packed: entries.part([(name, Json::of(&emptied(first)))]),
            len: 1,
            is_open: true,
        });
    }
    let mut bytes = 0;
    let fitting = entries.iter_from(index).take_while(|(name, value)| {
        bytes += name.len() + value.packed_len();
        bytes <= bytes_max
    });
    let len = fitting.count().max(1);
    Some(Content { packed: entries.part(entries.iter_from(index).take(len)), len, is_open: false })
}
