//! The operators and functions of expressions. One that gets a missing or unfit value gives a missing value.

use crate::cell::{Cell, format_number};
use crate::document::parse_position;
use chrono::format::{Parsed, StrftimeItems, parse_and_remainder};
use chrono::{DateTime, Datelike, NaiveDate, Utc};
use std::borrow::Cow;
use std::cmp::Ordering;
use std::ops::RangeInclusive;
use stdx::geo::Position;

/// As in Redis, `split` gives no more.
const PIECES_MAX: usize = 1_024;
/// Of the format of a time.
const FORMAT_BYTES_MAX: usize = 1_024;
/// `contains` counts overlapping places, which may take this many passes over the text.
const OVERLAPPING_BYTES_MAX: usize = 64;
const DAY_SECONDS: f64 = 86_400.0;

/// It gets as many values as its row allows.
pub(super) type Function = fn(&[Cell]) -> Option<Cell>;

/// By precedence, the loosest first.
pub(super) const OPERATORS: &[&[(&str, Function)]] = &[
    &[("||", |it| truth(it.iter().any(is_true)))],
    &[("&&", |it| truth(it.iter().all(is_true)))],
    &[
        ("==", |it| truth(it.iter().all(Cell::is_null) || compare(it)?.is_eq())),
        ("!=", |it| truth(!it.iter().all(Cell::is_null) && compare(it) != Some(Ordering::Equal))),
        ("<=", |it| truth(compare(it)?.is_le())),
        (">=", |it| truth(compare(it)?.is_ge())),
        ("<", |it| truth(compare(it)?.is_lt())),
        (">", |it| truth(compare(it)?.is_gt())),
    ],
    &[("+", |it| arithmetic(it, |a, b| a + b)), ("-", |it| arithmetic(it, |a, b| a - b))],
    &[
        ("*", |it| arithmetic(it, |a, b| a * b)),
        ("/", |it| arithmetic(it, |a, b| a / b)),
        ("%", |it| arithmetic(it, |a, b| a % b)),
    ],
    &[("^", |it| arithmetic(it, f64::powf))],
];
pub(super) const PREFIXES: [(&str, Function); 2] =
    [("!", |it| truth(!is_true(&it[0]))), ("-", |it| number(-it[0].number()?))];
/// Each with how many arguments it takes.
pub(super) const FUNCTIONS: &[(&str, RangeInclusive<usize>, Function)] = &[
    ("exists", 1..=1, |it| truth(!it[0].is_null())),
    ("case", 3..=3, |it| Some(it[if is_true(&it[0]) { 1 } else { 2 }].clone())),
    ("abs", 1..=1, |it| number(it[0].number()?.abs())),
    ("ceil", 1..=1, |it| number(it[0].number()?.ceil())),
    ("floor", 1..=1, |it| number(it[0].number()?.floor())),
    ("exp", 1..=1, |it| number(it[0].number()?.exp())),
    ("log", 1..=1, |it| number(it[0].number()?.ln())),
    ("log2", 1..=1, |it| number(it[0].number()?.log2())),
    ("sqrt", 1..=1, |it| number(it[0].number()?.sqrt())),
    ("to_number", 1..=1, |it| number(it[0].number()?)),
    ("to_str", 1..=1, |it| printed(&it[0]).map(Cell::of_text)),
    ("strlen", 1..=1, |it| number(it[0].text()?.len() as f64)),
    ("lower", 1..=1, |it| Some(Cell::of_text(text(&it[0])?.to_lowercase()))),
    ("upper", 1..=1, |it| Some(Cell::of_text(text(&it[0])?.to_uppercase()))),
    ("startswith", 2..=2, |it| truth(it[0].text()?.starts_with(it[1].text()?))),
    ("contains", 2..=2, contains),
    ("substr", 3..=3, substr),
    ("format", 1..=usize::MAX, format),
    ("split", 1..=3, split),
    ("timefmt", 1..=2, timefmt),
    ("parsetime", 2..=2, parsetime),
    ("minute", 1..=1, |it| rounded(&it[0], 60.0)),
    ("hour", 1..=1, |it| rounded(&it[0], 3_600.0)),
    ("day", 1..=1, |it| rounded(&it[0], DAY_SECONDS)),
    ("month", 1..=1, |it| {
        number(rounded(&it[0], DAY_SECONDS)?.number()? - f64::from(date(&it[0])?.day0()) * DAY_SECONDS)
    }),
    ("year", 1..=1, |it| number(date(&it[0])?.year())),
    ("monthofyear", 1..=1, |it| number(date(&it[0])?.month0())),
    ("dayofyear", 1..=1, |it| number(date(&it[0])?.ordinal0())),
    ("dayofmonth", 1..=1, |it| number(date(&it[0])?.day())),
    ("dayofweek", 1..=1, |it| number(date(&it[0])?.weekday().num_days_from_sunday())),
    ("geodistance", 2..=4, geodistance),
];

pub(super) fn is_true(cell: &Cell) -> bool {
    match cell {
        Cell::Number(number) => *number != 0.0,
        Cell::Text(text) => !text.is_empty(),
        _ => !cell.items().is_empty(),
    }
}

fn compare(both: &[Cell]) -> Option<Ordering> {
    match both[0].text().zip(both[1].text()) {
        Some((a, b)) => Some(a.cmp(b)),
        None => both[0].number()?.partial_cmp(&both[1].number()?),
    }
}

fn arithmetic(both: &[Cell], apply: fn(f64, f64) -> f64) -> Option<Cell> {
    number(apply(both[0].number()?, both[1].number()?))
}

fn truth(is_true: bool) -> Option<Cell> {
    number(is_true)
}

fn number(number: impl Into<f64>) -> Option<Cell> {
    Some(Cell::Number(number.into()))
}

fn text(cell: &Cell) -> Option<&str> {
    str::from_utf8(cell.text()?).ok()
}

fn printed(cell: &Cell) -> Option<Cow<'_, [u8]>> {
    if let Cell::Number(number) = cell {
        Some(format_number(*number).into_bytes().into())
    } else {
        cell.text().map(Cow::from)
    }
}

fn contains(both: &[Cell]) -> Option<Cell> {
    let (text, finder) = (both[0].text()?, memchr::memmem::Finder::new(both[1].text()?));
    let step = if finder.needle().len() > OVERLAPPING_BYTES_MAX { finder.needle().len() } else { 1 };
    let after = |start: usize| Some(start + finder.find(text.get(start..)?)? + step);
    number(std::iter::successors(after(0), |start| after(*start)).count() as f64)
}

/// A negative offset counts from the end, and a negative length leaves out so many there.
fn substr(all: &[Cell]) -> Option<Cell> {
    let (text, offset, len) = (all[0].text()?, all[1].number()?.trunc(), all[2].number()?.trunc());
    let rest =
        &text[((if offset < 0.0 { text.len() as f64 + offset } else { offset }) as usize).min(text.len())..];
    Some(Cell::of_text(
        &rest[..((if len < 0.0 { rest.len() as f64 + len } else { len }) as usize).min(rest.len())],
    ))
}

fn format(all: &[Cell]) -> Option<Cell> {
    let (mut format, mut arguments, mut out) = (all[0].text()?.iter(), all[1..].iter(), Vec::new());
    while let Some(byte) = format.next() {
        match (*byte == b'%').then(|| format.next()) {
            None | Some(Some(b'%')) => out.push(*byte),
            Some(Some(b's')) => {
                out.extend_from_slice(printed(arguments.next()?).as_deref().unwrap_or(b"(null)"));
            }
            Some(_) => return None,
        }
    }
    Some(Cell::of_text(out))
}

/// At any of some characters, and without some others at the ends of the pieces.
fn split(all: &[Cell]) -> Option<Cell> {
    let set = |at: usize, default: &'static str| {
        let mut characters: Vec<char> = all.get(at).map_or(Some(default), text)?.chars().collect();
        characters.sort_unstable();
        Some(move |it: char| characters.binary_search(&it).is_ok())
    };
    let (is_separator, is_stripped) = (set(1, ",")?, set(2, " ")?);
    let pieces = text(&all[0])?
        .split(is_separator)
        .map(|it| it.trim_matches(&is_stripped))
        .filter(|it| !it.is_empty());
    Some(Cell::List(pieces.take(PIECES_MAX).map(Cell::of_text).collect()))
}

fn time_format(cell: &Cell) -> Option<StrftimeItems<'_>> {
    text(cell).filter(|it| it.len() <= FORMAT_BYTES_MAX).map(StrftimeItems::new)
}

fn timefmt(all: &[Cell]) -> Option<Cell> {
    let format = all.get(1).map_or(Some(StrftimeItems::new("%FT%TZ")), time_format)?;
    let (time, mut out) = (DateTime::from_timestamp(all[0].number()? as i64, 0)?, String::new());
    let (date, time) = (Some(time.date_naive()), Some(time.time()));
    chrono::format::DelayedFormat::new_with_offset(date, time, &Utc, format).write_to(&mut out).ok()?;
    Some(Cell::of_text(out))
}

/// What the format lacks of a date is 1, and of a time 0.
fn parsetime(both: &[Cell]) -> Option<Cell> {
    let mut parsed = Parsed::new();
    parse_and_remainder(&mut parsed, text(&both[0])?, time_format(&both[1])?).ok()?;
    if let Some(seconds) = parsed.timestamp() {
        return number(seconds as f64);
    }
    let year = parsed.year().or(parsed.year_mod_100().map(|it| 2_000 + it));
    let first = || NaiveDate::from_ymd_opt(year?, parsed.month().unwrap_or(1), parsed.day().unwrap_or(1));
    let hour = 12 * parsed.hour_div_12().unwrap_or(0) + parsed.hour_mod_12().unwrap_or(0);
    let date = parsed.to_naive_date().ok().or_else(first)?;
    let time = date.and_hms_opt(hour, parsed.minute().unwrap_or(0), parsed.second().unwrap_or(0))?;
    number(time.and_utc().timestamp() as f64)
}

/// A time, down to a multiple of so many seconds.
fn rounded(cell: &Cell, seconds: f64) -> Option<Cell> {
    number((cell.number().filter(|it| *it >= 0.0)? / seconds).floor() * seconds)
}

fn date(cell: &Cell) -> Option<DateTime<Utc>> {
    DateTime::from_timestamp(cell.number().filter(|it| *it >= 0.0)? as i64, 0)
}

/// In metres with two decimals. Each position is one text, or two numbers.
fn geodistance(mut rest: &[Cell]) -> Option<Cell> {
    let mut position = || {
        let first = rest.split_off_first()?;
        match first.number() {
            Some(longitude) => Some(Position { longitude, latitude: rest.split_off_first()?.number()? }),
            None => parse_position(first.text()?),
        }
    };
    number((stdx::geo::area::distance(position()?, position()?) * 100.0).round() / 100.0)
        .filter(|_| rest.is_empty())
}
