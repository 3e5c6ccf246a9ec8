//! Support for commands whose keys have different primaries: their operands, and moving values between nodes.
//!
//! Any such command can run on copies of its operands ([`fetch`]), after which its effects on the copies are
//! applied to the keys ([`apply`]). One that moves a single element needs no copies ([`transfer`]).

use crate::error::CommandError;
use crate::table::{KeyFlags, ValueFrom, lookup};
use crate::{Args, Command, ReadCtx, WriteCtx};
use effect::{Effect, RecordBuilder};
use protocol::Reply;
use std::collections::BTreeMap;
use stdx::Wall;

/// In the effects for [`apply`], an expiry time that stands for the store's TTL by the primary's clock.
pub const DEFAULT_DEADLINE: Wall = Wall(1);

/// How a command runs when its keys have several primaries, unless its [`crate::Run`] splits it.
#[derive(Clone, Copy, Debug)]
pub enum CrossShard {
    /// On copies of its operands.
    Copies,
    /// On copies; the function gives the destination's database, if the arguments name one.
    CopiesToDb(fn(Args<'_>) -> Option<u8>),
    /// On copies, and then on each primary's [`share`] of its pairs, for the sake of their TTL. The function
    /// says whether it keeps the TTLs of the keys that it overwrites.
    CopiesKeepingTtl(fn(Args<'_>) -> bool),
    /// As this blocking command, key by key: see [`waiting_form`].
    AsBlocking(&'static str),
    /// Pops from the first list and pushes to the second.
    ListMove(ListEnds),
    /// Moves the member in argument 3 from the first set to the second.
    SetMove,
}

/// Between which ends of two lists a command moves an element.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ListEnds {
    /// Argument 3 names the source's end, and argument 4 the destination's.
    InArguments,
    /// From the right to the left.
    RightToLeft,
}

/// A key that a command names.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Operand<'a> {
    /// Its database: COPY may name another one for its destination.
    pub db: u8,
    /// The key.
    pub key: &'a [u8],
    /// The command reads at most whether the key exists.
    pub is_overwritten: bool,
    /// The command takes its value as an input: a hit or a miss.
    pub is_source: bool,
}

/// See [`share`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Share<'a> {
    /// Keys, each followed by its value.
    pub pairs: Vec<&'a [u8]>,
    /// The arguments after the last value.
    pub options: &'a [&'a [u8]],
}

/// The parsed reply of [`fetch`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Fetched {
    /// The encoded effects that set the key; empty if there is no such key.
    Value(Vec<u8>),
    /// The value's size in memory in bytes, which exceeds the requested limit.
    Large(u64),
}

/// The commands by which one element goes from the first key of a command to its second.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Transfer {
    /// Returns the list element, or whether the set has the member.
    pub look: &'static [u8],
    /// Index of the list element; `None` for a set, whose member is argument 3.
    pub index: Option<&'static [u8]>,
    /// Returns the length of a key, if it has the right type.
    pub len: &'static [u8],
    /// Adds the element.
    pub add: &'static [u8],
    /// Removes the element.
    pub take: &'static [u8],
}

/// The distinct keys that a command names.
pub fn operands<'a>(command: &Command, args: Args<'a>, db: u8) -> Vec<Operand<'a>> {
    let other_db = if let CrossShard::CopiesToDb(db_of) = command.cross_shard { db_of(args) } else { None };
    let reads_ttl = matches!(command.cross_shard, CrossShard::CopiesKeepingTtl(keeps) if keeps(args));
    let mut all: BTreeMap<(u8, &[u8]), Operand<'a>> = BTreeMap::new();
    for (at, flags) in command.keys_with_flags(args) {
        let Some(key) = args.get(at) else { continue };
        let is_overwritten = flags.has(KeyFlags::OW);
        let db = other_db.filter(|_| is_overwritten).unwrap_or(db);
        let operand = all.entry((db, key)).or_insert(Operand { db, key, is_overwritten, is_source: false });
        operand.is_overwritten &= is_overwritten && !reads_ttl;
        // A destination that is read and added to is a source as well (PFMERGE).
        operand.is_source |=
            flags.has(KeyFlags::RO) || (flags.has(KeyFlags::ACCESS) && flags.has(KeyFlags::INSERT));
    }
    // With one key, it is MOVE.
    if let (ValueFrom::FirstKey, [_, key, other], 1) =
        (command.value_from, args.as_slice(), command.keys.0.len())
        && let Ok(db) = crate::generic::rename::database(other)
    {
        all.entry((db, key)).or_insert(Operand { db, key, is_overwritten: true, is_source: false });
    }
    all.into_values().collect()
}

/// Whether this call may give a key a value that comes from the keys which it names.
pub fn stores_from_keys(command: &Command, args: Args<'_>) -> bool {
    match command.value_from {
        ValueFrom::Arguments => false,
        ValueFrom::FirstKey => true,
        ValueFrom::Keys => command.key_positions(args).nth(1).is_some() && !command.derives_keys_from(args),
    }
}

/// The keys and values of a [`CrossShard::CopiesKeepingTtl`] command whose keys are wanted, and its options.
/// With its name and their count they make the same command for those keys. `None` for another command.
pub fn share<'a>(
    command: &Command,
    args: Args<'a>,
    mut is_wanted: impl FnMut(&[u8]) -> bool,
) -> Option<Share<'a>> {
    let CrossShard::CopiesKeepingTtl(_) = command.cross_shard else { return None };
    let (pairs, options) = args.tail(2).split_at_checked(2 * command.key_positions(args).count())?;
    let pairs =
        pairs.as_chunks::<2>().0.iter().filter(|pair| is_wanted(pair[0])).flatten().copied().collect();
    Some(Share { pairs, options })
}

/// The blocking variant of this command, whose timeout is argument 1. Unlike this command, it can run on a
/// subset of its keys.
pub fn waiting_form(command: &Command) -> Option<&'static Command> {
    let CrossShard::AsBlocking(name) = command.cross_shard else { return None };
    lookup(name.as_bytes())
}

/// How a command moves an element, or what is wrong with its arguments; `None` if it moves none.
pub fn transfer(command: &Command, args: Args<'_>) -> Option<Result<Transfer, CommandError>> {
    let is_left = |at: usize| match () {
        () if args.is(at, "LEFT") => Ok(true),
        () if args.is(at, "RIGHT") => Ok(false),
        () => Err(CommandError::Syntax),
    };
    let of_lists = |pops_left: bool, pushes_left: bool| Transfer {
        look: b"LINDEX",
        index: Some(if pops_left { b"0" } else { b"-1" }),
        len: b"LLEN",
        add: if pushes_left { b"LPUSH" } else { b"RPUSH" },
        take: if pops_left { b"LPOP" } else { b"RPOP" },
    };
    Some(match command.cross_shard {
        CrossShard::ListMove(ListEnds::InArguments) => {
            is_left(3).and_then(|pops_left| Ok(of_lists(pops_left, is_left(4)?)))
        }
        CrossShard::ListMove(ListEnds::RightToLeft) => Ok(of_lists(false, true)),
        CrossShard::SetMove => {
            Ok(Transfer { look: b"SISMEMBER", index: None, len: b"SCARD", add: b"SADD", take: b"SREM" })
        }
        _ => return None,
    })
}

/// Returns the value of the key in argument 1, unless its size exceeds argument 2 (a little-endian `u64`).
pub fn fetch(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let bytes_max = args.get(2).and_then(|arg| arg.try_into().ok()).map_or(0, u64::from_le_bytes);
    let db = ctx.db;
    let mut record = RecordBuilder::new();
    match ctx.get(args.at(1)) {
        Some(entry) if entry.plain_memory_bytes() > bytes_max => {
            return reply.integer(i64::try_from(entry.plain_memory_bytes()).unwrap_or(i64::MAX));
        }
        Some(entry) => entry.with_effect(db, &mut |effect| record.push(&effect)),
        None => {}
    }
    if let Some(attributes) = ctx.attributes(args.at(1)) {
        record.push(&Effect::SetAttributes { db, key: args.at(1), attributes: attributes.borrowed() });
    }
    reply.bulk(record.bytes());
}

/// Reads the reply of [`fetch`].
pub fn fetched(reply: &[u8]) -> Option<Fetched> {
    let effect = match reply.first()? {
        // Bypasses the reply decoder, which limits the size of a bulk string.
        b'$' => reply.strip_suffix(b"\r\n")?.splitn(2, |byte| *byte == b'\n').nth(1)?,
        _ => {
            return protocol::decode(reply)
                .ok()??
                .0
                .as_integer()
                .map(|bytes| Fetched::Large(bytes.unsigned_abs()));
        }
    };
    Some(Fetched::Value(effect.to_vec()))
}

/// What a command has changed in the copy of a key, on its way back to the key's primary.
#[derive(Clone, Copy)]
pub struct Change<'a> {
    /// The key.
    pub key: &'a [u8],
    /// The encoded effects.
    pub effects: &'a [u8],
    /// The command that produced them, for keyspace events.
    pub origin: Option<&'static Command>,
    /// That command's first key: of a rename, the former name. Release 0.1.0 does not send it.
    pub source: Option<&'a [u8]>,
}

impl<'a> Change<'a> {
    /// The arguments of [`apply`].
    pub fn encode(&self) -> [&'a [u8]; 5] {
        let origin = self.origin.map_or("", |command| command.name);
        [b"APPLY", self.key, self.effects, origin.as_bytes(), self.source.unwrap_or_default()]
    }

    /// Reads those arguments.
    pub fn decode(args: Args<'a>) -> Change<'a> {
        Change {
            key: args.at(1),
            effects: args.get(2).unwrap_or_default(),
            origin: args.get(3).and_then(lookup),
            source: args.get(4),
        }
    }
}

/// Applies a [`Change`].
pub fn apply(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let Change { key, effects, .. } = Change::decode(args);
    let effects: Result<Vec<_>, _> = effect::decode(effects).collect();
    let Ok(effects) = effects else { return reply.error("ERR a node sent effects that are none") };
    if effects.iter().any(|effect| effect.key() != Some(key)) {
        return reply.error("ERR a node sent effects on another key");
    }
    ctx.bury_expired(key);
    let default = ctx.default_deadline(key);
    for effect in effects {
        ctx.emit_exactly(key, replace_deadline(effect, DEFAULT_DEADLINE, default));
    }
    reply.ok();
}

/// The effect with the expiry time `to`, if it gives its key the expiry time `from`.
pub fn replace_deadline(mut effect: Effect<'_>, from: Wall, to: Option<Wall>) -> Effect<'_> {
    if let Effect::SetString { expire_at, .. }
    | Effect::SetCollection { expire_at, .. }
    | Effect::SetFilter { expire_at, .. }
    | Effect::Install { expire_at, .. }
    | Effect::ExpireAt { at: expire_at, .. } = &mut effect
        && *expire_at == Some(from)
    {
        *expire_at = to;
    }
    effect
}
