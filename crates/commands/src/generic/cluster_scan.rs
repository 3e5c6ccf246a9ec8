//! CLUSTERSCAN: a SCAN of the whole cluster, with a cursor that cluster clients can route like a key.
//!
//! The cursor has Valkey's form, `fingerprint-{tag}-position`. The tag hashes to a slot of the partition that
//! is next, and the position is that partition's own cursor. All nodes hash keys alike, so they have one
//! fingerprint; a cursor with another one starts its partition again.

use super::ROW;
use super::scan::{CursorForm, INNER_BITS, ScanRequest, Scanned, parse_options, split_cursor};
use crate::error::{CommandError, Outcome};
use crate::table::{Group, KeyFlags, KeySpec, Keys};
use crate::{Args, Command, Flags, Run};
use std::sync::LazyLock;
use stdx::crc16::{SLOTS, hash_tag, slot_of};
use stdx::{PartitionId, PrefixRules, Slot};

pub(crate) const COMMANDS: &[Command] = &[Command {
    name: "clusterscan",
    arity: -2,
    flags: Flags::READONLY,
    keys: Keys(&[KeySpec::at(1, KeyFlags::NOT_KEY)]),
    group: Group::Cluster,
    since: "9.1.0",
    complexity: "O(N) where N is the number of keys examined.",
    summary: "Iterates over the key names of all nodes.",
    tips: &["nondeterministic_output", "request_policy:special", "response_policy:special"],
    run: Run::Scan,
    ..ROW
}];

const FINGERPRINT: &str = "0";
/// A cursor beyond every partition.
const PAST_THE_END: u64 = u64::MAX;

/// For each slot, the least positive number whose digits hash to it.
static TAGS: LazyLock<Vec<u32>> = LazyLock::new(|| {
    let mut tags = vec![0; usize::from(SLOTS)];
    let mut missing = SLOTS;
    let mut number = 0u32;
    while missing > 0 {
        number += 1;
        let tag = &mut tags[usize::from(slot_of(number.to_string().as_bytes()).0)];
        if *tag == 0 {
            (*tag, missing) = (number, missing - 1);
        }
    }
    tags
});

/// Whether this is a scan whose cursor clients route like a key.
pub(super) fn has_tagged_cursor(command: &Command) -> bool {
    matches!(command.run, Run::Scan) && !command.keys.specs().is_empty()
}

/// The slot that the cursor of such a scan names. The first cursor names none: any node takes it.
pub fn cursor_slot(command: &Command, args: Args<'_>) -> Option<Slot> {
    split_tagged(args.get(1).filter(|_| has_tagged_cursor(command))?).map(|(slot, _)| slot)
}

/// The slot and the position of a cursor.
fn split_tagged(cursor: &[u8]) -> Option<(Slot, u64)> {
    let (fingerprint, rest) = std::str::from_utf8(cursor).ok()?.split_once("-{")?;
    let (tag, position) = rest.split_once("}-")?;
    let position = position.parse::<u64>().ok()?;
    let position = if fingerprint == FINGERPRINT { position } else { 0 };
    (position < 1 << INNER_BITS).then(|| (slot_of(tag.as_bytes()), position))
}

fn start_of(slot: Slot, partitions: u16) -> u64 {
    u64::from(PartitionId::of_slot(slot, partitions).0) << INNER_BITS
}

/// The cursor of SCAN for the same place.
pub(super) fn read_cursor(cursor: &[u8], partitions: u16) -> Option<u64> {
    if cursor == b"0" {
        return Some(0);
    }
    split_tagged(cursor).map(|(slot, position)| start_of(slot, partitions) | position)
}

/// The text for a cursor of SCAN. A scan of `only` one slot ends with the slot's partition.
pub(super) fn write_cursor(cursor: u64, partitions: u16, only: Option<Slot>) -> String {
    let (partition, position) = split_cursor(cursor);
    if cursor == 0 || only.is_some_and(|slot| PartitionId::of_slot(slot, partitions) != partition) {
        return "0".to_owned();
    }
    let slot = only.unwrap_or(partition.slots(partitions).0);
    format!("{FINGERPRINT}-{{{}}}-{position}", TAGS[usize::from(slot.0)])
}

/// The slot of all keys that match, if the pattern has no wildcard or a whole hash tag before the first.
fn slot_of_pattern(pattern: &[u8], rules: &PrefixRules) -> Option<Slot> {
    let literal = pattern.split(|byte| b"*?[\\".contains(byte)).next()?;
    (literal == pattern || hash_tag(literal) != literal).then(|| rules.slot_of(literal))
}

/// `CLUSTERSCAN cursor [MATCH pattern] [COUNT count] [TYPE type] [SLOT slot]`.
pub(super) fn parse(args: Args<'_>, partitions: u16, rules: &PrefixRules) -> Outcome<ScanRequest> {
    let mut asked = None;
    let mut others = Vec::new();
    for option in args.tail(2).chunks(2) {
        match option {
            [name, value] if name.eq_ignore_ascii_case(b"slot") => {
                let slot = protocol::parse_i64(value).and_then(|slot| u16::try_from(slot).ok());
                let slot = slot.filter(|slot| *slot < SLOTS).map(Slot);
                if asked.replace(slot.ok_or(CommandError::Other("Invalid or out of range slot"))?).is_some() {
                    return Err(CommandError::Other("SLOT option can only be specified once"));
                }
            }
            _ => others.extend_from_slice(option),
        }
    }
    let cursor = read_cursor(args.at(1), partitions).ok_or(CommandError::Other("Invalid cursor"))?;
    let request = parse_options(cursor, &others, Scanned::Keys)?;
    if asked.zip(split_tagged(args.at(1))).is_some_and(|(asked, (slot, _))| asked != slot) {
        return Err(CommandError::Other("Cursor slot mismatch with SLOT argument"));
    }
    let slot = asked.or_else(|| slot_of_pattern(request.pattern.as_ref()?, rules));
    let cursor = match slot.map(|slot| start_of(slot, partitions)) {
        Some(start) if split_cursor(cursor).0 > split_cursor(start).0 => PAST_THE_END,
        Some(start) => cursor.max(start),
        None => cursor,
    };
    Ok(ScanRequest { cursor, form: CursorForm::Tagged { partitions, slot }, ..request })
}
