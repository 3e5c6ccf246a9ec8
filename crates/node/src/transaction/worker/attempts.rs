//! Drives a transaction through its attempts: carries out what the [`Coordinator`] decides, and retries or fails.

use super::forwarded::{is_given_up, needs_completions, push_completions};
use super::observation::{count_call, sample_prefix};
use super::sending::next_heartbeat;
use crate::base::errors::CANNOT_PERSIST;
use crate::base::{CLUSTER_DOWN, Cause, Counter, Delivery, FENCED, IN_DOUBT, NO_QUORUM, Owner, SlabId};
use crate::partition::NO_REPLICAS;
use crate::partition::{Blocker, locked_out};
use crate::transaction::Rounds;
use crate::transaction::coordinator::{Coordinator, Decision};
use crate::transaction::message::{End, Header, Kind, Refused, Response};

use crate::observation::worker::Note;
use crate::transaction::worker::early_locks::EarlyLocks;
use crate::transaction::worker::execution::Pause;
use crate::transaction::worker::group::{Attempt, Effort, Group, Phase, Speculating};
use crate::transaction::worker::member::Member;
use crate::transaction::worker::patience;
use crate::transaction::worker::publishing::{base_of, ensure_branch};
use crate::transaction::worker::run_ahead::speculation_for;
use crate::transaction::worker::scripts::note_script_outcome;
use crate::transaction::worker::{TransactionRunner, Transactions};
use crate::wire::Scope;
use crate::worker::completions::record_read;
use crate::worker::env::Env;
use crate::worker::fan_out::then::{Commit, Then};
use crate::worker::notify::tracking::Part;
use commands::error::{NO_ROOM, TOO_MUCH};
use protocol::Version;

use std::time::Duration;
use stdx::{Mono, planted};

/// How long scripts run at a time when their transaction starts, or a round has ended.
pub(super) const SLICE: Duration = Duration::from_millis(1);

/// How often a request's deadline may be extended because an attempt failed after a long run.
const EXTENSIONS_MAX: u8 = 3;
/// Restarts without a wait, after which a transaction backs off: what refuses it may need this worker to end.
const RESTARTS_IN_A_ROW_MAX: u32 = 8;

/// What is next for a transaction.
enum Turn {
    Plan,
    Decided(Decision),
    Wait(Phase),
    /// Roll back the attempt, and retry if that can help.
    Retry(Refused),
    /// Roll back, and send this reply to all its requests.
    Fail(Vec<u8>),
    Ended,
}

impl TransactionRunner<'_> {
    fn answer_all(&mut self, group: &mut Group, reply: &[u8]) -> Turn {
        group.members.iter_mut().for_each(|member| self.answer_member(member, reply.to_vec()));
        Turn::Ended
    }

    fn answer_member(&mut self, member: &mut Member, reply: Vec<u8>) {
        if let Some((id, routes)) = member.forwarded.as_deref() {
            record_read(self.env, *id, routes, &reply);
        }
        if let Some(calls) = member.calls.take() {
            self.queues.calls = *calls;
            self.peers.report_calls(self.env, self.queues, member.reply_to);
        }
        self.queues.observer.note(member.reply_to, Note::Until(self.env.now, Cause::EXECUTION));
        self.queues.deliveries.push_back((member.reply_to, Delivery::Bytes(reply)));
    }

    pub(super) fn start(&mut self, key: SlabId) {
        let Some(mut group) = self.transactions.take_group(key) else { return };
        self.transactions.joinable.close(key, &group);
        if group.should_regroup_under(self.env.routing.map.version) {
            self.regroup(&mut group);
            return self.transactions.remove_group(key, &mut group);
        }
        if group.is_rest && group.started_at.is_none() {
            // The scripts before them may have taken any time.
            let scripts = group.members.iter_mut().filter(|it| it.is_script());
            scripts.for_each(|it| it.deadline = it.deadline.max(self.env.deadline()));
        }
        group.started_at.get_or_insert(self.env.now);
        if group.phase == Phase::Collecting && group.members[0].arrived_at < self.env.turn_began {
            // Deadlines are for faults, not for the wait in line.
            group
                .members
                .iter_mut()
                .for_each(|it| it.deadline = it.deadline + self.env.now.since(it.arrived_at));
        }
        // It starts in the turn of its arrival, unless it backs off or follows another one on its keys.
        let has_waited = group.members[0].arrived_at < self.env.turn_began;
        if has_waited {
            self.charge(&group, Cause::LOCK);
        }
        let turn = match self.transactions.begin_attempt(self.env, &mut group) {
            // The replies and the commit of the one before are sent first, rather than a time slice later.
            Turn::Plan if has_waited && group.has_many_scripts() => Turn::Wait(Phase::Yielded),
            turn => turn,
        };
        self.drive(key, group, turn, self.env.now + SLICE);
    }

    /// Takes over a request whose first attempt, which held no locks, has failed on the fast path.
    pub(super) fn start_again(&mut self, group: Group, refused: Refused) {
        let key = self.transactions.groups.insert(None);
        self.drive(key, Box::new(group), Turn::Retry(refused), self.env.now + SLICE);
    }

    /// Continues a transaction after its round has finished, or one participant has refused it.
    pub(crate) fn round_ended(&mut self, key: SlabId, responses: &[Vec<u8>]) {
        let Some(mut group) = self.transactions.take_group(key) else { return };
        self.env.now = self.env.node.clock.mono();
        let decision = self.take_responses(&mut group, responses);
        // The responses have been charged to one request at most.
        if group.members.len() > 1 {
            self.charge(&group, if self.env.routing.has_partners() { Cause::CLUSTER } else { Cause::LOCK });
        }
        self.drive(key, group, Turn::Decided(decision), self.env.now + SLICE);
    }

    /// Ends a transaction that has waited for its messages. Unless that `is_done`, its participants publish them.
    pub(super) fn published(&mut self, key: SlabId, is_done: bool) {
        let Some(mut group) = self.transactions.take_group(key) else { return };
        self.env.now = self.env.node.clock.mono();
        self.charge(&group, Cause::CLUSTER);
        if is_done {
            self.end_publication(&mut group.attempt, Kind::Commit);
            let is_prepared = !group.attempt.rounds.participants.is_empty();
            self.succeed(&mut group, is_prepared);
        } else {
            self.abandon(&mut group);
        }
        self.transactions.remove_group(key, &mut group);
    }

    fn end_publication(&mut self, attempt: &mut Attempt, ending: Kind) {
        let numbers = &mut self.transactions.publisher.numbers;
        match attempt.publication.take() {
            Some((id, _)) if ending == Kind::Abandon => numbers.abandon(id),
            Some((id, _)) => numbers.close(id),
            None => {}
        }
    }

    /// Continues a transaction that has yielded or paused; its scripts run until `until`.
    pub(crate) fn resume(&mut self, key: SlabId, until: Mono) {
        if let Some(group) = self.transactions.take_group(key) {
            self.drive(key, group, Turn::Plan, until);
        }
    }

    fn drive(&mut self, key: SlabId, mut group: Box<Group>, mut turn: Turn, until: Mono) {
        let mut restarts = 0;
        loop {
            turn = match turn {
                // Rounds within this node wait for nothing, and a large value takes many.
                Turn::Plan
                    if group.attempt.rounds.commands_in_parts > 0 && self.env.node.clock.mono() > until =>
                {
                    Turn::Wait(Phase::Yielded)
                }
                Turn::Plan => self.plan(key, &mut group, until),
                Turn::Decided(Decision::Plan) => Turn::Plan,
                Turn::Decided(Decision::Send(end)) => self.send_round(key, &mut group, end),
                Turn::Decided(Decision::Commit { is_prepared }) => {
                    if !group.attempt.published.is_empty() && self.publish(key, &group.attempt) {
                        Turn::Wait(Phase::Round)
                    } else {
                        self.succeed(&mut group, is_prepared)
                    }
                }
                Turn::Decided(Decision::Abandon) => self.abandon(&mut group),
                Turn::Decided(Decision::Abort(refused)) | Turn::Retry(refused) => {
                    restarts += 1;
                    match self.retry_group(&mut group, refused) {
                        Turn::Plan if restarts >= RESTARTS_IN_A_ROW_MAX => Turn::Wait(Phase::BackingOff),
                        next => next,
                    }
                }
                Turn::Fail(_) if group.is_pipeline() => Turn::Retry(Refused::Unavailable),
                Turn::Fail(reply) => self.fail(&mut group, &reply),
                Turn::Ended => return self.transactions.remove_group(key, &mut group),
                Turn::Wait(phase) => {
                    if phase == Phase::Yielded {
                        // The next charge covers all its slices. Each would cost a frame for each forwarded request.
                        self.transactions.yielded.push_back(key);
                    } else {
                        self.charge(&group, Cause::EXECUTION);
                    }
                    group.phase = phase;
                    *self.transactions.groups.get_mut(key).expect("it is removed only here") = Some(group);
                    return;
                }
            };
        }
    }

    fn plan(&mut self, key: SlabId, group: &mut Group, until: Mono) -> Turn {
        let mut planned = self.plan_group(group, until);
        if group.attempt.rounds.lacks_room {
            return Turn::Retry(Refused::NoRoom);
        }
        let has_messages = !group.attempt.published.is_empty();
        if planned.is_ok() && has_messages {
            ensure_branch(self.env, group);
        }
        if planned.is_ok() && needs_completions(group) {
            if group.members.iter().any(|member| is_given_up(member, self.env)) {
                return self.return_forwarded(group);
            }
            planned = push_completions(group, self.env).then_some(()).ok_or(Pause::Round);
        }
        if planned.is_ok() && has_messages {
            self.prepare_messages(group);
        }
        let Attempt { ref rounds, script_time, before_member, .. } = group.attempt;
        let is_slow = patience::is_long(
            self.env,
            &group.attempt,
            if group.is_pipeline() { Effort::default() } else { before_member },
        );
        let is_complete = match planned {
            Err(Pause::Refused(refused)) => return Turn::Retry(refused),
            // Without speculation, scripts are quicker one by one at their primaries.
            Err(_)
                if group.is_pipeline()
                    && !script_time.is_zero()
                    && (is_slow || rounds.speculation.is_none()) =>
            {
                return Turn::Retry(Refused::Unavailable);
            }
            // Requests that only share the transaction must not compete for its memory.
            Err(_) if rounds.commands_in_parts > 0 && group.members.len() > 1 => {
                return Turn::Retry(Refused::NeedsParts);
            }
            Err(_) if is_slow && group.client().is_none() => return Turn::Retry(Refused::Unavailable),
            Err(Pause::Failed(_)) if group.client().is_none() => return Turn::Retry(Refused::Unavailable),
            Err(Pause::Failed(reply)) => return Turn::Fail(reply),
            _ if has_lost_database(self.env, &group.attempt) => return Turn::Retry(Refused::Unavailable),
            Err(Pause::Yield) => return Turn::Wait(Phase::Yielded),
            Err(Pause::Keyless) => {
                self.begin_pause(key, group);
                return Turn::Wait(Phase::Paused);
            }
            Err(Pause::Round) => false,
            Ok(()) => true,
        };
        Turn::Decided(group.attempt.coordinator.planned(rounds, is_complete, self.env.routing.me))
    }

    /// Has the senders route the requests that they have given up again, and the later ones of their clients.
    #[cold]
    fn return_forwarded(&mut self, group: &mut Group) -> Turn {
        self.abort(group, Kind::Abort);
        group.members.iter_mut().for_each(|member| member.calls = None);
        while let Some(at) = group.members.iter().position(|it| is_given_up(it, self.env)) {
            if group.members[..at].iter().any(|it| it.has_client_of(&group.members[at])) {
                group.cut(at);
                break;
            }
            let first = group.members.remove(at);
            self.peers.return_from_transaction(self.env, self.queues, first.reply_to);
            for members in [&mut group.members, &mut group.rest] {
                for later in members.extract_if(.., |it| it.has_client_of(&first)) {
                    self.peers.return_from_transaction(self.env, self.queues, later.reply_to);
                }
            }
        }
        if group.members.is_empty() { Turn::Ended } else { self.transactions.begin_attempt(self.env, group) }
    }

    fn send_round(&mut self, key: SlabId, group: &mut Group, end: End) -> Turn {
        let me = self.env.routing.me;
        let client = group.client();
        if end != End::Continue && group.attempt.rounds.has_assumptions() {
            let base = base_of(self.env, group);
            group.attempt.rounds.push_expectations(base);
        }
        let rounds = &group.attempt.rounds;
        let addressed = group.attempt.coordinator.addressed.clone();
        let asker = client.unwrap_or_else(|| self.env.discarded_reply());
        let mut nodes = addressed.iter().map(|at| rounds.participants[*at].node);
        if !nodes.all(|node| node == me || self.peers.link_to(node).is_some()) {
            return Turn::Retry(Refused::Unavailable);
        }
        let orders_time = self.env.routing.orders_time();
        // Its requests have a slower way, on which they may not need what this round asks for.
        let is_optional = group.is_pipeline();
        // So has a run on guesses, but it can also send again what a participant skips.
        let may_skip = end == End::Continue && !is_optional && rounds.has_open_guess();
        let header = Header {
            age_us: group.age_us,
            elapsed: self.env.now.since(group.attempt.began_at),
            uses_time: orders_time && rounds.uses_time,
            is_continued: orders_time && rounds.has_used_time,
            read_time: group.attempt.script_clock.map(|clock| clock.read).filter(|_| orders_time),
            limits_results: is_optional || may_skip,
            is_awaited: may_skip,
            patience: if client.is_some() && !is_optional {
                patience::of_one_client(self.env)
            } else {
                patience::shared(self.env)
            },
            ..group.attempt.coordinator.header(rounds, end, group.attempt.id)
        };
        let op = self.fan_outs.begin(asker, Version::Resp2, Then::Round(key), addressed.len());
        let is_alone = addressed.len() == 1;
        for (part, at) in addressed.into_iter().enumerate() {
            let participant = &group.attempt.rounds.participants[at];
            let node = participant.node;
            let routes = smallvec::SmallVec::from(participant.routes.as_slice());
            let is_counted = group.is_counted_at(node);
            let argv = group.attempt.rounds.step(at, Header { is_counted, ..header });
            if end == End::Unlocked {
                group.counted_at.push(node);
            }
            let reply_to = self.env.reply_to(Owner::FanOut(op), part as u64);
            if node != me {
                self.send_message(node, routes, argv, reply_to);
                continue;
            }
            self.notify.note_part(self.fan_outs, Part::FanOut(op), reply_to);
            match self.take_local_message(&argv, routes, &group.attempt.clients, reply_to) {
                Some(response) if is_alone || matches!(Response::decode(&response), Response::Refused(_)) => {
                    self.fan_outs.cancel(op);
                    group.attempt.rounds.round_sent();
                    return Turn::Decided(self.take_responses(group, &[response]));
                }
                Some(response) => self.queues.deliveries.push_back((reply_to, Delivery::Bytes(response))),
                None => {}
            }
        }
        self.env.stat(Counter::TransactionRounds, 1);
        group.attempt.rounds.awaited += 1;
        group.attempt.rounds.round_sent();
        Turn::Wait(Phase::Round)
    }

    fn take_responses(&mut self, group: &mut Group, responses: &[Vec<u8>]) -> Decision {
        let Group { attempt, members, .. } = group;
        let elapsed = self.env.now.since(attempt.began_at);
        let ran = |node, member, nanos| self.note_time_at(node, members, member, nanos);
        let decision = attempt.coordinator.responded(&mut attempt.rounds, responses, elapsed, ran);
        if decision == Decision::Plan && !attempt.coordinator.is_unlocked && !attempt.rounds.uses_time {
            // It has only taken locks, so its time can still move behind the wait for them.
            (attempt.began_at, attempt.began_us) = (self.env.now, self.env.node.clock.wall_us());
        }
        if let Some(node) = attempt.coordinator.refused_by {
            group.note_refusal(node);
        }
        decision
    }

    /// Rolls an attempt back, and sends this reply to all its requests.
    fn fail(&mut self, group: &mut Group, reply: &[u8]) -> Turn {
        let rounds = self.abort(group, Kind::Abort);
        let first_reply = self.queues.deliveries.len();
        self.answer_all(group, reply);
        if group.attempt.has_reported_busy && !rounds.participants.is_empty() {
            // Until a participant knows, it would answer the client's next command with BUSY.
            let replies = self.queues.deliveries.drain(first_reply..).collect();
            let then = Commit { id: group.attempt.id, partitions: Vec::new(), replies };
            self.send_ending(group, &rounds, Header::of(Kind::Abort, then.id), then);
        }
        Turn::Ended
    }

    fn abandon(&mut self, group: &mut Group) -> Turn {
        self.env.stat(Counter::InDoubt, group.members.len() as u64);
        if group.attempt.publication.is_none() {
            // It may commit, and no record has them.
            self.sender().report_missed_messages(group.attempt.published.iter(), &[]);
        }
        self.abort(group, Kind::Abandon);
        self.answer_all(group, IN_DOUBT)
    }

    /// Answers the requests of a committed transaction, and notifies its participants if it `is_prepared`.
    fn succeed(&mut self, group: &mut Group, is_prepared: bool) -> Turn {
        if is_prepared && !group.attempt.coordinator.awaits_commit {
            self.send_commit(group, Vec::new());
        }
        self.release_held(group);
        self.count_prefix(group);
        let first_reply = self.queues.deliveries.len();
        for member in &mut group.members {
            self.count_where_it_ran(member);
            let reply = member.reply(&mut group.attempt.rounds, |statement, spent, reply| {
                count_call(
                    self.env,
                    &mut self.queues.calls,
                    statement.command,
                    &statement.argv,
                    spent,
                    reply,
                );
                self.queues.calls.count_nested(reply);
            });
            self.peers.report_calls(self.env, self.queues, member.reply_to);
            note_script_outcome(self.env, member, &group.attempt, is_prepared);
            // The prepare records have its reply.
            member.forwarded.take_if(|_| is_prepared);
            self.answer_member(member, reply);
        }
        if group.attempt.coordinator.awaits_commit {
            let replies = self.queues.deliveries.drain(first_reply..).collect();
            self.send_commit(group, replies);
        }
        Turn::Ended
    }

    fn retry_group(&mut self, group: &mut Group, refused: Refused) -> Turn {
        let is_long = patience::is_long(self.env, &group.attempt, group.attempt.before_member);
        let has_run_long = self.env.now.since(group.attempt.began_at)
            >= self.env.node.config.forward_timeout / 2
            && (!group.attempt.script_time.is_zero() || group.attempt.rounds.commands_in_parts > 0);
        if group.attempt.rounds.is_unavailable
            && self.env.is_long_outage()
            && let [member] = &mut group.members[..]
        {
            member.deadline = self.env.now;
        }
        let rounds = self.abort(group, Kind::Abort);
        group.members.iter_mut().for_each(|member| member.calls = None);
        self.env.stat(Counter::TransactionRetries, 1);
        group.needs_locks |= refused == Refused::NeedsLocks;
        let is_suspect = may_follow_from_assumption(refused, &rounds);
        if is_suspect || refused == Refused::Mispredicted {
            let is_first = refused == Refused::Mispredicted && group.speculating == Speculating::Freely;
            group.speculating = if is_first { Speculating::Safely } else { Speculating::No };
        }
        if matches!(refused, Refused::Conflict(_) | Refused::Late(..))
            && !planted("spend-the-deadline-in-line")
        {
            group.renew_deadlines(self.env);
        }
        let is_by_participant = group.attempt.coordinator.refused_by.is_some();
        match refused {
            Refused::Conflict(_) if group.should_regroup() => return self.regroup(group),
            // One conflict is chance. On hot keys, commands without locks get further than runs that take turns.
            Refused::Conflict(conflict) if !(group.is_pipeline() && group.has_conflicted()) => {
                group.note_conflict(conflict);
                self.transactions.contended.note_conflict(self.env, group);
            }
            Refused::NeedsLocks | Refused::Mispredicted => {}
            _ if group.is_pipeline() && !planted("refuse-a-whole-pipeline") => {
                self.return_requests(group);
                return Turn::Ended;
            }
            // Many clients' requests together might never run out of new keys: they are split first.
            Refused::Late(lock, lateness) if group.client().is_some() || group.late.locks.is_empty() => {
                group.late.add(lock, lateness);
                group.needs_locks = true;
            }
            Refused::BehindBlocked(member, lock) => group.cut_behind_blocked(usize::from(member), lock),
            // Its parts would take turns at the same locks.
            Refused::Unavailable
                if is_by_participant && group.client().is_none() && group.note_unavailable(self.env) =>
            {
                return Turn::Wait(Phase::BackingOff);
            }
            _ if group.client().is_none() && group.halve_pipeline(is_long) => {}
            _ if group.client().is_none() => {
                for part in group.split(is_long) {
                    let key = self.transactions.groups.insert(Some(Box::new(part)));
                    self.transactions.ready.push_back(key);
                }
                return Turn::Ended;
            }
            _ if is_suspect => {}
            Refused::TimedOut(Blocker::Advancing) => group.renew_deadlines(self.env),
            Refused::NeedsParts => {
                group.needs_parts = true;
                group.cut(1);
            }
            Refused::Full => group.members.iter_mut().for_each(|member| member.is_full = true),
            _ => return self.back_off_or_fail(group, refused, has_run_long),
        }
        self.transactions.begin_attempt(self.env, group)
    }

    /// Has the requests of a group that was split off join others again.
    fn regroup(&mut self, group: &mut Group) -> Turn {
        for member in group.members.drain(..) {
            self.transactions.enqueue(self.env, Member { arrived_at: self.env.now, ..member }, true);
        }
        Turn::Ended
    }

    /// For the requests of one client, after a refusal that an immediate attempt would meet again.
    fn back_off_or_fail(&mut self, group: &mut Group, refused: Refused, has_run_long: bool) -> Turn {
        match refused {
            Refused::NoReplicas | Refused::CannotPersist => {
                let error = if refused == Refused::NoReplicas { NO_REPLICAS } else { CANNOT_PERSIST };
                let prefix = if group.members[0].scope == Scope::Multi {
                    commands::transaction::EXEC_REFUSED
                } else {
                    ""
                };
                self.answer_all(group, format!("-{prefix}{error}\r\n").as_bytes())
            }
            Refused::NoRoom => self.answer_all(group, format!("-{NO_ROOM}\r\n").as_bytes()),
            Refused::TooLarge => self.answer_all(group, format!("-{TOO_MUCH}\r\n").as_bytes()),
            Refused::TimedOut(blocker) => {
                self.answer_all(group, locked_out(blocker, self.env.routing.reports_activity()))
            }
            _ if has_run_long && group.extensions < EXTENSIONS_MAX => {
                (group.members[0].deadline, group.extensions) = (self.env.deadline(), group.extensions + 1);
                Turn::Wait(Phase::BackingOff)
            }
            _ if self.env.now < group.members[0].deadline => Turn::Wait(Phase::BackingOff),
            _ => self.answer_all(group, if self.env.shared.is_fenced() { FENCED } else { CLUSTER_DOWN }),
        }
    }

    /// Ends an attempt that has not committed, or may not have. Returns its rounds.
    fn abort(&mut self, group: &mut Group, kind: Kind) -> Rounds {
        let mut script = None;
        for member in &mut group.members {
            script = std::mem::take(&mut member.progress).script.or(script);
        }
        self.transactions.discard_run(self.env, script, &mut group.attempt.held);
        self.end_publication(&mut group.attempt, kind);
        let rounds = std::mem::take(&mut group.attempt.rounds);
        if rounds.sent > 0 && !group.attempt.coordinator.is_unlocked {
            self.tell_participants(&rounds, Header::of(kind, group.attempt.id));
        }
        rounds
    }
}

impl Transactions {
    pub(super) fn take_group(&mut self, key: SlabId) -> Option<Box<Group>> {
        self.groups.get_mut(key)?.take()
    }

    fn begin_attempt(&mut self, env: &Env, group: &mut Group) -> Turn {
        self.last_id.sequence += 1;
        group.note_sharing();
        // The event of a miss cannot be taken back, so it needs a commit.
        let is_unlocked = !group.needs_locks
            && group.members.iter().all(Member::may_go_unlocked)
            && !env.wanted_events().tells_misses();
        group.attempt = Attempt {
            id: self.last_id,
            rounds: Rounds::new(self.last_id, group.needs_parts, speculation_for(env, group)),
            clients: group.members.iter().map(|member| member.reply_to).collect(),
            began_at: env.now,
            coordinator: Coordinator::new(is_unlocked, group.members[0].orders_events && group.writes),
            map_version: env.routing.map.version,
            stores_version: env.routing.map.stores().version(),
            began_us: env.node.clock.wall_us(),
            heartbeat_at: next_heartbeat(env),
            early_locks: (!group.late.locks.is_empty()).then_some(EarlyLocks::Restart),
            ..Attempt::default()
        };
        sample_prefix(group);
        if env.node.serving.is_cut_off() {
            return Turn::Fail(NO_QUORUM.to_vec());
        }
        if group.members.iter().any(Member::has_scripts) && !self.interpreters.has_room() {
            // It waits for an interpreter as it would for a lock.
            let is_due =
                env.now >= group.members[0].deadline.max(self.script_ended_at + patience::of_one_client(env));
            if is_due
                && self.groups.keys().into_iter().filter_map(|key| self.group(key)).any(|it| it.is_busy(env))
            {
                return Turn::Fail(locked_out(Blocker::Busy, env.routing.reports_activity()).to_vec());
            }
            return Turn::Wait(Phase::BackingOff);
        }
        Turn::Plan
    }
}

/// Whether the attempt may have been refused for an operation that only a wrong assumption has led to. Conflicts and
/// waits do not count: on a busy cluster they would select the slower way.
fn may_follow_from_assumption(refused: Refused, rounds: &Rounds) -> bool {
    use Refused::{CannotPersist, Full, NoReplicas, NoRoom, TimedOut, TooLarge};
    let is_lasting = match refused {
        Full | NoReplicas | CannotPersist | NoRoom | TooLarge => true,
        // `Ending` also stands for a partition that has stopped, whose next primary a further attempt would stop too.
        TimedOut(blocker) => !matches!(blocker, Blocker::Advancing | Blocker::Ending),
        _ => rounds.is_unavailable,
    };
    is_lasting && rounds.speculation.as_ref().is_some_and(|it| it.has_ever_assumed())
}

/// Whether a database of this attempt is closed, or it or a prefix has been: its locks may be in the wrong partitions.
fn has_lost_database(env: &Env, attempt: &Attempt) -> bool {
    let layout = env.routing.layout();
    let stores = env.routing.map.stores();
    let placed_at = |db| stores.emptied_at(db).max(stores.prefix_rules_changed_at());
    let is_lost = |db| layout.closed() == Some(db) || placed_at(db) >= attempt.stores_version.max(1);
    !layout.is_original() && attempt.rounds.databases.iter().any(is_lost)
}
