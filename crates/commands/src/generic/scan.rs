//! SCAN: one iteration over all partitions of the cluster, whichever node receives it.
//!
//! The client's cursor is a decimal number: the partition in the high bits, the partition's own cursor in the
//! low 36. It is below 2^53, because JavaScript clients read it as a double. Zero starts and ends the
//! iteration; that is unambiguous, because partitions are visited from 0 upwards and a partition's own cursor
//! is 0 only at its start. The receiving node splits the cursor and has the primaries of that and the
//! following partitions run [`scan_partition`] until [`ScanRequest::count`] entries were examined;
//! [`reply_scan`] writes the reply.
//!
//! The guarantee is Redis's: a key that exists during the whole iteration is returned at least once.

use super::{ROW, cluster_scan};
use crate::attributes::check_tags;
use crate::error::{CommandError, Outcome, integer};
use crate::{Args, Command, Flags, Properties, ReadCtx, Run, glob};
use protocol::Reply;
use stdx::{Layout, PartitionId, PrefixRules, Slot};
use store::EntryRef;

pub(crate) const COMMANDS: &[Command] = &[Command {
    name: "scan",
    arity: -2,
    flags: Flags::READONLY,
    since: "2.8.0",
    complexity: "O(1) for every call. O(N) for a complete iteration, including enough command calls \
            for the cursor to return back to 0. N is the number of elements inside the collection.",
    summary: "Iterates over the key names in the database.",
    tips: &["nondeterministic_output", "request_policy:special", "response_policy:special"],
    run: Run::Scan,
    ..ROW
}];

/// Entries looked at by default, as in Redis.
pub const COUNT_DEFAULT: usize = 10;
/// Most entries that one call looks at, so that a client cannot hold a partition's lock for long.
pub const COUNT_MAX: usize = 65_536;
/// Bits of a partition's own cursor.
pub(super) const INNER_BITS: u32 = 36;

/// The arguments of a SCAN.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ScanRequest {
    /// The cursor, in the form of SCAN.
    pub cursor: u64,
    /// MATCH, unless it is `*`.
    pub pattern: Option<Vec<u8>>,
    /// COUNT, at most [`COUNT_MAX`].
    pub count: usize,
    /// TYPE, in lower case. One that no value has yields no keys.
    pub type_name: Option<Vec<u8>>,
    /// The tag of TAG.KEYS.
    pub tag: Option<Vec<u8>>,
    /// False with HSCAN's NOVALUES and ZSCAN's NOSCORES.
    pub with_values: bool,
    /// How the client reads cursors.
    pub form: CursorForm,
}

/// How a cursor is written.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum CursorForm {
    /// As a number.
    Number,
    /// As a number, in a reply that has each key's type after it: Upstash's WITHTYPE.
    WithTypes,
    /// With a hash tag, for CLUSTERSCAN.
    Tagged {
        /// Partitions in the cluster.
        partitions: u16,
        /// The only slot that is scanned.
        slot: Option<Slot>,
    },
}

impl CursorForm {
    /// The only slot that is scanned.
    pub fn slot(self) -> Option<Slot> {
        match self {
            CursorForm::Number | CursorForm::WithTypes => None,
            CursorForm::Tagged { slot, .. } => slot,
        }
    }

    /// How many elements of a reply belong to one key. The first is its name.
    pub fn elements_per_key(self) -> usize {
        if self == CursorForm::WithTypes { 2 } else { 1 }
    }

    /// Reads the cursor of a reply.
    pub fn read(self, text: &[u8]) -> Option<u64> {
        match self {
            CursorForm::Number | CursorForm::WithTypes => parse_cursor(text).ok(),
            CursorForm::Tagged { partitions, .. } => cluster_scan::read_cursor(text, partitions),
        }
    }

    /// Writes the reply: the client's next cursor and the keys.
    pub fn reply(self, cursor: u64, keys: &[Vec<u8>], reply: &mut Reply<'_>) {
        let cursor = match self {
            CursorForm::Number | CursorForm::WithTypes => cursor.to_string(),
            CursorForm::Tagged { partitions, slot } => cluster_scan::write_cursor(cursor, partitions, slot),
        };
        reply.array(2);
        reply.bulk(cursor.as_bytes());
        reply.array(keys.len());
        keys.iter().for_each(|key| reply.bulk(key));
    }
}

/// What a scan iterates over, which decides its options.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scanned {
    Keys,
    /// The keys of SCAN itself, which also takes WITHTYPE.
    Database,
    Fields,
    Members,
    Scores,
}

/// Reads the arguments of a scan of `db`; the error is the whole error reply.
pub fn parse_scan(command: &Command, args: Args<'_>, layout: &Layout, db: u8) -> Result<ScanRequest, String> {
    let parsed = if cluster_scan::has_tagged_cursor(command) {
        cluster_scan::parse(args, layout.width(db), layout.prefix_rules())
    } else if command.has(Properties::SCANS_TAG) {
        parse_of_tag(args)
    } else {
        parse(args)
    };
    parsed.map_err(|error| error.to_string())
}

fn parse(args: Args<'_>) -> Outcome<ScanRequest> {
    parse_options(parse_cursor(args.at(1))?, args.tail(2), Scanned::Database)
}

fn parse_of_tag(args: Args<'_>) -> Outcome<ScanRequest> {
    check_tags(&[args.at(1)])?;
    let request = parse_options(parse_cursor(args.at(2))?, args.tail(3), Scanned::Keys)?;
    Ok(ScanRequest { tag: Some(args.at(1).to_vec()), ..request })
}

/// Parses the options after the cursor.
pub(crate) fn parse_options(cursor: u64, argv: &[&[u8]], scanned: Scanned) -> Outcome<ScanRequest> {
    let mut request = ScanRequest {
        cursor,
        pattern: None,
        count: COUNT_DEFAULT,
        type_name: None,
        tag: None,
        with_values: true,
        form: CursorForm::Number,
    };
    let mut argv = argv.iter().copied();
    while let Some(name) = argv.next() {
        if name.eq_ignore_ascii_case(b"novalues") {
            if scanned != Scanned::Fields {
                return Err(CommandError::Other("NOVALUES option can only be used in HSCAN"));
            }
            request.with_values = false;
            continue;
        }
        if scanned == Scanned::Scores && name.eq_ignore_ascii_case(b"noscores") {
            request.with_values = false;
            continue;
        }
        if scanned == Scanned::Database && name.eq_ignore_ascii_case(b"withtype") {
            request.form = CursorForm::WithTypes;
            continue;
        }
        let value = argv.next().ok_or(CommandError::Syntax)?;
        if name.eq_ignore_ascii_case(b"count") {
            let count = usize::try_from(integer(value)?).unwrap_or(0);
            if count == 0 {
                return Err(CommandError::Syntax);
            }
            request.count = count.min(COUNT_MAX);
        } else if name.eq_ignore_ascii_case(b"match") {
            request.pattern = (value != b"*").then(|| value.to_vec());
        } else if matches!(scanned, Scanned::Keys | Scanned::Database) && name.eq_ignore_ascii_case(b"type") {
            request.type_name = Some(value.to_ascii_lowercase());
        } else {
            return Err(CommandError::Syntax);
        }
    }
    Ok(request)
}

/// Parses a cursor like strtoul(3), as Redis does: a sign is allowed, negatives wrap, and empty is 0.
pub(crate) fn parse_cursor(arg: &[u8]) -> Outcome<u64> {
    let text = arg.split(|byte| *byte == 0).next().unwrap_or_default();
    let (negative, digits) = match text {
        [] => return Ok(0),
        [b'-', digits @ ..] => (true, digits),
        [b'+', digits @ ..] => (false, digits),
        digits => (false, digits),
    };
    let plain = digits.iter().all(u8::is_ascii_digit);
    let number = std::str::from_utf8(digits).ok().filter(|_| plain).and_then(|text| text.parse::<u64>().ok());
    let number = number.ok_or(CommandError::Other("invalid cursor"))?;
    Ok(if negative { number.wrapping_neg() } else { number })
}

/// Splits a client's cursor into a partition and its own cursor. A nonexistent partition ends the scan.
pub fn split_cursor(cursor: u64) -> (PartitionId, u64) {
    let partition = u16::try_from(cursor >> INNER_BITS).unwrap_or(u16::MAX);
    (PartitionId(partition), cursor & ((1 << INNER_BITS) - 1))
}

/// The client's cursor after `partition` was scanned up to its own cursor `next` in a cluster of
/// `partitions`: the same partition, the start of the following one, or 0 after the last.
pub fn cursor_after(partition: PartitionId, next: u64, partitions: u16) -> u64 {
    debug_assert!(next < 1 << INNER_BITS);
    if next != 0 {
        return u64::from(partition.0) << INNER_BITS | next;
    }
    let following = partition.0 + 1;
    if following < partitions { u64::from(following) << INNER_BITS } else { 0 }
}

/// The place of a cursor in the order of a whole iteration. Keys are spread evenly over the places.
pub fn place_of_cursor(cursor: u64) -> u64 {
    let (partition, inner) = split_cursor(cursor);
    u64::from(partition.0) * store::SCAN_POSITIONS + inner.min(store::SCAN_POSITIONS)
}

/// The cursor from which an iteration returns all keys of this and later places.
pub fn cursor_of_place(place: u64) -> u64 {
    ((place / store::SCAN_POSITIONS) << INNER_BITS) | (place % store::SCAN_POSITIONS)
}

/// The place of a key that has this hash.
pub fn place_of_key(layout: &Layout, db: u8, key: &[u8], hash: u64) -> u64 {
    let rank = if layout.home(db).is_some() { 0 } else { layout.spread_partition_of(key).0 };
    u64::from(rank) * store::SCAN_POSITIONS + store::scan_position(hash)
}

/// The place behind all keys of a database.
pub fn last_place(layout: &Layout, db: u8) -> u64 {
    u64::from(layout.width(db)) * store::SCAN_POSITIONS
}

/// Examines about `count` entries of the context's only partition from `cursor` on, and adds the matching
/// keys. Returns the partition's next cursor, 0 at its end. `looked_at` counts all entries examined.
pub fn scan_partition(
    ctx: &ReadCtx<'_>,
    request: &ScanRequest,
    rules: &PrefixRules,
    cursor: u64,
    count: usize,
    looked_at: &mut usize,
    keys: &mut Vec<Vec<u8>>,
) -> u64 {
    let visit = &mut |key: &[u8], entry: EntryRef<'_>| {
        *looked_at += 1;
        let matches = request.pattern.as_ref().is_none_or(|pattern| glob::matches(pattern, key));
        let wanted = request.type_name.as_ref();
        if matches
            && request.form.slot().is_none_or(|slot| rules.slot_of(key) == slot)
            && wanted.is_none_or(|wanted| entry.type_name().as_bytes().eq_ignore_ascii_case(wanted))
        {
            keys.push(key.to_vec());
            if request.form == CursorForm::WithTypes {
                keys.push(entry.type_name().as_bytes().to_vec());
            }
        }
    };
    match &request.tag {
        Some(tag) => ctx.only().scan_tag(ctx.db, tag, cursor, count, ctx.now, visit),
        None => ctx.only().scan(ctx.db, cursor, count, ctx.now, visit),
    }
}

/// Writes the reply: the client's next cursor and the keys, or what else was found.
pub fn reply_scan(cursor: u64, keys: &[Vec<u8>], reply: &mut Reply<'_>) {
    CursorForm::Number.reply(cursor, keys, reply);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(argv: &[&str]) -> Result<ScanRequest, String> {
        let argv: Vec<&[u8]> = argv.iter().map(|arg| arg.as_bytes()).collect();
        parse_scan(
            &COMMANDS[0],
            Args::new(&argv),
            &Layout::new(1, &stdx::stores::Stores::default(), None, None),
            0,
        )
    }

    #[test]
    fn arguments() {
        let all = request(&["scan", "0", "MATCH", "a*", "count", "7", "TYPE", "String"]).unwrap();
        let expected = ScanRequest {
            cursor: 0,
            pattern: Some(b"a*".to_vec()),
            count: 7,
            type_name: Some(b"string".to_vec()),
            tag: None,
            with_values: true,
            form: CursorForm::Number,
        };
        assert_eq!(all, expected);
        assert_eq!(request(&["scan", "0", "match", "*"]).unwrap().pattern, None);
        assert_eq!(request(&["scan", "x"]).unwrap_err(), "ERR invalid cursor");
        for arg in ["18446744073709551616", "-18446744073709551616", " 1", "1 ", "+", "-", "0x1"] {
            assert_eq!(request(&["scan", arg]).unwrap_err(), "ERR invalid cursor", "{arg}");
        }
        for (arg, cursor) in [("", 0), ("+7", 7), ("-1", u64::MAX), ("3\0x", 3), ("007", 7)] {
            assert_eq!(request(&["scan", arg]).unwrap().cursor, cursor, "{arg}");
        }
        assert_eq!(request(&["scan", "0", "count", "0"]).unwrap_err(), "ERR syntax error");
        assert_eq!(request(&["scan", "0", "count"]).unwrap_err(), "ERR syntax error");
        let error = request(&["scan", "0", "count", "x"]).unwrap_err();
        assert_eq!(error, "ERR value is not an integer or out of range");
    }

    #[test]
    fn cursors_name_partition_and_place() {
        assert_eq!(split_cursor(0), (PartitionId(0), 0));
        let cursor = cursor_after(PartitionId(16_383), 0xf_ffff_ffff, 16_384);
        assert_eq!(split_cursor(cursor), (PartitionId(16_383), 0xf_ffff_ffff));
        assert!(cursor < 1 << 53, "a double has it exactly");
        assert_eq!(split_cursor(u64::MAX).0, PartitionId(u16::MAX));
        assert_eq!(split_cursor(cursor_after(PartitionId(0), 0, 256)), (PartitionId(1), 0));
        assert_eq!(cursor_after(PartitionId(255), 0, 256), 0);
        assert_eq!(cursor_after(PartitionId(16_383), 0, 16_384), 0);
    }
}
