//! Under load, the requests and records of several turns share one write to each link.
//!
//! A write costs both nodes as much as many commands do. So fast-path requests and records join the worker's
//! open *batch*: they are in their links' outputs, in order, but the driver is not asked to send them. Any other
//! frame is sent at once, and takes along what is before it.
//!
//! The batch goes when the previous one is answered and half of its clients are back, or when its time is up.
//! That time follows the *queueing delay*, by which answers take longer than their link's quickest. Where nodes
//! have time to spare it is near zero, and every turn sends its frames (docs/internals/design/0028-writes-on-links.md).

use crate::base::{Owner, SlabId};
use crate::worker::env::Env;
use crate::worker::peer::PeerLinks;
use crate::worker::peer::links::Link;
use crate::worker::queues::Queues;
use std::time::Duration;
use stdx::Mono;

/// With fewer active clients, waiting takes more from their throughput than it saves.
const ACTIVE_CLIENTS_MIN: u32 = 16;
/// With fewer clients in two consecutive batches, requests are too rare to wait for.
const CLIENTS_MIN: u32 = 4;
/// A link with this much output gains little from more.
const BYTES_MAX: usize = 32 * 1024;
/// A batch may wait this many times the queueing delay.
const WAIT_FACTOR: u64 = 4;
/// A batch with this many requests for each client comes from pipelines, whose round trips take longer.
const PIPELINE_MIN: u32 = 4;
/// After any other batch, only this share of `link-batch-delay-us` applies.
const UNPIPELINED_SHARE: u32 = 4;
/// A shorter wait would answer jitter, not load.
const WAIT_MIN: Duration = Duration::from_micros(200);
/// One answer makes up this share of the average queueing delay.
const SAMPLE_SHARE: u64 = 64;
/// A longer delay counts as this: it is a stall, not load.
const SAMPLE_NANOS_MAX: u64 = 2_000_000;
/// The quickest round trip rises by this share twenty times a second, in case the path has become longer.
const AGEING_SHARE: u64 = 256;
/// Batches of which the time of sending is kept.
const TIMED_BATCHES: u32 = 16;

/// What a link has to do with batches.
pub(crate) struct LinkBatching {
    /// Its output has frames of the open batch.
    pub(crate) is_waiting: bool,
    /// The number of the last batch of which a part left early, so that its answers tell no round trip.
    left_early: Option<u32>,
    quickest_nanos: u64,
}

/// The requests of a batch.
#[derive(Default)]
struct Requests {
    len: u32,
    unanswered: u32,
    /// One bit for each client; many clients share bits.
    clients: u64,
}

/// A worker's open batch, and what it knows of earlier ones.
#[derive(Default)]
pub(crate) struct Batching {
    links: Vec<SlabId>,
    /// The number of the open batch.
    number: u32,
    open: Requests,
    previous: Requests,
    /// The clients of all batches since the last call of `age`, and between the last two.
    active: [u64; 2],
    /// When the open batch goes at the latest, once it has begun to wait.
    pub(crate) due_at: Option<Mono>,
    /// It goes at the end of this turn.
    is_urgent: bool,
    sent_at: [Mono; TIMED_BATCHES as usize],
    queueing_nanos: u64,
}

impl Default for LinkBatching {
    fn default() -> LinkBatching {
        LinkBatching { is_waiting: false, left_early: None, quickest_nanos: u64::MAX }
    }
}

impl LinkBatching {
    pub(super) fn age(&mut self) {
        self.quickest_nanos = self.quickest_nanos.saturating_add(self.quickest_nanos / AGEING_SHARE + 1);
    }
}

impl Requests {
    /// How much of `wait_max` the next batch may use.
    fn share_of(&self, wait_max: Duration) -> Duration {
        let is_pipelined = self.len >= PIPELINE_MIN * self.clients.count_ones().max(1);
        if is_pipelined { wait_max } else { wait_max / UNPIPELINED_SHARE }
    }
}

impl Batching {
    /// A link's newest frame goes with the open batch.
    #[inline]
    pub(crate) fn add(&mut self, link_id: SlabId, link: &mut Link) {
        if !std::mem::replace(&mut link.batching.is_waiting, true) {
            self.links.push(link_id);
        }
    }

    /// Like [`Batching::add`], for a request of `client`. Returns the number of its batch.
    #[inline]
    pub(super) fn add_request(&mut self, link_id: SlabId, link: &mut Link, client: Owner) -> u32 {
        self.add(link_id, link);
        if let Owner::Connection(client) = client {
            self.open.clients |= 1 << (client.index % u64::BITS);
        }
        self.open.len += 1;
        self.open.unanswered += 1;
        self.number
    }

    /// A request of this batch has been answered or given up.
    #[inline]
    pub(super) fn end_request(&mut self, batch: u32) {
        match self.number.wrapping_sub(batch) {
            0 => self.open.unanswered -= 1,
            1 => self.previous.unanswered -= 1,
            _ => {}
        }
    }

    /// Learns the queueing delay from an answer to a request of this batch.
    #[inline]
    pub(crate) fn time_answer(&mut self, batch: u32, link: &mut LinkBatching, now: Mono) {
        let age = self.number.wrapping_sub(batch);
        if !(1..=TIMED_BATCHES).contains(&age) || link.left_early == Some(batch) {
            return;
        }
        let nanos = now.0.saturating_sub(self.sent_at[(batch % TIMED_BATCHES) as usize].0);
        link.quickest_nanos = link.quickest_nanos.min(nanos);
        let sample = (nanos - link.quickest_nanos).min(SAMPLE_NANOS_MAX);
        self.queueing_nanos = (self.queueing_nanos * (SAMPLE_SHARE - 1) + sample) / SAMPLE_SHARE;
    }

    /// Another node's request has run. Its records must not wait: that node's batch may be waiting for them.
    #[inline]
    pub(crate) fn hurry(&mut self) {
        self.is_urgent = true;
    }

    /// Forgets the clients that have fallen silent. Runs twenty times a second.
    pub(super) fn age(&mut self) {
        self.active = [0, self.active[0]];
    }

    /// Whether the open batch waits beyond the turn that ends `now`.
    fn waits(&mut self, now: Mono, wait_max: Duration) -> bool {
        let open = self.open.clients;
        let previous = self.previous.clients;
        let wait = Duration::from_nanos(self.queueing_nanos * WAIT_FACTOR);
        let expects_more =
            self.previous.unanswered > 0 || (open & previous).count_ones() * 2 < previous.count_ones();
        wait >= WAIT_MIN
            && expects_more
            && (self.active[0] | self.active[1]).count_ones() >= ACTIVE_CLIENTS_MIN
            && (open | previous).count_ones() >= CLIENTS_MIN
            && now < *self.due_at.get_or_insert_with(|| now + wait.min(self.previous.share_of(wait_max)))
    }

    /// The open batch goes `now`.
    fn close(&mut self, now: Mono) {
        self.sent_at[(self.number % TIMED_BATCHES) as usize] = now;
        self.active[0] |= self.open.clients;
        self.previous = std::mem::take(&mut self.open);
        (self.number, self.due_at) = (self.number.wrapping_add(1), None);
    }
}

impl PeerLinks {
    /// The earlier of `others` and the time at which the open batch is due.
    pub(crate) fn next_tick(&self, others: Mono) -> Mono {
        self.batching.due_at.map_or(others, |due_at| due_at.min(others))
    }

    /// Ends a turn. `has_transactions`: locks may be held until the records of the batch are acknowledged.
    #[inline]
    pub(crate) fn send_batch_if_due(&mut self, env: &Env, queues: &mut Queues, has_transactions: bool) {
        let PeerLinks { batching, links, .. } = self;
        let is_urgent = std::mem::take(&mut batching.is_urgent) || has_transactions;
        if batching.links.is_empty() {
            return;
        }
        let is_full =
            batching.links.iter().filter_map(|id| links.get(*id)).any(|it| it.output.len() >= BYTES_MAX);
        if !is_urgent && !is_full && batching.waits(env.now, env.limits.batch_delay) {
            return;
        }
        batching.close(env.now);
        let others = queues.flush.len();
        while let Some(id) = self.batching.links.pop() {
            if let Some(link) = self.links.get_mut(id) {
                link.batching.is_waiting = false;
            }
            self.queue_link_flush(queues, id);
        }
        // Links first: the other nodes work while this one writes to its clients.
        queues.flush.rotate_left(others);
    }

    /// The driver is about to send a link's output.
    pub(crate) fn note_flush(&mut self, link_id: SlabId) {
        let Some(link) = self.links.get_mut(link_id) else { return };
        link.flush_queued = false;
        if link.batching.is_waiting {
            link.batching.left_early = Some(self.batching.number);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WAIT_MAX: Duration = Duration::from_millis(4);

    fn at(micros: u64) -> Mono {
        Mono(micros * 1_000)
    }

    /// Has one request of each of `clients` in flight, on a link of 5 ms whose answers are `late_us` late.
    fn after(clients: u64, late_us: u64) -> Batching {
        let mut batching = Batching::default();
        let mut link = LinkBatching::default();
        batching.open = Requests { len: clients.count_ones(), unanswered: clients.count_ones(), clients };
        batching.active[0] = 0xffff;
        batching.close(at(0));
        batching.time_answer(0, &mut link, at(5_000));
        (0..1_000).for_each(|_| batching.time_answer(0, &mut link, at(5_000 + late_us)));
        batching
    }

    #[test]
    fn nothing_waits_without_load_or_with_few_clients() {
        assert!(after(0b1111, 500).waits(at(0), WAIT_MAX));
        assert!(!after(0b1111, 10).waits(at(0), WAIT_MAX), "distance is no load");
        assert!(!after(0b111, 500).waits(at(0), WAIT_MAX));
        assert!(!after(0b1111, 500).waits(at(0), Duration::ZERO));
        let mut batching = after(0b1111, 500);
        batching.age();
        assert!(batching.waits(at(0), WAIT_MAX));
        batching.age();
        assert!(!batching.waits(at(0), WAIT_MAX), "the others have fallen silent");
    }

    #[test]
    fn a_batch_goes_when_the_last_is_answered_and_half_of_its_clients_are_back() {
        let mut batching = after(0b1111, 500);
        batching.open.clients = 0b11;
        assert!(batching.waits(at(0), WAIT_MAX));
        (0..4).for_each(|_| batching.end_request(0));
        assert!(!batching.waits(at(0), WAIT_MAX));
        batching.open.clients = 0b11_0001;
        assert!(batching.waits(at(0), WAIT_MAX));
    }

    #[test]
    fn the_wait_follows_the_queueing_delay_up_to_its_limit() {
        for (pipeline, late_us, wait_us) in
            [(1, 150, 600), (3, 50_000, 1_000), (4, 150, 600), (4, 50_000, 4_000)]
        {
            let mut batching = after(0b1111, late_us);
            batching.previous.len *= pipeline;
            assert!(batching.waits(at(0), WAIT_MAX) && batching.waits(at(wait_us - 1), WAIT_MAX));
            assert!(!batching.waits(at(wait_us), WAIT_MAX));
        }
    }
}
