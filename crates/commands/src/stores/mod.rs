//! `STORE` and `STORES`. The cluster map decides whether a change can be made; this module only reads it.

pub mod definition;
mod info;
pub mod placement;
pub mod prefix_rules;

use crate::acl::Permission;
use crate::agree::Plan;
use crate::server::rows::reply_help;
use crate::session::SessionCtx;
use crate::table::Group;
use crate::{Args, Command, Flags, Properties, Run};
use protocol::Reply;
use stdx::stores::{STORE_NAME_BYTES_MAX, StoreRequest};

/// The error for a command on keys after the connection's store was dropped.
pub const DROPPED: &str = "ERR no such store: the selected one was dropped; SELECT another";

const ROW: Command = Command { group: Group::Server, since: "8.8.0", complexity: "O(1)", ..Command::BLANK };
const READS: Command =
    Command { flags: Flags::STALE.with(Flags::NOSCRIPT), properties: Properties::NEEDS_STORES, ..ROW };
const CHANGES: Command =
    Command { flags: Flags::ADMIN.with(Flags::NOSCRIPT), permission: Permission::AllDatabases, ..READS };

pub(crate) const COMMANDS: &[Command] = &[
    Command {
        name: "store",
        arity: -2,
        complexity: "Depends on subcommand.",
        summary: "A container for commands on stores.",
        subcommands: SUBCOMMANDS,
        ..ROW
    },
    Command {
        name: "stores",
        arity: 1,
        complexity: "O(N) where N is the number of stores.",
        summary: "Returns the names of the stores.",
        run: Run::Session(list),
        ..READS
    },
];

const SUBCOMMANDS: &[Command] = &[
    Command {
        name: "store|create",
        arity: -3,
        summary: "Creates a store: a database with a name and rules of its own.",
        run: Run::Agree(|_, args| plan(definition::parse(args.tail(2)).map(StoreRequest::Create))),
        ..CHANGES
    },
    Command {
        name: "store|set",
        arity: -5,
        summary: "Changes rules of a store.",
        run: Run::Agree(|_, args| {
            let name = existing(args.at(2))?;
            plan(definition::parse_changes(args.tail(3)).map(|rules| StoreRequest::Set(name, rules)))
        }),
        ..CHANGES
    },
    Command {
        name: "store|drop",
        arity: 3,
        summary: "Deletes a store and all its keys.",
        run: Run::Agree(|_, args| plan(Ok(StoreRequest::Drop(existing(args.at(2))?)))),
        ..CHANGES
    },
    Command {
        name: "store|info",
        arity: 3,
        summary: "Returns the rules and statistics of a store.",
        permission: Permission::Store,
        run: Run::Session(info::info),
        ..READS
    },
    ROW.help("store|help", ROW.since, |_, _, reply| reply_help(reply, "STORE", HELP)),
];

const HELP: &[&str] = &[
    "CREATE <name> [DB <index>] [<rule> <value> ...]",
    "    Create a store. Its rules are MAXMEMORY <bytes>, POLICY <policy>, TTL <seconds>,",
    "    PERSIST (YES|NO), PLACEMENT (SPREAD|TOGETHER) and COMPRESSION (AUTO|ALWAYS|NO|DEFAULT).",
    "SET <name> <rule> <value> [<rule> <value> ...]",
    "    Change rules of a store. PLACEMENT can change only while it is empty.",
    "INFO <name>",
    "    Return the rules and statistics of a store.",
    "DROP <name>",
    "    Delete a store and all its keys.",
];

/// The error for a name that no store has.
pub fn no_such_store(name: &[u8]) -> String {
    format!("ERR no such store '{}'", shown(name))
}

/// An argument as an error quotes it.
fn shown(word: &[u8]) -> impl std::fmt::Display {
    word.get(..STORE_NAME_BYTES_MAX).unwrap_or(word).escape_ascii()
}

/// The name of a store that may exist.
fn existing(name: &[u8]) -> Result<String, String> {
    definition::name(name).map_err(|_| no_such_store(name))
}

fn plan(request: Result<StoreRequest, String>) -> Result<Plan, String> {
    request.map(Plan::of_store).map_err(|why| format!("ERR {why}"))
}

fn list(ctx: &mut SessionCtx<'_>, _: Args<'_>, reply: &mut Reply<'_>) {
    let stores = ctx.host.stores();
    let visible = || stores.iter().filter(|store| ctx.session.user.may_use_database(store.db));
    reply.array(visible().count());
    visible().for_each(|store| reply.bulk(store.name.as_bytes()));
}
