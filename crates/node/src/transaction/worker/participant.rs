//! Handles coordinators' messages. A step that has to wait does so here, without blocking its link.

use crate::base::{ArgvIter, Cause, Counter, Delivery, Owner, ReplyTo, SlabId};
use crate::execute::Stop;
use crate::observation::worker::Note;
use crate::partition::Blocker;
use crate::transaction::message::{Header, Kind, Refused, Response, decode_outcome};
use crate::transaction::participant::Step;
use crate::transaction::worker::patience;
use crate::transaction::worker::split_read::serve_split_read;
use crate::transaction::worker::{TransactionRunner, Transactions};
use crate::wire::frame::Argv;
use crate::worker::connection::PendingReply;
use crate::worker::env::Env;
use crate::worker::peer::requests::DeferredRoutes;
use crate::worker::queues::Queues;
use crate::worker::request::{Routes, new_meta};
use protocol::Version;
use std::time::Duration;
use stdx::Mono;
use stdx::planted;

/// A step that waits for a lock, a lease, a map or the end of a hand-over.
pub(super) struct WaitingStep {
    step: Step,
    /// Its arguments after the header.
    body: Vec<u8>,
    clients: Vec<ReplyTo>,
    reply_to: ReplyTo,
    until: Mono,
}

/// A message's response, and the number of commits that it waits for.
type Taken = (Vec<u8>, u32);

impl TransactionRunner<'_> {
    /// A message that has come over a link.
    pub(crate) fn take_remote_message(
        &mut self,
        argv: &[u8],
        DeferredRoutes { routes, client: client_tag, request_id, .. }: DeferredRoutes,
        reply_to: ReplyTo,
    ) {
        let started = self.env.now;
        let taken = match serve_split_read(self.env, argv, &routes) {
            Some(response) => Some((response, 0)),
            None => self.take_transaction_message(argv, routes, &[], client_tag, request_id, reply_to),
        };
        if let Owner::Link(link) = reply_to.owner {
            self.peers.report_time(
                self.env,
                &self.queues.observer,
                link,
                reply_to.slot,
                Cause::EXECUTION,
                started,
            );
        }
        if let (Some(response), Owner::Link(link)) = (self.gate_response(taken, reply_to), reply_to.owner) {
            self.peers.respond(
                self.env,
                self.queues,
                link,
                reply_to.slot,
                crate::wire::frame::Status::Done,
                &response,
            );
        }
    }

    /// Handles a message from this worker. Returns the response, unless it goes to `reply_to` later.
    pub(super) fn take_local_message(
        &mut self,
        argv: &Argv,
        routes: Routes,
        clients: &[ReplyTo],
        reply_to: ReplyTo,
    ) -> Option<Vec<u8>> {
        let client_tag = clients.first().map_or(0, |client| self.peers.client_in_transaction(*client));
        let taken = self.take_transaction_message(&argv.bytes, routes, clients, client_tag, None, reply_to);
        self.gate_response(taken, reply_to)
    }

    fn gate_response(&mut self, taken: Option<Taken>, reply_to: ReplyTo) -> Option<Vec<u8>> {
        let (response, gates) = taken?;
        if gates == 0 || response.is_empty() {
            return Some(response);
        }
        match reply_to.owner {
            Owner::Link(link) => {
                self.peers.gate_reply(self.env, link, reply_to.slot, PendingReply::from_vec(response), gates);
            }
            Owner::FanOut(op) => self.fan_outs.gate_part(op, reply_to.slot, response, gates),
            // The response is discarded.
            _ => {}
        }
        None
    }

    /// `None` unless this node is the primary of all these partitions.
    fn take_commit(&mut self, header: &Header, routes: &Routes, reply_to: ReplyTo) -> Option<Taken> {
        let meta = new_meta(self.env, 0, Version::Resp2);
        let gates = self
            .local()
            .executor(&meta, reply_to, |executor| executor.commit(header.id, routes, header.is_awaited))?;
        let mut done = Response::begin();
        Response::complete(&mut done, true, Duration::ZERO);
        Some((done, gates))
    }

    fn is_out_of_memory(&mut self, routes: &Routes) -> bool {
        self.enforcer.is_out_of_memory(self.env, self.queues, || routes.iter().map(|it| it.partition))
    }

    /// `None` for a step that waits.
    fn take_transaction_message(
        &mut self,
        argv: &[u8],
        routes: Routes,
        clients: &[ReplyTo],
        client_tag: u32,
        request_id: Option<crate::base::RequestId>,
        reply_to: ReplyTo,
    ) -> Option<Taken> {
        let mut body = ArgvIter { bytes: argv };
        let unavailable = || (Response::refusal(Refused::Unavailable), 0);
        let Some(header) = body.next().and_then(Header::decode) else { return Some(unavailable()) };
        let id = header.id;
        let meta = new_meta(self.env, 0, Version::Resp2);
        if header.needs_room && self.env.memory.store_limits.exist() {
            self.enforcer.keep_store_limits(self.env, self.queues);
        }
        match header.kind {
            Kind::Step(_) if header.needs_room && self.is_out_of_memory(&routes) => {
                return Some((Response::refusal(Refused::Full), 0));
            }
            Kind::Step(_) => {
                let link =
                    if let Owner::Link(link) = reply_to.owner { Some((reply_to.worker, link)) } else { None };
                self.env.shared.transactions.note_age(header.age_us, self.env.wall);
                let mut step = Step::new(header, routes, link);
                let until = self.env.now + header.patience;
                step.client_tag = client_tag;
                step.request_id = request_id;
                let taken = self.run_step(&mut step, body.bytes, clients, reply_to, until);
                if taken.is_none() {
                    self.env.stat(Counter::TransactionWaits, 1);
                    self.transactions.waiting.push(WaitingStep {
                        step,
                        body: body.bytes.to_vec(),
                        clients: clients.to_vec(),
                        reply_to,
                        until,
                    });
                }
                return taken;
            }
            Kind::Commit => {
                return Some(self.take_commit(&header, &routes, reply_to).unwrap_or_else(unavailable));
            }
            Kind::Query => {
                let voted = self.local().executor(&meta, reply_to, |executor| executor.vote(id, &routes));
                return Some(voted.unwrap_or_else(unavailable));
            }
            Kind::FindCompletions | Kind::OpenRequests => {
                let taken =
                    body.next().and_then(|set| self.take_request_set(&header, set, &routes, reply_to));
                return Some(taken.unwrap_or_else(unavailable));
            }
            Kind::Abort => {
                self.transactions.refuse_steps(self.queues, |waiting| waiting.step.header.id == id);
                self.local().executor(&meta, reply_to, |executor| executor.abort(id, &routes, false));
            }
            Kind::Abandon | Kind::Heartbeat => {
                let activity = header.activity();
                self.local().executor(&meta, reply_to, |executor| executor.hear(id, &routes, activity));
            }
            Kind::Forget => self.forget_outcomes(body, &routes, reply_to),
        }
        Some((Vec::new(), 0))
    }

    fn forget_outcomes(&mut self, body: ArgvIter<'_>, routes: &Routes, reply_to: ReplyTo) {
        let meta = new_meta(self.env, 0, Version::Resp2);
        let outcomes: Vec<_> = body.filter_map(decode_outcome).collect();
        self.local().executor(&meta, reply_to, |executor| {
            for of_one in outcomes.chunk_by(|a, b| a.0 == b.0) {
                if let Ok(at) = routes.binary_search_by_key(&of_one[0].0, |route| route.partition) {
                    executor.forget(routes[at], of_one.iter().map(|(_, id)| *id));
                }
            }
        });
    }

    /// `None` if the step must wait and has not timed out.
    fn run_step(
        &mut self,
        step: &mut Step,
        body: &[u8],
        clients: &[ReplyTo],
        reply_to: ReplyTo,
        until: Mono,
    ) -> Option<Taken> {
        let meta = new_meta(self.env, 0, Version::Resp2);
        step.awaited = None;
        let ran = self.local().executor(&meta, reply_to, |executor| executor.step(step, body, clients));
        if let Some(bytes) = step.shortage.wanted_bytes.take() {
            step.shortage.is_exhausted = !self.enforcer.evict_for(self.env, self.queues, bytes);
        }
        let refused = match ran {
            Ok(gates) => return Some((std::mem::take(&mut step.out), gates)),
            Err(Stop::Refused(refused)) => refused,
            // It has its lock, and waits for a replica.
            Err(Stop::Wait(None))
                if step.awaited.is_some()
                    && self.env.now.since(until) + step.header.patience
                        < patience::of_one_client(self.env) =>
            {
                return None;
            }
            Err(Stop::Wait(None)) if self.env.node.serving.is_cut_off() || self.env.now >= until => {
                Refused::Unavailable
            }
            Err(Stop::Wait(Some(Blocker::Busy))) => Refused::TimedOut(Blocker::Busy),
            Err(Stop::Wait(Some(blocker))) if self.env.now >= until => {
                give_up(self.env, step, blocker, until)?
            }
            Err(Stop::Wait(_)) => return None,
        };
        Some((Response::refusal(refused), 0))
    }

    /// Tries the steps that wait, those of the oldest transactions first.
    pub(crate) fn retry_steps(&mut self) {
        let mut all = std::mem::take(&mut self.transactions.waiting);
        all.sort_by_key(|waiting| (waiting.step.header.age_us, waiting.step.header.id));
        for mut waiting in all {
            let WaitingStep { step, body, clients, reply_to, until } = &mut waiting;
            let waited = self.env.now.since(*until - step.header.patience);
            match self.run_step(step, body, clients, *reply_to, *until) {
                None => self.transactions.waiting.push(waiting),
                taken => {
                    self.queues.observer.note(*reply_to, Note::Spent(waited.as_nanos() as u64, Cause::LOCK));
                    let response = self.gate_response(taken, *reply_to);
                    self.queues
                        .deliveries
                        .extend(response.map(|response| (*reply_to, Delivery::Bytes(response))));
                }
            }
        }
    }
}

impl Transactions {
    fn refuse_steps(&mut self, queues: &mut Queues, is_over: impl Fn(&WaitingStep) -> bool) {
        for waiting in self.waiting.extract_if(.., |waiting| is_over(waiting)) {
            queues
                .deliveries
                .push_back((waiting.reply_to, Delivery::Bytes(Response::refusal(Refused::Unavailable))));
        }
    }

    /// Handles a closed link: the coordinators at its other end consider their transactions failed.
    pub(crate) fn lose_coordinators(&mut self, env: &Env, queues: &mut Queues, link: SlabId) {
        let place = Some((env.worker(), link));
        self.refuse_steps(queues, |waiting| waiting.step.link == place);
        let workers = 0..env.node.config.workers;
        let ids = workers.flat_map(|worker| env.shared.transactions.active_partitions(worker));
        for handle in ids.filter_map(|id| env.partition_locks.get(id)) {
            let mut state = handle.state.lock();
            state
                .branches
                .open
                .iter_mut()
                .filter(|branch| branch.link == place)
                .for_each(|branch| branch.heard_at = None);
        }
    }
}

/// The refusal of a step whose patience has ended at `until`. Waiting in a line that moves is no failure.
fn give_up(env: &Env, step: &Step, blocker: Blocker, until: Mono) -> Option<Refused> {
    let longest = patience::of_one_client(env);
    let own = step.header.patience;
    // These may be long by nature. Any other holder is slow from load, or has met a fault.
    let held_max =
        if matches!(blocker, Blocker::Running | Blocker::Advancing) { own.min(longest / 2) } else { longest };
    match step.awaited.filter(|_| !planted("time-out-in-a-moving-line")) {
        Some((lock, held_since)) if env.now.since(held_since) < held_max => {
            // Its coordinator must hear of it in time. The next attempt keeps its age, and so its place.
            (env.now.since(until) + own >= longest).then_some(Refused::Conflict(lock))
        }
        _ => Some(Refused::TimedOut(blocker)),
    }
}
