//! Requests forwarded by other nodes: run at once, deferred, refused or waiting for their commits.

use super::timing;
use crate::admit::{Entrance, NotAdmitted, Source};
use crate::base::Cause;
use crate::base::{Delivery, IdHasher, KeyLocation, Owner, ReplyTo, SlabId};
use crate::partition::Refusal;
use crate::shared::Reservation;
use crate::wire::{
    Frame, RESPONSE_HEADER_BYTES, Received, RequestRef, Route, Scope, SingleKeyRequest, Status, frame,
};
use crate::worker::admit::admit_command;
use crate::worker::fast_path::peer_batch::FRAMES_MAX;
use crate::worker::observe;
use crate::worker::peer::links::LinkPeer;
use crate::worker::{
    Deferred, DeferredCommands, Env, FrameRun, Invocation, Meta, Outcome, PeerLinks, PendingReply, Queues,
    Routes, Worker,
};
use commands::{Args, Command};
use protocol::Reply;
use smallvec::SmallVec;
use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::hash::BuildHasherDefault;
use std::time::Duration;
use stdx::Mono;

/// Capacity that a link's reply buffer keeps between replies.
pub(crate) const SCRATCH_KEEP_BYTES: usize = 16 * 1024;

/// How many times per request timeout other nodes are told that their requests are still in progress.
const WORKING_SHARE: u32 = 8;

/// A reply that waits for commits.
pub(crate) struct GatedReply {
    pub(crate) reply: PendingReply,
    pub(crate) gates: u32,
    /// When it was gated, or the last of its commits came.
    pub(crate) since: Mono,
}

/// By request id.
pub(crate) type GatedReplies = HashMap<u64, GatedReply, BuildHasherDefault<IdHasher>>;

/// How a deferred request was routed.
#[derive(Default)]
pub(crate) struct DeferredRoutes {
    era: u64,
    /// Since when it has waited without a report to its sender.
    since: Mono,
    pub(super) client: u32,
    pub(crate) routes: SmallVec<[Route; 1]>,
}

impl DeferredRoutes {
    /// `era` as it stands in the frame.
    pub(crate) fn new(era: u64, routes: SmallVec<[Route; 1]>) -> DeferredRoutes {
        let (era, client) = frame::split_era(era);
        DeferredRoutes { era, since: Mono::default(), client, routes }
    }
}

impl Worker {
    /// Runs a peer's request here, only under the primary epochs that it was routed by.
    pub(crate) fn serve_request(
        &mut self,
        link_id: SlabId,
        id: u64,
        routes: DeferredRoutes,
        received: Received<'_>,
    ) {
        let reply_to = self.env.reply_to(Owner::Link(link_id), id);
        self.peers.batching.hurry();
        let message = match received {
            Received::Relay { to, message } => {
                return self.sender().relay_request(link_id, id, routes, to, *message);
            }
            Received::Transaction(body) => {
                return self.transaction_runner().take_remote_message(
                    body,
                    routes.routes,
                    routes.client,
                    reply_to,
                );
            }
            Received::Command(request) => {
                // A stale read promises no order.
                let has_turn = request.scope == Scope::Copy || self.has_turn(link_id, routes.client);
                if has_turn && self.try_command(link_id, &routes, &request, reply_to) {
                    return;
                }
                request.to_request(&routes.routes).into()
            }
            Received::Other(message) => {
                if self.serve_at_once(link_id, &message, reply_to)
                    || (self.has_turn(link_id, routes.client)
                        && self.try_message(link_id, &routes, &message, reply_to))
                {
                    return;
                }
                *message
            }
        };
        if !self.has_turn(link_id, routes.client) {
            // This request was not tried, so the recorded blocker is another request's.
            self.queues.blocker.take();
        }
        if let Some(link) = self.peers.links.get_mut(link_id) {
            link.waiting.defer(routes.client);
            link.deferred_routes.insert(id, DeferredRoutes { since: self.env.now, ..routes });
        }
        self.deferred.defer(&self.env, &mut self.queues, message, reply_to, self.env.deadline_for_link());
    }

    /// Whether no earlier request of this client of a link is deferred or in a transaction.
    fn has_turn(&self, link_id: SlabId, client: u32) -> bool {
        self.peers.links.get(link_id).is_none_or(|link| !link.waiting.has(client))
    }

    /// One attempt at a command of a peer; false if it cannot run now.
    pub(super) fn try_command(
        &mut self,
        link_id: SlabId,
        routes: &DeferredRoutes,
        request: &RequestRef<'_>,
        reply_to: ReplyTo,
    ) -> bool {
        let argv: SmallVec<[&[u8]; 16]> = request.argv().collect();
        let args = Args::new(&argv);
        let id = reply_to.slot;
        let link = self.peers.links.get_mut(link_id);
        let mut out = link.map(|link| std::mem::take(&mut link.scratch)).unwrap_or_default();
        let command = request.scope.command(args);
        let is_plain = matches!(request.scope, Scope::Keys | Scope::Multi);
        let result = if self.peers.overtakes(link_id, routes) {
            Err(Refusal::Stale)
        } else if is_plain && self.peers.throttles(&self.env, link_id, routes.client) {
            return self.peers.throttle(&self.env, &mut self.queues, link_id, id, routes, &[]);
        } else if self.peers.awaits_confirmation(
            &self.env,
            link_id,
            routes.client,
            request.scope,
            command,
            args,
        ) {
            Err(Refusal::NotNow)
        } else {
            self.run_for_peer(command, args, request, routes, reply_to, &mut out)
        };

        let may_wait = is_plain
            && matches!(result, Ok(Outcome::Ready | Outcome::Gated(_)))
            && command.is_some_and(crate::worker::route::stale_reads::only_reads);
        if result.is_ok() && !self.peers.admits_reply(&self.env, link_id, routes.client, out.len(), may_wait)
        {
            let size = (out.len() as u64).to_le_bytes();
            return self.peers.throttle(&self.env, &mut self.queues, link_id, id, routes, &size);
        }
        let result = match result {
            // An attempt's empty result is not sent to the client yet, so it need not wait.
            Ok(Outcome::Gated(_)) if out.is_empty() && request.scope != Scope::LastAttempt => {
                Ok(Outcome::Ready)
            }
            other => other,
        };
        let is_taken = self.answer_link(link_id, id, routes, result, &mut out);
        self.peers.give_scratch_back(link_id, out);
        is_taken
    }

    /// Runs a peer's request, and counts it in the statistics.
    fn run_for_peer(
        &mut self,
        command: Option<&'static Command>,
        args: Args<'_>,
        request: &RequestRef<'_>,
        DeferredRoutes { routes, client, .. }: &DeferredRoutes,
        reply_to: ReplyTo,
        out: &mut Vec<u8>,
    ) -> Result<Outcome, Refusal> {
        let RequestRef { scope, db, version, touch, .. } = *request;
        let started = self.env.now;
        let Some(command) = command.filter(|_| scope.is_for_node() || !routes.is_empty()) else {
            out.extend_from_slice(b"-ERR a node sent a command that this version does not know\r\n");
            return Ok(Outcome::Ready);
        };
        let source = Source { entrance: Entrance::Peer, user: None, db };
        match admit_command(&self.env, &mut self.queues, &mut self.eviction, source, command, args) {
            Ok(()) => {}
            Err(NotAdmitted::Wait) => return Err(Refusal::NotNow),
            Err(NotAdmitted::Rejected { error, .. }) => {
                Reply::new(out, version).error(&error);
                return Ok(Outcome::Ready);
            }
        }
        let meta = Meta {
            scope,
            db,
            version,
            touch,
            partitions: &[],
            locations: &[],
            caller: request.caller.as_ref(),
            deadline: started,
        };
        let call = Invocation { command, args, meta: &meta, reply_to };
        if !self.env.agrees_with_routes(command, args, &meta, routes) {
            return Err(Refusal::Stale);
        }
        let outcome = self.run_here_for(&call, *client, routes, out)?;
        observe::ran_for_peer(&mut self.env, command, scope, started, out);
        if let Owner::Link(link_id) = reply_to.owner {
            self.peers.report_time(
                &self.env,
                &self.queues.observer,
                link_id,
                reply_to.slot,
                Cause::EXECUTION,
                started,
            );
        }
        Ok(outcome)
    }

    /// Answers an attempted request, now or after its commits; false if it could not run now.
    pub(super) fn answer_link(
        &mut self,

        key: SlabId,
        id: u64,
        routes: &DeferredRoutes,
        result: Result<Outcome, Refusal>,
        out: &mut Vec<u8>,
    ) -> bool {
        let Worker { env, queues, peers, .. } = self;
        match result {
            Ok(Outcome::Ready) if out.len() > env.whole_bytes_max() => {
                peers.send_reply(env, queues, key, id, std::mem::take(out));
            }
            Ok(Outcome::Ready) => peers.respond(env, queues, key, id, Status::Done, out),

            Ok(Outcome::Gated(gates)) => {
                peers.gate_reply(env, key, id, PendingReply::from_slice(out), gates);
                if let Some(link) = peers.links.get_mut(key).filter(|_| env.orders_by_commit()) {
                    link.note_unconfirmed(id, routes.client);
                }
            }
            Ok(Outcome::Elsewhere) => {}
            Ok(Outcome::Deferred) => {
                if let Some(link) = peers.links.get_mut(key) {
                    link.waiting.begin_transaction(id, routes.client);
                    link.reported_until.insert(id, env.now);
                }
            }
            Err(Refusal::Stale) => {
                if routes.routes.len() > 1 {
                    peers.remember_refusal(key, &routes.routes);
                }
                peers.refuse_client(key, routes.client);
                peers.respond(env, queues, key, id, Status::Stale, &[]);
            }
            Err(Refusal::Behind | Refusal::NotNow | Refusal::Locked(_) | Refusal::NeedsTransaction) => {
                return false;
            }
        }
        true
    }

    /// Retries a peer's deferred request.
    pub(crate) fn retry_for_link(&mut self, link_id: SlabId, mut deferred: Deferred) -> Option<Deferred> {
        let (id, timeout) = (deferred.reply_to.slot, self.env.shared.config.forward_timeout);
        let mut routes = self.peers.links.get_mut(link_id)?.deferred_routes.remove(&id)?;
        if deferred.blocker.is_none()
            || self.peers.report_time(
                &self.env,
                &self.queues.observer,
                link_id,
                id,
                Cause::LOCK,
                routes.since,
            )
        {
            routes.since = self.env.now;
        }
        // It waits for a lock as long as a local client would; the sender gets `Status::Working` meanwhile.
        let is_over =
            self.env.now >= deferred.deadline + deferred.blocker.map_or(Duration::ZERO, |_| timeout / 2);
        match deferred.blocker {
            Some(blocker) if is_over => self.peers.respond(
                &self.env,
                &mut self.queues,
                link_id,
                id,
                Status::Done,
                crate::partition::key_locks::locked_out(blocker),
            ),
            _ if is_over || self.env.shared.serving.is_cut_off() => {
                self.peers.refuse_client(link_id, routes.client);
                self.peers.refuse_for_link(
                    &self.env,
                    &mut self.queues,
                    link_id,
                    id,
                    &routes.routes,
                    Status::Stale,
                );
            }
            _ if self.try_message(link_id, &routes, &deferred.message, deferred.reply_to) => {}
            _ => {
                deferred.blocker = self.queues.blocker.take();
                self.peers.links.get_mut(link_id)?.deferred_routes.insert(id, routes);
                return Some(deferred);
            }
        }
        self.peers.links.get_mut(link_id)?.waiting.undefer(routes.client);
        None
    }

    /// Handles the frames of a batch, and leaves it empty.
    pub(crate) fn handle_run(
        &mut self,
        key: SlabId,
        peer: LinkPeer,
        run: &mut FrameRun<'_>,
        released: &mut Vec<ReplyTo>,
    ) {
        if !run.requests.is_empty() {
            self.peers.batching.hurry();
            self.serve_requests(key, &run.requests);
            run.requests.clear();
        }
        if !run.messages.is_empty() {
            if peer.outbound {
                self.fast_path().hear(peer, run.messages.drain(..), released);
            } else {
                self.env.prefetch_records(&run.messages);
                self.fast_path().follow(key, run.messages.drain(..));
            }
        }
    }

    fn serve_requests(&mut self, key: SlabId, requests: &[SingleKeyRequest<'_>]) {
        let (seed, layout) = (self.env.shared.hash_seed(), self.env.routing.layout());
        let place = |request: &SingleKeyRequest<'_>| {
            let (slot, hash) = stdx::key::slot_and_hash(seed, request.key);
            let partition = layout.slot_map(request.db).partition_of(slot);
            // Otherwise it is no key, but the text of a script, say.
            let here = partition == request.route.partition;
            KeyLocation { db: request.db, partition, locator: hash.into(), here }
        };
        let mut locations: SmallVec<[KeyLocation; FRAMES_MAX]> = requests.iter().map(place).collect();
        if locations.len() > 1 {
            self.env.prefetch_key(&mut locations);
        }
        let mut next = 0;
        while let (Some(rest), Some(places)) = (requests.get(next..), locations.get(next..)) {
            let ran = self.fast_path().run_requests(key, rest, places);
            next += ran;
            if ran > 0 {
                continue;
            }
            let Some(request) = rest.first() else { return };
            let routes = DeferredRoutes::new(request.era, Routes::from_buf([request.route]));
            self.serve_request(key, request.id, routes, Received::Command(request.request()));
            next += 1;
        }
    }

    /// Handles a frame that has arrived in pieces; false if it is malformed.
    pub(super) fn handle_long_frame(
        &mut self,
        link_id: SlabId,
        mut whole: Vec<u8>,
        reservation: Option<Reservation>,
    ) -> bool {
        match frame::decode(&whole) {
            Ok(Some((Frame::Response { id, status: Status::Done, .. }, len))) if len == whole.len() => {
                if let Some(forward) = self.peers.take_forward(SlabId::from_bits(id)) {
                    whole.drain(..RESPONSE_HEADER_BYTES);
                    self.observe_response(&forward, Some(&whole));
                    self.deliver(forward.reply_to, Delivery::Bytes(whole));
                }
            }
            Ok(Some((Frame::Request { id, era, routes, message }, len))) if len == whole.len() => {
                self.serve_request(link_id, id, DeferredRoutes::new(era, routes), message);
                drop(whole);
                if let Some(link) =
                    self.peers.links.get_mut(link_id).filter(|link| link.gated.contains_key(&id))
                {
                    link.inbox.unconfirmed.extend(reservation.map(|reservation| (id, reservation)));
                }
            }
            _ => return false,
        }
        true
    }
}

impl Env {
    /// When a peer's request is returned: well before the sender times out, so it learns that nothing ran.
    pub(crate) fn deadline_for_link(&self) -> Mono {
        self.now + self.shared.config.forward_timeout / 2
    }
}

impl PeerLinks {
    /// The client number of this deferred request; 0 unless it came over a link.
    pub(crate) fn client_on_link(&self, reply_to: ReplyTo) -> u32 {
        let Owner::Link(link) = reply_to.owner else { return 0 };
        self.links
            .get(link)
            .and_then(|link| link.deferred_routes.get(&reply_to.slot))
            .map_or(0, |routes| routes.client)
    }

    /// Tells peers which of their requests wait here for transactions or memory, so they do not time out.
    pub(crate) fn report_waiting_requests(
        &mut self,
        env: &Env,
        queues: &mut Queues,
        deferred: &mut DeferredCommands,
    ) {
        if env.now < self.working_at {
            return;
        }
        self.working_at = env.now + env.shared.config.forward_timeout / WORKING_SHARE;
        let part_sent_at = Mono(env.shared.part_sent_at.load(std::sync::atomic::Ordering::Relaxed));
        let is_replicating = part_sent_at.0 > 0
            && env.now.since(part_sent_at) < env.shared.config.forward_timeout / WORKING_SHARE;
        let blocked = deferred.iter().filter(|deferred| deferred.blocker.is_some());
        let blocked: HashSet<(Owner, u32)> = blocked
            .map(|deferred| (deferred.reply_to.owner, self.client_on_link(deferred.reply_to)))
            .collect();
        for key in self.links.keys() {
            let Some(link) = self.links.get(key) else { continue };
            let waits = |client: u32| {
                blocked.contains(&(Owner::Link(key), client)) || link.waiting.is_in_transaction(client)
            };
            let deferred = link.deferred_routes.iter().map(|(id, routes)| (*id, routes.client));
            // Only a node that numbers its clients understands `Status::Working`.
            let mut ids: Vec<u64> = deferred
                .chain(link.waiting.in_transactions())
                .filter(|(_, client)| *client != 0 && waits(*client))
                .map(|(id, _)| id)
                .collect();
            // A reply that waits for replicas may be behind a long record that is making progress.
            if is_replicating {
                ids.extend(link.gated.keys());
            }
            ids.extend(link.inbox.waiting());
            ids.sort_unstable();
            ids.into_iter().for_each(|id| self.respond(env, queues, key, id, Status::Working, &[]));
        }
    }

    /// Refuses a request, and its client's later ones, until they are resent. Returns true: it is answered.
    fn throttle(
        &mut self,
        env: &Env,
        queues: &mut Queues,
        key: SlabId,
        id: u64,
        routes: &DeferredRoutes,
        body: &[u8],
    ) -> bool {
        self.refuse_client(key, routes.client);
        self.respond(env, queues, key, id, Status::Throttled, body);
        true
    }

    fn give_scratch_back(&mut self, link_id: SlabId, mut out: Vec<u8>) {
        if let Some(link) = self.links.get_mut(link_id) {
            out.clear();
            out.shrink_to(SCRATCH_KEEP_BYTES);
            link.scratch = out;
        }
    }

    /// Call before refusing a request: its client's later ones are refused too, until the sender knows.
    fn refuse_client(&mut self, link_id: SlabId, client: u32) {
        if let Some(link) = self.links.get_mut(link_id).filter(|_| client != 0) {
            link.refused_clients.insert(client, link.refusals + 1);
        }
    }

    /// Whether a request would overtake one that was refused and whose sender does not know it yet.
    pub(crate) fn overtakes(&mut self, link_id: SlabId, routes: &DeferredRoutes) -> bool {
        let Some(link) = self.links.get_mut(link_id) else { return false };
        let is_unknown = |refusal: &u64| *refusal > routes.era;
        // A request that is deferred, or still arriving, may have been sent in an earlier era than this one.
        if link.waiting.is_empty() && !link.inbox.is_receiving() {
            link.refused.retain(|_, refusal| is_unknown(refusal));
            link.refused_clients.retain(|_, refusal| is_unknown(refusal));
        }
        link.refused_clients.get(&routes.client).is_some_and(is_unknown)
            || routes.routes.iter().any(|route| link.refused.get(&route.partition).is_some_and(is_unknown))
    }

    /// Call before refusing a request on these partitions if a later one could run before the sender knows.
    pub(crate) fn remember_refusal(&mut self, link_id: SlabId, routes: &[Route]) {
        if let Some(link) = self.links.get_mut(link_id) {
            let refusal = link.refusals + 1;
            link.refused.extend(routes.iter().map(|route| (route.partition, refusal)));
        }
    }

    /// Refuses a request, and all later ones on these partitions until the sender knows.
    pub(crate) fn refuse_for_link(
        &mut self,
        env: &Env,
        queues: &mut Queues,
        link: SlabId,
        id: u64,
        routes: &[Route],
        status: Status,
    ) {
        self.remember_refusal(link, routes);
        self.respond(env, queues, link, id, status, &[]);
    }

    pub(crate) fn respond(
        &mut self,
        env: &Env,
        queues: &mut Queues,
        link_id: SlabId,
        id: u64,
        status: Status,
        reply: &[u8],
    ) {
        if status == Status::Done && reply.len() > env.whole_bytes_max() {
            return self.send_reply(env, queues, link_id, id, reply.to_vec());
        }
        if let Some(link) = self.links.get_mut(link_id) {
            link.refusals += u64::from(status.is_refusal());
            frame::encode_response(&mut link.output, id, status, reply);
        }
        self.queue_link_flush(queues, link_id);
    }

    pub(crate) fn deliver_to_link(
        &mut self,
        env: &Env,
        queues: &mut Queues,
        link_id: SlabId,
        id: u64,
        delivery: Delivery,
    ) {
        let reply = match delivery {
            Delivery::Bytes(bytes) => {
                if let Some(link) = self.links.get_mut(link_id) {
                    link.reported_until.remove(&id);
                    queues.should_retry |= link.waiting.answered(id);
                }
                PendingReply::from_vec(bytes)
            }
            Delivery::Unconfirmed { wrote } => {
                if let Some(link) = self.links.get_mut(link_id) {
                    link.gated.remove(&id);
                    link.inbox.answered(id);
                }
                PendingReply::from_slice(crate::base::errors::unconfirmed(wrote))
            }
            Delivery::Released(by) => {
                let Some(link) = self.links.get_mut(link_id) else { return };
                let Entry::Occupied(mut gated) = link.gated.entry(id) else { return };
                let since = std::mem::replace(&mut gated.get_mut().since, env.now);
                timing::report(env, &queues.observer, &mut link.output, id, by.into(), since);
                gated.get_mut().gates -= 1;
                if gated.get().gates > 0 {
                    return;
                }
                let reply = gated.remove().reply;
                queues.should_retry |= std::mem::take(&mut link.unconfirmed.is_awaited);
                link.inbox.answered(id);
                if !reply.spilled() {
                    frame::encode_response(&mut link.output, id, Status::Done, &reply);
                    return self.queue_link_flush(queues, link_id);
                }
                reply
            }
        };
        self.send_reply(env, queues, link_id, id, reply.into_vec());
    }

    /// Keeps the reply to a peer's request until `gates` commits have happened.
    pub(crate) fn gate_reply(
        &mut self,
        env: &Env,
        link_id: SlabId,
        id: u64,
        reply: PendingReply,
        gates: u32,
    ) {
        if let Some(link) = self.links.get_mut(link_id) {
            link.gated.insert(id, GatedReply { reply, gates, since: env.now });
        }
    }
}
