//! The rows and texts of transactions, and of WAIT.
//!
//! The connection executes these, since it owns the command queue, the versions of watched keys and the wait
//! for replicas. The reply texts are kept here, next to the rows.

use crate::blocking::milliseconds;
use crate::server::rows::{EMPTY, SESSION};
use crate::table::{Categories, Group, KeyFlags, KeySpec, Keys};
use crate::{Args, Command, ConnectionOp, Flags, Properties, Run};

/// Reply to a command that is queued for EXEC.
pub const QUEUED: &str = "QUEUED";
/// MULTI inside MULTI; the transaction goes on.
pub const MULTI_NESTED: &str = "ERR MULTI calls can not be nested";
/// WATCH inside MULTI; the transaction goes on.
pub const WATCH_INSIDE_MULTI: &str = "ERR WATCH inside MULTI is not allowed";
/// EXEC outside a transaction.
pub const EXEC_WITHOUT_MULTI: &str = "ERR EXEC without MULTI";
/// DISCARD outside a transaction.
pub const DISCARD_WITHOUT_MULTI: &str = "ERR DISCARD without MULTI";
/// EXEC after a command that could not be queued.
pub const EXEC_ABORTED: &str = "EXECABORT Transaction discarded because of previous errors.";
/// Prefix of the reply to an EXEC with invalid arguments, which still ends the transaction.
pub const EXEC_REFUSED: &str = "EXECABORT Transaction discarded because of: ";
/// A command with the flag NO_MULTI inside a transaction.
pub const NOT_IN_TRANSACTION: &str = "ERR Command not allowed inside a transaction";

/// An argument is not an integer.
pub const NOT_AN_INTEGER: &str = crate::server::rows::NOT_AN_INTEGER;
/// Redis's error for WAITAOF's first number.
const NOT_ZERO_OR_ONE: &str = "ERR value is out of range, value must between 0 and 1";
/// WAITAOF's second number.
const NOT_POSITIVE: &str = "ERR value is out of range, must be positive";
/// WAITAOF for the log of a node that has none.
const NO_LOG: &str = "ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.";

const TRANSACTION: Flags = SESSION.with(Flags::FAST).with(Flags::ALLOW_BUSY);
const BASE: Command =
    Command { group: Group::Transactions, categories: Categories::TRANSACTION, flags: TRANSACTION, ..EMPTY };

/// The rows of this family.
pub const COMMANDS: &[Command] = &[
    Command {
        name: "discard",
        since: "2.0.0",
        complexity: "O(N), when N is the number of queued commands",
        summary: "Discards a transaction.",
        properties: Properties::NOT_QUEUED,
        run: Run::Connection(ConnectionOp::Discard),
        ..BASE
    },
    Command {
        name: "exec",
        flags: SESSION.with(Flags::SKIP_SLOWLOG),
        since: "1.2.0",
        complexity: "Depends on commands in the transaction",
        summary: "Executes all commands in a transaction.",
        properties: Properties::NOT_QUEUED,
        run: Run::Connection(ConnectionOp::Exec),
        ..BASE
    },
    Command {
        name: "multi",
        since: "1.2.0",
        summary: "Starts a transaction.",
        properties: Properties::NOT_QUEUED,
        run: Run::Connection(ConnectionOp::Multi),
        ..BASE
    },
    Command {
        name: "unwatch",
        since: "2.2.0",
        summary: "Forgets about watched keys of a transaction.",
        run: Run::Connection(ConnectionOp::Unwatch),
        ..BASE
    },
    Command {
        name: "watch",
        arity: -2,
        keys: Keys(&[KeySpec::from(1, 1, KeyFlags::RO)]),
        since: "2.2.0",
        complexity: "O(1) for every key.",
        summary: "Monitors changes to keys to determine the execution of a transaction.",
        properties: Properties::NOT_QUEUED,
        run: Run::Connection(ConnectionOp::Watch),
        ..BASE
    },
    Command {
        name: "wait",
        arity: 3,
        flags: Flags::NONE,
        group: Group::Generic,
        categories: Categories::CONNECTION,
        since: "3.0.0",
        summary: "Blocks until the asynchronous replication of all preceding write commands sent by the \
                  connection is completed.",
        tips: &["request_policy:all_shards", "response_policy:agg_min"],
        run: Run::Connection(ConnectionOp::Wait),
        ..BASE
    },
    Command {
        name: "waitaof",
        arity: 4,
        flags: Flags::NONE,
        group: Group::Generic,
        categories: Categories::CONNECTION,
        since: "7.2.0",
        summary: "Blocks until all of the preceding write commands sent by the connection are written to the \
                  append-only file of the master and/or replicas.",
        tips: &["request_policy:all_shards", "response_policy:agg_min"],
        run: Run::Connection(ConnectionOp::WaitAof),
        ..BASE
    },
];

/// Parses WAITAOF: whether the local log is waited for, for how many replicas, and the timeout in
/// milliseconds. The error is the whole reply.
pub fn parse_waitaof(args: Args<'_>, has_log: bool) -> Result<(bool, i64, u64), String> {
    let own = match protocol::parse_i64(args.at(1)).ok_or(NOT_AN_INTEGER)? {
        own @ (0 | 1) => own == 1,
        _ => return Err(NOT_ZERO_OR_ONE.to_owned()),
    };
    let replicas = protocol::parse_i64(args.at(2)).filter(|replicas| *replicas >= 0).ok_or(NOT_POSITIVE)?;
    let timeout = milliseconds(args.at(3)).map_err(|error| error.to_string())?;
    if own && !has_log { Err(NO_LOG.to_owned()) } else { Ok((own, replicas, timeout)) }
}
