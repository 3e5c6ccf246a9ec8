//! Data links between workers: pairs of ordered queues of bytes.
//!
//! Only bytes within one link and direction keep their order. A broken link may still deliver bytes in flight
//! to an end that has not noticed, even after its successor has delivered newer bytes.

use crate::machine::index_of;
use crate::world::{Event, Place, World};
use cluster::Role;
use node::{LinkPeer, SlabId, WantedLink, Worker};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;
use stdx::{Mono, NodeId};

/// How long an end takes to notice that the link is gone.
const NOTICED_WITHIN: Duration = Duration::from_millis(30);
/// How often a queue is looked at whose bytes cannot arrive.
const BLOCKED_LOOK: Duration = Duration::from_millis(3);

/// Share of segments that are sent again in every second run, and how much later they arrive at most.
const RETRANSMITTED: f64 = 0.05;
const RETRANSMISSION_MAX: Duration = Duration::from_millis(20);

struct End {
    place: Place,
    key: SlabId,
    /// Bytes in flight to this end, with their arrival times.
    inbox: VecDeque<(Mono, Vec<u8>)>,
    last_arrival: Mono,
    is_open: bool,
}

struct Link {
    /// The opener first.
    ends: [End; 2],
    /// Takes no more bytes.
    is_broken: bool,
}

/// All data links.
#[derive(Default)]
pub(crate) struct Links {
    links: BTreeMap<u64, Link>,
    opened: u64,
    /// Connection attempts in progress: the dialling worker, and the link that it wants.
    dials: Vec<(Place, WantedLink)>,
}

impl Links {
    /// The number and side of an open end.
    fn find(&self, place: Place, key: SlabId) -> Option<(u64, usize)> {
        self.links.iter().find_map(|(number, link)| {
            let is_end = |end: &End| end.is_open && end.place == place && end.key == key;
            link.ends.iter().position(is_end).map(|side| (*number, side))
        })
    }

    /// The links of a node, as pairs of peer node and link number.
    fn of(&self, node: usize) -> BTreeSet<(usize, u64)> {
        let other = |link: &Link| match (link.ends[0].place.node, link.ends[1].place.node) {
            (from, to) if from == node => Some(to),
            (from, to) => (to == node).then_some(from),
        };
        self.links.iter().filter_map(|(number, link)| Some((other(link)?, *number))).collect()
    }
}

impl World {
    /// Asks for the links that a worker lacks, each once.
    pub(crate) fn dial(&mut self, from: Place, wanted: Vec<WantedLink>) {
        // Where there are no clients, only replicas need links.
        let partners = (!self.setup.has_clients() && !wanted.is_empty()).then(|| self.partners(from.node));
        let is_needed = |node| partners.as_ref().is_none_or(|partners| partners.contains(&node));
        for wanted in wanted.into_iter().filter(|wanted| is_needed(wanted.node)) {
            if self.links.dials.iter().any(|(place, other)| *place == from && other.node == wanted.node) {
                continue;
            }
            self.links.dials.push((from, wanted));
            let answered = self.now + self.delay() + self.delay();
            self.plan(answered, Event::Dialed { from, to: wanted.node });
        }
    }

    /// The nodes that share a partition with `node`, according to its own map.
    fn partners(&self, node: usize) -> BTreeSet<NodeId> {
        let Some(process) = &self.machines[node].process else { return BTreeSet::new() };
        let (map, me) = (process.shared.map(), self.machines[node].id);
        let shared = map.assignments.iter().filter(|assignment| assignment.role_of(me) != Role::None);
        shared.flat_map(|assignment| assignment.in_sync.iter().chain(&assignment.learners)).copied().collect()
    }

    /// The answer to a dial: a link, or nothing if the other process is not there.
    pub(crate) fn dialed(&mut self, from: Place, to: NodeId) {
        let Some(at) =
            self.links.dials.iter().position(|(place, dialed)| *place == from && dialed.node == to)
        else {
            return;
        };
        let (_, wanted) = self.links.dials.remove(at);
        let there = Place { node: index_of(to), worker: from.worker, incarnation: wanted.incarnation };
        let is_cut =
            self.conditions.is_cut(from.node, there.node) || self.conditions.is_cut(there.node, from.node);
        if is_cut || self.machines[there.node].id != to || self.worker(there).is_none() {
            return;
        }
        let outbound = LinkPeer { node: to, incarnation: wanted.incarnation, outbound: true };
        let inbound =
            LinkPeer { node: self.machines[from.node].id, incarnation: from.incarnation, outbound: false };
        let Some(mine) = self.worker(from).and_then(|worker| worker.link_opened(outbound)) else { return };
        let theirs = self.worker(there).and_then(|worker| worker.link_opened(inbound));
        let theirs = theirs.expect("inbound links are taken");
        let end = |place, key| End {
            place,
            key,
            inbox: VecDeque::new(),
            last_arrival: Mono::default(),
            is_open: true,
        };
        let link = Link { ends: [end(from, mine), end(there, theirs)], is_broken: false };
        self.links.opened += 1;
        self.links.links.insert(self.links.opened, link);
        self.turn(from, |_| {});
        self.turn(there, |_| {});
    }

    /// Sends what a worker has written to a link.
    pub(crate) fn send_bytes(&mut self, place: Place, key: SlabId, bytes: Vec<u8>, closes: bool) {
        let Some((number, side)) = self.links.find(place, key) else { return };
        let to = self.links.links[&number].ends[1 - side].place.node;
        let arrives = self.now + self.delay() + self.conditions.lateness(to) + self.retransmission();
        let link = self.links.links.get_mut(&number).expect("found above");
        let other = &mut link.ends[1 - side];
        if !bytes.is_empty() && !link.is_broken {
            other.last_arrival = other.last_arrival.max(arrives);
            other.inbox.push_back((other.last_arrival, bytes));
            let at = other.last_arrival;
            self.plan(at, Event::Arrive { link: number, side: 1 - side });
        }
        if closes {
            let link = self.links.links.get_mut(&number).expect("found above");
            link.ends[side].is_open = false;
            link.is_broken = true;
            self.plan(arrives, Event::Notice { link: number, side: 1 - side });
        }
    }

    /// Now and then one link stands still while the others go on, for as long as several transactions take.
    fn retransmission(&mut self) -> Duration {
        if !self.makes_faults || self.setup.seed.is_multiple_of(2) || !self.random.chance(RETRANSMITTED) {
            return Duration::ZERO;
        }
        Duration::from_nanos(self.random.below(RETRANSMISSION_MAX.as_nanos() as u64))
    }

    /// Something arrives at one end of a link, if nothing is in the way.
    pub(crate) fn arrive(&mut self, number: u64, side: usize) {
        let Some(link) = self.links.links.get_mut(&number) else { return };
        let from = link.ends[1 - side].place.node;
        let end = &mut link.ends[side];
        let (place, key) = (end.place, end.key);
        if !end.is_open {
            return;
        }
        if self.conditions.is_cut(from, place.node) || self.machines[place.node].is_paused() {
            return self.plan(self.now + BLOCKED_LOOK, Event::Arrive { link: number, side });
        }
        let Some((_, bytes)) = end.inbox.pop_front() else { return };
        self.turn(place, |worker| {
            if let Some(input) = worker.link_input(key) {
                input.extend(bytes);
                worker.process_link(key);
            }
        });
    }

    /// One end notices that its link is gone.
    pub(crate) fn notice(&mut self, number: u64, side: usize) {
        let Some(link) = self.links.links.get_mut(&number) else { return };
        let end = &mut link.ends[side];
        let (place, key) = (end.place, end.key);
        if self.machines[place.node].is_paused() {
            return self.plan(self.now + BLOCKED_LOOK, Event::Notice { link: number, side });
        }
        let was_open = std::mem::replace(&mut end.is_open, false);
        if link.ends.iter().all(|end| !end.is_open) {
            self.links.links.remove(&number);
        }
        if was_open {
            self.turn(place, |worker: &mut Worker| worker.link_closed(key));
        }
    }

    /// Breaks the links between two nodes; new ones come up by themselves.
    pub(crate) fn break_links(&mut self, a: usize, b: usize) {
        for (_, number) in self.links.of(a).into_iter().filter(|(other, _)| *other == b) {
            self.break_link(number);
        }
    }

    /// What one node sends on its data links to another does not arrive before `until`.
    #[cfg(test)]
    pub(crate) fn hold_links(&mut self, from: usize, to: usize, until: Mono) {
        let ends =
            self.links.links.values_mut().filter(|link| link.ends.iter().any(|it| it.place.node == from));
        ends.flat_map(|link| &mut link.ends)
            .filter(|it| it.place.node == to)
            .for_each(|it| it.last_arrival = until);
    }

    /// Each end notices after a delay. Bytes in flight may be lost from some point on.
    fn break_link(&mut self, number: u64) {
        for side in 0..2 {
            let noticed =
                self.now + Duration::from_nanos(self.random.below(NOTICED_WITHIN.as_nanos() as u64));
            let link = self.links.links.get_mut(&number).expect("it is there");
            link.is_broken = true;
            let inbox = &mut link.ends[side].inbox;
            inbox.truncate(self.random.below(inbox.len() as u64 + 1) as usize);
            self.plan(noticed, Event::Notice { link: number, side });
        }
    }

    /// A node's process has ended: its ends are gone at once, and the peers notice after a delay.
    pub(crate) fn lose_links(&mut self, node: usize) {
        self.links.dials.retain(|(from, wanted)| from.node != node && index_of(wanted.node) != node);
        for (_, number) in self.links.of(node) {
            let link = self.links.links.get_mut(&number).expect("it is there");
            link.ends.iter_mut().for_each(|end| end.is_open &= end.place.node != node);
            self.break_link(number);
        }
    }
}
