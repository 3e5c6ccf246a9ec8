//! DEBUG: the few subcommands that client and tool tests use. The node checks `enable-debug-command` first.
//!
//! COMMAND shows Redis's DEBUG as one command without subcommands. Only the one that names a key has a row of
//! its own here, because keys decide where a command runs.

use super::rows::{ADMIN, EMPTY, HELP_SUMMARY, reply_help, subcommand_syntax_error};
use crate::generic::dumped;
use crate::session::{Session, SessionCtx};
use crate::table::{KeyFlags, KeySpec, Keys};
use crate::{Args, Command, Flags, Properties, ReadCtx, Run};
use protocol::Reply;
use std::net::SocketAddr;
use std::time::Duration;

/// The error for a client that may not use DEBUG.
pub const NOT_ALLOWED: &str = "ERR DEBUG command not allowed. If the enable-debug-command option is set to \"local\", you \
    can run it from a local connection, otherwise you need to set this option in the configuration file, and then \
    restart the server.";

/// Which clients may send DEBUG (`enable-debug-command`).
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub enum DebugAccess {
    /// No client.
    #[default]
    Nobody,
    /// Clients on the same machine.
    Local,
    /// Every client.
    Everybody,
}

/// Whether a client may send this command as far as DEBUG is concerned.
pub fn is_allowed(command: &Command, access: DebugAccess, session: &Session) -> bool {
    let is_local = || {
        session.is_on_unix_socket()
            || session.addr.parse::<SocketAddr>().is_ok_and(|addr| addr.ip().is_loopback())
    };
    !command.has(Properties::DEBUG)
        || access == DebugAccess::Everybody
        || access == DebugAccess::Local && is_local()
}

/// Overhead of a DUMP payload in bytes: type, version and checksum.
const FRAME_BYTES: usize = 1 + 2 + 8;
/// Width of Redis's LRU clock, which counts seconds.
const CLOCK_BITS: u32 = 24;

/// The row.
pub(super) const DEBUG: Command = Command {
    name: "debug",
    arity: -2,
    flags: ADMIN,
    since: "1.0.0",
    complexity: "Depends on subcommand.",
    summary: "A container for debugging commands.",
    subcommands: &[SUBCOMMAND_HELP, OBJECT],
    properties: Properties::DEBUG.with(Properties::PARSES_SUBCOMMANDS),
    run: Run::Session(debug),
    ..EMPTY
};

const SUBCOMMAND_HELP: Command = Command {
    name: "debug|help",
    arity: 2,
    flags: ADMIN,
    since: "1.0.0",
    summary: HELP_SUMMARY,
    properties: Properties::DEBUG,
    run: Run::Session(|_, _, reply| reply_help(reply, "DEBUG", HELP)),
    ..EMPTY
};

const OBJECT: Command = Command {
    name: "debug|object",
    arity: 3,
    flags: ADMIN.with(Flags::READONLY),
    keys: Keys(&[KeySpec::at(2, KeyFlags::RO)]),
    since: "1.0.0",
    summary: "Shows how a value is kept.",
    properties: Properties::DEBUG,
    run: Run::Read(object),
    ..EMPTY
};

const HELP: &[&str] = &[
    "OBJECT <key>",
    "    Show low level info about `key` and associated value.",
    "SLEEP <seconds>",
    "    Stop the server for <seconds>. Decimals allowed.",
];

fn debug(ctx: &mut SessionCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    if args.is(1, "sleep") && args.len() == 3 {
        // As in Redis, an invalid number is 0.
        let seconds = std::str::from_utf8(args.at(2)).ok().and_then(|text| text.parse().ok()).unwrap_or(0.0);
        ctx.host.stand_still(Duration::try_from_secs_f64(seconds).unwrap_or_default());
        reply.ok();
    } else {
        reply.error(&subcommand_syntax_error("DEBUG", args.at(1)));
    }
}

/// `DEBUG OBJECT key`: one line of Redis's fields. The address is of no use to clients and is always 0.
fn object(ctx: &mut ReadCtx<'_>, args: Args<'_>, reply: &mut Reply<'_>) {
    let now = ctx.now;
    let Some(entry) = ctx.peek(args.at(2)) else { return reply.error("ERR no such key") };
    let length = dumped(entry.value()).map_or(0, |payload| payload.len().saturating_sub(FRAME_BYTES));
    let idle_seconds = entry.idle_seconds(now);
    let used = (now.0 / 1_000).saturating_sub(idle_seconds) & ((1 << CLOCK_BITS) - 1);
    let encoding = entry.encoding();
    reply.simple(&format!(
        "Value at:0x0 refcount:1 encoding:{encoding} serializedlength:{length} lru:{used} lru_seconds_idle:{idle_seconds}"
    ));
}
