//! Redis commands whose job is done differently here. Their errors say what to do instead.
//!
//! That helps a client or operator more than "unknown command".

use super::rows::{EMPTY, reply_help};

use crate::table::Categories;
use crate::{Command, Flags, Run};

pub(super) const SYNCS: Flags =
    Flags::ADMIN.with(Flags::NOSCRIPT).with(Flags::NO_ASYNC_LOADING).with(Flags::NO_MULTI);
const LOADS: Flags = Flags::ADMIN.with(Flags::NOSCRIPT).with(Flags::NO_ASYNC_LOADING);

const NO_MODULES: &str = "ERR MODULE command not allowed. This server loads no modules; see COMMAND LIST for what it has \
    built in.";

pub(crate) const NO_MIGRATION: &str = "ERR slots are not migrated or emptied by hand: they move when nodes join or \
    leave, see 'hypercache cluster status'.";

/// The types of Redis that do not exist here, with their commands. These have no rows, so that a client which
/// asks COMMAND does not take them for supported.
const ABSENT_TYPES: [(&str, &str); 2] = [
    (
        "arrays",
        "arcount ardel ardelrange arget argetrange argrep arinfo arinsert arlastitems arlen armget armset \
         arnext arop arring arscan arseek arset",
    ),
    (
        "vector sets",
        "vadd vcard vdim vemb vgetattr vinfo vismember vlinks vrandmember vrange vrem vsetattr vsim",
    ),
];

/// The type that an unknown command belongs to, if Redis has it.
pub fn absent_type(command: &str) -> Option<&'static str> {
    let has = |names: &str| names.split(' ').any(|name| name.eq_ignore_ascii_case(command));
    ABSENT_TYPES.iter().find(|(_, names)| has(names)).map(|(kind, _)| *kind)
}

/// The rows.
pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "trimslots",
        arity: -5,
        flags: Flags::WRITE,
        categories: Categories::KEYSPACE.with(Categories::DANGEROUS),
        since: "8.4.0",
        summary: "Deletes the keys of slots that have moved to another node.",
        run: Run::Session(|_, _, reply| reply.error(NO_MIGRATION)),
        ..EMPTY
    },
    Command {
        name: "module",
        arity: -2,
        since: "4.0.0",
        complexity: "Depends on subcommand.",
        summary: "A container for module commands.",
        subcommands: MODULE,
        ..EMPTY
    },
];

const MODULE: &[Command] = &[
    EMPTY.help("module|help", "5.0.0", |_, _, reply| reply_help(reply, "MODULE", HELP)),
    Command {
        name: "module|list",
        arity: 2,
        flags: Flags::ADMIN.with(Flags::NOSCRIPT),
        since: "4.0.0",
        complexity: "O(N) where N is the number of loaded modules.",
        summary: "Returns all loaded modules.",
        tips: &["nondeterministic_output_order"],
        run: Run::Session(|_, _, reply| super::modules::write_list(reply)),
        ..EMPTY
    },
    Command {
        name: "module|load",
        arity: -3,
        flags: LOADS,
        since: "4.0.0",
        summary: "Loads a module.",
        run: Run::Session(|_, _, reply| reply.error(NO_MODULES)),
        ..EMPTY
    },
    Command {
        name: "module|loadex",
        arity: -3,
        flags: LOADS,
        since: "7.0.0",
        summary: "Loads a module using extended parameters.",
        run: Run::Session(|_, _, reply| reply.error(NO_MODULES)),
        ..EMPTY
    },
    Command {
        name: "module|unload",
        arity: 3,
        flags: LOADS,
        since: "4.0.0",
        summary: "Unloads a module.",
        run: Run::Session(|_, _, reply| reply.error(NO_MODULES)),
        ..EMPTY
    },
];

const HELP: &[&str] = &[
    "LIST",
    "    Return a list of loaded modules.",
    "LOAD <path> [<arg> ...]",
    "    Load a module library from <path>, passing to it any optional arguments.",
    "LOADEX <path> [[CONFIG NAME VALUE] [CONFIG NAME VALUE]] [ARGS ...]",
    "    Load a module library from <path>, while passing it module configurations and optional arguments.",
    "UNLOAD <name>",
    "    Unload a module.",
];
