//! CLUSTER SLOT-STATS. Its only metric is `key-count`, as in Redis without `cluster-slot-stats-enabled`.

use crate::Args;
use crate::error::{CommandError, Outcome, answer};
use crate::server::rows::subcommand_syntax_error;
use crate::session::SessionCtx;
use protocol::{Reply, parse_i64};
use std::ops::RangeInclusive;
use stdx::Slot;
use stdx::crc16::SLOTS;

/// `CLUSTER SLOT-STATS SLOTSRANGE first last` or `... ORDERBY KEY-COUNT [LIMIT count] [ASC|DESC]`.
pub(super) fn slot_stats(ctx: &mut SessionCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let counts = if args.is(2, "SLOTSRANGE") && args.len() == 5 {
        parse_range(args).map(|slots| key_counts(ctx, &slots))
    } else if args.is(2, "ORDERBY") {
        parse_order(args).map(|(is_ascending, limit)| {
            let mut counts = key_counts(ctx, &(0..=SLOTS - 1));
            counts.sort_by(|(_, a), (_, b)| if is_ascending { a.cmp(b) } else { b.cmp(a) });
            counts.truncate(limit);
            counts
        })
    } else {
        return reply.error(&subcommand_syntax_error("CLUSTER", args.at(1)));
    };
    answer(counts.map(|counts| write(&counts, reply)), reply);
}

fn parse_range(args: Args<'_>) -> Outcome<RangeInclusive<u16>> {
    let slot = |at| parse_i64(args.at(at)).and_then(super::slot);
    let (Slot(first), Slot(last)) =
        slot(3).zip(slot(4)).ok_or(CommandError::Other("Invalid or out of range slot"))?;
    if first > last {
        let text = format!("Start slot number {first} is greater than end slot number {last}");
        return Err(CommandError::Echo(text));
    }
    Ok(first..=last)
}

/// Whether the order is ascending, and how many slots are wanted.
fn parse_order(args: Args<'_>) -> Outcome<(bool, usize)> {
    const BAD_LIMIT: &str = "Limit has to lie in between 1 and 16384 (maximum number of slots).";
    if !args.is(3, "KEY-COUNT") {
        return Err(CommandError::Other("Unrecognized sort metric for ORDERBY."));
    }
    let mut is_ascending = None;
    let mut limit = None;
    let mut argv = args.tail(4).iter();
    while let Some(arg) = argv.next() {
        let is_repeated = match &arg.to_ascii_uppercase()[..] {
            order @ (b"ASC" | b"DESC") => is_ascending.replace(order == b"ASC").is_some(),
            b"LIMIT" => {
                let count = parse_i64(argv.next().ok_or(CommandError::Syntax)?);
                let count = count.filter(|count| (1..=i64::from(SLOTS)).contains(count));
                limit.replace(count.ok_or(CommandError::Other(BAD_LIMIT))? as usize).is_some()
            }
            _ => return Err(CommandError::Syntax),
        };
        if is_repeated {
            return Err(CommandError::Other("Multiple filters of the same type are disallowed."));
        }
    }
    Ok((is_ascending.unwrap_or(false), limit.unwrap_or(usize::from(SLOTS))))
}

/// The wanted slots of which this node is primary, in order, each with its number of keys.
fn key_counts(ctx: &SessionCtx<'_>, wanted: &RangeInclusive<u16>) -> Vec<(Slot, u64)> {
    let view = ctx.host.cluster_view();
    let own = view.ranges.iter().filter(|range| range.primary == view.myself);
    let own = own.flat_map(|range| range.first.0..=range.last.0);
    let slots: Vec<Slot> = own.filter(|slot| wanted.contains(slot)).map(Slot).collect();
    slots.iter().copied().zip(ctx.host.count_keys_in_slots(&slots)).collect()
}

fn write(counts: &[(Slot, u64)], reply: &mut Reply<'_>) {
    reply.array(counts.len());
    for (slot, count) in counts {
        reply.array(2);
        reply.integer(i64::from(slot.0));
        reply.map(1);
        reply.bulk(b"key-count");
        reply.integer(*count as i64);
    }
}
