//! Pub/sub messages that may not have reached another node. That node disconnects its subscribers, as in a
//! Redis restart, so that they notice.
//!
//! The publisher's node records the channels, and notifies the other node as soon as it is reachable.
//! If it fails before that, a third node does ([`super::messages_at_risk`]).

use crate::base::channels::Channels;
use crate::base::{ReplyTo, Subscriber};
use crate::shared::Mail;
use crate::wire::frame::Argv;
use crate::wire::{Notice, Request, Scope};
use crate::worker::{Env, MultiNodeOps, PeerLinks, Sender};
use commands::Args;
use commands::session::ChannelKind;
use stdx::{NodeId, planted};

/// What one process may have missed.
#[derive(Default)]
pub(crate) struct Missed {
    incarnation: u64,
    channels: Channels,
}

impl Sender<'_> {
    /// Notifies the nodes that are reachable again. A process that has ended has no subscribers left.
    pub(crate) fn tell_missed(&mut self) {
        for (node, missed) in std::mem::take(&mut self.peers.missed) {
            let member =
                self.env.routing.map.member(node).filter(|member| member.incarnation == missed.incarnation);
            let Some(is_alive) = member.map(cluster::Member::is_alive) else { continue };
            let Some(hop) = is_alive.then(|| self.next_hop(node, self.env.discarded_reply())).flatten()
            else {
                self.peers.missed.insert(node, missed);
                continue;
            };
            let mut argv = Argv::copy_of(&[&missed.incarnation.to_le_bytes()]);
            missed.channels.iter().flatten().for_each(|channel| argv.push(channel));
            self.tell(hop, Scope::Notice(Notice::Missed), argv);
        }
        self.announce_on_new_links();
    }
}

impl Env {
    /// Disconnects the subscribers that, according to another node, may have missed messages.
    pub(crate) fn take_missed(&self, args: Args<'_>) {
        let own = self.routing.map.member(self.routing.me).map(|member| member.incarnation.to_le_bytes());
        if own.is_none_or(|own| own != args.name()) || planted("keep-who-has-missed-messages") {
            return;
        }
        let all = (args.len() == 1).then_some(None);
        self.disconnect_subscribers_of(args.tail(1).iter().copied().map(Some).chain(all));
    }

    /// Disconnects the subscribers of these channels, where `None` stands for all.
    pub(super) fn disconnect_subscribers_of<'a>(&self, channels: impl Iterator<Item = Option<&'a [u8]>>) {
        let (registry, mut subscribers) = (&self.shared.registry, Vec::new());
        for channel in channels {
            let Some(channel) = channel else { return self.disconnect_subscribers(registry.subscribers()) };
            for kind in [ChannelKind::Channel, ChannelKind::Shard] {
                subscribers.extend(registry.receivers(kind, channel, &[]).into_iter().map(|it| it.to));
            }
        }
        self.disconnect_subscribers(subscribers);
    }

    pub(super) fn disconnect_subscribers(&self, mut subscribers: Vec<Subscriber>) {
        subscribers.sort_unstable_by_key(|it| (it.worker, it.connection.index, it.connection.generation));
        subscribers.dedup();
        if !subscribers.is_empty() {
            tracing::warn!(
                clients = subscribers.len(),
                "subscribers may have missed messages of another node: disconnected"
            );
        }
        subscribers
            .into_iter()
            .for_each(|it| self.shared.post(usize::from(it.worker), Mail::Kill(it.connection)));
    }
}

impl PeerLinks {
    /// Records the channels of a request that may not reach `node`, if it carries messages.
    pub(crate) fn note_missed(&mut self, env: &Env, node: NodeId, request: &Request) {
        self.note_missed_args(env, node, request.scope, &request.argv.iter().collect::<Vec<_>>());
    }

    /// Like `note_missed`, given the request's scope and arguments.
    pub(crate) fn note_missed_args(&mut self, env: &Env, node: NodeId, scope: Scope, argv: &[&[u8]]) {
        let is_publish =
            |name: &[u8]| name.eq_ignore_ascii_case(b"publish") || name.eq_ignore_ascii_case(b"spublish");
        let (channels, step) = match (scope, argv) {
            (Scope::Node, [name, rest @ ..]) if is_publish(name) => (rest, 2),
            (Scope::Notice(Notice::Event | Notice::ShardMessage), _) => (argv, 2),
            (Scope::Notice(Notice::Missed), [_, rest @ ..]) => (rest, 1),
            _ => return,
        };
        let all = channels.is_empty().then_some(None);
        self.note_missed_channels(env, node, channels.iter().copied().step_by(step).map(Some).chain(all));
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
    pub(crate) fn note_missed_by_absent(&mut self, env: &Env, scope: Scope, argv: &[&[u8]]) {
        let members = env.routing.map.members.values();
        let absent: Vec<NodeId> = members
            .filter(|it| !it.is_alive() && !it.is_witness() && it.node != env.routing.me)
            .map(|it| it.node)
            .collect();
        absent.into_iter().for_each(|node| self.note_missed_args(env, node, scope, argv));
    }

    /// Records missed messages for an abandoned part of a command over all nodes.
    pub(crate) fn note_missed_part(
        &mut self,
        env: &Env,
        multi_node_ops: &MultiNodeOps,
        reply_to: ReplyTo,
        request: &Request,
    ) {
        if let Some(node) = multi_node_ops.node_of_part(reply_to) {
            self.note_missed(env, node, request);
        }
    }
}
