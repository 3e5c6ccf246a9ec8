//! Deferred commands: each is retried, in order, when something has changed, until its deadline.

use super::dispatch::Outcome;
use crate::base::errors::{CLUSTER_DOWN, FENCED, NO_QUORUM};
use crate::base::reply_to::{Delivery, Owner, ReplyTo};
use crate::partition::key_locks::locked_out;
use crate::wire::frame::{Request, Scope};
use crate::worker::client::order::Path;
use crate::worker::multi_node::scatter_gather::meta_of;
use crate::worker::peer::rows::find;
use crate::worker::{Deferred, Worker};
use commands::{Args, Run};
use protocol::Reply;
use smallvec::SmallVec;
use std::collections::{HashMap, HashSet};

impl Worker {
    /// Retries deferred commands in order. A client's later commands wait behind one that stays deferred.
    pub(crate) fn retry_deferred(&mut self) {
        if std::mem::take(&mut self.has_come_back) {
            self.sort_deferred();
        }
        // Per client: whether its commands may proceed in this pass.
        let mut may_go: HashMap<(Owner, u32), bool> = HashMap::new();
        let mut blocked: HashSet<(Owner, u32)> = HashSet::new();
        for _ in 0..self.deferred.len() {
            let Some(mut deferred) = self.deferred.pop_front() else { break };
            let root = self.root(deferred.reply_to);
            let client = (root.owner, self.client_on_link(root));
            if let Owner::Link(link) = root.owner
                && (blocked.contains(&client)
                    || self.links.get(link).is_some_and(|link| link.waiting.is_in_transaction(client.1)))
            {
                // Its timeout starts once the requests before it have stopped waiting for a transaction.
                deferred.deadline = self.deadline_for_link();
                self.deferred.push_back(deferred);
                continue;
            }
            let goes = may_go.entry(client).or_insert_with(|| self.is_quiet(root.owner));
            *goes = *goes && !self.is_barred(root.owner, root.slot) && !self.would_overtake_again(&deferred);
            *goes = *goes && !self.awaits_room(root);
            if !*goes && self.is_throttled(root) {
                // It waits for its own client, not for the cluster.
                deferred.deadline = self.deadline();
            }
            if !*goes && deferred.deadline > self.now {
                self.deferred.push_back(deferred);
                continue;
            }
            let (count, is_long_running) = (self.deferred.len(), deferred.request.scope.is_long_running());
            if let Some(deferred) = self.retry(deferred) {
                blocked.extend(deferred.blocker.map(|_| client));
                self.end_throttle(root);

                self.deferred.push_back(deferred);
            }
            if self.deferred.len() > count || is_long_running {
                // It, or one of its parts, is deferred or awaited: nothing may overtake it.
                may_go.insert(client, false);
            }
        }
    }

    /// Restores each connection's order: a returned command may be older than those already deferred.
    fn sort_deferred(&mut self) {
        let mut deferred = std::mem::take(&mut self.deferred);
        deferred.make_contiguous().sort_by_key(|deferred| match self.root(deferred.reply_to) {
            ReplyTo { owner: Owner::Connection(_), slot, .. } => slot,
            _ => 0,
        });
        self.deferred = deferred;
    }

    /// Whether a returned command must wait for earlier ones of its connection that are in flight again.
    fn would_overtake_again(&self, deferred: &Deferred) -> bool {
        let Owner::Connection(key) = deferred.reply_to.owner else { return false };
        let Some(Some(connection)) = self.connections.get(key) else { return false };
        let (is_ordered, path) =
            if connection.in_flight == 0 { return false } else { self.order_of(&deferred.request) };
        !connection.pending().admits(is_ordered, || path)
    }

    /// Whether a request must not overtake others, and where it goes.
    fn order_of(&self, request: &Request) -> (bool, Path) {
        let words: SmallVec<[&[u8]; 16]> = request.words.iter().collect();
        match find(request.scope, Args::new(&words)).filter(|_| request.scope != Scope::Transaction) {
            Some(command) => {
                (self.is_ordered(command, Args::new(&words)), self.path_of(command, Args::new(&words)))
            }
            None => (true, self.path_to(&request.partitions)),
        }
    }

    /// The final recipient for `reply_to`, which may be a part of a multi-node command.
    pub(crate) fn root(&self, reply_to: ReplyTo) -> ReplyTo {
        let mut root = reply_to;
        while let Owner::MultiNodeOp(key) = root.owner {
            match self.multi_node_ops.get(key) {
                Some(op) => root = op.reply_to,
                None => break,
            }
        }
        root
    }

    /// Whether an earlier command of the connection now takes several steps and is still unanswered.
    fn is_barred(&self, owner: Owner, slot: u64) -> bool {
        let Owner::Connection(key) = owner else { return false };
        matches!(self.connections.get(key), Some(Some(connection)) if connection.is_barred(slot))
    }

    /// Whether a connection has nothing in flight. A returned command waits for those sent after it: they are
    /// returned too, and then all proceed in order.
    fn is_quiet(&self, owner: Owner) -> bool {
        let Owner::Connection(key) = owner else { return true };
        let in_flight =
            matches!(self.connections.get(key), Some(Some(connection)) if connection.in_flight > 0);
        !in_flight && !self.parts_sent.contains_key(&key)
    }

    fn retry(&mut self, deferred: Deferred) -> Option<Deferred> {
        if let Owner::Link(link) = deferred.reply_to.owner {
            return self.retry_for_link(link, deferred);
        }
        let Deferred { request, reply_to, deadline, blocker } = deferred;
        let words: SmallVec<[&[u8]; 16]> = request.words.iter().collect();
        let args = Args::new(&words);
        let meta = meta_of(&request, deadline);
        let mut out = Vec::new();
        let outcome = if self.now >= deadline {
            self.note_missed_part(reply_to, &request);
            out.extend_from_slice(if self.shared.is_fenced() {
                FENCED
            } else {
                blocker.map_or(CLUSTER_DOWN, locked_out)
            });
            Some(Outcome::Ready)
        } else if let Some(error) = self.refusal_of_stranger(reply_to) {
            Reply::new(&mut out, request.version).error(error);
            Some(Outcome::Ready)
        } else {
            match find(request.scope, args) {
                Some(command) => match self.refusal_of_deferred(reply_to, request.scope, command, args) {
                    Some(error) => {
                        Reply::new(&mut out, request.version).error(&error);
                        Some(Outcome::Ready)
                    }
                    None => self.attempt(command, args, &meta, reply_to, &mut out),
                },
                None => Some(Outcome::Ready),
            }
        };
        match outcome {
            None if self.shared.is_cut_off() => {
                self.deliveries.push_back((reply_to, Delivery::Bytes(NO_QUORUM.to_vec())));
            }
            None => {
                drop(words);
                let blocker = self.transactions.take_blocker();
                return Some(Deferred { request, reply_to, deadline, blocker });
            }
            Some(Outcome::Ready) => self.deliveries.push_back((reply_to, Delivery::Bytes(out))),
            Some(Outcome::Gated(gates)) => {
                self.deliver_gated(reply_to, out, gates);
                self.wake_connection(reply_to);
            }
            // It was split, and a part is deferred: its slot stays deferred until all parts are done.
            Some(Outcome::Deferred) => {
                if let ReplyTo { owner: Owner::Connection(key), slot, .. } = self.root(reply_to)
                    && let Some(Some(connection)) = self.connections.get_mut(key)
                {
                    connection.barrier = Some(slot);
                }
            }
            Some(Outcome::Elsewhere) => {
                let (version, (_, path)) = (self.hop_version(), self.order_of(&request));
                let may_be_script = request.scope == Scope::Transaction
                    || find(request.scope, args).is_some_and(|it| matches!(it.run, Run::Script(_)));
                if let Owner::Connection(key) = reply_to.owner
                    && let Some(Some(connection)) = self.connections.get_mut(key)
                {
                    connection.note_sent(path, may_be_script);
                    connection.set_deferred(reply_to.slot, false);
                    connection.in_flight_version = version;
                }
                self.wake_connection(reply_to);
            }
        }
        None
    }

    fn wake_connection(&mut self, reply_to: ReplyTo) {
        if let Owner::Connection(key) = reply_to.owner
            && matches!(self.connections.get(key), Some(Some(connection)) if connection.stalled)
        {
            self.ready.push(key);
        }
    }
}
