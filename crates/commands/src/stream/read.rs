//! XREAD and XREADGROUP: entries of several streams, from where the reader or its group is.

use super::pending::one_more;
use super::{
    ROW, change, group_of, ids, lag, reply_entries, reply_entry, reply_id, reply_id_and_fields, stream_of,
};
use crate::blocking::{milliseconds, null_array, wait};
use crate::error::{CommandError, Outcome, answer, integer};
use crate::table::{BY_NOW, Blocking, Consuming, EventRule, KeyFlags, KeyLookup, KeySpec, Keys, Wait};
use crate::{Args, Command, Flags, ReadCtx, Run, WriteCtx};
use effect::{Delivery, Items, Kind, StreamChange, StreamId};
use protocol::{Reply, Version};
use stdx::Wall;
use store::{Consumer, EntryRef, Group, Stream, StreamEntry};

/// The options that take arguments, and how many.
const OPTIONS: &[(&str, usize)] = &[("BLOCK", 1), ("CLAIM", 1), ("COUNT", 1), ("GROUP", 2)];

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "xread",
        arity: -4,
        flags: Flags::READONLY.with(Flags::BLOCKING).with(Flags::MOVABLE_KEYS),
        keys: Keys(&[KeySpec::halved(1, "STREAMS", OPTIONS, KeyFlags::RO.with(KeyFlags::ACCESS))]),
        since: "5.0.0",
        complexity: "For each stream mentioned: O(N) with N being the number of elements being returned, it \
            means that XREAD-ing with a fixed COUNT is O(1). Note that when the BLOCK option is used, XADD will \
            pay O(M) time in order to serve the M clients blocked on the stream getting new data.",
        summary: "Returns messages from multiple streams with IDs greater than the ones requested. Blocks until \
            a message is available otherwise.",
        run: Run::Blocking(&XREAD),
        ..ROW
    },
    Command {
        name: "xreadgroup",
        arity: -7,
        flags: Flags::WRITE.with(Flags::BLOCKING).with(Flags::MOVABLE_KEYS),
        keys: Keys(&[KeySpec::halved(4, "STREAMS", OPTIONS, KeyFlags::RO.with(KeyFlags::ACCESS))]),
        since: "5.0.0",
        complexity: "For each stream mentioned: O(M) with M being the number of elements returned. If M is \
            constant (e.g. always asking for the first 10 elements with COUNT), you can consider it O(1). On the \
            other side when XREADGROUP blocks, XADD will pay the O(N) time in order to serve the N clients \
            blocked on the stream getting new data.",
        summary: "Returns new or historical messages from a stream for a consumer in a group. Blocks until a \
            message is available otherwise.",
        event: EventRule { adds_consumer: true, ..EventRule::OWN },
        run: Run::Blocking(&XREADGROUP),
        ..ROW
    },
];

const XREAD: Blocking = Blocking {
    attempt: Run::Read(|ctx, args, reply| answer(read(ctx, args, reply), reply)),
    wait: |args| wait_of(args, false),
    ready: xread_ready,
    nothing: null_array,
    on_some: Some(on_some_streams),
    // Only a client that goes on to wait has to remember what `$` stood for.
    key_lookup: Some(KeyLookup { is_needed: |id, is_split| id == BY_NOW && !is_split, find: resolved }),
    takes: None,
    group: None,
    kind: Some(Kind::Stream),
    wants_token: None,
};

/// A blocked client is also woken when its group or the key is deleted.
const XREADGROUP: Blocking = Blocking {
    attempt: Run::Write(|ctx, args, reply| answer(read_group(ctx, args, reply), reply)),
    wait: |args| wait_of(args, true),
    ready: xreadgroup_ready,
    // One primary looks at all groups before it gives anything to the consumer.
    key_lookup: Some(KeyLookup { is_needed: |_, is_split| is_split, find: checked }),
    group: Some(consuming),
    kind: None,
    ..XREAD
};

/// The arguments of XREAD and XREADGROUP.
struct Request<'a> {
    count: usize,
    /// The BLOCK timeout in milliseconds, if given.
    block: Option<u64>,
    /// The least idle time of CLAIM in milliseconds, if given.
    claim: Option<u64>,
    no_ack: bool,
    group: &'a [u8],
    consumer: &'a [u8],
    keys: &'a [&'a [u8]],
    ids: &'a [&'a [u8]],
}

impl<'a> Request<'a> {
    fn parse(args: Args<'a>, of_group: bool) -> Outcome<Request<'a>> {
        let mut count = 0;
        let mut block = None;
        let mut no_ack = false;
        let mut group = None;
        let mut streams = None;
        let mut claim = None;
        let mut at = 1;
        while let Some(arg) = args.get(at) {
            let more = args.len() - at - 1;
            if arg.eq_ignore_ascii_case(b"block") && more > 0 {
                block = Some(milliseconds(args.at(at + 1))?);
                at += 1;
            } else if arg.eq_ignore_ascii_case(b"count") && more > 0 {
                count = integer(args.at(at + 1))?.max(0);
                at += 1;
            } else if arg.eq_ignore_ascii_case(b"claim") && more > 0 {
                only_of_group("CLAIM", of_group)?;
                claim = Some(idle_min(args.at(at + 1))?);
                at += 1;
            } else if arg.eq_ignore_ascii_case(b"streams") && more > 0 {
                streams = Some(args.tail(at + 1));
                break;
            } else if arg.eq_ignore_ascii_case(b"group") && more > 1 {
                only_of_group("GROUP", of_group)?;
                group = Some((args.at(at + 1), args.at(at + 2)));
                at += 2;
            } else if arg.eq_ignore_ascii_case(b"noack") {
                only_of_group("NOACK", of_group)?;
                no_ack = true;
            } else {
                return Err(CommandError::Syntax);
            }
            at += 1;
        }
        let streams = streams.ok_or(CommandError::Syntax)?;
        if streams.len() % 2 == 1 {
            let (name, id) =
                if of_group { ("xreadgroup", "ID or '>'") } else { ("xread", "ID, '+', or '$'") };
            return Err(CommandError::Echo(format!(
                "Unbalanced '{name}' list of streams: for each stream key an {id} must be specified."
            )));
        }
        if of_group && group.is_none() {
            return Err(CommandError::Other("Missing GROUP option for XREADGROUP"));
        }
        let (group, consumer) = group.unwrap_or_default();
        let (keys, ids) = streams.split_at(streams.len() / 2);
        let count = if count == 0 { usize::MAX } else { count as usize };
        Ok(Request { count, block, claim, no_ack, group, consumer, keys, ids })
    }

    /// Whether `>` finds anything: new entries, or some to claim.
    fn finds_any(&self, stream: &Stream, group: &Group, now: Wall) -> bool {
        stream.newest_id().is_some_and(|newest| newest > group.last_id())
            || self.claim.is_some_and(|idle_min| stream.claimable(group, idle_min, now).next().is_some())
    }

    /// Keys with their ids.
    fn streams(&self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> + use<'a> {
        self.keys.iter().copied().zip(self.ids.iter().copied())
    }
}

fn idle_min(arg: &[u8]) -> Outcome<u64> {
    let idle = protocol::parse_i64(arg)
        .ok_or(CommandError::Other("min-idle-time is not an integer or out of range"))?;
    u64::try_from(idle).map_err(|_| CommandError::Other("min-idle-time must be a positive integer"))
}

fn consuming(args: Args<'_>) -> Consuming<'_> {
    Request::parse(args, true)
        .map(|Request { group, claim, .. }| Consuming { group, claim })
        .unwrap_or_default()
}

fn only_of_group(option: &str, of_group: bool) -> Outcome<()> {
    if of_group {
        return Ok(());
    }
    Err(CommandError::Echo(format!(
        "The {option} option is only supported by XREADGROUP. You called XREAD instead."
    )))
}

fn wait_of(args: Args<'_>, of_group: bool) -> Result<Wait, String> {
    let request = Request::parse(args, of_group).map_err(|error| error.to_string())?;
    Ok(request.block.map_or(Wait::No, wait))
}

/// The same command, restricted to the streams at `positions`.
fn on_some_streams(args: Args<'_>, positions: &[usize]) -> Vec<Vec<u8>> {
    let is_of_group = args.at(0).eq_ignore_ascii_case(b"xreadgroup");
    let Ok(request) = Request::parse(args, is_of_group) else { return Vec::new() };
    let half = request.keys.len();
    let keys = positions.iter().map(|at| args.at(*at));
    let ids = positions.iter().map(|at| args.at(*at + half));
    args.iter().take(args.len() - 2 * half).chain(keys).chain(ids).map(<[u8]>::to_vec).collect()
}

/// Builds the reply: streams without entries are left out, and if all are, nothing is written.
struct Streams {
    before: usize,
    begin: protocol::Mark,
    len: usize,
}

impl Streams {
    fn begin(reply: &mut Reply<'_>) -> Streams {
        let before = reply.len();
        Streams { before, begin: reply.array_begin(), len: 0 }
    }

    /// One more stream; its entries follow.
    fn next(&mut self, reply: &mut Reply<'_>, key: &[u8]) {
        self.len += 1;
        if reply.version() == Version::Resp2 {
            reply.array(2);
        }
        reply.bulk(key);
    }

    fn end(self, reply: &mut Reply<'_>) {
        match (self.len, reply.version()) {
            (0, _) => reply.truncate(self.before),
            (len, Version::Resp2) => reply.array_end(self.begin, len),
            (len, Version::Resp3) => reply.map_end(self.begin, len),
        }
    }
}

fn read(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) -> Outcome<()> {
    let request = Request::parse(args, false)?;
    // As in Redis, checking a stream and reading it each count as a hit or miss.
    let starts = request.streams().map(|(key, id)| first_to_read(stream_of(ctx.get(key))?, id));
    let starts = starts.collect::<Outcome<Vec<_>>>()?;
    let mut streams = Streams::begin(reply);
    for (key, start) in request.keys.iter().zip(starts) {
        if let (Some(stream), Some(start)) = (stream_of(ctx.get(key))?, start) {
            streams.next(reply, key);
            reply_entries(reply, stream.range(start, StreamId::MAX), request.count);
        }
    }
    streams.end(reply);
    Ok(())
}

/// The least id that XREAD returns; `None` if the stream has no entry for it.
fn first_to_read(stream: Option<&Stream>, id: &[u8]) -> Outcome<Option<StreamId>> {
    let newest = stream.and_then(Stream::newest_id);
    // Unlike `$`, `+` is resolved by every attempt: a blocked client gets the last of several new entries.
    if id == b"+" {
        return Ok(newest);
    }
    Ok(start_of(stream, id)?.next().filter(|start| newest.is_some_and(|newest| newest >= *start)))
}

/// The id after which XREAD is to read.
fn start_of(stream: Option<&Stream>, id: &[u8]) -> Outcome<StreamId> {
    match id {
        BY_NOW => Ok(stream.map_or(StreamId::MIN, Stream::last_id)),
        b">" => Err(CommandError::Other(
            "The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.",
        )),
        id => ids::exact(id),
    }
}

/// The id of each stream, with `$` replaced. Types and ids are checked in the order of a read.
fn resolved(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let before = reply.len();
    let outcome = Request::parse(args, false).and_then(|request| {
        request.streams().try_for_each(|(key, id)| {
            let stream = stream_of(ctx.peek(key))?;
            match id {
                b"+" => reply.bulk(id),
                _ => reply_id(reply, start_of(stream, id)?),
            }
            Ok(())
        })
    });
    if outcome.is_err() {
        reply.truncate(before);
    }
    answer(outcome, reply);
}

fn xread_ready(ctx: &mut ReadCtx<'_>, args: Args<'_>) -> bool {
    let Ok(request) = Request::parse(args, false) else { return true };
    request.streams().any(|(key, id)| {
        // The key changed type while the client was blocked: it stays blocked.
        let Ok(stream) = stream_of(ctx.peek(key)) else { return false };
        !matches!(first_to_read(stream, id), Ok(None))
    })
}

/// Where XREADGROUP is to read in one stream.
enum From {
    /// What was not delivered to the group yet.
    New,
    /// What is pending for the consumer after this id.
    Pending(StreamId),
}

impl From {
    /// Where to read in the stream of this key for this group, which has to be there.
    fn checked(entry: Option<EntryRef<'_>>, key: &[u8], group: &[u8], id: &[u8]) -> Outcome<From> {
        group_of(entry, key, group).map_err(|error| match error {
            CommandError::NoGroup(text) => {
                CommandError::NoGroup(format!("{text} in XREADGROUP with GROUP option"))
            }
            other => other,
        })?;
        From::parse(id)
    }

    fn parse(id: &[u8]) -> Outcome<From> {
        match id {
            b">" => Ok(From::New),
            [symbol @ (b'$' | b'+')] => Err(CommandError::Echo(format!(
                "The {0} ID is meaningless in the context of XREADGROUP: you want to read the history of \
                this consumer by specifying a proper ID, or use the > ID to get new messages. The {0} ID \
                would just return an empty result set.",
                char::from(*symbol)
            ))),
            // The greatest id is what stands for new entries in Redis.
            id => ids::exact(id).map(|id| if id == StreamId::MAX { From::New } else { From::Pending(id) }),
        }
    }
}

/// The id for the only stream, if the group exists and the id is valid.
fn checked(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let id = Request::parse(args, true).and_then(|request| {
        let (key, id) = request.streams().next().unwrap_or_default();
        From::checked(ctx.peek(key), key, request.group, id).map(|_| id)
    });
    let outcome = id.map(|id| reply.bulk(id));
    answer(outcome, reply);
}

fn read_group(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) -> Outcome<()> {
    let request = Request::parse(args, true)?;
    let now = ctx.now;
    let from = request.streams().map(|(key, id)| From::checked(ctx.read(key), key, request.group, id));
    let from = from.collect::<Outcome<Vec<From>>>()?;
    let mut streams = Streams::begin(reply);
    for (key, from) in request.keys.iter().zip(from) {
        let (stream, group) = group_of(ctx.read(key), key, request.group)?;
        let read = match from {
            From::Pending(after) => {
                streams.next(reply, key);
                Some(redeliver(stream, group, &request, after, now, reply))
            }
            From::New if request.finds_any(stream, group, now) => {
                streams.next(reply, key);
                Some(deliver(stream, group, &request, now, reply))
            }
            From::New => None,
        };
        let consumer = group.consumer(request.consumer);
        let is_known = consumer.is_some();
        let active = consumer.and_then(Consumer::active);
        match read {
            Some(read) => read.apply(ctx, key, &request, active),
            // A blocked client retries repeatedly: an attempt that finds nothing must not wake others.
            None if is_known && request.block.is_some() => {}
            None => Read::default().apply(ctx, key, &request, active),
        }
    }
    streams.end(reply);
    Ok(())
}

/// What a read has changed.
#[derive(Default)]
struct Read {
    /// The last id that the group was given, and how many entries it has read then.
    progress: Option<(StreamId, Option<u64>)>,
    deliveries: Vec<Delivery>,
    is_active: bool,
}

impl Read {
    fn apply(&self, ctx: &mut WriteCtx<'_>, key: &[u8], request: &Request<'_>, active: Option<Wall>) {
        let (now, group, consumer) = (ctx.now, request.group, request.consumer);
        if let Some((last, read)) = self.progress {
            change(ctx, key, StreamChange::PutGroup { group, last, read });
        }
        let active = if self.is_active { Some(now) } else { active };
        change(ctx, key, StreamChange::PutConsumer { group, consumer, seen: now, active });
        if !self.deliveries.is_empty() {
            let deliveries = Items::new(&self.deliveries);
            change(ctx, key, StreamChange::PutPending { group, consumer, deliveries });
        }
    }
}

/// Writes the entries that CLAIM takes over, and then those that the group was not given yet.
fn deliver(stream: &Stream, group: &Group, request: &Request<'_>, now: Wall, reply: &mut Reply<'_>) -> Read {
    let mut delivered = Read::default();
    let begin = reply.array_begin();
    if let Some(idle_min) = request.claim {
        for (entry, pending) in stream.claimable(group, idle_min, now).take(request.count) {
            reply_with_history(reply, &entry, now.0.saturating_sub(pending.at().0), pending.count());
            delivered.deliveries.push(Delivery { id: entry.id(), at: now, count: one_more(pending.count()) });
        }
    }
    let mut last = group.last_id();
    let mut read = group.entries_read();
    let mut len = delivered.deliveries.len();
    let new = last.next().into_iter().flat_map(|start| stream.range(start, StreamId::MAX));
    for entry in new.take(request.count - len) {
        match request.claim {
            Some(_) => reply_with_history(reply, &entry, 0, 0),
            None => reply_entry(reply, &entry),
        }
        len += 1;
        read = lag::read_through(stream, read, last, entry.id());
        last = entry.id();
        delivered.progress = Some((last, read));
        if !request.no_ack {
            delivered.deliveries.push(Delivery { id: last, at: now, count: 1 });
        }
    }
    reply.array_end(begin, len);
    delivered.is_active = !delivered.deliveries.is_empty();
    delivered
}

/// Writes an entry with how long it has been idle and how often it was delivered before.
fn reply_with_history(reply: &mut Reply<'_>, entry: &StreamEntry<'_>, idle: u64, count: u64) {
    reply.array(4);
    reply_id_and_fields(reply, entry);
    reply.integer(idle.cast_signed());
    reply.integer(count.cast_signed());
}

/// Redelivers the consumer's pending entries; for deleted ones only the ids are written.
fn redeliver(
    stream: &Stream,
    group: &Group,
    request: &Request<'_>,
    after: StreamId,
    now: Wall,
    reply: &mut Reply<'_>,
) -> Read {
    let mut read = Read::default();
    let start = after.next().unwrap_or(StreamId::MAX);
    let ids = group.consumer(request.consumer).into_iter();
    let ids = ids.flat_map(|consumer| consumer.pending_range(start..=StreamId::MAX)).take(request.count);
    let begin = reply.array_begin();
    let mut len = 0;
    for (id, pending) in ids.filter_map(|id| Some((id, group.pending(id)?))) {
        len += 1;
        if let Some(entry) = stream.get(id) {
            reply_entry(reply, &entry);
            read.deliveries.push(Delivery { id, at: now, count: one_more(pending.count()) });
        } else {
            reply.array(2);
            reply_id(reply, id);
            reply.null_array();
        }
    }
    reply.array_end(begin, len);
    read
}

fn xreadgroup_ready(ctx: &mut ReadCtx<'_>, args: Args<'_>) -> bool {
    let Ok(request) = Request::parse(args, true) else { return true };
    request.streams().any(|(key, id)| match (From::parse(id), group_of(ctx.peek(key), key, request.group)) {
        (Ok(From::New), Ok((stream, group))) => request.finds_any(stream, group, ctx.now),
        _ => true,
    })
}
