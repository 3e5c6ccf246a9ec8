//! Text becomes words, as in Redis: punctuation separates them unless a backslash precedes it.

use crate::Result;
use crate::arguments::unsupported;
use rust_stemmers::{Algorithm, Stemmer};

pub(crate) const STOP_WORDS: &str = "a is the an and are as at be but by for if in into it no not of on or such that their then there these they this to was will with";

pub(crate) fn is_word_char(character: char) -> bool {
    character == '_'
        || character.is_ascii_alphanumeric()
        || !character.is_ascii() && !character.is_whitespace()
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
    let (mut word, mut characters) = (String::new(), rest.chars());
    loop {
        *rest = characters.as_str();
        match characters.next() {
            Some('\\') => word.extend(characters.next()),
            Some(character) if belongs(character) => word.push(character),
            _ => return word,
        }
    }
}

/// The words in lower case.
pub(crate) fn words(mut rest: &str) -> impl Iterator<Item = String> {
    std::iter::from_fn(move || {
        rest = rest.trim_start_matches(|character| character != '\\' && !is_word_char(character));
        Some(take_word(&mut rest).to_lowercase()).filter(|word| !word.is_empty())
    })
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

    /// A hash of a word's stem.
    pub(crate) fn stem(self, word: &str) -> u64 {
        /// No longer word has a stem, and the stemmers may take quadratic time.
        const BYTES_MAX: usize = 128;
        let stem = if word.len() > BYTES_MAX { word.into() } else { Stemmer::create(self.0).stem(word) };
        stdx::hash::hash64(0, stem.as_bytes())
    }
}
