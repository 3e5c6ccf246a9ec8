//! Deleting entries with regard to the consumer groups that refer to them: XDELEX, XACKDEL and trimming.

use super::{ROW, change, ids, stream_of};
use crate::error::{CommandError, Outcome, answer, at_least, copies, reply_numbers};
use crate::table::{KeyFlags, KeySpec, Keys};
use crate::{Args, Command, Flags, Run, WriteCtx};
use effect::{Items, StreamChange, StreamId};
use protocol::Reply;
use std::collections::BTreeSet;
use store::{Group, Stream, Trim};

const BASE: Command = Command {
    flags: Flags::WRITE.with(Flags::FAST),
    since: "8.2.0",
    complexity: "O(1) for each ID, times the number of groups with DELREF or ACKED.",
    ..ROW
};

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "xdelex",
        arity: -5,
        keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::DELETE))]),
        summary: "Deletes messages from a stream, with regard to its consumer groups.",
        run: Run::Write(|ctx, args, reply| answer(delete(ctx, args, None, reply), reply)),
        ..BASE
    },
    Command {
        name: "xackdel",
        arity: -6,
        keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::UPDATE).with(KeyFlags::DELETE))]),
        summary: "Acknowledges messages for a consumer group and deletes them from the stream.",
        run: Run::Write(|ctx, args, reply| answer(delete(ctx, args, Some(args.at(2)), reply), reply)),
        ..BASE
    },
];

const NOT_FOUND: i64 = -1;
const DELETED: i64 = 1;
const STILL_NEEDED: i64 = 2;

/// Most ids that one trim lists in its effects, so that they fit in a record. The next trim continues.
const TRIMMED_IDS_MAX: u64 = 1 << 24;

/// What happens to an entry that consumer groups refer to.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(super) enum References {
    /// KEEPREF: it is deleted, and stays pending.
    #[default]
    Keep,
    /// DELREF: it is deleted, also from all pending lists.
    Delete,
    /// ACKED: it stays until every group has read and acknowledged it.
    Acked,
}

impl References {
    pub(super) fn from_option(arg: &[u8]) -> Option<References> {
        [("keepref", References::Keep), ("delref", References::Delete), ("acked", References::Acked)]
            .into_iter()
            .find_map(|(name, it)| arg.eq_ignore_ascii_case(name.as_bytes()).then_some(it))
    }
}

/// Reads `[KEEPREF | DELREF | ACKED] IDS count id ...` in any order.
fn parse<'a>(mut argv: &'a [&'a [u8]]) -> Outcome<(References, &'a [&'a [u8]])> {
    let mut references = None;
    let mut ids = None;
    while let [arg, rest @ ..] = argv {
        argv = match (References::from_option(arg), rest) {
            (Some(option), _) if references.is_none() => {
                references = Some(option);
                rest
            }
            (_, [count, rest @ ..]) if arg.eq_ignore_ascii_case(b"ids") => {
                let count = at_least(1, count, "Number of IDs must be a positive integer")?;
                let (listed, rest) = rest.split_at_checked(count).ok_or(CommandError::Other(
                    "The `numids` parameter must match the number of arguments",
                ))?;
                ids = Some(listed);
                rest
            }
            _ => return Err(CommandError::Syntax),
        };
    }
    Ok((references.unwrap_or_default(), ids.ok_or(CommandError::Other("IDS option is required"))?))
}

/// XDELEX, or XACKDEL for the group `acking`.
fn delete(
    ctx: &mut WriteCtx<'_>,
    args: Args<'_>,
    acking: Option<&[u8]>,
    reply: &mut Reply<'_>,
) -> Outcome<()> {
    let key = args.at(1);
    let stream = stream_of(if acking.is_some() { ctx.read(key) } else { ctx.get(key) })?;
    let (references, listed) = parse(args.tail(2 + usize::from(acking.is_some())))?;
    let group = acking.and_then(|name| stream?.group(name));
    let Some(stream) = stream.filter(|_| acking.is_none() || group.is_some()) else {
        reply_numbers(reply, &vec![NOT_FOUND; listed.len()]);
        return Ok(());
    };
    let mut seen = BTreeSet::new();
    let mut deleted = Vec::new();
    let mut outcomes = Vec::new();
    for arg in listed {
        let id = ids::exact(arg)?;
        let is_due = group.is_none_or(|group| group.pending(id).is_some()) && seen.insert(id);
        outcomes.push(if group.is_some() && !is_due {
            NOT_FOUND
        } else if references == References::Acked && is_needed(stream, id, acking) {
            STILL_NEEDED
        } else if is_due && stream.get(id).is_some() {
            deleted.push(id);
            DELETED
        } else if group.is_some() {
            DELETED
        } else {
            NOT_FOUND
        });
    }
    let pending_in = |group: &Group| seen.iter().copied().filter(|id| group.pending(*id).is_some()).collect();
    let pending = match references {
        References::Delete => PendingIds::select(stream.groups(), pending_in),
        _ => PendingIds::select(acking.zip(group).into_iter(), pending_in),
    };
    copies(pending.0.iter().map(|(_, ids)| size_of_val(&ids[..])).sum())?;
    pending.remove(ctx, key);
    if !deleted.is_empty() {
        deleted.sort_unstable();
        change(ctx, key, StreamChange::Delete { ids: Items::new(&deleted) });
    }
    reply_numbers(reply, &outcomes);
    Ok(())
}

/// Whether a group has yet to read this id, or one besides `acking` has yet to acknowledge it.
fn is_needed(stream: &Stream, id: StreamId, acking: Option<&[u8]>) -> bool {
    stream
        .groups()
        .any(|(name, group)| group.last_id() < id || (Some(name) != acking && group.pending(id).is_some()))
}

/// Ids to take out of pending lists, by the name of the group.
struct PendingIds(Vec<(Vec<u8>, Vec<StreamId>)>);

impl PendingIds {
    fn select<'s>(
        groups: impl Iterator<Item = (&'s [u8], &'s Group)>,
        ids_of: impl Fn(&Group) -> Vec<StreamId>,
    ) -> PendingIds {
        let found = groups.map(|(name, group)| (name, ids_of(group))).filter(|(_, ids)| !ids.is_empty());
        PendingIds(found.map(|(name, ids)| (name.to_vec(), ids)).collect())
    }

    fn remove(self, ctx: &mut WriteCtx<'_>, key: &[u8]) {
        for (group, ids) in &self.0 {
            change(ctx, key, StreamChange::RemovePending { group, ids: Items::new(ids) });
        }
    }
}

/// Trims with DELREF; how many entries are gone. As in Redis, `~` only brings the limit.
pub(super) fn trim_with_pending(
    ctx: &mut WriteCtx<'_>,
    key: &[u8],
    trim: Trim,
    mut limit: Option<u64>,
) -> Outcome<u64> {
    let Some(stream) = stream_of(ctx.peek(key))? else { return Ok(0) };
    if stream.groups().map(|(_, group)| group.pending_len() as u64).sum::<u64>() > TRIMMED_IDS_MAX {
        limit = Some(limit.unwrap_or(u64::MAX).min(TRIMMED_IDS_MAX / stream.groups().len() as u64));
    }
    let (Some(oldest), Some(trimmed)) = (stream.oldest_id(), stream.trimmed(trim, false, limit)) else {
        return Ok(0);
    };
    let pending = PendingIds::select(stream.groups(), |group| {
        let ids = group.pending_range(oldest..=trimmed.through).map(|(id, _)| id);
        ids.filter(|id| stream.get(*id).is_some()).collect()
    });
    pending.remove(ctx, key);
    change(ctx, key, StreamChange::Trim { through: trimmed.through });
    Ok(trimmed.count)
}

/// Trims with ACKED, passing over the entries that are still needed; how many are gone.
pub(super) fn trim_acked(ctx: &mut WriteCtx<'_>, key: &[u8], trim: Trim, limit: Option<u64>) -> Outcome<u64> {
    let Some(stream) = stream_of(ctx.peek(key))? else { return Ok(0) };
    let read_by_all = stream.groups().map(|(_, group)| group.last_id()).min().unwrap_or(StreamId::MAX);
    let limit = limit.unwrap_or(u64::MAX).min(TRIMMED_IDS_MAX);
    let ids = stream.trimmed_around(trim, read_by_all, limit, |id| is_needed(stream, id, None));
    let Some(&through) = ids.last() else { return Ok(0) };
    if stream.range(StreamId::MIN, through).nth(ids.len()).is_none() {
        change(ctx, key, StreamChange::Trim { through });
    } else {
        let last = stream.last_id();
        let added = stream.entries_added();
        let deleted = stream.max_deleted_id();
        change(ctx, key, StreamChange::Delete { ids: Items::new(&ids) });
        // A trim does not raise the greatest deleted id, even if it leaves a gap.
        change(ctx, key, StreamChange::SetId { last, added, deleted });
    }
    Ok(ids.len() as u64)
}
