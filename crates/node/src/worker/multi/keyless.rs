//! Runs the commands of a MULTI that have no keys, one by one, on the client's node.

use super::ExecPlan;
use crate::base::{Argv, Delivery, Owner, ReplyTo, SlabId};
use crate::wire::query::CommandQuery;
use crate::wire::{Request, Scope};
use crate::worker::fan_out::{AfterQuery, FanOut, Then};
use crate::worker::observe;
use crate::worker::{Queued, Worker};
use commands::other_nodes::Answers;
use commands::{Args, Command, ConnectionOp, Properties, Run};
use protocol::{Reply, Version};
use smallvec::SmallVec;
use stdx::Mono;

impl Worker {
    /// Handles the reply to one part of an EXEC: that of all keyed commands, or of one of the others.
    pub(in crate::worker) fn finish_exec(
        &mut self,
        mut plan: ExecPlan,
        reply_to: ReplyTo,
        version: Version,
        parts: Vec<Vec<u8>>,
    ) {
        let answer = parts.into_iter().next().unwrap_or_default();
        if !plan.awaits_keyed() {
            if let Some(command) = plan.running {
                observe::queued_reply(&self.env, command, &answer);
            }
            plan.rest.push(answer);
        } else if let Some(transaction) = self.transactions.take_paused(reply_to) {
            plan.paused = Some(transaction);
        } else if !plan.take_keyed(&answer) {
            return self.end_exec(plan.connection, reply_to, answer);
        }
        if std::mem::take(&mut plan.is_caching)
            && let Some(tracking) =
                self.clients.get_mut(plan.connection).and_then(|it| it.session.tracking.as_mut())
        {
            tracking.caching = true;
        }
        self.run_rest(plan, reply_to, version);
    }

    /// Runs commands until one has to wait. Then ends the pause of the keyed commands, or replies.
    fn run_rest(&mut self, mut plan: ExecPlan, reply_to: ReplyTo, version: Version) {
        while let Some(queued) = plan.next() {
            let (connection, started) = (plan.connection, self.env.shared.clock.mono());
            if let Some(error) = self.late_refusal(connection, &queued) {
                plan.rest.push(format!("-{error}\r\n").into_bytes());
                continue;
            }
            let Queued { command, db, argv } = queued;
            plan.running = Some(command);
            if matches!(command.run, Run::Session(_) | Run::Connection(_) | Run::Container) {
                let (reply, query) = self.run_late(connection, command, &argv, None);
                self.observe_queued(reply_to, command, &argv, started, &reply);
                if let Some(query) = query {
                    let op = self.fan_outs.begin(reply_to, version, Then::Exec(plan), 1);
                    let reply_to = self.env.reply_to(Owner::FanOut(op), 0);
                    let then = AfterQuery::Rerun { conn_id: connection, command, argv, reply_to };
                    return self.queues.fan_outs.push(FanOut::of_question(&self.env, query, then));
                }

                plan.rest.push(reply);
                continue;
            }
            self.observe_queued(reply_to, command, &argv, started, &[]);
            // An earlier HELLO may have changed it.
            let version = self.clients.get(connection).map_or(version, |it| it.session.version);
            let op = self.fan_outs.begin(reply_to, version, Then::Exec(plan), 1);
            let request = Request {
                scope: Scope::Keys,
                db,
                version,
                touch: true,
                partitions: Vec::new(),
                argv,
                caller: None,
            };
            let deferred = self.route_part(op, 0, command, &request, self.env.deadline());
            if deferred && let Some(connection) = self.clients.get_mut(connection) {
                connection.set_deferred(reply_to.slot, true);
            }

            return;
        }
        let conn_id = plan.connection;
        let Some(transaction) = plan.paused.take() else {
            return self.end_exec(conn_id, reply_to, plan.reply(version));
        };
        if let Some(mut connection) = self.clients.take(conn_id) {
            self.blocking.refresh_user(&self.env, conn_id, &mut connection);
            self.transaction_runner().follow_client(transaction, conn_id, &mut connection);
            self.clients.put_back(conn_id, connection);
        }
        let op = self.fan_outs.begin(reply_to, version, Then::Exec(plan), 1);
        let part = self.env.reply_to(Owner::FanOut(op), 0);
        self.transaction_runner().end_pause(transaction, part);
    }

    /// Reports a command as those with keys are. `reply` is empty if it is still to come.
    fn observe_queued(
        &mut self,
        exec: ReplyTo,
        command: &'static Command,
        argv: &Argv,
        started: Mono,
        reply: &[u8],
    ) {
        self.env.now = self.env.shared.clock.mono();
        let nanos = self.env.now.0 - started.0;
        let argv: SmallVec<[&[u8]; 16]> = argv.iter().collect();
        self.queues.calls.count(command, nanos, reply);
        self.queues.calls.count_nested(reply);
        self.queues.calls.log_if_slow(&self.env.limits, command, Args::new(&argv), nanos);
        self.peers.report_calls(&self.env, &mut self.queues, exec);
        // The next command may read or reset the slow log.
        self.pass_notes();
    }

    fn end_exec(&mut self, conn_id: SlabId, reply_to: ReplyTo, reply: Vec<u8>) {
        if let Some(connection) = self.clients.get_mut(conn_id) {
            connection.session.end_caching();
        }
        self.queues.deliveries.push_back((reply_to, Delivery::Bytes(reply)));
    }

    /// The error of a command that is not allowed after an earlier AUTH or ACL command of its MULTI.
    fn late_refusal(&mut self, conn_id: SlabId, queued: &Queued) -> Option<String> {
        let connection = self.clients.get_mut(conn_id)?;
        self.blocking.refresh_user(&self.env, conn_id, connection);
        let argv: SmallVec<[&[u8]; 16]> = queued.argv.iter().collect();
        self.env.refusal_in_exec(connection, queued.db, queued.command, Args::new(&argv))
    }

    /// Runs a session command when its turn in a transaction has come, or the `answers` that it asked for.
    /// Returns its reply, which is empty if it has a query for the other nodes.
    pub(in crate::worker) fn run_late(
        &mut self,
        conn_id: SlabId,
        command: &'static Command,
        argv: &Argv,
        answers: Option<Answers>,
    ) -> (Vec<u8>, Option<CommandQuery>) {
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
            _ => {
                let op =
                    if command.is(ConnectionOp::Wait) { ConnectionOp::Wait } else { ConnectionOp::WaitAof };
                query = self.env.answer_wait(op, Args::new(&list), answers, &mut reply);
            }
        }
        connection.closing |= connection.session.close_after_reply;
        self.notify.follow_tracking(&self.env, &mut self.queues, &mut self.peers, conn_id, &connection);
        if command.has(Properties::SETS_CONFIG) {
            // The commands that follow see the change; other workers apply it on their next tick.
            self.env.refresh_limits();
        }
        if command.has(Properties::CHANGES_CLIENT_INFO) {
            self.env.refresh_record(&mut connection);
        }
        self.clients.put_back(conn_id, connection);
        (bytes, query)
    }
}
