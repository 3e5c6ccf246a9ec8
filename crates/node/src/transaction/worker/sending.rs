//! Sends messages to participants, of which this node may be one.

use std::time::Duration;

use smallvec::SmallVec;
use stdx::NodeId;

use crate::base::{Argv, Delivery, ReplyTo, TRY_AGAIN};
use crate::transaction::Rounds;
use crate::transaction::message::{Header, Kind};
use crate::transaction::worker::TransactionRunner;
use crate::wire::{Message, Route};

pub(super) const HEARTBEAT_PERIOD: Duration = Duration::from_millis(250);

impl TransactionRunner<'_> {
    /// Sends heartbeats, so that the participants of a long transaction do not presume its coordinator dead.
    pub(super) fn send_heartbeats(&mut self) {
        for key in self.transactions.groups.keys() {
            let Some(mut group) = self.transactions.take_group(key) else { continue };
            let attempt = &mut group.attempt;
            if attempt.rounds.sent > 0
                && !attempt.coordinator.is_unlocked
                && self.env.now >= attempt.heartbeat_at
            {
                attempt.heartbeat_at = self.env.now + HEARTBEAT_PERIOD;
                self.tell_participants(&attempt.rounds, Header::of(Kind::Heartbeat, attempt.id));
            }
            *self.transactions.groups.get_mut(key).expect("it was there a moment ago") = Some(group);
        }
    }

    /// Sends a message whose reply is of no interest: participants recover from its loss.
    pub(super) fn tell_participants(&mut self, rounds: &Rounds, header: Header) {
        for participant in &rounds.participants {
            self.send_message(
                participant.node,
                participant.routes.clone(),
                header.message(),
                self.env.discarded_reply(),
            );
        }
    }

    /// Sends a message to a participant, which may be this node. Its response is delivered to `reply_to`.
    pub(super) fn send_message(
        &mut self,
        node: NodeId,
        routes: SmallVec<[Route; 1]>,
        argv: Argv,
        reply_to: ReplyTo,
    ) {
        let response = if node == self.env.routing.me {
            self.take_local_message(&argv, routes, SmallVec::new(), reply_to)
        } else if let Some(link) = self.peers.link_to(node) {
            let deadline = self.env.deadline();
            self.sender().forward(link, routes, Message::Transaction(argv), reply_to, deadline);
            None
        } else {
            Some(TRY_AGAIN.to_vec())
        };
        self.queues.deliveries.extend(response.map(|response| (reply_to, Delivery::Bytes(response))));
    }
}
