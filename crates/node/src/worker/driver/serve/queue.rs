//! Queues a command in its MULTI.

use crate::base::Queued;
use crate::wire::frame::Argv;
use crate::worker::connection::Connection;
use crate::worker::connection::answers::{answer_error, limit_query};
use crate::worker::driver::serve::Next;
use crate::worker::env::Env;
use crate::worker::scripts::needs_text;
use commands::session::ReplyMode;
use commands::{Args, Command, Properties, Run};

/// At EXEC the commands are also in its request, in the operations and on the links, and their effects in the records.
const QUEUE_COPIES: u64 = 8;

pub(super) fn queue_in_multi(
    env: &Env,
    connection: &mut Connection,
    command: &'static Command,
    args: Args<'_>,
    mode: ReplyMode,
) -> Next {
    let Some(transaction) = &mut connection.transaction else { return Next::Continue };
    let db = transaction.db;
    if command.has(Properties::SELECTS_DB) {
        let chosen = args.get(1).and_then(protocol::parse_i64).and_then(|db| u8::try_from(db).ok());
        transaction.db = chosen.or_else(|| Some(env.shared.stores().named(args.at(1))?.db)).unwrap_or(db);
    }
    let argv = Argv::copy_of(args.as_slice());
    transaction.largest_bytes = transaction.largest_bytes.max(argv.len_bytes());
    let beside_largest = (transaction.bytes + argv.len_bytes()).saturating_sub(transaction.largest_bytes);
    if !env.memory.usage.may_keep_for_commit(beside_largest as u64, QUEUE_COPIES)
        && !connection.session.is_loader
    {
        transaction.spoiled = true;
        answer_error(env, connection, commands::error::NO_ROOM, mode);
        return Next::Continue;
    }
    transaction.bytes += argv.len_bytes();
    if let Run::Script(scripted) = command.run
        && scripted.is_by_digest()
    {
        let script = env.shared.scripts.get(env.index, args.at(1));
        transaction.bytes += script.filter(|it| needs_text(env, it)).map_or(0, |it| it.body().len());
    }
    // Like Redis, count queued commands against the query buffer limit.
    let bytes = transaction.bytes;
    transaction.queue.push(Queued { command, db, argv });
    connection.session.multi_len = transaction.queue.len();
    if limit_query(env, connection, bytes) && !connection.discards(mode) {
        connection.reply(protocol::reply::QUEUED);
    }
    Next::Continue
}
