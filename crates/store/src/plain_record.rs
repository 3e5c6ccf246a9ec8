//! Turns the value of a key into one run of bytes for compression, and back into exactly the form that it had.

use crate::collection::Collection;
use crate::compression::frame::{Form, Plain};
use crate::compression::{COLLECTION_BYTES_MAX, STRING_BYTES_MAX};
use crate::json::Document;
use crate::key_record::{KeyRecord, collection_of, of_collection};
use crate::members::Members;
use crate::record::{Encoding, LargeValue};
use crate::varint::{push_bytes, push_varint, split_varint};
use effect::Kind;
use std::borrow::Cow;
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
        (_, Some(Collection::Json(_))) => Form::JsonTree,
        _ => return None,
    };
    (bytes_min..=COLLECTION_BYTES_MAX).contains(&value_bytes(record)).then_some(form)
}

fn value_bytes(record: &KeyRecord) -> usize {
    record.logical_bytes() - record.key().len()
}

/// The value of a record with this form.
pub(crate) fn flatten(record: &KeyRecord, form: Form) -> Plain<'_> {
    let mut bytes = Cow::Borrowed(record.stored());
    match collection_of(record) {
        Some(Collection::Hash(fields)) => {
            // So hashes with the same fields resemble each other, whatever the sizes of their tables.
            let mut fields: Vec<_> = fields.iter().collect();
            fields.sort_unstable();
            for (field, value) in fields {
                push_bytes(bytes.to_mut(), field);
                push_bytes(bytes.to_mut(), value);
            }
        }
        Some(Collection::Json(document)) => {
            push_varint(bytes.to_mut(), document.view().revision() as usize);
            bytes.to_mut().extend(document.view().root().to_packed());
        }
        _ => {}
    }
    Plain { form, was_large: record.is_large(), memory_bytes: value_bytes(record), bytes }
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
        Form::HashTable => return object(Collection::Hash(table_of(&value.bytes, hash_seed))),
        Form::JsonTree => {
            return object(Collection::Json(Box::new(Document::from_stored(&value.bytes, hash_seed))));
        }
    };
    if value.was_large {
        KeyRecord::large(key, encoding, LargeValue::Bytes(Buffer::of(&value.bytes)), expire_at, access)
    } else {
        KeyRecord::packed(key, encoding, &value.bytes, expire_at, access)
    }
}

fn table_of(mut bytes: &[u8], hash_seed: u64) -> Members {
    let mut next = || {
        let (len, rest) = split_varint(bytes)?;
        bytes = &rest[len..];
        Some(&rest[..len])
    };
    let mut fields = Members::new(hash_seed);
    while let (Some(field), Some(value)) = (next(), next()) {
        fields.put(field, value, &mut Vec::new());
    }
    fields
}
