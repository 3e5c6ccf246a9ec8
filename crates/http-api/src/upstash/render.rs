//! From RESP2 replies to the bodies of responses, without building a tree.

use crate::failure::Failure;
use crate::json;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Buf, Bytes};
use hyper::HeaderMap;
use protocol::{Item, Reply, Version};

/// Bytes of a reply that are written at a time. Whole groups of three need no padding in base64.
const PART_BYTES: usize = 3 * 16 * 1024;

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

    /// The parts of `{"result": ...}` or `{"error": ...}` for a whole reply.
    pub(super) fn reply(self, reply: Bytes) -> Rendering {
        Rendering { format: self, rest: reply, open: vec![Level::of(1, Holds::Replies, b"")], string: None }
    }

    /// For the reply of EXEC: a list of replies, or one error.
    pub(super) fn transaction(self, reply: Bytes) -> Rendering {
        let holds = if matches!(next(&mut &reply[..]), Ok(Item::Aggregate { .. })) {
            Holds::Transaction
        } else {
            Holds::Replies
        };
        Rendering { open: vec![Level::of(1, holds, b"")], ..self.reply(reply) }
    }
}

/// A reply that is written in parts, so that it is in memory only once.
pub(super) struct Rendering {
    format: Format,
    rest: Bytes,
    open: Vec<Level>,
    /// What is left of the string that is being written.
    string: Option<Bytes>,
}

/// An array or object that is being written.
struct Level {
    len: usize,
    begun: usize,
    holds: Holds,
    end: &'static [u8],
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Holds {
    Transaction,
    Replies,
    Values,
}

impl Level {
    fn of(len: usize, holds: Holds, end: &'static [u8]) -> Level {
        Level { len, begun: 0, holds, end }
    }
}

impl Iterator for Rendering {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        if self.format == Format::Resp2 {
            out.extend_from_slice(&self.rest.split_to(self.rest.len().min(PART_BYTES)));
        } else {
            while out.len() < PART_BYTES
                && let Some(level) = self.open.last_mut()
            {
                if let Some(string) = self.string.take() {
                    self.continue_string(string, &mut out);
                } else if level.begun == level.len {
                    out.extend_from_slice(level.end);
                    self.open.pop();
                } else {
                    out.extend((level.begun > 0).then_some(b','));
                    level.begun += 1;
                    let holds = level.holds;
                    self.begin_item(holds, &mut out);
                }
            }
        }
        Some(out).filter(|out| !out.is_empty())
    }
}

impl Rendering {
    fn begin_item(&mut self, holds: Holds, out: &mut Vec<u8>) {
        let (item, length) =
            protocol::item(&self.rest).ok().flatten().expect("a session gives whole replies");
        match (holds, item) {
            (Holds::Replies, Item::Line { kind: b'-', text }) => {
                self.format.error(out, &String::from_utf8_lossy(text));
            }
            (Holds::Replies, Item::Line { kind: b'+', text: b"OK" }) => {
                out.extend_from_slice(b"{\"result\":\"OK\"}");
            }
            (Holds::Replies, _) => {
                out.extend_from_slice(b"{\"result\":");
                return self.open.push(Level::of(1, Holds::Values, b"}"));
            }
            (_, Item::Aggregate { values, .. }) => {
                out.push(b'[');
                let inner = if holds == Holds::Transaction { Holds::Replies } else { Holds::Values };
                self.open.push(Level::of(values, inner, b"]"));
            }
            (_, Item::Line { kind: b':', text }) => out.extend_from_slice(text),
            (_, Item::Line { text: bytes, .. } | Item::Bulk { bytes, .. }) => {
                out.push(b'"');
                self.string = Some(self.rest.slice_ref(bytes));
            }
            (_, Item::Null | Item::NullArray) => out.extend_from_slice(b"null"),
        }
        self.rest.advance(length);
    }

    fn continue_string(&mut self, mut string: Bytes, out: &mut Vec<u8>) {
        let len = string.len().min(PART_BYTES);
        if self.format == Format::Base64 {
            out.extend_from_slice(STANDARD.encode(string.split_to(len)).as_bytes());
        } else {
            let rest_of_character =
                string[len..].iter().take(3).take_while(|byte| **byte & 0xc0 == 0x80).count();
            json::string_part(out, &String::from_utf8_lossy(&string.split_to(len + rest_of_character)));
        }
        if string.is_empty() {
            out.push(b'"');
        } else {
            self.string = Some(string);
        }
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_strings_come_in_short_parts_that_split_no_character() {
        for shift in 0..4 {
            let text = "\"".repeat(shift) + &"\u{1f600}".repeat(PART_BYTES);
            let reply = Bytes::from(format!("*2\r\n*2\r\n${}\r\n{text}\r\n*0\r\n-ERR no\r\n", text.len()));
            for (format, string) in [(Format::Text, text.clone()), (Format::Base64, STANDARD.encode(&text))] {
                let parts: Vec<_> = format.transaction(reply.clone()).collect();
                assert!(parts.iter().all(|part| part.len() < 2 * PART_BYTES));
                let json: serde_json::Value = serde_json::from_slice(&parts.concat()).expect("it is JSON");
                assert_eq!(json, serde_json::json!([{"result": [string, []]}, {"error": "ERR no"}]));
            }
            assert!(Format::Resp2.transaction(reply.clone()).flatten().eq(reply));
        }
    }
}
