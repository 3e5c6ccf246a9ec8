//! Requests forwarded by other nodes: run at once, deferred, refused or waiting for their commits.

use crate::base::RequestId;
use crate::base::{Delivery, IdHasher, Owner, ReplyTo, SlabId};
use crate::observation::worker::peer::report;
use crate::wire::{Route, Status, frame};
use crate::worker::connection::PendingReply;
use crate::worker::deferred::DeferredCommands;
use crate::worker::env::Env;
use crate::worker::peer::PeerLinks;
use crate::worker::peer::links::outbox::whole_bytes_max;
use crate::worker::queues::Queues;
use smallvec::SmallVec;
use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};
use std::hash::BuildHasherDefault;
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
    pub(crate) era: u64,
    /// Since when it has waited without a report to its sender.
    pub(crate) since: Mono,
    pub(crate) client: u32,
    pub(crate) request_id: Option<RequestId>,
    pub(crate) routes: SmallVec<Route, 1>,
}

impl DeferredRoutes {
    /// `era` as it stands in the frame.
    pub(crate) fn new(era: u64, request_id: Option<RequestId>, routes: SmallVec<Route, 1>) -> DeferredRoutes {
        let (era, client) = frame::split_era(era);
        DeferredRoutes { era, since: Mono::default(), client, request_id, routes }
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
        self.working_at = env.now + env.node.config.forward_timeout / WORKING_SHARE;
        let part_sent_at = Mono(env.shared.part_sent_at.load(std::sync::atomic::Ordering::Relaxed));
        let is_replicating = part_sent_at.0 > 0
            && env.now.since(part_sent_at) < env.node.config.forward_timeout / WORKING_SHARE;
        let blocked = deferred.iter().filter(|deferred| deferred.blocker.is_some());
        let blocked: HashSet<(Owner, u32)> = blocked
            .map(|deferred| (deferred.reply_to.owner, self.client_on_link(deferred.reply_to)))
            .collect();
        for key in self.links.keys() {
            let Some(link) = self.links.get(key) else { continue };
            let waits = |client: u32| {
                blocked.contains(&(Owner::Link(key), client)) || link.waiting.in_transaction(client) > 0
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
    pub(crate) fn throttle(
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

    pub(crate) fn give_scratch_back(&mut self, link_id: SlabId, mut out: Vec<u8>) {
        if let Some(link) = self.links.get_mut(link_id) {
            out.clear();
            out.shrink_to(SCRATCH_KEEP_BYTES);
            link.scratch = out;
        }
    }

    /// Returns a request that was not executed, to be routed again.
    pub(crate) fn refuse_request(
        &mut self,
        env: &Env,
        queues: &mut Queues,
        link_id: SlabId,
        id: u64,
        client: u32,
    ) {
        self.refuse_client(link_id, client);
        self.respond(env, queues, link_id, id, Status::Stale, &[]);
    }

    /// Call before refusing a request: its client's later ones are refused too, until the sender knows.
    fn refuse_client(&mut self, link_id: SlabId, client: u32) {
        if let Some(link) = self.links.get_mut(link_id) {
            link.refused_clients.insert(client, link.refusals + 1);
        }
    }

    /// Whether a request would overtake one of its client whose refusal the sender does not know yet.
    pub(crate) fn overtakes(&mut self, link_id: SlabId, routes: &DeferredRoutes) -> bool {
        let Some(link) = self.links.get_mut(link_id) else { return false };
        let is_unknown = |refusal: &u64| *refusal > routes.era;
        // A request that is deferred, or still arriving, may have been sent in an earlier era than this one.
        if link.waiting.is_empty() && !link.inbox.is_receiving() {
            link.refused_clients.retain(|_, refusal| is_unknown(refusal));
        }
        link.refused_clients.get(&routes.client).is_some_and(is_unknown)
    }

    /// Returns a request that has become a transaction, and will not be executed after all.
    pub(crate) fn return_from_transaction(&mut self, env: &Env, queues: &mut Queues, reply_to: ReplyTo) {
        let Owner::Link(link_id) = reply_to.owner else { return };
        let client = self.client_in_transaction(reply_to);
        if let Some(link) = self.links.get_mut(link_id) {
            link.reported_until.remove(&reply_to.slot);
            queues.should_retry |= link.waiting.answered(reply_to.slot);
        }
        self.refuse_request(env, queues, link_id, reply_to.slot, client);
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
        if status == Status::Done && reply.len() > whole_bytes_max(env) {
            return self.send_reply(env, queues, link_id, id, reply.to_vec());
        }
        if let Some(link) = self.links.get_mut(link_id) {
            link.refusals += u64::from(status.is_refusal());
            link.tell_cut(env);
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
                PendingReply::from(crate::base::errors::unconfirmed(wrote))
            }
            Delivery::Released(by) => {
                let Some(link) = self.links.get_mut(link_id) else { return };
                let Entry::Occupied(mut gated) = link.gated.entry(id) else { return };
                let since = std::mem::replace(&mut gated.get_mut().since, env.now);
                report(env, &queues.observer, &mut link.output, id, by.into(), since);
                gated.get_mut().gates -= 1;
                if gated.get().gates > 0 {
                    return;
                }
                let reply = gated.remove().reply;
                queues.should_retry |= std::mem::take(&mut link.unconfirmed.is_awaited);
                link.inbox.answered(id);
                if !reply.spilled() {
                    link.tell_cut(env);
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
