//! The commands without keys in the transaction of a MULTI (`worker::exec_plan`).
//!
//! A PUBLISH takes effect at the commit. For other commands the transaction pauses: it gives its request an
//! empty reply, on which the worker runs them, and then goes on under a new recipient. They cannot be undone,
//! so all named keys are locked before the first pause, and an attempt that starts again skips past pauses.

use crate::base::{Delivery, ReplyTo, SlabId};
use crate::transaction::locks::Mode;
use crate::transaction::message::Action;
use crate::transaction::plan::Answer;
use crate::transaction::publication::add_message;
use crate::transaction::worker::attempts::SLICE;
use crate::transaction::worker::early_locks::{EarlyLocks, script_time_us};
use crate::transaction::worker::execution::Pause;
use crate::transaction::worker::group::{Attempt, Group};
use crate::transaction::worker::member::{Member, Statement};
use crate::transaction::worker::{TransactionRunner, Transactions};
use crate::transaction::{Conflict, Operation, Rounds};
use crate::users::worker::refusal_in_exec;
use crate::worker::connection::Connection;
use crate::worker::env::Env;
use commands::Args;
use protocol::Reply;

impl Transactions {
    /// The transaction that pauses for the EXEC with this recipient, if one does.
    pub(crate) fn take_paused(&mut self, exec: ReplyTo) -> Option<SlabId> {
        self.paused.remove(&exec)
    }

    /// The id of the present attempt of such a transaction.
    pub(crate) fn id_of_paused(&mut self, key: SlabId) -> Option<crate::base::TransactionId> {
        Some(self.groups.get_mut(key)?.as_ref()?.attempt.id)
    }
}

impl TransactionRunner<'_> {
    /// Has the worker run the commands that the transaction waits for.
    pub(super) fn begin_pause(&mut self, key: SlabId, group: &Group) {
        let reply_to = group.members[0].reply_to;
        self.transactions.paused.insert(self.fan_outs.root(reply_to), key);
        self.queues.deliveries.push_back((reply_to, Delivery::Bytes(Vec::new())));
    }

    /// Applies what a pause has done to the connection (protocol, user, tracking) to the commands after it.
    pub(crate) fn follow_client(&mut self, key: SlabId, conn_id: SlabId, connection: &mut Connection) {
        let mut group = self.transactions.take_group(key).expect("a paused transaction stays");
        let member = &mut group.members[0];
        let later = &mut member.statements[member.progress.answers.len()..];
        let len = later.iter().skip(1).take_while(|it| !it.follows_pause).count() + 1;
        let statements = &mut later[..len];
        let caller = self.scripts.caller_of(self.env, connection);
        for statement in statements.iter_mut() {
            statement.version = connection.session.version;
            statement.touch = !connection.session.no_touch;
            if statement.is_script() {
                statement.caller.clone_from(&caller);
            }
            let refusal = refusal_in_exec(
                self.env,
                connection,
                statement.db,
                statement.command,
                Args::new(&statement.arguments()),
            );
            statement.refusal = refusal.map(String::into_boxed_str);
        }
        // Scripts come last: the last command decides whether the reads of scripts are followed.
        let (scripts, others): (Vec<&Statement>, Vec<&Statement>) =
            statements.iter().partition(|it| it.is_script());
        for statement in others.into_iter().chain(scripts) {
            let argv = statement.arguments();
            if self.notifier().remember_reads(conn_id, connection, statement.command, Args::new(&argv)) {
                connection.reads_until = connection.next_slot();
            }
        }
        *self.transactions.groups.get_mut(key).expect("it was there a moment ago") = Some(group);
    }

    /// Continues a paused transaction, whose next reply goes to `reply_to`.
    pub(crate) fn end_pause(&mut self, key: SlabId, reply_to: ReplyTo) {
        let group = self.transactions.groups.get_mut(key).and_then(Option::as_mut);
        let member = &mut group.expect("a paused transaction stays").members[0];
        member.reply_to = reply_to;
        member.statements[member.progress.answers.len()].follows_pause = false;
        self.resume(key, self.env.now + SLICE);
    }
}

/// Takes the locks of all keys that a request names: shared ones, or those of `mode_max` if it writes.
pub(super) fn lock_named_keys(
    env: &Env,
    member: &Member,
    rounds: &mut Rounds,
    base: Operation,
    mode_max: Mode,
) {
    let mode = Mode::exclusive_if(member.writes()).min(mode_max);
    for statement in &member.statements {
        let argv = statement.arguments();
        let lock = Operation { action: Action::Lock, db: statement.db, mode, ..base };
        let db = env.routing.database_to_lock(statement.command, statement.db);
        for key in statement.command.key_positions(Args::new(&argv)).filter_map(|at| argv.get(at)) {
            let partition = env.routing.layout().partition_of(statement.db, key);
            let participant = rounds.include(&env.routing, partition);
            rounds.push_blind(
                participant,
                lock,
                &[&Conflict { partition, key: env.node.hash(key), db }.to_bytes()],
            );
        }
    }
}

/// Plans a statement that needs no operations, or has to wait; `None` for any other.
#[inline]
pub(super) fn plan_without_keys(
    env: &Env,
    statement: &Statement,
    attempt: &mut Attempt,
) -> Result<Option<Answer>, Pause> {
    if statement.follows_pause {
        // The commands of the pause must see the effects of those before them.
        return Err(if attempt.rounds.queued_bytes() > 0 { Pause::Round } else { Pause::Keyless });
    }
    if statement.refusal.is_none() && statement.command.has(commands::Properties::READS_CLOCK) {
        let member = u16::try_from(attempt.at).expect("a group is small");
        let Some(time_us) = script_time_us(env, attempt, member) else {
            attempt.early_locks = Some(EarlyLocks::Time);
            return Err(Pause::Round);
        };
        let mut bytes = Vec::new();
        commands::server::reply_time(time_us, &mut Reply::new(&mut bytes, statement.version));
        return Ok(Some(Answer::Known(bytes)));
    }
    if statement.refusal.is_none() && !crate::transaction::multi::is_publish(statement.command) {
        return Ok(None);
    }
    let mut bytes = Vec::new();
    let mut reply = Reply::new(&mut bytes, statement.version);
    match &statement.refusal {
        Some(error) => reply.error(error),
        None => {
            let argv = statement.arguments();
            add_message(&env.shared, statement.command, Args::new(&argv), &mut attempt.published, &mut reply);
        }
    }
    Ok(Some(Answer::Known(bytes)))
}
