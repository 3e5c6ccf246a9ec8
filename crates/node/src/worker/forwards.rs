//! Commands sent to other nodes: until their responses come, their links break or their time is over.

use super::aside::ASIDE_MAX;
use super::detours::{self, Way};
use super::dispatch::Routes;
use super::rows::find;
use super::scripts::may_write;
use super::{Forward, Held, IN_DOUBT, NO_QUORUM, TRY_AGAIN, Worker, tracking};
use crate::frame::{self, Request, Scope, Status};
use crate::stats::Counter;
use crate::target::{Delivery, Key, Owner, Target};
use ::scripting::Refusal as Refused;
use commands::{Args, Flags};
use protocol::Reply;
use smallvec::SmallVec;
use std::collections::HashMap;
use std::time::Duration;
use stdx::{Mono, planted};

impl Forward {
    /// Whether it is given up by now.
    fn is_over(&self, now: Mono) -> bool {
        let more = if self.request.scope.is_patient() { ASIDE_MAX } else { Duration::ZERO };
        self.deadline + more <= now
    }
}

impl Worker {
    /// Sends a request on its way; its response will be delivered to `target`.
    pub(super) fn forward(
        &mut self,
        way: impl Into<Way>,
        routes: Routes,
        request: Request,
        target: Target,
        deadline: Mono,
    ) {
        let (link, detour) = match way.into() {
            Way::Link(link) => (link, None),
            Way::Detour(link, node) => (link, Some(node)),
        };
        let part_of = match (target.owner, self.root(target).owner) {
            (Owner::Gathering(_), Owner::Connection(connection)) => Some(connection),
            (Owner::Connection(connection), _) if request.scope.is_patient() => Some(connection),
            _ => None,
        };
        if let Some(connection) = part_of {
            *self.parts_sent.entry(connection).or_insert(0) += 1;
        }
        let key = self.forwards.insert(Forward { request, routes, target, link, deadline, part_of, detour });
        let id = u64::from(key.index) << 32 | u64::from(key.generation);
        self.note_part(tracking::Part::Request(id), target);
        let Some(forward) = self.forwards.get(key) else { return };
        if let Some(link) = self.links.get_mut(link) {
            let wrapped = detour.map(|node| detours::wrapped(node, &forward.routes, &forward.request));
            let request = wrapped.as_ref().unwrap_or(&forward.request);
            frame::encode_request(&mut link.output, id, link.era, &forward.routes, request);
        }
        self.stat(Counter::Forwarded, 1);
        self.queue_link_flush(link);
    }

    /// The response to a forwarded command.
    pub(super) fn forwarded(&mut self, id: u64, status: Status, reply: &[u8]) {
        let key = Key { index: (id >> 32) as u32, generation: id as u32 };
        let Some(forward) = self.take_forward(key) else { return };
        match status {
            Status::Done => {
                self.deliveries.push_back((forward.target, Delivery::Bytes(reply.to_vec())));
            }
            Status::Stale => {
                if let Some(node) = forward.detour {
                    self.change_detour(node);
                }
                self.come_back(forward);
            }
            Status::Elsewhere => self.spread(forward),
            Status::TakesLong => self.be_patient(forward),
        }
    }

    /// A script takes long, and was given up so that it holds nobody up. It is sent again once its client has nothing else under way: then
    /// nothing can overtake it, whenever it ends.
    fn be_patient(&mut self, mut forward: Forward) {
        if let Owner::Link(link) = forward.target.owner {
            return self.refuse_long_script(link, forward.target.slot);
        }
        forward.request.scope = forward.request.scope.patient();
        self.come_back(forward);
    }

    /// Ends the scripts elsewhere for which this client has waited; whether there was one.
    pub(super) fn forget_patient(&mut self, client: Key) -> bool {
        let mut was_any = false;
        for key in self.forwards.keys() {
            let is_its = |forward: &Forward| {
                forward.request.scope.is_patient() && forward.target.owner == Owner::Connection(client)
            };
            if self.forwards.get(key).is_some_and(is_its)
                && let Some(mut forward) = self.take_forward(key)
            {
                // In the place of when a client began to wait.
                forward.request.words.push(&[0; 8]);
                self.cancel_forward(key, &forward);
                was_any = true;
            }
        }
        was_any
    }

    /// A script has asked for keys of other nodes, and was undone: it is run over all of them, unless its client has sent more behind it that
    /// may have been executed. The next time nothing is sent behind it.
    fn spread(&mut self, mut forward: Forward) {
        let target = self.root(forward.target);
        if let Some(word) = forward.request.words.iter().nth(1) {
            self.shared.scripts.lock().note_spreading(word, false);
        }
        let is_last = match target.owner {
            Owner::Link(link) => {
                return self.respond(link, target.slot, Status::Elsewhere, &[]);
            }
            Owner::Connection(key) => {
                matches!(self.connections.get(key), Some(Some(connection)) if connection.is_last(target.slot))
            }
            _ => true,
        };
        // Of a patient client nothing that came behind has been executed.
        if is_last || forward.request.scope.is_patient() {
            forward.request.partitions = self.routing.all();
            return self.come_back(forward);
        }
        let mut reply = Vec::new();
        Reply::new(&mut reply, forward.request.version).error(Refused::NotLocal.text());
        self.deliveries.push_back((forward.target, Delivery::Bytes(reply)));
    }

    /// A forwarded command is under way no longer.
    pub(super) fn take_forward(&mut self, key: Key) -> Option<Forward> {
        let forward = self.forwards.remove(key)?;
        if let Some(connection) = forward.part_of
            && let Some(count) = self.parts_sent.get_mut(&connection)
        {
            *count -= 1;
            if *count == 0 {
                self.parts_sent.remove(&connection);
            }
        }
        Some(forward)
    }

    /// A forwarded command was not executed: hold it and route it anew.
    pub(super) fn come_back(&mut self, forward: Forward) {
        let Forward { request, routes, target, mut deadline, .. } = forward;
        if request.scope.is_fleeting() {
            return self.deliveries.push_back((target, Delivery::Bytes(Vec::new())));
        }
        if let Owner::Link(link) = target.owner {
            return self.refuse_for_link(link, target.slot, &routes, Status::Stale);
        }
        if request.scope.is_patient() {
            // How long it has run does not count.
            deadline = self.deadline();
        }
        if self.is_hopeless(&request) {
            return self.deliveries.push_back((target, Delivery::Bytes(NO_QUORUM.to_vec())));
        }
        let root = self.root(target);
        if let Owner::Connection(key) = root.owner
            && let Some(Some(connection)) = self.connections.get_mut(key)
        {
            connection.set_held(root.slot, true);
        }
        self.stat(Counter::HeldBack, 1);
        self.held.push_back(Held { request, target, deadline });
    }

    /// A link broke, and nobody knows what of the commands under way on it was executed.
    ///
    /// A read may be asked again, unless its client sent a write behind it: that may have been executed, and the read would see it.
    pub(super) fn lose_all(&mut self, link: Key) {
        let mut keys = self.forwards.keys();
        keys.retain(|key| self.forwards.get(*key).is_some_and(|forward| forward.link == link));
        let lost: Vec<Forward> = keys.into_iter().filter_map(|key| self.take_forward(key)).collect();
        let place = |worker: &Worker, forward: &Forward| match worker.root(forward.target) {
            Target { owner: Owner::Connection(connection), slot, .. } => Some((connection, slot)),
            _ => None,
        };
        let mut last_writes: HashMap<Key, u64> = HashMap::new();
        for forward in lost.iter().filter(|forward| writes(&forward.request)) {
            if let Some((connection, slot)) = place(self, forward) {
                let last = last_writes.entry(connection).or_default();
                *last = slot.max(*last);
            }
        }
        for forward in lost {
            let is_overtaken = place(self, &forward).is_some_and(|(connection, slot)| {
                last_writes.get(&connection).is_some_and(|last| slot < *last)
            });
            self.lost(forward, is_overtaken);
        }
    }

    /// The link of a forwarded command broke, or its time is over, and nobody knows whether it was executed. `is_overtaken`: a later
    /// write of its client may have been.
    fn lost(&mut self, forward: Forward, is_overtaken: bool) {
        let Forward { request, target, deadline, .. } = &forward;
        if request.scope.is_fleeting() {
            return self.come_back(forward);
        }
        let reply = if request.scope == Scope::Node || planted("deny-what-is-in-doubt") {
            TRY_AGAIN
        } else if writes(request) && !planted("retry-what-is-in-doubt") {
            self.stat(Counter::InDoubt, 1);
            IN_DOUBT
        } else if is_overtaken || self.now >= *deadline || matches!(target.owner, Owner::Link(_)) {
            TRY_AGAIN
        } else {
            return self.come_back(forward);
        };
        self.deliveries.push_back((*target, Delivery::Bytes(reply.to_vec())));
    }

    pub(super) fn time_out_forwards(&mut self) {
        for key in self.forwards.keys() {
            if self.forwards.get(key).is_some_and(|forward| forward.is_over(self.now))
                && let Some(forward) = self.take_forward(key)
            {
                if forward.request.scope == Scope::Await {
                    self.cancel_forward(key, &forward);
                }
                self.lost(forward, false);
            }
        }
    }
}

/// Whether a request may change something; one that nobody knows may.
fn writes(request: &Request) -> bool {
    let words: SmallVec<[&[u8]; 16]> = request.words.iter().collect();
    let command = find(request.scope, Args::new(&words));
    command.is_none_or(|command| command.flags.has(Flags::WRITE) || may_write(command))
        || request.scope == Scope::Transaction
}
