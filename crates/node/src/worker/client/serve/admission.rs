//! Commands that are answered without running: refused, or queued in a MULTI.

use super::Next;
use crate::wire::frame::Argv;
use crate::worker::client::connection::Connection;
use crate::worker::fast_path::parsed_batch;
use crate::worker::{Env, Queued};
use commands::lookup::unknown_command;
use commands::session::ReplyMode;
use commands::{Args, Command, Properties, Run};
use protocol::Reply;

impl Env {
    /// Applies `rename-command` and `databases`. If the name is hidden, answers and returns false.
    pub(super) fn translate(&self, connection: &mut Connection, argv: &mut parsed_batch::Argv<'_>) -> bool {
        let translated = match connection.session.is_loader {
            true => Some(self.shared.dialect.limit_databases(argv.as_slice().into())),
            false => self.shared.dialect.translate(argv),
        };
        if let Some(translated) = translated {
            *argv = parsed_batch::Argv::from_slice(&translated);
            return true;
        }
        if let Some(transaction) = &mut connection.transaction {
            transaction.spoiled = true;
        }
        let mode = connection.session.reply_mode;
        self.answer_error(connection, &unknown_command(Args::new(argv)).to_string(), mode);
        false
    }

    pub(super) fn answer_error(&self, connection: &mut Connection, text: &str, mode: ReplyMode) {
        self.shared.stats.of(self.index).error(text.as_bytes());
        connection.session.end_caching();
        if connection.discards(mode) {
            return;
        }
        let mut bytes = Vec::new();
        Reply::new(&mut bytes, connection.session.version).error(text);
        connection.reply(&bytes);
    }

    /// Whether a client may have this many bytes of requests waiting. If not, it is told so and closed.
    pub(super) fn limit_query(&self, connection: &mut Connection, bytes: usize) -> bool {
        let limit = self.limits.query_bytes_max;
        if bytes > limit {
            // A client that is still sending may never read the error.
            tracing::warn!(
                client = connection.session.addr,
                limit,
                "above client-query-buffer-limit: closed"
            );
            let mode = connection.session.reply_mode;
            self.answer_error(connection, "ERR the request is above client-query-buffer-limit", mode);
            connection.closing = true;
        }
        bytes <= limit
    }

    pub(super) fn queue(
        &self,
        connection: &mut Connection,
        command: &'static Command,
        args: Args<'_>,
        mode: ReplyMode,
    ) -> Next {
        let Some(transaction) = &mut connection.transaction else { return Next::Continue };
        let db = transaction.db;
        if command.has(Properties::SELECTS_DB) {
            let chosen = args.get(1).and_then(protocol::parse_i64).and_then(|db| u8::try_from(db).ok());
            transaction.db =
                chosen.or_else(|| Some(self.shared.stores().named(args.at(1))?.db)).unwrap_or(db);
        }
        let argv = Argv::copy_of(args.as_slice());
        transaction.bytes += argv.len_bytes();
        if let Run::Script(scripted) = command.run
            && scripted.is_by_digest()
        {
            // The script's body is sent to the node that runs it.
            transaction.bytes +=
                self.shared.scripts.get(self.index, args.at(1)).map_or(0, |script| script.body().len());
        }
        // Like Redis, count queued commands against the query buffer limit.
        let bytes = transaction.bytes;
        transaction.queue.push(Queued { command, db, argv });
        connection.session.multi_len = transaction.queue.len();
        if self.limit_query(connection, bytes) && !connection.discards(mode) {
            connection.reply(protocol::reply::QUEUED);
        }
        Next::Continue
    }
}
