//! Full caches that compress: under the mix of a cache's requests, and at rest.

use crate::linked::Linked;
use node::stats::Counter;
use node::{Limits, SlabId};
use protocol::encode_command;
use std::time::Duration;
use stdx::stores::Compression;
use stdx::{Clock, Random, Wall};
use store::eviction::Policy;

/// Counts the requests or seconds that it returns.
type Run = fn() -> usize;

pub(crate) const CASES: [(&str, Run); 4] = [
    ("full", || requests(1)),
    ("full-replicated", || requests(3)),
    ("second-at-rest", || rest(1)),
    ("second-at-rest-three", || rest(3)),
];

/// For one copy of the data. About half of the keys fit, compressed.
const MEMORY_BYTES: u64 = 3 << 20;
const KEYS: u64 = 30_000;
const PIPELINE: u64 = 100;
const GETS_PER_SET: u64 = 9;
const PIPELINE_TIME: Duration = Duration::from_millis(1);
const PIPELINES: usize = 200;
const REST_SECONDS: u32 = 4;

struct Cache {
    clock: Clock,
    nodes: Linked,
    client: SlabId,
    random: Random,
}

fn requests(nodes: u8) -> usize {
    let mut cache = Cache::filled(nodes);
    for is_counted in [false, true] {
        for _ in 0..PIPELINES {
            let requests = cache.mix();
            match is_counted {
                true => crate::counted(&mut || cache.send(&requests)),
                false => cache.send(&requests),
            }
            cache.take_replies();
        }
    }
    PIPELINES * PIPELINE as usize
}

fn rest(nodes: u8) -> usize {
    let mut cache = Cache::filled(nodes);
    let time = Duration::from_secs(REST_SECONDS.into());
    cache.wait(time * 4);
    crate::counted(&mut || cache.wait(time));
    REST_SECONDS as usize
}

impl Cache {
    fn filled(nodes: u8) -> Cache {
        let (clock, copies) = (Clock::manual(Wall(1_700_000_000_000)), nodes.min(2));
        let limits = Limits {
            memory_bytes_max: MEMORY_BYTES * u64::from(copies) / u64::from(nodes),
            eviction: Policy::parse("allkeys-lru").expect("it is a policy"),
            compression: Compression::Auto,
            ..Limits::default()
        };
        let mut nodes = Linked::with_limits(clock.clone(), nodes.into(), copies, limits);
        let client = nodes.workers[0].accept(String::new(), String::new(), 0).expect("there is room");
        let mut cache = Cache { clock, nodes, client, random: Random::seeded(1) };
        // The second round replaces what was compressed before the cache began to evict.
        let round = (0..KEYS / PIPELINE).rev().map(|batch| batch * PIPELINE);
        for first in round.clone().chain(round) {
            let mut requests = Vec::new();
            (first..first + PIPELINE).for_each(|number| encode_set(number, &mut requests));
            cache.send(&requests);
            cache.take_replies();
        }
        let node = &cache.nodes.shared[0];
        assert!(node.stats().total(Counter::Evicted) > 0, "it is full");
        assert!(node.info().memory.compression.values.saved_bytes() > MEMORY_BYTES / 2, "it compresses");
        cache
    }

    /// Reads follow Zipf's law, and writes go to any key.
    fn mix(&mut self) -> Vec<u8> {
        let mut requests = Vec::new();
        for nth in 0..PIPELINE {
            if nth % (GETS_PER_SET + 1) == 0 {
                encode_set(self.random.below(KEYS), &mut requests);
            } else {
                let below = KEYS >> self.random.below(KEYS.ilog2().into());
                encode_command(&mut requests, &[&b"GET"[..], key(self.random.below(below)).as_bytes()]);
            }
        }
        requests
    }

    fn send(&mut self, requests: &[u8]) {
        self.nodes.turn(0, |worker| {
            worker.input(self.client).expect("open").extend_from_slice(requests);
            worker.process(self.client);
        });
        self.wait(PIPELINE_TIME);
    }

    /// Runs each timer when it is due.
    fn wait(&mut self, time: Duration) {
        /// A turn takes time, also when the next is due at once.
        const TURN_TIME: Duration = Duration::from_micros(100);
        let until = self.clock.mono() + time;
        while self.clock.mono() < until {
            for worker in &mut self.nodes.workers {
                worker.receive_mail();
                if worker.next_tick() <= self.clock.mono() {
                    worker.tick();
                }
            }
            self.nodes.until_quiet();
            let next = self.nodes.workers.iter().map(|it| it.next_tick()).fold(until, Ord::min);
            self.clock.advance(next.since(self.clock.mono()).max(TURN_TIME));
        }
    }

    fn take_replies(&mut self) {
        let worker = &mut self.nodes.workers[0];
        let output = std::mem::take(worker.output(self.client).expect("open"));
        let lines = || output.split(|byte| *byte == b'\n');
        let replies = lines().filter(|line| line.starts_with(b"+") || line.starts_with(b"$")).count();
        assert_eq!(replies as u64, PIPELINE, "every request is answered, and none with an error");
        worker.trim(self.client);
    }
}

fn key(number: u64) -> String {
    format!("order:{number:010}")
}

/// The value is JSON of about 500 bytes, of which about a quarter is its own.
fn encode_set(number: u64, out: &mut Vec<u8>) {
    let random = &mut Random::seeded(number);
    let item = |_| {
        let (sku, cents) = (random.below(100_000), random.below(10_000));
        format!(
            r#"{{"sku":"item-{sku}","quantity":1,"price":{{"currency":"EUR","cents":{cents}}},"gift":false}}"#
        )
    };
    let items = (0..2 + number % 7).map(item).collect::<Vec<_>>().join(",");
    let value = format!(
        r#"{{"id":{number},"customer":"{:x}","status":"shipped","items":[{items}]}}"#,
        random.next_u64()
    );
    encode_command(out, &[&b"SET"[..], key(number).as_bytes(), value.as_bytes(), b"EX", b"3600"]);
}
