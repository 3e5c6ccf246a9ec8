//! The rows of all families joined, and the look-up that finds a row from a client's arguments.
//!
//! Both the joined table and an open-addressing index over it are computed at compile time: no
//! initialisation, no allocation, one hash and usually one comparison per command. Subcommands stand in the
//! index under their full name (`client|kill`), so that one hash over the arguments finds either.

use crate::families::FAMILIES;
use crate::server::refused::absent_type;
use crate::transaction::EXEC_REFUSED;
use crate::{Args, Command, Properties};
use std::fmt;

/// Why no row was found. `to_string` is the whole error reply.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum FindError {
    /// No such command.
    UnknownCommand(String),
    /// The container has no such subcommand.
    UnknownSubcommand(String),
    /// Too few or too many arguments.
    Arity(&'static str),
    /// Enough arguments, but the last group is incomplete: MULTI queues such a command, which then fails.
    Uneven(&'static str),
}

impl fmt::Display for FindError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FindError::UnknownCommand(text) | FindError::UnknownSubcommand(text) => f.write_str(text),
            FindError::Arity("exec") => {
                write!(f, "{EXEC_REFUSED}wrong number of arguments for 'exec' command")
            }
            FindError::Arity(name) | FindError::Uneven(name) => {
                write!(f, "ERR wrong number of arguments for '{name}' command")
            }
        }
    }
}

/// Finds the row for a client's arguments and checks their number.
#[inline]
pub fn find(args: Args<'_>) -> Result<&'static Command, FindError> {
    let Some(mut command) = lookup_top_level(args.name()) else { return Err(unknown_command(args)) };
    if !command.subcommands.is_empty() && args.len() > 1 {
        let found = lookup_subcommand(command, args.at(1)).or_else(|| itself(command));
        command = found.ok_or_else(|| unknown_subcommand(args))?;
    }
    command.check_words(args.len()).map(|()| command)
}

/// The row for a name, first argument and argument count; `None` where [`find`] returns an error.
#[inline]
pub fn find_row(name: &[u8], second: Option<&[u8]>, argc: usize) -> Option<&'static Command> {
    let mut command = lookup_top_level(name)?;
    if !command.subcommands.is_empty()
        && let Some(second) = second
    {
        command = lookup_subcommand(command, second).or_else(|| itself(command))?;
    }
    command.is_complete(argc).then_some(command)
}

/// To clients DEBUG is not a container: its row parses the subcommands itself, except those with a key.
#[cold]
fn itself(command: &'static Command) -> Option<&'static Command> {
    command.has(Properties::PARSES_SUBCOMMANDS).then_some(command)
}

/// Finds a command by the name that a client sent; `container|subcommand` is not accepted.
#[inline]
pub(crate) fn lookup_top_level(name: &[u8]) -> Option<&'static Command> {
    let is_same = |(own, given): (&u8, &u8)| *own == given.to_ascii_lowercase() && *own != b'|';
    probe(hash_name(HASH_START, name), |own| own.len() == name.len() && own.iter().zip(name).all(is_same))
}

/// Finds a command by name, whatever its case; `container|subcommand` finds a subcommand.
#[inline]
pub fn lookup(name: &[u8]) -> Option<&'static Command> {
    probe(hash_name(HASH_START, name), |candidate| candidate.eq_ignore_ascii_case(name))
}

/// Finds a subcommand of `container`, whatever its case.
pub fn lookup_subcommand(container: &Command, name: &[u8]) -> Option<&'static Command> {
    let hash = hash_name(hash_name(hash_name(HASH_START, container.name.as_bytes()), b"|"), name);
    probe(hash, |candidate| {
        candidate.len() == container.name.len() + 1 + name.len()
            && candidate.starts_with(container.name.as_bytes())
            && candidate[container.name.len() + 1..].eq_ignore_ascii_case(name)
    })
}

/// The commands, without their subcommands.
pub fn table() -> impl Iterator<Item = &'static Command> + Clone {
    ROWS.iter().filter(|command| !command.name.contains('|'))
}

/// Every row, each container followed by its subcommands.
pub fn all() -> &'static [Command] {
    &ROWS
}

/// Number of rows, subcommands included.
pub fn count() -> usize {
    ROWS.len()
}

/// Place of a row of the joined table.
#[inline]
pub(crate) fn index_of(command: &Command) -> usize {
    let offset = std::ptr::from_ref(command).addr().wrapping_sub(ROWS.as_ptr().addr());
    let index = offset / size_of::<Command>();
    assert!(index < ROWS.len(), "a row of the joined table");
    index
}

pub(crate) const ROWS_COUNT: usize = {
    let (mut total, mut family) = (0, 0);
    while family < FAMILIES.len() {
        let mut row = 0;
        while row < FAMILIES[family].len() {
            total += 1 + FAMILIES[family][row].subcommands.len();
            row += 1;
        }
        family += 1;
    }
    total
};

static ROWS: [Command; ROWS_COUNT] = {
    let mut rows = [FAMILIES[0][0]; ROWS_COUNT];
    let (mut at, mut family) = (0, 0);
    while family < FAMILIES.len() {
        let mut row = 0;
        while row < FAMILIES[family].len() {
            let command = FAMILIES[family][row];
            rows[at] = command;
            at += 1;
            let mut sub = 0;
            while sub < command.subcommands.len() {
                rows[at] = command.subcommands[sub];
                at += 1;
                sub += 1;
            }
            row += 1;
        }
        family += 1;
    }
    rows
};

/// At most a quarter full, so that a probe rarely looks at a second place.
const INDEX_SIZE: usize = (ROWS_COUNT * 4).next_power_of_two();

/// Place of the row plus one; 0 is free.
static INDEX: [u16; INDEX_SIZE] = {
    let mut index = [0u16; INDEX_SIZE];
    let mut row = 0;
    while row < ROWS_COUNT {
        let mut at = hash_name(HASH_START, ROWS[row].name.as_bytes()) as usize % INDEX_SIZE;
        while index[at] != 0 {
            at = (at + 1) % INDEX_SIZE;
        }
        index[at] = row as u16 + 1;
        row += 1;
    }
    index
};

const HASH_START: u32 = 0x811c_9dc5;

/// Incremental FNV-1a that ignores the case bit: the hash of `a|b` continues from that of `a|`.
const fn hash_name(start: u32, name: &[u8]) -> u32 {
    let (mut hash, mut i) = (start, 0);
    while i < name.len() {
        hash = (hash ^ (name[i] | 0x20) as u32).wrapping_mul(0x0100_0193);
        i += 1;
    }
    hash
}

#[inline]
fn probe(hash: u32, is: impl Fn(&[u8]) -> bool) -> Option<&'static Command> {
    let mut at = hash as usize % INDEX_SIZE;
    // The index always has free places, so this ends.
    while INDEX[at] != 0 {
        let command = &ROWS[usize::from(INDEX[at]) - 1];
        if is(command.name.as_bytes()) {
            return Some(command);
        }
        at = (at + 1) % INDEX_SIZE;
    }
    None
}

/// Most bytes of a client's arguments that an error repeats, as in Redis's `commandCheckExistence`.
const ECHO_BYTES_MAX: usize = 128;

/// What an error repeats of an argument: as a C string, which ends at its first NUL.
fn echoed(arg: &[u8], bytes_max: usize) -> &[u8] {
    let text = arg.split(|byte| *byte == 0).next().unwrap_or_default();
    &text[..text.len().min(bytes_max)]
}

fn echo(arg: &[u8], bytes_max: usize) -> String {
    String::from_utf8_lossy(echoed(arg, bytes_max)).replace(['\r', '\n'], " ")
}

/// The error for a name that is no command.
#[cold]
pub fn unknown_command(args: Args<'_>) -> FindError {
    let mut listed = String::new();
    let mut bytes = 0;
    for arg in args.iter().skip(1) {
        if bytes >= ECHO_BYTES_MAX {
            break;
        }
        listed.push_str(&format!("'{}' ", echo(arg, ECHO_BYTES_MAX - bytes)));
        bytes += echoed(arg, ECHO_BYTES_MAX - bytes).len() + "'' ".len();
    }
    let name = echo(args.name(), ECHO_BYTES_MAX);
    if let Some(kind) = absent_type(&name) {
        return FindError::UnknownCommand(format!("ERR unknown command '{name}': {kind} are not supported"));
    }
    FindError::UnknownCommand(format!("ERR unknown command '{name}', with args beginning with: {listed}"))
}

#[cold]
fn unknown_subcommand(args: Args<'_>) -> FindError {
    let container = echo(args.name(), ECHO_BYTES_MAX).to_ascii_uppercase();
    let name = echo(args.at(1), ECHO_BYTES_MAX);
    FindError::UnknownSubcommand(format!("ERR unknown subcommand '{name}'. Try {container} HELP."))
}
