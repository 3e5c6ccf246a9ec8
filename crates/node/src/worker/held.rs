//! Commands held back: each is tried again, in order, when something has changed, until its deadline.

use super::dispatch::Outcome;
use super::gather::meta_of;
use super::rows::find;
use super::{CLUSTER_DOWN, FENCED, Held, NO_QUORUM, Worker};
use crate::target::{Delivery, Owner, Target};
use commands::Args;
use protocol::Reply;
use smallvec::SmallVec;
use std::collections::HashMap;

impl Worker {
    /// Tries held commands again, in order. Later ones of the same connection or link wait behind one that is still held.
    pub(super) fn retry_held(&mut self) {
        // By who waits: whether its commands may go on in this pass.
        let mut may_go: HashMap<Owner, bool> = HashMap::new();
        for _ in 0..self.held.len() {
            let Some(held) = self.held.pop_front() else { break };
            let Target { owner, slot, .. } = self.root(held.target);
            let goes =
                *may_go.entry(owner).or_insert_with(|| self.is_quiet(owner)) && !self.is_barred(owner, slot);
            if !goes && held.deadline > self.now {
                self.held.push_back(held);
                continue;
            }
            let (count, is_patient) = (self.held.len(), held.request.scope.is_patient());
            if let Some(held) = self.retry(held) {
                self.held.push_back(held);
            }
            if self.held.len() > count || is_patient {
                // It, or a part that it was split into, is held or waited for: nothing may overtake it.
                may_go.insert(owner, false);
            }
        }
    }

    /// Who waits in the end for what is delivered to `target`, which may be a part of a command.
    pub(super) fn root(&self, target: Target) -> Target {
        let mut root = target;
        while let Owner::Gathering(key) = root.owner {
            match self.gatherings.get(key) {
                Some(gathering) => root = gathering.target,
                None => break,
            }
        }
        root
    }

    /// Whether an earlier command of the same connection is held.
    pub(super) fn is_behind_held(&self, target: Target) -> bool {
        let own = self.client_of(self.root(target));
        let mut others = self.held.iter().map(|held| self.root(held.target));
        matches!(own.owner, Owner::Connection(_))
            && others.any(|other| other.owner == own.owner && other.slot < own.slot)
    }

    /// Whether an earlier command of a connection has come to take several steps, and is not answered yet.
    fn is_barred(&self, owner: Owner, slot: u64) -> bool {
        let Owner::Connection(key) = owner else { return false };
        matches!(self.connections.get(key), Some(Some(connection)) if connection.is_barred(slot))
    }

    /// Whether nothing of a connection is under way. A command that came back waits for later ones that were sent
    /// after it: they come back too, and then all go on in their order.
    fn is_quiet(&self, owner: Owner) -> bool {
        let Owner::Connection(key) = owner else { return true };
        let in_flight =
            matches!(self.connections.get(key), Some(Some(connection)) if connection.in_flight > 0);
        !in_flight && !self.parts_sent.contains_key(&key)
    }

    fn retry(&mut self, held: Held) -> Option<Held> {
        let Held { request, target, deadline } = held;
        if let Owner::Link(link) = target.owner {
            return self.retry_for_link(link, request, target, deadline);
        }
        let words: SmallVec<[&[u8]; 16]> = request.words.iter().collect();
        let args = Args::new(&words);
        let meta = meta_of(&request, deadline);
        let mut out = Vec::new();
        let outcome = if self.now >= deadline && !self.is_aside(target) {
            out.extend_from_slice(if self.shared.is_fenced() { FENCED } else { CLUSTER_DOWN });
            Some(Outcome::Ready)
        } else if let Some(error) = self.refusal_of_stranger(target) {
            Reply::new(&mut out, request.version).error(error);
            Some(Outcome::Ready)
        } else {
            match find(request.scope, args) {
                Some(command) => match self.refusal_of_held(target, request.scope, command, args) {
                    Some(error) => {
                        Reply::new(&mut out, request.version).error(&error);
                        Some(Outcome::Ready)
                    }
                    // A pause may have begun while it ran aside.
                    None if self.is_aside(target) && self.paused(command, args, None) => None,
                    None => self.attempt(command, args, &meta, target, &mut out),
                },
                None => Some(Outcome::Ready),
            }
        };
        match outcome {
            None if self.shared.is_cut_off() => {
                self.deliveries.push_back((target, Delivery::Bytes(NO_QUORUM.to_vec())));
            }
            None => {
                drop(words);
                return Some(Held { request, target, deadline });
            }
            Some(Outcome::Ready) => self.deliveries.push_back((target, Delivery::Bytes(out))),
            Some(Outcome::Gated(gates)) => {
                self.deliver_gated(target, out, gates);
                self.wake_connection(target);
            }
            // Split by now, and a part of it waits: its place in the connection stays held until all parts are done.
            Some(Outcome::Held) => {
                if let Target { owner: Owner::Connection(key), slot, .. } = self.root(target)
                    && let Some(Some(connection)) = self.connections.get_mut(key)
                {
                    connection.barrier = Some(slot);
                }
            }
            Some(Outcome::Elsewhere) => {
                let version = self.way_version();
                if let Owner::Connection(key) = target.owner
                    && let Some(Some(connection)) = self.connections.get_mut(key)
                {
                    connection.set_held(target.slot, false);
                    connection.in_flight_version = version;
                }
                self.wake_connection(target);
            }
        }
        self.forget_aside(target);
        None
    }

    fn wake_connection(&mut self, target: Target) {
        if let Owner::Connection(key) = target.owner
            && matches!(self.connections.get(key), Some(Some(connection)) if connection.stalled)
        {
            self.ready.push(key);
        }
    }
}
