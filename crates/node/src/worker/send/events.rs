//! Keyspace events: from a key's primary to the subscribers on every node, at most once, in order per key.
//!
//! While a client can hear command events, every write takes the general path, and its effects are always encoded. One
//! worker per node publishes all events, to keep them in order: those of a turn go to each node in one
//! request.

use crate::base::{Argv, Published, SlabId};
use crate::shared::Mail;
use crate::wire::message::RenameMark;
use crate::wire::{Message, Notice};
use crate::worker::request::{Routes, log_denial};
use crate::worker::send::Sender;
use cluster::FeatureLevel;
use commands::acl::Refused;
use commands::events::{Event, Events};
use commands::session::ChannelKind;
use stdx::NodeId;

/// The one worker that publishes events, locally and to other nodes: several would reorder them.
pub(crate) const PUBLISHER: usize = 0;

impl Sender<'_> {
    /// Sends a message and discards the reply.
    pub(crate) fn tell(&mut self, link: SlabId, message: Message) {
        self.forward(link, Routes::new(), message, self.env.discarded_reply(), self.env.deadline());
    }

    /// Sends a notice to every other node that is alive and can be reached, and discards the replies.
    fn tell_nodes(&mut self, notice: Notice) {
        let message = Message::Notice(notice);
        let partners = self.env.routing.map.partners_of(self.env.routing.me);
        let nodes: Vec<NodeId> = partners.map(|member| member.node).collect();
        for node in nodes {
            match self.peers.link_to(node) {
                Some(link) => self.tell(link, message.clone()),
                None => self.peers.note_missed(self.env, node, &message),
            }
        }
        if self.env.routing.has_absent {
            self.peers.note_missed_by_absent(self.env, &message);
        }
    }

    /// Sends the event setting to all other nodes: CONFIG SET on one node applies it to the cluster.
    pub(crate) fn tell_wanted_events(&mut self) {
        let asked_at = self.env.node.events.configured_at.lock();
        // Read the configuration itself: another worker may just have cached the previous value.
        let letters = self.env.node.platform.limits().events.letters();
        let notice = Notice::EventsWanted { letters: letters.into_bytes(), set_at: Some(*asked_at) };
        drop(asked_at);
        self.tell_nodes(notice);
    }

    /// Sends the event setting to a node that may have just started and missed it.
    pub(crate) fn tell_wanted_events_to(&mut self, link: SlabId) {
        let events = self.env.node.platform.limits().events;
        if events.is_on() {
            let notice = Notice::EventsWanted { letters: events.letters().into_bytes(), set_at: None };
            self.tell(link, Message::Notice(notice));
        }
    }

    /// Publishes what has happened since the last turn.
    pub(crate) fn publish_events(&mut self) {
        let events = self.env.node.events.enabled();
        if events.is_on() && self.env.index != PUBLISHER {
            if !self.env.node.events.unpublished.lock().is_empty() {
                // The publisher checks for events at the end of its turn.
                self.env.node.post(PUBLISHER, Mail::Publish(Vec::new()));
            }
        } else if events.is_on() {
            let happened = std::mem::take(&mut *self.env.node.events.unpublished.lock());
            happened.into_iter().for_each(|event| self.notify.held_events.push(self.env, event));
            while let Some(event) = self.notify.held_events.pop(self.env) {
                self.publish_event(&event, events);
            }
        } else {
            self.notify.held_events.clear();
        }
        self.send_published();
    }

    /// Shows the events that have waited too long for the other half of a rename.
    pub(crate) fn time_out_renames(&mut self) {
        self.notify.renames.time_out(self.env.now, &mut self.queues.outgoing.messages);
    }

    fn publish_event(&mut self, event: &Event, events: Events) {
        // Cluster-aware subscribers subscribe on every node.
        let is_for_all = !self.env.limits.redirects;
        let rename_id = event
            .rename_id
            .filter(|_| is_for_all && self.env.routing.map.feature_level() >= FeatureLevel::V0_2);
        if let Some(id) = rename_id.filter(|_| event.is_rename_to()) {
            self.mark_rename(event, RenameMark::To(id));
        }
        event.messages(events, &mut |channel, message| {
            let receivers = self.env.shared.registry.receivers(ChannelKind::Channel, channel, message);
            self.notify.renames.show(channel, message, receivers, &mut self.queues.outgoing.messages);
            if is_for_all {
                self.notify.unsent_events.push(channel);
                self.notify.unsent_events.push(message);
            }
        });
        if let Some(id) = rename_id.filter(|_| event.is_rename_from()) {
            self.mark_rename(event, RenameMark::From(id));
        }
    }

    /// Puts a mark behind the events so far, on all nodes.
    fn mark_rename(&mut self, event: &Event, mark: RenameMark) {
        self.notify.renames.mark(
            (event.db, event.key.clone()),
            mark,
            self.env.now,
            &mut self.queues.outgoing.messages,
        );
        self.send_published();
        self.tell_nodes(Notice::Rename { mark, db: event.db, key: event.key.clone() });
    }

    /// Sends the events that have been collected for the other nodes.
    #[inline]
    fn send_published(&mut self) {
        if self.notify.unsent_events.count > 0 {
            let messages = std::mem::take(&mut self.notify.unsent_events);
            self.tell_nodes(Notice::Published { is_shard: false, messages });
        }
    }

    /// Reports an ACL denial in a script to the node at the other end of `link`, whose client ran it.
    pub(crate) fn report_denial(&mut self, link: SlabId, refused: Refused) {
        match self.peers.link(link).and_then(|link| self.peers.link_to(link.peer.node)) {
            Some(link) => self.tell(link, Message::Notice(Notice::Denial(refused))),
            None => log_denial(self.env, refused),
        }
    }

    /// Sends the pending events, and the channels that have come to be at risk.
    #[inline]
    pub(crate) fn send_messages(&mut self) {
        self.publish_events();
        self.announce_new_channels();
    }

    /// Below feature level 9: sends a committed transaction's messages, which no record keeps.
    pub(crate) fn tell_messages(&mut self, published: &Published) {
        for kind in [ChannelKind::Channel, ChannelKind::Shard] {
            let mut messages = Argv::default();
            for message in published.iter().filter(|it| it.kind == kind) {
                messages.push(message.channel);
                messages.push(message.payload);
            }
            if messages.count > 0 {
                self.tell_nodes(Notice::Published { is_shard: kind == ChannelKind::Shard, messages });
            }
        }
    }
}
