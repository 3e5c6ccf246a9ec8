//! Commands that give a value another name or database. Both keys must be at one primary, except for MOVE,
//! whose key stays in its partition. Effects are final, so the value travels with them under its new name.

use super::ROW;
use crate::acl::Permission;
use crate::error::{CommandError, Outcome, answer, answer_integer, copies, integer};
use crate::table::{CrossShard, EventRule, KeyFlags, KeySpec, Keys, ValueFrom};
use crate::{Args, Command, Flags, Properties, Run, WriteCtx};
use effect::{Cause, Effect, Kind};
use protocol::Reply;
use rdb::Restored;
use stdx::Wall;
use store::{EntryRef, ValueRef};

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "rename",
        arity: 3,
        flags: Flags::WRITE,
        keys: Keys(&[
            KeySpec::at(1, KeyFlags::RW.with(KeyFlags::ACCESS).with(KeyFlags::DELETE)),
            KeySpec::at(2, KeyFlags::OW.with(KeyFlags::UPDATE)),
        ]),
        since: "1.0.0",
        complexity: "O(1)",
        summary: "Renames a key and overwrites the destination.",
        event: EventRule::key_move("rename_from", "rename_to"),
        value_from: ValueFrom::FirstKey,
        run: Run::Write(rename),
        ..ROW
    },
    Command {
        name: "renamenx",
        arity: 3,
        flags: Flags::WRITE.with(Flags::FAST),
        keys: Keys(&[
            KeySpec::at(1, KeyFlags::RW.with(KeyFlags::ACCESS).with(KeyFlags::DELETE)),
            KeySpec::at(2, KeyFlags::OW.with(KeyFlags::INSERT)),
        ]),
        since: "1.0.0",
        complexity: "O(1)",
        summary: "Renames a key only when the target key name doesn't exist.",
        event: EventRule::key_move("rename_from", "rename_to"),
        value_from: ValueFrom::FirstKey,
        run: Run::Write(renamenx),
        ..ROW
    },
    Command {
        name: "copy",
        arity: -3,
        flags: Flags::WRITE.with(Flags::DENYOOM),
        keys: Keys(&[
            KeySpec::at(1, KeyFlags::RO.with(KeyFlags::ACCESS)),
            KeySpec::at(2, KeyFlags::OW.with(KeyFlags::UPDATE)),
        ]),
        since: "6.2.0",
        complexity: "O(N) worst case for collections, where N is the number of nested items. O(1) for \
            string values.",
        summary: "Copies the value of a key to a new key.",
        event: EventRule::OWN.named("copy_to"),
        cross_shard: CrossShard::CopiesToDb(destination_of_copy),
        permission: Permission::DatabasesFrom(3),
        value_from: ValueFrom::FirstKey,
        run: Run::Write(|ctx, args, reply| answer_integer(copy_key(ctx, args).map(i64::from), reply)),
        ..ROW
    },
    Command {
        name: "move",
        arity: 3,

        flags: Flags::WRITE.with(Flags::FAST),
        keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::ACCESS).with(KeyFlags::UPDATE))]),
        since: "1.0.0",
        complexity: "O(1)",
        summary: "Moves a key to another database.",
        event: EventRule::key_move("move_from", "move_to"),
        properties: Properties::WAKES_CLIENTS,
        permission: Permission::DatabasesFrom(2),
        value_from: ValueFrom::FirstKey,
        run: Run::Write(|ctx, args, reply| answer_integer(move_to(ctx, args).map(i64::from), reply)),
        ..ROW
    },
];

/// A value taken out of the store, to be set elsewhere.
struct Taken {
    value: Restored,
    expire_at: Option<Wall>,
}

impl Taken {
    fn of(entry: Option<EntryRef<'_>>) -> Outcome<Option<Taken>> {
        let Some(entry) = entry else { return Ok(None) };
        let value = match entry.value() {
            ValueRef::Filter(filter) => {
                let mut encoded = Vec::new();
                filter.encode(&mut encoded);
                Restored::Filter(encoded)
            }
            ValueRef::String(string) => Restored::String(string.bytes().to_vec()),
            collection => {
                let (kind, elements) = collection.elements().ok_or(CommandError::WrongType)?;
                // All fields of this hash have expired, but it has not been removed yet.
                if kind == Kind::Hash && elements.elements().is_empty() {
                    return Ok(None);
                }
                Restored::Collection(kind, elements)
            }
        };
        Ok(Some(Taken { value, expire_at: entry.expire_at() }))
    }

    fn set(&self, ctx: &mut WriteCtx<'_>, db: u8, key: &[u8]) -> Outcome<()> {
        copies(match &self.value {
            Restored::String(value) | Restored::Filter(value) => value.len(),
            Restored::Collection(_, elements) => elements.elements().encoded_bytes(),
        })?;
        ctx.emit(self.value.effect(db, key, self.expire_at));
        Ok(())
    }
}

fn rename(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let outcome = rename_key(ctx, args, false).map(|_| reply.ok());
    answer(outcome, reply);
}

fn renamenx(ctx: &mut WriteCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let outcome = rename_key(ctx, args, true).map(i64::from);
    answer_integer(outcome, reply);
}

/// Whether the key has its new name; with `only_free`, a name that is taken is left alone.
fn rename_key(ctx: &mut WriteCtx<'_>, args: Args<'_>, only_free: bool) -> Outcome<bool> {
    let (from, to) = (args.at(1), args.at(2));
    ctx.peek(from).ok_or(CommandError::NoSuchKey)?;
    if from == to || (only_free && ctx.peek(to).is_some()) {
        return Ok(!only_free);
    }
    let attributes = ctx.attributes(from);
    if !ctx.move_large(ctx.db, from, ctx.db, to)? {
        Taken::of(ctx.get(from))?.ok_or(CommandError::NoSuchKey)?.set(ctx, ctx.db, to)?;
        ctx.remove(from);
    }
    ctx.carry_attributes(ctx.db, to, attributes);
    Ok(true)
}

/// The database that COPY copies to, if its arguments say so.
pub(crate) fn destination_of_copy(args: Args<'_>) -> Option<u8> {
    let at = args.tail(3).iter().rposition(|arg| arg.eq_ignore_ascii_case(b"db"))?;
    database(args.get(4 + at)?).ok()
}

fn copy_key(ctx: &mut WriteCtx<'_>, args: Args<'_>) -> Outcome<bool> {
    let (from, to) = (args.at(1), args.at(2));
    let mut replace = false;
    let mut db = ctx.db;
    let mut argv = args.tail(3).iter();
    while let Some(arg) = argv.next() {
        if arg.eq_ignore_ascii_case(b"replace") {
            replace = true;
        } else if arg.eq_ignore_ascii_case(b"db") {
            db = database(argv.next().ok_or(CommandError::Syntax)?)?;
        } else {
            return Err(CommandError::Syntax);
        }
    }
    if db == ctx.db && from == to {
        return Err(CommandError::SameObject);
    }
    let Some(taken) = Taken::of(ctx.read(from))? else { return Ok(false) };
    if !replace && ctx.peek_in(db, to).is_some() {
        return Ok(false);
    }
    taken.set(ctx, db, to)?;
    let attributes = ctx.attributes(from);
    ctx.carry_attributes(db, to, attributes);
    Ok(true)
}

fn move_to(ctx: &mut WriteCtx<'_>, args: Args<'_>) -> Outcome<bool> {
    let from = ctx.db;
    let key = args.at(1);
    let to = database(args.at(2))?;
    if from == to {
        return Err(CommandError::SameObject);
    }
    if ctx.peek(key).is_none() || ctx.peek_in(to, key).is_some() {
        return Ok(false);
    }
    let attributes = ctx.attributes(key);
    if !ctx.move_large(from, key, to, key)? {
        let Some(taken) = Taken::of(ctx.get(key))? else { return Ok(false) };
        taken.set(ctx, to, key)?;
        ctx.emit(Effect::Remove { db: from, key, cause: Cause::Deleted });
    }
    ctx.carry_attributes(to, key, attributes);
    Ok(true)
}

/// The number of a database, with the errors of Redis's `getIntFromObjectOrReply` and `selectDb`.
pub(crate) fn database(arg: &[u8]) -> Outcome<u8> {
    let number = i32::try_from(integer(arg)?).map_err(|_| {
        CommandError::Other("value is out of range, value must between -2147483648 and 2147483647")
    })?;
    u8::try_from(number).map_err(|_| CommandError::DatabaseRange)
}
