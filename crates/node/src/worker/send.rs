//! Puts requests and notices on the links to other nodes.

mod announcements;
mod cancel;
pub(crate) mod correlation;
pub(crate) mod events;
mod overtaken_reads;
mod subscriptions;

use crate::base::{Counter, Owner, ReplyTo, SlabId};
use crate::wire::frame::Argv;
use crate::wire::query::Query;
use crate::wire::{Message, Request, Scope};
use crate::worker::blocked::BlockedCommands;
use crate::worker::env::Env;
use crate::worker::fan_out::FanOuts;
use crate::worker::notify::Notifications;
use crate::worker::notify::tracking::Part;
use crate::worker::peer::forwards::tag_of;
use crate::worker::peer::{Forward, PeerLinks};
use crate::worker::queues::Queues;
use crate::worker::request::Routes;
use stdx::Mono;

/// Puts requests on links. It runs no command and handles no response.
pub(crate) struct Sender<'w> {
    pub(crate) peers: &'w mut PeerLinks,
    pub(crate) env: &'w Env,
    pub(crate) queues: &'w mut Queues,
    pub(crate) notify: &'w mut Notifications,
    pub(crate) fan_outs: &'w FanOuts,
    pub(crate) blocking: &'w BlockedCommands,
}

impl Sender<'_> {
    /// Forwards a request; its response will be delivered to `reply_to`.
    pub(crate) fn forward(
        &mut self,
        link: SlabId,
        routes: Routes,
        message: Message,
        reply_to: ReplyTo,
        deadline: Mono,
    ) -> SlabId {
        let tracking = self.peers.ids.track(self.env, &message);
        // A transaction message without routes is about the sender itself.
        if !matches!((&message, &routes[..]), (Message::Query(_), _) | (Message::Transaction(_), [])) {
            self.send_monitor_state(link);
            self.env.stat(Counter::Forwarded, 1);
        }
        if let Some(request) = message.as_command().filter(|it| !it.scripts.is_empty()) {
            for query in self.peers.announce_scripts(link, &request.scripts) {
                self.tell(link, Message::Query(query));
            }
        }
        let root = self.fan_outs.root(reply_to);
        let part_of = match (reply_to.owner, root.owner) {
            _ if matches!(message, Message::Transaction(_)) => None,
            (Owner::FanOut(_), Owner::Connection(connection)) => Some(connection),
            _ => None,
        };
        let key = self.peers.add_forward(Forward {
            message,
            routes,
            reply_to,
            link,
            deadline,
            part_of,
            batch: None,
            tracking,
        });
        let id = key.to_bits();
        self.notify.note_part(self.fan_outs, Part::Request(id), reply_to);
        let client = self.fan_outs.root(self.blocking.client_of(root)).owner;
        let tag = tag_of(client);
        if let Owner::Connection(conn_id) = client {
            self.order_with_reads(conn_id, key, tag);
        }
        self.peers.send_request(self.env, key, tag);
        self.peers.queue_link_flush(self.queues, link);
        key
    }

    /// Tells a peer, ahead of the next request, that this node has got or lost its MONITOR clients.
    pub(super) fn send_monitor_state(&mut self, link_id: SlabId) {
        let is_monitored = self.env.node.is_monitored();
        if let Some(link) = self.peers.link_mut(link_id)
            && std::mem::replace(&mut link.is_monitored, is_monitored) != is_monitored
        {
            self.tell(link_id, Message::Query(Query::Monitored(is_monitored)));
        }
    }

    /// Sends the scripts loaded cluster-wide to a node that may have just started.
    pub(crate) fn tell_scripts_to(&mut self, link: SlabId) {
        // One of the workers is enough.
        if self.env.index != 0 {
            return;
        }
        let loaded = self.env.shared.scripts.lock().loaded();
        for script in loaded {
            let argv = Argv::copy_of(&[&b"SCRIPT"[..], b"LOAD", script.body()]);
            self.tell(link, Request::internal(Scope::Node, argv).into());
        }
    }

    /// Once a second: gives the scripts that `EVAL` has brought to the next member.
    pub(crate) fn back_up_scripts(&mut self) {
        let (map, me) = (&self.env.routing.map, self.env.routing.me);
        let next = map.partners_of(me).map(|member| member.node).min_by_key(|node| (*node < me, *node));
        if map.feature_level() >= cluster::FeatureLevel::V0_2
            && let Some(link) = next.and_then(|node| self.peers.link_to(node))
        {
            let texts = self.env.shared.scripts.take_for_backup();
            if !texts.bytes.is_empty() {
                self.tell(link, Message::Query(Query::KeepScripts { texts }));
            }
        }
    }
}
