//! Words, phrases and patterns.

use super::{Parsed, Parser, any_of};
use crate::Result;
use crate::query::{Condition, Matching, Pattern, Proximity, Term};
use crate::schema::NO_STEM;
use crate::text::{take_word, words};
use std::sync::Arc;

const FUZZY_DISTANCE_MAX: usize = 3;
/// Of a fuzzy word or a wildcard: the work for each term of the index grows with this.
const PATTERN_BYTES_MAX: usize = 512;

impl Parser<'_> {
    /// From what stood between quotes.
    pub(super) fn phrase(&mut self, text: &str) -> Parsed {
        let words =
            words(text).filter(|word| !self.is_left_out(word)).chain(text.is_empty().then(String::new));
        self.in_a_row(words.map(Pattern::exact).collect(), false)
    }

    pub(super) fn word(&mut self) -> Parsed {
        let distance = self.rest.bytes().take_while(|it| *it == b'%').count();
        if distance > FUZZY_DISTANCE_MAX {
            return Err(format!("a fuzzy word may have {FUZZY_DISTANCE_MAX} percent signs on each side"));
        }
        self.rest = &self.rest[distance..];
        let Pattern { text, matching } = self.pattern(take_word)?;
        let text = text.to_lowercase();
        if distance > 0 {
            (0..distance).try_for_each(|_| self.expect("%"))?;
            let fuzzy = Pattern { text, matching: Matching::Fuzzy(distance as u8) };
            return if matching == Matching::Exact {
                self.term(limited(fuzzy)?).map(Some)
            } else {
                self.syntax_error()
            };
        }
        // The apostrophe in "don't" begins no phrase.
        self.rest = self.rest.trim_start_matches('\'');
        if matching == Matching::Exact && self.is_left_out(&text) {
            return Ok(None);
        }
        // Clients escape a whole value, such as `users\.17`, whether or not they have escaped it in the document.
        let mut parts: Vec<Pattern> = self.schema.words(&text).map(Pattern::exact).collect();
        let mut either = Vec::new();
        let is_plain = matches!(matching, Matching::Exact | Matching::Prefix);
        if let Some(last) = parts.last_mut().filter(|last| last.text != text && is_plain) {
            last.matching = matching;
            either.extend(self.in_a_row(parts, true)?);
        }
        either.push(self.term(Pattern { text: text.clone(), matching })?);
        if matching == Matching::Exact && !self.options.is_verbatim {
            either.extend(self.stemmed(&text));
        }
        Ok(any_of(either))
    }

    /// The terms for the other words with the stem of this one, in the fields that have stems.
    fn stemmed(&mut self, word: &str) -> Vec<Condition> {
        let (outer, has_stems) =
            (Arc::clone(&self.fields), |at: &usize| !self.schema.fields[*at].has(NO_STEM));
        if !outer.iter().any(has_stems) {
            return Vec::new();
        } else if !outer.iter().all(has_stems) {
            self.fields = outer.iter().copied().filter(has_stems).collect();
        }
        let language = self.options.language.unwrap_or(self.schema.language);
        let stem = language.stem(word).into_owned();
        let itself = (stem != word).then(|| Pattern::exact(stem.clone()));
        let patterns = [Pattern { text: stem, matching: Matching::Stem(language) }].into_iter().chain(itself);
        let terms = patterns.map(|pattern| self.add_term(pattern)).collect();
        self.fields = outer;
        terms
    }

    fn in_a_row(&mut self, patterns: Vec<Pattern>, is_anchored: bool) -> Parsed {
        let is_open = patterns.last().is_some_and(|last| last.matching == Matching::Prefix);
        let mut terms = patterns.into_iter().map(|it| self.term(it)).collect::<Result<Vec<_>>>()?;
        if terms.len() <= 1 && !is_anchored {
            return Ok(terms.pop());
        }
        Ok(Some(Condition::And(terms, Some(Proximity::Phrase { is_anchored, is_open }))))
    }

    fn term(&mut self, pattern: Pattern) -> Result<Condition> {
        self.count_terms(1).map(|()| self.add_term(pattern))
    }

    fn add_term(&mut self, pattern: Pattern) -> Condition {
        let fields = (self.fields.len() < self.fields_len).then(|| Arc::clone(&self.fields));
        self.query.terms.push(Term { pattern, fields, is_negated: self.is_negated });
        Condition::Term(self.query.terms.len() - 1)
    }

    fn is_left_out(&self, word: &str) -> bool {
        !self.options.keeps_stop_words && self.schema.is_stop_word(word)
    }

    /// A wildcard, or else a parameter or what `take` reads, perhaps with a star at either end.
    pub(super) fn pattern(&mut self, take: fn(&mut &str) -> String) -> Result<Pattern> {
        if self.peek().is_some() && self.rest.starts_with("w'") {
            self.rest = &self.rest[1..];
            let quoted = self.quoted()?.unwrap_or_default();
            let text = match quoted.strip_prefix('$') {
                Some(name) => String::from_utf8_lossy(self.options.parameter(name)?).into_owned(),
                None => quoted.to_owned(),
            };
            return limited(Pattern { text, matching: Matching::Wildcard });
        }
        let is_open_at_start = self.accept("*");
        let text = match self.parameter()? {
            Some(bytes) => String::from_utf8_lossy(bytes).into_owned(),
            None => Some(take(&mut self.rest))
                .filter(|it| !it.is_empty())
                .map_or_else(|| self.syntax_error(), Ok)?,
        };
        let matching = match (is_open_at_start, self.rest.starts_with('*') && self.accept("*")) {
            (false, false) => Matching::Exact,
            (false, true) => Matching::Prefix,
            (true, false) => Matching::Suffix,
            (true, true) => Matching::Infix,
        };
        Ok(Pattern { text, matching })
    }
}

fn limited(pattern: Pattern) -> Result<Pattern> {
    if pattern.text.len() > PATTERN_BYTES_MAX {
        return Err(format!("a fuzzy word or a wildcard may have {PATTERN_BYTES_MAX} bytes"));
    }
    Ok(pattern)
}
