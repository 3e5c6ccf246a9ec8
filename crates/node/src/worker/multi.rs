//! MULTI, EXEC, DISCARD, WATCH and UNWATCH, and the other commands that a connection handles itself.
//!
//! The commands of a MULTI are queued on the client's node. Those on keys run in one step on their common
//! primary, or else as a transaction ([`crate::transaction`]); whole-keyspace commands (FLUSHDB, DBSIZE ...)
//! involve all partitions. Commands without keys (PING, PUBLISH, CONFIG ...) run on the client's node, one by
//! one after the keyed ones: their replies keep their positions, but they are not part of the atomic step.
//! Scripts and functions that they load are visible to the commands queued after them. WATCH asks the primary
//! for a token; EXEC sends the tokens back, and the primary compares them.

mod run;
mod watch;

use super::client::connection::{Connection, Fetch};
use super::client::order::Path;
use super::multi_node::scatter_gather::Kind;
use super::notify::tracking;
use super::poll::{Poll, Then};
use crate::base::{Delivery, Owner, ReplyTo, SlabId};
use crate::transaction::Watched;
use crate::transaction::multi::{command_header, encode_watches, split_array};
use crate::wire::frame::Argv;
use crate::wire::query::Query;
use crate::wire::{Request, Scope};
use crate::worker::{Env, Hints, Invocation, Meta, Outcome, PeerLinks, Queued, Worker, meta_of};
use commands::acl::{LogContext, check_command};
use commands::other_nodes::{Answers, Question};
use commands::session::ReplyMode;
use commands::table::lookup;
use commands::{Args, Command, ConnectionOp, Properties, Run, transaction as texts};
use protocol::{Reply, Version};
use smallvec::SmallVec;
use stdx::{Layout, PartitionId};

/// What EXEC still has to do when its keyed commands have been run.
pub(crate) struct ExecPlan {
    connection: SlabId,
    /// The queue in order: keyed ones, which run first and together, and those to be run here.
    entries: Vec<Entry>,
    /// Replies of the keyed commands, once they have run.
    keyed: Option<Vec<Vec<u8>>>,
    /// Replies of the commands run here, and the index in `entries` to continue from.
    rest: Vec<Vec<u8>>,
    looked_at: usize,
}

/// What is done for a queued command.
pub(crate) enum Entry {
    Keyed {
        is_function: bool,
    },
    /// No longer allowed: the error.
    Refused(String),
    Here {
        command: &'static Command,
        db: u8,
        argv: Argv,
    },
}

impl ExecPlan {
    /// The next command to be run here, with its database and arguments.
    fn next(&mut self) -> Option<(&'static Command, u8, Argv)> {
        let batch = self.entries.get_mut(self.looked_at..)?;
        batch.iter_mut().find_map(|entry| {
            self.looked_at += 1;
            match entry {
                Entry::Here { command, db, argv } => Some((*command, *db, std::mem::take(argv))),
                _ => None,
            }
        })
    }

    /// All replies, in the order of the queue.
    fn reply(self, version: Version) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut reply = Reply::new(&mut bytes, version);
        reply.array(self.entries.len());
        let (mut keyed, mut rest) = (self.keyed.into_iter().flatten(), self.rest.into_iter());
        for entry in &self.entries {
            let part = match entry {
                Entry::Keyed { .. } => keyed.next(),
                Entry::Here { .. } => rest.next(),
                Entry::Refused(text) => {
                    reply.error(text);
                    continue;
                }
            };
            reply.raw(&part.unwrap_or_default());
        }
        bytes
    }
}

impl Worker {
    /// Runs a command of `Run::Connection(_)`; `None` if it has to wait, else whether it answered with an error.
    pub(super) fn run_connection(
        &mut self,
        conn_id: SlabId,
        connection: &mut Connection,
        op: ConnectionOp,
        args: Args<'_>,
        mode: ReplyMode,
    ) -> Option<bool> {
        match op {
            ConnectionOp::Multi if connection.transaction.is_some() => {
                self.env.answer(connection, Err(texts::MULTI_NESTED), mode)
            }
            ConnectionOp::Multi => {
                let db = connection.session.db;
                connection.transaction =
                    Some(super::client::connection::Transaction { db, ..Default::default() });
                (connection.session.in_multi, connection.session.multi_len) = (true, 0);
                self.env.answer(connection, Ok(()), mode)
            }
            ConnectionOp::Discard if connection.transaction.is_none() => {
                self.env.answer(connection, Err(texts::DISCARD_WITHOUT_MULTI), mode)
            }
            // Tokens of a pipelined WATCH that come later would outlive them.
            ConnectionOp::Discard | ConnectionOp::Unwatch if connection.watches_to_come > 0 => None,
            ConnectionOp::Discard => {
                end_transaction(connection);
                self.env.answer(connection, Ok(()), mode)
            }
            ConnectionOp::Unwatch => {
                connection.watches.clear();
                connection.session.watching = 0;
                self.env.answer(connection, Ok(()), mode)
            }
            ConnectionOp::Watch if connection.transaction.is_some() => {
                self.env.answer(connection, Err(texts::WATCH_INSIDE_MULTI), mode)
            }
            ConnectionOp::Watch => self.watch(conn_id, connection, args, mode),
            ConnectionOp::Exec => self.exec(conn_id, connection, mode),
            ConnectionOp::Wait | ConnectionOp::WaitAof => {
                connection.in_flight_version = self.peers.in_flight_version(&self.env, connection);
                self.clients.wait(&self.env, &mut self.queues, conn_id, connection, (op, args), mode)
            }
            ConnectionOp::Sync => self.begin_backup(conn_id, connection, mode),
            // A second MONITOR gets no reply.
            ConnectionOp::Monitor if connection.session.monitoring => Some(false),
            ConnectionOp::Monitor => {
                self.env.begin_monitoring(conn_id, connection);
                self.env.answer(connection, Ok(()), mode)
            }
        }
    }

    fn exec(&mut self, conn_id: SlabId, connection: &mut Connection, mode: ReplyMode) -> Option<bool> {
        if connection.transaction.is_none() {
            return self.env.answer(connection, Err(texts::EXEC_WITHOUT_MULTI), mode);
        }
        // Wait for the tokens of a pipelined WATCH, and for a newly started process to join its cluster.
        let has_begun =
            || self.env.now.since(self.env.shared.started) < self.env.shared.config.forward_timeout;
        if connection.watches_to_come > 0 || (self.env.routing.partitions() == 0 && has_begun()) {
            return None;
        }
        if self.fetches_scripts(conn_id, connection) {
            return None;
        }
        let mut transaction = connection.transaction.take().unwrap_or_default();
        let watches = std::mem::take(&mut connection.watches);
        end_transaction(connection);
        if transaction.spoiled {
            return self.env.answer(connection, Err(texts::EXEC_ABORTED), mode);
        }
        self.env.show_queue(connection, &transaction.queue);
        let unremembered = tracking::unremembered_reads(&transaction.queue);
        let has_callers = self.scripts.complete_scripts(&self.env, connection, &mut transaction.queue);
        let layout = self.env.routing.layout();
        if self.env.routing.partitions() == 0 {
            return self.env.answer(connection, Err("CLUSTERDOWN The cluster has not been formed yet"), mode);
        }
        let mut partitions: Vec<PartitionId> =
            watches.iter().map(|watched| layout.partition_of(watched.db, &watched.key)).collect();
        let has_scripts = transaction.queue.iter().any(|queued| matches!(queued.command.run, Run::Script(_)));
        let mut argv = encode_watches(&watches);
        let keyed = (&mut partitions, &mut argv);
        let refusal = |db, command: &Command, args: Args<'_>| {
            let denial = check_command(&connection.session.user, db, command, args).err()?;
            self.env.note_denial(connection, &denial, LogContext::Multi);
            Some(denial.error_in_exec())
        };
        let entries = entries_of(transaction.queue, layout, keyed, has_callers, refusal);
        // A command that names no keys after all runs anywhere.
        if partitions.is_empty() && entries.iter().any(|entry| matches!(entry, Entry::Keyed { .. })) {
            partitions.push(self.env.any_partition());
        }
        partitions.sort_unstable();
        partitions.dedup();
        if !partitions.is_empty() && entries.iter().all(|entry| matches!(entry, Entry::Keyed { .. })) {
            return Some(self.exec_keyed(conn_id, connection, (&argv, has_scripts), &partitions, mode));
        }
        self.exec_in_parts(conn_id, connection, entries, (argv, partitions), mode);
        if !unremembered.is_empty() {
            connection.invalidated.push((connection.next_slot(), Some(unremembered.into())));
        }
        Some(false)
    }

    /// Asks the other nodes for the scripts of a MULTI that this one lacks; true until they have answered.
    fn fetches_scripts(&mut self, conn_id: SlabId, connection: &mut Connection) -> bool {
        let Some(transaction) = &mut connection.transaction else { return false };
        if transaction.fetch == Fetch::NotBegun {
            let by_digest =
                |queued: &&Queued| matches!(queued.command.run, Run::Script(it) if it.is_by_digest());
            let digests = transaction.queue.iter().filter(by_digest).filter_map(|it| it.argv.iter().nth(1));
            let missing: Vec<_> =
                digests.filter(|it| self.env.shared.scripts.get(self.env.index, it).is_none()).collect();
            if !missing.is_empty() && self.env.routing.can_query() {
                let query = Question::Scripts(&missing).into();
                self.queues.polls.push(Poll::of_question(&self.env, query, Then::Exec(conn_id)));
                transaction.fetch = Fetch::Pending;
            }
        }
        transaction.fetch == Fetch::Pending
    }

    /// Runs a MULTI of keyed commands only: the primary's answer, possibly an error, is the whole reply.
    fn exec_keyed(
        &mut self,
        conn_id: SlabId,
        connection: &mut Connection,
        (argv, has_scripts): (&Argv, bool),
        partitions: &[PartitionId],
        mode: ReplyMode,
    ) -> bool {
        let argv: Vec<&[u8]> = argv.iter().collect();
        let reply_to = self.env.reply_to(Owner::Connection(conn_id), connection.next_slot());
        let meta = Meta {
            scope: Scope::Transaction,
            db: connection.session.db,
            version: connection.session.version,
            touch: !connection.session.no_touch,
            partitions,
            locations: &[],
            deadline: self.env.deadline(),
        };
        let (mut out, mark, direct) = Self::room_for_reply(connection);
        let command = lookup(b"exec").expect("EXEC is in the table");
        let outcome =
            self.submit(&Invocation { command, args: Args::new(&argv), meta: &meta, reply_to }, &mut out);
        if outcome == Outcome::Elsewhere {
            connection.note_sent(self.peers.path_to(&self.env, partitions), has_scripts);
        }
        self.take_outcome(conn_id, connection, outcome, (out, mark, direct), mode)
    }

    /// Runs the keyed commands, then the others one by one.
    fn exec_in_parts(
        &mut self,
        key: SlabId,
        connection: &mut Connection,
        entries: Vec<Entry>,
        (argv, partitions): (Argv, Vec<PartitionId>),
        mode: ReplyMode,
    ) {
        let reply_to = self.env.reply_to(Owner::Connection(key), connection.next_slot());
        let command = lookup(b"exec").expect("EXEC is in the table");
        connection.in_flight_version = self.peers.hop_version(&self.env);
        let discard = connection.discards(mode);
        // Later commands must see the database that the transaction selects, the users that it creates, and
        // the effects of its other keyless commands.
        let has_rest = entries.iter().any(|entry| matches!(entry, Entry::Here { .. }));
        connection.note_sent(Path::Other, true);
        connection.await_reply(has_rest, discard);
        let libraries = self.local().libraries_of(&entries);
        let version = connection.session.version;
        let plan = ExecPlan { connection: key, entries, keyed: None, rest: Vec::new(), looked_at: 0 };
        let op = self.multi_node_ops.begin(reply_to, version, Kind::Exec(plan), 1);
        if partitions.is_empty() {
            let part = self.env.reply_to(Owner::MultiNodeOp(op), 0);
            self.queues.deliveries.push_back((part, Delivery::Bytes(b"*0\r\n".to_vec())));
            return;
        }
        let request = Request {
            scope: Scope::Transaction,
            db: connection.session.db,
            version,
            touch: !connection.session.no_touch,
            partitions,
            argv,
        };
        if !libraries.is_empty() {
            // Only this node has these libraries yet.
            let (part, argv) =
                (self.env.reply_to(Owner::MultiNodeOp(op), 0), request.argv.iter().collect::<Vec<_>>());
            let (meta, hints, mut out) =
                (meta_of(&request, self.env.deadline()), Hints { libraries, refusal: None }, Vec::new());
            if self.transaction_runner().begin_transaction(
                &Invocation { command, args: Args::new(&argv), meta: &meta, reply_to: part },
                hints,
                &mut out,
            ) == Outcome::Ready
            {
                self.queues.deliveries.push_back((part, Delivery::Bytes(out)));
            }
        } else if self.start_part(op, 0, command, request, self.env.deadline()) {
            connection.set_deferred(reply_to.slot, true);
        }
    }

    /// Handles the reply to one part of an EXEC: first that of all keyed commands, then each of the others.
    pub(super) fn finish_exec(
        &mut self,
        mut plan: ExecPlan,
        reply_to: ReplyTo,
        version: Version,
        parts: Vec<Vec<u8>>,
    ) {
        let answer = parts.into_iter().next().unwrap_or_default();
        if plan.keyed.is_some() {
            plan.rest.push(answer);
        } else if let Some(keyed) = split_array(&answer) {
            plan.keyed = Some(keyed);
        } else {
            // Aborted, or an error: that is the whole reply.
            self.queues.deliveries.push_back((reply_to, Delivery::Bytes(answer)));
            return;
        }
        self.run_rest(plan, reply_to, version);
    }

    /// Runs the keyless commands until one has to wait; assembles the reply when all are done.
    fn run_rest(&mut self, mut plan: ExecPlan, reply_to: ReplyTo, version: Version) {
        while let Some((command, db, argv)) = plan.next() {
            let (connection, started) = (plan.connection, self.env.shared.clock.mono());
            if matches!(command.run, Run::Session(_) | Run::Connection(_) | Run::Container) {
                let (reply, query) = self.run_late(connection, command, &argv, None);
                let nanos = self.env.shared.clock.mono().0 - started.0;
                self.clients.account_late(&self.env, connection, (command, &argv), nanos, &reply);
                if let Some(query) = query {
                    let op = self.multi_node_ops.begin(reply_to, version, Kind::Exec(plan), 1);
                    let reply_to = self.env.reply_to(Owner::MultiNodeOp(op), 0);
                    let then = Then::Rerun { conn_id: connection, command, argv, reply_to };
                    return self.queues.polls.push(Poll::of_question(&self.env, query, then));
                }
                // An error nested in the EXEC reply would not be counted otherwise.
                self.env.note_late_error(&reply);
                plan.rest.push(reply);
                continue;
            }
            let op = self.multi_node_ops.begin(reply_to, version, Kind::Exec(plan), 1);
            let request =
                Request { scope: Scope::Keys, db, version, touch: true, partitions: Vec::new(), argv };
            let deferred = self.start_part(op, 0, command, request, self.env.deadline());
            if deferred && let Some(connection) = self.clients.get_mut(connection) {
                connection.set_deferred(reply_to.slot, true);
            }
            let nanos = self.env.shared.clock.mono().0 - started.0;
            self.env.shared.stats.of(self.env.index).ran(command.index(), 1, nanos, 0);
            return;
        }
        self.queues.deliveries.push_back((reply_to, Delivery::Bytes(plan.reply(version))));
    }

    /// Runs a session command when its turn in a transaction has come, or the `answers` that it asked for.
    /// Returns its reply, which is empty if it has a query for the other nodes.
    pub(super) fn run_late(
        &mut self,
        conn_id: SlabId,
        command: &'static Command,
        argv: &Argv,
        answers: Option<Answers>,
    ) -> (Vec<u8>, Option<Query>) {
        let Some(mut connection) = self.clients.take(conn_id) else {
            return (Vec::new(), None);
        };
        let list: SmallVec<[&[u8]; 16]> = argv.iter().collect();
        let (mut bytes, mut query) = (Vec::new(), None);
        let mut reply = Reply::new(&mut bytes, connection.session.version);
        match command.run {
            Run::Session(run) => {
                let mut host = self.queues.host(&self.env, Some(conn_id));
                host.answers = answers;
                let mut ctx =
                    commands::session::SessionCtx { session: &mut connection.session, host: &mut host };
                run(&mut ctx, Args::new(&list), &mut reply);
                query = host.query;
            }
            Run::Connection(ConnectionOp::Unwatch) => reply.ok(),
            Run::Connection(ConnectionOp::Monitor) => reply.error(commands::server::monitor::DENIED),
            // WAIT cannot block in a MULTI: reply with the current state.
            _ => match self.env.wanted(command.is(ConnectionOp::Wait), Args::new(&list)) {
                Ok((wanted, _)) => self.env.reply_wait(wanted, &mut reply),
                Err(error) => reply.error(&error),
            },
        }
        connection.closing |= connection.session.close_after_reply;
        self.notify.follow_tracking(&self.env, &mut self.queues, &mut self.peers, conn_id, &connection);
        if command.has(Properties::CHANGES_CLIENT_INFO) {
            self.env.refresh_record(&mut connection);
        }
        self.clients.put_back(conn_id, connection);
        (bytes, query)
    }

    pub(super) fn watch(
        &mut self,
        key: SlabId,
        connection: &mut Connection,
        args: Args<'_>,
        mode: ReplyMode,
    ) -> Option<bool> {
        let db = connection.session.db;
        let keys: Vec<(u8, Vec<u8>)> = args.tail(1).iter().map(|arg| (db, arg.to_vec())).collect();
        if let Some(tokens) = self.env.tokens_here(&keys) {
            let watched = keys.into_iter().zip(tokens).map(|((db, key), token)| Watched { db, key, token });
            connection.watches.extend(watched);
            connection.session.watching = connection.watches.len();
            return self.env.answer(connection, Ok(()), mode);
        }
        let reply_to = self.env.reply_to(Owner::Connection(key), connection.next_slot());
        connection.in_flight_version = self.peers.in_flight_version(&self.env, connection);
        connection.watches_to_come += 1;
        let discard = connection.discards(mode);
        connection.note_sent(Path::Other, false);
        connection.await_reply(false, discard);
        let parts = keys.len();
        let argv: Vec<Argv> = keys.iter().map(|(_, name)| Argv::copy_of(&[b"watch", name])).collect();
        let kind = Kind::Watch { connection: key, keys };
        let op = self.multi_node_ops.begin(reply_to, connection.session.version, kind, parts);
        let command = lookup(b"watch").expect("WATCH is in the table");
        let deadline = self.env.deadline();
        for (part, argv) in argv.into_iter().enumerate() {
            let request = Request { db, ..Request::internal(Scope::Watch, argv) };
            if self.start_part(op, part, command, request, deadline) {
                connection.set_deferred(reply_to.slot, true);
            }
        }
        Some(false)
    }
}

impl Env {
    pub(super) fn answer(
        &self,
        connection: &mut Connection,
        result: Result<(), &str>,
        mode: ReplyMode,
    ) -> Option<bool> {
        let mut bytes = Vec::new();
        let mut reply = Reply::new(&mut bytes, connection.session.version);
        match result {
            Ok(()) => reply.ok(),
            Err(text) => {
                reply.error(text);
                self.shared.stats.of(self.index).error(text.as_bytes());
            }
        }
        if !connection.discards(mode) {
            connection.reply(&bytes);
        }
        Some(result.is_err())
    }

    /// Feeds the commands of a transaction to MONITOR clients.
    fn show_queue(&self, connection: &Connection, queue: &[Queued]) {
        if !self.shared.is_monitored() {
            return;
        }
        for Queued { command, db, argv } in queue {
            let list: SmallVec<[&[u8]; 16]> = argv.iter().collect();
            self.show_script(&connection.session, *db, command, Args::new(&list));
            self.show_command(&connection.session, *db, command, Args::new(&list));
        }
    }
}

impl PeerLinks {
    pub(super) fn in_flight_version(&self, env: &Env, connection: &Connection) -> u64 {
        if connection.in_flight == 0 { self.hop_version(env) } else { connection.in_flight_version }
    }
}

pub(super) fn end_transaction(connection: &mut Connection) {
    connection.transaction = None;
    connection.watches.clear();
    (connection.session.in_multi, connection.session.multi_len) = (false, 0);
    connection.session.watching = 0;
}

/// Plans each queued command: keyed ones are encoded into `argv`, and their `partitions` collected.
/// `refusal` gives the error of one that is no longer allowed. With `has_callers`, scripts carry a caller.
fn entries_of(
    queue: Vec<Queued>,
    layout: &Layout,
    (partitions, argv): (&mut Vec<PartitionId>, &mut Argv),
    has_callers: bool,
    refusal: impl Fn(u8, &Command, Args<'_>) -> Option<String>,
) -> Vec<Entry> {
    let mut entries = Vec::with_capacity(queue.len());
    for Queued { command, db, argv: queued } in queue {
        let list: SmallVec<[&[u8]; 16]> = queued.iter().collect();
        let args = Args::new(&list);
        let incomplete = || command.check_words(args.len()).err().map(|error| error.to_string());
        if let Some(error) = refusal(db, command, args).or_else(incomplete) {
            entries.push(Entry::Refused(error));
            continue;
        }
        if !is_keyed(command) {
            drop(list);
            entries.push(Entry::Here { command, db, argv: queued });
            continue;
        }
        command.add_partitions(args, (layout, db), partitions);
        if command.run.is_everywhere() || command.derives_keys() {
            partitions.sort_unstable();
            partitions.dedup();
        }
        let has_caller = has_callers && matches!(command.run, Run::Script(_));
        argv.push(&command_header(db, has_caller, list.len()));
        list.iter().for_each(|arg| argv.push(arg));
        entries
            .push(Entry::Keyed { is_function: matches!(command.run, Run::Script(it) if it.is_function()) });
    }
    entries
}

fn is_keyed(command: &Command) -> bool {
    command.run.is_keyed() || matches!(command.run, Run::Script(_))
}
