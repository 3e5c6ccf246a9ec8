//! A string value with its content type and TTL: how it is read, written and shown as JSON.
//!
//! Nothing is added to the stored bytes. A JSON string stands for exactly its bytes; any other JSON value is
//! stored as its text, and keeps its type through the content type `application/json`.

use super::{Replies, Words, conditions};
use crate::failure::Failure;
use crate::field::{Field, Form, Kind};
use crate::input::Input;
use crate::json::Object;
use crate::respond::Body;
use crate::value::{self, TTL_SECONDS_MAX};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use commands::attributes::{CONTENT_TYPE_BYTES_MAX, TAG_BYTES_MAX, TAGS_MAX};
use hyper::Response;
use hyper::header::{CACHE_CONTROL, ETAG, HeaderValue};
use serde_json::Number;

const JSON: &[u8] = b"application/json";
pub(super) const BINARY: &str = "application/octet-stream";

pub(super) const TAG: Kind = Kind::Bytes(1, TAG_BYTES_MAX);
pub(super) const TAG_LIST: Kind = Kind::List(&TAG, 0, TAGS_MAX);
pub(super) const SECONDS: Kind = Kind::Integer(0, TTL_SECONDS_MAX as i64);
pub(super) const MEDIA_TYPE: Form = Form {
    pattern: "^[!-~][ -~]{0,254}$",
    expected: "1 to 255 printable ASCII characters",
    parse: |text| {
        let is_printable = !text.starts_with(' ') && text.bytes().all(|byte| matches!(byte, b' '..=b'~'));
        (is_printable && (1..=CONTENT_TYPE_BYTES_MAX).contains(&text.len())).then(|| text.to_owned())
    },
};

pub(crate) const VALUE: Field =
    Field::required("value", Kind::Json, "Any JSON. A string is stored as its bytes.");
pub(crate) const ENCODING: Field =
    Field::optional("encoding", Kind::Word(|| vec!["base64"]), "The value is decoded before it is stored.");
pub(super) const CONTENT_TYPE: Field =
    Field::optional("content_type", Kind::Text(MEDIA_TYPE), "The media type of the value.");
pub(crate) const TTL: Field =
    Field::optional("ttl", Kind::Ttl, "Seconds to live; if absent or 0, the store's default.");
pub(crate) const STALE: Field =
    Field::optional("stale", SECONDS, "Seconds for which leases still give the old value.");
pub(crate) const TAGS: Field =
    Field::optional("tags", TAG_LIST, "Tags, by which the key can be invalidated.");

/// The reply of PTTL; `None` if the user may not ask.
#[derive(Clone, Copy)]
pub(super) struct Remaining(pub(super) Option<i64>);

impl Remaining {
    fn seconds(self) -> Option<Number> {
        match self.0? {
            -1 => None,
            // A stale value, which PTTL does not see.
            ..0 => Some(0.into()),
            ms if ms % 1_000 == 0 => Some((ms / 1_000).into()),
            ms => Number::from_f64(ms as f64 / 1_000.0),
        }
    }

    pub(super) fn show(self, object: Object) -> Object {
        object.optional("ttl", self.0.map(|_| self.seconds()))
    }
}

/// A value as it was read or written.
pub(super) struct Entry {
    pub(super) value: Vec<u8>,
    pub(super) content_type: Option<Vec<u8>>,
    pub(super) etag: String,
    ttl: Remaining,
}

impl Entry {
    /// A command that reads a value, and those that [`Entry::read`] needs after it.
    pub(super) fn commands(read: Words<'_>) -> Vec<Words<'_>> {
        let key = read[1];
        vec![read, vec![b"OBJECT", b"CONTENTTYPE", key], vec![b"OBJECT", b"PTTL", key]]
    }

    pub(super) fn read(value: Option<Vec<u8>>, rest: &mut Replies) -> Result<Option<Entry>, Failure> {
        value.map(|value| Ok(Entry::new(value, rest.bytes()?, rest.ttl()?))).transpose()
    }

    fn new(value: Vec<u8>, content_type: Option<Vec<u8>>, ttl: Remaining) -> Entry {
        let etag = conditions::etag(&conditions::digest(&value), content_type.as_deref());
        Entry { value, content_type, etag, ttl }
    }

    /// Adds the field `data`, with the value.
    pub(super) fn show(&self, key: &[u8], object: Object) -> Object {
        object.nested("data", |data| {
            self.metadata(data.bytes("key", key).with("value", |out| self.write_value(out)))
        })
    }

    /// Adds the field `data`, without the value.
    pub(super) fn acknowledge(&self, key: &[u8], object: Object) -> Object {
        object.nested("data", |data| self.metadata(data.bytes("key", key)))
    }

    fn metadata(&self, data: Object) -> Object {
        let content_type = self.content_type.as_deref().map(String::from_utf8_lossy);
        self.ttl.show(data.field("content_type", content_type).field("etag", &self.etag))
    }

    fn write_value(&self, out: &mut Vec<u8>) {
        // Without a type it may come from `/api/cache`, with the mark.
        let Some(content_type) = &self.content_type else { return value::write(out, &self.value) };
        match is_json(content_type).then(|| value::valid_json(&self.value)).flatten() {
            Some(json) if !json.starts_with('"') => out.extend_from_slice(json.as_bytes()),
            _ => value::write_plain(out, &self.value),
        }
    }

    /// Adds the headers that describe it.
    pub(super) fn label(&self, mut response: Response<Body>) -> Response<Body> {
        let headers = response.headers_mut();
        headers.insert(ETAG, HeaderValue::from_str(&self.etag).expect("hexadecimal digits"));
        // A browser may keep it, but must ask each time: it can be invalidated at any moment.
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("private, no-cache"));
        if let Some(seconds) = self.ttl.seconds() {
            headers.insert("x-ttl", HeaderValue::from_str(&seconds.to_string()).expect("a number"));
        }
        response
    }
}

fn is_json(content_type: &[u8]) -> bool {
    let essence = content_type.split(|&byte| byte == b';').next().unwrap_or_default();
    let essence = essence.trim_ascii().to_ascii_lowercase();
    essence == JSON || essence.ends_with(b"+json")
}

/// A TTL, the seconds of a stale window and tags, as options of SET and CACHE.FILL.
pub(crate) fn options_of(ttl_ms: Option<u64>, stale: Option<Vec<u8>>, tags: Vec<Vec<u8>>) -> Vec<Vec<u8>> {
    let mut options = Vec::new();
    if let Some(ms) = ttl_ms {
        options.extend([b"PX".to_vec(), ms.to_string().into_bytes()]);
    }
    if let Some(seconds) = stale.filter(|seconds| seconds != b"0") {
        options.extend([b"STALE".to_vec(), seconds]);
    }
    if !tags.is_empty() {
        options.extend([b"TAGS".to_vec(), tags.len().to_string().into_bytes()]);
        options.extend(tags);
    }
    options
}

/// A value to be written.
pub(super) struct Write {
    value: Vec<u8>,
    content_type: Option<Vec<u8>>,
    /// Its TTL and tags, as options of SET and CACHE.FILL.
    options: Vec<Vec<u8>>,
}

impl Write {
    /// From the fields of a JSON body.
    pub(super) fn from_fields(input: &mut Input) -> Result<Write, Failure> {
        let json = String::from_utf8(input.require(&VALUE)).expect("JSON is text");
        let bytes = value::stored(&json, false)?;
        let is_string = json.starts_with('"');
        let (value, implied) = if input.take(&ENCODING).is_some() {
            let decoded = STANDARD.decode(bytes).ok().filter(|_| is_string);
            let refused = || Failure::bad_request("the field \"value\" is not base64, as \"encoding\" says");
            (decoded.ok_or_else(refused)?, Some(BINARY.as_bytes()))
        } else {
            (bytes, (!is_string).then_some(JSON))
        };
        let content_type = input.take(&CONTENT_TYPE).or(implied.map(<[u8]>::to_vec));
        Ok(Write::new(value, content_type, input.take_all(&TAGS), input))
    }

    pub(super) fn new(
        value: Vec<u8>,
        content_type: Option<Vec<u8>>,
        tags: Vec<Vec<u8>>,
        input: &mut Input,
    ) -> Write {
        let options = options_of(input.ttl_ms, input.take(&STALE), tags);
        Write { value, content_type, options }
    }

    /// The command that begins with `words`, and goes on with the value and its options.
    pub(super) fn command<'a>(&'a self, mut words: Words<'a>) -> Words<'a> {
        words.push(&self.value);
        words.extend(self.options.iter().map(Vec::as_slice));
        if let Some(content_type) = &self.content_type {
            words.extend([&b"CONTENTTYPE"[..], content_type]);
        }
        words
    }

    pub(super) fn written(self, ttl: Remaining) -> Entry {
        Entry::new(self.value, self.content_type, ttl)
    }
}
