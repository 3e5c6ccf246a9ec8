//! Turns the value of a key into one run of bytes for compression, and back into exactly the form that it had.

use crate::collection::Collection;
use crate::compression::frame::{Form, Plain, Summary};
use crate::compression::{COLLECTION_BYTES_MAX, FORMER_STRING_BYTES_MAX, STRING_BYTES_MAX};
use crate::hash::{ExpiringHash, HashRef};
use crate::json::Document;
use crate::key_record::{KeyRecord, collection_of, next_field_deadline, of_collection};
use crate::members::Members;
use crate::record::{Encoding, LargeValue};
use crate::varint::{push_bytes, push_varint, split_varint};
use effect::Kind;
use std::borrow::Cow;
use stdx::Wall;
use stdx::heap::Buffer;

/// The form of a value that is plain and may be compressed.
#[inline]
pub(crate) fn form_of(record: &KeyRecord, bytes_min: usize) -> Option<Form> {
    if let Some(string) = record.string() {
        let fits =
            (bytes_min..=STRING_BYTES_MAX).contains(&record.stored().len()) && string.as_integer().is_none();
        return fits.then(|| if record.encoding() == Encoding::RAW { Form::RawString } else { Form::String });
    }
    let form = match (record.collection_kind()?, collection_of(record)) {
        (Kind::Hash, None) => Form::PackedHash,
        (Kind::Json, None) => Form::PackedJson,
        (_, Some(Collection::Hash(_))) => Form::HashTable,
        (_, Some(Collection::Expiring(hash))) if hash.is_small() => Form::SmallExpiringHash,
        (_, Some(Collection::Expiring(_))) => Form::ExpiringHash,
        (_, Some(Collection::Json(_))) => Form::JsonTree,
        _ => return None,
    };
    (bytes_min..=COLLECTION_BYTES_MAX).contains(&value_bytes(record)).then_some(form)
}

/// Whether release 0.2 compresses this value too.
pub(crate) fn is_former_form(record: &KeyRecord, form: Form) -> bool {
    !matches!(form, Form::SmallExpiringHash | Form::ExpiringHash)
        && record.stored().len() <= FORMER_STRING_BYTES_MAX
}

fn value_bytes(record: &KeyRecord) -> usize {
    record.logical_bytes() - record.key().len()
}

/// The value of a record with this form.
pub(crate) fn flatten(record: &KeyRecord, form: Form) -> Plain<'_> {
    let mut bytes = Cow::Borrowed(record.stored());
    let mut fields = 0;
    match collection_of(record) {
        None if form == Form::PackedHash => fields = HashRef::packed(&bytes).len(),
        Some(Collection::Hash(table)) => fields = push_fields(bytes.to_mut(), table, |_, _| {}),
        Some(Collection::Expiring(hash)) => {
            fields = push_fields(bytes.to_mut(), hash.fields(), |bytes, field| {
                push_varint(bytes, hash.deadline(field).map_or(0, |at| at.0 as usize + 1));
            });
        }
        Some(Collection::Json(document)) => {
            push_varint(bytes.to_mut(), document.view().revision() as usize);
            bytes.to_mut().extend(document.view().root().to_packed());
        }
        _ => {}
    }
    let summary =
        Summary { memory_bytes: value_bytes(record), fields, next_deadline: next_field_deadline(record) };
    Plain { form, was_large: record.is_large(), summary, bytes }
}

/// Each field with its value, and what `more` adds. Returns how many there are.
fn push_fields(bytes: &mut Vec<u8>, table: &Members, more: impl Fn(&mut Vec<u8>, &[u8])) -> usize {
    // So hashes with the same fields resemble each other, whatever the sizes of their tables.
    let mut fields: Vec<_> = table.iter().collect();
    fields.sort_unstable();
    for (field, value) in &fields {
        push_bytes(bytes, field);
        push_bytes(bytes, value);
        more(bytes, field);
    }
    fields.len()
}

/// A record like this one with that value, and without attributes.
pub(crate) fn rebuilt(record: &KeyRecord, value: &Plain<'_>, hash_seed: u64) -> KeyRecord {
    let (key, expire_at, access) = (record.key(), record.expire_at(), record.access());
    let object = |collection| of_collection(key, collection, expire_at, access);
    let encoding = match value.form {
        Form::String => Encoding::STRING,
        Form::RawString => Encoding::RAW,
        Form::PackedHash => Encoding::collection(Kind::Hash),
        Form::PackedJson => Encoding::collection(Kind::Json),
        Form::HashTable => {
            return object(Collection::Hash(table_of(&value.bytes, hash_seed, |_, rest| rest)));
        }
        Form::SmallExpiringHash | Form::ExpiringHash => {
            return object(Collection::Expiring(Box::new(expiring_hash_of(value, hash_seed))));
        }
        Form::JsonTree => {
            return object(Collection::Json(Box::new(Document::from_stored(&value.bytes, hash_seed))));
        }
    };
    if value.was_large && value.form.is_string() {
        KeyRecord::large(key, encoding, LargeValue::of_string(&value.bytes), expire_at, access)
    } else if value.was_large {
        KeyRecord::large(key, encoding, LargeValue::Bytes(Buffer::of(&value.bytes)), expire_at, access)
    } else {
        KeyRecord::packed(key, encoding, &value.bytes, expire_at, access)
    }
}

fn expiring_hash_of(value: &Plain<'_>, hash_seed: u64) -> ExpiringHash {
    let mut deadlines = Vec::new();
    let fields = table_of(&value.bytes, hash_seed, |field, rest| {
        let (at, rest) = split_varint(rest).expect("every field has its time");
        deadlines.extend(at.checked_sub(1).map(|at| (field, Wall(at as u64))));
        rest
    });
    let mut hash = ExpiringHash::new(fields, value.form == Form::SmallExpiringHash);
    deadlines.into_iter().for_each(|(field, at)| hash.expire(field, Some(at), &mut Vec::new()));
    hash
}

/// Reads what [`push_fields`] has written. `more` takes its part from the bytes after a field's value.
fn table_of<'a>(
    mut bytes: &'a [u8],
    hash_seed: u64,
    mut more: impl FnMut(&'a [u8], &'a [u8]) -> &'a [u8],
) -> Members {
    let next = |bytes: &'a [u8]| split_varint(bytes).map(|(len, rest)| rest.split_at(len));
    let mut fields = Members::new(hash_seed);
    while let Some((field, rest)) = next(bytes)
        && let Some((value, rest)) = next(rest)
    {
        fields.put(field, value, &mut Vec::new());
        bytes = more(field, rest);
    }
    fields
}
