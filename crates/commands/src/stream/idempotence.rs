//! Idempotent producers: IDMP and IDMPAUTO of XADD, XCFGSET and XIDMPRECORD.
//!
//! A producer gives each message an idempotent id (iid). While the stream remembers the iid, sending the
//! message again adds nothing and returns the id of the first entry.

use super::{ROW, change, ids, stream_of};
use crate::error::{CommandError, Outcome, answer, integer};
use crate::table::{KeyFlags, KeySpec, Keys};
use crate::{Args, Command, Flags, Run, WriteCtx};
pub use effect::IdempotenceLimits;
use effect::{Idempotence, StreamChange, StreamId};
use std::borrow::Cow;
use stdx::Wall;
use store::{Producers, Stream};
use xxhash_rust::xxh3::Xxh3Default;

const BASE: Command = Command {
    flags: Flags::WRITE.with(Flags::FAST),
    keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::UPDATE))]),
    ..ROW
};

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "xcfgset",
        arity: -2,
        since: "8.6.0",
        complexity: "O(N) in the number of idempotent IDs, which a change discards.",
        summary: "Sets how long a stream remembers idempotent IDs, and how many for each producer.",
        run: Run::Write(|ctx, args, reply| answer(configure(ctx, args).map(|()| reply.ok()), reply)),
        ..BASE
    },
    Command {
        name: "xidmprecord",
        arity: 5,
        flags: BASE.flags.with(Flags::DENYOOM),
        since: "8.6.2",
        complexity: "O(log N) in the number of idempotent IDs.",
        summary: "Records a producer's idempotent ID for an existing message.",
        run: Run::Write(|ctx, args, reply| answer(record(ctx, args).map(|()| reply.ok()), reply)),
        ..BASE
    },
];

/// About the most expired iids that one command removes. The next one continues.
const EXPIRED_MAX: usize = 1_024;

/// What identifies a message.
pub(super) struct Message<'a> {
    pub(super) producer: &'a [u8],
    pub(super) iid: Cow<'a, [u8]>,
}

impl Message<'_> {
    /// The entry that it has already made.
    pub(super) fn entry(&self, stream: &Stream, now: Wall) -> Option<StreamId> {
        stream.producers().entry(self.producer, &self.iid, now)
    }

    /// Records that it has made this entry.
    pub(super) fn record(&self, ctx: &mut WriteCtx<'_>, key: &[u8], id: StreamId) -> Outcome<()> {
        let producer = self.producer;
        let iid = &*self.iid;
        let producers = producers_of(ctx, key)?;
        let mut state = producers.state();
        if let Some(oldest) = producers.displaced_by(producer, iid).map(<[u8]>::to_vec) {
            change(ctx, key, StreamChange::RemoveIid { producer, iid: &oldest });
        }
        change(ctx, key, StreamChange::PutIid { producer, iid, id });
        state.added = state.added.saturating_add(1);
        change(ctx, key, StreamChange::SetIdempotence(state));
        Ok(())
    }
}

/// The iid that IDMPAUTO gives these fields and values, whatever the order of the pairs. It equals Redis's,
/// so that a message is still recognised after its stream has moved from there.
pub fn iid_of(fields: &[&[u8]]) -> Vec<u8> {
    let halves = |hash: u128| [hash as u64, (hash >> 64) as u64];
    let mut sums = [0u64; 2];
    let mut parity = 0;
    for pair in fields.as_chunks::<2>().0 {
        let mut hasher = Xxh3Default::new();
        [pair[0], &(pair[0].len() as u64).to_le_bytes(), pair[1]].iter().for_each(|part| hasher.update(part));
        let hash = hasher.digest128();
        parity ^= hash;
        sums = [0, 1].map(|at| sums[at].wrapping_add(halves(hash)[at]));
    }
    [0, 1].map(|at| (sums[at] ^ halves(parity)[1 - at].rotate_left(1)).to_le_bytes()).concat()
}

fn producers_of<'c>(ctx: &'c WriteCtx<'_>, key: &[u8]) -> Outcome<&'c Producers> {
    stream_of(ctx.peek(key))?.map(Stream::producers).ok_or(CommandError::NoSuchKey)
}

/// Gives a stream that was just created the limits of the node's directives.
pub(super) fn adopt_limits(ctx: &mut WriteCtx<'_>, key: &[u8]) {
    let state = Idempotence { limits: ctx.idempotence, ..Idempotence::INITIAL };
    if state != Idempotence::INITIAL {
        change(ctx, key, StreamChange::SetIdempotence(state));
    }
}

pub(super) fn count_duplicate(ctx: &mut WriteCtx<'_>, key: &[u8]) -> Outcome<()> {
    let mut state = producers_of(ctx, key)?.state();
    state.duplicates = state.duplicates.saturating_add(1);
    change(ctx, key, StreamChange::SetIdempotence(state));
    Ok(())
}

/// The change that frees expired iids, if there are any.
pub(super) fn expiry(stream: Option<&Stream>, now: Wall) -> Option<StreamChange<'static>> {
    Some(StreamChange::TrimIids { through: stream?.producers().expired(now).take(EXPIRED_MAX).last()? })
}

fn configure(ctx: &mut WriteCtx<'_>, args: Args<'_>) -> Outcome<()> {
    let key = args.at(1);
    let state = stream_of(ctx.get(key))?.ok_or(CommandError::NoSuchKey)?.producers().state();
    if args.len() == 2 {
        return Err(CommandError::Other("At least one parameter must be specified"));
    }
    let mut seconds = None;
    let mut iids = None;
    for pair in args.tail(2).chunks(2) {
        let [option, value] = pair else { return Err(CommandError::Syntax) };
        let known = [
            ("IDMP-DURATION", &mut seconds, IdempotenceLimits::MAX.seconds, "seconds"),
            ("IDMP-MAXSIZE", &mut iids, IdempotenceLimits::MAX.iids, "entries"),
        ];
        let found = known.into_iter().find(|(name, ..)| option.eq_ignore_ascii_case(name.as_bytes()));
        let (name, given, max, unit) = found.ok_or(CommandError::Syntax)?;
        if given.is_some() {
            return Err(CommandError::Echo(format!("{name} specified multiple times")));
        }
        *given = u64::try_from(integer(value)?).ok().filter(|number| (1..=max).contains(number));
        if given.is_none() {
            return Err(CommandError::Echo(format!("{name} must be between 1 and {max} {unit}")));
        }
    }
    let limits = IdempotenceLimits {
        seconds: seconds.unwrap_or(state.limits.seconds),
        iids: iids.unwrap_or(state.limits.iids),
    };
    if limits != state.limits {
        change(ctx, key, StreamChange::TrimIids { through: StreamId::MAX });
        change(ctx, key, StreamChange::SetIdempotence(Idempotence { limits, ..state }));
    }
    Ok(())
}

fn record(ctx: &mut WriteCtx<'_>, args: Args<'_>) -> Outcome<()> {
    let now = ctx.now;
    let key = args.at(1);
    let id = ids::exact(args.at(4))?;
    let producer = non_empty(args.at(2), "producer ID must be non-empty")?;
    let message = Message { producer, iid: non_empty(args.at(3), "idempotent ID must be non-empty")?.into() };
    let stream = stream_of(ctx.get(key))?.ok_or(CommandError::NoSuchKey)?;
    stream.get(id).ok_or(CommandError::Other("No such message in stream"))?;
    match message.entry(stream, now) {
        None => message.record(ctx, key, id),
        Some(known) if known == id => Ok(()),
        Some(_) => {
            Err(CommandError::Other("IID already exists for this producer with a different stream ID"))
        }
    }
}

pub(super) fn non_empty<'a>(arg: &'a [u8], error: &'static str) -> Outcome<&'a [u8]> {
    if arg.is_empty() { Err(CommandError::Other(error)) } else { Ok(arg) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected bytes are from a DUMP of Redis 8.8.
    #[test]
    fn automatic_iids_are_those_of_redis() {
        let expected = b"e2\x0e?\x13\xa7\x1fR\xe0ac&\xfa\xb8\x99p";
        assert_eq!(iid_of(&[b"a", b"b", b"c", b"d"]), expected);
        assert_eq!(iid_of(&[b"c", b"d", b"a", b"b"]), expected);
        assert_eq!(iid_of(&[b"a", b"b", b"a", b"b"]), b"$.\x89\xab\xe8K;\xb5\xc4N\xcc\rk\xac\xf7S");
    }
}
