//! SLOWLOG and COMMANDLOG: the slow commands, large requests and large replies of this node's clients.

use crate::acl::Permission;
use crate::host::CommandLog;
use crate::latency::{Breakdown, Phase};
use crate::server::rows::{ALL_NODES_SUCCEED, EMPTY, LOADING_STALE, reply_help, subcommand_syntax_error};
use crate::session::SessionCtx;
use crate::{Args, Command, Flags, Run};
use protocol::Reply;

/// Entries that GET returns when no count is given.
const COUNT_DEFAULT: usize = 10;

/// The rows of this family.
pub const COMMANDS: &[Command] = &[
    Command {
        name: "slowlog",
        arity: -2,
        since: "2.2.12",
        complexity: "Depends on subcommand.",
        summary: "A container for slow log commands.",
        subcommands: SUBCOMMANDS,
        ..EMPTY
    },
    Command {
        name: "commandlog",
        arity: -2,
        since: "8.1.0",
        complexity: "Depends on subcommand.",
        summary: "A container for the logs of slow commands, large requests and large replies.",
        subcommands: COMMANDLOG,
        ..EMPTY
    },
];

const BASE: Command = Command { arity: 2, flags: LOADING_STALE.with(Flags::ADMIN), since: "2.2.12", ..EMPTY };

const SUBCOMMANDS: &[Command] = &[
    Command {
        name: "slowlog|get",
        arity: -2,
        complexity: "O(N) where N is the number of entries returned",
        summary: "Returns the slow log's entries.",
        tips: &["request_policy:all_nodes", "nondeterministic_output"],
        permission: Permission::ReportsAllDatabases,
        run: Run::Session(get),
        ..BASE
    },
    BASE.help("slowlog|help", "6.2.0", |_, _, reply| reply_help(reply, "SLOWLOG", HELP)),
    Command {
        name: "slowlog|len",
        summary: "Returns the number of entries in the slow log.",
        tips: &["request_policy:all_nodes", "response_policy:agg_sum", "nondeterministic_output"],
        run: Run::Session(|ctx, _, reply| reply.integer(ctx.host.command_log_len(CommandLog::Slow) as i64)),
        ..BASE
    },
    Command {
        name: "slowlog|reset",
        complexity: "O(N) where N is the number of entries in the slowlog",
        summary: "Clears all entries from the slow log.",
        tips: ALL_NODES_SUCCEED,
        run: Run::Session(|ctx, _, reply| reset(ctx, CommandLog::Slow, reply)),
        ..BASE
    },
];

const HELP: &[&str] = &[
    "GET [<count>]",
    "    Return top <count> entries from the slowlog (default: 10, -1 mean all).",
    "    Entries are made of:",
    "    id, timestamp, time in microseconds, arguments array, client IP and port,",
    "    client name",
    "LEN",
    "    Return the length of the slowlog.",
    "RESET",
    "    Reset the slowlog.",
];

const COMMANDLOG: &[Command] = &[
    Command {
        name: "commandlog|get",
        arity: 4,
        since: "8.1.0",
        summary: "Returns the newest entries of a log.",
        run: Run::Session(|ctx, args, reply| {
            if let Some(log) = log_named(args.at(3), reply) {
                reply_entries(ctx, log, args.get(2), false, reply);
            }
        }),
        ..SUBCOMMANDS[0]
    },
    BASE.help("commandlog|help", "8.1.0", |_, _, reply| reply_help(reply, "COMMANDLOG", COMMANDLOG_HELP)),
    Command {
        name: "commandlog|len",
        arity: 3,
        since: "8.1.0",
        summary: "Counts the entries of a log.",
        run: Run::Session(|ctx, args, reply| {
            if let Some(log) = log_named(args.at(2), reply) {
                reply.integer(ctx.host.command_log_len(log) as i64);
            }
        }),
        ..SUBCOMMANDS[2]
    },
    Command {
        name: "commandlog|reset",
        arity: 3,
        since: "8.1.0",
        complexity: "O(N) where N is the number of entries",
        summary: "Empties a log.",
        run: Run::Session(|ctx, args, reply| {
            if let Some(log) = log_named(args.at(2), reply) {
                reset(ctx, log, reply);
            }
        }),
        ..SUBCOMMANDS[3]
    },
];

const COMMANDLOG_HELP: &[&str] = &[
    "GET <count> <SLOW | LARGE-REQUEST | LARGE-REPLY>",
    "    Return the newest <count> entries of a log; -1 means all. Each has an id, a",
    "    timestamp, microseconds or bytes, the arguments, the client's address and name.",
    "LEN <SLOW | LARGE-REQUEST | LARGE-REPLY>",
    "    Count the entries of a log.",
    "RESET <SLOW | LARGE-REQUEST | LARGE-REPLY>",
    "    Empty a log.",
];

/// The log of this name; replies with an error if there is none.
fn log_named(name: &[u8], reply: &mut Reply<'_>) -> Option<CommandLog> {
    match &name.to_ascii_lowercase()[..] {
        b"slow" => Some(CommandLog::Slow),
        b"large-request" => Some(CommandLog::LargeRequest),
        b"large-reply" => Some(CommandLog::LargeReply),
        _ => {
            reply.error("ERR type should be one of the following: slow, large-request, large-reply");
            None
        }
    }
}

/// `SLOWLOG GET [count] [WITHPHASES]`. Some clients fail on a seventh field, so it has to be asked for.
fn get(ctx: &mut SessionCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let with_phases = args.is(args.len() - 1, "withphases");
    let counts = &args.as_slice()[2..args.len() - usize::from(with_phases)];
    if counts.len() > 1 {
        return reply.error(&subcommand_syntax_error("SLOWLOG", args.at(1)));
    }
    reply_entries(ctx, CommandLog::Slow, counts.first().copied(), with_phases, reply);
}

fn reply_entries(
    ctx: &SessionCtx<'_>,
    log: CommandLog,
    count: Option<&[u8]>,
    with_phases: bool,
    reply: &mut Reply<'_>,
) {
    let count = match count.map(protocol::parse_i64) {
        None => COUNT_DEFAULT,
        Some(Some(-1)) => usize::MAX,
        Some(Some(count)) if count >= 0 => usize::try_from(count).unwrap_or(usize::MAX),
        Some(_) => return reply.error("ERR count should be greater than or equal to -1"),
    };
    let entries = ctx.host.command_log(log, count);
    reply.array(entries.len());
    for entry in &entries {
        reply.array(6 + usize::from(with_phases));
        reply.integer(entry.id as i64);
        reply.integer((entry.at.0 / 1_000) as i64);
        reply.integer(entry.amount as i64);
        reply.array(entry.arguments.len());
        for argument in &entry.arguments {
            reply.bulk(argument);
        }
        reply.bulk(entry.addr.as_bytes());
        reply.bulk(&entry.name);
        if with_phases {
            reply_breakdown(&entry.breakdown, reply);
        }
    }
}

fn reply_breakdown(breakdown: &Breakdown, reply: &mut Reply<'_>) {
    reply.map(Phase::ALL.len() + 2);
    for (phase, nanos) in Phase::ALL.into_iter().zip(breakdown.nanos) {
        reply.bulk(phase.name().as_bytes());
        reply.integer((nanos / 1_000) as i64);
    }
    reply.bulk(b"slowest-node");
    reply.bulk(breakdown.node.as_bytes());
    reply.bulk(b"commands");
    reply.integer(breakdown.commands as i64);
}

fn reset(ctx: &mut SessionCtx<'_>, log: CommandLog, reply: &mut Reply<'_>) {
    ctx.host.command_log_reset(log);
    reply.ok();
}
