//! Keyspace events: from the primary of a key to the subscribers on every node, at most once, in order for each key.
//!
//! While events of commands are published, every command that writes takes the ordinary way, one by one, and its effects are encoded even if nobody
//! else wants them. One worker of the node publishes them all, so that they stay in order: what has happened by the end of a turn goes
//! to each node in one request. What scripts have published goes in the same way, but from the worker that ran them.

use crate::base::reply_to::{Owner, ReplyTo};
use crate::base::slab::SlabId;
use crate::shared::mail::Mail;
use crate::wire::frame::{Argv, Request, Scope};
use crate::worker::Worker;
use crate::worker::blocking::primary::split_last;
use crate::worker::route::dispatch::Routes;
use commands::Args;
use commands::events::Events;
use commands::session::ChannelKind;
use protocol::Version;
use stdx::NodeId;

/// The directive that says which events there are.
const DIRECTIVE: &str = "notify-keyspace-events";
/// Behind the letters: only if the node that is told wants no events yet.
const UNLESS_SET: &[u8] = b"unless-set";
/// The worker that tells other nodes and this one's subscribers of events: what came from several would come in any order.
const PUBLISHER: usize = 0;

impl Worker {
    /// Publishes what has happened since the last turn.
    pub(crate) fn publish_events(&mut self) {
        let events = self.shared.events();
        if events.is_on() && self.index != PUBLISHER {
            if !self.shared.happened.lock().is_empty() {
                // It looks for them at the end of its turn.
                self.shared.post(PUBLISHER, Mail::Publish(Vec::new()));
            }
        } else if events.is_on() {
            let happened = std::mem::take(&mut *self.shared.happened.lock());
            for event in happened {
                event.messages(events, &mut |channel, message| {
                    let receivers = self.shared.registry.receivers(ChannelKind::Channel, channel, message);
                    self.outgoing.extend(receivers);
                    // Subscribers that know the cluster listen to every node.
                    if !self.limits.redirects {
                        self.published.add(false, channel, message);
                    }
                });
            }
        }
        for scope in [Scope::Event, Scope::ShardMessage] {
            let words = match scope {
                Scope::Event => &mut self.published.channels,
                _ => &mut self.published.shards,
            };
            if words.len_bytes() > 0 {
                let words = std::mem::take(words);
                self.tell_nodes(scope, &words);
            }
        }
    }

    /// Another node tells something.
    pub(crate) fn take_message(&mut self, scope: Scope, args: Args<'_>) {
        match scope {
            Scope::Event => self.take_published(ChannelKind::Channel, args),
            Scope::ShardMessage => self.take_published(ChannelKind::Shard, args),
            Scope::Missed => self.take_missed(args),
            Scope::Refused => self.take_refused(args),
            _ => self.take_wanted_events(args),
        }
    }

    /// Messages that another node has published: channels and messages in turns.
    fn take_published(&mut self, kind: ChannelKind, args: Args<'_>) {
        for pair in args.as_slice().chunks_exact(2) {
            self.outgoing.extend(self.shared.registry.receivers(kind, pair[0], pair[1]));
        }
    }

    /// Tells all other nodes which events are wanted: whoever asked this node asked the cluster.
    pub(crate) fn tell_wanted_events(&mut self) {
        let asked_at = self.shared.events_asked_at.lock();
        // From the configuration itself: a worker that has read the former one may just have taken that over.
        let letters = self.shared.platform.limits().events.letters();
        let words = Argv::copy_of(&[letters.as_bytes(), &asked_at.to_le_bytes()]);
        drop(asked_at);
        self.tell_nodes(Scope::Wanted, &words);
    }

    /// Tells a node that may have been started just now, and does not know what was asked of the others.
    pub(crate) fn tell_wanted_events_to(&mut self, link: SlabId) {
        let events = self.shared.events();
        if events.is_on() {
            self.tell(link, Scope::Wanted, Argv::copy_of(&[events.letters().as_bytes(), UNLESS_SET]));
        }
    }

    /// Another node was told which events are wanted. Of wishes that cross on their ways, the later one holds at every node.
    fn take_wanted_events(&mut self, args: Args<'_>) {
        let (mut asked_at, ours) = (self.shared.events_asked_at.lock(), self.shared.platform.limits().events);
        if args.get(1) == Some(UNLESS_SET) && ours.is_on() {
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
        self.shared.refresh_events();
    }

    /// Sends a request to every other node that is alive and linked; nobody waits for the answers.
    fn tell_nodes(&mut self, scope: Scope, words: &Argv) {
        let partners = self.routing.map.partners_of(self.routing.me);
        let nodes: Vec<NodeId> = partners.map(|member| member.node).collect();
        for node in nodes {
            match self.link_to(node) {
                Some(link) => self.tell(link, scope, words.clone()),
                None => self.note_missed_words(node, scope, &words.iter().collect::<Vec<_>>()),
            }
        }
        if self.routing.has_absent {
            self.note_missed_by_absent(scope, &words.iter().collect::<Vec<_>>());
        }
    }

    /// Sends a request for whose answer nobody waits.
    pub(crate) fn tell(&mut self, link: SlabId, scope: Scope, words: Argv) {
        let (version, partitions) = (Version::Resp2, Vec::new());
        let request = Request { scope, db: 0, version, touch: false, partitions, words };
        let discarded_reply = self.discarded_reply();
        self.forward(link, Routes::new(), request, discarded_reply, self.deadline());
    }

    /// A target that nobody has.
    pub(crate) fn discarded_reply(&self) -> ReplyTo {
        self.reply_to(Owner::Call(SlabId { index: u32::MAX, generation: 0 }), 0)
    }

    /// Which events are published, if any.
    pub(crate) fn wanted_events(&self) -> Events {
        self.shared.events()
    }
}
