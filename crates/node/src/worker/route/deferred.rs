//! Deferred commands: each is retried, in order, when something has changed, until its deadline.

use crate::admit::{Entrance, Source, pause};
use crate::base::Cause;
use crate::base::{CLUSTER_DOWN, Delivery, FENCED, NO_QUORUM, Owner, ReplyTo};
use crate::partition::locked_out;
use crate::wire::{Message, Request, Scope};
use crate::worker::client::order::Path;
use crate::worker::{
    Clients, Deferred, DeferredCommands, Env, FanOuts, Invocation, Outcome, PeerLinks, Queues, Worker,
    meta_of, refuse,
};
use commands::{Args, Run};
use smallvec::SmallVec;
use std::collections::{HashMap, HashSet};
use stdx::Mono;

impl Worker {
    /// Retries deferred commands in order. A client's later commands wait behind one that stays deferred.
    pub(crate) fn retry_deferred(&mut self) {
        if std::mem::take(&mut self.deferred.is_unsorted) {
            self.deferred.sort_deferred(&self.fan_outs);
        }
        // Per client: whether its commands may proceed in this pass.
        let mut may_go: HashMap<(Owner, u32), bool> = HashMap::new();
        let mut blocked: HashSet<(Owner, u32)> = HashSet::new();
        for _ in 0..self.deferred.commands.len() {
            let Some(mut deferred) = self.deferred.commands.pop_front() else { break };
            let root = self.fan_outs.root(deferred.reply_to);
            let client = (root.owner, self.peers.client_on_link(root));
            if let Owner::Link(link) = root.owner
                && (blocked.contains(&client)
                    || self.peers.link(link).is_some_and(|link| link.waiting.is_in_transaction(client.1)))
            {
                // Its timeout starts once the requests before it have stopped waiting for a transaction.
                deferred.deadline = self.env.deadline_for_link();
                self.deferred.commands.push_back(deferred);
                continue;
            }
            if self.env.shared.is_paused() && self.env.is_held_by_pause(&deferred) {
                // Its timeout starts when the pause ends, and nothing of its client may overtake it.
                deferred.deadline = self.env.deadline();
                may_go.insert(client, false);
                self.deferred.commands.push_back(deferred);
                continue;
            }
            let goes = may_go.entry(client).or_insert_with(|| self.clients.is_quiet(&self.peers, root.owner));
            *goes = *goes
                && !self.clients.is_barred(root.owner, root.slot)
                && !self.clients.would_overtake_again(&self.env, &self.peers, &deferred);
            *goes = *goes && !self.clients.awaits_room(&self.env, root);
            if !*goes && self.clients.is_throttled(root) {
                // It waits for its own client, not for the cluster.
                deferred.deadline = self.env.deadline();
            }
            if !*goes && deferred.deadline > self.env.now {
                self.deferred.commands.push_back(deferred);
                continue;
            }
            let count = self.deferred.commands.len();
            if let Some(deferred) = self.retry(deferred) {
                blocked.extend(deferred.blocker.map(|_| client));
                self.clients.end_throttle(root);

                self.deferred.commands.push_back(deferred);
            }
            if self.deferred.commands.len() > count {
                // It, or one of its parts, is deferred: nothing may overtake it.
                may_go.insert(client, false);
            }
        }
    }

    fn retry(&mut self, deferred: Deferred) -> Option<Deferred> {
        if let Owner::Link(link) = deferred.reply_to.owner {
            return self.retry_for_link(link, deferred);
        }
        let Deferred { mut message, reply_to, deadline, blocker } = deferred;
        let mut out = Vec::new();
        let cause = if blocker.is_some() { Cause::LOCK } else { Cause::CLUSTER };
        self.charge(reply_to, cause);
        let outcome = if self.env.now >= deadline {
            self.peers.note_missed_part(&self.env, &self.fan_outs, reply_to, &message);
            let error = blocker.map_or(CLUSTER_DOWN, locked_out);
            out.extend_from_slice(if self.env.shared.is_fenced() { FENCED } else { error });
            Some(Outcome::Ready)
        } else {
            match &mut message {
                Message::Command(request) => self.retry_command(request, reply_to, deadline, &mut out),
                Message::Follow { subject, version } => self.env.answer_follow(*subject, *version, &mut out),
                _ => unreachable!("other messages are deferred only for links"),
            }
        };
        match outcome {
            None if self.env.shared.serving.is_cut_off() => {
                self.queues.deliveries.push_back((reply_to, Delivery::Bytes(NO_QUORUM.to_vec())));
            }
            None => {
                return Some(Deferred { message, reply_to, deadline, blocker: self.queues.blocker.take() });
            }
            Some(Outcome::Ready) => self.queues.deliveries.push_back((reply_to, Delivery::Bytes(out))),
            Some(Outcome::Gated(gates)) => {
                self.deliver_gated(reply_to, out, gates);
                self.clients.wake_connection(&mut self.queues, reply_to);
            }
            // It was split, and a part is deferred: its slot stays deferred until all parts are done.
            Some(Outcome::Deferred) => {
                if let ReplyTo { owner: Owner::Connection(key), slot, .. } = self.fan_outs.root(reply_to)
                    && let Some(connection) = self.clients.get_mut(key)
                {
                    connection.barrier = Some(slot);
                }
            }
            Some(Outcome::Elsewhere) => {
                let request = message.as_command().expect("only a command is routed");
                let version = self.peers.hop_version(&self.env);
                let (_, path) = self.peers.order_of(&self.env, request);
                let may_be_script = request.scope == Scope::Multi
                    || request.command().is_some_and(|it| matches!(it.run, Run::Script(_)));
                if let Owner::Connection(key) = reply_to.owner
                    && let Some(connection) = self.clients.get_mut(key)
                {
                    connection.note_sent(path, may_be_script);
                    connection.set_deferred(reply_to.slot, false);
                    connection.in_flight_version = version;
                }
                self.clients.wake_connection(&mut self.queues, reply_to);
            }
        }
        None
    }

    /// Another attempt at a command of this node, whose user may have lost its permissions meanwhile.
    fn retry_command(
        &mut self,
        request: &mut Request,
        reply_to: ReplyTo,
        deadline: Mono,
        out: &mut Vec<u8>,
    ) -> Option<Outcome> {
        self.env.route_again(request);
        let meta = meta_of(request, deadline);
        if let Some(error) = self.refusal_without_auth(reply_to) {
            return Some(refuse(error, &meta, out));
        }
        let argv: SmallVec<[&[u8]; 16]> = request.argv.iter().collect();
        let args = Args::new(&argv);
        let Some(command) = meta.scope.command(args) else { return Some(Outcome::Ready) };
        match self.clients.refusal_of_deferred(&self.env, reply_to, meta.scope, meta.db, command, args) {
            Some(error) => Some(refuse(&error, &meta, out)),
            None => self.attempt(&Invocation { command, args, meta: &meta, reply_to }, out),
        }
    }

    /// Retries what has waited for locks that are free now; false if there is nothing.
    pub(super) fn retry_unlocked(&mut self) -> bool {
        if self.queues.unlocked.is_empty() && !std::mem::take(&mut self.queues.should_retry) {
            return false;
        }
        let (me, mut followers) = (self.env.worker(), Vec::new());
        for partition in std::mem::take(&mut self.queues.unlocked) {
            if let Some(handle) = self.env.partition_locks.get(partition) {
                handle.state.lock().branches.locks.unmark(me, |worker| followers.push((worker, partition)));
            }
        }
        self.retry_deferred();
        self.transaction_runner().retry_steps();
        self.queues.wake_workers(&self.env, followers);
        true
    }

    /// NOAUTH for a command deferred before the cluster's users were known, if its client must authenticate.
    pub(crate) fn refusal_without_auth(&mut self, reply_to: ReplyTo) -> Option<&'static str> {
        self.clients.refresh_users(&self.env, &mut self.queues, &self.blocking);
        let Owner::Connection(key) = self.fan_outs.root(reply_to).owner else { return None };
        let connection = self.clients.get(key)?;
        (!connection.session.authenticated).then_some(commands::connection::NOAUTH)
    }
}

impl Env {
    /// Whether a client's command must wait for a `CLIENT PAUSE` that this node had missed when it came.
    fn is_held_by_pause(&self, Deferred { message, reply_to, .. }: &Deferred) -> bool {
        let Message::Command(request) = message else { return false };
        let was_missed = self.shared.clients.pauses.lock().was_missed();
        let is_whole =
            request.scope == Scope::Keys && matches!(reply_to.owner, Owner::Connection(_) | Owner::Call(_));
        let argv: SmallVec<[&[u8]; 16]> = request.argv.iter().collect();
        let args = Args::new(&argv);
        let source = Source { entrance: Entrance::Call, user: None, db: request.db };
        was_missed
            && is_whole
            && request.scope.command(args).is_some_and(|it| pause::holds(self.view(), source, it, args))
    }
}

impl Clients {
    /// Whether a returned command must wait for earlier ones of its connection that are in flight again.
    fn would_overtake_again(&self, env: &Env, peers: &PeerLinks, deferred: &Deferred) -> bool {
        let Owner::Connection(key) = deferred.reply_to.owner else { return false };
        let Some(connection) = self.get(key) else { return false };
        let is_unconfirmed = connection.gated > 0 && env.orders_by_commit();
        if connection.in_flight == 0 && !is_unconfirmed {
            return false;
        }
        let Message::Command(request) = &deferred.message else { return false };
        let (is_ordered, path) = peers.order_of(env, request);
        is_ordered && is_unconfirmed || !connection.pending().admits(is_ordered, || path)
    }

    /// Whether an earlier command of the connection now takes several steps and is still unanswered.
    fn is_barred(&self, owner: Owner, slot: u64) -> bool {
        let Owner::Connection(key) = owner else { return false };
        self.get(key).is_some_and(|connection| connection.is_barred(slot))
    }

    /// Whether a connection has nothing in flight. A returned command waits for those sent after it: they are
    /// returned too, and then all proceed in order.
    fn is_quiet(&self, peers: &PeerLinks, owner: Owner) -> bool {
        let Owner::Connection(key) = owner else { return true };
        let in_flight = self.get(key).is_some_and(|connection| connection.in_flight > 0);
        !in_flight && !peers.has_parts_of(key)
    }

    fn wake_connection(&mut self, queues: &mut Queues, reply_to: ReplyTo) {
        if let Owner::Connection(key) = reply_to.owner
            && self.get(key).is_some_and(|connection| connection.stalled)
        {
            queues.ready.push(key);
        }
    }
}

impl PeerLinks {
    /// Whether a request must not overtake others, and where it goes.
    fn order_of(&self, env: &Env, request: &Request) -> (bool, Path) {
        let argv: SmallVec<[&[u8]; 16]> = request.argv.iter().collect();
        match request.scope.command(Args::new(&argv)).filter(|_| request.scope != Scope::Multi) {
            Some(command) => (
                env.is_ordered(command, Args::new(&argv)),
                self.path_of(env, request.db, command, Args::new(&argv)),
            ),
            None => (true, self.path_to(env, &request.partitions)),
        }
    }
}

impl DeferredCommands {
    /// Restores each connection's order: a returned command may be older than those already deferred.
    fn sort_deferred(&mut self, fan_outs: &FanOuts) {
        let mut deferred = std::mem::take(&mut self.commands);
        deferred.make_contiguous().sort_by_key(|deferred| match fan_outs.root(deferred.reply_to) {
            ReplyTo { owner: Owner::Connection(_), slot, .. } => slot,
            _ => 0,
        });
        self.commands = deferred;
    }
}
