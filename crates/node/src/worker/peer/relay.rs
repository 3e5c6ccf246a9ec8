//! Detours: requests to a node that this one cannot reach, but others can.
//!
//! A cable, a route or a rule between two nodes may be broken while both serve everybody else, so that neither is failed over. Requests
//! from one to the other then go by a third, which passes them on over its own link and the responses back. It looks at nothing else:
//! who executes a request checks its reigns and its own lease, wherever it came from.
//!
//! Order. Commands of one connection on one key must not overtake each other, so all go the same way. Whenever that changes, so does
//! [`Worker::hop_version`], and a connection that has commands under way waits for them first, as when the map has changed. A request
//! that is not passed on, or comes back, is refused and remembered like any other (`peer_requests`).
//!
//! Clients that keep copies of values are not served so: of changes there nobody could tell this node (`tracking`).

use super::requests::DeferredRoutes;
use crate::base::reply_to::{Owner, ReplyTo};
use crate::base::slab::SlabId;
use crate::wire::frame::{self, Argv, Frame, Request, RequestRef, Scope, Status};
use crate::worker::Worker;
use protocol::Version;
use std::time::Duration;
use stdx::{Mono, NodeId};

/// So long a link is waited for: a node that has failed is failed over by then, or soon.
const PATIENCE: Duration = Duration::from_secs(1);

/// How a request goes to its node.
#[derive(Clone, Copy)]
pub(crate) enum NextHop {
    Link(SlabId),
    /// Over the link to a third one.
    Relay(SlabId, NodeId),
}

impl From<SlabId> for NextHop {
    fn from(link: SlabId) -> NextHop {
        NextHop::Link(link)
    }
}

/// A node that is not linked.
#[derive(Clone, Copy)]
pub(crate) struct Relay {
    /// When a link was first missed.
    missed: Mono,
    /// Who passes requests on to it.
    over: Option<NodeId>,
}

impl Worker {
    /// Says by which ways commands are sent on: another number, other ways.
    pub(crate) fn hop_version(&self) -> u64 {
        // Neither ever falls.
        self.routing.version().0 + self.hop_changes
    }

    /// The way to a node for a request whose response is for `reply_to`; `None` if there is none now.
    pub(crate) fn next_hop(&mut self, node: NodeId, reply_to: ReplyTo) -> Option<NextHop> {
        if let Some(link) = self.link_to(node) {
            return Some(NextHop::Link(link));
        }
        let Relay { missed, over } =
            *self.relays.entry(node).or_insert(Relay { missed: self.now, over: None });
        if self.now.since(missed) < PATIENCE {
            return None;
        }
        if let Owner::Connection(client) = self.root(reply_to).owner
            && self.trackers.clients.contains_key(&client)
        {
            return None;
        }
        let link = over.and_then(|over| self.link_to(over));
        let link = link.or_else(|| self.begin_relay(node, over))?;
        Some(NextHop::Relay(link, node))
    }

    /// Chooses who passes requests on from now: whoever comes after the last one.
    fn begin_relay(&mut self, node: NodeId, last: Option<NodeId>) -> Option<SlabId> {
        let partners = self.routing.map.partners_of(self.routing.me);
        let others: Vec<NodeId> = partners.map(|member| member.node).filter(|other| *other != node).collect();
        let (before, after): (Vec<NodeId>, Vec<NodeId>) =
            others.into_iter().partition(|other| last.is_some_and(|last| *other <= last));
        let (over, link) =
            after.into_iter().chain(before).find_map(|other| Some((other, self.link_to(other)?)))?;
        if self.relays.get_mut(&node)?.over.replace(over) != Some(over) {
            tracing::debug!(to = %node, %over, "no link: requests go by another node");
            self.hop_changes += 1;
        }
        Some(link)
    }

    /// The link to a node is gone: the wait for it begins now, not with the first request of each worker.
    pub(crate) fn miss_link(&mut self, node: NodeId) {
        self.relays.entry(node).or_insert(Relay { missed: self.now, over: None });
    }

    /// The node is linked again.
    pub(crate) fn end_relay(&mut self, node: NodeId) {
        if self.relays.remove(&node).is_some_and(|relay| relay.over.is_some()) {
            self.hop_changes += 1;
        }
    }

    /// What was to be passed on came back: maybe another one can.
    pub(crate) fn change_relay(&mut self, node: NodeId) {
        let over = self.relays.get(&node).and_then(|relay| relay.over);
        if over.is_some() {
            self.begin_relay(node, over);
        }
    }

    /// Passes a request on to the node that it is for; refuses it if that is not linked.
    pub(crate) fn relay_request(
        &mut self,
        from: SlabId,
        id: u64,
        routes: DeferredRoutes,
        request: RequestRef<'_>,
    ) {
        let mut words = request.words();
        let node =
            words.next().and_then(|node| node.try_into().ok()).map(|node| NodeId(u64::from_le_bytes(node)));
        let inner = words.next().and_then(|frame| frame::decode(frame).ok().flatten());
        let link = node.filter(|_| !self.overtakes(from, &routes)).and_then(|node| self.link_to(node));
        match (link, inner) {
            (_, Some((Frame::Request { request, .. }, _))) if request.scope == Scope::Retired => {
                self.respond(from, id, Status::Done, crate::base::errors::UPGRADING);
            }
            (Some(link), Some((Frame::Request { request, .. }, _))) => {
                let request = request.to_request(&routes.routes);
                let reply_to = self.reply_to(Owner::Link(from), id);
                self.forward(link, routes.routes, request, reply_to, self.deadline());
            }
            _ => self.refuse_for_link(from, id, &routes.routes, Status::Stale),
        }
    }
}

/// The request by which a third node is asked to pass on another.
pub(crate) fn wrapped(node: NodeId, routes: &[frame::Route], request: &Request) -> Request {
    let mut inner = Vec::new();
    frame::encode_request(&mut inner, 0, 0, routes, request);
    Request {
        scope: Scope::Relay,
        db: 0,
        version: Version::Resp2,
        touch: false,
        partitions: Vec::new(),
        words: Argv::copy_of(&[&node.0.to_le_bytes(), &inner]),
    }
}
