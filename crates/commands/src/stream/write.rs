//! Commands that add entries and trim: XADD and XTRIM, which share their options.

use super::idempotence::{self, Message, iid_of, non_empty};
use super::ids::{self, NewId};
use super::references::{References, trim_acked, trim_with_pending};
use super::{ROW, change, reply_id, stream_of};
use crate::error::{CommandError, Outcome, answer, answer_integer, integer};
use crate::table::{EventRule, KeyFlags, KeySpec, Keys};
use crate::{Args, Command, Flags, Properties, Run, Shortcut, WriteCtx};
use effect::{Elements, StreamChange, StreamId};
use protocol::Reply;
use store::{Stream, Trim};

const BASE: Command =
    Command { event: EventRule { on_delete_entries: "xtrim", on_set_id: None, ..EventRule::OWN }, ..ROW };

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "xadd",
        arity: -5,
        shortcut: Shortcut::Batch,
        flags: Flags::WRITE.with(Flags::DENYOOM).with(Flags::FAST),
        keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::UPDATE))
            .noted("UPDATE instead of INSERT because of the optional trimming feature")]),
        since: "5.0.0",
        complexity: "O(1) when adding a new entry, O(N) when trimming where N being the number of entries evicted.",
        summary: "Appends a new message to a stream. Creates the key if it doesn't exist.",
        tips: &["nondeterministic_output"],
        properties: Properties::APPENDS_ENTRY,
        run: Run::Write(|ctx, args, reply| answer(add(ctx, args, reply), reply)),
        ..BASE
    },
    Command {
        name: "xtrim",
        arity: -4,
        flags: Flags::WRITE,
        keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::DELETE))]),
        since: "5.0.0",
        complexity: "O(N), with N being the number of evicted entries. Constant times are very small however, \
            since entries are organized in macro nodes containing multiple entries that can be released with a \
            single deallocation.",
        summary: "Deletes messages from the beginning of a stream.",
        tips: &["nondeterministic_output"],
        run: Run::Write(xtrim),
        ..BASE
    },
];

/// Most entries that an approximate trim without a LIMIT removes: a hundred blocks.
const APPROXIMATE_LIMIT: u64 = 10_000;
/// Longest entry, the sum of its fields and values (`STREAM_LISTPACK_MAX_SIZE`).
const ENTRY_BYTES_MAX: usize = 1 << 30;

/// The options of both.
#[derive(Default)]
struct Options<'a> {
    no_make: bool,
    trim: Option<Trim>,
    is_approximate: bool,
    limit: Option<u64>,
    references: Option<References>,
    /// XADD alone: the id, and where it stands.
    id: Option<(NewId, usize)>,
    /// XADD alone: the producer, with the iid unless that is to follow from the content.
    producer: Option<(&'a [u8], Option<&'a [u8]>)>,
}

impl<'a> Options<'a> {
    /// Reads the arguments after the key, up to the id if there has to be one (t_stream.c:
    /// `streamParseAddOrTrimArgsOrReply`).
    fn parse(args: Args<'a>, adds: bool) -> Outcome<Options<'a>> {
        let mut options = Options::default();
        let mut at = 2;
        while let Some(arg) = args.get(at) {
            let next = args.get(at + 1);
            if adds && arg == b"*" {
                options.id = Some((NewId::Auto, at));
                break;
            }
            if options.references.is_none()
                && let Some(references) = References::from_option(arg)
            {
                options.references = Some(references);
                at += 1;
                continue;
            }
            match next {
                Some(_) if arg.eq_ignore_ascii_case(b"maxlen") || arg.eq_ignore_ascii_case(b"minid") => {
                    at = options.parse_trim(args, at)?;
                }
                Some(limit) if arg.eq_ignore_ascii_case(b"limit") => {
                    let limit = u64::try_from(integer(limit)?);
                    let limit = limit.map_err(|_| CommandError::Other("The LIMIT argument must be >= 0."))?;
                    options.limit = Some(limit);
                    at += 2;
                }
                Some(producer) if adds && arg.eq_ignore_ascii_case(b"idmpauto") => {
                    options.set_producer(producer, None)?;
                    at += 2;
                }
                Some(producer) if adds && arg.eq_ignore_ascii_case(b"idmp") && at + 2 < args.len() => {
                    options.set_producer(producer, args.get(at + 2))?;
                    at += 3;
                }
                _ if adds && arg.eq_ignore_ascii_case(b"nomkstream") => {
                    options.no_make = true;
                    at += 1;
                }
                _ if adds => {
                    options.id = Some((ids::new_id(arg)?, at));
                    break;
                }
                _ => return Err(CommandError::Syntax),
            }
        }
        options.check(adds)
    }

    fn set_producer(&mut self, producer: &'a [u8], iid: Option<&'a [u8]>) -> Outcome<()> {
        if self.producer.replace((producer, iid)).is_some() {
            return Err(CommandError::Other("syntax error, IDMP/IDMPAUTO specified multiple times"));
        }
        if let Some(iid) = iid {
            non_empty(producer, "syntax error, IDMP requires a non-empty producer ID")?;
            non_empty(iid, "syntax error, IDMP requires a non-empty idempotent ID")?;
        } else {
            non_empty(producer, "syntax error, IDMPAUTO requires a non-empty producer ID")?;
        }
        Ok(())
    }

    /// Reads MAXLEN or MINID at this place; where the next option is.
    fn parse_trim(&mut self, args: Args<'_>, at: usize) -> Outcome<usize> {
        if self.trim.is_some() {
            return Err(CommandError::Other(
                "syntax error, MAXLEN and MINID options at the same time are not compatible",
            ));
        }
        let has_sign = args.len() > at + 2 && matches!(args.at(at + 1), b"~" | b"=");
        self.is_approximate = has_sign && args.at(at + 1) == b"~";
        let value_at = at + 1 + usize::from(has_sign);
        let value = args.at(value_at);
        self.trim = Some(if args.is(at, "maxlen") {
            let len = u64::try_from(integer(value)?);
            Trim::Length(len.map_err(|_| CommandError::Other("The MAXLEN argument must be >= 0."))?)
        } else {
            Trim::Before(ids::exact(value)?)
        });
        Ok(value_at + 1)
    }

    fn check(mut self, adds: bool) -> Outcome<Options<'a>> {
        if self.producer.is_some() && self.id.is_some_and(|(id, _)| id != NewId::Auto) {
            return Err(CommandError::Other(
                "syntax error, IDMP/IDMPAUTO can be used only with auto-generated IDs",
            ));
        }
        if self.limit.is_some_and(|limit| limit > 0) && self.trim.is_none() {
            return Err(CommandError::Other(
                "syntax error, LIMIT cannot be used without specifying a trimming strategy",
            ));
        }
        if !adds && self.trim.is_none() {
            return Err(CommandError::Other("syntax error, XTRIM must be called with a trimming strategy"));
        }
        if self.limit.is_some() && !self.is_approximate {
            return Err(CommandError::Other(
                "syntax error, LIMIT cannot be used without the special ~ option",
            ));
        }
        if self.is_approximate {
            // A limit of zero means no limit.
            self.limit = Some(self.limit.unwrap_or(APPROXIMATE_LIMIT)).filter(|limit| *limit > 0);
        }
        Ok(self)
    }

    /// Trims the stream of a key; how many entries are gone.
    fn trim(&self, ctx: &mut WriteCtx<'_>, key: &[u8]) -> Outcome<u64> {
        let Some(trim) = self.trim else { return Ok(0) };
        match self.references.unwrap_or_default() {
            References::Delete => return trim_with_pending(ctx, key, trim, self.limit),
            References::Acked => return trim_acked(ctx, key, trim, self.limit),
            References::Keep => {}
        }
        let Some(stream) = stream_of(ctx.peek(key))? else { return Ok(0) };
        let Some(trimmed) = stream.trimmed(trim, self.is_approximate, self.limit) else { return Ok(0) };
        change(ctx, key, StreamChange::Trim { through: trimmed.through });
        Ok(trimmed.count)
    }
}

fn add(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) -> Outcome<()> {
    let key = args.at(1);
    let options = Options::parse(args, true)?;
    let (id, id_at) = options.id.ok_or(CommandError::Arity("xadd"))?;
    let fields = args.tail(id_at + 1);
    if fields.is_empty() || fields.len() % 2 == 1 {
        return Err(CommandError::Arity("xadd"));
    }
    if id == NewId::Exact(StreamId::MIN) {
        return Err(CommandError::Other("The ID specified in XADD must be greater than 0-0"));
    }
    let now = ctx.now;
    let stream = stream_of(ctx.get(key))?;
    let is_missing = stream.is_none();
    if is_missing && options.no_make {
        reply.null();
        return Ok(());
    }
    let message = options.producer.map(|(producer, iid)| Message {
        producer,
        iid: iid.map_or_else(|| iid_of(fields).into(), Into::into),
    });
    if let Some(id) = message.as_ref().and_then(|message| message.entry(stream?, now)) {
        idempotence::count_duplicate(ctx, key)?;
        reply_id(reply, id);
        return Ok(());
    }
    let id = next_id(id, stream, now.0)?;
    if fields.iter().map(|arg| arg.len()).sum::<usize>() > ENTRY_BYTES_MAX {
        return Err(CommandError::Other("Elements are too large to be stored"));
    }
    if let Some(expiry) = idempotence::expiry(stream, now) {
        change(ctx, key, expiry);
    }
    if is_missing {
        ctx.bury_expired(key);
    }
    change(ctx, key, StreamChange::Append { id, fields: Elements::words(fields) });
    if is_missing {
        idempotence::adopt_limits(ctx, key);
    }
    if let Some(message) = message {
        message.record(ctx, key, id)?;
    }
    options.trim(ctx, key)?;
    reply_id(reply, id);
    Ok(())
}

/// The id of the next entry (t_stream.c: `xaddCommand`, `streamAppendItem`).
fn next_id(id: NewId, stream: Option<&Stream>, now: u64) -> Outcome<StreamId> {
    const NOT_GREATER: CommandError =
        CommandError::Other("The ID specified in XADD is equal or smaller than the target stream top item");
    let last = stream.map_or(StreamId::MIN, Stream::last_id);
    let following = last.next().ok_or(CommandError::Other(
        "The stream has exhausted the last possible ID, unable to add more items",
    ))?;
    let id = match id {
        NewId::Auto if now > last.ms => StreamId { ms: now, seq: 0 },
        NewId::Auto => following,
        NewId::NextOf(ms) if ms == last.ms => {
            StreamId { ms, seq: last.seq.checked_add(1).ok_or(NOT_GREATER)? }
        }
        NewId::NextOf(ms) => StreamId { ms, seq: 0 },
        NewId::Exact(id) => id,
    };
    if id > last { Ok(id) } else { Err(NOT_GREATER) }
}

fn xtrim(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let outcome = Options::parse(args, false).and_then(|options| {
        let key = args.at(1);
        let now = ctx.now;
        if let Some(expiry) = idempotence::expiry(stream_of(ctx.get(key))?, now) {
            change(ctx, key, expiry);
        }
        options.trim(ctx, key)
    });
    answer_integer(outcome.map(|count| count as i64), reply);
}
