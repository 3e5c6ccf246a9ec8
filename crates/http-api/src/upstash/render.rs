//! From RESP2 replies to the bodies of responses, without building a tree.

use crate::failure::Failure;
use crate::json;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::HeaderMap;
use protocol::{Item, Reply, Version};

/// How a client wants its replies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Format {
    /// JSON; bytes that are not UTF-8 become U+FFFD.
    Text,
    /// JSON with encoded strings.
    Base64,
    Resp2,
}

/// Which of the `known` values a header has.
pub(super) fn choice<'a>(
    headers: &HeaderMap,
    name: &str,
    known: &[&'a str],
) -> Result<Option<&'a str>, Failure> {
    let Some(given) = headers.get(name) else { return Ok(None) };
    match known.iter().find(|value| given.as_bytes().eq_ignore_ascii_case(value.as_bytes())) {
        Some(value) => Ok(Some(value)),
        None => Err(Failure::bad_request(format!("the header {name} must be {}", known.join(" or ")))),
    }
}

impl Format {
    pub(super) fn of(headers: &HeaderMap) -> Result<Format, Failure> {
        let format = choice(headers, "upstash-response-format", &["json", "resp2"])?;
        match (format, choice(headers, "upstash-encoding", &["base64"])?) {
            (Some("resp2"), Some(_)) => {
                Err(Failure::bad_request("the format resp2 cannot be encoded in base64"))
            }
            (Some("resp2"), None) => Ok(Format::Resp2),
            (_, Some(_)) => Ok(Format::Base64),
            (_, None) => Ok(Format::Text),
        }
    }

    pub(super) fn content_type(self) -> &'static str {
        if self == Format::Resp2 { "application/octet-stream" } else { "application/json" }
    }

    /// Writes a bracket or comma of a list of replies; in RESP they just follow each other.
    pub(super) fn punctuate(self, out: &mut Vec<u8>, mark: u8) {
        out.extend((self != Format::Resp2).then_some(mark));
    }

    pub(super) fn error(self, out: &mut Vec<u8>, text: &str) {
        if self == Format::Resp2 {
            return Reply::new(out, Version::Resp2).error(text);
        }
        out.extend_from_slice(b"{\"error\":");
        json::string(out, text);
        out.push(b'}');
    }

    pub(super) fn reply(self, out: &mut Vec<u8>, mut reply: &[u8]) -> Result<(), Failure> {
        if self == Format::Resp2 {
            out.extend_from_slice(reply);
            return Ok(());
        }
        self.object(out, &mut reply)
    }

    /// Writes the reply of EXEC as a list of replies, or as one error.
    pub(super) fn transaction(self, out: &mut Vec<u8>, reply: &[u8]) -> Result<(), Failure> {
        let mut rest = reply;
        let (Item::Aggregate { values, .. }, Format::Text | Format::Base64) = (next(&mut rest)?, self) else {
            return self.reply(out, reply);
        };
        out.push(b'[');
        for index in 0..values {
            out.extend((index > 0).then_some(b','));
            self.object(out, &mut rest)?;
        }
        out.push(b']');
        Ok(())
    }

    /// Takes one reply from `rest`, and writes `{"result": ...}` or `{"error": ...}`.
    fn object(self, out: &mut Vec<u8>, rest: &mut &[u8]) -> Result<(), Failure> {
        match next(rest)? {
            Item::Line { kind: b'-', text } => self.error(out, &String::from_utf8_lossy(text)),
            Item::Line { kind: b'+', text: b"OK" } => out.extend_from_slice(b"{\"result\":\"OK\"}"),
            first => {
                out.extend_from_slice(b"{\"result\":");
                self.value(out, first, rest)?;
                out.push(b'}');
            }
        }
        Ok(())
    }

    fn value<'a>(self, out: &mut Vec<u8>, mut item: Item<'a>, rest: &mut &'a [u8]) -> Result<(), Failure> {
        // For each open array, the elements that have not begun.
        let mut open = Vec::new();
        loop {
            match item {
                Item::Aggregate { values, .. } => {
                    out.push(b'[');
                    open.push(values);
                }
                Item::Line { kind: b':', text } => out.extend_from_slice(text),
                Item::Line { text: bytes, .. } | Item::Bulk { bytes, .. } => self.string(out, bytes),
                Item::Null | Item::NullArray => out.extend_from_slice(b"null"),
            }
            while open.pop_if(|left| *left == 0).is_some() {
                out.push(b']');
            }
            let Some(left) = open.last_mut() else { return Ok(()) };
            *left -= 1;
            if out.last() != Some(&b'[') {
                out.push(b',');
            }
            item = next(rest)?;
        }
    }

    fn string(self, out: &mut Vec<u8>, bytes: &[u8]) {
        // With some to spare: a buffer that is a byte short doubles.
        out.reserve(bytes.len() + bytes.len() / if self == Format::Base64 { 2 } else { 64 });
        if self != Format::Base64 {
            return json::string(out, &String::from_utf8_lossy(bytes));
        }
        out.push(b'"');
        // Whole groups of three bytes need no padding.
        bytes.chunks(3 * 4096).for_each(|piece| out.extend_from_slice(STANDARD.encode(piece).as_bytes()));
        out.push(b'"');
    }
}

/// Writes a message as a server-sent event: its parts with commas between them.
///
/// The SDK takes each line for a message, so a line break in a payload could forge one. A part that has any
/// is written as JSON, which the SDK parses.
pub(super) fn event(out: &mut Vec<u8>, mut message: &[u8]) -> Result<(), Failure> {
    out.extend_from_slice(b"data: ");
    while !message.is_empty() {
        let (Item::Line { text: part, .. } | Item::Bulk { bytes: part, .. }) = next(&mut message)? else {
            continue;
        };
        let part = String::from_utf8_lossy(part);
        if !part.contains(['\r', '\n']) {
            out.extend_from_slice(part.as_bytes());
        } else if serde_json::from_str::<serde::de::IgnoredAny>(&part).is_ok() {
            out.extend(json::compact(&part));
        } else {
            json::string(out, &part);
        }
        out.extend((!message.is_empty()).then_some(b','));
    }
    out.extend_from_slice(b"\n\n");
    Ok(())
}

fn next<'a>(rest: &mut &'a [u8]) -> Result<Item<'a>, Failure> {
    let (item, length) = protocol::item(rest).ok().flatten().ok_or_else(|| Failure::from_reply(None))?;
    *rest = &rest[length..];
    Ok(item)
}
