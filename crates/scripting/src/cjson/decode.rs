//! `cjson.decode`.
//!
//! The parser keeps its own stack of open tables, so nesting uses none of the thread's stack.

use super::config::Config;
use crate::bridge::native::{Call, Fault, Seen};
use crate::limits::JSON_DEPTH_MAX;
use crate::number;

type Outcome<T> = Result<T, Fault>;

pub(super) fn decode(call: &mut Call<'_>, config: Config) -> Outcome<()> {
    if call.arguments() != 1 {
        return Err(Fault::Argument(1, "expected 1 argument".to_owned()));
    }
    let text = call.text(1)?;
    if matches!(text, [0, _, ..] | [_, 0, ..]) {
        return Err(Fault::text("JSON parser does not support UTF-16 or UTF-32"));
    }
    Decoder { call, config, text, at: 0, open: Vec::new() }.run()
}

enum Token {
    ObjectBegin,
    ObjectEnd,
    ArrayBegin,
    ArrayEnd,
    String(Text),
    Number(f64),
    Boolean(bool),
    Null,
    Colon,
    Comma,
    End,
    Error(&'static str),
}

/// The content of a string.
enum Text {
    /// As it stands between the quotes, from this place on, and of this length.
    Plain(usize, usize),
    /// Without its escapes, written from this place on.
    Written(usize),
}

impl Token {
    /// What error texts call it.
    fn name(&self) -> &'static str {
        match self {
            Token::ObjectBegin => "T_OBJ_BEGIN",
            Token::ObjectEnd => "T_OBJ_END",
            Token::ArrayBegin => "T_ARR_BEGIN",
            Token::ArrayEnd => "T_ARR_END",
            Token::String(_) => "T_STRING",
            Token::Number(_) => "T_NUMBER",
            Token::Boolean(_) => "T_BOOLEAN",
            Token::Null => "T_NULL",
            Token::Colon => "T_COLON",
            Token::Comma => "T_COMMA",
            Token::End => "T_END",
            Token::Error(reason) => reason,
        }
    }
}

/// A table whose end has not come yet.
enum Open {
    /// How many values it has.
    Array(u32),
    Object,
}

struct Decoder<'d, 'a> {
    call: &'d mut Call<'a>,
    config: Config,
    text: &'a [u8],
    at: usize,
    open: Vec<Open>,
}

impl Decoder<'_, '_> {
    fn run(mut self) -> Outcome<()> {
        loop {
            // A value begins here. A table that is not empty ends with one of those in it.
            let (token, index) = self.token();
            if !self.begin(token, index)? {
                continue;
            }
            while self.complete()? {}
            if self.open.is_empty() {
                return match self.token() {
                    (Token::End, _) => Ok(()),
                    (token, index) => Err(unexpected("the end", &token, index)),
                };
            }
        }
    }

    /// Gives a value, or opens a table; whether the value is complete.
    fn begin(&mut self, token: Token, index: usize) -> Outcome<bool> {
        self.call.check_memory()?;
        match token {
            Token::String(text) => self.give_text(text),
            Token::Number(number) => self.call.give(Seen::Number(number)),
            Token::Boolean(value) => self.call.give(Seen::Boolean(value)),
            Token::Null => self.call.give(Seen::Null),
            Token::ObjectBegin => return self.begin_object(),
            Token::ArrayBegin => return self.begin_array(),
            other => return Err(unexpected("value", &other, index)),
        }
        Ok(true)
    }

    fn begin_array(&mut self) -> Outcome<bool> {
        self.check_depth()?;
        self.call.give(Seen::Table);
        self.skip_blanks();
        if self.byte(self.at) == b']' {
            self.at += 1;
            return Ok(true);
        }
        self.open.push(Open::Array(0));
        Ok(false)
    }

    fn begin_object(&mut self) -> Outcome<bool> {
        self.check_depth()?;
        self.call.give(Seen::Table);
        match self.token() {
            (Token::ObjectEnd, _) => Ok(true),
            (token, index) => {
                self.open.push(Open::Object);
                self.key(token, index)?;
                Ok(false)
            }
        }
    }

    /// Puts the value that is complete into the table around it; whether that one is complete, too.
    fn complete(&mut self) -> Outcome<bool> {
        let expected = match self.open.last_mut() {
            None => return Ok(false),
            Some(Open::Array(length)) => {
                *length += 1;
                self.call.put_item(*length);
                "comma or array end"
            }
            Some(Open::Object) => {
                self.call.put_field();
                "comma or object end"
            }
        };
        match (self.token(), self.open.last()) {
            ((Token::ArrayEnd, _), Some(Open::Array(_))) | ((Token::ObjectEnd, _), Some(Open::Object)) => {
                self.open.pop();
                Ok(true)
            }
            ((Token::Comma, _), Some(Open::Array(_))) => Ok(false),
            ((Token::Comma, _), _) => {
                let (token, index) = self.token();
                self.key(token, index)?;
                Ok(false)
            }
            ((token, index), _) => Err(unexpected(expected, &token, index)),
        }
    }

    fn key(&mut self, token: Token, index: usize) -> Outcome<()> {
        let Token::String(key) = token else {
            return Err(unexpected("object key string", &token, index));
        };
        self.give_text(key);
        match self.token() {
            (Token::Colon, _) => Ok(()),
            (token, index) => Err(unexpected("colon", &token, index)),
        }
    }

    fn give_text(&mut self, text: Text) {
        match text {
            Text::Plain(start, length) => self.call.give_part(start, length),
            Text::Written(start) => self.call.give_written(start),
        }
    }

    fn check_depth(&self) -> Outcome<()> {
        let depth = self.open.len() + 1;
        if depth > (self.config.decode_max_depth as usize).min(JSON_DEPTH_MAX) {
            let text = format!("Found too many nested data structures ({depth}) at character {}", self.at);
            return Err(Fault::text(text));
        }
        Ok(())
    }

    /// The byte at an offset; zero past the end, as in a C string.
    fn byte(&self, at: usize) -> u8 {
        self.text.get(at).copied().unwrap_or(0)
    }

    fn starts_with(&self, word: &[u8]) -> bool {
        self.text.get(self.at..).is_some_and(|rest| rest.starts_with(word))
    }

    fn skip_blanks(&mut self) {
        while matches!(self.byte(self.at), b' ' | b'\t' | b'\n' | b'\r') {
            self.at += 1;
        }
    }

    /// The next token, and the place that error texts name for it.
    fn token(&mut self) -> (Token, usize) {
        self.skip_blanks();
        let index = self.at;
        let single = match self.byte(index) {
            b'{' => Token::ObjectBegin,
            b'}' => Token::ObjectEnd,
            b'[' => Token::ArrayBegin,
            b']' => Token::ArrayEnd,
            b',' => Token::Comma,
            b':' => Token::Colon,
            0 => return (Token::End, index),
            _ => {
                let token = self.long_token();
                // An error is named by where the parser stood when it met it.
                let index = if matches!(token, Token::Error(_)) { self.at } else { index };
                return (token, index);
            }
        };
        self.at += 1;
        (single, index)
    }

    fn long_token(&mut self) -> Token {
        match self.byte(self.at) {
            b'"' => self.string(),
            b'-' | b'0'..=b'9' => {
                if !self.config.decode_invalid_numbers && self.is_invalid_number() {
                    return Token::Error("invalid number");
                }
                self.number()
            }
            b't' if self.starts_with(b"true") => self.word(4, Token::Boolean(true)),
            b'f' if self.starts_with(b"false") => self.word(5, Token::Boolean(false)),
            b'n' if self.starts_with(b"null") => self.word(4, Token::Null),
            b'f' | b'i' | b'I' | b'n' | b'N' | b't' | b'+'
                if self.config.decode_invalid_numbers && self.is_invalid_number() =>
            {
                self.number()
            }
            _ => Token::Error("invalid token"),
        }
    }

    fn word(&mut self, length: usize, token: Token) -> Token {
        self.at += length;
        token
    }

    fn number(&mut self) -> Token {
        match number::parse_prefix(self.text.get(self.at..).unwrap_or_default()) {
            Some((number, length)) => self.word(length, Token::Number(number)),
            None => Token::Error("invalid number"),
        }
    }

    /// What C's `strtod` would read and JSON does not allow.
    fn is_invalid_number(&self) -> bool {
        if self.byte(self.at) == b'+' {
            return true;
        }
        let at = self.at + usize::from(self.byte(self.at) == b'-');
        match self.byte(at) {
            b'0' => matches!(self.byte(at + 1), b'x' | b'X' | b'0'..=b'9'),
            0..=b'9' => false,
            _ => {
                let word = self.text.get(at..at + 3).unwrap_or_default();
                word.eq_ignore_ascii_case(b"inf") || word.eq_ignore_ascii_case(b"nan")
            }
        }
    }

    fn string(&mut self) -> Token {
        self.at += 1;
        // Most have no escapes.
        let rest = self.text.get(self.at..).unwrap_or_default();
        if let Some(end) = memchr::memchr3(b'"', b'\\', 0, rest)
            && rest.get(end) == Some(&b'"')
        {
            let start = self.at;
            self.at += end + 1;
            return Token::String(Text::Plain(start, end));
        }
        let start = self.call.out().len();
        loop {
            match self.byte(self.at) {
                b'"' => {
                    self.at += 1;
                    return Token::String(Text::Written(start));
                }
                0 => return Token::Error("unexpected end of string"),
                b'\\' => {
                    if let Err(reason) = self.escape() {
                        return Token::Error(reason);
                    }
                }
                byte => {
                    self.call.out().push(byte);
                    self.at += 1;
                }
            }
        }
    }

    fn escape(&mut self) -> Result<(), &'static str> {
        let byte = match self.byte(self.at + 1) {
            byte @ (b'"' | b'\\' | b'/') => byte,
            b'b' => 0x08,
            b't' => b'\t',
            b'n' => b'\n',
            b'f' => 0x0c,
            b'r' => b'\r',
            b'u' => {
                let (code_point, length) = self.unicode_escape().ok_or("invalid unicode escape code")?;
                push_utf8(code_point, self.call.out());
                self.at += length;
                return Ok(());
            }
            _ => return Err("invalid escape code"),
        };
        self.call.out().push(byte);
        self.at += 2;
        Ok(())
    }

    /// The code point of `\uXXXX`, or of two that form a surrogate pair, and its length in the text.
    fn unicode_escape(&self) -> Option<(u32, usize)> {
        let unit = self.hex4(self.at + 2)?;
        if unit & 0xf800 != 0xd800 {
            return Some((unit, 6));
        }
        let is_pair = unit & 0x400 == 0 && self.byte(self.at + 6) == b'\\' && self.byte(self.at + 7) == b'u';
        let low = if is_pair { self.hex4(self.at + 8)? } else { return None };
        if low & 0xfc00 != 0xdc00 {
            return None;
        }
        Some((((unit & 0x3ff) << 10 | low & 0x3ff) + 0x1_0000, 12))
    }

    fn hex4(&self, at: usize) -> Option<u32> {
        let digits = self.text.get(at..at + 4)?;
        digits.iter().try_fold(0, |value, digit| Some(value << 4 | char::from(*digit).to_digit(16)?))
    }
}

fn unexpected(expected: &str, token: &Token, index: usize) -> Fault {
    Fault::text(format!("Expected {expected} but found {} at character {}", token.name(), index + 1))
}

fn push_utf8(code_point: u32, text: &mut Vec<u8>) {
    if let Some(character) = char::from_u32(code_point) {
        text.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
    }
}
