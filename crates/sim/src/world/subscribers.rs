//! The publishers and subscribers of [`workload::Messages`]. They work in the bursts of the multi-key clients.

use crate::run::ANSWERS_WITHIN;
use crate::world::clients::TIMEOUT;
use crate::world::connection::Connection;
use crate::world::{Event, Place, World};
use cluster::FeatureLevel;
use node::SlabId;
use protocol::Value;
use stdx::Mono;
use workload::{CommandLine, Messages};

const PUBLISHERS: usize = 3;
const SUBSCRIBERS: usize = 2;
/// Transactions of one publisher in one burst.
const TRANSACTIONS_MAX: u64 = 3;
/// Share of bursts before which a subscriber leaves, or one that has left returns. So at times nobody listens.
const LEAVES: f64 = 0.05;
const RETURNS: f64 = 0.3;
/// Share of bursts before which a publisher connects anew.
const RECONNECTS: f64 = 0.2;

#[derive(Default)]
struct Publisher {
    connection: Option<Connection>,
    awaited: usize,
    replies: Vec<Value>,
    sent_at: Mono,
    transactions_left: u64,
}

struct Subscriber {
    connection: Connection,
    /// Its number at the checker.
    number: usize,
    /// Its node has been declared failed, so only the memory of the others says what it has missed.
    was_failed: bool,
}

/// These clients and what they have seen.
pub(crate) struct MessageClients {
    publishers: [Publisher; PUBLISHERS],
    subscribers: [Option<Subscriber>; SUBSCRIBERS],
    pub(crate) checker: Messages,
}

impl MessageClients {
    pub(crate) fn new(seed: u64) -> MessageClients {
        MessageClients {
            publishers: Default::default(),
            subscribers: Default::default(),
            checker: Messages::new(seed),
        }
    }

    /// The process of a node has ended: with its connections, and with what it knew of missed messages.
    pub(super) fn lose_node(&mut self, node: usize) {
        for publisher in &mut self.publishers {
            if publisher.connection.as_ref().is_some_and(|it| it.place.node == node) {
                *publisher = Publisher::default();
            }
        }
        for place in &mut self.subscribers {
            let excused = place.iter().filter(|it| it.connection.place.node == node || it.was_failed);
            excused.for_each(|it| self.checker.excuse(it.number));
            place.take_if(|it| it.connection.place.node == node);
        }
    }
}

impl World {
    /// Subscribers come and go, and publishers begin a few transactions.
    pub(super) fn burst_of_messages(&mut self) {
        // Earlier levels promise less.
        let mut processes = self.machines.iter().filter_map(|machine| machine.process.as_ref());
        if processes.any(|it| it.shared.map().feature_level() < FeatureLevel::V0_3) {
            return;
        }
        for at in 0..SUBSCRIBERS {
            let is_there = self.pubsub.subscribers[at].is_some();
            if self.random.chance(if is_there { LEAVES } else { RETURNS }) {
                self.toggle_subscriber(at);
            }
        }
        for number in 0..PUBLISHERS {
            let Publisher { connection, awaited, sent_at, .. } = &self.pubsub.publishers[number];
            let is_free = *awaited == 0;
            if connection.is_none()
                || if is_free { self.random.chance(RECONNECTS) } else { self.now.since(*sent_at) > TIMEOUT }
            {
                if let Some(Connection { place, key, .. }) =
                    std::mem::take(&mut self.pubsub.publishers[number]).connection
                {
                    self.turn(place, |worker| worker.closed(key));
                }
                self.pubsub.publishers[number].connection = self.connect_anywhere();
            }
            self.pubsub.publishers[number].transactions_left = self.random.below(TRANSACTIONS_MAX + 1);
            self.plan_publisher(number);
        }
    }

    fn toggle_subscriber(&mut self, at: usize) {
        if let Some(Subscriber { connection, number, .. }) = self.pubsub.subscribers[at].take() {
            self.pubsub.checker.excuse(number);
            self.turn(connection.place, |worker| worker.closed(connection.key));
        } else if let Some(connection) = self.connect_anywhere() {
            let (number, command) = self.pubsub.checker.subscribe(self.now);
            let (place, key) = (connection.place, connection.key);
            self.pubsub.subscribers[at] = Some(Subscriber { connection, number, was_failed: false });
            self.note_failed_subscribers();
            self.deliver(place, key, encoded(&[command]));
        }
    }

    /// Call whenever the map has changed.
    pub(super) fn note_failed_subscribers(&mut self) {
        for subscriber in self.pubsub.subscribers.iter_mut().flatten() {
            let place = subscriber.connection.place;
            let member = self.invariants.newest.member(self.machines[place.node].id);
            subscriber.was_failed |=
                !member.is_some_and(|it| it.is_alive() && it.incarnation == place.incarnation);
        }
    }

    /// A publisher begins its next transaction, if it has one.
    pub(super) fn publish(&mut self, number: usize) {
        let publisher = &mut self.pubsub.publishers[number];
        let Some(&Connection { place, key, .. }) = publisher.connection.as_ref() else { return };
        if publisher.awaited > 0 || publisher.transactions_left == 0 || self.machines[place.node].is_paused()
        {
            return;
        }
        let pipeline = self.pubsub.checker.begin(number, self.now);
        publisher.transactions_left -= 1;
        (publisher.awaited, publisher.sent_at) = (pipeline.len(), self.now);
        self.deliver(place, key, encoded(&pipeline));
        if self.kills_next {
            // Within the few round trips of the transaction.
            let at = self.now + self.draw(self.setup.distance * 6);
            self.plan(at, Event::KillShort(place.node));
        }
    }

    /// Bytes have come back on a connection, perhaps of one of these clients, and it may have been closed.
    pub(super) fn pubsub_answered(&mut self, place: Place, key: SlabId, bytes: &[u8], closes: bool) {
        let is_it = |connection: &Connection| (connection.place, connection.key) == (place, key);
        let MessageClients { publishers, subscribers, checker } = &mut self.pubsub;
        for slot in subscribers {
            let Some(subscriber) = slot.as_mut().filter(|it| is_it(&it.connection)) else { continue };
            subscriber
                .connection
                .receive(bytes)
                .iter()
                .for_each(|it| checker.hear(subscriber.number, it, self.now));
            slot.take_if(|_| closes).into_iter().for_each(|it| checker.excuse(it.number));
        }
        let Some(number) = publishers.iter().position(|it| it.connection.as_ref().is_some_and(is_it)) else {
            return;
        };
        let publisher = &mut publishers[number];
        publisher.replies.extend(publisher.connection.iter_mut().flat_map(|it| it.receive(bytes)));
        if closes {
            *publisher = Publisher::default();
        } else if publisher.awaited > 0 && publisher.replies.len() == publisher.awaited {
            publisher.awaited = 0;
            checker.receive(number, &std::mem::take(&mut publisher.replies), self.now);
            self.plan_publisher(number);
        }
    }

    /// Waits until every subscriber of the healed cluster has all its messages, or is disconnected. Then all leave.
    pub(crate) fn audit_messages(&mut self) {
        self.pubsub.publishers.iter_mut().for_each(|it| it.transactions_left = 0);
        let is_quiet = |it: &MessageClients| {
            it.publishers.iter().all(|it| it.awaited == 0) && it.checker.missing().is_empty()
        };
        self.until(ANSWERS_WITHIN, |world| is_quiet(&world.pubsub));
        self.multi_key.violations.extend(self.pubsub.checker.missing());
        for at in 0..SUBSCRIBERS {
            if self.pubsub.subscribers[at].is_some() {
                self.toggle_subscriber(at);
            }
        }
    }

    fn plan_publisher(&mut self, number: usize) {
        let at = self.now + self.delay();
        self.plan(at, Event::Publisher(number));
    }
}

fn encoded(pipeline: &[CommandLine]) -> Vec<u8> {
    let mut bytes = Vec::new();
    pipeline.iter().for_each(|command| protocol::encode_command(&mut bytes, command));
    bytes
}
