//! Intended differences, each with its name and a count of occurrences.
//!
//! HyperCache is a cluster, which Redis alone is not, and it does not copy Redis's mistakes.
//! Every rule stands in `docs/internals/differences.md` with its reason; what no rule explains fails the run.

use super::checks::{Check, check_of};
use super::compare::{Verdict, sorted};
use super::link::Words;
use super::value::Value;

/// An allowed difference.
pub(super) struct Rule {
    /// Its name in `docs/internals/differences.md`.
    pub(super) name: &'static str,
    /// Whether the servers' data differs afterwards, so that the rest of the program cannot be compared.
    parts: bool,
    /// Whether it explains these two replies to a command.
    explains: fn(&Call<'_>) -> bool,
}

/// One command with both replies.
struct Call<'a> {
    words: &'a Words,
    /// The command name in upper case.
    name: Vec<u8>,
    theirs: &'a Value,
    ours: &'a Value,
}

impl Call<'_> {
    fn is_one_of(&self, names: &[&str]) -> bool {
        names.iter().any(|name| self.name == name.as_bytes())
    }

    fn is_subcommand(&self, name: &str, second: &str) -> bool {
        self.is_one_of(&[name])
            && self.words.get(1).is_some_and(|word| word.eq_ignore_ascii_case(second.as_bytes()))
    }

    fn has(&self, option: &str) -> bool {
        self.words.iter().any(|word| word.eq_ignore_ascii_case(option.as_bytes()))
    }

    fn ours_is_error(&self, texts: &[&str]) -> bool {
        self.ours.error().is_some_and(|error| texts.iter().any(|text| error.starts_with(text.as_bytes())))
    }

    fn theirs_is_error(&self, text: &str) -> bool {
        self.theirs.error().is_some_and(|error| error.starts_with(text.as_bytes()))
    }

    /// Both texts of an encoding.
    fn encodings(&self) -> Option<(&str, &str)> {
        if !self.is_subcommand("OBJECT", "ENCODING") {
            return None;
        }
        let text = |value: &'_ Value| std::str::from_utf8(value.bytes()?).ok().map(str::to_owned);
        let known = |name: String| ENCODINGS.iter().find(|known| **known == name).copied();
        Some((known(text(self.theirs)?)?, known(text(self.ours)?)?))
    }
}

/// The relative error in the last digits of a double.
const DOUBLE_PRECISION: f64 = 1e-15;
/// Sums of two exact decimals are below this.
const EXACT_SUM_MAX: f64 = 2e20;
/// Coordinates have 17 decimals here.
const COORDINATE_PRECISION: f64 = 1e-17;

const ENCODINGS: &[&str] = &[
    "int",
    "embstr",
    "raw",
    "listpack",
    "listpackex",
    "hashtable",
    "quicklist",
    "intset",
    "skiplist",
    "stream",
    "ziplist",
];

/// For rules that other code applies through `note`, rather than from two replies.
fn by_hand(_: &Call<'_>) -> bool {
    false
}

/// All rules.
pub(super) const RULES: &[Rule] = &[
    Rule { name: "sorted-set-sized", parts: false, explains: by_hand },
    Rule { name: "list-sized", parts: false, explains: by_hand },
    Rule { name: "hyperloglog-estimate", parts: false, explains: by_hand },
    Rule {
        name: "expired-keys-counted",
        parts: false,
        explains: |call| {
            call.is_subcommand("MEMORY", "USAGE") && call.ours.is_null() && call.theirs.error().is_none()
        },
    },
    Rule {
        name: "set-rebuilt",
        parts: false,
        explains: |call| {
            let sets = ["intset", "listpack", "hashtable"];
            call.encodings().is_some_and(|(theirs, ours)| {
                let is_rebuilt = (theirs == "intset") != (ours == "intset");
                sets.contains(&theirs)
                    && sets.contains(&ours)
                    && (is_rebuilt || (theirs, ours) == ("hashtable", "listpack"))
            })
        },
    },
    Rule {
        name: "string-encoding",
        parts: false,
        explains: |call| matches!(call.encodings(), Some(("embstr" | "raw", "int" | "embstr" | "raw"))),
    },
    Rule {
        name: "object-refcount",
        parts: false,
        explains: |call| {
            call.is_subcommand("OBJECT", "REFCOUNT")
                && (*call.theirs == Value::Integer(1) && *call.ours == Value::Integer(i64::from(i32::MAX))
                    || *call.theirs == Value::Integer(2) && *call.ours == Value::Integer(1))
        },
    },
    Rule {
        name: "error-text",
        parts: false,
        explains: |call| match (call.theirs.error(), call.ours.error()) {
            (Some(theirs), Some(ours)) => {
                let theirs = String::from_utf8_lossy(theirs);
                let first = ours.split(|byte| *byte == 0).next();
                theirs.as_bytes() == up_to_nul(ours) || Some(theirs.as_bytes()) == first
            }
            _ => false,
        },
    },
    Rule {
        name: "hyperloglog-damaged",
        parts: false,
        explains: |call| call.is_subcommand("PFDEBUG", "DECODE") && call.ours_is_error(&["INVALIDOBJ "]),
    },
    Rule {
        name: "score-digits",
        parts: false,
        explains: |call| {
            (call.name.starts_with(b"Z") || call.name.starts_with(b"BZ"))
                && is_same_in_numbers(call.theirs, call.ours, 0.0)
        },
    },
    Rule {
        name: "lset-index",
        parts: true,
        explains: |call| {
            let index =
                call.words.get(2).and_then(|word| std::str::from_utf8(word).ok()?.parse::<i64>().ok());
            call.is_one_of(&["LSET"])
                && index.is_some_and(|index| i32::try_from(index).is_err())
                && call.ours_is_error(&["ERR index out of range"])
        },
    },
    Rule {
        name: "lrem-count",
        parts: true,
        explains: |call| {
            call.is_one_of(&["LREM"])
                && call.has("-9223372036854775808")
                && call.theirs_is_error("ERR value is out of range")
        },
    },
    Rule {
        name: "client-name",
        parts: true,
        explains: |call| {
            call.is_one_of(&["CLIENT", "HELLO"])
                && call.words.last().is_some_and(|name| name.contains(&0))
                && call.ours.error().is_some_and(|text| {
                    text.ends_with(b"cannot contain spaces, newlines or special characters.")
                })
        },
    },
    Rule {
        name: "stream-clock",
        parts: true,
        explains: |call| {
            call.is_one_of(&["XADD"])
                && call.words.iter().any(|word| word.starts_with(b"*"))
                && matches!((call.theirs, call.ours), (Value::Bulk(_), Value::Bulk(_)))
        },
    },
    Rule {
        name: "deadline-clock",
        parts: true,
        explains: |call| {
            let compares =
                |word: &Vec<u8>| [&b"GT"[..], b"LT"].iter().any(|it| word.eq_ignore_ascii_case(it));
            call.is_one_of(&["EXPIRE", "PEXPIRE"])
                && call.words.iter().any(compares)
                && matches!((call.theirs, call.ours), (Value::Integer(_), Value::Integer(_)))
        },
    },
    Rule {
        name: "getkeys-order",
        parts: false,
        explains: |call| {
            call.is_subcommand("COMMAND", "GETKEYS") && sorted(call.theirs, 1) == sorted(call.ours, 1)
        },
    },
    Rule {
        name: "equally-far",
        parts: false,
        explains: |call| {
            let is_limited = call.words.iter().any(|word| word.eq_ignore_ascii_case(b"COUNT"));
            call.name.starts_with(b"GEO") && is_limited && are_as_far(call.theirs, call.ours)
        },
    },
    Rule {
        name: "coordinate-digits",
        parts: false,
        explains: |call| {
            (call.is_one_of(&["GEOPOS"]) || call.name.starts_with(b"GEO") && call.has("WITHCOORD"))
                && is_same_in_numbers(call.theirs, call.ours, COORDINATE_PRECISION)
        },
    },
    Rule {
        name: "bit-range",
        parts: false,
        explains: |call| {
            let is_open = call.is_one_of(&["BITCOUNT"]) && call.words.len() == 3;
            let is_unread = matches!(call.ours, Value::Integer(-1 | 0)) || call.ours_is_error(&["WRONGTYPE"]);
            call.is_one_of(&["BITCOUNT", "BITPOS"])
                && (call.theirs_is_error("ERR syntax error")
                    || call.theirs_is_error("ERR value is not an int"))
                && (is_open || is_unread)
        },
    },
    Rule {
        name: "scan-cursor",
        parts: false,
        explains: |call| {
            let Check::Walk { cursor, .. } = check_of(call.words) else { return false };
            match call.words.get(cursor).map(Vec::as_slice) {
                Some([] | [b'-' | 0, ..]) => call.theirs_is_error("ERR invalid cursor"),
                Some([b' ', ..]) => call.ours_is_error(&["ERR invalid cursor"]),
                _ => false,
            }
        },
    },
    Rule {
        name: "unknown-command",
        parts: false,
        explains: |call| {
            let ours = call.ours.error().and_then(|text| text.strip_suffix(b", with args beginning with: "));
            ours.is_some() && ours == call.theirs.error()
        },
    },
    Rule {
        name: "hash-encoding",
        parts: false,
        explains: |call| {
            matches!(
                call.encodings(),
                Some(("listpackex", "listpack") | ("listpack" | "hashtable", "listpackex"))
            )
        },
    },
    Rule { name: "exact-decimals", parts: true, explains: is_exact_sum },
];

/// Whether an increment differs only because Redis has rounded a decimal.
fn is_exact_sum(call: &Call<'_>) -> bool {
    if !(call.is_one_of(&["INCRBYFLOAT", "HINCRBYFLOAT"])
        || call.is_one_of(&["INCREX"]) && call.has("BYFLOAT"))
    {
        return false;
    }
    if let (Some([theirs, their_step]), Some([ours, our_step])) =
        (call.theirs.elements(), call.ours.elements())
    {
        // INCREX also returns the difference of the two values, which is only as precise as they are.
        let size = [theirs, their_step].into_iter().filter_map(number).map(f64::abs).sum::<f64>();
        let precision = size.max(1.0) * DOUBLE_PRECISION;
        return is_same_in_numbers(theirs, ours, precision)
            && is_same_in_numbers(their_step, our_step, precision);
    }
    number(call.ours).is_some_and(|sum| sum.abs() < EXACT_SUM_MAX) && is_nearly(call.theirs, call.ours)
}

fn number(value: &Value) -> Option<f64> {
    std::str::from_utf8(value.bytes()?).ok()?.parse().ok()
}

/// A text whose quoted words end at their first NUL.
fn up_to_nul(text: &[u8]) -> Vec<u8> {
    let mut is_cut = false;
    let kept = text.iter().filter(|byte| {
        is_cut = **byte == 0 || is_cut && **byte != b'\'';
        !is_cut
    });
    kept.copied().collect()
}

/// Whether both are the same but for how numbers are written.
fn is_same_in_numbers(theirs: &Value, ours: &Value, precision: f64) -> bool {
    if std::mem::discriminant(theirs) != std::mem::discriminant(ours) {
        return false;
    }
    match (theirs.elements(), ours.elements()) {
        (Some(left), Some(right)) => {
            left.len() == right.len()
                && left.iter().zip(right).all(|(left, right)| is_same_in_numbers(left, right, precision))
        }
        _ => {
            let is_near = |(left, right): (f64, f64)| left == right || (left - right).abs() <= precision;
            theirs == ours || number(theirs).zip(number(ours)).is_some_and(is_near)
        }
    }
}

/// Whether two replies have as many members, at the same distances if there are any.
fn are_as_far(theirs: &Value, ours: &Value) -> bool {
    let (Some(theirs), Some(ours)) = (theirs.elements(), ours.elements()) else { return false };
    let distance =
        |member: &Value| member.elements().and_then(|it| it.get(1).cloned()).unwrap_or(Value::Null);
    theirs.len() == ours.len()
        && theirs.iter().zip(ours).all(|(theirs, ours)| {
            is_same_in_numbers(&distance(theirs), &distance(ours), COORDINATE_PRECISION)
        })
}

/// Whether both are the same number but for the last digits of a double.
fn is_nearly(theirs: &Value, ours: &Value) -> bool {
    match (number(theirs), number(ours)) {
        (Some(theirs), Some(ours)) => (theirs - ours).abs() <= theirs.abs() * DOUBLE_PRECISION,
        _ => false,
    }
}

/// Counts how often each rule was used.
#[derive(Clone)]
pub(super) struct Rules {
    counts: Vec<u64>,
}

impl Default for Rules {
    fn default() -> Rules {
        Rules { counts: vec![0; RULES.len()] }
    }
}

impl Rules {
    /// Whether a rule explains two different replies, and if so whether the servers have diverged.
    pub(super) fn explain(&mut self, words: &Words, theirs: &Value, ours: &Value) -> Option<bool> {
        let name = words.first().map(|name| name.to_ascii_uppercase()).unwrap_or_default();
        let call = Call { words, name, theirs, ours };
        let index = RULES.iter().position(|rule| (rule.explains)(&call))?;
        self.counts[index] += 1;
        Some(RULES[index].parts)
    }

    /// Counts a rule that other code has applied.
    pub(super) fn note(&mut self, name: &str) {
        let index = RULES.iter().position(|rule| rule.name == name).expect("rules are noted by their names");
        self.counts[index] += 1;
    }

    /// Like `note`, for a rule after which the servers' states have diverged.
    pub(super) fn used_to_part(&mut self, name: &str) -> Verdict {
        self.note(name);
        Verdict::Parted
    }

    /// The rules that were used, with their counts.
    pub(super) fn used(&self) -> impl Iterator<Item = (&'static str, u64)> {
        RULES
            .iter()
            .zip(&self.counts)
            .filter(|(_, count)| **count > 0)
            .map(|(rule, count)| (rule.name, *count))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DOCUMENT: &str = include_str!("../../../../docs/internals/differences.md");

    #[test]
    fn every_rule_is_documented() {
        for rule in RULES {
            assert!(DOCUMENT.contains(&format!("| `{}` |", rule.name)), "{}", rule.name);
        }
    }
}
