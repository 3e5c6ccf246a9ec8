//! The options by which a write gives its key attributes: TAGS, CONTENTTYPE and STALE.

use crate::WriteCtx;
use crate::distinct::distinct;
use crate::error::{CommandError, Outcome, at_least};
pub use effect::{Attributes, OwnedAttributes, TAGS_MAX};
use effect::{Effect, Elements};
use std::slice::Iter;

/// Longest tag.
pub const TAG_BYTES_MAX: usize = 1_024;
/// Longest content type.
pub const CONTENT_TYPE_BYTES_MAX: usize = 255;
/// Longest stale window: its milliseconds fit 63 bits, as those of a TTL.
const STALE_SECONDS_MAX: u64 = i64::MAX as u64 / 1_000;

/// The options that a command was given. Of a repeated one the last counts.
#[derive(Default)]
pub(crate) struct AttributeOptions<'a> {
    pub(crate) tags: &'a [&'a [u8]],
    pub(crate) content_type: &'a [u8],
    pub(crate) stale_ms: u64,
    /// Whether any was given, even one that sets nothing.
    pub(crate) is_given: bool,
}

impl<'a> AttributeOptions<'a> {
    /// If `option` is one of them, takes its operands from `argv` and returns true.
    pub(crate) fn parse(&mut self, option: &[u8], argv: &mut Iter<'a, &'a [u8]>) -> Outcome<bool> {
        let mut operand = || argv.next().copied().ok_or(CommandError::Syntax);
        if option.eq_ignore_ascii_case(b"tags") {
            let count = at_least(0, operand()?, "the count of TAGS must be a non-negative integer")?;
            let parts = argv.as_slice().split_at_checked(count);
            let (tags, rest) = parts.ok_or(CommandError::Other("TAGS has fewer tags than its count"))?;
            check_tags(tags)?;
            (self.tags, *argv) = (tags, rest.iter());
        } else if option.eq_ignore_ascii_case(b"contenttype") {
            self.content_type = checked_content_type(operand()?)?;
        } else if option.eq_ignore_ascii_case(b"stale") {
            self.stale_ms = stale_ms(operand()?)?;
        } else {
            return Ok(false);
        }
        self.is_given = true;
        Ok(true)
    }

    /// Gives them to a key whose value the command has just replaced.
    #[inline]
    pub(crate) fn apply(&self, ctx: &mut WriteCtx<'_>, key: &[u8]) {
        let AttributeOptions { tags, content_type, stale_ms, .. } = *self;
        if !tags.is_empty() || !content_type.is_empty() || stale_ms > 0 {
            let tags = distinct(tags.iter().copied());
            let attributes = Attributes {
                tags: Elements::words(&tags),
                content_type,
                stale_ms,
                has_default_ttl: ctx.has_default_ttl(ctx.db, key),
            };
            ctx.emit(Effect::SetAttributes { db: ctx.db, key, attributes });
        }
    }
}

/// Refuses too many tags, and one that is too long.
pub(crate) fn check_tags(tags: &[&[u8]]) -> Outcome<()> {
    if tags.len() > TAGS_MAX {
        return Err(CommandError::Echo(format!("too many tags: at most {TAGS_MAX} for a key or a command")));
    }
    if tags.iter().any(|tag| tag.len() > TAG_BYTES_MAX) {
        return Err(CommandError::Echo(format!("tag is too long: at most {TAG_BYTES_MAX} bytes")));
    }
    Ok(())
}

/// The operand of STALE in milliseconds.
pub(crate) fn stale_ms(seconds: &[u8]) -> Outcome<u64> {
    match at_least(0, seconds, "STALE must be a non-negative number of seconds")? as u64 {
        seconds @ 0..=STALE_SECONDS_MAX => Ok(seconds * 1_000),
        _ => Err(CommandError::Echo(format!("STALE is too long: at most {STALE_SECONDS_MAX} seconds"))),
    }
}

/// A content type becomes an HTTP header, so it must be valid as one.
fn checked_content_type(text: &[u8]) -> Outcome<&[u8]> {
    if text.len() > CONTENT_TYPE_BYTES_MAX {
        let limit = CONTENT_TYPE_BYTES_MAX;
        return Err(CommandError::Echo(format!("content type is too long: at most {limit} bytes")));
    }
    if text.iter().any(|byte| byte.is_ascii_control() && *byte != b'\t') {
        return Err(CommandError::Other("content type must not contain control characters"));
    }
    Ok(text)
}
