//! The requests that a client sends behind one which needs a transaction join that, as long as it has not begun.
//! Each would otherwise wait a round trip for the one before.

use super::Transactions;
use super::group::Group;
use super::member::Member;
use crate::base::{IdHasher, Owner, SlabId};
use crate::worker::connection::Connection;
use crate::worker::env::Env;
use std::collections::HashMap;
use std::hash::BuildHasherDefault;

/// A connection, or a link and the number of a client on it.
pub(crate) type Client = (Owner, u32);

/// What follows a request into its group.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Followers {
    /// The pipeline of a connection.
    Commands,
    /// Scripts behind a script, also those that another node forwards. The group is taken apart like one of several
    /// clients, so each succeeds or fails by itself.
    Scripts,
}

/// The group that takes a client's next requests, with the number of those that it has.
#[derive(Default)]
pub(super) struct Joinable(HashMap<Client, (SlabId, Followers, u32), BuildHasherDefault<IdHasher>>);

impl Joinable {
    /// The newest request of a group has joined it.
    pub(super) fn note_joined(&mut self, env: &Env, member: &Member, key: SlabId) {
        let client = member.client();
        let followers = match client {
            // The events of one transaction have no order between its partitions.
            (Owner::Connection(_), _) | (Owner::Link(_), 1..) if member.is_script() => {
                (env.routing.has_partners() && !env.wanted_events().tells_commands())
                    .then_some(Followers::Scripts)
            }
            (Owner::Connection(_), _) if !member.has_scripts() || member.pipelined.is_some() => {
                Some(Followers::Commands)
            }
            _ => None,
        };
        let before = self.0.remove(&client).filter(|it| (it.0, Some(it.1)) == (key, followers));
        if let Some(followers) = followers {
            self.0.insert(client, (key, followers, before.map_or(0, |(_, _, joined)| joined) + 1));
        }
    }

    /// A group takes no more requests.
    pub(super) fn close(&mut self, key: SlabId, group: &Group) {
        for client in group.members.iter().map(Member::client) {
            if self.0.get(&client).is_some_and(|(other, ..)| *other == key) {
                self.0.remove(&client);
            }
        }
    }
}

impl Transactions {
    /// The group, and how many requests of the client it has.
    #[inline]
    fn open_group(&self, client: Client, wanted: Followers) -> Option<(SlabId, u32)> {
        let (key, followers, joined) = *self.joinable.0.get(&client)?;
        (followers == wanted && self.group(key).is_some_and(Group::is_open)).then_some((key, joined))
    }

    /// The group that a request joins behind those of its client.
    pub(super) fn group_to_join(&self, member: &Member) -> Option<SlabId> {
        let wanted = if member.is_script() { Followers::Scripts } else { Followers::Commands };
        Some(self.open_group(member.client(), wanted)?.0)
    }

    /// The command that begins the transaction which the next command of a connection may join.
    pub(crate) fn first_of_open_group(&self, connection: SlabId) -> Option<&'static commands::Command> {
        let (key, _) = self.open_group((Owner::Connection(connection), 0), Followers::Commands)?;
        Some(self.group(key)?.members[0].command)
    }

    /// Whether there is one.
    pub(crate) fn has_open_group(&self, connection: SlabId) -> bool {
        self.open_group((Owner::Connection(connection), 0), Followers::Commands).is_some()
    }

    /// Whether there is one, and it has all deferred commands of the connection.
    pub(crate) fn may_extend_group(&self, conn_id: SlabId, connection: &Connection) -> bool {
        let open = self.open_group((Owner::Connection(conn_id), 0), Followers::Commands);
        open.is_some_and(|(_, joined)| joined == connection.deferred)
    }

    /// Whether a group takes the next script of a client.
    #[inline]
    pub(crate) fn has_group_for_script_of(&self, client: Client) -> bool {
        self.open_group(client, Followers::Scripts).is_some()
    }

    /// Whether one does, and it has all of the client's requests that are `waiting` at this worker.
    pub(crate) fn takes_script_of(&self, client: Client, waiting: u32) -> bool {
        self.open_group(client, Followers::Scripts).is_some_and(|(_, joined)| joined == waiting)
    }
}
