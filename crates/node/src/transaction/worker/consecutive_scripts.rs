//! The scripts that a client sends behind one which needs a transaction join that, as long as it has not begun.
//!
//! Each would otherwise wait a round trip for the one before. That holds for a connection of this node, and for a
//! client of another node whose scripts are forwarded here. The group is taken apart like one of several clients, so
//! each script succeeds or fails by itself.

use super::Transactions;
use super::group::Group;
use super::member::Member;
use crate::base::{Owner, SlabId};
use crate::worker::env::Env;
use std::collections::HashMap;

/// A connection, or a link and the number of a client on it.
pub(crate) type Client = (Owner, u32);

/// The groups that take further scripts, each with the number of those that the client has in it.
#[derive(Default)]
pub(super) struct ConsecutiveScripts(HashMap<Client, (SlabId, u32)>);

impl ConsecutiveScripts {
    /// A script of this client has joined a group.
    pub(super) fn note_joined(&mut self, env: &Env, client: Client, group: SlabId) {
        let is_one_client = matches!(client, (Owner::Connection(_), _) | (Owner::Link(_), 1..));
        let before = self.0.remove(&client).filter(|(other, _)| *other == group);
        // The events of one transaction have no order between its partitions.
        if is_one_client && env.routing.has_partners() && !env.wanted_events().tells_commands() {
            self.0.insert(client, (group, before.map_or(0, |(_, joined)| joined) + 1));
        }
    }

    /// A group takes no more requests.
    pub(super) fn close(&mut self, group: SlabId, members: &[Member]) {
        for client in members.iter().filter(|it| it.is_script()).map(Member::client) {
            if self.0.get(&client).is_some_and(|(other, _)| *other == group) {
                self.0.remove(&client);
            }
        }
    }
}

impl Transactions {
    /// The group that the next script of a client joins.
    #[inline]
    pub(crate) fn group_for_script_of(&self, client: Client) -> Option<SlabId> {
        let (key, _) = *self.consecutive_scripts.0.get(&client)?;
        self.group(key).is_some_and(Group::is_open).then_some(key)
    }

    /// Whether there is one, and it has all of the client's requests that are `waiting` at this worker.
    pub(crate) fn takes_script_of(&self, client: Client, waiting: u32) -> bool {
        self.consecutive_scripts.0.get(&client).is_some_and(|(_, joined)| *joined == waiting)
            && self.group_for_script_of(client).is_some()
    }
}
