//! Pub/sub messages that may not have reached another node. That node disconnects its subscribers, as in a
//! Redis restart, so that they notice.
//!
//! The publisher's node records the channels, and notifies the other node as soon as it is reachable.
//! If it fails before that, a third node does ([`super::messages_at_risk`]).

use crate::base::channels::Channels;
use crate::base::{ReplyTo, Subscriber};
use crate::shared::Mail;
use crate::transaction::multi::is_publish;
use crate::wire::{Message, Notice, Scope};
use crate::worker::env::Env;
use crate::worker::fan_out::FanOuts;
use crate::worker::peer::PeerLinks;
use commands::session::ChannelKind;
use stdx::{NodeId, planted};

/// What one process may have missed.
#[derive(Default)]
pub(crate) struct Missed {
    pub(crate) incarnation: u64,
    pub(crate) channels: Channels,
}

impl PeerLinks {
    /// Records the channels of a request that may not reach `node`, if it carries messages.
    pub(crate) fn note_missed(&mut self, env: &Env, node: NodeId, message: &Message) {
        match message {
            Message::Command(request)
                if request.scope == Scope::Node && request.command().is_some_and(is_publish) =>
            {
                self.note_missed_channels(env, node, std::iter::once(request.argv.iter().nth(1)));
            }
            Message::Notice(Notice::Published { messages, .. }) => {
                self.note_missed_channels(env, node, messages.iter().step_by(2).map(Some));
            }
            Message::Notice(Notice::Missed { channels, .. }) => {
                self.note_missed_channels(env, node, channels.iter());
            }
            _ => {}
        }
    }

    /// Records that `node` may have missed messages on these channels, where `None` stands for all.
    pub(super) fn note_missed_channels<'a>(
        &mut self,
        env: &Env,
        node: NodeId,
        channels: impl Iterator<Item = Option<&'a [u8]>>,
    ) {
        let Some(member) = env.routing.map.member(node) else {
            return;
        };
        let missed = self.missed.entry(node).or_default();
        if missed.incarnation != member.incarnation {
            *missed = Missed { incarnation: member.incarnation, ..Missed::default() };
        }
        for channel in channels {
            if missed.channels.add(channel) {
                self.announcements.add(Some(node), channel);
            }
        }
    }

    /// Records missed messages for all members that are down.
    pub(crate) fn note_missed_by_absent(&mut self, env: &Env, message: &Message) {
        let members = env.routing.map.members.values();
        let absent: Vec<NodeId> = members
            .filter(|it| !it.is_alive() && !it.is_witness() && it.node != env.routing.me)
            .map(|it| it.node)
            .collect();
        absent.into_iter().for_each(|node| self.note_missed(env, node, message));
    }

    /// Records missed messages for an abandoned part of a command over all nodes.
    pub(crate) fn note_missed_part(
        &mut self,
        env: &Env,
        fan_outs: &FanOuts,
        reply_to: ReplyTo,
        message: &Message,
    ) {
        if let Some(node) = fan_outs.node_of_part(reply_to) {
            self.note_missed(env, node, message);
        }
    }
}

/// Disconnects the subscribers that, according to another node, may have missed messages.
pub(crate) fn take_missed(env: &Env, incarnation: u64, channels: &Channels) {
    let own = env.routing.map.member(env.routing.me).map(|member| member.incarnation);
    if own == Some(incarnation) && !planted("keep-who-has-missed-messages") {
        disconnect_subscribers_of(env, channels.iter());
    }
}

/// Disconnects the subscribers of these channels, where `None` stands for all.
pub(crate) fn disconnect_subscribers_of<'a>(env: &Env, channels: impl Iterator<Item = Option<&'a [u8]>>) {
    let registry = &env.shared.registry;
    let mut subscribers = Vec::new();
    for channel in channels {
        let Some(channel) = channel else { return disconnect_subscribers(env, registry.subscribers()) };
        for kind in [ChannelKind::Channel, ChannelKind::Shard] {
            subscribers.extend(registry.receivers(kind, channel, &[]).into_iter().map(|it| it.to));
        }
    }
    disconnect_subscribers(env, subscribers);
}

pub(super) fn disconnect_subscribers(env: &Env, mut subscribers: Vec<Subscriber>) {
    subscribers.sort_unstable_by_key(|it| (it.worker, it.connection.index, it.connection.generation));
    subscribers.dedup();
    if !subscribers.is_empty() {
        tracing::warn!(
            clients = subscribers.len(),
            "subscribers may have missed messages of another node: disconnected"
        );
    }
    subscribers.into_iter().for_each(|it| env.node.post(usize::from(it.worker), Mail::Kill(it.connection)));
}
