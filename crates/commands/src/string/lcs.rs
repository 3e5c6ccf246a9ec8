//! LCS: the longest common subsequence of two strings, by the table that Redis builds, so that of several
//! equally long answers the same one is given.

use super::{ROW, string_of};
use crate::error::{CommandError, Outcome, answer, integer};
use crate::table::{KeyFlags, KeySpec, Keys};
use crate::{Args, Command, Flags, ReadCtx, Run};
use protocol::Reply;
use stdx::limits;
use store::{EntryRef, StringBytes};

pub(crate) const COMMANDS: &[Command] = &[Command {
    name: "lcs",
    arity: -3,
    flags: Flags::READONLY,
    keys: Keys(&[KeySpec::range(1, 2, KeyFlags::RO.with(KeyFlags::ACCESS))]),
    since: "7.0.0",
    complexity: "O(N*M) where N and M are the lengths of s1 and s2, respectively",
    summary: "Finds the longest common substring.",
    run: Run::Read(|ctx, args, reply| answer(compare(ctx, args, reply), reply)),
    ..ROW
}];

#[derive(Default)]
struct Options {
    length_only: bool,
    ranges: bool,
    with_match_length: bool,
    match_length_min: i64,
}

impl Options {
    fn parse(args: Args<'_>) -> Outcome<Options> {
        let mut options = Options::default();
        let mut argv = args.tail(3).iter();
        while let Some(arg) = argv.next() {
            match arg.to_ascii_lowercase().as_slice() {
                b"idx" => options.ranges = true,
                b"len" => options.length_only = true,
                b"withmatchlen" => options.with_match_length = true,
                b"minmatchlen" => {
                    let length = argv.next().ok_or(CommandError::Syntax)?;
                    options.match_length_min = integer(length)?.max(0);
                }
                _ => return Err(CommandError::Syntax),
            }
        }
        if options.ranges && options.length_only {
            return Err(CommandError::Other("If you want both the length and indexes, please just use IDX."));
        }
        Ok(options)
    }
}

fn compare(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) -> Outcome<()> {
    for key in &args.tail(1)[..2] {
        bytes_of(ctx.get(key).as_ref())?;
    }
    let entries = [1, 2].map(|at| ctx.peek(args.at(at)));
    let (a, b) = (bytes_of(entries[0].as_ref())?, bytes_of(entries[1].as_ref())?);
    let options = Options::parse(args)?;
    let cells = (a.len() as u64 + 1) * (b.len() as u64 + 1);
    if cells.saturating_mul(size_of::<u32>() as u64) > limits::BULK_BYTES_MAX as u64 {
        return Err(CommandError::Other(
            "Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len",
        ));
    }
    let table = Table::build(&a, &b);
    if options.length_only {
        reply.integer(i64::from(table.length));
    } else if options.ranges {
        let matches = table.trace(&a, &b).1;
        let length = table.length;
        reply_ranges(&matches, length, &options, reply);
    } else {
        reply.bulk(&table.trace(&a, &b).0);
    }
    Ok(())
}

fn bytes_of<'e>(entry: Option<&'e EntryRef<'_>>) -> Outcome<StringBytes<'e>> {
    let Some(entry) = entry else { return Ok(StringBytes::default()) };
    let string =
        string_of(entry).map_err(|_| CommandError::Other("The specified keys must contain string values"))?;
    Ok(string.bytes())
}

fn reply_ranges(matches: &[Match], length: u32, options: &Options, reply: &mut Reply<'_>) {
    let long_enough = |found: &&Match| i64::from(found.length) >= options.match_length_min;
    reply.map(2);
    reply.bulk(b"matches");
    reply.array(matches.iter().filter(long_enough).count());
    for found in matches.iter().filter(long_enough) {
        reply.array(if options.with_match_length { 3 } else { 2 });
        for start in [found.a, found.b] {
            reply.array(2);
            reply.integer(i64::from(start));
            reply.integer(i64::from(start + found.length - 1));
        }
        if options.with_match_length {
            reply.integer(i64::from(found.length));
        }
    }
    reply.bulk(b"len");
    reply.integer(i64::from(length));
}

/// A run of equal bytes: where it starts in both strings.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
struct Match {
    a: u32,
    b: u32,
    length: u32,
}

/// For every pair of prefixes one bit: whether the last byte of the second lengthens their common subsequence.
struct Table {
    width: usize,
    bits: Vec<u64>,
    /// That of the whole strings.
    length: u32,
}

impl Table {
    fn build(a: &[u8], b: &[u8]) -> Table {
        let mut table = Table { width: b.len(), bits: vec![0; (a.len() * b.len()).div_ceil(64)], length: 0 };
        for (i, ours) in a.iter().enumerate() {
            let (mut above, mut left) = (0, 0);
            for (j, theirs) in b.iter().enumerate() {
                let diagonal = above + u32::from(ours == theirs);
                above += u32::from(i > 0 && table.lengthens(i - 1, j));
                let grows = diagonal.max(above) > left;
                let cell = i * table.width + j;
                table.bits[cell / 64] |= u64::from(grows) << (cell % 64);
                left += u32::from(grows);
            }
            table.length = left;
        }
        table
    }

    /// By the indices of the last bytes.
    fn lengthens(&self, i: usize, j: usize) -> bool {
        let cell = i * self.width + j;
        self.bits[cell / 64] >> (cell % 64) & 1 == 1
    }

    /// Walks back from the ends of both strings: the subsequence, and its runs from last to first.
    fn trace(&self, a: &[u8], b: &[u8]) -> (Vec<u8>, Vec<Match>) {
        let (mut i, mut j) = (a.len(), b.len());
        let mut common = Vec::with_capacity(self.length as usize);
        let mut matches: Vec<Match> = Vec::new();
        while i > 0 && j > 0 {
            if a[i - 1] == b[j - 1] {
                (i, j) = (i - 1, j - 1);
                common.push(a[i]);
                match matches.last_mut() {
                    Some(run) if run.a as usize == i + 1 && run.b as usize == j + 1 => {
                        *run = Match { a: run.a - 1, b: run.b - 1, length: run.length + 1 };
                    }
                    _ => matches.push(Match { a: i as u32, b: j as u32, length: 1 }),
                }
            } else if self.lengthens(i - 1, j - 1) {
                i -= 1;
            } else {
                j -= 1;
            }
        }
        common.reverse();
        (common, matches)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_example_of_the_documentation() {
        let (a, b) = (b"ohmytext", b"mynewtext");
        let table = Table::build(a, b);
        let (common, matches) = table.trace(a, b);
        assert_eq!(common, b"mytext");
        assert_eq!(table.length, 6);
        assert_eq!(matches, [Match { a: 4, b: 5, length: 4 }, Match { a: 2, b: 0, length: 2 }]);
    }
}
