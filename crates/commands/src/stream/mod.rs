//! The stream family, one file per concern, and what its files share: the type check, groups that have to be
//! there, entries in replies, and how a stream is changed.

pub mod claim;
pub mod edit;
pub mod group;
pub mod idempotence;
mod ids;
pub mod info;
mod lag;
pub mod pending;
pub mod range;
pub mod read;
pub mod references;
pub mod release;
pub mod write;

use crate::error::{CommandError, Outcome};
use crate::table::{Categories, Group as Family};
use crate::{Command, WriteCtx};
use effect::{Effect, StreamChange, StreamId};
use protocol::Reply;
use store::{EntryRef, Group, Stream, StreamEntry, ValueRef};

/// Defaults for every row of the family.
pub(crate) const ROW: Command =
    Command { categories: Categories::STREAM, group: Family::Stream, ..Command::BLANK };

/// The stream that an entry holds, or WRONGTYPE; `None` for no entry.
#[inline(always)]
pub(crate) fn stream_of<'e>(entry: Option<EntryRef<'e>>) -> Outcome<Option<&'e Stream>> {
    match entry.map(|entry| entry.value()) {
        None => Ok(None),
        Some(ValueRef::Stream(stream)) => Ok(Some(stream)),
        Some(_) => Err(CommandError::WrongType),
    }
}

/// A stream and a group of it that have to be there, as most commands on groups want them.
fn group_of<'e>(entry: Option<EntryRef<'e>>, key: &[u8], group: &[u8]) -> Outcome<(&'e Stream, &'e Group)> {
    let found = stream_of(entry)?.and_then(|stream| Some((stream, stream.group(group)?)));
    found.ok_or_else(|| {
        let (key, group) = (String::from_utf8_lossy(key), String::from_utf8_lossy(group));
        CommandError::NoGroup(format!("No such key '{key}' or consumer group '{group}'"))
    })
}

/// Changes the stream of a key.
fn change(ctx: &mut WriteCtx<'_>, key: &[u8], change: StreamChange<'_>) {
    ctx.emit(Effect::ChangeStream { db: ctx.db, key, change });
}

/// Writes an id.
fn reply_id(reply: &mut Reply<'_>, id: StreamId) {
    const DIGITS_MAX: usize = 20;
    let mut text = [b'-'; 2 * DIGITS_MAX + 1];
    let mut end = 0;
    for number in [id.ms, id.seq] {
        let mut digits = itoa::Buffer::new();
        let digits = digits.format(number).as_bytes();
        text[end..end + digits.len()].copy_from_slice(digits);
        end += digits.len() + 1;
    }
    reply.bulk(&text[..end - 1]);
}

/// Writes an entry: its id, and its fields with their values.
fn reply_entry(reply: &mut Reply<'_>, entry: &StreamEntry<'_>) {
    reply.array(2);
    reply_id_and_fields(reply, entry);
}

/// Writes the first two elements of an entry's array.
fn reply_id_and_fields(reply: &mut Reply<'_>, entry: &StreamEntry<'_>) {
    reply_id(reply, entry.id());
    reply.array(entry.len() * 2);
    for (field, value) in entry.fields() {
        reply.bulk(field);
        reply.bulk(value);
    }
}

/// Writes an array of up to `count` of these entries, and returns how many.
fn reply_entries<'s>(
    reply: &mut Reply<'_>,
    entries: impl Iterator<Item = StreamEntry<'s>>,
    count: usize,
) -> usize {
    let begin = reply.array_begin();
    let mut len = 0;
    for entry in entries.take(count) {
        reply_entry(reply, &entry);
        len += 1;
    }
    reply.array_end(begin, len);
    len
}

/// The error of a container whose subcommand got arguments that it does not know.
fn subcommand_syntax(container: &str, subcommand: &[u8]) -> CommandError {
    let subcommand = String::from_utf8_lossy(&subcommand[..subcommand.len().min(128)]);
    CommandError::Echo(format!(
        "unknown subcommand or wrong number of arguments for '{subcommand}'. Try {container} HELP."
    ))
}
