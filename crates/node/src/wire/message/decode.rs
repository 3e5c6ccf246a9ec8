//! Reads the message of a request frame. `None` means malformed: a field is missing, left over or invalid.

use super::{
    Correlation, MOVER_BUCKETS, Message, Notice, Received, RenameMark, UNLESS_SET, code, subject_name,
};
use crate::base::TransactionId;
use crate::base::channels::Channels;
use crate::followers::wire::backup::Order;
use crate::users;
use crate::wire::query::{Query, RELAYED_SUBSCRIPTIONS};
use crate::wire::{RequestRef, Scope};
use commands::Run;
use commands::acl::{LogContext, Reason, Refused};
use commands::agree::Subject;
use smallvec::SmallVec;

/// `whole` has the frame's database, flags and all its arguments, as if it were a command on keys.
#[inline(always)]
pub(in crate::wire) fn decode(code: u8, whole: RequestRef<'_>) -> Option<Received<'_>> {
    let scope = match code {
        code::KEYS => Scope::Keys,
        code::PARTITIONS => Scope::Partitions,
        code::FIRST_PASS => Scope::FirstPass,
        code::TAG_SEARCH => Scope::TagSearch,
        code::NODE => Scope::Node,
        code::MULTI => Scope::Multi,
        code::WATCH => Scope::Watch,
        code::ATTEMPT => Scope::Attempt,
        code::REATTEMPT => Scope::Reattempt,
        code::CLAIM => Scope::Claim,
        code::LAST_ATTEMPT => Scope::LastAttempt,
        code::KEY_LOOKUP => Scope::KeyLookup,
        code::COPY => Scope::Copy,
        code::REPLICA => Scope::Replica,
        code::TRANSACTION => return Some(Received::Transaction(whole.argv)),
        _ => return decode_fields(code, &whole),
    };
    Some(Received::Command(RequestRef { scope, ..whole }))
}

#[inline(never)]
fn decode_fields<'a>(code: u8, whole: &RequestRef<'a>) -> Option<Received<'a>> {
    let arguments: SmallVec<&[u8], 16> = whole.argv().collect();
    let message = match (code, &arguments[..]) {
        (code::KEYS_WITH_CALLER, arguments) => {
            let (own, caller) = users::wire::split_off(arguments)?;
            return Some(Received::Command(RequestRef { caller: Some(caller), ..command_of(whole, own)? }));
        }
        (code::RELAY, [_, _]) | (code::QUERY, [[RELAYED_SUBSCRIPTIONS], ..]) => return Some(Received::Relay),
        (code::AWAIT, arguments) => decode_await(whole, arguments)?,
        (code::POLL, arguments) => {
            let Message::Await { request, blocked_at } = decode_await(whole, arguments)? else { return None };
            Message::Poll { request, blocked_at }
        }
        (code::CANCEL, [original @ .., id]) => {
            // The frame does not have the code of the original.
            let command = || Some(command_of(whole, original)?.to_request(&[]).into());
            let original = Box::new(decode_await(whole, original).or_else(command)?);
            Message::Cancel { id: u64_of(id)?, original }
        }
        (code::FOLLOW, [version, name]) => {
            let subjects = [Subject::Users, Subject::Libraries, Subject::Stores, Subject::Site];
            let subject = subjects.into_iter().find(|subject| subject_name(*subject).as_bytes() == *name)?;
            Message::Follow { subject, version: str::from_utf8(version).ok()?.parse().ok()? }
        }
        (code::BACKUP, [[order], id]) => Message::Backup {
            order: [Order::Read, Order::Keep, Order::Abandon].into_iter().find(|it| *it as u8 == *order)?,
            checkpoint: TransactionId::from_bytes((*id).try_into().ok()?),
        },
        (code::CORRELATION, [id, command, from]) => Message::Correlation(Correlation {
            id: text_of(id)?,
            command: text_of(command)?,
            from: text_of(from)?,
        }),
        (code::PULL, [pull]) => Message::Pull(Box::new(crate::followers::wire::feed::Pull::decode(pull)?)),
        (code::QUERY, arguments) => Message::Query(Query::decode(arguments)?),
        (code::PUBLISHED | code::SHARD_PUBLISHED, pairs) if pairs.len().is_multiple_of(2) => {
            let messages = whole.to_request(&[]).argv;
            Message::Notice(Notice::Published { is_shard: code == code::SHARD_PUBLISHED, messages })
        }
        (_, arguments) => Message::Notice(decode_notice(code, arguments)?),
    };
    Some(Received::Other(Box::new(message)))
}

fn decode_notice(code: u8, arguments: &[&[u8]]) -> Option<Notice> {
    Some(match (code, arguments) {
        (code::MISSED, [incarnation, names @ ..]) => {
            let mut channels = Channels::default();
            for channel in names.iter().copied().map(Some).chain(names.is_empty().then_some(None)) {
                channels.add(channel);
            }
            Notice::Missed { incarnation: u64_of(incarnation)?, channels }
        }
        (code::DENIAL, [reason, object, user, client]) => Notice::Denial(Refused {
            reason: Reason::by_name(reason)?,
            object: object.to_vec(),
            user: user.to_vec(),
            context: LogContext::Lua,
            client: text_of(client)?,
        }),
        (code::EVENTS_WANTED, [letters, time]) => {
            let set_at = if *time == UNLESS_SET { None } else { Some(u64_of(time)?) };
            Notice::EventsWanted { letters: letters.to_vec(), set_at }
        }
        (code::EXECUTED, [command, nanos, [is_whole @ (0 | 1)]]) => {
            Notice::Executed { command: text_of(command)?, nanos: u64_of(nanos)?, is_whole: *is_whole == 1 }
        }
        (code::AVOIDABLE_ROUNDS, [prefix, [parts], rounds]) => {
            let rule = stdx::prefix_rules::PrefixRule { prefix: text_of(prefix)?, parts: *parts };
            Notice::AvoidableRounds { rule, rounds: u64_of(rounds)? }
        }
        (code::MOVERS, [[are_all @ (0 | 1)], buckets]) => {
            let (buckets, []) = buckets.as_chunks() else { return None };
            let bucket = |bytes: &[u8; 2]| Some(u16::from_le_bytes(*bytes)).filter(|it| *it < MOVER_BUCKETS);
            let buckets = buckets.iter().map(bucket).collect::<Option<_>>()?;
            Notice::Movers { buckets, are_all: *are_all == 1 }
        }
        (code::RENAME, [[is_to @ (0 | 1), id @ ..], [db], key]) => {
            let mark = if *is_to == 1 { RenameMark::To } else { RenameMark::From };
            Notice::Rename { mark: mark(u64_of(id)?), db: *db, key: key.to_vec() }
        }
        _ => return None,
    })
}

fn decode_await(whole: &RequestRef<'_>, arguments: &[&[u8]]) -> Option<Message> {
    let (blocked_at, own) = arguments.split_last()?;
    let blocked_at = u64_of(blocked_at)?;
    let request = Box::new(command_of(whole, own)?.to_request(&[]));
    matches!(request.command()?.run, Run::Blocking(_)).then_some(Message::Await { request, blocked_at })
}

/// The command that consists of `own`, the first arguments of `whole`.
fn command_of<'a>(whole: &RequestRef<'a>, own: &[&[u8]]) -> Option<RequestRef<'a>> {
    let count = u32::try_from(own.len()).ok().filter(|count| *count > 0)?;
    let argv = whole.argv.get(..own.iter().map(|argument| 4 + argument.len()).sum())?;
    Some(RequestRef { count, argv, caller: None, ..*whole })
}

pub(in crate::wire) fn u64_of(argument: &[u8]) -> Option<u64> {
    argument.try_into().ok().map(u64::from_le_bytes)
}

pub(crate) fn text_of(argument: &[u8]) -> Option<String> {
    str::from_utf8(argument).ok().map(str::to_owned)
}
