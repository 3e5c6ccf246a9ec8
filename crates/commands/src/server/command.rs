//! COMMAND: the table about itself, in the forms that client libraries load at start-up.
//!
//! Everything is derived from the rows. Subcommands are nested in their container here, as Redis prints them,
//! though the table joins them flat. Descriptions of arguments (`arguments` of COMMAND DOCS) are not kept.

use super::rows::{
    EMPTY, LOADING_STALE, NONDETERMINISTIC_ORDER, SYNTAX_ERROR, reply_help, subcommand_syntax_error,
};
use crate::acl::only_reads;
use crate::dialect::Dialect;
use crate::flags::{Categories, Flags, KeyFlags};
use crate::session::SessionCtx;
use crate::string::compare::Comparison;
use crate::table::{Find, KeySpec, Keys, Permission, lookup_subcommand};
use crate::{Args, Command, Properties, Run, glob, syntax};
use protocol::Reply;

const BASE: Command =
    Command { arity: -2, flags: LOADING_STALE, categories: Categories::CONNECTION, ..EMPTY };

/// The row of COMMAND; without a subcommand it lists everything.
pub(super) const COMMAND: Command = Command {
    name: "command",
    arity: -1,
    since: "2.8.13",
    complexity: "O(N) where N is the total number of Redis commands",
    summary: "Returns detailed information about all commands.",
    tips: NONDETERMINISTIC_ORDER,
    subcommands: SUBCOMMANDS,
    run: Run::Session(|ctx, _, reply| every_info(ctx.host.dialect(), reply)),
    ..BASE
};

const SUBCOMMANDS: &[Command] = &[
    Command {
        name: "command|count",
        arity: 2,
        since: "2.8.13",
        summary: "Returns a count of commands.",
        run: Run::Session(|ctx, _, reply| reply.integer(ctx.host.dialect().table().count() as i64)),
        ..BASE
    },
    Command {
        name: "command|docs",
        since: "7.0.0",
        complexity: "O(N) where N is the number of commands to look up",
        summary: "Returns documentary information about one, multiple or all commands.",
        tips: NONDETERMINISTIC_ORDER,
        run: Run::Session(docs),
        ..BASE
    },
    Command {
        name: "command|getkeys",
        arity: -3,
        since: "2.8.13",
        complexity: "O(N) where N is the number of arguments to the command",
        summary: "Extracts the key names from an arbitrary command.",
        is_secret: |args, index| crate::secrets::in_quoted_command(args, index, 2),
        run: Run::Session(|ctx, args, reply| keys(ctx.host.dialect(), args, false, reply)),
        ..BASE
    },
    Command {
        name: "command|getkeysandflags",
        arity: -3,
        since: "7.0.0",
        complexity: "O(N) where N is the number of arguments to the command",
        summary: "Extracts the key names and access flags for an arbitrary command.",
        is_secret: |args, index| crate::secrets::in_quoted_command(args, index, 2),
        run: Run::Session(|ctx, args, reply| keys(ctx.host.dialect(), args, true, reply)),
        ..BASE
    },
    BASE.help("command|help", "5.0.0", |_, _, reply| reply_help(reply, "COMMAND", HELP)),
    Command {
        name: "command|info",
        since: "2.8.13",
        complexity: "O(N) where N is the number of commands to look up",
        summary: "Returns information about one, multiple or all commands.",
        tips: NONDETERMINISTIC_ORDER,
        run: Run::Session(info),
        ..BASE
    },
    Command {
        name: "command|list",
        since: "7.0.0",
        complexity: "O(N) where N is the total number of Redis commands",
        summary: "Returns a list of command names.",
        tips: NONDETERMINISTIC_ORDER,
        run: Run::Session(list),
        ..BASE
    },
];

const HELP: &[&str] = &[
    "(no subcommand)",
    "    Return details about all Redis commands.",
    "COUNT",
    "    Return the total number of commands in this Redis server.",
    "LIST",
    "    Return a list of all commands in this Redis server.",
    "INFO [<command-name> ...]",
    "    Return details about multiple Redis commands.",
    "    If no command names are given, documentation details for all",
    "    commands are returned.",
    "DOCS [<command-name> ...]",
    "    Return documentation details about multiple Redis commands.",
    "    If no command names are given, documentation details for all",
    "    commands are returned.",
    "GETKEYS <full-command>",
    "    Return the keys from a full Redis command.",
    "GETKEYSANDFLAGS <full-command>",
    "    Return the keys and the access flags from a full Redis command.",
];

fn every_info(dialect: &Dialect, reply: &mut Reply<'_>) {
    reply.array(dialect.table().count());
    for command in dialect.table() {
        write_info(reply, command);
    }
}

/// `COMMAND INFO [name ...]`: null for an unknown name.
fn info(ctx: &mut SessionCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    if args.len() == 2 {
        return every_info(ctx.host.dialect(), reply);
    }
    reply.array(args.len() - 2);
    for name in args.tail(2) {
        match ctx.host.dialect().lookup(name) {
            Some(command) => write_info(reply, command),
            None => reply.null(),
        }
    }
}

/// The ten fields of a command. Flags and categories are simple strings, as in Redis.
fn write_info(reply: &mut Reply<'_>, command: &Command) {
    reply.array(10);
    reply.bulk(command.name.as_bytes());
    reply.integer(i64::from(command.arity));
    simple_set(reply, command.flags.names().filter(|name| *name != "may_replicate").map(str::to_owned));
    let (first, last, step) = command.keys.legacy();
    for number in [first, last, step] {
        reply.integer(i64::from(number));
    }
    simple_set(reply, command.acl().names().map(|name| format!("@{name}")));
    reply.set(command.tips.len());
    for tip in command.tips {
        reply.bulk(tip.as_bytes());
    }
    reply.set(command.keys.specs().len());
    for spec in command.keys.specs() {
        write_key_spec(reply, spec);
    }
    reply.set(command.subcommands.len());
    for subcommand in command.subcommands {
        write_info(reply, subcommand);
    }
}

fn simple_set(reply: &mut Reply<'_>, names: impl Iterator<Item = String>) {
    let names: Vec<String> = names.collect();
    reply.set(names.len());
    for name in &names {
        reply.simple(name);
    }
}

fn write_key_spec(reply: &mut Reply<'_>, spec: &KeySpec) {
    reply.map(3 + usize::from(!spec.notes.is_empty()));
    if !spec.notes.is_empty() {
        reply.bulk(b"notes");
        reply.bulk(spec.notes.as_bytes());
    }
    reply.bulk(b"flags");
    simple_set(reply, spec.flags.names().map(str::to_owned));
    if matches!(spec.find, Find::Option { .. } | Find::Nowhere) {
        for step in ["begin_search", "find_keys"] {
            write_step(reply, step, "unknown");
            reply.map(0);
        }
        return;
    }
    let first = i64::from(spec.first);
    let (begin, find, numbers) = match spec.find {
        // The last is counted from the first key, or from the end if negative.
        Find::Range { last, step } => {
            let last = i64::from(last);
            let last = if last < 0 { last } else { last - first };
            ("index", "range", [("lastkey", last), ("keystep", i64::from(step)), ("limit", 0)])
        }
        Find::Counted { step } => {
            ("index", "keynum", [("keynumidx", 0), ("firstkey", 1), ("keystep", i64::from(step))])
        }
        Find::Keyword { .. } => ("keyword", "range", [("lastkey", 0), ("keystep", 1), ("limit", 0)]),
        Find::Halved { .. } => ("keyword", "range", [("lastkey", -1), ("keystep", 1), ("limit", 2)]),
        Find::Closing { .. } => ("keyword", "range", [("lastkey", -1), ("keystep", 1), ("limit", 0)]),
        Find::Option { .. } | Find::Nowhere => return,
    };
    write_step(reply, "begin_search", begin);
    match spec.find {
        Find::Keyword { word: arg } | Find::Halved { arg, .. } | Find::Closing { arg } => {
            reply.map(2);
            reply.bulk(b"keyword");
            reply.bulk(arg.as_bytes());
            reply.bulk(b"startfrom");
        }
        _ => {
            reply.map(1);
            reply.bulk(b"index");
        }
    }
    reply.integer(if matches!(spec.find, Find::Closing { .. }) { -first } else { first });
    write_step(reply, "find_keys", find);
    reply.map(numbers.len());
    for (name, number) in numbers {
        reply.bulk(name.as_bytes());
        reply.integer(number);
    }
}

/// Writes one step of a key specification, up to its `spec` field.
fn write_step(reply: &mut Reply<'_>, step: &str, how: &str) {
    reply.bulk(step.as_bytes());
    reply.map(2);
    for arg in ["type", how, "spec"] {
        reply.bulk(arg.as_bytes());
    }
}

/// `COMMAND DOCS [name ...]`: unknown names are left out.
fn docs(ctx: &mut SessionCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let commands: Vec<&Command> = match args.len() {
        2 => ctx.host.dialect().table().collect(),
        _ => args.tail(2).iter().filter_map(|name| ctx.host.dialect().lookup(name)).collect(),
    };
    reply.map(commands.len());
    for command in commands {
        write_docs(reply, command);
    }
}

fn write_docs(reply: &mut Reply<'_>, command: &Command) {
    reply.bulk(command.name.as_bytes());
    let fields = [
        ("summary", command.summary),
        ("since", command.since),
        ("group", command.group.name()),
        ("complexity", command.complexity),
    ];
    let has_arguments = syntax::has_arguments(command);
    reply.map(fields.len() + usize::from(has_arguments) + usize::from(!command.subcommands.is_empty()));
    for (name, text) in fields {
        reply.bulk(name.as_bytes());
        reply.bulk(text.as_bytes());
    }
    if has_arguments {
        syntax::write_arguments(command, reply);
    }
    if !command.subcommands.is_empty() {
        reply.bulk(b"subcommands");
        reply.map(command.subcommands.len());
        for subcommand in command.subcommands {
            write_docs(reply, subcommand);
        }
    }
}

/// `COMMAND LIST [FILTERBY MODULE name|ACLCAT category|PATTERN pattern]`; subcommands are listed too.
fn list(ctx: &mut SessionCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let names: Vec<&str> = if args.len() == 2 {
        ctx.host.dialect().all().map(|command| command.name).collect()
    } else if args.len() == 5 && args.is(2, "filterby") {
        let value = args.at(4);
        let rows = ctx.host.dialect().all();
        if args.is(3, "module") {
            rows.map(|command| command.name).filter(|name| super::modules::has_command(value, name)).collect()
        } else if args.is(3, "aclcat") {
            let category = Categories::from_name(value);
            let within = |command: &&Command| category.is_some_and(|category| command.acl().has(category));
            rows.filter(within).map(|command| command.name).collect()
        } else if args.is(3, "pattern") {
            rows.map(|command| command.name)
                .filter(|name| glob::matches_ignoring_case(value, name.as_bytes()))
                .collect()
        } else {
            return reply.error(SYNTAX_ERROR);
        }
    } else if args.is(2, "filterby") && args.len() > 5 {
        return reply.error(&subcommand_syntax_error("COMMAND", args.at(1)));
    } else {
        return reply.error(SYNTAX_ERROR);
    };
    reply.array(names.len());
    for name in names {
        reply.bulk(name.as_bytes());
    }
}

/// `COMMAND GETKEYS command [arg ...]` and `COMMAND GETKEYSANDFLAGS command [arg ...]`.
fn keys(dialect: &Dialect, args: Args<'_>, with_flags: bool, reply: &mut Reply<'_>) {
    let argv = Args::new(args.tail(2));
    let Some(command) = find_leaf(dialect, argv) else { return reply.error("ERR Invalid command specified") };
    let specs: Vec<&'static KeySpec> =
        command.keys.specs().iter().filter(|spec| !spec.flags.has(KeyFlags::NOT_KEY)).collect();
    if specs.is_empty() {
        return reply.error("ERR The command has no key arguments");
    }
    if !command.accepts(argv.len()) {
        return reply.error("ERR Invalid number of arguments specified for command");
    }
    let mut found: Vec<(usize, &KeySpec)> = specs
        .into_iter()
        .flat_map(|spec| {
            let only = Command { keys: Keys(std::slice::from_ref(spec)), ..*command };
            only.key_positions(argv).map(move |at| (at, spec)).collect::<Vec<_>>()
        })
        .collect();
    // MIGRATE names one key, or an empty key and a list after KEYS.
    if command.has(Properties::KEY_OR_KEY_LIST) && found.len() > 1 {
        let is_listed = argv.at(3).is_empty();
        found = found.split_off(usize::from(is_listed));
        found.truncate(if is_listed { usize::MAX } else { 1 });
    }
    let is_complete = |spec: &KeySpec| found.iter().any(|(_, other)| std::ptr::eq(*other, spec));
    // Checks for a key count that is invalid or exceeds the arguments.
    let counted = command.keys.specs().iter().filter(|spec| matches!(spec.find, Find::Counted { .. }));
    if found.is_empty() && command.flags.has(Flags::NO_MANDATORY_KEYS) {
        return reply.array(0);
    }
    if found.is_empty() || !counted.into_iter().all(is_complete) {
        return reply.error("ERR Invalid arguments specified for command");
    }
    reply.array(found.len());
    for (at, spec) in found {
        if with_flags {
            reply.array(2);
        }
        reply.bulk(argv.at(at));
        if with_flags {
            simple_set(reply, flags_of(command, argv, spec).names().map(str::to_owned));
        }
    }
}

/// What a command does to a key where that depends on its options.
fn flags_of(command: &Command, argv: Args<'_>, spec: &KeySpec) -> KeyFlags {
    let has_get = || (2..argv.len()).any(|at| argv.is(at, "GET"));
    let compares = |from| argv.tail(from).iter().any(|arg| Comparison::from_option(arg).is_some());
    match command.permission {
        Permission::RemovesOrCompares if compares(2) => KeyFlags::RW.with(KeyFlags::DELETE),
        Permission::RemovesOrCompares => KeyFlags::RM.with(KeyFlags::DELETE),
        Permission::ReadsWithGet if !has_get() && compares(3) => KeyFlags::RW.with(KeyFlags::UPDATE),
        Permission::ReadsWithGet if !has_get() => KeyFlags::OW.with(KeyFlags::UPDATE),
        Permission::WritesUnlessGets if only_reads(argv) => KeyFlags::RO.with(KeyFlags::ACCESS),
        Permission::ReadsWithGet | Permission::WritesUnlessGets => {
            KeyFlags::RW.with(KeyFlags::ACCESS).with(KeyFlags::UPDATE)
        }
        _ => spec.flags,
    }
}

/// The row for the arguments of a command, whatever their number.
fn find_leaf(dialect: &Dialect, argv: Args<'_>) -> Option<&'static Command> {
    let command = dialect.lookup(argv.name())?;
    match argv.get(1) {
        Some(arg) if !command.subcommands.is_empty() => lookup_subcommand(command, arg),
        _ => Some(command),
    }
}
