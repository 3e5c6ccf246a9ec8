//! Sends messages to participants, of which this node may be one.

use std::time::Duration;

use protocol::Version;
use smallvec::SmallVec;
use stdx::{Mono, NodeId};

use crate::base::{Argv, Delivery, Owner, ReplyTo, TRY_AGAIN};
use crate::transaction::Rounds;
use crate::transaction::locks::Activity;
use crate::transaction::message::{Header, Kind, Response};
use crate::transaction::worker::TransactionRunner;
use crate::transaction::worker::group::{Attempt, Group};
use crate::wire::{Message, Route};
use crate::worker::env::Env;
use crate::worker::fan_out::then::{Commit, Then};
use crate::worker::notify::tracking::Part;

const HEARTBEAT_PERIOD: Duration = Duration::from_millis(250);

/// When the next heartbeat is due: before a request that waits for the transaction could time out.
pub(super) fn next_heartbeat(env: &Env) -> Mono {
    env.now + HEARTBEAT_PERIOD.min(env.node.config.forward_timeout / 4)
}

impl TransactionRunner<'_> {
    /// Tells the participants to commit. The `replies` go out when they have.
    pub(super) fn send_commit(&mut self, group: &Group, replies: Vec<(ReplyTo, Delivery)>) {
        let Attempt { id, rounds, .. } = &group.attempt;
        let header = Header { is_awaited: !replies.is_empty(), ..Header::of(Kind::Commit, *id) };
        let partitions = rounds.partitions().collect();
        self.send_ending(group, rounds, header, Commit { id: *id, partitions, replies });
    }

    pub(super) fn send_ending(&mut self, group: &Group, rounds: &Rounds, header: Header, then: Commit) {
        let then = Then::Commit(then);
        let asker = group.client().unwrap_or_else(|| self.env.discarded_reply());
        let op = self.fan_outs.begin(asker, Version::Resp2, then, rounds.participants.len());
        for (part, participant) in (0..).zip(&rounds.participants) {
            let argv = header.message();
            let reply_to = self.env.reply_to(Owner::FanOut(op), part);
            self.notify.note_part(self.fan_outs, Part::FanOut(op), reply_to);
            self.send_message(
                participant.node,
                SmallVec::from(participant.routes.as_slice()),
                argv,
                reply_to,
            );
        }
    }

    /// Handles the responses to a commit. If all participants replicated it, none will ask for the outcome.
    pub(crate) fn commit_ended(&mut self, commit: Commit, responses: &[Vec<u8>]) {
        let Commit { id, partitions, replies } = commit;
        if responses.iter().all(|bytes| matches!(Response::decode(bytes), Response::Done { .. })) {
            self.transactions.forgettable.extend(partitions.iter().map(|partition| (*partition, id)));
        }
        self.queues.deliveries.extend(replies);
    }

    /// Sends heartbeats, so that the participants of a long transaction do not presume its coordinator dead.
    pub(super) fn send_heartbeats(&mut self) {
        for key in self.transactions.groups.keys() {
            let Some(mut group) = self.transactions.take_group(key) else { continue };
            let Attempt { ref rounds, ref coordinator, heartbeat_at, id, .. } = group.attempt;
            if rounds.sent > 0 && !coordinator.is_unlocked && self.env.now >= heartbeat_at {
                let activity = activity_of(self.env, &group);
                self.tell_participants(rounds, Header::of_heartbeat(id, activity));
                group.attempt.has_reported_busy |= activity.is_busy;
                group.attempt.heartbeat_at = next_heartbeat(self.env);
                group.attempt.reported = group.attempt.effort();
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
        routes: SmallVec<Route, 1>,
        argv: Argv,
        reply_to: ReplyTo,
    ) {
        let response = if node == self.env.routing.me {
            self.take_local_message(&argv, routes, &[], reply_to)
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

fn activity_of(env: &Env, group: &Group) -> Activity {
    if !env.routing.reports_activity() {
        return Activity::default();
    }
    Activity { has_advanced: group.attempt.effort() != group.attempt.reported, is_busy: group.is_busy(env) }
}
