//! MULTI, EXEC, DISCARD, WATCH and UNWATCH, and the other commands that a connection handles itself.
//!
//! The commands of a MULTI are queued on the client's node. Those on keys run in one step on their common
//! primary, or else as a transaction ([`crate::transaction`]); whole-keyspace commands (FLUSHDB, DBSIZE ...)
//! involve all partitions. [`plan`] says when those without keys run. WATCH asks the primary for a token;
//! EXEC sends the tokens back, and the primary compares them.

mod keyless;
mod plan;
mod run;
mod watch;

pub(crate) use self::plan::{Entry, ExecPlan};

use self::plan::{Keyed, entries_of};
use super::client::connection::{Connection, Fetch};
use super::client::order::Path;
use super::observe::Shown;
use crate::base::{Delivery, Owner, SlabId};
use crate::transaction::Watched;
use crate::wire::frame::Argv;
use crate::wire::{Request, Scope};
use crate::worker::fan_out::{AfterQuery, FanOut, Parts, Then};
use crate::worker::{Env, Hints, Invocation, Meta, Outcome, PeerLinks, Queued, Worker, meta_of};
use cluster::FeatureLevel;
use commands::acl::{LogContext, check_command};
use commands::other_nodes::Question;
use commands::session::ReplyMode;
use commands::table::lookup;
use commands::{Args, Command, ConnectionOp, Run, transaction as texts};
use protocol::Reply;
use smallvec::SmallVec;
use stdx::PartitionId;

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
        self.show_queue(conn_id, connection, &transaction.queue);
        let caller = self.scripts.complete_scripts(&self.env, connection, &mut transaction.queue);
        if self.env.routing.partitions() == 0 {
            return self.env.answer(connection, Err("CLUSTERDOWN The cluster has not been formed yet"), mode);
        }
        let layout = self.env.routing.layout();
        let mut keyed = Keyed::new(&watches, layout, caller);
        let refusal =
            |db, command: &Command, args: Args<'_>| self.env.refusal_in_exec(connection, db, command, args);
        let entries =
            entries_of(transaction.queue, layout, &mut keyed, self.env.routing.orders_time(), refusal);
        // A command that names no keys after all runs anywhere.
        if keyed.partitions.is_empty() && keyed.commands > 0 {
            keyed.partitions.push(self.env.any_partition());
        }
        keyed.partitions.sort_unstable();
        keyed.partitions.dedup();
        if !keyed.partitions.is_empty()
            && keyed.commands == entries.len()
            && !self.env.must_coordinate(&keyed)
        {
            return Some(self.exec_keyed(conn_id, connection, &keyed, mode));
        }
        self.exec_in_parts(conn_id, connection, entries, keyed, mode);
        Some(false)
    }

    /// Feeds the commands of a transaction to MONITOR clients.
    fn show_queue(&mut self, conn_id: SlabId, connection: &Connection, queue: &[Queued]) {
        if !self.env.shared.is_monitored() {
            return;
        }
        for Queued { command, db, argv } in queue {
            let list: SmallVec<[&[u8]; 16]> = argv.iter().collect();
            let shown = Shown { time: self.env.wall, db: *db, command, args: Args::new(&list) };
            self.queues.observer.monitor.add(
                &self.env.shared,
                conn_id,
                &connection.session.addr,
                connection.next_slot(),
                shown,
            );
        }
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
            if !missing.is_empty() && self.env.routing.has_partners() {
                let query = Question::Scripts(&missing).into();
                self.queues.fan_outs.push(FanOut::of_question(&self.env, query, AfterQuery::Exec(conn_id)));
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
        keyed: &Keyed,
        mode: ReplyMode,
    ) -> bool {
        let argv: Vec<&[u8]> = keyed.argv.iter().collect();
        let partitions: &[PartitionId] = &keyed.partitions;
        let reply_to = self.env.reply_to(Owner::Connection(conn_id), connection.next_slot());
        let meta = Meta {
            scope: Scope::Multi,
            db: connection.session.db,
            version: connection.session.version,
            touch: !connection.session.no_touch,
            partitions,
            locations: &[],
            caller: None,
            deadline: self.env.deadline(),
        };
        let (mut out, mark, direct) = Self::room_for_reply(connection);
        let command = lookup(b"exec").expect("EXEC is in the table");
        let outcome =
            self.submit(&Invocation { command, args: Args::new(&argv), meta: &meta, reply_to }, &mut out);
        if outcome == Outcome::Elsewhere {
            connection.note_sent(self.peers.path_to(&self.env, partitions), keyed.has_scripts);
        }
        self.take_outcome(conn_id, connection, outcome, (out, mark, direct), mode)
    }

    /// Runs a MULTI that has commands for this node, or that this worker must coordinate.
    fn exec_in_parts(
        &mut self,
        key: SlabId,
        connection: &mut Connection,
        entries: Vec<Entry>,
        keyed: Keyed,
        mode: ReplyMode,
    ) {
        let reply_to = self.env.reply_to(Owner::Connection(key), connection.next_slot());
        let command = lookup(b"exec").expect("EXEC is in the table");
        connection.in_flight_version = self.peers.hop_version(&self.env);
        let discard = connection.discards(mode);
        // Later commands must see the database that the transaction selects, the users that it creates, and
        // the effects of its other keyless commands.
        let has_rest = entries.iter().any(|entry| matches!(entry, Entry::Here { .. }));
        let libraries = self.local().libraries_of(&entries);
        // Only this node has these libraries yet.
        let coordinates = !libraries.is_empty() || self.env.must_coordinate(&keyed);
        connection.note_sent(Path::Other, true);
        connection.await_reply(has_rest || coordinates, discard);
        let Keyed { argv, partitions, pauses, .. } = keyed;
        let version = connection.session.version;
        let plan = ExecPlan::new(key, &connection.session, entries);
        let op = self.fan_outs.begin(reply_to, version, Then::Exec(plan), 1);
        self.queues.observer.monitor.note_operation(op, reply_to);
        if partitions.is_empty() {
            let part = self.env.reply_to(Owner::FanOut(op), 0);
            self.queues.deliveries.push_back((part, Delivery::Bytes(b"*0\r\n".to_vec())));
            return;
        }
        let request = Request {
            scope: Scope::Multi,
            db: connection.session.db,
            version,
            touch: !connection.session.no_touch,
            partitions,
            argv,
            caller: None,
        };
        if coordinates {
            let (part, argv) =
                (self.env.reply_to(Owner::FanOut(op), 0), request.argv.iter().collect::<Vec<_>>());
            let (meta, hints, mut out) = (
                meta_of(&request, self.env.deadline()),
                Hints { libraries, pauses, refusal: None },
                Vec::new(),
            );
            if self.transaction_runner().begin_transaction(
                &Invocation { command, args: Args::new(&argv), meta: &meta, reply_to: part },
                hints,
                &mut out,
            ) == Outcome::Ready
            {
                self.queues.deliveries.push_back((part, Delivery::Bytes(out)));
            }
        } else if self.route_part(op, 0, command, &request, self.env.deadline()) {
            connection.set_deferred(reply_to.slot, true);
        }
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
        if let Some(tokens) = self.local().tokens_here(&keys) {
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
        let command = lookup(b"watch").expect("WATCH is in the table");
        let request = |name: &&[u8]| Request {
            db,
            ..Request::internal(Scope::Watch, Argv::copy_of(&[b"watch", name]))
        };
        let fan_out = FanOut {
            parts: Parts::Routed { command, requests: args.tail(1).iter().map(request).collect() },
            deadline: self.env.deadline(),
            then: Then::Watch { connection: key, keys },
            reply_to,
            version: connection.session.version,
        };
        if self.start_fan_out(fan_out) == Outcome::Deferred {
            connection.set_deferred(reply_to.slot, true);
        }
        Some(false)
    }
}

impl Env {
    /// Whether the client's worker must run these commands as a transaction, wherever their keys are.
    #[inline]
    fn must_coordinate(&self, keyed: &Keyed) -> bool {
        // A primary of an earlier release takes no PUBLISH in a MULTI.
        !keyed.pauses.is_empty()
            || keyed.has_messages && self.routing.map.feature_level() < FeatureLevel::V0_2
    }

    /// The error of a queued command that its client's user may no longer run.
    #[inline]
    pub(super) fn refusal_in_exec(
        &self,
        connection: &Connection,
        db: u8,
        command: &Command,
        args: Args<'_>,
    ) -> Option<String> {
        let denial = check_command(&connection.session.user, db, command, args).err()?;
        self.note_denial(connection, &denial, LogContext::Multi);
        Some(denial.error_in_exec())
    }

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
