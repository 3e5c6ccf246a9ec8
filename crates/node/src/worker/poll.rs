//! Polls: one query ([`crate::wire::query`]) to several nodes, and what follows from their answers.
//!
//! A query whose link is missing or breaks is sent again, so all must be safe to repeat. A poll ends when
//! every node has answered or has been declared failed, or at its deadline.

mod finish;
mod pause;
mod serve;

use self::pause::PauseRounds;
use super::fan_out::scatter::Kind;
use crate::base::{Argv, Delivery, Invalidation, Owner, ReplyTo, Slab, SlabId};
use crate::wire::query::{CommandQuery, Query};
use crate::wire::{Message, Request};
use crate::worker::{Env, Routes, Worker};
use commands::Command;
use protocol::{Value, Version};
use std::time::Duration;
use stdx::{Mono, NodeId};

/// How long a command waits for a node that it can do without: INFO must answer while one hangs.
pub(super) const PATIENCE: Duration = Duration::from_millis(500);

/// The polls of a worker, and the queries that it cannot answer yet.
#[derive(Default)]
pub(crate) struct Polls {
    open: Slab<Poll>,
    /// Queries that wait until the log is on disk up to a position, each with when its sender gives up.
    awaiting_disk: Vec<(u64, ReplyTo, Mono)>,
    pause_rounds: PauseRounds,
}

/// One poll.
pub(crate) struct Poll {
    query: Query,
    targets: Vec<Target>,
    deadline: Mono,
    then: Then,
}

/// A process that is asked.
struct Target {
    node: NodeId,
    incarnation: Option<u64>,
    state: State,
}

#[derive(PartialEq)]
enum State {
    Unsent,
    Sent,
    Answered(Value),
    /// It has been declared failed, or has restarted.
    Gone,
}

/// What happens when a poll ends.
pub(crate) enum Then {
    /// A session command runs again, with the answers.
    Rerun { conn_id: SlabId, command: &'static Command, argv: Argv, reply_to: ReplyTo },
    /// An EVALSHA is retried if its script was found.
    Script { request: Request, reply_to: ReplyTo, deadline: Mono },
    /// The EXEC of this connection goes on.
    Exec(SlabId),
    /// Replies go out: the confirmation of a subscription, or those of requests that have published.
    Deliver(Vec<(ReplyTo, Delivery)>),
    /// A PUBLISH that has reached no other node is answered, or is in doubt.
    Publish { reply_to: ReplyTo, reply: Vec<u8> },
    /// A tracking client learns if an invalidation has not reached the connection that it redirects to.
    Invalidated { client: SlabId, target: u64 },
    /// A WAIT or WAITAOF goes on.
    Wait(ReplyTo),
    /// A round of [`crate::shared::store_limits`] ends.
    Usage,
    /// The other nodes have reported their `CLIENT PAUSE`.
    Pause { requested_at: Mono },
}

impl Polls {
    pub(super) fn is_busy(&self) -> bool {
        !self.open.is_empty() || !self.awaiting_disk.is_empty()
    }
}

impl Poll {
    fn new(
        env: &Env,
        nodes: impl IntoIterator<Item = NodeId>,
        query: Query,
        deadline: Mono,
        then: Then,
    ) -> Poll {
        let target = |node| Target { node, incarnation: live_incarnation(env, node), state: State::Unsent };
        Poll { query, targets: nodes.into_iter().map(target).collect(), deadline, then }
    }

    /// Puts a command's question to all other nodes.
    pub(crate) fn of_question(env: &Env, query: CommandQuery, then: Then) -> Poll {
        let deadline = if query.is_change { env.deadline() } else { env.now + PATIENCE };
        Poll::new(env, partners(env), query.query, deadline, then)
    }

    /// Waits until these nodes have the changes of subscriptions sent so far.
    pub(crate) fn of_confirmation(env: &Env, nodes: Vec<NodeId>, reply_to: ReplyTo) -> Poll {
        Poll::of_receipt(env, nodes, Then::Deliver(vec![(reply_to, Delivery::Released)]))
    }

    /// Waits until these nodes have what this worker has sent them: an empty change of subscriptions follows.
    pub(crate) fn of_receipt(env: &Env, nodes: impl IntoIterator<Item = NodeId>, then: Then) -> Poll {
        Poll::new(env, nodes, Query::Subscriptions(Vec::new()), env.now + PATIENCE, then)
    }

    /// Like [`Poll::of_receipt`], for as long as a failover may take.
    pub(crate) fn of_any_receipt(env: &Env, nodes: Vec<NodeId>, reply_to: ReplyTo, reply: Vec<u8>) -> Poll {
        Poll { deadline: env.deadline(), ..Poll::of_receipt(env, nodes, Then::Publish { reply_to, reply }) }
    }

    /// Sends an invalidation for `client` to a connection of another node.
    pub(crate) fn of_invalidation(
        env: &Env,
        client: SlabId,
        (node, target): (NodeId, u64),
        keys: &Invalidation,
    ) -> Poll {
        let query = Query::Invalidate { client: target, keys: keys.clone() };
        Poll::new(env, [node], query, env.deadline(), Then::Invalidated { client, target })
    }

    /// Asks all nodes, this one too, for as long as a WAIT lasts.
    pub(crate) fn of_wait(env: &Env, query: Query, reply_to: ReplyTo) -> Poll {
        let nodes = partners(env).chain([env.routing.me]);
        Poll::new(env, nodes, query, Mono(u64::MAX), Then::Wait(reply_to))
    }

    /// Exchanges the usage of stores with all other nodes.
    pub(crate) fn of_usage(env: &Env, report: &[u8]) -> Poll {
        Poll::new(
            env,
            partners(env),
            Query::StoreUsage { report: report.to_vec() },
            env.now + PATIENCE,
            Then::Usage,
        )
    }

    fn is_complete(&self) -> bool {
        self.targets.iter().all(|target| matches!(target.state, State::Answered(_) | State::Gone))
    }
}

impl Worker {
    /// Starts the queued polls.
    #[inline]
    pub(super) fn start_polls(&mut self) {
        for poll in std::mem::take(&mut self.queues.polls) {
            let key = self.polls.open.insert(poll);
            self.advance_poll(key);
        }
    }

    /// Resends what was lost, and ends what is overdue.
    pub(super) fn advance_polls(&mut self) {
        self.ask_for_pause();
        if self.polls.is_busy() {
            self.answer_durable();
            self.polls.open.keys().into_iter().for_each(|key| self.advance_poll(key));
        }
    }

    fn advance_poll(&mut self, key: SlabId) {
        let Some(poll) = self.polls.open.get_mut(key) else { return };
        let is_abandoned = matches!(poll.then, Then::Wait(reply_to) if !self.clients.is_waiting(reply_to));
        if is_abandoned || self.env.now >= poll.deadline {
            return self.finish_poll(key);
        }
        let (mut targets, query) = (std::mem::take(&mut poll.targets), poll.query.clone());
        for target in targets.iter_mut().filter(|it| matches!(it.state, State::Unsent | State::Sent)) {
            if target.incarnation.is_none() || live_incarnation(&self.env, target.node) != target.incarnation
            {
                target.state = State::Gone;
            } else if target.state == State::Unsent && self.send_query(key, target.node, &query) {
                target.state = State::Sent;
            }
        }
        // Without a quorum, a node that cannot be reached will not be declared failed either.
        let is_futile = self.env.shared.is_cut_off() && targets.iter().all(|it| it.state != State::Sent);
        let poll = self.polls.open.get_mut(key).expect("sending ends no poll");
        // A node that returns is about to get its links and its lease.
        let is_futile = is_futile && !matches!(poll.then, Then::Pause { .. });
        poll.targets = targets;
        if is_futile || poll.is_complete() {
            self.finish_poll(key);
        }
    }

    /// False if there is no way to the node now.
    fn send_query(&mut self, poll: SlabId, node: NodeId, query: &Query) -> bool {
        let (nobody, deadline) = (self.env.discarded_reply(), self.env.deadline());
        let op = self.fan_outs.begin(nobody, Version::Resp2, Kind::Poll(poll, node), 1);
        let reply_to = self.env.reply_to(Owner::FanOut(op), 0);
        if node == self.env.routing.me {
            self.serve_query(query, reply_to);
        } else if let Some(hop) = self.sender().next_hop(node, reply_to) {
            let request = Message::Query(query.clone());
            self.sender().forward(hop, Routes::new(), request, reply_to, deadline);
        } else {
            self.fan_outs.cancel(op);
            return false;
        }
        true
    }

    /// Takes a node's answer, which is empty if the query was lost.
    pub(super) fn poll_answered(&mut self, key: SlabId, node: NodeId, answer: &[u8]) {
        let Some(poll) = self.polls.open.get_mut(key) else { return };
        let Some(target) = poll.targets.iter_mut().find(|target| target.node == node) else { return };
        let Ok(Some((value, _))) = protocol::decode(answer) else {
            target.state = State::Unsent;
            return;
        };
        // One node that has the script is enough.
        let is_found =
            matches!((&poll.then, &value), (Then::Script { .. }, Value::Array(it)) if !it.is_empty());
        target.state = State::Answered(value);
        if is_found || poll.is_complete() {
            self.finish_poll(key);
        }
    }
}

fn partners(env: &Env) -> impl Iterator<Item = NodeId> {
    env.routing.map.partners_of(env.routing.me).map(|member| member.node)
}

fn live_incarnation(env: &Env, node: NodeId) -> Option<u64> {
    env.routing.map.member(node).filter(|member| member.is_alive()).map(|member| member.incarnation)
}
