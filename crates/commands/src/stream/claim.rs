//! XCLAIM and XAUTOCLAIM: a consumer takes over what is pending for others.

use super::pending::{idle_of, one_more};
use super::{ROW, change, group_of, ids, reply_entry, reply_id};
use crate::error::{CommandError, Outcome, answer};
use crate::table::{EventRule, KeyFlags, KeySpec, Keys};
use crate::{Args, Command, Flags, Run, WriteCtx};
use effect::{Delivery, Items, StreamChange, StreamId};
use protocol::Reply;
use std::collections::{BTreeMap, BTreeSet};
use stdx::Wall;
use store::{Group, Stream};

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "xclaim",
        arity: -6,
        flags: Flags::WRITE.with(Flags::FAST),
        keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::UPDATE))]),
        since: "5.0.0",
        complexity: "O(log N) with N being the number of messages in the PEL of the consumer group.",
        summary: "Changes, or acquires, ownership of a message in a consumer group, as if the message was \
            delivered a consumer group member.",
        tips: &["nondeterministic_output"],
        event: EventRule { adds_consumer: true, ..EventRule::OWN },
        run: Run::Write(|ctx, args, reply| answer(claim(ctx, args, reply), reply)),
        ..ROW
    },
    Command {
        name: "xautoclaim",
        arity: -6,
        flags: Flags::WRITE.with(Flags::FAST),
        keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::DELETE))]),
        since: "6.2.0",
        complexity: "O(1) if COUNT is small.",
        summary: "Changes, or acquires, ownership of messages in a consumer group, as if the messages were \
            delivered to as consumer group member.",
        tips: &["nondeterministic_output"],
        event: EventRule { adds_consumer: true, ..EventRule::OWN },
        run: Run::Write(|ctx, args, reply| answer(claim_next(ctx, args, reply), reply)),
        ..ROW
    },
];

/// Entries that XAUTOCLAIM claims at most without a COUNT.
const COUNT_DEFAULT: i64 = 100;
/// Pending entries that XAUTOCLAIM looks at for each that it may claim.
const ATTEMPTS_FACTOR: u64 = 10;
/// Greatest COUNT of XAUTOCLAIM: Redis allocates an array of that many ids.
const COUNT_MAX: i64 = i64::MAX / 16;

/// Entries that are claimed, and those that no longer exist.
#[derive(Default)]
struct Claim {
    claimed: Vec<Delivery>,
    gone: Vec<StreamId>,
}

impl Claim {
    /// Emits the claim: the consumer is marked as seen, and the claimed entries become pending for it.
    fn apply(&self, ctx: &mut WriteCtx<'_>, key: &[u8], group: &[u8], consumer: &[u8], active: Option<Wall>) {
        let now = ctx.now;
        if !self.gone.is_empty() {
            change(ctx, key, StreamChange::RemovePending { group, ids: Items::new(&self.gone) });
        }
        let active = if self.claimed.is_empty() { active } else { Some(now) };
        change(ctx, key, StreamChange::PutConsumer { group, consumer, seen: now, active });
        if !self.claimed.is_empty() {
            let deliveries = Items::new(&self.claimed);
            change(ctx, key, StreamChange::PutPending { group, consumer, deliveries });
        }
    }
}

/// The options of XCLAIM.
struct Options {
    ids: Vec<StreamId>,
    idle_min: i64,
    /// When the entries count as delivered.
    at: Wall,
    count: Option<u64>,
    forces: bool,
    only_ids: bool,
    last: StreamId,
}

impl Options {
    fn parse(args: Args<'_>, now: Wall) -> Outcome<Options> {
        let idle_min = idle_min(args, "Invalid min-idle-time argument for XCLAIM")?;
        let ids: Vec<StreamId> = args.tail(5).iter().map_while(|arg| ids::exact(arg).ok()).collect();
        let mut at = None;
        let mut count = None;
        let mut last = StreamId::MIN;
        let mut forces = false;
        let mut only_ids = false;
        let mut argv = args.tail(5 + ids.len()).iter().copied();
        let number = |arg, error| protocol::parse_i64(arg).ok_or(CommandError::Other(error));
        while let Some(arg) = argv.next() {
            if arg.eq_ignore_ascii_case(b"force") {
                forces = true;
                continue;
            } else if arg.eq_ignore_ascii_case(b"justid") {
                only_ids = true;
                continue;
            }
            let value = argv.next().ok_or_else(|| unrecognized(arg))?;
            if arg.eq_ignore_ascii_case(b"idle") {
                let idle = number(value, "Invalid IDLE option argument for XCLAIM")?;
                at = Some(now.0.cast_signed().wrapping_sub(idle));
            } else if arg.eq_ignore_ascii_case(b"time") {
                at = Some(number(value, "Invalid TIME option argument for XCLAIM")?);
            } else if arg.eq_ignore_ascii_case(b"retrycount") {
                let times = number(value, "Invalid RETRYCOUNT option argument for XCLAIM")?;
                count = u64::try_from(times).ok();
            } else if arg.eq_ignore_ascii_case(b"lastid") {
                last = ids::exact(value)?;
            } else {
                return Err(unrecognized(arg));
            }
        }
        // An impossible time may come from a skewed client clock: use the current time.
        let at = at.and_then(|at| u64::try_from(at).ok()).filter(|at| *at <= now.0).map_or(now, Wall);
        Ok(Options { ids, idle_min, at, count, forces, only_ids, last })
    }
}

fn unrecognized(arg: &[u8]) -> CommandError {
    CommandError::Echo(format!("Unrecognized XCLAIM option '{}'", String::from_utf8_lossy(arg)))
}

/// Milliseconds that an entry has to have been idle.
fn idle_min(args: Args<'_>, error: &'static str) -> Outcome<i64> {
    protocol::parse_i64(args.at(4)).map(|idle| idle.max(0)).ok_or(CommandError::Other(error))
}

fn claim(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) -> Outcome<()> {
    let now = ctx.now;
    let key = args.at(1);
    let name = args.at(2);
    let consumer = args.at(3);
    let (stream, group) = group_of(ctx.read(key), key, name)?;
    let options = Options::parse(args, now)?;
    let last = group.last_id();
    let read = group.entries_read();
    let active = group.consumer(consumer).and_then(store::Consumer::active);
    let claim = claim_each(stream, group, &options, now, reply);
    if options.last > last {
        change(ctx, key, StreamChange::PutGroup { group: name, last: options.last, read });
    }
    claim.apply(ctx, key, name, consumer, active);
    Ok(())
}

/// Works out the claim for each id, and writes the reply.
fn claim_each(stream: &Stream, group: &Group, options: &Options, now: Wall, reply: &mut Reply<'_>) -> Claim {
    let mut claim = Claim::default();
    // Claimed ids with their positions, and deleted ids; trees, as there may be very many.
    let mut places = BTreeMap::<StreamId, usize>::new();
    let mut gone = BTreeSet::new();
    let begin = reply.array_begin();
    let mut len = 0;
    for id in &options.ids {
        let pending = group.pending(*id);
        let Some(entry) = stream.get(*id) else {
            if pending.is_some() && gone.insert(*id) {
                claim.gone.push(*id);
            }
            continue;
        };
        // An id that is given twice was claimed a moment ago.
        let earlier = places.get(id).copied();
        let (idle, former_count) = match (earlier, pending) {
            (Some(place), _) => {
                let former = claim.claimed[place];
                (Some(now.0.cast_signed() - former.at.0.cast_signed()), former.count)
            }
            (None, Some(pending)) => (idle_of(pending, now), pending.count()),
            (None, None) if options.forces => (None, 1),
            (None, None) => continue,
        };
        if options.idle_min > 0 && idle.is_some_and(|idle| idle < options.idle_min) {
            continue;
        }
        let count =
            options.count.unwrap_or(if options.only_ids { former_count } else { one_more(former_count) });
        let delivery = Delivery { id: *id, at: options.at, count };
        match earlier {
            Some(place) => claim.claimed[place] = delivery,
            None => {
                places.insert(*id, claim.claimed.len());
                claim.claimed.push(delivery);
            }
        }
        if options.only_ids {
            reply_id(reply, *id);
        } else {
            reply_entry(reply, &entry);
        }
        len += 1;
    }
    reply.array_end(begin, len);
    claim
}

fn claim_next(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) -> Outcome<()> {
    let now = ctx.now;
    let key = args.at(1);
    let name = args.at(2);
    let consumer = args.at(3);
    let idle_min = idle_min(args, "Invalid min-idle-time argument for XAUTOCLAIM")?;
    let start = ids::interval_start(args.at(5))?;
    let mut count = COUNT_DEFAULT;
    let mut only_ids = false;
    let mut argv = args.tail(6).iter().peekable();
    while let Some(arg) = argv.next() {
        if arg.eq_ignore_ascii_case(b"count") && argv.peek().is_some() {
            let number = argv.next().and_then(|arg| protocol::parse_i64(arg));
            count = number
                .filter(|count| (1..=COUNT_MAX).contains(count))
                .ok_or(CommandError::Other("COUNT must be > 0"))?;
        } else if arg.eq_ignore_ascii_case(b"justid") {
            only_ids = true;
        } else {
            return Err(CommandError::Syntax);
        }
    }
    let (stream, group) = group_of(ctx.read(key), key, name)?;
    let active = group.consumer(consumer).and_then(store::Consumer::active);
    let (claim, next) = claim_some(stream, group, start, count.unsigned_abs(), idle_min, only_ids, now);
    reply.array(3);
    reply_id(reply, next);
    reply.array(claim.claimed.len());
    for delivery in &claim.claimed {
        match stream.get(delivery.id) {
            Some(entry) if !only_ids => reply_entry(reply, &entry),
            _ => reply_id(reply, delivery.id),
        }
    }
    reply.array(claim.gone.len());
    claim.gone.iter().for_each(|id| reply_id(reply, *id));
    claim.apply(ctx, key, name, consumer, active);
    Ok(())
}

/// Claims sufficiently idle pending entries from `start` on, up to the count; also returns the next cursor.
fn claim_some(
    stream: &Stream,
    group: &Group,
    start: StreamId,
    count: u64,
    idle_min: i64,
    only_ids: bool,
    now: Wall,
) -> (Claim, StreamId) {
    let mut claim = Claim::default();
    let mut left = count;
    let mut attempts = count.saturating_mul(ATTEMPTS_FACTOR);
    let mut pending = group.pending_range(start..=StreamId::MAX);
    while attempts > 0
        && left > 0
        && let Some((id, pending)) = pending.next()
    {
        attempts -= 1;
        if stream.get(id).is_none() {
            claim.gone.push(id);
        } else if idle_min > 0 && idle_of(pending, now).is_some_and(|idle| idle < idle_min) {
            continue;
        } else {
            let count = if only_ids { pending.count() } else { one_more(pending.count()) };
            claim.claimed.push(Delivery { id, at: now, count });
        }
        left -= 1;
    }
    let next = pending.next().map_or(StreamId::MIN, |(id, _)| id);
    (claim, next)
}
