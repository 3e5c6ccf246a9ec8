//! Starts operations, sends their parts, and repeats and times out queries.

use super::operations::{Repeat, Target};
use super::{AfterQuery, FanOut, Parts, Then};
use crate::base::{Delivery, Owner, ReplyTo, SlabId, TRY_AGAIN};
use crate::shared::Routing;
use crate::wire::{Message, Request, Scope};
use crate::worker::notify::tracking;
use crate::worker::{Invocation, Outcome, Routes, Worker, meta_of};
use commands::{Args, Command};
use smallvec::SmallVec;
use std::borrow::Cow;
use stdx::{Mono, NodeId};

impl Worker {
    /// Starts an operation. It is [`Outcome::Deferred`] if a routed part is.
    pub(crate) fn start_fan_out(&mut self, fan_out: FanOut) -> Outcome {
        let FanOut { parts, deadline, then, reply_to, version } = fan_out;
        let mut is_deferred = false;
        match parts {
            Parts::Routed { command, requests } => {
                debug_assert!(!requests.is_empty(), "no reply would end it");
                let key = self.fan_outs.begin(reply_to, version, then, requests.len());
                for (part, request) in requests.into_iter().enumerate() {
                    is_deferred |= self.route_part(key, part, command, &request, deadline);
                }
            }
            Parts::Nodes { nodes, message } => {
                let key = self.fan_outs.begin(reply_to, version, then, nodes.len());
                self.start_on_nodes(key, &nodes, message, deadline);
            }
        }
        if is_deferred { Outcome::Deferred } else { Outcome::Elsewhere }
    }

    /// Starts the operations that parts of the worker have queued.
    #[inline]
    pub(crate) fn start_queued_fan_outs(&mut self) {
        if self.queues.fan_outs.is_empty() {
            return;
        }
        for fan_out in std::mem::take(&mut self.queues.fan_outs) {
            let outcome = self.start_fan_out(fan_out);
            debug_assert_eq!(outcome, Outcome::Elsewhere, "a client's later commands could overtake it");
            self.finish_ended_fan_outs();
        }
    }

    /// Routes one part like a client's command; true if it is deferred.
    pub(crate) fn route_part(
        &mut self,
        key: SlabId,
        part: usize,
        command: &'static Command,
        request: &Request,
        deadline: Mono,
    ) -> bool {
        let reply_to = self.reply_to_part(key, part);
        self.notify.note_part(&self.fan_outs, tracking::Part::FanOut(key), reply_to);
        let argv: Vec<&[u8]> = request.argv.iter().collect();
        let meta = meta_of(request, deadline);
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

    /// Sends a message to a node, which may be this one. False if there is no way to it now; `reply_to` then
    /// gets the reply of a lost message, unless that is a query, which the timer repeats.
    pub(crate) fn send_to_node(
        &mut self,
        node: NodeId,
        message: Cow<'_, Message>,
        reply_to: ReplyTo,
        deadline: Mono,
    ) -> bool {
        if node == self.env.routing.me {
            self.serve_own_part(&message, reply_to, deadline);
            return true;
        }
        let hop = self.sender().next_hop(node, reply_to);
        if let Some(hop) = hop.filter(|_| self.env.routing.map.is_alive(node)) {
            self.sender().forward(hop, Routes::new(), message.into_owned(), reply_to, deadline);
            return true;
        }
        self.peers.note_missed(&self.env, node, &message);
        let reply = match *message {
            Message::Query(_) => return false,
            Message::Command(_) => TRY_AGAIN.to_vec(),
            _ => Vec::new(),
        };
        self.queues.deliveries.push_back((reply_to, Delivery::Bytes(reply)));
        false
    }

    pub(crate) fn deliver_to_fan_out(&mut self, key: SlabId, part: u64, delivery: Delivery) {
        if self.fan_outs.collect(key, part as usize, delivery) {
            self.finish_fan_out(key);
        }
    }

    /// Resends the queries that were lost, and ends those that are overdue.
    pub(crate) fn advance_fan_outs(&mut self) {
        for key in self.fan_outs.repeating() {
            self.advance_query(key);
            self.finish_ended_fan_outs();
        }
    }

    /// Finishes the operations that have ended without a last reply.
    pub(crate) fn finish_ended_fan_outs(&mut self) {
        while let Some(key) = self.queues.ended_fan_outs.pop() {
            self.finish_fan_out(key);
        }
    }

    fn start_on_nodes(&mut self, key: SlabId, nodes: &[NodeId], message: Message, deadline: Mono) {
        let target = |node: &NodeId| Target::new(*node, live_incarnation(&self.env.routing, *node));
        let targets = nodes.iter().map(target).collect();
        if let Message::Query(query) = message {
            self.fan_outs.address(key, targets, Some(Repeat { query, until: deadline }));
            return self.advance_query(key);
        }
        self.fan_outs.address(key, targets, None);
        let Some((last, others)) = nodes.split_last() else { return self.queues.ended_fan_outs.push(key) };
        for (part, node) in others.iter().enumerate() {
            self.send_to_node(*node, Cow::Borrowed(&message), self.reply_to_part(key, part), deadline);
        }
        // The last node gets the original, which saves a copy of a large PUBLISH.
        self.send_to_node(*last, Cow::Owned(message), self.reply_to_part(key, others.len()), deadline);
    }

    fn advance_query(&mut self, key: SlabId) {
        let Some(operation) = self.fan_outs.get_mut(key) else { return };
        let (Some(repeat), Then::Answers(after)) = (operation.repeat.clone(), &operation.then) else {
            unreachable!("only a query is repeated, and its answers are taken")
        };
        let is_abandoned = matches!(**after, AfterQuery::Wait(client) if !self.clients.is_waiting(client));
        // A node that returns, and asks for pauses, is about to get its links and its lease.
        let is_cut_off = self.env.shared.serving.is_cut_off() && !matches!(**after, AfterQuery::Pause { .. });
        if is_abandoned || self.env.now >= repeat.until {
            return self.queues.ended_fan_outs.push(key);
        }
        operation.skip_failed(|node| live_incarnation(&self.env.routing, node));
        let mut parts = operation.unsent();
        parts.retain(|(part, node)| {
            let message = Cow::Owned(Message::Query(repeat.query.clone()));
            // Each attempt times out like any request, even that of a WAIT without an end.
            self.send_to_node(*node, message, self.reply_to_part(key, *part), self.env.deadline())
        });
        let operation = self.fan_outs.get_mut(key).expect("replies are queued, so sending ends nothing");
        parts.into_iter().for_each(|(part, _)| operation.mark_sent(part));
        // Without a quorum, a node that cannot be reached will not be declared failed either.
        if operation.is_complete() || (is_cut_off && !operation.has_parts_in_flight()) {
            self.queues.ended_fan_outs.push(key);
        }
    }

    fn serve_own_part(&mut self, message: &Message, reply_to: ReplyTo, deadline: Mono) {
        let mut reply = Vec::new();
        match message {
            Message::Query(query) => return self.serve_query(query, reply_to),
            Message::Command(request) => {
                debug_assert_eq!(request.scope, Scope::Node, "other commands are routed");
                let argv: SmallVec<[&[u8]; 16]> = request.argv.iter().collect();
                let args = Args::new(&argv);
                let command = request.scope.command(args).expect("it has been found before");
                let meta = meta_of(request, deadline);
                if self
                    .run_here(&Invocation { command, args, meta: &meta, reply_to }, &[], &mut reply)
                    .is_err()
                {
                    reply = TRY_AGAIN.to_vec();
                }
            }
            Message::Follow { subject, version } => {
                if self.env.answer_follow(*subject, *version, &mut reply).is_none() {
                    return self.deferred.defer(
                        &self.env,
                        &mut self.queues,
                        message.clone(),
                        reply_to,
                        deadline,
                    );
                }
            }
            Message::Backup { order, checkpoint } => {
                reply = self.env.shared.serve_backup(*order, *checkpoint, self.env.now);
            }
            _ => unreachable!("other messages are no parts for a node"),
        }
        self.queues.deliveries.push_back((reply_to, Delivery::Bytes(reply)));
    }

    fn reply_to_part(&self, key: SlabId, part: usize) -> ReplyTo {
        self.env.reply_to(Owner::FanOut(key), part as u64)
    }
}

fn live_incarnation(routing: &Routing, node: NodeId) -> Option<u64> {
    routing.map.member(node).filter(|member| member.is_alive()).map(|member| member.incarnation)
}
