//! Entity tags and conditional requests (RFC 9110, sections 8.8.3 and 13).
//!
//! An entity tag covers the content type too: the same bytes are a string without one and a number with one.
//! SET's IFDEQ compares neither that nor a list of tags, so a conditional write runs under WATCH.

use super::{Exchange, Replies, Words};
use crate::failure::Failure;
use crate::field::{Field, Form, Kind};
use crate::session::{self, ATTEMPTS_MAX, CONFLICT};
use hyper::StatusCode;
use hyper::header::HeaderMap;

const FORM: Form = Form {
    pattern: r#"^(?:[ \t]*\*[ \t]*|(?:[ \t,]|(?:W/)?"[^"]*")*)$"#,
    expected: "* or a list of entity tags in double quotes",
    parse: |text| Tags::parse(text).map(|_| text.to_owned()),
};
const IF_MATCH: Field =
    Field::optional("If-Match", Kind::Text(FORM), "The value must have one of these entity tags.");
const IF_NONE_MATCH: Field =
    Field::optional("If-None-Match", Kind::Text(FORM), "The value must have none of them.");
pub(crate) const HEADERS: &[Field] = &[IF_MATCH, IF_NONE_MATCH];

/// What DIGEST answers for these bytes.
pub(super) fn digest(bytes: &[u8]) -> String {
    format!("{:016x}", xxhash_rust::xxh3::xxh3_64(bytes))
}

/// The entity tag of a value, with its quotes.
pub(super) fn etag(of_value: &str, content_type: Option<&[u8]>) -> String {
    match content_type {
        Some(content_type) => format!("\"{of_value}-{}\"", digest(content_type)),
        None => format!("\"{of_value}\""),
    }
}

/// Refuses a condition on a write that cannot check it.
pub(super) fn refuse(headers: &HeaderMap) -> Result<(), Failure> {
    match HEADERS.iter().find(|field| headers.contains_key(field.name)) {
        Some(field) => Err(Failure::bad_request(format!("this route does not take {}", field.name))),
        None => Ok(()),
    }
}

pub(super) fn unmet() -> Failure {
    Failure::new(StatusCode::PRECONDITION_FAILED, "the key does not meet If-Match or If-None-Match")
}

/// The value of one of the headers.
enum Tags {
    Any,
    /// As they were written, with `W/` and quotes.
    Listed(Vec<String>),
}

impl Tags {
    fn of(headers: &HeaderMap, name: &str) -> Result<Option<Tags>, Failure> {
        let lines: Vec<_> =
            headers.get_all(name).iter().map(|it| String::from_utf8_lossy(it.as_bytes())).collect();
        let refused = || Failure::bad_request(format!("{name} must be {}", FORM.expected));
        (!lines.is_empty()).then(|| Tags::parse(&lines.join(",")).ok_or_else(refused)).transpose()
    }

    fn parse(mut text: &str) -> Option<Tags> {
        if text.trim_ascii() == "*" {
            return Some(Tags::Any);
        }
        let mut tags = Vec::new();
        loop {
            text = text.trim_start_matches([' ', '\t', ',']);
            if text.is_empty() {
                return Some(Tags::Listed(tags));
            }
            let (_, rest) = text.strip_prefix("W/").unwrap_or(text).strip_prefix('"')?.split_once('"')?;
            tags.push(text[..text.len() - rest.len()].to_owned());
            text = rest;
        }
    }

    fn matches(&self, current: Option<&str>, allows_weak: bool) -> bool {
        current.is_some_and(|current| match self {
            Tags::Any => true,
            Tags::Listed(tags) => tags
                .iter()
                .any(|tag| tag == current || (allows_weak && tag.strip_prefix("W/") == Some(current))),
        })
    }
}

/// What a request demands of its key.
pub(super) struct Conditions {
    if_match: Option<Tags>,
    if_none_match: Option<Tags>,
}

impl Conditions {
    pub(super) fn of(headers: &HeaderMap) -> Result<Conditions, Failure> {
        Ok(Conditions {
            if_match: Tags::of(headers, IF_MATCH.name)?,
            if_none_match: Tags::of(headers, IF_NONE_MATCH.name)?,
        })
    }

    /// Whether `If-None-Match` names the current value. Fails if `If-Match` does not.
    pub(super) fn is_unmodified(&self, current: Option<&str>) -> Result<bool, Failure> {
        if self.if_match.as_ref().is_some_and(|tags| !tags.matches(current, false)) {
            return Err(unmet());
        }
        Ok(self.if_none_match.as_ref().is_some_and(|tags| tags.matches(current, true)))
    }

    /// The option of SET that demands the same, if only the key's existence matters.
    pub(super) fn as_option(&self) -> Option<&'static [u8]> {
        match (&self.if_match, &self.if_none_match) {
            (Some(Tags::Any), None) => Some(b"XX"),
            (None, Some(Tags::Any)) => Some(b"NX"),
            _ => None,
        }
    }

    /// Runs commands at a moment at which the key meets the conditions.
    pub(super) async fn guard(
        &self,
        exchange: &mut Exchange<'_>,
        key: &[u8],
        commands: &[Words<'_>],
    ) -> Result<Replies, Failure> {
        if self.if_match.is_none() && self.if_none_match.is_none() {
            return exchange.atomically(commands).await;
        }
        for _ in 0..ATTEMPTS_MAX {
            match self.attempt(exchange, key, commands).await {
                Ok(Some(replies)) => return Ok(replies),
                Err(failure) if failure.error != CONFLICT => return Err(failure),
                Ok(None) | Err(_) => {}
            }
        }
        Err(session::overtaken())
    }

    /// `None` or a conflict if the key changed meanwhile.
    async fn attempt(
        &self,
        exchange: &mut Exchange<'_>,
        key: &[u8],
        commands: &[Words<'_>],
    ) -> Result<Option<Replies>, Failure> {
        let look: [Words<'_>; 2] = [vec![b"DIGEST", key], vec![b"OBJECT", b"CONTENTTYPE", key]];
        let current = etag_in(exchange.atomically(&look).await?)?;
        if self.is_unmodified(current.as_deref())? {
            return Err(unmet());
        }
        // Under WATCH the two reads are separate, so they can confirm the first look but not replace it.
        exchange.run(&[b"WATCH", key]).await?;
        if etag_in(Replies(exchange.session.pipeline(&look).await?.into_iter()))? != current {
            return Ok(None);
        }
        exchange.atomically(commands).await.map(Some)
    }
}

fn etag_in(mut replies: Replies) -> Result<Option<String>, Failure> {
    replies.text()?.map(|digest| Ok(etag(&digest, replies.bytes()?.as_deref()))).transpose()
}
