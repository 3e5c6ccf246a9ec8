//! Pub/sub messages that may not have reached another node. That node disconnects its subscribers, as in a
//! Redis restart, so that they notice.
//!
//! The publisher's node records the channels, and notifies the other node as soon as it is reachable.

use crate::base::ReplyTo;
use crate::shared::Mail;
use crate::wire::frame::Argv;
use crate::wire::{Notice, Request, Scope};
use crate::worker::{Env, MultiNodeOps, PeerLinks, Sender};
use commands::Args;
use commands::session::ChannelKind;
use std::collections::BTreeSet;
use stdx::{NodeId, planted};

/// Most bytes of channel names that are remembered for one node. Beyond that, all channels count as missed.
const NAMES_BYTES_MAX: usize = 64 * 1024;

/// What one process may have missed.
#[derive(Default)]
pub(crate) struct Missed {
    incarnation: u64,
    channels: BTreeSet<Vec<u8>>,
    names_bytes: usize,
}

impl Missed {
    fn is_all(&self) -> bool {
        self.names_bytes > NAMES_BYTES_MAX
    }

    fn add(&mut self, channel: &[u8]) {
        if !self.is_all() && !self.channels.contains(channel) {
            self.names_bytes += channel.len() + size_of::<Vec<u8>>();
            self.channels.insert(channel.to_vec());
        }
    }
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
            missed.channels.iter().filter(|_| !missed.is_all()).for_each(|channel| argv.push(channel));
            self.tell(hop, Scope::Notice(Notice::Missed), argv);
        }
    }
}

impl Env {
    /// Disconnects the subscribers that, according to another node, may have missed messages.
    pub(crate) fn take_missed(&self, args: Args<'_>) {
        let own = self.routing.map.member(self.routing.me).map(|member| member.incarnation.to_le_bytes());
        if own.is_none_or(|own| own != args.name()) || planted("keep-who-has-missed-messages") {
            return;
        }
        let registry = &self.shared.registry;
        let mut subscribers = if args.len() == 1 { registry.subscribers() } else { Vec::new() };
        for (kind, channel) in args
            .tail(1)
            .iter()
            .flat_map(|channel| [(ChannelKind::Channel, channel), (ChannelKind::Shard, channel)])
        {
            subscribers
                .extend(registry.receivers(kind, channel, &[]).into_iter().map(|outgoing| outgoing.to));
        }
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
        let Some(member) = env.routing.map.member(node).filter(|_| env.shared.has_flow_control()) else {
            return;
        };
        let missed = self.missed.entry(node).or_default();
        if missed.incarnation != member.incarnation {
            *missed = Missed { incarnation: member.incarnation, ..Missed::default() };
        }
        channels.iter().step_by(step).for_each(|channel| missed.add(channel));
        if channels.is_empty() {
            missed.names_bytes = usize::MAX;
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
