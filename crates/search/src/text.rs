//! Text becomes words, as in Redis: punctuation separates them unless a backslash precedes it.

use crate::Result;
use crate::arguments::unsupported;
use rust_stemmers::{Algorithm, Stemmer};
use std::borrow::Cow;
use std::ops::Range;

/// A term that stands where each text field begins and ends. It is no UTF-8, and so sorts after all words.
pub(crate) const BOUNDS_TERM: &[u8] = b"\xfe";
/// Likewise the first byte of a [`stem_term`].
pub(crate) const STEM_MARK: u8 = 0xff;

pub(crate) const STOP_WORDS: &str = "a is the an and are as at be but by for if in into it no not of on or such that their then there these they this to was will with";

pub(crate) fn is_word_char(character: char) -> bool {
    character == '_'
        || character.is_ascii_alphanumeric()
        || !character.is_ascii() && !character.is_whitespace()
}

pub(crate) fn begins_word(character: char) -> bool {
    character == '\\' || is_word_char(character)
}

/// Takes the word that `rest` begins with, without its backslashes.
pub(crate) fn take_word(rest: &mut &str) -> String {
    take_while(rest, is_word_char)
}

/// Likewise all before one of these characters.
pub(crate) fn take_until(rest: &mut &str, ends: &[char]) -> String {
    take_while(rest, |character| !ends.contains(&character))
}

fn take_while(rest: &mut &str, belongs: impl Fn(char) -> bool) -> String {
    let (plain, tail) = rest.split_at(rest.find(|it| it == '\\' || !belongs(it)).unwrap_or(rest.len()));
    let (mut word, mut characters) = (plain.to_owned(), tail.chars());
    loop {
        *rest = characters.as_str();
        match characters.next() {
            Some('\\') => word.extend(characters.next()),
            Some(character) if belongs(character) => word.push(character),
            _ => return word,
        }
    }
}

/// Reads the words of a text.
pub(crate) struct Words<'a> {
    text: &'a str,
    at: usize,
    word: String,
}

impl<'a> Words<'a> {
    pub(crate) fn new(text: &'a str) -> Words<'a> {
        Words { text, at: 0, word: String::new() }
    }

    /// In lower case, and where it stands.
    pub(crate) fn next_word(&mut self) -> Option<(&str, Range<usize>)> {
        let start = self.at + self.text[self.at..].find(begins_word)?;
        let mut rest = &self.text[start..];
        let plain = rest.bytes().take_while(|it| it.is_ascii_alphanumeric() || *it == b'_').count();
        if rest[plain..].starts_with(begins_word) {
            self.word = take_word(&mut rest).to_lowercase();
        } else {
            self.word.replace_range(.., &rest[..plain]);
            self.word.make_ascii_lowercase();
            rest = &rest[plain..];
        }
        self.at = self.text.len() - rest.len();
        (!self.word.is_empty()).then_some((&self.word, start..self.at))
    }
}

/// The words in lower case.
pub(crate) fn words(text: &str) -> impl Iterator<Item = String> {
    let mut words = Words::new(text);
    std::iter::from_fn(move || Some(words.next_word()?.0.to_owned()))
}

/// The term for the words that have this stem and differ from it.
pub(crate) fn stem_term(stem: &str) -> Vec<u8> {
    [&[STEM_MARK], stem.as_bytes()].concat()
}

/// Decides which words have the same stem.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) struct Language(Algorithm);

impl Language {
    pub(crate) const ENGLISH: Language = Language(Algorithm::English);

    pub(crate) fn parse(name: &str) -> Result<Language> {
        use Algorithm::*;
        let all = [
            Arabic, Danish, Dutch, English, Finnish, French, German, Greek, Hungarian, Italian, Norwegian,
            Portuguese, Romanian, Russian, Spanish, Swedish, Tamil, Turkish,
        ];
        let found = all.into_iter().find(|it| format!("{it:?}").eq_ignore_ascii_case(name));
        found.map_or_else(|| unsupported("language", name), |it| Ok(Language(it)))
    }

    pub(crate) fn stem(self, word: &str) -> Cow<'_, str> {
        /// No longer word has a stem, and the stemmers may take quadratic time.
        const BYTES_MAX: usize = 128;
        if word.len() > BYTES_MAX { word.into() } else { Stemmer::create(self.0).stem(word) }
    }

    pub(crate) fn name(self) -> String {
        format!("{:?}", self.0).to_lowercase()
    }
}
