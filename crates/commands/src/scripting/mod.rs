//! Scripts and functions: EVAL, FCALL and their forms, SCRIPT and FUNCTION.
//!
//! A script runs at the primary of its keys, on the node's engine ([`Run::Script`]), as one atomic step whose
//! effects are one record. The receiving node resolves EVALSHA and sends the script itself to the primary;
//! SCRIPT LOAD and SCRIPT FLUSH run on every node. Every node has the function libraries, so FCALL is
//! forwarded unchanged.

pub mod cache;
pub mod functions;

use crate::error::{CommandError, Outcome};
use crate::table::{Categories, Group, KeyFlags, KeySpec, Keys, Scripted};
use crate::{Args, Command, Flags, Run};

/// Defaults for every row of the family.
pub(crate) const ROW: Command =
    Command { categories: Categories::SCRIPTING, group: Group::Scripting, ..Command::BLANK };

/// What the reading commands of this file share, unless a row says otherwise.
const READ: Command = Command {
    arity: -3,
    flags: Flags::READONLY
        .with(Flags::NOSCRIPT)
        .with(Flags::STALE)
        .with(Flags::SKIP_MONITOR)
        .with(Flags::NO_MANDATORY_KEYS)
        .with(Flags::MOVABLE_KEYS),
    keys: Keys(&[KeySpec::counted(2, KeyFlags::RO.with(KeyFlags::ACCESS))
        .noted("We cannot tell how the keys will be used so we assume the worst, RO and ACCESS")]),
    since: "7.0.0",
    complexity: "Depends on the script that is executed.",
    ..ROW
};

/// What the writing commands of this file share, unless a row says otherwise.
const WRITE: Command = Command {
    arity: -3,
    flags: Flags::NOSCRIPT
        .with(Flags::STALE)
        .with(Flags::SKIP_MONITOR)
        .with(Flags::NO_MANDATORY_KEYS)
        .with(Flags::MOVABLE_KEYS),
    keys: Keys(&[KeySpec::counted(2, KeyFlags::RW.with(KeyFlags::ACCESS).with(KeyFlags::UPDATE))
        .noted("We cannot tell how the keys will be used so we assume the worst, RW and UPDATE")]),
    since: "2.6.0",
    complexity: "Depends on the script that is executed.",
    ..ROW
};

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "eval",
        summary: "Executes a server-side Lua script.",
        run: Run::Script(Scripted::Eval),
        ..WRITE
    },
    Command {
        name: "evalsha",
        keys: Keys(&[KeySpec::counted(2, KeyFlags::RW.with(KeyFlags::ACCESS).with(KeyFlags::UPDATE))]),
        summary: "Executes a server-side Lua script by SHA1 digest.",
        run: Run::Script(Scripted::EvalSha),
        ..WRITE
    },
    Command {
        name: "eval_ro",
        summary: "Executes a read-only server-side Lua script.",
        run: Run::Script(Scripted::EvalReadOnly),
        ..READ
    },
    Command {
        name: "evalsha_ro",
        keys: Keys(&[KeySpec::counted(2, KeyFlags::RO.with(KeyFlags::ACCESS))]),
        summary: "Executes a read-only server-side Lua script by SHA1 digest.",
        run: Run::Script(Scripted::EvalShaReadOnly),
        ..READ
    },
    Command {
        name: "fcall",
        since: "7.0.0",
        complexity: "Depends on the function that is executed.",
        summary: "Invokes a function.",
        run: Run::Script(Scripted::Call),
        ..WRITE
    },
    Command {
        name: "fcall_ro",
        complexity: "Depends on the function that is executed.",
        summary: "Invokes a read-only function.",
        run: Run::Script(Scripted::CallReadOnly),
        ..READ
    },
];

/// Several arguments of a command.
type Words<'a> = &'a [&'a [u8]];

/// The keys and the other arguments (`evalGenericCommand` and `fcallCommandGeneric` of Redis).
/// Fails if the number of keys is invalid, or exceeds the arguments.
pub fn keys_and_arguments<'a>(scripted: Scripted, args: Args<'a>) -> Outcome<(Words<'a>, Words<'a>)> {
    let count = match protocol::parse_i64(args.at(2)) {
        None if scripted.is_function() => return Err(CommandError::Other("Bad number of keys provided")),
        _ => crate::error::integer(args.at(2))?,
    };
    let argv = args.tail(3);
    if count < 0 {
        return Err(CommandError::Other("Number of keys can't be negative"));
    }
    let count = usize::try_from(count).ok().filter(|count| *count <= argv.len());
    let count = count.ok_or(CommandError::Other("Number of keys can't be greater than number of args"))?;
    Ok(argv.split_at(count))
}
