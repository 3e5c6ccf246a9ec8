//! Reading the arguments of a command, with errors that name the option.

use crate::Result;
use std::ops::RangeInclusive;

/// Most items of one list, such as `RETURN` or `PREFIX`.
pub(crate) const LIST_LEN_MAX: usize = 1_024;
/// Most bytes of a name, a path, a prefix or an expression.
const TEXT_BYTES_MAX: usize = 32 * 1024;
pub(crate) const RANK_MAX: usize = u32::MAX as usize;
const SHOWN_BYTES_MAX: usize = 64;

/// Those that are left.
pub(crate) struct Arguments<'a>(pub(crate) &'a [&'a [u8]]);

impl<'a> Arguments<'a> {
    /// The next one in upper case, fit for an error.
    pub(crate) fn option(&mut self) -> Option<String> {
        self.0.split_off_first().map(|it| in_upper_case(it))
    }

    /// Takes the next one if it is this word.
    pub(crate) fn accept(&mut self, word: &str) -> bool {
        self.0.first().is_some_and(|next| next.eq_ignore_ascii_case(word.as_bytes()))
            && self.0.split_off_first().is_some()
    }

    pub(crate) fn bytes(&mut self, of: &str) -> Result<&'a [u8]> {
        self.0.split_off_first().copied().ok_or_else(|| format!("{of} needs an argument"))
    }

    pub(crate) fn text(&mut self, of: &str) -> Result<&'a str> {
        let text = str::from_utf8(self.bytes(of)?).ok().filter(|text| text.len() <= TEXT_BYTES_MAX);
        text.ok_or_else(|| format!("{of} takes UTF-8 of at most {TEXT_BYTES_MAX} bytes"))
    }

    /// Like [`Arguments::option`], for the value of one.
    pub(crate) fn word(&mut self, of: &str) -> Result<String> {
        self.bytes(of).map(in_upper_case)
    }

    pub(crate) fn number<T: std::str::FromStr + PartialOrd + std::fmt::Display>(
        &mut self,
        of: &str,
        range: RangeInclusive<T>,
    ) -> Result<T> {
        let text = self.text(of)?;
        let number = text.parse().ok().filter(|number| range.contains(number));
        number.ok_or_else(|| {
            format!("{of} takes a number from {} to {}, not '{}'", range.start(), range.end(), shown(text))
        })
    }

    /// A count, and then so many.
    pub(crate) fn list(&mut self, of: &str) -> Result<Arguments<'a>> {
        self.counted(of, LIST_LEN_MAX).map(Arguments)
    }

    pub(crate) fn counted(&mut self, of: &str, len_max: usize) -> Result<&'a [&'a [u8]]> {
        let len = self.number(of, 0..=len_max)?;
        self.0.split_off(..len).ok_or_else(|| format!("{of} has fewer than {len} arguments"))
    }

    /// A list that `item` reads to its end.
    pub(crate) fn items<T>(
        &mut self,
        of: &str,
        mut item: impl FnMut(&mut Arguments<'a>) -> Result<T>,
    ) -> Result<Vec<T>> {
        let mut list = self.list(of)?;
        std::iter::from_fn(|| (!list.0.is_empty()).then(|| item(&mut list))).collect()
    }

    /// The name of a field, with or without its `@`.
    pub(crate) fn property(&mut self, of: &str) -> Result<&'a str> {
        self.text(of).map(|name| name.strip_prefix('@').unwrap_or(name))
    }

    /// A list of fields or paths, each with its name in the result.
    pub(crate) fn named_paths(&mut self, of: &str) -> Result<Vec<(&'a str, &'a str)>> {
        self.items(of, |it| {
            let path = it.property(of)?;
            Ok((path, it.alias()?.unwrap_or(path)))
        })
    }

    /// Takes `ASC` or `DESC`, if either is next.
    pub(crate) fn is_descending(&mut self) -> bool {
        !self.accept("ASC") && self.accept("DESC")
    }

    /// The ranks that a `LIMIT` asks for.
    pub(crate) fn limit(&mut self) -> Result<std::ops::Range<usize>> {
        let (offset, count) = (self.number("LIMIT", 0..=RANK_MAX)?, self.number("LIMIT", 0..=RANK_MAX)?);
        Ok(offset..offset + count)
    }

    /// A negative one is none.
    pub(crate) fn slop(&mut self) -> Result<Option<u32>> {
        Ok(self.number("SLOP", i32::MIN..=i32::MAX)?.try_into().ok())
    }

    pub(crate) fn boolean(&mut self, of: &str) -> Result<bool> {
        match self.word(of)?.as_str() {
            "TRUE" | "1" => Ok(true),
            "FALSE" | "0" => Ok(false),
            other => Err(format!("{of} takes true or false, not '{other}'")),
        }
    }

    /// A number after this word, if that is next.
    pub(crate) fn named_number<T: std::str::FromStr + PartialOrd + std::fmt::Display>(
        &mut self,
        word: &str,
        range: RangeInclusive<T>,
    ) -> Result<Option<T>> {
        self.accept(word).then(|| self.number(word, range)).transpose()
    }

    /// What follows `AS`, if that is next.
    pub(crate) fn alias(&mut self) -> Result<Option<&'a str>> {
        self.accept("AS").then(|| self.text("AS")).transpose()
    }
}

/// A user's text as an error quotes it.
pub(crate) fn shown(text: impl AsRef<[u8]>) -> String {
    let text = text.as_ref();
    String::from_utf8_lossy(&text[..text.len().min(SHOWN_BYTES_MAX)]).replace(char::is_control, " ")
}

fn in_upper_case(text: &[u8]) -> String {
    match str::from_utf8(text) {
        Ok(word) if word.len() <= SHOWN_BYTES_MAX && text.iter().all(u8::is_ascii_graphic) => {
            word.to_ascii_uppercase()
        }
        _ => shown(text).to_ascii_uppercase(),
    }
}

pub(crate) fn unsupported<T>(kind: &str, name: &str) -> Result<T> {
    Err(format!("the {kind} '{}' is not supported", shown(name)))
}
