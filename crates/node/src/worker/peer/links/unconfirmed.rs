//! Keeps the order of pipelines on a link while replicas answer reads (docs/internals/design/0027-replica-reads.md).
//!
//! The client's node sends an ordered command right behind earlier ones for the same primary. Those take
//! effect only when they are confirmed, so the primary defers it until then.

use crate::base::{Counter, SlabId};
use crate::wire::Scope;
use crate::worker::env::Env;
use crate::worker::peer::PeerLinks;
use crate::worker::peer::links::Link;
use crate::worker::request::{is_ordered, orders_by_commit};
use commands::{Args, Command};
use std::collections::VecDeque;

/// The requests of a link whose replies have had to wait for commits.
#[derive(Default)]
pub(crate) struct Unconfirmed {
    /// Id and client, oldest first. Some may be confirmed by now.
    requests: VecDeque<(u64, u32)>,
    /// A request is deferred behind one of them.
    pub(crate) is_awaited: bool,
}

impl Link {
    /// Notes a request whose reply waits for a commit.
    pub(crate) fn note_unconfirmed(&mut self, id: u64, client: u32) {
        let requests = &mut self.unconfirmed.requests;
        while requests.front().is_some_and(|(id, _)| !self.gated.contains_key(id)) {
            requests.pop_front();
        }
        requests.push_back((id, client));
    }

    /// Whether a reply to this client waits for a commit.
    pub(crate) fn has_unconfirmed(&self, client: u32) -> bool {
        self.unconfirmed.requests.iter().rev().any(|(id, of)| *of == client && self.gated.contains_key(id))
    }

    /// Whether the node that opened it may have `pipeline-order strict`.
    pub(crate) fn is_strict(&self) -> bool {
        self.settings.is_none_or(|settings| settings.has_strict_pipelines)
    }
}

impl PeerLinks {
    /// Whether a request must wait until its client's earlier ones are confirmed; it is retried then.
    pub(crate) fn awaits_confirmation(
        &mut self,
        env: &Env,
        link_id: SlabId,
        client: u32,
        scope: Scope,
        command: Option<&Command>,
        args: Args<'_>,
    ) -> bool {
        let Some(link) = self.links.get_mut(link_id).filter(|_| orders_by_commit(env)) else { return false };
        let is_ordered = match scope {
            Scope::Multi => true,
            _ if scope == Scope::Keys || scope.is_attempt() => {
                link.is_strict() || command.is_some_and(|command| is_ordered(env, command, args))
            }
            _ => false,
        };
        let waits = is_ordered && link.has_unconfirmed(client);
        link.unconfirmed.is_awaited |= waits;
        env.stat(Counter::ReplicaReadWaits, u64::from(waits));
        waits
    }
}
