//! Commands that span nodes: split by primary, run in parts, merged into one reply.

use crate::base::{
    Delivery, IN_DOUBT, Owner, ProposalOutcome, ReplyTo, ScanPlan, SlabId, TRY_AGAIN, TransactionId,
    merge_parts, unconfirmed,
};
use crate::shared::{Answered, Destination};
use crate::transaction::Watched;
use crate::transaction::message::Response;
use crate::transaction::multi::is_publish;
use crate::wire::message::subject_name;
use crate::wire::{Message, Request, Scope};
use crate::worker::fan_out::invalidate::Invalidating;
use crate::worker::multi::ExecPlan;
use crate::worker::notify::tracking;
use crate::worker::transaction::Recovery;
use crate::worker::{Clients, Env, FanOuts, Invocation, Meta, Outcome, Routes, Sender, Worker, refuse};
use cluster::FeatureLevel;
use commands::agree::Subject;
use commands::generic::scan;
use commands::top_keys::count_asked;
use commands::{Args, Command, Flags, Merge, Properties, Run};
use protocol::{Reply, Version};
use std::collections::BTreeMap;
use stdx::{Mono, NodeId, PartitionId};

/// How the parts become one reply.
pub(crate) enum Kind {
    /// Parts hold partitions.
    Partitions { merge: Merge, writes: bool },
    /// Parts are this node and the others; a node that does not answer counts as empty.
    Nodes { merge: Merge, others: Vec<NodeId>, is_publish: bool },
    /// Parts are nodes that apply a change of users or libraries; `reply` is sent once all have answered.
    Followers { reply: Vec<u8> },
    /// Tokens of watched keys, in the order of the parts.
    Watch { connection: SlabId, keys: Vec<(u8, Vec<u8>)> },
    /// The steps of one round of a transaction. It ends with the first that fails.
    Round(SlabId),
    /// The same for an MGET on the fast path.
    SplitRead(SlabId),
    /// The participants of a transaction commit it.
    Commit(Commit),
    /// The participants are asked for the outcome of a transaction.
    Recovery(Box<Recovery>),
    /// One reply for the backup of a connection: from a node, or from the transaction that begins it.
    Backup { connection: SlabId, from: Option<NodeId> },
    /// One node's answer in a poll.
    Poll(SlabId, NodeId),
    /// One round of TAG.INVALIDATE or DELPREFIX.
    Invalidation(Box<Invalidating>),
    /// Parts of one SCAN call.
    Scan(ScanPlan),
    /// A transaction: part 0 is its keyed commands, the others follow.
    Exec(ExecPlan),
}

/// A commit that is on its way.
pub(crate) struct Commit {
    pub(crate) id: TransactionId,
    pub(crate) partitions: Vec<PartitionId>,
    /// The replies that wait for it.
    pub(crate) replies: Vec<(ReplyTo, Delivery)>,
    /// Whether they then wait until the other nodes have the transaction's messages.
    pub(crate) has_messages: bool,
}

/// A command whose parts are in flight.
pub(crate) struct MultiNodeOp {
    reply_to: ReplyTo,
    version: Version,
    kind: Kind,
    parts: Vec<Part>,
    open: usize,
}

/// One part.
pub(crate) enum Part {
    Waiting,
    Gated { reply: Vec<u8>, gates: u32 },
    Done(Vec<u8>),
}

impl Worker {
    /// Splits a command over partitions by primary, unless all of them have the same one.
    pub(crate) fn scatter_partitions(
        &mut self,
        call: &Invocation<'_>,
        merge: Merge,
        out: &mut Vec<u8>,
    ) -> Option<Outcome> {
        let Invocation { command, meta, .. } = *call;
        match self.env.routing.destination(meta.partitions) {
            Destination::Split => {}
            Destination::Here | Destination::There(_) | Destination::Nowhere => {
                return self.attempt_routed(call, out);
            }
        }
        let shares = self.env.shares_of(meta.partitions)?;
        // The shares of an invalidation answer with lists.
        let merge = if command.has(Properties::INVALIDATES) { Merge::Concat } else { merge };
        let kind = Kind::Partitions { merge, writes: command.flags.has(Flags::WRITE) };
        Some(self.start_shares(call, shares, kind))
    }

    /// Has each primary run a command on its share of the partitions.
    pub(crate) fn start_shares(
        &mut self,
        call: &Invocation<'_>,
        shares: Vec<Vec<PartitionId>>,
        kind: Kind,
    ) -> Outcome {
        let Invocation { command, args, meta, reply_to } = *call;
        let key = self.fan_outs.begin(reply_to, meta.version, kind, shares.len());
        let shares = shares.into_iter().map(|partitions| Request { partitions, ..meta.request(args) });
        self.start_parts(key, command, shares, meta.deadline)
    }

    /// Runs a command on every node that is alive; at once if that is only this one.
    pub(crate) fn scatter_nodes(
        &mut self,
        call: &Invocation<'_>,
        merge: Merge,
        out: &mut Vec<u8>,
    ) -> Outcome {
        let Invocation { args, meta, reply_to, .. } = *call;
        if let Run::Nodes { local, .. } = call.command.run
            && call.command.has(Properties::COUNTS_DISTINCT_NAMES)
        {
            let mut host = self.queues.host(&self.env, None);
            host.counts_all_subscribers = true;
            local(&mut host, args, &mut Reply::new(out, meta.version));
            return Outcome::Ready;
        }
        if self.notify.has_unsent_messages() {
            // A PUBLISH must not overtake the messages of its client's earlier scripts.
            self.sender().send_messages();
        }
        let partners = self.env.routing.map.partners_of(self.env.routing.me);
        let others: Vec<NodeId> = partners.map(|member| member.node).collect();
        let meta = Meta { scope: Scope::Node, ..*meta };
        if self.env.routing.has_absent {
            self.peers.note_missed_by_absent(&self.env, &meta.request(args).into());
            self.sender().announce_new_channels();
        }
        if others.is_empty() {
            return self.run_here(&Invocation { meta: &meta, ..*call }, &[], out).unwrap_or(Outcome::Ready);
        }
        let kind = Kind::Nodes {
            others: others.clone(),
            is_publish: is_publish(call.command),
            merge: match merge {
                Merge::Greatest(_) => Merge::Greatest(count_asked(args)),
                other => other,
            },
        };
        let key = self.fan_outs.begin(reply_to, meta.version, kind, others.len() + 1);
        let mut own = Vec::new();
        if self.run_here(&Invocation { meta: &meta, ..*call }, &[], &mut own).is_err() {
            own = TRY_AGAIN.to_vec();
        }
        self.queues.deliveries.push_back((self.env.reply_to(Owner::FanOut(key), 0), Delivery::Bytes(own)));
        for (part, node) in (1..).zip(others) {
            let reply_to = self.env.reply_to(Owner::FanOut(key), part);
            self.sender().send_to_one_node(node, args, &meta, reply_to);
        }
        Outcome::Elsewhere
    }

    /// Starts all parts of a multi-node operation.
    pub(crate) fn start_parts(
        &mut self,
        key: SlabId,
        command: &'static Command,
        requests: impl Iterator<Item = Request>,
        deadline: Mono,
    ) -> Outcome {
        let mut deferred = false;
        for (part, request) in requests.enumerate() {
            deferred |= self.start_part(key, part, command, request, deadline);
        }
        if deferred { Outcome::Deferred } else { Outcome::Elsewhere }
    }

    /// Starts one part of a multi-node operation; true if it is deferred.
    pub(crate) fn start_part(
        &mut self,
        key: SlabId,
        part: usize,
        command: &'static Command,
        request: Request,
        deadline: Mono,
    ) -> bool {
        let reply_to = self.env.reply_to(Owner::FanOut(key), part as u64);
        self.notify.note_part(&self.fan_outs, tracking::Part::FanOut(key), reply_to);
        let argv: Vec<&[u8]> = request.argv.iter().collect();
        let meta = meta_of(&request, deadline);
        let mut out = Vec::new();
        let outcome =
            self.submit(&Invocation { command, args: Args::new(&argv), meta: &meta, reply_to }, &mut out);
        match outcome {
            Outcome::Ready => self.queues.deliveries.push_back((reply_to, Delivery::Bytes(out))),
            Outcome::Gated(gates) => self.fan_outs.gate_part(key, reply_to.slot, out, gates),
            Outcome::Elsewhere | Outcome::Deferred => {}
        }
        outcome == Outcome::Deferred
    }

    pub(crate) fn deliver_to_fan_out(&mut self, key: SlabId, part: u64, delivery: Delivery) {
        let Some(op) = self.fan_outs.ops.get_mut(key) else { return };
        let Some(place) = op.parts.get_mut(part as usize) else { return };
        let done = match (delivery, &mut *place) {
            (_, Part::Done(_)) => return,
            (Delivery::Bytes(bytes), _) => bytes,
            (Delivery::Unconfirmed { wrote }, _) => unconfirmed(wrote).to_vec(),
            (Delivery::Released, Part::Gated { reply, gates }) => {
                *gates -= 1;
                if *gates > 0 {
                    return;
                }
                std::mem::take(reply)
            }
            (Delivery::Released, Part::Waiting) => return,
        };
        let is_round = matches!(op.kind, Kind::Round(_) | Kind::SplitRead(_));
        let has_failed = is_round && !matches!(Response::decode(&done), Response::Done { .. });
        *place = Part::Done(done);
        op.open -= 1;
        if op.open == 0 || has_failed {
            self.finish_fan_out(key);
        }
    }

    pub(crate) fn finish_fan_out(&mut self, key: SlabId) {
        let Some(op) = self.fan_outs.ops.remove(key) else { return };
        let MultiNodeOp { reply_to, version, kind, parts, .. } = op;
        let mut parts: Vec<Vec<u8>> = parts
            .into_iter()
            .map(|part| match part {
                Part::Done(bytes) => bytes,
                Part::Waiting | Part::Gated { .. } => Vec::new(),
            })
            .collect();
        let mut bytes = Vec::new();
        let mut reply = Reply::new(&mut bytes, version);
        match kind {
            Kind::Partitions { writes: true, .. } if half_done(&parts) => {
                reply.raw(IN_DOUBT);
            }
            Kind::Partitions { merge, .. } => merge_parts(merge, &parts, &[], false, &mut reply),
            Kind::Nodes { merge, others, is_publish: true }
                if parts.iter().any(|part| part.starts_with(b"-"))
                    && self.env.routing.map.feature_level() >= FeatureLevel::V0_2 =>
            {
                merge_parts(merge, &parts, &[], true, &mut reply);
                let reached = others.iter().zip(&parts[1..]).filter(|(_, part)| !part.starts_with(b"-"));
                let reached = reached.map(|(node, _)| *node).collect();
                return self.sender().answer_partial_publish(others, reached, reply_to, bytes);
            }
            Kind::Nodes { merge, .. } => {
                // Prefer the replies of nodes that are running a script to NOTBUSY.
                parts.sort_by_key(|part| part.starts_with(b"-NOTBUSY"));
                merge_parts(merge, &parts, &[], true, &mut reply);
            }
            Kind::Scan(plan) => plan.merge(&parts, &mut reply),
            Kind::Followers { reply: prepared } => reply.raw(&prepared),
            Kind::Watch { connection, keys } => {
                self.clients.finish_watch(connection, keys, &parts, &mut reply);
            }
            Kind::Round(transaction) => return self.transaction_runner().round_ended(transaction, parts),
            Kind::SplitRead(read) => return self.transaction_runner().split_read_ended(read, &parts),
            Kind::Commit(commit) => return self.transaction_runner().commit_ended(commit, &parts),
            Kind::Recovery(recovery) => return self.transaction_runner().recovery_ended(&recovery, &parts),
            Kind::Backup { connection, from } => {
                return self.backup_answered(connection, from, parts.pop().unwrap_or_default());
            }
            Kind::Invalidation(state) => return self.invalidation_answered(&state, reply_to, &parts),
            Kind::Poll(poll, node) => return self.poll_answered(poll, node, &parts[0]),
            Kind::Exec(plan) => {
                self.finish_exec(plan, reply_to, version, parts);
                return;
            }
        }
        self.queues.deliveries.push_back((reply_to, Delivery::Bytes(bytes)));
    }

    pub(crate) fn attempt_scan(&mut self, call: &Invocation<'_>, out: &mut Vec<u8>) -> Option<Outcome> {
        let Invocation { args, meta, reply_to, .. } = *call;
        let count = self.env.routing.partitions();
        let request = match scan::parse_scan(call.command, args, self.env.routing.layout().width(meta.db)) {
            Ok(request) => request,
            Err(text) => return Some(refuse(&text, meta, out)),
        };
        if count == 0 {
            return None;
        }
        if meta.scope == Scope::Partitions && matches!(reply_to.owner, Owner::FanOut(_)) {
            // A share that returned unexecuted may span primaries by now: scan the first primary's part.
            let primary = meta.partitions.first().and_then(|id| self.env.routing.primary(*id))?;
            let is_theirs = |id: &PartitionId| self.env.routing.primary(*id) == Some(primary);
            let partitions: Vec<_> = meta.partitions.iter().copied().take_while(is_theirs).collect();
            return self.attempt_routed(
                &Invocation { meta: &Meta { partitions: &partitions, ..*meta }, ..*call },
                out,
            );
        }
        let next = self.env.next_partitions(&request, meta.db, self.is_shard_for(reply_to));
        if next.is_empty() {
            request.form.reply(0, &[], &mut Reply::new(out, meta.version));
            return Some(Outcome::Ready);
        }
        let meta = Meta { scope: Scope::Partitions, partitions: &next, ..*meta };
        if self.env.routing.destination(&next) != Destination::Split {
            return self.attempt_routed(&Invocation { meta: &meta, ..*call }, out);
        }
        let shares = self.env.shares_of(&next)?;
        let end = |partitions: &Vec<PartitionId>| partitions.last().copied().unwrap_or_default();
        let plan = ScanPlan {
            lasts: shares.iter().map(end).collect(),
            next: scan::cursor_after(end(&next), 0, count),
            partitions: count,
            form: request.form,
        };
        Some(self.start_shares(&Invocation { meta: &meta, ..*call }, shares, Kind::Scan(plan)))
    }

    /// A proposal was answered.
    pub(crate) fn answered(&mut self, answered: Answered) {
        let Answered { outcome, agreed, request, reply_to, deadline, reply } = answered;
        match outcome {
            ProposalOutcome::Agreed => self.await_followers(agreed, reply_to, reply),
            ProposalOutcome::Stale => {
                self.deferred.defer(&self.env, &mut self.queues, request, reply_to, deadline);
            }
            ProposalOutcome::Failed(reason) => {
                let mut bytes = Vec::new();
                let text = format!("ERR the {} could not be changed: {reason}", subject_name(agreed.0));
                Reply::new(&mut bytes, request.version).error(&text);
                self.queues.deliveries.push_back((reply_to, Delivery::Bytes(bytes)));
            }
        }
    }

    /// Waits for every live node to apply this version. A node that fails meanwhile applies it on return.
    pub(crate) fn await_followers(
        &mut self,
        (subject, version): (Subject, u64),
        reply_to: ReplyTo,
        reply: Vec<u8>,
    ) {
        let partners = self.env.routing.map.partners_of(self.env.routing.me);
        let others: Vec<NodeId> = partners.map(|member| member.node).collect();
        let kind = Kind::Followers { reply };
        let op = self.fan_outs.begin(reply_to, Version::Resp2, kind, others.len() + 1);
        let message = Message::Follow { subject, version };
        let deadline = self.env.deadline();
        let (own, mut out) = (self.env.reply_to(Owner::FanOut(op), 0), Vec::new());
        match self.env.answer_follow(subject, version, &mut out) {
            Some(_) => self.queues.deliveries.push_back((own, Delivery::Bytes(out))),
            None => self.deferred.defer(&self.env, &mut self.queues, message.clone(), own, deadline),
        }
        for (part, node) in (1..).zip(others) {
            let reply_to = self.env.reply_to(Owner::FanOut(op), part);
            match self.peers.link_to(node) {
                Some(link) => {
                    self.sender().forward(link, Routes::new(), message.clone(), reply_to, deadline);
                }
                None => self.queues.deliveries.push_back((reply_to, Delivery::Bytes(Vec::new()))),
            }
        }
    }
}

impl Sender<'_> {
    /// Sends a node its part of a command over all nodes.
    pub(crate) fn send_to_one_node(
        &mut self,
        node: NodeId,
        args: Args<'_>,
        meta: &Meta<'_>,
        reply_to: ReplyTo,
    ) {
        match self.next_hop(node, reply_to).filter(|_| self.env.routing.map.is_alive(node)) {
            Some(hop) => {
                self.forward(hop, Routes::new(), meta.request(args).into(), reply_to, meta.deadline);
            }
            None => {
                self.peers.note_missed(self.env, node, &meta.request(args).into());
                self.queues.deliveries.push_back((reply_to, Delivery::Bytes(TRY_AGAIN.to_vec())));
            }
        }
    }
}

impl Env {
    /// Partitions by their primaries, in their order; `None` if one has none.
    pub(crate) fn shares_of(&self, partitions: &[PartitionId]) -> Option<Vec<Vec<PartitionId>>> {
        let mut shares: BTreeMap<NodeId, Vec<PartitionId>> = BTreeMap::new();
        for &partition in partitions {
            shares.entry(self.routing.primary(partition)?).or_default().push(partition);
        }
        Some(shares.into_values().collect())
    }
}

impl Clients {
    fn finish_watch(
        &mut self,
        connection: SlabId,
        keys: Vec<(u8, Vec<u8>)>,
        parts: &[Vec<u8>],
        reply: &mut Reply<'_>,
    ) {
        if let Some(connection) = self.get_mut(connection) {
            connection.watches_to_come -= 1;
        }
        let mut watched = Vec::new();
        for ((db, key), part) in keys.into_iter().zip(parts) {
            match crate::transaction::multi::decode_token(part) {
                Some(token) => watched.push(Watched { db, key, token }),
                None => {
                    reply.raw(part);
                    return;
                }
            }
        }
        if let Some(connection) = self.get_mut(connection) {
            connection.watches.extend(watched);
            connection.session.watching = connection.watches.len();
        }
        reply.ok();
    }
}

impl FanOuts {
    pub(crate) fn begin(&mut self, reply_to: ReplyTo, version: Version, kind: Kind, open: usize) -> SlabId {
        let parts = (0..open).map(|_| Part::Waiting).collect();
        self.ops.insert(MultiNodeOp { reply_to, version, kind, open, parts })
    }

    /// Drops an operation without a reply.
    pub(crate) fn cancel(&mut self, key: SlabId) {
        self.ops.remove(key);
    }

    pub(crate) fn gate_part(&mut self, key: SlabId, part: u64, reply: Vec<u8>, gates: u32) {
        if let Some(op) = self.ops.get_mut(key)
            && let Some(place) = op.parts.get_mut(part as usize)
        {
            *place = Part::Gated { reply, gates };
        }
    }

    /// The final recipient for `reply_to`, which may be a part of a multi-node command.
    pub(crate) fn root(&self, reply_to: ReplyTo) -> ReplyTo {
        let mut root = reply_to;
        while let Owner::FanOut(key) = root.owner {
            match self.ops.get(key) {
                Some(op) => root = op.reply_to,
                None => break,
            }
        }
        root
    }

    /// The node that this part of a command over all nodes is for.
    pub(crate) fn node_of_part(&self, reply_to: ReplyTo) -> Option<NodeId> {
        let Owner::FanOut(key) = reply_to.owner else { return None };
        let Kind::Nodes { others, .. } = &self.ops.get(key)?.kind else { return None };
        others.get(usize::try_from(reply_to.slot).ok()?.checked_sub(1)?).copied()
    }
}

/// How a request is to be run.
pub(crate) fn meta_of(request: &Request, deadline: Mono) -> Meta<'_> {
    Meta {
        scope: request.scope,
        db: request.db,
        version: request.version,
        touch: request.touch,
        partitions: &request.partitions,
        locations: &[],
        caller: request.caller.as_ref(),
        deadline,
    }
}

/// Whether some parts of a write were executed, or may have been, and others not: an error that says "not
/// executed" would then be wrong.
pub(super) fn half_done(parts: &[Vec<u8>]) -> bool {
    let failed = |part: &Vec<u8>| part.first() == Some(&b'-');
    parts.iter().any(failed) && parts.iter().any(|part| !failed(part) || part == IN_DOUBT)
}
