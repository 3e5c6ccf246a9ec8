//! `instructions [CASE]`: sends fixed requests to nodes without sockets, for callgrind to count.
//!
//! Without an argument it lists the cases. With one, it prints how many requests, or seconds, went through
//! [`counted`], the only function that `cargo xtask instructions` counts. A wrong reply, or a request
//! that takes another path than its case says, is a panic.
//!
//! This is no bench of `node`, because those are built with Criterion and with the planted bugs.

#![allow(clippy::print_stdout, reason = "xtask reads what it prints")]

mod cases;
mod entropy;
mod full;
#[path = "../../node/tests/linked/mod.rs"]
mod linked;
#[path = "../../node/tests/harness/platform.rs"]
mod platform;

use cases::{CASES, Case, Exchange, KEYS};
use linked::Linked;
use node::SlabId;
use process::allocator::Mimalloc;
use std::process::ExitCode;
use std::time::Duration;
use stdx::{Clock, Wall};

/// What the server runs on.
#[global_allocator]
static ALLOCATOR: Mimalloc = Mimalloc;

const CONNECTIONS: usize = 12;
/// The clock moves by this much for each request, so that timers have their share of the count.
const REQUEST_TIME: Duration = Duration::from_micros(10);
/// Passes over the keys. The first creates them, and the second grows the buffers.
const WARM_PASSES: usize = 2;
const COUNTED_PASSES: usize = 2;

/// Nodes, and clients of the first one.
struct Driver {
    clock: Clock,
    nodes: Linked,
    connections: Vec<SlabId>,
}

fn main() -> ExitCode {
    let Some(name) = std::env::args().nth(1) else {
        CASES.iter().for_each(|case| println!("{}", case.name));
        full::CASES.iter().for_each(|(name, _)| println!("{name}"));
        return ExitCode::SUCCESS;
    };
    entropy::assert_fixed();
    if let Some((_, run)) = full::CASES.iter().find(|(it, _)| *it == name) {
        println!("{}", run());
        return ExitCode::SUCCESS;
    }
    let Some(case) = CASES.iter().find(|case| case.name == name) else {
        eprintln!("instructions: no case is called {name:?}");
        return ExitCode::FAILURE;
    };
    println!("{}", run(case));
    ExitCode::SUCCESS
}

/// Returns the number of counted requests.
fn run(case: &Case) -> usize {
    let clock = Clock::manual(Wall(1_700_000_000_000));
    let copies = case.nodes.min(2);
    let mut nodes = Linked::new(clock.clone(), usize::from(case.nodes), copies);
    let accept = |_| nodes.workers[0].accept(String::new(), String::new(), 0).expect("there is room");
    let connections = (0..CONNECTIONS).map(accept).collect();
    let keys = case.keys(&nodes.map);
    let mut driver = Driver { clock, nodes, connections };
    for pass in 0..WARM_PASSES + COUNTED_PASSES {
        let totals = |driver: &Driver| -> Vec<u64> {
            case.path.iter().map(|(it, _)| driver.nodes.shared[0].stats().total(*it)).collect()
        };
        let before = totals(&driver);
        for keys in keys.chunks(CONNECTIONS * case.pipeline) {
            let exchanges: Vec<Exchange> =
                keys.chunks(case.pipeline).map(|it| case.exchange(it, pass)).collect();
            driver.clock.advance(REQUEST_TIME * keys.len() as u32);
            if pass < WARM_PASSES {
                driver.round(&exchanges);
            } else {
                counted(&mut || driver.round(&exchanges));
            }
            driver.check_replies(&exchanges);
        }
        if pass < WARM_PASSES {
            continue;
        }
        for (((counter, each), before), after) in case.path.iter().zip(before).zip(totals(&driver)) {
            assert_eq!(after - before, each * KEYS as u64, "{counter:?} in pass {pass}");
        }
    }
    let held = KEYS * case.placements.len() * usize::from(copies);
    assert_eq!(driver.nodes.keys_held(), held as u64, "every key has {copies} copies");
    KEYS * COUNTED_PASSES
}

#[inline(never)]
fn counted(work: &mut dyn FnMut()) {
    work();
    // A tail call would leave this function before the work is done.
    std::hint::black_box(work);
}

impl Driver {
    /// Hands each connection its requests, and runs all nodes until nothing is in flight.
    fn round(&mut self, exchanges: &[Exchange]) {
        for worker in self.nodes.workers.iter_mut().filter(|it| it.next_tick() <= self.clock.mono()) {
            worker.tick();
        }
        let has_sent = self.nodes.turn(0, |worker| {
            for (&connection, exchange) in self.connections.iter().zip(exchanges) {
                worker.input(connection).expect("open").extend_from_slice(&exchange.requests);
            }
            let mut prepared = 0;
            for (index, &connection) in self.connections.iter().enumerate() {
                if prepared == 0 {
                    prepared = worker.prepare(&self.connections[index..]);
                }
                worker.process(connection);
                prepared = prepared.saturating_sub(1);
            }
        });
        if has_sent {
            self.nodes.until_quiet();
        }
    }

    fn check_replies(&mut self, exchanges: &[Exchange]) {
        for (&connection, exchange) in self.connections.iter().zip(exchanges) {
            let output = self.nodes.workers[0].output(connection).expect("open");
            assert_eq!(String::from_utf8_lossy(output), exchange.replies);
            output.clear();
        }
    }
}
