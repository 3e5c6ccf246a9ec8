//! XNACK: a consumer gives entries back to its group, where any consumer may claim them at once.

use super::pending::DELIVERIES_MAX;
use super::{ROW, change, group_of, ids};
use crate::error::{CommandError, Outcome, answer_integer, at_least, integer};
use crate::table::{KeyFlags, KeySpec, Keys};
use crate::{Args, Command, Flags, Run, WriteCtx};
use effect::{Items, Release, StreamChange, StreamId};
use std::collections::BTreeMap;
use store::Pending;

pub(crate) const COMMANDS: &[Command] = &[Command {
    name: "xnack",
    arity: -7,
    flags: Flags::WRITE.with(Flags::FAST),
    keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::UPDATE))]),
    since: "8.8.0",
    complexity: "O(log N) for each ID, with N pending messages in the group.",
    summary: "Gives pending messages back to a consumer group, for any consumer to claim.",
    run: Run::Write(|ctx, args, reply| answer_integer(release(ctx, args), reply)),
    ..ROW
}];

/// What becomes of the number of deliveries.
#[derive(Clone, Copy)]
enum Count {
    Decrement,
    Keep,
    Set(u64),
}

struct Request {
    count: Count,
    ids: Vec<StreamId>,
    /// Entries that are not pending become so.
    forces: bool,
}

impl Request {
    fn parse(args: Args<'_>) -> Outcome<Request> {
        let modes =
            [("silent", Count::Decrement), ("fail", Count::Keep), ("fatal", Count::Set(DELIVERIES_MAX))];
        let mode = modes.into_iter().find(|(name, _)| args.is(3, name));
        let (_, mut count) = mode.ok_or(CommandError::Other("mode must be SILENT, FAIL, or FATAL"))?;
        let mut argv = args.tail(4);
        let mut listed = None;
        let mut forces = false;
        while let [option, rest @ ..] = argv {
            argv = match rest {
                [len, rest @ ..] if option.eq_ignore_ascii_case(b"ids") => {
                    let parts = rest.split_at_checked(at_least(1, len, "numids must be a positive integer")?);
                    let (ids, rest) =
                        parts.ok_or(CommandError::Other("number of IDs doesn't match numids"))?;
                    listed = Some(ids);
                    rest
                }
                [number, rest @ ..] if option.eq_ignore_ascii_case(b"retrycount") => {
                    let negative = |_| CommandError::Other("Invalid RETRYCOUNT value, must be >= 0");
                    count = Count::Set(u64::try_from(integer(number)?).map_err(negative)?);
                    rest
                }
                _ if option.eq_ignore_ascii_case(b"force") => {
                    forces = true;
                    rest
                }
                _ => {
                    let option = String::from_utf8_lossy(option);
                    return Err(CommandError::Echo(format!("Unrecognized XNACK option '{option}'")));
                }
            };
        }
        let listed = listed.ok_or(CommandError::Other("syntax error, expected IDS keyword"))?;
        Ok(Request { count, ids: listed.iter().map(|arg| ids::exact(arg)).collect::<Outcome<_>>()?, forces })
    }
}

fn release(ctx: &mut WriteCtx<'_>, args: Args<'_>) -> Outcome<i64> {
    let (key, name) = (args.at(1), args.at(2));
    let (stream, group) = group_of(ctx.get(key), key, name)?;
    let request = Request::parse(args)?;
    let first_rank = group.released().next_back().map_or(0, |last| last.rank + 1);
    // An id that is given twice is released twice.
    let mut releases = Vec::new();
    let mut counts = BTreeMap::<StreamId, u64>::new();
    for id in request.ids {
        let former = match counts.get(&id).copied().or_else(|| group.pending(id).map(Pending::count)) {
            Some(count) => count,
            None if request.forces && stream.get(id).is_some() => 0,
            None => continue,
        };
        let count = match request.count {
            Count::Decrement => former.saturating_sub(1),
            Count::Keep => former,
            Count::Set(count) => count,
        };
        counts.insert(id, count);
        releases.push(Release { id, rank: first_rank + releases.len() as u64, count });
    }
    if !releases.is_empty() {
        change(ctx, key, StreamChange::PutReleased { group: name, releases: Items::new(&releases) });
    }
    Ok(releases.len() as i64)
}
