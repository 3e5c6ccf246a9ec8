//! Keyspace events: from a key's primary to the subscribers on every node, at most once, in order per key.
//!
//! While command events are on, every write takes the general path, and its effects are always encoded. One
//! worker per node publishes all events, to keep them in order: those of a turn go to each node in one
//! request. Messages from scripts are sent the same way, but by the worker that ran the script.

use super::renames::Mark;
use crate::base::{Owner, ReplyTo, SlabId};
use crate::shared::Mail;
use crate::wire::frame::Argv;
use crate::wire::{Notice, Request, Scope};
use crate::worker::blocking::primary::split_last;
use crate::worker::{Env, LocalRunner, NextHop, Routes, Sender};
use cluster::FeatureLevel;
use commands::Args;
use commands::acl::Refused;
use commands::events::{Event, Events, database_of_channel};
use commands::session::ChannelKind;
use stdx::NodeId;

/// The directive that selects the events.
const DIRECTIVE: &str = "notify-keyspace-events";
/// Follows the event letters: the receiver applies them only if nothing has set its events yet.
const UNLESS_SET: &[u8] = b"unless-set";
/// The one worker that publishes events, locally and to other nodes: several would reorder them.
const PUBLISHER: usize = 0;

impl Sender<'_> {
    /// Sends a request and discards the reply.
    pub(crate) fn tell(&mut self, hop: impl Into<NextHop>, scope: Scope, argv: Argv) {
        let request = Request::internal(scope, argv);
        self.forward(hop, Routes::new(), request, self.env.discarded_reply(), self.env.deadline());
    }

    /// Sends a request to every other node that is alive and can be reached, and discards the replies.
    fn tell_nodes(&mut self, scope: Scope, argv: &Argv) {
        let partners = self.env.routing.map.partners_of(self.env.routing.me);
        let nodes: Vec<NodeId> = partners.map(|member| member.node).collect();
        for node in nodes {
            match self.next_hop_in_order(node) {
                Some(hop) => self.tell(hop, scope, argv.clone()),
                None => {
                    self.peers.note_missed_args(self.env, node, scope, &argv.iter().collect::<Vec<_>>());
                }
            }
        }
        if self.env.routing.has_absent {
            self.peers.note_missed_by_absent(self.env, scope, &argv.iter().collect::<Vec<_>>());
        }
    }

    /// Sends the event setting to all other nodes: CONFIG SET on one node applies it to the cluster.
    pub(crate) fn tell_wanted_events(&mut self) {
        let asked_at = self.env.shared.events.configured_at.lock();
        // Read the configuration itself: another worker may just have cached the previous value.
        let letters = self.env.shared.platform.limits().events.letters();
        let argv = Argv::copy_of(&[letters.as_bytes(), &asked_at.to_le_bytes()]);
        drop(asked_at);
        self.tell_nodes(Scope::Notice(Notice::Wanted), &argv);
    }

    /// Sends the event setting to a node that may have just started and missed it.
    pub(crate) fn tell_wanted_events_to(&mut self, link: SlabId) {
        let events = self.env.shared.events();
        if events.is_on() {
            self.tell(
                link,
                Scope::Notice(Notice::Wanted),
                Argv::copy_of(&[events.letters().as_bytes(), UNLESS_SET]),
            );
        }
    }

    /// Publishes what has happened since the last turn.
    pub(crate) fn publish_events(&mut self) {
        let events = self.env.shared.events();
        if events.is_on() && self.env.index != PUBLISHER {
            if !self.env.shared.events.unpublished.lock().is_empty() {
                // The publisher checks for events at the end of its turn.
                self.env.shared.post(PUBLISHER, Mail::Publish(Vec::new()));
            }
        } else if events.is_on() {
            let happened = std::mem::take(&mut *self.env.shared.events.unpublished.lock());
            happened.iter().for_each(|event| self.publish_event(event, events));
        }
        self.send_published();
    }

    /// Shows the events that have waited too long for the other half of a rename.
    pub(crate) fn time_out_renames(&mut self) {
        self.notify.renames.time_out(self.env.now, &mut self.queues.outgoing);
    }

    fn publish_event(&mut self, event: &Event, events: Events) {
        // Cluster-aware subscribers subscribe on every node.
        let is_for_all = !self.env.limits.redirects;
        let rename_id = event
            .rename_id
            .filter(|_| is_for_all && self.env.routing.map.feature_level() >= FeatureLevel::V0_2);
        if let Some(id) = rename_id.filter(|_| event.is_rename_to()) {
            self.mark_rename(event, Mark::To(id));
        }
        event.messages(events, &mut |channel, message| {
            let receivers = self.env.shared.registry.receivers(ChannelKind::Channel, channel, message);
            self.notify.renames.show(channel, message, receivers, &mut self.queues.outgoing);
            if is_for_all {
                self.notify.published.add(false, channel, message);
            }
        });
        if let Some(id) = rename_id.filter(|_| event.is_rename_from()) {
            self.mark_rename(event, Mark::From(id));
        }
    }

    /// Puts a mark behind the events so far, on all nodes.
    fn mark_rename(&mut self, event: &Event, mark: Mark) {
        self.notify.renames.mark(
            (event.db, event.key.clone()),
            mark,
            self.env.now,
            &mut self.queues.outgoing,
        );
        self.send_published();
        self.tell_nodes(
            Scope::Notice(Notice::Rename),
            &Argv::copy_of(&[&mark.encode(), &[event.db], &event.key]),
        );
    }

    /// Sends the events and messages that have been collected for the other nodes.
    #[inline]
    fn send_published(&mut self) {
        for scope in [Scope::Notice(Notice::Event), Scope::Notice(Notice::ShardMessage)] {
            let argv = match scope {
                Scope::Notice(Notice::Event) => &mut self.notify.published.channels,
                _ => &mut self.notify.published.shards,
            };
            if argv.len_bytes() > 0 {
                let argv = std::mem::take(argv);
                self.tell_nodes(scope, &argv);
            }
        }
    }

    /// Reports an ACL denial in a script to the node at the other end of `link`, whose client ran it.
    pub(crate) fn report_denial(&mut self, link: SlabId, refused: Refused) {
        match self.peers.link(link).and_then(|link| self.peers.link_to(link.peer.node)) {
            Some(link) => {
                let Refused { reason, object, user, client, .. } = &refused;
                let argv = [reason.name().as_bytes(), object, user, client.as_bytes()];
                self.tell(link, Scope::Notice(Notice::Refused), Argv::copy_of(&argv));
            }
            None => self.env.refused(refused),
        }
    }
}

impl LocalRunner<'_> {
    /// Handles a one-way message from another node.
    pub(crate) fn take_notice(&mut self, notice: Notice, args: Args<'_>) {
        match notice {
            Notice::Event => self.take_published(ChannelKind::Channel, args),
            Notice::ShardMessage => self.take_published(ChannelKind::Shard, args),
            Notice::Missed => self.env.take_missed(args),
            Notice::Refused => self.env.take_refused(args),
            Notice::Wanted => self.env.take_wanted_events(args),
            Notice::Rename if self.env.index != PUBLISHER => self.pass_to_publisher(notice, args.as_slice()),
            Notice::Rename => self.take_rename(args),
        }
    }

    /// One worker orders the events of all nodes, whichever workers have their links.
    fn pass_to_publisher(&self, notice: Notice, argv: &[&[u8]]) {
        self.env.shared.post(PUBLISHER, Mail::Events(notice, Argv::copy_of(argv)));
    }

    fn take_rename(&mut self, args: Args<'_>) {
        let (Some(mark), [_, [db], key]) = (Mark::decode(args.name()), args.as_slice()) else {
            return tracing::warn!("another node has sent a malformed notice of a rename");
        };
        self.notify.renames.mark((*db, key.to_vec()), mark, self.env.now, &mut self.queues.outgoing);
    }

    /// Delivers messages published on another node; `args` alternates channels and messages.
    fn take_published(&mut self, kind: ChannelKind, args: Args<'_>) {
        for pair in args.as_slice().chunks_exact(2) {
            let is_remote_event = kind == ChannelKind::Channel && database_of_channel(pair[0]).is_some();
            if is_remote_event && self.env.index != PUBLISHER {
                self.pass_to_publisher(Notice::Event, pair);
                continue;
            }
            let mut receivers = self.env.shared.registry.receivers(kind, pair[0], pair[1]);
            receivers.iter_mut().for_each(|outgoing| outgoing.is_remote_event = is_remote_event);
            self.notify.renames.show(pair[0], pair[1], receivers, &mut self.queues.outgoing);
        }
    }
}

impl Env {
    /// Applies another node's event setting. Of concurrent settings, the later one wins on every node.
    fn take_wanted_events(&self, args: Args<'_>) {
        let (mut asked_at, ours) =
            (self.shared.events.configured_at.lock(), self.shared.platform.limits().events);
        if args.get(1) == Some(UNLESS_SET) && (ours.is_on() || *asked_at > 0) {
            return;
        }
        if let Some((at, _)) = split_last(args) {
            if (at, args.name()) < (*asked_at, ours.letters().as_bytes()) {
                return;
            }
            *asked_at = at;
        }
        if self.shared.platform.config_set(&[(DIRECTIVE, args.name())]).is_err() {
            tracing::warn!("another node wants keyspace events that this one does not know");
        }
        self.shared.reload_limits();
    }

    /// A `ReplyTo` without a recipient.
    pub(crate) fn discarded_reply(&self) -> ReplyTo {
        self.reply_to(Owner::Call(SlabId { index: u32::MAX, generation: 0 }), 0)
    }

    /// Which events are published, if any.
    pub(crate) fn wanted_events(&self) -> Events {
        self.shared.events()
    }
}
