//! The queries that go to several nodes: whom each asks, and for how long.

use crate::base::{Delivery, Invalidation, ReplyTo, SlabId};
use crate::wire::Message;
use crate::wire::publications::Publications;
use crate::wire::query::{CommandQuery, Query};
use crate::worker::env::Env;
use crate::worker::fan_out::then::{AfterQuery, Then};
use crate::worker::fan_out::{FanOut, Parts};
use protocol::Version;
use std::sync::Arc;
use std::time::Duration;
use stdx::{Mono, NodeId};

/// How long a command waits for a node that it can do without: INFO must answer while one hangs.
pub(crate) const QUERY_TIMEOUT: Duration = Duration::from_millis(500);
/// No deadline: a query ends once each node has answered or is declared failed, or this one has no quorum.
const UNTIL_FAILED: Mono = Mono(u64::MAX);

/// The nodes that are told of a change of subscriptions.
pub(crate) struct Receivers {
    pub(crate) nodes: Vec<NodeId>,
    /// The client would miss messages unless each of them answers, or has failed.
    pub(crate) is_needed: bool,
}

impl FanOut {
    pub(crate) fn of_query(
        env: &Env,
        nodes: impl IntoIterator<Item = NodeId>,
        query: Query,
        after: AfterQuery,
    ) -> FanOut {
        FanOut {
            parts: Parts::Nodes { nodes: nodes.into_iter().collect(), message: Message::Query(query) },
            deadline: env.now + QUERY_TIMEOUT,
            then: Then::Answers(Box::new(after)),
            // A query keeps no order with a client's requests; `after` names the client, if there is one.
            reply_to: env.discarded_reply(),
            version: Version::Resp2,
        }
    }

    /// Puts a command's question to all other nodes.
    pub(crate) fn of_question(env: &Env, question: CommandQuery, after: AfterQuery) -> FanOut {
        let fan_out = FanOut::of_query(env, partners(env), question.query, after);
        if question.is_change { FanOut { deadline: env.deadline(), ..fan_out } } else { fan_out }
    }

    /// Holds the `confirmation` of a change of subscriptions until the nodes have all changes sent so far.
    pub(crate) fn of_confirmation(env: &Env, told: Receivers, confirmation: (ReplyTo, Delivery)) -> FanOut {
        let fan_out = FanOut::of_receipt(env, told.nodes, AfterQuery::Deliver(vec![confirmation]));
        if told.is_needed { FanOut { deadline: UNTIL_FAILED, ..fan_out } } else { fan_out }
    }

    /// Has all nodes, this one too, show the messages of committed transactions. Were a live node given up, it could
    /// show them after later ones.
    pub(crate) fn of_publications(env: &Env, query: Publications, after: AfterQuery) -> FanOut {
        let query = Query::Publish(Arc::new(query));
        FanOut { deadline: UNTIL_FAILED, ..FanOut::of_query(env, all_nodes(env), query, after) }
    }

    /// Waits until these nodes have what this worker has sent them: an empty change of subscriptions follows.
    pub(crate) fn of_receipt(
        env: &Env,
        nodes: impl IntoIterator<Item = NodeId>,
        after: AfterQuery,
    ) -> FanOut {
        FanOut::of_query(env, nodes, Query::Subscriptions(Vec::new()), after)
    }

    /// Like [`FanOut::of_receipt`], for as long as a failover may take.
    pub(crate) fn of_any_receipt(env: &Env, nodes: Vec<NodeId>, reply_to: ReplyTo, reply: Vec<u8>) -> FanOut {
        FanOut {
            deadline: env.deadline(),
            ..FanOut::of_receipt(env, nodes, AfterQuery::Publish { reply_to, reply })
        }
    }

    /// Sends an invalidation for `client` to the connection `target` of another node.
    pub(crate) fn of_invalidation(
        env: &Env,
        client: SlabId,
        node: NodeId,
        target: u64,
        keys: &Invalidation,
    ) -> FanOut {
        let query = Query::Invalidate { client: target, keys: keys.clone() };
        let after = AfterQuery::Invalidated { client, target };
        FanOut { deadline: env.deadline(), ..FanOut::of_query(env, [node], query, after) }
    }

    /// Asks all nodes, this one too, for as long as a WAIT lasts.
    pub(crate) fn of_wait(env: &Env, query: Query, reply_to: ReplyTo) -> FanOut {
        FanOut {
            deadline: UNTIL_FAILED,
            ..FanOut::of_query(env, all_nodes(env), query, AfterQuery::Wait(reply_to))
        }
    }

    /// Exchanges the usage of stores with all other nodes.
    pub(crate) fn of_usage(env: &Env, report: &[u8]) -> FanOut {
        FanOut::of_query(env, partners(env), Query::StoreUsage { report: report.to_vec() }, AfterQuery::Usage)
    }
}

/// The other live nodes, without witnesses.
pub(crate) fn partners(env: &Env) -> impl Iterator<Item = NodeId> {
    env.routing.map.partners_of(env.routing.me).map(|member| member.node)
}

/// This node, and then its [`partners`].
pub(crate) fn all_nodes(env: &Env) -> Vec<NodeId> {
    std::iter::once(env.routing.me).chain(partners(env)).collect()
}
