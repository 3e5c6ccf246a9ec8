//! The TTL of a write, from its body, query or headers. One that is misspelt is used or reported.

use super::failure::Failure;
use super::field::{Field, Form, Kind};
use super::ignored::Ignored;
use super::value::TTL_SECONDS_MAX;
use hyper::HeaderMap;
use net::percent;

/// Characters of a name or value that a message repeats.
const SHOWN_CHARS_MAX: usize = 40;
/// Ignored names that a warning lists.
const IGNORED_MAX: usize = 8;

/// Taken wherever the query takes a TTL, so that a client can write back what a read has told it.
pub(crate) const HEADER: Field = Field::optional(
    "X-TTL",
    Kind::Text(DECIMAL),
    "Seconds to live, unless the body or the query has a `ttl`.",
);

/// A header is text, so its schema has to spell out the range.
const DECIMAL: Form = Form {
    pattern: "^0*(?:(?:[12]?[0-9]{1,8}|30[0-9]{7}|31[0-4][0-9]{6}|315[0-4][0-9]{5}|3155[0-6][0-9]{4}|\
              31557[0-5][0-9]{3})(?:[.][0-9]+)?|315576000(?:[.]0+)?)$",
    expected: "a decimal number of seconds from 0 to 315576000",
    parse: |text| {
        let is_digits = |part: &str| !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
        let is_in_range = text.parse().is_ok_and(|seconds: f64| seconds <= TTL_SECONDS_MAX as f64);
        (text.splitn(2, '.').all(is_digits) && is_in_range).then(|| text.to_owned())
    },
};
const _: () = assert!(TTL_SECONDS_MAX == 315_576_000, "DECIMAL repeats it");

/// Collects the fields and query parameters of a write that may give a TTL.
#[derive(Default)]
pub(crate) struct Ttl {
    /// The name that counts, and its milliseconds.
    chosen: Option<(String, Result<Option<u64>, Failure>)>,
    ignored: Vec<String>,
}

impl Ttl {
    /// Considers a name and the text of its value. The first `ttl` counts, or else the first other spelling.
    pub(crate) fn offer(&mut self, name: &str, text: &str) {
        if text == "null" {
            return;
        }
        let name = shown(name);
        let Some(unit_ms) = unit_ms(&name) else {
            if is_ambiguous(&name) {
                self.ignore(name);
            }
            return;
        };
        if self.chosen.as_ref().is_some_and(|(chosen, _)| chosen == "ttl" || name != "ttl") {
            return self.ignore(name);
        }
        let ms = milliseconds(&name, text, unit_ms);
        if let Some((former, _)) = self.chosen.replace((name, ms)) {
            self.ignore(former);
        }
    }

    /// Like [`Ttl::offer`], but refuses a wrong value even if another TTL overrides it.
    pub(crate) fn offer_valid(&mut self, name: &str, text: &str) -> Result<(), Failure> {
        if let Some(unit_ms) = unit_ms(name).filter(|_| text != "null") {
            milliseconds(name, text, unit_ms)?;
        }
        self.offer(name, text);
        Ok(())
    }

    /// Whether any name counts.
    pub(crate) fn is_given(&self) -> bool {
        self.chosen.is_some()
    }

    /// Considers the [`HEADER`], which counts only if nothing offered before it does.
    pub(crate) fn offer_header(&mut self, headers: &HeaderMap) -> Result<(), Failure> {
        for value in headers.get_all(HEADER.name) {
            let refused = || Failure::bad_request(format!("{} must be {}", HEADER.name, DECIMAL.expected));
            let seconds = value.to_str().ok().and_then(DECIMAL.parse).ok_or_else(refused)?;
            let ms = milliseconds(HEADER.name, &seconds, 1_000)?;
            match self.chosen {
                Some(_) => self.ignore(HEADER.name.to_owned()),
                None => self.chosen = Some((HEADER.name.to_owned(), Ok(ms))),
            }
        }
        Ok(())
    }

    /// Considers every parameter of a query string, and adds those that are about no TTL to `others`.
    pub(crate) fn offer_query(&mut self, query: &str, others: &mut Ignored) -> Result<(), Failure> {
        let decoded = |text: &str| match percent::decode(text) {
            Ok(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
            // Not a number either, so it is refused as a TTL.
            Err(_) => text.to_owned(),
        };
        for parameter in query.split('&').filter(|parameter| !parameter.is_empty()) {
            let (name, text) = parameter.split_once('=').unwrap_or((parameter, ""));
            let name = decoded(name);
            if is_about_ttl(&name) {
                self.offer_valid(&shown(&name), &decoded(text))?;
            } else {
                others.add(&name);
            }
        }
        Ok(())
    }

    fn ignore(&mut self, name: String) {
        if self.ignored.len() < IGNORED_MAX {
            self.ignored.push(name);
        }
    }

    /// The milliseconds to live, if limited, and a warning that names what was ignored.
    pub(crate) fn finish(self) -> Result<(Option<u64>, Option<String>), Failure> {
        let warning = (!self.ignored.is_empty())
            .then(|| format!("ignored: {}. Give the TTL once, as ttl, in seconds", self.ignored.join(", ")));
        Ok((self.chosen.map_or(Ok(None), |(_, ms)| ms)?, warning))
    }
}

/// As much of a name or value as a message repeats.
pub(crate) fn shown(text: &str) -> String {
    text.chars().take(SHOWN_CHARS_MAX).collect()
}

/// Whether a name is a spelling of `ttl` with a clear unit.
pub(crate) fn is_name(name: &str) -> bool {
    name.len() <= SHOWN_CHARS_MAX && unit_ms(name).is_some()
}

/// Whether [`Ttl::offer`] uses or reports a name.
pub(crate) fn is_about_ttl(name: &str) -> bool {
    let name = shown(name);
    unit_ms(&name).is_some() || is_ambiguous(&name)
}

fn letters(name: &str) -> String {
    name.to_ascii_lowercase().replace(['_', '-', ' '], "")
}

fn unit_ms(name: &str) -> Option<u64> {
    match letters(name).as_str() {
        "ttl" | "ttlsec" | "ttlsecs" | "ttlseconds" | "ttlinseconds" => Some(1_000),
        "ttlms" | "ttlmillis" | "ttlmilliseconds" => Some(1),
        _ => None,
    }
}

/// Whether a name looks like a TTL whose unit, or whether it is a duration at all, would be a guess.
fn is_ambiguous(name: &str) -> bool {
    match letters(name).as_str() {
        "ex" | "px" | "exp" | "exat" | "pxat" | "maxage" | "timeout" | "timetolive" | "lifetime" => true,
        other => other.starts_with("ttl") || other.ends_with("ttl") || other.contains("expir"),
    }
}

/// The milliseconds of a number of units; 0 is none.
fn milliseconds(name: &str, text: &str, unit_ms: u64) -> Result<Option<u64>, Failure> {
    let max = TTL_SECONDS_MAX * 1_000 / unit_ms;
    let unit = if unit_ms == 1 { "milliseconds" } else { "seconds" };
    let refused = |why: &str| {
        let shown = shown(text);
        Failure::bad_request(format!(
            "the field \"{name}\" must be a number of {unit} from 0 to {max}: {shown} {why}"
        ))
    };
    let number = text.parse::<f64>().ok().filter(|number| !number.is_nan());
    let number = number.ok_or_else(|| refused("is not a number"))?;
    if number < 0.0 {
        return Err(refused("is negative"));
    }
    if number > max as f64 {
        return Err(refused("is too large"));
    }
    // Rounded up: a time to live that was asked for never becomes none.
    Ok(Some((number * unit_ms as f64).ceil() as u64).filter(|&ms| ms > 0))
}
