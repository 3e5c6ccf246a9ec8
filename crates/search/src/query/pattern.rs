//! What a word or a tag of a query stands for in a sorted dictionary.

use crate::pace::Pace;
use crate::segment::Strings;
use crate::text::{BOUNDS_TERM, Language, stem_term};

/// About the nanoseconds to look a term up, and to look at the next one.
const LOOKUP_COST: usize = 400;
const VISIT_COST: usize = 20;

#[derive(Clone, PartialEq, Debug)]
pub(crate) struct Pattern {
    pub(crate) text: String,
    pub(crate) matching: Matching,
}

#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Matching {
    Exact,
    /// The other words with this stem.
    Stem(Language),
    Prefix,
    Suffix,
    Infix,
    /// Up to this Levenshtein distance.
    Fuzzy(u8),
    /// With `?` for any character and `*` for any number of them, unless a backslash precedes those.
    Wildcard,
}

impl Pattern {
    pub(crate) fn exact(text: String) -> Pattern {
        Pattern { text, matching: Matching::Exact }
    }

    /// Whether it stands for a word.
    pub(crate) fn matches(&self, word: &str) -> bool {
        let text = self.text.as_str();
        match self.matching {
            Matching::Exact => word == text,
            Matching::Stem(language) => language.stem(word) == text,
            Matching::Prefix => word.starts_with(text),
            Matching::Suffix => word.ends_with(text),
            Matching::Infix => word.contains(text),
            Matching::Fuzzy(most) => Distances::new(text, most).measure(word) == Ok(true),
            Matching::Wildcard => fits_wildcard(text, word),
        }
    }

    /// Adds the places of its terms.
    pub(crate) async fn expand(&self, terms: &Strings, found: &mut Vec<u32>, pace: &mut Pace) {
        pace.spend(LOOKUP_COST).await;
        let prefix = match self.matching {
            Matching::Exact => return found.extend(terms.find(self.text.as_bytes())),
            Matching::Stem(_) => return found.extend(terms.find(&stem_term(&self.text))),
            Matching::Prefix => &self.text,
            Matching::Wildcard => self.text.split(['*', '?', '\\']).next().unwrap_or_default(),
            Matching::Suffix | Matching::Infix | Matching::Fuzzy(_) => "",
        };
        let mut at = terms.partition_point(0, |it| it < prefix.as_bytes());
        let end = terms.partition_point(at, |it| it.starts_with(prefix.as_bytes()) && it < BOUNDS_TERM);
        let (needle, mut distances) = (memchr::memmem::Finder::new(&self.text), None);
        while at < end {
            let (term, mut next) = (terms.get(at), at + 1);
            let word = || str::from_utf8(term).unwrap_or_default();
            let (matches, passes) = match self.matching {
                Matching::Prefix => (true, 0),
                Matching::Suffix => (term.ends_with(needle.needle()), 0),
                Matching::Infix => (needle.find(term).is_some(), 1),
                Matching::Fuzzy(most) => {
                    let outcome =
                        distances.get_or_insert_with(|| Distances::new(&self.text, most)).measure(word());
                    if let Err(len) = outcome {
                        next = terms.partition_point(at, |it| it.starts_with(&term[..len]));
                    }
                    (outcome == Ok(true), 2 * self.text.len())
                }
                _ => (self.matches(word()), self.text.len()),
            };
            found.extend(matches.then_some(at));
            at = next;
            pace.spend(VISIT_COST + passes * term.len()).await;
        }
    }
}

/// The table of Levenshtein distances from one word. It keeps the rows for what the next word shares with the last.
struct Distances {
    wanted: Vec<char>,
    most: usize,
    /// The characters that have been read, and a row before the first and after each.
    read: Vec<char>,
    rows: Vec<usize>,
}

impl Distances {
    fn new(wanted: &str, most: u8) -> Distances {
        let wanted: Vec<char> = wanted.chars().collect();
        Distances { rows: (0..=wanted.len()).collect(), wanted, most: most.into(), read: Vec::new() }
    }

    /// Whether a word is near enough. The error says that none is which begins with so many of its bytes.
    fn measure(&mut self, word: &str) -> Result<bool, usize> {
        let (width, mut start) = (self.wanted.len() + 1, 0);
        for (nth, (at, character)) in word.char_indices().enumerate() {
            start += width;
            if self.read.get(nth) != Some(&character) {
                self.read.splice(nth.., [character]);
                self.rows.splice(start.., [nth + 1]);
                for (column, wanted) in self.wanted.iter().enumerate() {
                    let (above, left) = (&self.rows[start - width + column..], self.rows[start + column]);
                    self.rows
                        .push((above[0] + usize::from(*wanted != character)).min(above[1].min(left) + 1));
                }
            }
            if self.rows[start..start + width].iter().all(|it| *it > self.most) {
                return Err(at + character.len_utf8());
            }
        }
        Ok(self.rows[start + width - 1] <= self.most)
    }
}

fn fits_wildcard(pattern: &str, word: &str) -> bool {
    // Where to go on if the last star has to take one more character.
    let (mut pattern, mut word, mut star) = (pattern.chars(), word.chars(), None);
    loop {
        let fits = match pattern.next() {
            Some('*') => {
                star = Some((pattern.clone(), word.clone()));
                true
            }
            Some('?') => word.next().is_some(),
            Some('\\') => word.next() == pattern.next(),
            None if word.as_str().is_empty() => return true,
            wanted => word.next() == wanted,
        };
        if !fits {
            let Some((after, rest)) = star.as_mut().filter(|(_, rest)| !rest.as_str().is_empty()) else {
                return false;
            };
            rest.next();
            (pattern, word) = (after.clone(), rest.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pace::finish;

    #[test]
    fn a_pattern_stands_for_just_its_words() {
        let words = ["", "a*b", "ab", "abb", "abc", "axb", "b", "bab", "äb"];
        let mut terms = Strings::default();
        words.iter().map(|it| it.as_bytes()).chain([BOUNDS_TERM, b"\xffab"]).for_each(|it| terms.push(it));
        for (text, matching, expected) in [
            ("ab", Matching::Prefix, "ab abb abc"),
            ("ab", Matching::Suffix, "ab bab"),
            ("ab", Matching::Infix, "ab abb abc bab"),
            ("ab", Matching::Fuzzy(1), "a*b ab abb abc axb b bab äb"),
            ("ba", Matching::Fuzzy(1), "b bab"),
            ("xyc", Matching::Fuzzy(2), "abc"),
            ("?b", Matching::Wildcard, "ab äb"),
            ("a*b", Matching::Wildcard, "a*b ab abb axb"),
            ("a\\*b", Matching::Wildcard, "a*b"),
            ("*b?", Matching::Wildcard, "abb abc"),
        ] {
            let (pattern, mut found) = (Pattern { text: text.to_owned(), matching }, Vec::new());
            finish(pattern.expand(&terms, &mut found, &mut Pace::default()));
            let found: Vec<_> = found.into_iter().map(|at| words[at as usize]).collect();
            assert_eq!(found.join(" "), expected, "{pattern:?}");
            assert!(words.into_iter().filter(|word| pattern.matches(word)).eq(found), "{pattern:?}");
        }
    }
}
