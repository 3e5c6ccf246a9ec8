//! Whether a command may run now: it may be refused, paused, or queued in a transaction instead.

use super::Next;
use crate::base::{OUT_OF_MEMORY, SlabId};
use crate::partition::NO_REPLICAS;
use crate::shared::shortcuts::Reason;
use crate::wire::frame::Argv;
use crate::worker::client::connection::Connection;
use crate::worker::fast_path::parsed_batch;
use crate::worker::{Cron, Env, Queued, Queues, may_write};
use commands::acl::{LogContext, check_command};
use commands::host::Pause;
use commands::lookup::unknown_command;
use commands::server::{debug, monitor};
use commands::session::ReplyMode;
use commands::table::lookup;
use commands::{
    Args, Command, ConnectionOp, FindError, Flags, Properties, Run, pubsub, transaction as texts,
};
use protocol::Reply;

impl Connection {
    /// The database of the next command, which inside MULTI follows the queued SELECTs.
    pub(super) fn next_db(&self) -> u8 {
        self.transaction.as_ref().map_or(self.session.db, |transaction| transaction.db)
    }
}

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

    /// Whether the map says that a write cannot have as many replicas as it must.
    pub(super) fn is_short_of_replicas(&self, db: u8, command: &Command, args: Args<'_>) -> bool {
        if !self.shared.shortcuts.has(Reason::MissingReplicas)
            || !(command.flags.has(Flags::WRITE) || self.declares_writes(command, args))
        {
            return false;
        }
        let named = self.partitions_named(db, command, args);
        let partitions = if named.is_empty() { self.routing.all() } else { named.to_vec() };
        let mut assignments = partitions.into_iter().filter_map(|id| self.routing.map.assignment(id));
        assignments.any(|assignment| assignment.replicas().count() < self.limits.replicas_min)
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

    /// Whether CLIENT PAUSE suspends this command, or one that EXEC would run on this connection.
    pub(crate) fn paused(
        &self,
        command: &Command,
        args: Args<'_>,
        connection: Option<(SlabId, &Connection)>,
    ) -> bool {
        if !self.shared.is_paused() {
            return false;
        }
        let is_write = |command: &Command, args: Args<'_>| {
            command.flags.has_any(Flags::WRITE.with(Flags::MAY_REPLICATE))
                || (may_write(command) && !self.declares_no_writes(command, args))
        };
        let is_queued_write =
            |queued: &Queued| is_write(queued.command, Args::new(&queued.argv.iter().collect::<Vec<_>>()));
        let transaction = connection.and_then(|(_, connection)| connection.transaction.as_ref());
        let queue = transaction.filter(|_| command.is(ConnectionOp::Exec));
        let writes = is_write(command, args)
            || queue.is_some_and(|transaction| transaction.queue.iter().any(is_queued_write));
        let mut pauses = self.shared.clients.pauses.lock();
        let holds = match pauses.in_force(self.now) {
            _ if command.has(Properties::ENDS_PAUSE) => false,
            Some(Pause::All) => true,
            // Health checks and handshakes need not wait until the node has learned of the cluster's pause.
            _ if pauses.unknown_since().is_some() => writes || command.uses_database() || queue.is_some(),
            Some(Pause::Write) => writes,
            None => false,
        };
        if holds && let Some((key, _)) = connection {
            pauses.clients.insert((self.worker(), key));
        }
        holds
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

impl Cron {
    /// Finds the command and checks whether this session may run it now.
    pub(super) fn admit(
        &mut self,
        env: &mut Env,
        queues: &mut Queues,
        connection: &mut Connection,
        args: Args<'_>,
        command: Option<&'static Command>,
    ) -> Result<&'static Command, String> {
        let command = match command {
            Some(command) => command,
            None => match commands::find(args) {
                Ok(command) => command,
                Err(FindError::Uneven(name)) if connection.transaction.is_some() => {
                    lookup(name.as_bytes()).expect("it has just been found")
                }
                Err(error) => {
                    if let FindError::Arity(name) | FindError::Uneven(name) = error {
                        let command = lookup(name.as_bytes()).expect("it has just been found");
                        env.shared.stats.of(env.index).rejected(command.index());
                    }
                    return Err(error.to_string());
                }
            },
        };
        connection.session.last_command = command.name;
        let session = &connection.session;
        let db = connection.next_db();
        let refusal = if !session.authenticated && !command.flags.has(Flags::NO_AUTH) {
            Some("NOAUTH Authentication required.".to_owned())
        } else if connection.transaction.is_some() && command.flags.has(Flags::NO_MULTI) {
            Some(texts::NOT_IN_TRANSACTION.to_owned())
        } else if let Some(error) = env.refusal_by_stores(connection, command, args) {
            Some(error)
        } else if let Err(denial) = check_command(&session.user, db, command, args)
            && !connection.waives(command, &denial)
        {
            let in_multi = connection.transaction.is_some();
            let context = if in_multi { LogContext::Multi } else { LogContext::Toplevel };
            env.note_denial(connection, &denial, context);
            Some(denial.error(&session.user))
        } else if session.restricted_by_subscription() && !pubsub::allowed_while_subscribed(command) {
            Some(pubsub::refused_while_subscribed(command.name))
        } else if session.monitoring && !monitor::allows(command) {
            Some(monitor::NO_KEYS.to_owned())
        } else if env.shared.is_loading() && !command.flags.has(Flags::LOADING) && !session.is_loader {
            Some("LOADING Redis is loading the dataset in memory".to_owned())
        } else if env.shared.is_too_new(command, args) {
            Some(crate::base::errors::TOO_NEW.to_owned())
        } else if connection.needs_room(command) && self.is_out_of_memory(env, queues) {
            Some(OUT_OF_MEMORY.to_owned())
        } else if env.is_short_of_replicas(db, command, args) {
            Some(NO_REPLICAS.to_owned())
        } else if command.flags.has(Flags::ADMIN) && !debug::is_allowed(command, env.limits.debug, session) {
            Some(debug::NOT_ALLOWED.to_owned())
        } else {
            None
        };
        match refusal {
            Some(text) => {
                env.shared.stats.of(env.index).rejected(command.index());
                Err(text)
            }
            None => Ok(command),
        }
    }
}
