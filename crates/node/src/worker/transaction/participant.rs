//! A worker takes the messages of coordinators. A step that has to wait does so here, and holds up nothing else on its link.

use crate::base::argv::WordIter;
use crate::base::reply_to::{Delivery, Owner, Target};
use crate::base::slab::Key;
use crate::base::stats::Counter;
use crate::execute::participant::{Step, Stop};
use crate::shared::mail::Mail;
use crate::transaction::message::{Header, Kind, Refused, Response, decode_outcome};
use crate::wire::frame::Words;
use crate::worker::Worker;
use crate::worker::route::dispatch::Routes;
use protocol::Version;
use smallvec::SmallVec;
use std::time::Duration;
use stdx::{Mono, PartitionId};

/// A step that waits for a lock, a lease, a map or the end of a hand-over.
pub(super) struct WaitingStep {
    step: Step,
    /// Its arguments behind the header.
    body: Vec<u8>,
    target: Target,
    until: Mono,
}

/// What has come of a message: its response and the commits that this waits for.
type Taken = (Vec<u8>, u32);

impl Worker {
    /// A message that has come over a link.
    pub(crate) fn take_remote_message(&mut self, words: &[u8], routes: Routes, target: Target) {
        let taken = self.take_transaction_message(words, routes, SmallVec::new(), target);
        if let (Some(response), Owner::Link(link)) = (self.gate_response(taken, target), target.owner) {
            self.respond(link, target.slot, crate::wire::frame::Status::Done, &response);
        }
    }

    /// A message of this worker. Gives the response, unless that is delivered to `target` later.
    pub(super) fn take_local_message(
        &mut self,
        words: &Words,
        routes: Routes,
        clients: SmallVec<[Target; 1]>,
        target: Target,
    ) -> Option<Vec<u8>> {
        let taken = self.take_transaction_message(&words.bytes, routes, clients, target);
        self.gate_response(taken, target)
    }

    fn gate_response(&mut self, taken: Option<Taken>, target: Target) -> Option<Vec<u8>> {
        let (response, gates) = taken?;
        if gates == 0 || response.is_empty() {
            return Some(response);
        }
        self.deliver_gated(target, response, gates);
        None
    }

    /// `None` for a step that waits.
    fn take_transaction_message(
        &mut self,
        words: &[u8],
        routes: Routes,
        clients: SmallVec<[Target; 1]>,
        target: Target,
    ) -> Option<Taken> {
        let mut body = WordIter { bytes: words };
        let unavailable = || (Response::refusal(Refused::Unavailable), 0);
        let Some(header) = body.next().and_then(Header::decode) else { return Some(unavailable()) };
        let (id, meta) = (header.id, self.new_meta(0, Version::Resp2));
        match header.kind {
            Kind::Step(_) if header.needs_room && self.is_out_of_memory() => {
                return Some((Response::refusal(Refused::Full), 0));
            }
            Kind::Step(_) => {
                let link =
                    if let Owner::Link(link) = target.owner { Some((target.worker, link)) } else { None };
                let (mut step, until) =
                    (Step::new(header, routes, link, clients), self.now + header.patience);
                let taken = self.run_step(&mut step, body.bytes, target, until);
                if taken.is_none() {
                    self.stat(Counter::TransactionWaits, 1);
                    self.transactions.waiting.push(WaitingStep {
                        step,
                        body: body.bytes.to_vec(),
                        target,
                        until,
                    });
                }
                return taken;
            }
            Kind::Commit => {
                let gates = self.executor(&meta, target, |executor| executor.commit(id, &routes));
                let mut done = Response::begin();
                Response::complete(&mut done, true, Duration::ZERO);
                return Some(gates.map_or_else(unavailable, |gates| (done, gates)));
            }
            Kind::Query => {
                let voted = self.executor(&meta, target, |executor| executor.vote(id, &routes));
                return Some(
                    voted.map_or_else(unavailable, |(votes, gates)| (Response::votes(votes), gates)),
                );
            }
            Kind::Abort => {
                self.refuse_steps(|waiting| waiting.step.header.id == id);
                self.executor(&meta, target, |executor| executor.abort(id, &routes, false));
            }
            Kind::Abandon | Kind::Heartbeat => {
                let is_at_work = header.kind == Kind::Heartbeat;
                self.executor(&meta, target, |executor| executor.hear(id, &routes, is_at_work));
            }
            Kind::Forget => {
                let outcomes: Vec<_> = body.filter_map(decode_outcome).collect();
                self.executor(&meta, target, |executor| {
                    for of_one in outcomes.chunk_by(|a, b| a.0 == b.0) {
                        if let Ok(at) = routes.binary_search_by_key(&of_one[0].0, |route| route.partition) {
                            executor.forget(routes[at], of_one.iter().map(|(_, id)| *id));
                        }
                    }
                });
            }
        }
        Some((Vec::new(), 0))
    }

    /// `None` if it has to wait, and may.
    fn run_step(&mut self, step: &mut Step, body: &[u8], target: Target, until: Mono) -> Option<Taken> {
        let meta = self.new_meta(0, Version::Resp2);
        let refused = match self.executor(&meta, target, |executor| executor.step(step, body)) {
            Ok(gates) => return Some((std::mem::take(&mut step.out), gates)),
            Err(Stop::Refused(refused)) => refused,
            Err(Stop::Wait(None)) if self.shared.is_cut_off() || self.now >= until => Refused::Unavailable,
            Err(Stop::Wait(Some(blocker))) if self.now >= until => Refused::TimedOut(blocker),
            Err(Stop::Wait(_)) => return None,
        };
        Some((Response::refusal(refused), 0))
    }

    /// Tries the steps that wait, those of the oldest transactions first.
    pub(super) fn retry_steps(&mut self) {
        let mut all = std::mem::take(&mut self.transactions.waiting);
        all.sort_by_key(|waiting| (waiting.step.header.age_us, waiting.step.header.id));
        for mut waiting in all {
            let WaitingStep { step, body, target, until } = &mut waiting;
            match self.run_step(step, body, *target, *until) {
                None => self.transactions.waiting.push(waiting),
                taken => {
                    let response = self.gate_response(taken, *target);
                    self.deliveries.extend(response.map(|response| (*target, Delivery::Bytes(response))));
                }
            }
        }
    }

    fn refuse_steps(&mut self, is_over: impl Fn(&WaitingStep) -> bool) {
        for waiting in self.transactions.waiting.extract_if(.., |waiting| is_over(waiting)) {
            self.deliveries
                .push_back((waiting.target, Delivery::Bytes(Response::refusal(Refused::Unavailable))));
        }
    }

    /// A link is gone: the coordinators at its other end take their transactions for failed.
    pub(crate) fn lose_coordinators(&mut self, link: Key) {
        let place = Some((self.nobody().worker, link));
        self.refuse_steps(|waiting| waiting.step.link == place);
        for cell in self.shared.partitions_with_transactions().filter_map(|id| self.cells.get(id)) {
            let mut state = cell.state.lock();
            state
                .branches
                .open
                .iter_mut()
                .filter(|branch| branch.link == place)
                .for_each(|branch| branch.heard_at = None);
        }
    }

    /// Tells workers that locks which they wait for were released.
    pub(crate) fn wake_workers(&mut self, mut workers: Vec<(u16, PartitionId)>) {
        workers.sort_unstable();
        workers.dedup();
        for (worker, partition) in workers {
            match usize::from(worker) {
                worker if worker == self.index => self.transactions.note_unlocked(partition),
                worker => self.shared.post(worker, Mail::Unlocked(partition)),
            }
        }
    }
}
