//! Single bits: SETBIT and GETBIT.

use super::{READS, ROW, bit_offset};
use crate::error::{CommandError, Outcome, answer_integer};
use crate::string::string_of;
use crate::table::{EventRule, KeyFlags, KeySpec, Keys};
use crate::{Args, Command, Flags, ReadCtx, Run, Shortcut, WriteCtx};
use effect::Effect;

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "setbit",
        arity: 4,
        shortcut: Shortcut::Batch,
        flags: Flags::WRITE.with(Flags::DENYOOM),
        keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::ACCESS).with(KeyFlags::UPDATE))]),
        since: "2.2.0",
        complexity: "O(1)",
        summary: "Sets or clears the bit at offset of the string value. Creates the key if it doesn't exist.",
        event: EventRule::ADDS,
        run: Run::Write(|ctx, args, reply| answer_integer(set_bit(ctx, args).map(i64::from), reply)),
        properties: crate::Properties::SIZED_BY_ARGUMENT,
        ..ROW
    },
    Command {
        name: "getbit",
        arity: 3,
        shortcut: Shortcut::Batch,
        flags: Flags::READONLY.with(Flags::FAST),
        keys: READS,
        since: "2.2.0",
        complexity: "O(1)",
        summary: "Returns a bit value by offset.",
        run: Run::Read(|ctx, args, reply| answer_integer(bit_at(ctx, args).map(i64::from), reply)),
        ..ROW
    },
];

const BAD_BIT: CommandError = CommandError::Other("bit is not an integer or out of range");

/// Sets a bit and returns its old value.
fn set_bit(ctx: &mut WriteCtx<'_>, args: Args<'_>) -> Outcome<bool> {
    let db = ctx.db;
    let key = args.at(1);
    let offset = bit_offset(args.at(2))?;
    let on = match protocol::parse_i64(args.at(3)) {
        Some(0) => false,
        Some(1) => true,
        _ => return Err(BAD_BIT),
    };
    let (at, mask) = place(offset);
    let former = match ctx.get(key) {
        Some(entry) => string_of(&entry)?.bytes().get(at).copied(),
        None => {
            ctx.bury_expired(key);
            None
        }
    };
    if former.is_none() {
        ctx.check_room(key, at as u64)?;
    }
    let byte = former.unwrap_or(0);
    let was = byte & mask != 0;
    // A bit beyond the end makes the string longer even if it is zero.
    if former.is_none() || was != on {
        let byte = if on { byte | mask } else { byte & !mask };
        ctx.emit(Effect::Splice { db, key, offset: at as u64, bytes: &[byte] });
    }
    Ok(was)
}

/// The index of the byte that holds a bit, and the bit's mask.
fn place(offset: u64) -> (usize, u8) {
    ((offset / 8) as usize, 128 >> (offset % 8))
}

fn bit_at(ctx: &mut ReadCtx<'_>, args: Args<'_>) -> Outcome<bool> {
    let (at, mask) = place(bit_offset(args.at(2))?);
    let Some(entry) = ctx.get(args.at(1)) else { return Ok(false) };
    let string = string_of(&entry)?;
    let byte = string.bytes().get(at).copied();
    Ok(byte.is_some_and(|byte| byte & mask != 0))
}
