//! Intersections, unions and differences, shown or stored.
//!
//! All keys must be at one primary.

use super::{ROW, set_of};
use crate::error::{CommandError, Outcome, answer, answer_integer};
use crate::table::{KeyFlags, KeySpec, Keys, ValueFrom};
use crate::{Args, Command, Flags, ReadCtx, Run, WriteCtx};
use effect::Kind;
use protocol::Reply;
use stdx::hash::BytesSet;
use store::{EntryRef, SetRef};

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "sinter",
        arity: -2,
        flags: Flags::READONLY,
        keys: Keys(&[KeySpec::range(1, -1, KeyFlags::RO.with(KeyFlags::ACCESS))]),
        since: "1.0.0",
        complexity: "O(N*M) worst case where N is the cardinality of the smallest set and M is the number of sets.",
        summary: "Returns the intersect of multiple sets.",
        tips: &["nondeterministic_output_order"],
        run: Run::Read(|ctx, args, reply| answer(show(ctx, args, Operation::Intersection, reply), reply)),
        ..ROW
    },
    Command {
        name: "sintercard",
        arity: -3,
        flags: Flags::READONLY.with(Flags::MOVABLE_KEYS),
        keys: Keys(&[KeySpec::counted(1, KeyFlags::RO.with(KeyFlags::ACCESS))]),
        since: "7.0.0",
        complexity: "O(N*M) worst case where N is the cardinality of the smallest set and M is the number of sets.",
        summary: "Returns the number of members of the intersect of multiple sets.",
        run: Run::Read(|ctx, args, reply| answer_integer(count_intersection(ctx, args), reply)),
        ..ROW
    },
    Command {
        name: "sunion",
        arity: -2,
        flags: Flags::READONLY,
        keys: Keys(&[KeySpec::range(1, -1, KeyFlags::RO.with(KeyFlags::ACCESS))]),
        since: "1.0.0",
        complexity: "O(N) where N is the total number of elements in all given sets.",
        summary: "Returns the union of multiple sets.",
        tips: &["nondeterministic_output_order"],
        run: Run::Read(|ctx, args, reply| answer(show(ctx, args, Operation::Union, reply), reply)),
        ..ROW
    },
    Command {
        name: "sdiff",
        arity: -2,
        flags: Flags::READONLY,
        keys: Keys(&[KeySpec::range(1, -1, KeyFlags::RO.with(KeyFlags::ACCESS))]),
        since: "1.0.0",
        complexity: "O(N) where N is the total number of elements in all given sets.",
        summary: "Returns the difference of multiple sets.",
        tips: &["nondeterministic_output_order"],
        run: Run::Read(|ctx, args, reply| answer(show(ctx, args, Operation::Difference, reply), reply)),
        ..ROW
    },
    Command {
        name: "sinterstore",
        arity: -3,
        flags: Flags::WRITE.with(Flags::DENYOOM),
        keys: Keys(&[
            KeySpec::at(1, KeyFlags::OW.with(KeyFlags::UPDATE)),
            KeySpec::range(2, -1, KeyFlags::RO.with(KeyFlags::ACCESS)),
        ]),
        since: "1.0.0",
        complexity: "O(N*M) worst case where N is the cardinality of the smallest set and M is the number of sets.",
        summary: "Stores the intersect of multiple sets in a key.",
        value_from: ValueFrom::Keys,
        run: Run::Write(|ctx, args, reply| answer_integer(store(ctx, args, Operation::Intersection), reply)),
        ..ROW
    },
    Command {
        name: "sunionstore",
        arity: -3,
        flags: Flags::WRITE.with(Flags::DENYOOM),
        keys: Keys(&[
            KeySpec::at(1, KeyFlags::OW.with(KeyFlags::UPDATE)),
            KeySpec::range(2, -1, KeyFlags::RO.with(KeyFlags::ACCESS)),
        ]),
        since: "1.0.0",
        complexity: "O(N) where N is the total number of elements in all given sets.",
        summary: "Stores the union of multiple sets in a key.",
        value_from: ValueFrom::Keys,
        run: Run::Write(|ctx, args, reply| answer_integer(store(ctx, args, Operation::Union), reply)),
        ..ROW
    },
    Command {
        name: "sdiffstore",
        arity: -3,
        flags: Flags::WRITE.with(Flags::DENYOOM),
        keys: Keys(&[
            KeySpec::at(1, KeyFlags::OW.with(KeyFlags::UPDATE)),
            KeySpec::range(2, -1, KeyFlags::RO.with(KeyFlags::ACCESS)),
        ]),
        since: "1.0.0",
        complexity: "O(N) where N is the total number of elements in all given sets.",
        summary: "Stores the difference of multiple sets in a key.",
        value_from: ValueFrom::Keys,
        run: Run::Write(|ctx, args, reply| answer_integer(store(ctx, args, Operation::Difference), reply)),
        ..ROW
    },
];

/// A set operation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    Intersection,
    Union,
    Difference,
}

fn show(ctx: &mut ReadCtx<'_>, args: Args<'_>, operation: Operation, reply: &mut Reply<'_>) -> Outcome<()> {
    let keys = args.tail(1);
    for key in keys {
        set_of(ctx.get(key))?;
    }
    let mark = reply.array_begin();
    let mut count = 0;
    combine(keys, |key| ctx.peek(key), operation, &mut |member| {
        reply.bulk(member);
        count += 1;
        true
    });
    reply.set_end(mark, count);
    Ok(())
}

fn store(ctx: &mut WriteCtx<'_>, args: Args<'_>, operation: Operation) -> Outcome<i64> {
    let keys = args.tail(2);
    for key in keys {
        set_of(ctx.read(key))?;
    }
    let mut value = ctx.new_value(Kind::Set);
    combine(keys, |key| ctx.peek(key), operation, &mut |member| {
        value.push(member);
        true
    });
    ctx.store_value(args.at(1), value)
}

fn count_intersection(ctx: &mut ReadCtx<'_>, args: Args<'_>) -> Outcome<i64> {
    let positive = protocol::parse_i64(args.at(1)).and_then(|count| usize::try_from(count).ok());
    let keys_count = positive.filter(|count| *count > 0);
    let keys_count = keys_count.ok_or(CommandError::Other("numkeys should be greater than 0"))?;
    let keys = args.tail(2).get(..keys_count);
    let keys = keys.ok_or(CommandError::Other("Number of keys can't be greater than number of args"))?;
    let mut limit = 0;
    let mut options = args.tail(2 + keys_count).chunks(2);
    for option in &mut options {
        let [name, number] = option else { return Err(CommandError::Syntax) };
        if !name.eq_ignore_ascii_case(b"limit") {
            return Err(CommandError::Syntax);
        }
        let number = protocol::parse_i64(number).and_then(|number| u64::try_from(number).ok());
        limit = number.ok_or(CommandError::Other("LIMIT can't be negative"))?;
    }
    for key in keys {
        set_of(ctx.get(key))?;
    }
    let mut count = 0;
    combine(keys, |key| ctx.peek(key), Operation::Intersection, &mut |_| {
        count += 1;
        count != limit
    });
    Ok(count as i64)
}

/// For a difference, given the sets' lengths: whether looking up the other sets' members in the first is
/// cheaper than looking up its members in all the others.
pub(crate) fn is_less_by_theirs(first: usize, others: impl ExactSizeIterator<Item = usize>) -> bool {
    let one_by_one = first.saturating_mul(others.len());
    first + others.sum::<usize>() < one_by_one
}

/// For a union, given the sets' lengths: the few large ones in which members are looked up, so that theirs need not
/// be copied.
pub(crate) fn searched_sets(lens: impl Iterator<Item = usize>) -> Vec<usize> {
    const LEN_MIN: usize = 1_024;
    const SETS_MAX: usize = 8;
    let mut large: Vec<_> = lens.zip(0..).filter(|(len, _)| *len >= LEN_MIN).collect();
    large.sort_unstable();
    large.into_iter().rev().take(SETS_MAX).map(|(_, at)| at).collect()
}

/// Visits each member of the result once, until `visit` stops it. The caller has checked the types of the
/// keys.
fn combine<'c>(
    keys: &[&[u8]],
    look: impl Fn(&[u8]) -> Option<EntryRef<'c>>,
    operation: Operation,
    visit: &mut dyn FnMut(&[u8]) -> bool,
) {
    let mut keys = keys.to_vec();
    if operation == Operation::Intersection {
        keys.sort_unstable();
        keys.dedup();
    }
    let sets: Vec<Option<SetRef<'c>>> = keys.iter().map(|key| set_of(look(key)).ok().flatten()).collect();
    match operation {
        Operation::Union => {
            let mut seen: BytesSet<Vec<u8>> = BytesSet::default();
            let sets: Vec<_> = sets.into_iter().flatten().collect();
            let searched = searched_sets(sets.iter().map(SetRef::len));
            for (at, set) in sets.iter().enumerate() {
                let is_remembered = !searched.contains(&at) && at + 1 < sets.len();
                let more = set.try_for_each(&mut |member| {
                    if seen.contains(member)
                        || searched.iter().any(|other| *other < at && sets[*other].contains(member))
                    {
                        return true;
                    }
                    if is_remembered {
                        seen.insert(member.to_vec());
                    }
                    visit(member)
                });
                if !more {
                    return;
                }
            }
        }
        Operation::Intersection => {
            let Some(mut sets) = sets.into_iter().collect::<Option<Vec<SetRef<'_>>>>() else { return };
            sets.sort_by_key(SetRef::len);
            let Some((least, others)) = sets.split_first() else { return };
            least.try_for_each(&mut |member| {
                !others.iter().all(|other| other.contains(member)) || visit(member)
            });
        }
        Operation::Difference => {
            let Some((Some(first), others)) = sets.split_first() else { return };
            let others: Vec<SetRef<'_>> = others.iter().flatten().copied().collect();
            let mut gone: BytesSet<Vec<u8>> = BytesSet::default();
            let by_theirs = is_less_by_theirs(first.len(), others.iter().map(SetRef::len));
            if by_theirs {
                for other in &others {
                    other.try_for_each(&mut |member| {
                        if first.contains(member) {
                            gone.insert(member.to_vec());
                        }
                        true
                    });
                }
            }
            first.try_for_each(&mut |member| {
                let is_gone = match by_theirs {
                    true => gone.contains(member),
                    false => others.iter().any(|other| other.contains(member)),
                };
                is_gone || visit(member)
            });
        }
    }
}
