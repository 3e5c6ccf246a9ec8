//! The Pub/Sub subscriptions of this node.
//!
//! One registry serves all workers: a publisher looks up the subscribers and hands each worker its share. A
//! worker encodes the message for its own subscribers, since only it knows their protocol versions.

use crate::base::{Argv, ArgvIter, SlabId};
use commands::events::{Audience, Audiences};
use commands::glob;
use commands::session::ChannelKind;
use parking_lot::{Mutex, RwLock};
use std::collections::HashMap;
use std::sync::Arc;

/// The kinds of messages in [`Published`].
const CHANNEL: &[u8] = b"c";
const SHARD: &[u8] = b"s";

/// A subscriber's worker and connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Subscriber {
    pub(crate) worker: u16,
    pub(crate) connection: SlabId,
}

/// One message for one subscriber.
#[derive(Clone, Debug)]
pub(crate) struct Outgoing {
    pub(crate) to: Subscriber,
    pub(crate) kind: ChannelKind,
    /// The pattern that matched, for `ChannelKind::Pattern`.
    pub(crate) pattern: Option<Arc<[u8]>>,
    pub(crate) channel: Arc<[u8]>,
    pub(crate) message: Arc<[u8]>,
    /// A keyspace event of another node, which the clients of a shard do not get.
    pub(crate) is_remote_event: bool,
}

/// What scripts and `MULTI`s have published, in order: for each message its kind, channel and payload.
#[derive(Debug, Default)]
pub(crate) struct Published(Argv);

impl Published {
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.0.count == 0
    }

    pub(crate) fn add(&mut self, kind: ChannelKind, channel: &[u8], payload: &[u8]) {
        self.0.push(if kind == ChannelKind::Shard { SHARD } else { CHANNEL });
        self.0.push(channel);
        self.0.push(payload);
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0.bytes
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = PublishedMessage<'_>> {
        PublishedMessage::all_in(self.as_bytes())
    }
}

/// One of those messages.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct PublishedMessage<'a> {
    pub(crate) kind: ChannelKind,
    pub(crate) channel: &'a [u8],
    pub(crate) payload: &'a [u8],
}

impl<'a> PublishedMessage<'a> {
    /// Decodes [`Published::as_bytes`].
    pub(crate) fn all_in(bytes: &'a [u8]) -> impl Iterator<Item = PublishedMessage<'a>> {
        let mut fields = ArgvIter { bytes };
        std::iter::from_fn(move || {
            let kind = if fields.next()? == SHARD { ChannelKind::Shard } else { ChannelKind::Channel };
            Some(PublishedMessage { kind, channel: fields.next()?, payload: fields.next()? })
        })
    }
}

type Names = HashMap<Arc<[u8]>, Vec<Subscriber>>;

/// All subscriptions of the node.
#[derive(Debug, Default)]
pub(crate) struct Registry {
    channels: RwLock<Names>,
    patterns: RwLock<Names>,
    shards: RwLock<Names>,
    audiences: Mutex<Audiences>,
    /// By worker: the messages for its subscribers. One lock for all gives them one order.
    undelivered: Mutex<Vec<Vec<Outgoing>>>,
}

impl Registry {
    fn names(&self, kind: ChannelKind) -> &RwLock<Names> {
        match kind {
            ChannelKind::Channel => &self.channels,
            ChannelKind::Pattern => &self.patterns,
            ChannelKind::Shard => &self.shards,
        }
    }

    pub(crate) fn subscribe(&self, kind: ChannelKind, name: &[u8], who: Subscriber) {
        let mut names = self.names(kind).write();
        let subscribers = names.entry(name.into()).or_default();
        if !subscribers.contains(&who) {
            subscribers.push(who);
            self.audiences.lock().count(kind, name, true);
        }
    }

    pub(crate) fn unsubscribe(&self, kind: ChannelKind, name: &[u8], who: Subscriber) {
        let mut names = self.names(kind).write();
        if let Some(subscribers) = names.get_mut(name)
            && let Some(at) = subscribers.iter().position(|other| *other == who)
        {
            subscribers.remove(at);
            self.audiences.lock().count(kind, name, false);
            if subscribers.is_empty() {
                names.remove(name);
            }
        }
    }

    /// The subscribers on this node that get a message published on `channel`.
    pub(crate) fn receivers(&self, kind: ChannelKind, channel: &[u8], message: &[u8]) -> Vec<Outgoing> {
        let mut out = Vec::new();
        let mut channel_copy: Option<Arc<[u8]>> = None;
        let mut message_copy: Option<Arc<[u8]>> = None;
        let mut add = |to: Subscriber, kind, pattern: Option<Arc<[u8]>>| {
            let channel = Arc::clone(channel_copy.get_or_insert_with(|| channel.into()));
            let message = Arc::clone(message_copy.get_or_insert_with(|| message.into()));
            out.push(Outgoing { to, kind, pattern, channel, message, is_remote_event: false });
        };
        if let Some(subscribers) = self.names(kind).read().get(channel) {
            subscribers.iter().for_each(|to| add(*to, kind, None));
        }
        if kind == ChannelKind::Channel {
            for (pattern, subscribers) in self.patterns.read().iter() {
                if glob::matches(pattern, channel) {
                    subscribers
                        .iter()
                        .for_each(|to| add(*to, ChannelKind::Pattern, Some(Arc::clone(pattern))));
                }
            }
        }
        out
    }

    /// Queues messages for the workers of their subscribers, which fixes their order. Returns the workers that had
    /// none before, and so have to be woken.
    pub(crate) fn queue(&self, messages: Vec<Outgoing>) -> Vec<u16> {
        let mut idle = Vec::new();
        let mut undelivered = self.undelivered.lock();
        for message in messages {
            let at = usize::from(message.to.worker);
            if undelivered.len() <= at {
                undelivered.resize_with(at + 1, Vec::new);
            }
            if undelivered[at].is_empty() {
                idle.push(message.to.worker);
            }
            undelivered[at].push(message);
        }
        idle
    }

    /// Takes the messages that are queued for a worker.
    pub(crate) fn take_queued(&self, worker: usize) -> Vec<Outgoing> {
        self.undelivered.lock().get_mut(worker).map(std::mem::take).unwrap_or_default()
    }

    /// How many [`Registry::receivers`] there are.
    pub(crate) fn count_receivers(&self, kind: ChannelKind, channel: &[u8]) -> u64 {
        let patterns = self.patterns.read();
        let matching =
            patterns.iter().filter(|(it, _)| kind == ChannelKind::Channel && glob::matches(it, channel));
        let by_pattern: usize = matching.map(|(_, subscribers)| subscribers.len()).sum();
        drop(patterns);
        self.count(kind, channel) + by_pattern as u64
    }

    /// All subscribers, once for each subscription.
    pub(crate) fn subscribers(&self) -> Vec<Subscriber> {
        let of =
            |names: &RwLock<Names>| -> Vec<Subscriber> { names.read().values().flatten().copied().collect() };
        [&self.channels, &self.patterns, &self.shards].into_iter().flat_map(of).collect()
    }

    /// The keyspace events that the subscribers can hear.
    pub(crate) fn audience(&self) -> Audience {
        self.audiences.lock().widest()
    }

    /// The subscribers that can hear any.
    pub(crate) fn subscribers_of_events(&self) -> Vec<Subscriber> {
        let mut all = Vec::new();
        for kind in [ChannelKind::Channel, ChannelKind::Pattern] {
            for (name, subscribers) in self.names(kind).read().iter() {
                all.extend(subscribers.iter().filter(|_| Audience::of(kind, name) != Audience::Nobody));
            }
        }
        all
    }

    /// The subscriptions of one worker's clients; a name appears once for each.
    pub(crate) fn of_worker(&self, worker: u16) -> Vec<(ChannelKind, Arc<[u8]>)> {
        let mut all = Vec::new();
        for kind in [ChannelKind::Channel, ChannelKind::Pattern, ChannelKind::Shard] {
            for (name, subscribers) in self.names(kind).read().iter() {
                all.extend(
                    subscribers.iter().filter(|it| it.worker == worker).map(|_| (kind, Arc::clone(name))),
                );
            }
        }
        all
    }

    pub(crate) fn subscribed(&self, kind: ChannelKind) -> Vec<Vec<u8>> {
        self.names(kind).read().keys().map(|name| name.to_vec()).collect()
    }

    pub(crate) fn count(&self, kind: ChannelKind, name: &[u8]) -> u64 {
        self.names(kind).read().get(name).map_or(0, |subscribers| subscribers.len() as u64)
    }

    pub(crate) fn len(&self, kind: ChannelKind) -> u64 {
        self.names(kind).read().len() as u64
    }
}
