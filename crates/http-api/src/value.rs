//! How JSON values are kept in Redis strings, and back.
//!
//! A JSON string is stored as exactly its bytes, so it is the same string over RESP and back. Any other value
//! is stored as its compact JSON text followed by [`JSON_MARK`]. The mark begins with a byte that UTF-8 never
//! contains, so no JSON string can be mistaken for a marked value, nothing needs escaping, and both
//! directions are exact. (A mark of valid text could not do that: some string would end with it.) It comes
//! last so that RESP clients see the JSON text first. `http-json-mark no` leaves it out.
//!
//! Read over HTTP, bytes with the mark after valid JSON are that value; other UTF-8 is a JSON string;
//! anything else is given in base64, and said to be so.

use super::failure::Failure;
use super::ignored::Ignored;
use super::input::Input;
use super::json;
use super::stores::entry::{STALE, TAGS};
use super::ttl::{self, Ttl};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::HeaderMap;
use serde::de::{Deserialize, Deserializer, Error, MapAccess, Visitor};
use serde_json::value::RawValue;
use std::borrow::Cow;
use std::fmt;

/// What follows the JSON text of a stored value that is not a string. `0xFF` occurs in no UTF-8 text.
pub const JSON_MARK: &[u8] = b"\xffjson";
/// Longest time to live, in seconds: ten years.
pub const TTL_SECONDS_MAX: u64 = 10 * 31_557_600;

/// A request to store something, read and checked.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Store {
    /// The bytes to store.
    pub(crate) value: Vec<u8>,
    /// Milliseconds to live, at least 1; `None`: forever.
    pub(crate) ttl_ms: Option<u64>,
    /// The seconds of its stale window.
    pub(crate) stale: Option<Vec<u8>>,
    pub(crate) tags: Vec<Vec<u8>>,
    /// Names what was ignored.
    pub(crate) warning: Option<String>,
}

/// The body of a request to store something. A `null` is a value here, and only an absent field is none.
#[derive(Default)]
struct Wire<'a> {
    value: Option<&'a RawValue>,
    encoding: Option<&'a RawValue>,
    stale: Option<&'a RawValue>,
    tags: Option<&'a RawValue>,
    ttl: Ttl,
    ignored: Ignored,
}

impl<'a> Deserialize<'a> for Wire<'a> {
    fn deserialize<D: Deserializer<'a>>(input: D) -> Result<Wire<'a>, D::Error> {
        input.deserialize_map(Wire::default())
    }
}

impl<'a> Visitor<'a> for Wire<'a> {
    type Value = Wire<'a>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object with the field \"value\"")
    }

    fn visit_map<M: MapAccess<'a>>(mut self, mut fields: M) -> Result<Wire<'a>, M::Error> {
        let mut has_ttl = false;
        while let Some((name, raw)) = fields.next_entry::<String, &RawValue>()? {
            let is_repeated = match name.as_str() {
                "value" => self.value.replace(raw).is_some(),
                "encoding" => self.encoding.replace(raw).is_some(),
                "stale" => self.stale.replace(raw).is_some(),
                "tags" => self.tags.replace(raw).is_some(),
                _ if ttl::is_about_ttl(&name) => {
                    self.ttl.offer(&name, raw.get());
                    name == "ttl" && std::mem::replace(&mut has_ttl, true)
                }
                _ => {
                    if raw.get() != "null" {
                        self.ignored.add(&name);
                    }
                    false
                }
            };
            if is_repeated {
                return Err(Error::custom(format!("duplicate field `{name}`")));
            }
        }
        Ok(self)
    }
}

/// Reads the body, query and headers of a request to store something.
/// The error is a 400 that says what is wrong and, for syntax, where.
pub(crate) fn parse(
    body: &[u8],
    query: &str,
    headers: &HeaderMap,
    marks_json: bool,
) -> Result<Store, Failure> {
    let body = &*as_utf8(body)?;
    if body.trim_ascii_start().first().is_some_and(|&byte| byte != b'{') {
        return Err(Failure::bad_request("the body must be a JSON object with the field \"value\""));
    }
    let mut wire: Wire<'_> = serde_json::from_slice(body)
        .map_err(|error| Failure::bad_request(format!("the body is not valid JSON: {error}")))?;
    let value = wire.value.ok_or_else(|| Failure::bad_request("the field \"value\" is missing"))?;
    wire.ttl.offer_query(query, &mut wire.ignored)?;
    wire.ttl.offer_header(headers)?;
    wire.ignored.add_headers(headers, true);
    let (ttl_ms, warning) = wire.ttl.finish()?;
    let stale = Input::values_of(&STALE, wire.stale)?.pop();
    let tags = Input::values_of(&TAGS, wire.tags)?;
    // With the mark, a number such as 1234 cannot pass for Base64.
    let value = stored(value.get(), marks_json || wire.encoding.is_some_and(|it| it.get() != "null"))?;
    let value = match wire.encoding.map(RawValue::get) {
        None | Some("null") => value,
        Some("\"base64\"") => STANDARD.decode(value).map_err(|error| {
            Failure::bad_request(format!("the field \"value\" is not base64, as \"encoding\" says: {error}"))
        })?,
        Some(_) => return Err(Failure::bad_request("the field \"encoding\" can only be \"base64\"")),
    };
    Ok(Store { value, ttl_ms, stale, tags, warning: wire.ignored.warning(warning) })
}

/// A body without its byte order mark. Windows tools write one, often with UTF-16.
pub(crate) fn as_utf8(body: &[u8]) -> Result<Cow<'_, [u8]>, Failure> {
    let (is_little_endian, (pairs, odd)) = match body {
        [0xff, 0xfe, rest @ ..] => (true, rest.as_chunks::<2>()),
        [0xfe, 0xff, rest @ ..] => (false, rest.as_chunks()),
        [0xef, 0xbb, 0xbf, rest @ ..] | rest => return Ok(Cow::Borrowed(rest)),
    };
    let units =
        pairs.iter().copied().map(if is_little_endian { u16::from_le_bytes } else { u16::from_be_bytes });
    match char::decode_utf16(units).collect::<Result<String, _>>() {
        Ok(text) if odd.is_empty() => Ok(Cow::Owned(text.into_bytes())),
        _ => Err(Failure::bad_request("the body is not valid UTF-16, as its byte order mark says")),
    }
}

/// The bytes to store for the JSON text of a value.
pub(crate) fn stored(text: &str, marks_json: bool) -> Result<Vec<u8>, Failure> {
    if text.starts_with('"') {
        let decoded: Result<Cow<'_, str>, _> = serde_json::from_str(text);
        let unpaired =
            |error| Failure::bad_request(format!("the field \"value\" is not a valid string: {error}"));
        return decoded.map(|string| string.into_owned().into_bytes()).map_err(unpaired);
    }
    let mut bytes = json::compact(text);
    if marks_json {
        bytes.extend_from_slice(JSON_MARK);
    }
    Ok(bytes)
}

/// Appends the JSON of stored bytes, and a field `encoding` if they had to be encoded.
#[inline]
pub(crate) fn write(out: &mut Vec<u8>, stored: &[u8]) {
    match std::str::from_utf8(stored) {
        Ok(text) => json::string(out, text),
        Err(_) => write_marked_or_binary(out, stored),
    }
}

fn write_marked_or_binary(out: &mut Vec<u8>, stored: &[u8]) {
    if let Some(text) = stored.strip_suffix(JSON_MARK).and_then(valid_json) {
        out.extend_from_slice(text.as_bytes());
        return;
    }
    write_plain(out, stored);
}

/// Like [`write()`], for bytes in which the mark means nothing.
pub(crate) fn write_plain(out: &mut Vec<u8>, stored: &[u8]) {
    if let Ok(text) = std::str::from_utf8(stored) {
        return json::string(out, text);
    }
    out.push(b'"');
    out.extend_from_slice(STANDARD.encode(stored).as_bytes());
    out.extend_from_slice(b"\",\"encoding\":\"base64\"");
}

/// Any RESP client can write the mark: what precedes it goes into a response only if it is JSON.
pub(crate) fn valid_json(bytes: &[u8]) -> Option<&str> {
    let text = std::str::from_utf8(bytes).ok()?;
    let raw: &RawValue = serde_json::from_str(text).ok()?;
    Some(raw.get())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn parse(body: &[u8]) -> Result<Store, Failure> {
        super::parse(body, "", &HeaderMap::new(), true)
    }

    fn parsed(body: &str) -> Store {
        parse(body.as_bytes()).expect("a good body")
    }

    fn read(stored: &[u8]) -> Value {
        let mut out = b"{\"value\":".to_vec();
        write(&mut out, stored);
        out.push(b'}');
        serde_json::from_slice(&out).expect("always JSON")
    }

    #[test]
    fn strings_round_trip_as_their_bytes() {
        let marked = String::from_utf8_lossy(JSON_MARK).into_owned();
        for text in [
            "",
            "hello",
            "42",
            "null",
            "{\"a\":1}",
            "\u{1}42",
            "\u{0}",
            "\u{ff}json",
            "4\u{ff}json",
            &marked,
            "\u{1f600}\"\\",
        ] {
            let stored = parsed(&json!({"value": text}).to_string()).value;
            assert_eq!(stored, text.as_bytes());
            assert_eq!(read(&stored), json!({"value": text}));
        }
    }

    #[test]
    fn other_values_are_marked_and_come_back_typed() {
        for (written, kept) in [
            ("42", "42"),
            ("-0.50", "-0.50"),
            ("123456789012345678901234567890", "123456789012345678901234567890"),
            ("true", "true"),
            ("null", "null"),
            ("[ ]", "[]"),
            ("{ \"a\" : [1, \" x \"] }", "{\"a\":[1,\" x \"]}"),
        ] {
            let stored = parsed(&format!("{{\"value\": {written} }}")).value;
            assert_eq!(stored, [kept.as_bytes(), JSON_MARK].concat());
            let mut out = Vec::new();
            write(&mut out, &stored);
            assert_eq!(out, kept.as_bytes());
        }
    }

    #[test]
    fn binary_values_are_encoded() {
        let encoded = |bytes: &[u8]| json!({"value": STANDARD.encode(bytes), "encoding": "base64"});
        for bytes in [
            &b"\xff"[..],
            b"\x00\xfe\xff",
            b"\xffjson",
            b"{\xffjson",
            b"1 2\xffjson",
            b"\xff1\xffjson",
            b"42\xff",
        ] {
            assert_eq!(read(bytes), encoded(bytes), "{bytes:?}");
        }
    }

    #[test]
    fn times_to_live() {
        let check = |ttl: &str, expected: Option<u64>| {
            assert_eq!(parsed(&format!("{{\"value\":1,\"ttl\":{ttl}}}")).ttl_ms, expected, "{ttl}");
        };
        check("60", Some(60_000));
        check("0.5", Some(500));
        check("1e1", Some(10_000));
        check("0.0000001", Some(1));
        check("315576000", Some(315_576_000_000));
        check("0", None);
        check("-0.0", None);
        check("null", None);
        assert_eq!(parsed("{\"value\":1}").ttl_ms, None);
        for (ttl, why) in [
            ("-1", "negative"),
            ("-1e400", "negative"),
            ("1e400", "too large"),
            ("315576001", "too large"),
            ("\"60\"", "not a number"),
            ("true", "not a number"),
            ("[1]", "not a number"),
            ("{}", "not a number"),
        ] {
            let failure = parse(format!("{{\"value\":1,\"ttl\":{ttl}}}").as_bytes()).expect_err("a bad ttl");
            assert!(
                failure.message.contains(why) && failure.status.as_u16() == 400,
                "{ttl}: {}",
                failure.message
            );
        }
    }

    #[test]
    fn a_byte_order_mark_names_the_encoding() {
        let text = "\u{feff}{\"value\":\"\u{1f600}\"}";
        assert_eq!(parsed(text).value, "\u{1f600}".as_bytes());
        for encode in [u16::to_le_bytes, u16::to_be_bytes] {
            let mut body: Vec<u8> = text.encode_utf16().flat_map(encode).collect();
            assert_eq!(parse(&body).expect("a good body"), parsed(text));
            body.push(b' ');
            assert!(parse(&body).expect_err("half a unit").message.contains("UTF-16"));
        }
    }

    #[test]
    fn bad_bodies_are_explained() {
        for (body, why) in [
            (&b""[..], "EOF"),
            (b"{\"value\": }", "line 1 column 11"),
            (b"{\"value\":1", "EOF"),
            (b"{\"value\":1} x", "trailing characters at line 1 column 13"),
            (b"{}", "\"value\" is missing"),
            (b"{\"Value\":1}", "\"value\" is missing"),
            (b"[1,2]", "must be a JSON object"),
            (b"\"x\"", "must be a JSON object"),
            (b"{\"value\":1,\"value\":2}", "duplicate field"),
            (b"{\"value\":\"\\ud800\"}", "not a valid string"),
            (b"{\"value\":\"\xff\"}", "unicode"),
            (b"{\"value\":\"a\nb\"}", "control character"),
            (b"{\"value\":NaN}", "expected value"),
            (b"{\"value\":01}", "invalid number"),
        ] {
            let failure = parse(body).expect_err("a bad body");
            assert!(failure.message.contains(why), "{}: {}", String::from_utf8_lossy(body), failure.message);
        }
        assert_eq!(parsed(" {\"other\":[{}],\"value\":\"x\",\"ttl\":null}\n").value, b"x");
    }
}
