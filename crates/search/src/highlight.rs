//! `HIGHLIGHT` and `SUMMARIZE`. The client's node reads the texts of a page again, and finds the words of the query.

use crate::Result;
use crate::arguments::{Arguments, shown};
use crate::cell::{Cell, check_size};
use crate::pace::Pace;
use crate::query::Query;
use crate::schema::Schema;
use crate::text::{Words, is_word_char};
use std::ops::Range;

/// As in Redis: matches with more words between them are in different fragments, and a word counts as so many bytes.
const DISTANCE_MAX: usize = 8;
const WORD_BYTES: usize = 6;
/// About the nanoseconds to compare a word with a term, which may need its stem.
const COMPARISON_COST: usize = 100;

/// Each option comes with its fields. None stand for all text fields.
#[derive(Debug, Default)]
pub(crate) struct Highlighting {
    tags: Option<(Vec<usize>, [Vec<u8>; 2])>,
    summary: Option<(Vec<usize>, Summary)>,
}

#[derive(Debug)]
struct Summary {
    fragments: usize,
    /// The words around the matches of one.
    words: usize,
    separator: Vec<u8>,
}

/// Matches that are near each other.
struct Fragment {
    matches: Vec<Range<usize>>,
    /// The terms that they stand for, and the other words between them.
    terms: Vec<usize>,
    others: usize,
}

impl Highlighting {
    /// Reads what follows either option.
    pub(crate) fn read(&mut self, option: &str, rest: &mut Arguments<'_>, schema: &Schema) -> Result<()> {
        let field = |it: &mut Arguments<'_>| {
            let name = it.property("FIELDS")?;
            schema.position(name).ok_or_else(|| format!("{option}: Unknown field '{}'", shown(name)))
        };
        let fields = if rest.accept("FIELDS") { rest.items("FIELDS", field)? } else { Vec::new() };
        if option == "HIGHLIGHT" {
            let tags =
                if rest.accept("TAGS") { [rest.text("TAGS")?, rest.text("TAGS")?] } else { ["<b>", "</b>"] };
            self.tags = Some((fields, tags.map(Vec::from)));
            return Ok(());
        }
        let mut summary = Summary { fragments: 3, words: 20, separator: b"... ".into() };
        loop {
            if let Some(fragments) = rest.named_number("FRAGS", 0..=u16::MAX)? {
                summary.fragments = fragments.into();
            } else if let Some(words) = rest.named_number("LEN", 0..=u16::MAX)? {
                summary.words = words.into();
            } else if rest.accept("SEPARATOR") {
                summary.separator = rest.text("SEPARATOR")?.into();
            } else {
                self.summary = Some((fields, summary));
                return Ok(());
            }
        }
    }

    pub(crate) fn is_wanted(&self) -> bool {
        self.tags.is_some() || self.summary.is_some()
    }

    /// The value at a path, as it is shown. `room` is the memory that is left for all such values.
    pub(crate) async fn apply(
        &self,
        path: &[u8],
        value: &Cell,
        query: &Query,
        schema: &Schema,
        room: &mut usize,
        pace: &mut Pace,
    ) -> Result<Cell> {
        let is_named = |fields: &[usize]| {
            let mut all =
                schema.fields.iter().enumerate().filter(|(at, _)| fields.is_empty() || fields.contains(at));
            all.any(|(_, field)| field.path.as_bytes() == path && field.weight().is_some())
        };
        let tags = self.tags.as_ref().filter(|it| is_named(&it.0)).map(|it| &it.1);
        let summary = self.summary.as_ref().filter(|it| is_named(&it.0)).map(|it| &it.1);
        pace.spend(4 * schema.fields.len()).await;
        let text = value.text().filter(|_| tags.is_some() || summary.is_some()).map(str::from_utf8);
        let Some(Ok(text)) = text else { return Ok(value.clone()) };

        let mut fragments = fragments(text, query, schema, *room, pace).await?;
        let matches: usize = fragments.iter().map(|it| it.matches.len()).sum();
        let added = tags.map_or(0, |[open, close]| open.len() + close.len())
            + summary.map_or(0, |it| it.separator.len());
        check_size(0, text.len() + matches * added, *room)?;
        let mut out = Vec::new();
        match summary {
            None => write(text, 0..text.len(), fragments.iter().flat_map(|it| &it.matches), tags, &mut out),
            Some(summary) if fragments.is_empty() => {
                out.extend_from_slice(&text.as_bytes()[..word_end(text, 0, summary.words * WORD_BYTES)]);
            }
            Some(summary) => {
                pace.sort(&mut fragments, |a, b| b.terms.len().cmp(&a.terms.len())).await;
                fragments.truncate(summary.fragments);
                fragments.sort_by_key(|it| it.matches[0].start);
                summary.write(text, &fragments, tags, &mut out);
            }
        }
        *room -= out.len();
        Ok(Cell::of_text(out))
    }
}

impl Summary {
    /// The context of a fragment ends where its neighbours begin.
    fn write(&self, text: &str, fragments: &[Fragment], tags: Option<&[Vec<u8>; 2]>, out: &mut Vec<u8>) {
        let mut written = 0;
        for (nth, Fragment { matches, others, .. }) in fragments.iter().enumerate() {
            let (start, end) = (matches[0].start, matches[matches.len() - 1].end);
            let context = self.words.saturating_sub(*others) / 2 * WORD_BYTES;
            let next = fragments.get(nth + 1).map_or(text.len(), |it| it.matches[0].start);
            let from = text.ceil_char_boundary(start.saturating_sub(context).max(written));
            let is_cut = text[..from].ends_with(is_word_char);
            let before = text[from..start].trim_start_matches(|it| is_cut && is_word_char(it));
            let before = before.trim_start_matches(|it| !is_word_char(it));
            written = word_end(&text[..next], end, context);
            let mut fragment = Vec::new();
            write(text, start - before.len()..written, matches.iter(), tags, &mut fragment);
            fragment.iter_mut().filter(|it| it.is_ascii_whitespace()).for_each(|it| *it = b' ');
            fragment.dedup_by(|a, b| (*a, *b) == (b' ', b' '));
            out.append(&mut fragment);
            out.extend_from_slice(&self.separator);
        }
    }
}

/// Where the last whole word ends, within so many bytes after `start`.
fn word_end(text: &str, start: usize, len: usize) -> usize {
    let end = text.floor_char_boundary(start + len);
    let is_cut = text[end..].starts_with(is_word_char);
    start
        + text[start..end]
            .trim_end_matches(|it| is_cut && is_word_char(it))
            .trim_end_matches(|it| !is_word_char(it))
            .len()
}

/// A part of the text, with tags around its matches.
fn write<'a>(
    text: &str,
    part: Range<usize>,
    matches: impl Iterator<Item = &'a Range<usize>>,
    tags: Option<&[Vec<u8>; 2]>,
    out: &mut Vec<u8>,
) {
    let (text, mut at) = (text.as_bytes(), part.start);
    for (span, [open, close]) in matches.filter_map(|span| Some((span, tags?))) {
        [&text[at..span.start], open, &text[span.clone()], close]
            .iter()
            .for_each(|it| out.extend_from_slice(it));
        at = span.end;
    }
    out.extend_from_slice(&text[at..part.end]);
}

async fn fragments(
    text: &str,
    query: &Query,
    schema: &Schema,
    room: usize,
    pace: &mut Pace,
) -> Result<Vec<Fragment>> {
    let (mut all, mut words, mut others, mut bytes) = (Vec::<Fragment>::new(), Words::new(text), 0, 0);
    while let Some((word, span)) = words.next_word() {
        pace.spend(query.terms.len() * COMPARISON_COST + span.len()).await;
        if schema.is_stop_word(word) {
            continue;
        }
        let Some(term) = query.terms.iter().position(|it| !it.is_negated && it.pattern.matches(word)) else {
            others += 1;
            continue;
        };
        match all.last_mut().filter(|_| others < DISTANCE_MAX) {
            Some(last) => {
                last.matches.push(span);
                last.terms.extend((!last.terms.contains(&term)).then_some(term));
                last.others += others;
            }
            None => all.push(Fragment { matches: vec![span], terms: vec![term], others: 0 }),
        }
        (others, bytes) = (0, bytes + size_of::<Range<usize>>());
        check_size(0, bytes + size_of_val(&all[..]), room)?;
    }
    Ok(all)
}
