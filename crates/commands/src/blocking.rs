//! Shared by the blocking commands: timeouts, keys, and the reply on timeout.

use crate::Args;
use crate::error::{CommandError, Outcome, at_least};
use crate::table::Wait;
use protocol::Reply;
use std::time::Duration;

/// Redis adds the current time to a timeout, so a larger one would overflow.
const MILLISECONDS_MAX: i64 = i64::MAX - (1 << 42);

/// A timeout in milliseconds, as Redis's `getTimeoutFromObjectOrReply` reads it; 0 is forever.
/// Fails if it is not an integer, negative or too large.
pub fn milliseconds(arg: &[u8]) -> Outcome<u64> {
    match protocol::parse_i64(arg) {
        None => Err(CommandError::Other("timeout is not an integer or out of range")),
        Some(..0) => Err(CommandError::Other("timeout is negative")),
        Some(MILLISECONDS_MAX..) => Err(CommandError::Other("timeout is out of range")),
        Some(number) => Ok(number.unsigned_abs()),
    }
}

/// A timeout in seconds, as `getTimeoutFromObjectOrReply` reads it; 0 is forever.
pub(crate) fn timeout(arg: &[u8]) -> Result<Wait, String> {
    // Redis parses an 80-bit float, so a number that overflows `f64` is merely out of range.
    let is_huge = arg.iter().any(|byte| matches!(byte, b'e' | b'E'));
    let huge = || {
        std::str::from_utf8(arg).ok()?.parse::<f64>().ok().filter(|seconds| is_huge && seconds.is_infinite())
    };
    let seconds =
        protocol::parse_f64(arg).or_else(huge).ok_or("ERR timeout is not a float or out of range")?;
    let milliseconds = (seconds * 1_000.0).ceil();
    if milliseconds >= MILLISECONDS_MAX as f64 {
        return Err("ERR timeout is out of range".to_owned());
    }
    if milliseconds < 0.0 {
        return Err("ERR timeout is negative".to_owned());
    }
    Ok(wait(milliseconds as u64))
}

/// Converts a timeout in milliseconds; 0 is forever.
pub(crate) fn wait(milliseconds: u64) -> Wait {
    match milliseconds {
        0 => Wait::Forever,
        milliseconds => Wait::For(Duration::from_millis(milliseconds)),
    }
}

/// Parses a timeout that is the last argument.
pub(crate) fn keys_then_timeout(args: Args<'_>) -> Result<Wait, String> {
    timeout(args.at(args.len() - 1))
}

/// The reply of most blocking commands when there is no data.
pub(crate) fn null_array(reply: &mut Reply<'_>, _has_waited: bool) {
    reply.null_array();
}

/// `NAME key ... timeout` on some of its keys.
pub(crate) fn on_some_keys(args: Args<'_>, positions: &[usize]) -> Vec<Vec<u8>> {
    let keys = positions.iter().map(|position| args.at(*position));
    let argv = [args.name()].into_iter().chain(keys).chain([args.at(args.len() - 1)]);
    argv.map(<[u8]>::to_vec).collect()
}

/// `NAME timeout numkeys key ... options` on some of its keys.
pub(crate) fn on_some_counted(args: Args<'_>, positions: &[usize]) -> Vec<Vec<u8>> {
    let count = protocol::parse_i64(args.at(2)).and_then(|count| usize::try_from(count).ok());
    let options = args.tail(count.and_then(|count| count.checked_add(3)).unwrap_or(usize::MAX));
    let number = positions.len().to_string();
    let head = [args.name(), args.at(1), number.as_bytes()];
    let keys = positions.iter().map(|position| args.at(*position));
    head.into_iter().chain(keys).chain(options.iter().copied()).map(<[u8]>::to_vec).collect()
}

/// `numkeys key ... end [COUNT count]`: the arguments of LMPOP, ZMPOP and their blocking forms.
pub(crate) struct PopFirst<'a, End> {
    pub(crate) keys: &'a [&'a [u8]],
    pub(crate) end: End,
    pub(crate) count: usize,
}

impl<'a, End> PopFirst<'a, End> {
    /// Parses the arguments after the name, or after the timeout.
    pub(crate) fn parse(argv: &'a [&'a [u8]], end_of: fn(&[u8]) -> Outcome<End>) -> Outcome<Self> {
        let [keys_count, argv @ ..] = argv else { return Err(CommandError::Syntax) };
        let keys_count = at_least(1, keys_count, "numkeys should be greater than 0")?;
        let (keys, options) = argv.split_at_checked(keys_count).ok_or(CommandError::Syntax)?;
        let [end, options @ ..] = options else { return Err(CommandError::Syntax) };
        let end = end_of(end)?;
        let count = match options {
            [] => 1,
            [name, count, rest @ ..] if name.eq_ignore_ascii_case(b"count") => {
                let count = at_least(1, count, "count should be greater than 0")?;
                if !rest.is_empty() {
                    return Err(CommandError::Syntax);
                }
                count
            }
            _ => return Err(CommandError::Syntax),
        };
        Ok(PopFirst { keys, end, count })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn timeouts_as_redis_reads_them() {
        assert_eq!(timeout(b"0"), Ok(Wait::Forever));
        assert_eq!(timeout(b"-0.0"), Ok(Wait::Forever));
        assert_eq!(timeout(b"0.0001"), Ok(Wait::For(Duration::from_millis(1))));
        assert_eq!(timeout(b"1.5"), Ok(Wait::For(Duration::from_millis(1_500))));
        for (arg, error) in [
            (&b"x"[..], "ERR timeout is not a float or out of range"),
            (b"-1", "ERR timeout is negative"),
            (b"-inf", "ERR timeout is negative"),
            (b"1e300", "ERR timeout is out of range"),
            (b"inf", "ERR timeout is out of range"),
            (b"1e400", "ERR timeout is out of range"),
            (b"-1e400", "ERR timeout is negative"),
        ] {
            assert_eq!(timeout(arg), Err(error.to_owned()));
        }
    }

    #[test]
    fn milliseconds_as_redis_reads_them() {
        assert!(matches!(milliseconds(b"1500"), Ok(1_500)));
        for (arg, error) in [
            (&b"1.5"[..], "ERR timeout is not an integer or out of range"),
            (b"-1", "ERR timeout is negative"),
            (b"9223372036854775807", "ERR timeout is out of range"),
        ] {
            assert_eq!(milliseconds(arg).map_err(|error| error.to_string()), Err(error.to_owned()));
        }
    }

    #[test]
    fn commands_on_some_keys() {
        let argv: [&[u8]; 5] = [b"BLPOP", b"a", b"b", b"c", b"7"];
        assert_eq!(on_some_keys(Args::new(&argv), &[1, 3]), [&b"BLPOP"[..], b"a", b"c", b"7"]);
        let argv: [&[u8]; 7] = [b"BLMPOP", b"7", b"2", b"a", b"b", b"LEFT", b"COUNT"];
        let expected: [&[u8]; 6] = [b"BLMPOP", b"7", b"1", b"b", b"LEFT", b"COUNT"];
        assert_eq!(on_some_counted(Args::new(&argv), &[4]), expected);
    }
}
