//! Conditions on the value of a string or on its digest: DELEX, DELIFEQ, DIGEST, and the options of SET.

use super::{ROW, string_of};
use crate::error::{CommandError, Outcome, answer, answer_integer};
use crate::table::{KeyFlags, KeySpec, Keys, Permission};
use crate::{Args, Command, Flags, ReadCtx, Run, Shortcut, WriteCtx};
use protocol::Reply;
use store::EntryRef;

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "delifeq",
        arity: 3,
        shortcut: Shortcut::Batch,
        flags: Flags::WRITE.with(Flags::FAST),
        keys: Keys(&[KeySpec::at(1, KeyFlags::RM.with(KeyFlags::DELETE))]),
        since: "9.0.0",
        complexity: "O(1)",
        summary: "Delete key if value matches string.",
        run: Run::Write(|ctx, args, reply| answer_integer(delifeq(ctx, args), reply)),
        ..ROW
    },
    Command {
        name: "delex",
        arity: -2,
        flags: Flags::WRITE.with(Flags::FAST),
        keys: Keys(&[KeySpec::at(1, KeyFlags::RW.with(KeyFlags::DELETE).with(KeyFlags::VARIABLE_FLAGS))]),
        since: "8.4.0",
        complexity: "O(1), or O(N) in the length of the value to compare its digest.",
        summary: "Deletes a key if its value or digest meets a condition.",
        permission: Permission::RemovesOrCompares,
        run: Run::Write(|ctx, args, reply| answer_integer(delex(ctx, args), reply)),
        ..ROW
    },
    Command {
        name: "digest",
        arity: 2,
        flags: Flags::READONLY.with(Flags::FAST),
        keys: Keys(&[KeySpec::at(1, KeyFlags::RO.with(KeyFlags::ACCESS))]),
        since: "8.4.0",
        complexity: "O(N) in the length of the value.",
        summary: "Returns the 64-bit XXH3 hash of a string, in hexadecimal.",
        run: Run::Read(|ctx, args, reply| answer(digest(ctx, args, reply), reply)),
        ..ROW
    },
];

/// Hexadecimal digits of a digest.
const DIGEST_LEN: usize = 16;

/// IFEQ, IFNE, IFDEQ or IFDNE.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Comparison {
    by_digest: bool,
    wants_equal: bool,
}

impl Comparison {
    const EQUAL: Comparison = Comparison { by_digest: false, wants_equal: true };

    /// The comparison that an option names.
    pub(crate) fn from_option(arg: &[u8]) -> Option<Comparison> {
        [("ifeq", false, true), ("ifne", false, false), ("ifdeq", true, true), ("ifdne", true, false)]
            .into_iter()
            .find(|(name, ..)| arg.eq_ignore_ascii_case(name.as_bytes()))
            .map(|(_, by_digest, wants_equal)| Comparison { by_digest, wants_equal })
    }

    /// Compares an entry with the option's argument. A missing key equals nothing.
    pub(super) fn is_met(self, entry: Option<&EntryRef<'_>>, operand: &[u8]) -> Outcome<bool> {
        let is_equal = match entry {
            None => false,
            Some(entry) if self.by_digest => {
                let digest = digest_of(entry)?;
                if operand.len() != DIGEST_LEN {
                    return Err(CommandError::Other("must be exactly 16 hexadecimal characters"));
                }
                operand.eq_ignore_ascii_case(digest.as_bytes())
            }
            Some(entry) => *string_of(entry)?.bytes() == *operand,
        };
        Ok(is_equal == self.wants_equal)
    }
}

fn digest_of(entry: &EntryRef<'_>) -> Outcome<String> {
    let hash = xxhash_rust::xxh3::xxh3_64(&string_of(entry)?.bytes());
    Ok(format!("{hash:0DIGEST_LEN$x}"))
}

fn digest(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) -> Outcome<()> {
    match ctx.get(args.at(1)) {
        Some(entry) => reply.bulk(digest_of(&entry)?.as_bytes()),
        None => reply.null(),
    }
    Ok(())
}

fn delifeq(ctx: &mut WriteCtx<'_>, args: Args<'_>) -> Outcome<i64> {
    delete_if(ctx, args.at(1), |entry| Comparison::EQUAL.is_met(Some(entry), args.at(2)))
}

fn delex(ctx: &mut WriteCtx<'_>, args: Args<'_>) -> Outcome<i64> {
    match args.tail(1) {
        [key] => delete_if(ctx, key, |_| Ok(true)),
        [key, option, operand] => delete_if(ctx, key, |entry| {
            if string_of(entry).is_err() {
                return Err(CommandError::Other("Key should be of string type if conditions are specified"));
            }
            Comparison::from_option(option)
                .ok_or(CommandError::Other("Invalid condition. Use IFEQ, IFNE, IFDEQ, or IFDNE"))?
                .is_met(Some(entry), operand)
        }),
        _ => Err(CommandError::Arity("delex")),
    }
}

/// Deletes a key that exists and meets the condition; the number of keys deleted.
fn delete_if(
    ctx: &mut WriteCtx<'_>,
    key: &[u8],
    condition: impl FnOnce(&EntryRef<'_>) -> Outcome<bool>,
) -> Outcome<i64> {
    let Some(entry) = ctx.read(key) else {
        ctx.remove_stale(key);
        return Ok(0);
    };
    let is_met = condition(&entry)?;
    if is_met {
        ctx.remove(key);
    }
    Ok(i64::from(is_met))
}
