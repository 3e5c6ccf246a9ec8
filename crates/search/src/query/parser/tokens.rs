//! The smallest parts of a query, and its limits.

use super::Parser;
use crate::Result;
use crate::arguments::shown;
use crate::text::{take_until, take_word};

/// Of the query, with its parameters filled in.
const QUERY_BYTES_MAX: usize = 1 << 20;
/// Most conditions, words and tags.
const TERMS_MAX: usize = 32 * 1024;

impl<'a> Parser<'a> {
    pub(super) fn field(&mut self) -> Result<usize> {
        let name = take_word(&mut self.rest);
        self.position(&name)
    }

    pub(super) fn position(&self, name: &str) -> Result<usize> {
        self.schema.position(name).ok_or_else(|| format!("Unknown field '{}'", shown(name)))
    }

    /// A number or a name, which may be a parameter.
    pub(super) fn value(&mut self) -> Result<String> {
        if let Some(bytes) = self.parameter()? {
            return Ok(String::from_utf8_lossy(bytes).into_owned());
        }
        let text = take_until(&mut self.rest, &[' ', '\t', '\r', '\n', ']', '}', ')', ';', ',', '|', '=']);
        if text.is_empty() { self.syntax_error() } else { Ok(text) }
    }

    pub(super) fn parameter(&mut self) -> Result<Option<&'a [u8]>> {
        if !self.accept("$") {
            return Ok(None);
        } else if self.options.dialect < 2 {
            return Err("parameters and vectors need DIALECT 2".to_owned());
        }
        let name = take_word(&mut self.rest);
        let value = self.options.parameter(&name)?;
        self.count_bytes(value.len()).map(|()| Some(value))
    }

    /// The text between quotes, with its backslashes.
    pub(super) fn quoted(&mut self) -> Result<Option<&'a str>> {
        let Some(quote @ ('"' | '\'')) = self.peek() else { return Ok(None) };
        let inner = &self.rest[1..];
        let mut after = inner;
        take_until(&mut after, &[quote]);
        let Some(rest) = after.strip_prefix(quote) else { return self.syntax_error() };
        self.rest = rest;
        Ok(Some(&inner[..inner.len() - after.len()]))
    }

    /// Punctuation without a meaning only separates words.
    pub(super) fn skip_punctuation(&mut self) {
        self.rest = self.rest.trim_start_matches(|it: char| it.is_whitespace() || ",.!?#&+/^`".contains(it));
    }

    pub(super) fn peek(&mut self) -> Option<char> {
        self.rest = self.rest.trim_start();
        self.rest.chars().next()
    }

    pub(super) fn accept(&mut self, token: &str) -> bool {
        self.peek();
        let rest =
            self.rest.split_at_checked(token.len()).filter(|(head, _)| head.eq_ignore_ascii_case(token));
        rest.map(|(_, rest)| self.rest = rest).is_some()
    }

    pub(super) fn expect(&mut self, token: &str) -> Result<()> {
        if self.accept(token) {
            Ok(())
        } else {
            self.syntax_error().map_err(|error| format!("{error}: expected '{token}'"))
        }
    }

    pub(super) fn syntax_error<T>(&self) -> Result<T> {
        Err(format!("Syntax error at offset {} near '{}'", self.len - self.rest.len(), shown(self.rest)))
    }

    pub(super) fn count_terms(&mut self, terms: usize) -> Result<()> {
        self.terms += terms;
        if self.terms > TERMS_MAX { Err(format!("a query may have {TERMS_MAX} terms")) } else { Ok(()) }
    }

    pub(super) fn count_bytes(&mut self, bytes: usize) -> Result<()> {
        self.bytes += bytes;
        if self.bytes > QUERY_BYTES_MAX {
            Err(format!("a query may have {QUERY_BYTES_MAX} bytes with its parameters"))
        } else {
            Ok(())
        }
    }
}
