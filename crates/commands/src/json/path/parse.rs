//! Parses the segments of a path by recursive descent.
//!
//! ```text
//! segment  = ("." | "..") (name | "*" | bracket) | bracket
//! bracket  = "[" selector ("," selector)* "]"
//! selector = string | integer | integer? ":" integer? (":" integer?)? | "*" | "?" expression
//! ```

mod filter;

use super::{Child, Segment, Selector, is_legacy};
use crate::error::{CommandError, Outcome};
use smallvec::SmallVec;
use std::borrow::Cow;

const PATH_BYTES_MAX: usize = 256 * 1024;
/// Most levels of filters, parentheses, signs and literals within each other.
const NESTING_MAX: usize = 32;
/// What a name without quotes may have besides letters, digits and all that is not ASCII.
const NAME_SIGNS: &str = "_-+/:#$%^~`";

pub(super) struct Parser<'a> {
    len: usize,
    pub(super) rest: &'a str,
    nesting: usize,
}

pub(super) fn path(text: &str) -> Outcome<Vec<Segment<'_>>> {
    if text.len() > PATH_BYTES_MAX {
        return Err(CommandError::Echo(format!(
            "path limit exceeded: a path has at most {PATH_BYTES_MAX} bytes"
        )));
    }
    let mut parser = Parser { len: text.len(), rest: text, nesting: 0 };
    let mut segments = Vec::new();
    if text == "." || !is_legacy(text) {
        parser.rest = &text[1..];
    } else if !text.starts_with('.') {
        segments.push(parser.segment(false)?);
    }
    let segments = parser.segments(segments)?;
    if parser.peek().is_none() { Ok(segments) } else { Err(parser.expected("'.' or '['")) }
}

impl<'a> Parser<'a> {
    pub(super) fn expected(&self, what: &str) -> CommandError {
        let position = self.len - self.rest.len() + 1;
        CommandError::Echo(format!("JSON Path error: expected {what} at position {position}"))
    }

    /// The next character after any white space.
    pub(super) fn peek(&mut self) -> Option<char> {
        self.rest = self.rest.trim_ascii_start();
        self.rest.chars().next()
    }

    /// Consumes `token` if it is next.
    pub(super) fn eat(&mut self, token: &str) -> bool {
        self.peek();
        self.rest.strip_prefix(token).map(|rest| self.rest = rest).is_some()
    }

    pub(super) fn require(&mut self, token: &str) -> Outcome<()> {
        if self.eat(token) { Ok(()) } else { Err(self.expected(&format!("'{token}'"))) }
    }

    pub(super) fn take_while(&mut self, mut belongs: impl FnMut(char) -> bool) -> &'a str {
        let (taken, rest) = self.rest.split_at(self.rest.find(|c| !belongs(c)).unwrap_or(self.rest.len()));
        self.rest = rest;
        taken
    }

    /// Every recursion goes through this.
    pub(super) fn nested<T>(&mut self, parse: impl FnOnce(&mut Self) -> Outcome<T>) -> Outcome<T> {
        if self.nesting == NESTING_MAX {
            return Err(CommandError::Echo(format!(
                "path limit exceeded: a filter has at most {NESTING_MAX} levels"
            )));
        }
        self.nesting += 1;
        parse(self).inspect(|_| self.nesting -= 1)
    }

    /// Appends the segments that follow.
    pub(super) fn segments(&mut self, mut segments: Vec<Segment<'a>>) -> Outcome<Vec<Segment<'a>>> {
        loop {
            let descends = self.eat("..");
            if !(descends || self.eat(".") || self.peek() == Some('[')) {
                return Ok(segments);
            }
            segments.push(self.segment(descends)?);
        }
    }

    /// A segment after its dots.
    fn segment(&mut self, descends: bool) -> Outcome<Segment<'a>> {
        if self.eat("*") {
            return Ok(Segment { descends, selectors: SmallVec::inline([Selector::All]) });
        }
        if self.eat("[") {
            let mut segment = Segment { descends, selectors: SmallVec::inline([self.selector()?]) };
            while self.eat(",") {
                segment.selectors.push(self.selector()?);
            }
            return self.require("]").map(|()| segment);
        }
        match self.take_while(|c| c.is_ascii_alphanumeric() || !c.is_ascii() || NAME_SIGNS.contains(c)) {
            "" => Err(self.expected("a name, '*' or '['")),
            name => Ok(Segment {
                descends,
                selectors: SmallVec::inline([Selector::Child(Child::Name(name.into()))]),
            }),
        }
    }

    fn selector(&mut self) -> Outcome<Selector<'a>> {
        if self.eat("*") {
            return Ok(Selector::All);
        }
        if self.eat("?") {
            return Ok(Selector::Filter(Box::new(self.expression()?)));
        }
        if let Some(name) = self.string()? {
            return Ok(Selector::Child(Child::Name(name)));
        }
        let start = self.integer()?;
        if !self.eat(":") {
            let index = start.ok_or_else(|| self.expected("a quoted name, an index, a slice, '*' or '?'"))?;
            return Ok(Selector::Child(Child::Index(index)));
        }
        let end = self.integer()?;
        let step = if self.eat(":") { self.integer()? } else { None };
        match step.unwrap_or(1) {
            step @ 1.. => Ok(Selector::Slice { start, end, step: step as usize }),
            _ => Err(self.expected("a positive step")),
        }
    }

    fn integer(&mut self) -> Outcome<Option<i64>> {
        self.peek();
        match self.take_while(|c| c == '-' || c.is_ascii_digit()) {
            "" => Ok(None),
            digits => digits.parse().map(Some).map_err(|_| self.expected("a 64-bit integer")),
        }
    }

    /// The string in single or double quotes, if one is next.
    pub(super) fn string(&mut self) -> Outcome<Option<Cow<'a, str>>> {
        let Some(quote @ ('"' | '\'')) = self.peek() else { return Ok(None) };
        self.rest = &self.rest[1..];
        let mut string = Cow::Borrowed("");
        loop {
            string += self.take_while(|c| c != quote && c != '\\');
            if let Some(rest) = self.rest.strip_prefix(quote) {
                self.rest = rest;
                return Ok(Some(string));
            }
            string.to_mut().push(self.escape()?);
        }
    }

    /// One of JSON's escapes, or `\'`. Any other backslash stands for itself, as in the pattern `"\d"`.
    fn escape(&mut self) -> Outcome<char> {
        // Such as `\n`, `\u00e9` and a surrogate pair.
        let of_json = [2, 6, 12].into_iter().find_map(|len| {
            Some((serde_json::from_str(&format!("\"{}\"", self.rest.get(..len)?)).ok()?, len))
        });
        let (character, len) = match self.rest.as_bytes() {
            [] => return Err(self.expected("a closing quote")),
            [_, b'\'', ..] => ('\'', 2),
            _ => of_json.unwrap_or(('\\', 1)),
        };
        self.rest = &self.rest[len..];
        Ok(character)
    }
}
