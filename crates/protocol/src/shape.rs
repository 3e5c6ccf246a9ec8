//! Commands that begin like one seen before.
//!
//! The bytes before a command's second argument (`*2\r\n$3\r\nGET`) are the same for every GET that a client
//! sends. A [`Shape`] keeps these bytes of a parsed command, and finds the arguments of the next one that
//! begins with them: one comparison instead of two lengths and a name. It handles only short heads, few
//! arguments and complete commands; everything else is left to the parser, which alone reports errors.

use crate::args::Span;
use crate::limits::COMMAND_BYTES_MAX;
use crate::number::short_length;
use crate::{Args, Limits};

/// Bytes of a head that one comparison covers: enough for a name of eight letters.
const FRONT_BYTES: usize = 16;
/// Bytes at the end of a longer head that a second comparison covers.
const BACK_BYTES: usize = 8;
/// Longest head. The line end is excluded, as the parser does not check it either.
const HEAD_BYTES_MAX: usize = FRONT_BYTES + BACK_BYTES;
/// Most arguments of a command with a shape, the name included.
pub const SHAPE_WORDS_MAX: usize = 16;
/// Length of the `\r\n` after an argument.
const TERMINATOR_BYTES: usize = 2;

/// The beginning of a command.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Shape {
    /// The front of the head as a number; bytes behind the head are zero.
    head: u128,
    mask: u128,
    back: [u8; BACK_BYTES],
    rest: Rest,
    /// Offset of the second argument's length line.
    second: usize,
    /// Where the name begins, and its length.
    name: (u8, u8),
    words: u8,
}

/// What is left to check after the front of the head and the second argument.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Rest {
    Nothing,
    Third,
    /// The back of the head, and any number of arguments.
    Any,
}

/// The arguments of a command with a shape: ranges into the buffer, counted from the command's first byte.
///
/// There is one for every queued command, so it is small: an offset within the head takes a byte.
#[derive(Clone, Copy, Debug)]
pub struct ShapedArgs {
    name: (u8, u8),
    len: u8,
    second: Span,
    /// Empty if there are only two arguments. Later ones are located on demand.
    third: Span,
}

const _: () = assert!(HEAD_BYTES_MAX <= u8::MAX as usize, "a place within a head takes a byte");
const _: () = assert!(size_of::<ShapedArgs>() == 20);

impl Shape {
    /// The shape of the command that was parsed from the start of `buf`; `None` if it has none.
    pub fn of(args: &Args, buf: &[u8]) -> Option<Shape> {
        let name = args.first_span()?;
        let words = args.len();
        let head_len = name.end();
        if buf.first() != Some(&b'*') || !(2..=SHAPE_WORDS_MAX).contains(&words) || head_len > HEAD_BYTES_MAX
        {
            return None;
        }
        let mut head = [0; FRONT_BYTES];
        let front_len = head_len.min(FRONT_BYTES);
        head.get_mut(..front_len)?.copy_from_slice(buf.get(..front_len)?);
        let mask = u128::MAX >> (8 * (FRONT_BYTES - front_len));
        let back = *buf.get(..head_len)?.last_chunk()?;
        let rest = match (head_len, words) {
            (..=FRONT_BYTES, 2) => Rest::Nothing,
            (..=FRONT_BYTES, 3) => Rest::Third,
            _ => Rest::Any,
        };
        let start = name.end() - name.len();
        let name = (u8::try_from(start).ok()?, u8::try_from(name.len()).ok()?);
        let words = u8::try_from(words).ok()?;
        let second = head_len + TERMINATOR_BYTES;
        Some(Shape { head: u128::from_le_bytes(head), mask, back, rest, second, name, words })
    }

    /// How many arguments its commands have, the name included.
    #[inline]
    pub fn words(&self) -> usize {
        usize::from(self.words)
    }

    /// The arguments of the command at the start of `buf`, and its length in bytes; `None` if it begins
    /// differently, is incomplete, or needs the full parser.
    #[inline(always)]
    pub fn find(&self, buf: &[u8], limits: &Limits) -> Option<(ShapedArgs, usize)> {
        if u128::from_le_bytes(*buf.first_chunk()?) & self.mask != self.head {
            return None;
        }
        let (second, mut end) = bulk(buf, self.second, limits)?;
        let mut third = Span::default();
        if self.rest != Rest::Nothing {
            if self.words > 2 {
                (third, end) = bulk(buf, end, limits)?;
            }
            if self.rest == Rest::Any {
                end = self.find_rest(buf, end, limits)?;
            }
        }
        Some((ShapedArgs { name: self.name, second, third, len: self.words }, end))
    }

    /// Checks the back of the head and the arguments after the third, which ends at `end`; returns their end.
    #[inline(never)]
    fn find_rest(&self, buf: &[u8], end: usize, limits: &Limits) -> Option<usize> {
        let back = buf.get(..self.second - TERMINATOR_BYTES)?.last_chunk()?;
        if *back != self.back || self.words() > limits.arguments_max {
            return None;
        }
        (3..self.words).try_fold(end, |end, _| Some(bulk(buf, end, limits)?.1))
    }
}

/// The bulk at `position`, and where the next one starts.
#[inline(always)]
fn bulk(buf: &[u8], position: usize, limits: &Limits) -> Option<(Span, usize)> {
    let (len, offset) = short_length(buf.get(position..)?, b'$')?;
    let start = position + offset;
    let next = start + len + TERMINATOR_BYTES;
    let fits = len <= limits.bulk_bytes_max && next <= buf.len() && next <= COMMAND_BYTES_MAX;
    fits.then(|| (Span::within_command(start, len), next))
}

/// The argument after `span`, in a command that has been checked.
#[inline(always)]
fn after(span: Span, buf: &[u8]) -> Option<Span> {
    let position = span.end() + TERMINATOR_BYTES;
    let line = buf.get(position..)?;
    let digit = |byte: u8| usize::from(byte & 0xf);
    let (len, offset) = match *line.first_chunk::<4>()? {
        [_, ones, b'\r', _] => (digit(ones), 4),
        [_, tens, ones, b'\r'] => (digit(tens) * 10 + digit(ones), 5),
        _ => short_length(line, b'$')?,
    };
    Some(Span::within_command(position + offset, len))
}

impl ShapedArgs {
    /// The arguments of the command at the start of `buf`, as the first elements of `room`.
    #[inline(always)]
    pub fn fill<'r, 'a>(
        &self,
        buf: &'a [u8],
        room: &'r mut [&'a [u8]; SHAPE_WORDS_MAX],
    ) -> Option<&'r [&'a [u8]]> {
        let (start, len) = (usize::from(self.name.0), usize::from(self.name.1));
        *room.first_chunk_mut()? = [buf.get(start..start + len)?, self.second.of(buf)?, self.third.of(buf)?];
        let argv = room.get_mut(..usize::from(self.len))?;
        let mut span = self.third;
        for arg in argv.get_mut(3..).unwrap_or_default() {
            span = after(span, buf)?;
            *arg = span.of(buf)?;
        }
        Some(argv)
    }

    /// The last argument of the command at the start of `buf`; empty if there are only two.
    #[inline]
    pub fn last<'a>(&self, buf: &'a [u8]) -> Option<&'a [u8]> {
        (3..self.len).try_fold(self.third, |span, _| after(span, buf))?.of(buf)
    }

    /// The second argument of the command at the start of `buf`.
    #[inline]
    pub fn second<'a>(&self, buf: &'a [u8]) -> Option<&'a [u8]> {
        self.second.of(buf)
    }

    /// The third argument of the command at the start of `buf`; empty if there is none.
    #[inline]
    pub fn third<'a>(&self, buf: &'a [u8]) -> Option<&'a [u8]> {
        self.third.of(buf)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Parsed, Parser};

    fn parsed(buf: &[u8]) -> (Args, usize) {
        let mut args = Args::new();
        match Parser::new().parse(buf, &mut args, &Limits::default()) {
            Ok(Parsed::Command { consumed }) => (args, consumed),
            other => panic!("{other:?}"),
        }
    }

    fn shape(buf: &[u8]) -> Option<Shape> {
        Shape::of(&parsed(buf).0, buf)
    }

    /// The shape finds what the parser finds, or nothing.
    #[track_caller]
    fn check(shape: &Shape, buf: &[u8], finds: bool) {
        let found = shape.find(buf, &Limits::default());
        assert_eq!(found.is_some(), finds, "{:?}", String::from_utf8_lossy(buf));
        let Some((words, consumed)) = found else { return };
        let (args, expected) = parsed(buf);
        assert_eq!((consumed, usize::from(words.len)), (expected, args.len()));
        let (room, len) = (&mut [&[][..]; SHAPE_WORDS_MAX], args.len());
        assert_eq!(words.fill(buf, room).expect("it was found here"), args.from(buf, 0).collect::<Vec<_>>());
        assert_eq!(words.last(buf).filter(|_| len > 2), args.from(buf, 2).last());
        assert_eq!(words.second(buf), args.get(buf, 1));
        assert_eq!(words.third(buf).filter(|_| len > 2), args.get(buf, 2));
    }

    #[test]
    fn finds_what_begins_alike_and_nothing_else() {
        let get = shape(b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n").expect("it is short");
        check(&get, b"*2\r\n$3\r\nGET\r\n$16\r\n0123456789abcdef\r\n", true);
        check(&get, b"*2\r\n$3\r\nGET\r\n$0\r\n\r\n*2\r\n$3\r\nGET\r\n", true);
        check(&get, b"*2\r\n$3\r\nget\r\n$1\r\nk\r\n", false);
        check(&get, b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n", false);
        let set = shape(b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n").expect("it is short");
        let long = [&b"*3\r\n$3\r\nSET\r\n$2\r\nkk\r\n$1000\r\n"[..], &[b'v'; 1_000], b"\r\n"].concat();
        check(&set, &long, true);
        (0..long.len()).for_each(|len| assert!(set.find(&long[..len], &Limits::default()).is_none()));
        let incr = shape(b"*2\r\n$4\r\nINCR\r\n$1\r\nk\r\n").expect("it is short");
        check(&incr, b"*2\r\n$4\r\nINCR\r\n$3\r\nkey\r\n", true);
        let hset = shape(b"*4\r\n$4\r\nHSET\r\n$1\r\nk\r\n$1\r\nf\r\n$1\r\nv\r\n").expect("it is short");
        let whole = b"*4\r\n$4\r\nHSET\r\n$3\r\nkey\r\n$0\r\n\r\n$12\r\n0123456789ab\r\n";
        check(&hset, whole, true);
        (0..whole.len()).for_each(|len| assert!(hset.find(&whole[..len], &Limits::default()).is_none()));
        let zpopmin = shape(b"*2\r\n$7\r\nZPOPMIN\r\n$1\r\nk\r\n").expect("it is short enough");
        check(&zpopmin, b"*2\r\n$7\r\nZPOPMIN\r\n$3\r\nkey\r\n", true);
        check(&zpopmin, b"*2\r\n$7\r\nZPOPMAX\r\n$3\r\nkey\r\n", false);
    }

    fn command(name: &str, words: usize) -> Vec<u8> {
        let words: Vec<String> =
            std::iter::once(name.to_owned()).chain((1..words).map(|at| "x".repeat(at * 7))).collect();
        let mut bytes = Vec::new();
        crate::encode_command(&mut bytes, &words);
        bytes
    }

    #[test]
    fn every_letter_of_a_name_and_every_argument_counts() {
        for (letters, words) in (1..=14).flat_map(|n| [2, 3, 4, 9, SHAPE_WORDS_MAX].map(|words| (n, words))) {
            let whole = command(&"A".repeat(letters), words);
            let known = shape(&whole).expect("it is short enough");
            check(&known, &whole, true);
            check(&known, &whole[..whole.len() - 1], false);
            for at in 0..letters {
                let other = format!("{}B{}", "A".repeat(at), "A".repeat(letters - at - 1));
                check(&known, &command(&other, words), false);
            }
            let limits = Limits::unauthenticated();
            assert_eq!(known.find(&whole, &limits).is_some(), words <= limits.arguments_max);
        }
    }

    #[test]
    fn only_short_heads_and_few_words_have_a_shape() {
        assert_eq!(shape(b"*1\r\n$4\r\nPING\r\n"), None);
        assert_eq!(shape(&command("ZREMRANGEBYSCORE", 2)), None);
        assert_eq!(shape(&command("HSET", SHAPE_WORDS_MAX + 1)), None);
        assert_eq!(shape(b"GET k\r\n"), None);
        assert_eq!(shape(b"GET \"k\"\r\n"), None);
    }

    #[test]
    fn what_is_not_simple_is_the_parsers() {
        let get = shape(b"*2\r\n$3\r\nGET\r\n$1\r\nk\r\n").expect("it is short");
        for tail in ["$-1\r\n", "$01\r\nk\r\n", "$x\r\nk\r\n", ":1\r\n", "$99999999999\r\n"] {
            assert!(get.find(format!("*2\r\n$3\r\nGET\r\n{tail}").as_bytes(), &Limits::default()).is_none());
        }
        let small = Limits { bulk_bytes_max: 3, ..Limits::default() };
        assert!(get.find(b"*2\r\n$3\r\nGET\r\n$4\r\nkkkk\r\n", &small).is_none());
        assert!(get.find(b"*2\r\n$3\r\nGET\r\n$3\r\nkkk\r\n", &small).is_some());
    }
}
