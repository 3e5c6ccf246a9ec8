//! From the path, query and body of a request to its commands.

use crate::failure::Failure;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::{HeaderMap, Uri};
use net::percent;
use node::Argv;
use serde::Deserializer as _;
use serde::de::{self, SeqAccess, Visitor};
use serde_json::value::RawValue;
use std::fmt;

/// Most commands of a pipeline or transaction.
const COMMANDS_MAX: usize = 100_000;
/// Most arguments of all commands in a body.
const ARGUMENTS_MAX: usize = 1024 * 1024;
/// Says that the strings of the body are encoded, since JSON cannot hold all bytes. Upstash has no such
/// header.
const ARGUMENT_ENCODING: &str = "hypercache-argument-encoding";
const TOKEN: &str = "_token";

/// Where the commands of a request are.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    /// One, in the body.
    Body,
    /// One, in the path.
    Path,
    Pipeline,
    Transaction,
}

/// What the URL says.
pub(super) struct Target {
    pub(super) store: Option<Vec<u8>>,
    pub(super) kind: Kind,
    segments: Vec<Vec<u8>>,
    query: Vec<Vec<u8>>,
}

impl Target {
    pub(super) fn of(uri: &Uri) -> Result<Target, Failure> {
        let path = uri.path().strip_prefix(super::BASE).unwrap_or_default();
        let path = path.strip_suffix('/').unwrap_or(path);
        let mut segments = path.split('/').skip(1).map(decode).collect::<Result<Vec<_>, _>>()?;
        // The command STORES takes no arguments, so this hides none.
        let has_store = segments.len() > 1 && segments[0] == b"stores";
        let store = if has_store { segments.drain(..2).next_back() } else { None };
        let kind = match segments.as_slice() {
            [] => Kind::Body,
            [only] if only == b"pipeline" => Kind::Pipeline,
            [only] if only == b"multi-exec" => Kind::Transaction,
            _ => Kind::Path,
        };
        let words = pairs(uri).filter(|(name, _)| *name != TOKEN).flat_map(|(name, value)| [name, value]);
        let query = words.filter(|word| !word.is_empty()).map(|word| decode(&word.replace('+', " ")));
        let query = query.collect::<Result<Vec<_>, _>>()?;
        if kind != Kind::Path && !query.is_empty() {
            return Err(Failure::bad_request("only a command in the path takes arguments from the query"));
        }
        Ok(Target { store, kind, segments, query })
    }

    /// The words in the path.
    pub(super) fn words(&self) -> Vec<&[u8]> {
        self.segments.iter().map(Vec::as_slice).collect()
    }

    /// The commands of the request: at least one, and none is empty.
    pub(super) fn commands(&self, headers: &HeaderMap, body: &[u8]) -> Result<Vec<Argv>, Failure> {
        if self.kind == Kind::Path {
            let mut words = self.words();
            words.extend((!body.is_empty()).then_some(body));
            words.extend(self.query.iter().map(Vec::as_slice));
            return Ok(vec![Argv::copy_of(&words)]);
        }
        let is_base64 = super::render::choice(headers, ARGUMENT_ENCODING, &["base64"])?.is_some();
        let body = body.strip_prefix("\u{feff}".as_bytes()).unwrap_or(body);
        let mut commands = Vec::new();
        let mut arguments = 0;
        let mut add = |json: &[u8]| {
            if commands.len() == COMMANDS_MAX {
                return Err(format!("more than {COMMANDS_MAX} commands"));
            }
            let mut words = Argv::default();
            for_each(json, |word| {
                arguments += 1;
                if arguments > ARGUMENTS_MAX {
                    return Err(format!("more than {ARGUMENTS_MAX} arguments"));
                }
                argument(word, is_base64).map(|word| words.push(&word))
            })?;
            commands.push(words);
            Ok(())
        };
        let (parsed, expected) = match self.kind {
            Kind::Body => (add(body), r#"a command, like ["GET","key"]"#),
            _ => (for_each(body, add), r#"a list of commands, like [["GET","key"]]"#),
        };
        parsed.map_err(|cause| Failure::bad_request(format!("the body must be {expected}: {cause}")))?;
        Ok(commands)
    }
}

/// The token in the query. A plus sign stands for itself, as generated passwords often have one.
pub(super) fn token(uri: &Uri) -> Option<Vec<u8>> {
    pairs(uri).find(|(name, _)| *name == TOKEN).and_then(|(_, token)| decode(token).ok())
}

fn pairs(uri: &Uri) -> impl Iterator<Item = (&str, &str)> {
    uri.query().unwrap_or_default().split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")))
}

fn decode(text: &str) -> Result<Vec<u8>, Failure> {
    let wrong = |_| Failure::bad_request("the URL has a % without two hex digits after it");
    Ok(percent::decode(text).map_err(wrong)?.into_owned())
}

/// A string stands for its content; a number, a boolean or null for its text, so no digit is lost.
fn argument(json: &[u8], is_base64: bool) -> Result<Vec<u8>, String> {
    match json.first() {
        Some(b'"') => {
            let text = string(json).map_err(|error| error.to_string())?;
            match is_base64 {
                true => STANDARD.decode(text).map_err(|_| "an argument is not base64".to_owned()),
                false => Ok(text),
            }
        }
        Some(b'[' | b'{') => Err("an argument is an array or an object".to_owned()),
        _ => Ok(json.to_vec()),
    }
}

/// The UTF-8 of a JSON string. Half of a surrogate pair, which JavaScript leaves when it cuts an emoji, becomes
/// U+FFFD, as it does in the Redis clients of Node.js.
fn string(json: &[u8]) -> serde_json::Result<Vec<u8>> {
    struct Content;

    impl Visitor<'_> for Content {
        type Value = Vec<u8>;

        fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
            formatter.write_str("a string")
        }

        fn visit_bytes<E: de::Error>(self, mut rest: &[u8]) -> Result<Vec<u8>, E> {
            let mut text = Vec::with_capacity(rest.len());
            // The JSON was valid UTF-8, so only an escaped surrogate is not.
            while let Err(error) = std::str::from_utf8(rest) {
                let (valid, invalid) = rest.split_at(error.valid_up_to());
                let [0xed, _, _, after @ ..] = invalid else { return Err(E::custom(error)) };
                text.extend_from_slice(valid);
                text.extend_from_slice("\u{fffd}".as_bytes());
                rest = after;
            }
            text.extend_from_slice(rest);
            Ok(text)
        }
    }

    serde_json::Deserializer::from_slice(json).deserialize_bytes(Content)
}

/// Passes on the text of each element of an array that is not empty, without building a tree.
fn for_each(json: &[u8], each: impl FnMut(&[u8]) -> Result<(), String>) -> Result<(), String> {
    struct Elements<F>(F);

    impl<'de, F: FnMut(&[u8]) -> Result<(), String>> Visitor<'de> for Elements<F> {
        type Value = ();

        fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
            formatter.write_str("an array")
        }

        fn visit_seq<A: SeqAccess<'de>>(mut self, mut elements: A) -> Result<(), A::Error> {
            let mut is_empty = true;
            while let Some(element) = elements.next_element::<&RawValue>()? {
                (self.0)(element.get().as_bytes()).map_err(de::Error::custom)?;
                is_empty = false;
            }
            if is_empty { Err(de::Error::custom("an array is empty")) } else { Ok(()) }
        }
    }

    let mut reader = serde_json::Deserializer::from_slice(json);
    reader.deserialize_seq(Elements(each)).and_then(|()| reader.end()).map_err(|error| error.to_string())
}
