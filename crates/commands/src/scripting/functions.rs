//! FUNCTION: libraries of functions, on which the whole cluster agrees.
//!
//! The node has the engine: it loads a library to see what it registers, and makes the text that other nodes
//! read. Here is what the commands take and answer.
//!
//! A cluster client sends each change to every primary, and the first one makes it for all. A node that
//! answers as a shard therefore accepts a change that is already in force.

use super::ROW;
use crate::agree::{Answer, Change, Entries, Plan, Subject};
use crate::glob::matches_ignoring_case;
use crate::host::{Host, LibraryInfo, Restore};
use crate::server::rows::{reply_help, subcommand_syntax_error};
use crate::session::SessionCtx;
use crate::table::Categories;
use crate::{Args, Command, Flags, Merge, Run};
use protocol::Reply;
use rdb::{dump_libraries, restore_libraries};

pub(crate) const COMMANDS: &[Command] = &[Command {
    name: "function",
    arity: -2,
    categories: Categories::NONE,
    since: "7.0.0",
    complexity: "Depends on subcommand.",
    summary: "A container for function commands.",
    subcommands: SUBCOMMANDS,
    run: Run::Container,
    ..ROW
}];

const CHANGES: Command = Command {
    flags: Flags::WRITE.with(Flags::NOSCRIPT),
    since: "7.0.0",
    tips: &["request_policy:all_shards", "response_policy:all_succeeded"],
    ..ROW
};
const READS: Command = Command { flags: Flags::NOSCRIPT, since: "7.0.0", ..ROW };

const SUBCOMMANDS: &[Command] = &[
    Command {
        name: "function|delete",
        arity: 3,
        complexity: "O(1)",
        summary: "Deletes a library and its functions.",
        run: Run::Agree(delete),
        ..CHANGES
    },
    Command {
        name: "function|dump",
        arity: 2,
        complexity: "O(N) where N is the number of functions",
        summary: "Dumps all libraries into a serialized binary payload.",
        run: Run::Session(dump),
        ..READS
    },
    Command {
        name: "function|flush",
        arity: -2,
        complexity: "O(N) where N is the number of functions deleted",
        summary: "Deletes all libraries and functions.",
        run: Run::Agree(flush),
        ..CHANGES
    },
    READS.help("function|help", "7.0.0", |_, _, reply| reply_help(reply, "FUNCTION", HELP)),
    Command {
        name: "function|kill",
        arity: 2,
        flags: Flags::NOSCRIPT.with(Flags::ALLOW_BUSY),
        complexity: "O(1)",
        summary: "Terminates a function during execution.",
        tips: &["request_policy:all_shards", "response_policy:one_succeeded"],
        run: Run::Nodes { local: kill, merge: Merge::AnyOne },
        ..READS
    },
    Command {
        name: "function|list",
        arity: -2,
        complexity: "O(N) where N is the number of functions",
        summary: "Returns information about all libraries.",
        tips: &["nondeterministic_output_order"],
        run: Run::Session(list),
        ..READS
    },
    Command {
        name: "function|load",
        arity: -3,
        flags: Flags::WRITE.with(Flags::DENYOOM).with(Flags::NOSCRIPT),
        complexity: "O(1) (considering compilation time is redundant)",
        summary: "Creates a library.",
        run: Run::Agree(load),
        ..CHANGES
    },
    Command {
        name: "function|restore",
        arity: -3,
        flags: Flags::WRITE.with(Flags::DENYOOM).with(Flags::NOSCRIPT),
        complexity: "O(N) where N is the number of functions on the payload",
        summary: "Restores all libraries from a payload.",
        run: Run::Agree(restore),
        ..CHANGES
    },
    Command {
        name: "function|stats",
        arity: 2,
        flags: Flags::NOSCRIPT.with(Flags::ALLOW_BUSY),
        complexity: "O(1)",
        summary: "Returns information about a function during execution.",
        tips: &["nondeterministic_output", "request_policy:all_shards", "response_policy:special"],
        run: Run::Session(stats),
        ..READS
    },
];

fn plan(replaces: bool, entries: Entries, answer: Answer) -> Plan {
    Plan { change: Change { subject: Subject::Libraries, replaces, entries }, answer, store: None }
}

/// An argument for the end of an error text, without trailing line ends.
fn shown(arg: &[u8]) -> String {
    String::from_utf8_lossy(arg).trim_end_matches(['\r', '\n']).to_owned()
}

/// The libraries that this client may load again, with the same code and without effect.
fn repeatable(host: &dyn Host) -> Vec<LibraryInfo> {
    if host.cluster_enabled() { host.libraries() } else { Vec::new() }
}

/// `FUNCTION LOAD [REPLACE] code`.
fn load(host: &dyn Host, args: Args<'_>) -> Result<Plan, String> {
    let Some((code, options)) = args.tail(2).split_last() else {
        return Err("ERR Function code is missing".to_owned());
    };
    if let Some(unknown) = options.iter().find(|option| !option.eq_ignore_ascii_case(b"replace")) {
        return Err(format!("ERR Unknown option given: {}", shown(unknown)));
    }
    if let Some(library) = repeatable(host).into_iter().find(|library| *library.code == **code) {
        return Ok(plan(false, Vec::new(), Answer::Name(library.name)));
    }
    let (name, text) = host.load_library(code, !options.is_empty())?;
    Ok(plan(false, vec![(name.clone(), Some(text))], Answer::Name(name)))
}

/// `FUNCTION DELETE name`.
fn delete(host: &dyn Host, args: Args<'_>) -> Result<Plan, String> {
    let name = args.at(2);
    if !host.libraries().iter().any(|library| library.name == name) {
        return match host.cluster_enabled() {
            true => Ok(plan(false, Vec::new(), Answer::Ok)),
            false => Err("ERR Library not found".to_owned()),
        };
    }
    Ok(plan(false, vec![(name.to_vec(), None)], Answer::Ok))
}

/// `FUNCTION FLUSH [SYNC | ASYNC]`.
fn flush(host: &dyn Host, args: Args<'_>) -> Result<Plan, String> {
    match args.tail(2) {
        [] => {}
        [mode] if mode.eq_ignore_ascii_case(b"sync") || mode.eq_ignore_ascii_case(b"async") => {}
        [_] => return Err("ERR FUNCTION FLUSH only supports SYNC|ASYNC option".to_owned()),
        _ => return Err(subcommand_syntax_error("FUNCTION", args.at(1))),
    }
    // With no libraries, there is no change for the cluster to agree on.
    Ok(plan(!host.libraries().is_empty(), Vec::new(), Answer::Ok))
}

/// `FUNCTION RESTORE payload [FLUSH | APPEND | REPLACE]`.
fn restore(host: &dyn Host, args: Args<'_>) -> Result<Plan, String> {
    let policy = match args.tail(3) {
        [] => Restore::Append,
        [policy] if policy.eq_ignore_ascii_case(b"append") => Restore::Append,
        [policy] if policy.eq_ignore_ascii_case(b"replace") => Restore::Replace,
        [policy] if policy.eq_ignore_ascii_case(b"flush") => Restore::Flush,
        [_] => {
            let text = "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.";
            return Err(text.to_owned());
        }
        _ => return Err(subcommand_syntax_error("FUNCTION", args.at(1))),
    };
    let codes = restore_libraries(args.at(2)).map_err(|text| format!("ERR {text}"))?;
    let loaded = repeatable(host);
    let is_loaded = |code: &Vec<u8>| loaded.iter().any(|library| *library.code == **code);
    if policy == Restore::Append && codes.iter().all(is_loaded) {
        return Ok(plan(false, Vec::new(), Answer::Ok));
    }
    let libraries = host.restore_libraries(&codes, policy)?;
    let entries = libraries.into_iter().map(|(name, text)| (name, Some(text))).collect();
    Ok(plan(policy == Restore::Flush, entries, Answer::Ok))
}

fn dump(ctx: &mut SessionCtx<'_>, _: Args<'_>, reply: &mut Reply<'_>) {
    let libraries = ctx.host.libraries();
    reply.bulk(&dump_libraries(libraries.iter().map(|library| &library.code[..])));
}

/// `FUNCTION LIST [LIBRARYNAME pattern] [WITHCODE]`.
fn list(ctx: &mut SessionCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let mut with_code = false;
    let mut pattern = None;
    let mut argv = args.tail(2).iter();
    while let Some(arg) = argv.next() {
        if !with_code && arg.eq_ignore_ascii_case(b"withcode") {
            with_code = true;
        } else if pattern.is_none() && arg.eq_ignore_ascii_case(b"libraryname") {
            pattern = argv.next();
            if pattern.is_none() {
                return reply.error("ERR library name argument was not given");
            }
        } else {
            return reply.error(&format!("ERR Unknown argument {}", shown(arg)));
        }
    }
    let mut libraries = ctx.host.libraries();
    libraries.retain(|library| pattern.is_none_or(|pattern| matches_ignoring_case(pattern, &library.name)));
    reply.array(libraries.len());
    libraries.iter().for_each(|library| write_library(library, with_code, reply));
}

fn write_library(library: &LibraryInfo, with_code: bool, reply: &mut Reply<'_>) {
    reply.map(if with_code { 4 } else { 3 });
    reply.bulk(b"library_name");
    reply.bulk(&library.name);
    reply.bulk(b"engine");
    reply.bulk(b"LUA");
    reply.bulk(b"functions");
    reply.array(library.functions.len());
    for function in &library.functions {
        reply.map(3);
        reply.bulk(b"name");
        reply.bulk(&function.name);
        reply.bulk(b"description");
        match &function.description {
            Some(description) => reply.bulk(description),
            None => reply.null(),
        }
        reply.bulk(b"flags");
        reply.set(function.flags.len());
        function.flags.iter().for_each(|flag| reply.simple(flag));
    }
    if with_code {
        reply.bulk(b"library_code");
        reply.bulk(&library.code);
    }
}

fn stats(ctx: &mut SessionCtx<'_>, _: Args<'_>, reply: &mut Reply<'_>) {
    let libraries = ctx.host.libraries();
    reply.map(2);
    reply.bulk(b"running_script");
    match ctx.host.running_script() {
        None => reply.null(),
        Some(mut running) => {
            // The keys and arguments, after FCALL and the name, may be those of any database.
            if ctx.session.user.is_limited_to_databases() {
                running.words.truncate(2);
            }
            reply.map(3);
            reply.bulk(b"name");
            reply.bulk(&running.name);
            reply.bulk(b"command");
            reply.array(running.words.len());
            running.words.iter().for_each(|arg| reply.bulk(arg));
            reply.bulk(b"duration_ms");
            reply.integer(i64::try_from(running.duration.as_millis()).unwrap_or(i64::MAX));
        }
    }
    reply.bulk(b"engines");
    reply.map(1);
    reply.bulk(b"LUA");
    reply.map(2);
    reply.bulk(b"libraries_count");
    reply.integer(libraries.len() as i64);
    reply.bulk(b"functions_count");
    reply.integer(libraries.iter().map(|library| library.functions.len() as i64).sum());
}

fn kill(host: &mut dyn Host, _: Args<'_>, reply: &mut Reply<'_>) {
    match host.script_kill(true) {
        Ok(()) => reply.ok(),
        Err(error) => reply.error(&error),
    }
}

const HELP: &[&str] = &[
    "LOAD [REPLACE] <FUNCTION CODE>",
    "    Create a new library with the given library name and code.",
    "DELETE <LIBRARY NAME>",
    "    Delete the given library.",
    "LIST [LIBRARYNAME PATTERN] [WITHCODE]",
    "    Return general information on all the libraries:",
    "    * Library name",
    "    * The engine used to run the Library",
    "    * Library description",
    "    * Functions list",
    "    * Library code (if WITHCODE is given)",
    "    It also possible to get only function that matches a pattern using LIBRARYNAME argument.",
    "STATS",
    "    Return information about the current function running:",
    "    * Function name",
    "    * Command used to run the function",
    "    * Duration in MS that the function is running",
    "    If no function is running, return nil",
    "    In addition, returns a list of available engines.",
    "KILL",
    "    Kill the current running function.",
    "FLUSH [ASYNC|SYNC]",
    "    Delete all the libraries.",
    "    When called without the optional mode argument, the behavior is determined by the",
    "    lazyfree-lazy-user-flush configuration directive. Valid modes are:",
    "    * ASYNC: Asynchronously flush the libraries.",
    "    * SYNC: Synchronously flush the libraries.",
    "DUMP",
    "    Return a serialized payload representing the current libraries, can be restored using FUNCTION RESTORE command",
    "RESTORE <PAYLOAD> [FLUSH|APPEND|REPLACE]",
    "    Restore the libraries represented by the given payload, it is possible to give a restore policy to",
    "    control how to handle existing libraries (default APPEND):",
    "    * FLUSH: delete all existing libraries.",
    "    * APPEND: appends the restored libraries to the existing libraries. On collision, abort.",
    "    * REPLACE: appends the restored libraries to the existing libraries, On collision, replace the old",
    "      libraries with the new libraries (notice that even on this option there is a chance of failure",
    "      in case of functions name collision with another library).",
];
