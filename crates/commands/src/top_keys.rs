//! HOTKEYS and BIGKEYS: the cluster's most requested keys, and its largest.

pub mod tracking;

use crate::acl::Permission;
use crate::error::CommandError;
use crate::host::Host;
use crate::server::rows::{EMPTY, LOADING_STALE};
use crate::{Args, Command, Flags, Merge, Properties, Run};
use protocol::Reply;

/// Keys that are returned when no count is given.
const COUNT_DEFAULT: usize = 10;
const PREFIXES: &str = "prefixes";

/// The rows.
pub const COMMANDS: &[Command] = &[
    Command {
        name: "hotkeys",
        arity: -1,
        flags: LOADING_STALE.with(Flags::ADMIN).with(Flags::NOSCRIPT),
        since: "7.2.0",
        complexity: "O(N) with N being the number of keys that are counted, some hundred on each node",
        summary: "Returns the keys that clients ask for most, each with its requests per second.",
        subcommands: tracking::SUBCOMMANDS,
        properties: Properties::PARSES_SUBCOMMANDS,
        permission: Permission::ReportsAllDatabases,
        run: Run::Nodes { local: hot_keys, merge: Merge::Greatest(COUNT_DEFAULT) },
        ..EMPTY
    },
    Command {
        name: "bigkeys",
        arity: -1,
        flags: LOADING_STALE.with(Flags::ADMIN).with(Flags::NOSCRIPT),
        since: "7.2.0",
        complexity: "O(N) with N being the number of keys or prefixes that are remembered, at most some thousand on each node",
        summary: "Returns the keys that take most memory, or the prefixes of keys that do, each with its bytes.",
        permission: Permission::ReportsAllDatabases,
        run: Run::Nodes { local: big_keys, merge: Merge::Greatest(COUNT_DEFAULT) },
        ..EMPTY
    },
];

/// `HOTKEYS [COUNT count]`: key, requests per second, key, ... of this node's clients.
fn hot_keys(host: &mut dyn Host, args: Args<'_>, reply: &mut Reply<'_>) {
    match count_of(args.tail(1)) {
        Ok(count) => answer(&host.hot_keys(count), reply),
        Err(error) => reply.error(&error.to_string()),
    }
}

/// `BIGKEYS [PREFIXES] [COUNT count]`: key or prefix, bytes, key, ... of this node's partitions.
fn big_keys(host: &mut dyn Host, args: Args<'_>, reply: &mut Reply<'_>) {
    let by_prefix = args.is(1, PREFIXES);
    match count_of(args.tail(1 + usize::from(by_prefix))) {
        Ok(count) if by_prefix => answer(&host.big_prefixes(count), reply),
        Ok(count) => answer(&host.big_keys(count), reply),
        Err(error) => reply.error(&error.to_string()),
    }
}

/// How many keys one of these commands asks for, of all nodes together.
pub fn count_asked(args: Args<'_>) -> usize {
    count_of(args.tail(1 + usize::from(args.is(1, PREFIXES)))).unwrap_or(COUNT_DEFAULT)
}

fn count_of(argv: &[&[u8]]) -> Result<usize, CommandError> {
    match argv {
        [] => Ok(COUNT_DEFAULT),
        [arg, count] if arg.eq_ignore_ascii_case(b"count") => {
            let count = protocol::parse_i64(count).and_then(|count| usize::try_from(count).ok());
            count.ok_or(CommandError::NotInteger)
        }
        _ => Err(CommandError::Syntax),
    }
}

fn answer(keys: &[(Vec<u8>, u64)], reply: &mut Reply<'_>) {
    reply.array(2 * keys.len());
    for (key, number) in keys {
        reply.bulk(key);
        reply.integer(i64::try_from(*number).unwrap_or(i64::MAX));
    }
}
