//! What a worker spends on the commands that `redis-benchmark` sends by default, without sockets: 50
//! connections with 16 commands each, with the same names of keys, members and values.
//!
//! `cargo bench -p hypercache-node --bench commands`. Names ending in `-r` use one of 100,000 random numbers for
//! `__rand_int__`, like that option; otherwise all commands are identical. Results are per command.
//!
//! Instruction counts do not depend on machine load. One turn of 800 commands is counted by `valgrind
//! --tool=callgrind --collect-atstart=no --toggle-collect='*measured*' BENCH --bench --test NAME`.

use criterion::{BatchSize, Criterion, Throughput};
use node::{SlabId, Worker};
use process::allocator::Mimalloc;
use protocol::encode_command;
use std::cell::RefCell;
use stdx::{Clock, Random};

#[path = "../tests/single/mod.rs"]
mod single;

/// What the server runs on.
#[global_allocator]
static ALLOCATOR: Mimalloc = Mimalloc;

const CONNECTIONS: usize = 50;
const PIPELINE: usize = 16;
const RANDOM_NUMBERS: u64 = 100_000;
/// Before anything is measured, so that collections have their large form if the test makes them large.
const TURNS_BEFORE: usize = 10;
/// More elements than any LRANGE wants.
const ELEMENTS: usize = 1_000;

/// One test: its name, the command that fills the key it pops from, and what it sends.
struct Test(&'static str, Option<&'static str>, &'static str);

const MSET: &str = "MSET key:__rand_int__ xxx key:__rand_int__ xxx key:__rand_int__ xxx key:__rand_int__ xxx \
    key:__rand_int__ xxx key:__rand_int__ xxx key:__rand_int__ xxx key:__rand_int__ xxx key:__rand_int__ xxx \
    key:__rand_int__ xxx";

const TESTS: &[Test] = &[
    Test("PING_MBULK", None, "PING"),
    Test("SET", None, "SET key:__rand_int__ xxx"),
    Test("GET", None, "GET key:__rand_int__"),
    Test("INCR", None, "INCR counter:__rand_int__"),
    Test("LPUSH", None, "LPUSH mylist xxx"),
    Test("RPUSH", None, "RPUSH mylist xxx"),
    Test("LPOP", Some("LPUSH mylist xxx"), "LPOP mylist"),
    Test("RPOP", Some("LPUSH mylist xxx"), "RPOP mylist"),
    Test("SADD", None, "SADD myset element:__rand_int__"),
    Test("SADD -r", None, "SADD myset element:__rand_int__"),
    Test("HSET", None, "HSET myhash element:__rand_int__ xxx"),
    Test("HSET -r", None, "HSET myhash element:__rand_int__ xxx"),
    Test("SPOP", None, "SPOP nothing"),
    Test("SPOP -r", Some("SADD myset element:__rand_int__"), "SPOP myset"),
    Test("ZADD", None, "ZADD myzset 0 element:__rand_int__"),
    Test("ZADD -r", None, "ZADD myzset __rand_int__ element:__rand_int__"),
    Test("ZPOPMIN", None, "ZPOPMIN nothing"),
    Test("ZPOPMIN -r", Some("ZADD myzset __rand_int__ element:__rand_int__"), "ZPOPMIN myzset"),
    Test("LRANGE_100", None, "LRANGE mylist 0 99"),
    Test("LRANGE_600", None, "LRANGE mylist 0 599"),
    Test("MSET", None, MSET),
    Test("MSET -r", None, MSET),
];

/// One connection's pipeline of commands of one kind.
fn input(template: &str, random: Option<&mut Random>) -> Vec<u8> {
    let mut input = Vec::new();
    let mut random = random;
    for _ in 0..PIPELINE {
        let words = template.split_whitespace().map(|word| match &mut random {
            Some(random) => word.replace("__rand_int__", &format!("{:012}", random.below(RANDOM_NUMBERS))),
            None => word.to_owned(),
        });
        encode_command(&mut input, &words.collect::<Vec<_>>());
    }
    input
}

/// Hands one input to each of the connections, runs them all, and throws the replies away.
fn turn(worker: &mut Worker, connections: &[SlabId], inputs: &[Vec<u8>]) {
    worker.begin_turn();
    for (&connection, input) in connections.iter().zip(inputs) {
        worker.input(connection).expect("open").extend_from_slice(input);
    }
    let mut prepared = 0;
    for (index, &connection) in connections.iter().enumerate() {
        if prepared == 0 {
            prepared = worker.prepare(&connections[index..]);
        }
        worker.process(connection);
        prepared = prepared.saturating_sub(1);
    }
    worker.end_turn();
    worker.take_flush(&mut Vec::new());
    for &connection in connections {
        let output = worker.output(connection).expect("open");
        assert!(!output.is_empty() && output[0] != b'-');
        output.clear();
    }
}

/// A measured turn, as a separate function so that its instructions can be counted.
#[inline(never)]
fn measured(worker: &mut Worker, connections: &[SlabId], inputs: &[Vec<u8>]) {
    turn(worker, connections, inputs);
}

fn main() {
    let mut criterion = Criterion::default().configure_from_args();
    let mut worker = single::single_node(Clock::system(), 1);
    let connections: Vec<SlabId> =
        (0..CONNECTIONS).map(|_| worker.accept(String::new(), String::new(), 0).expect("room")).collect();
    (0..ELEMENTS).step_by(PIPELINE).for_each(|_| {
        turn(&mut worker, &connections[..1], &[input("RPUSH mylist xxx", None)]);
    });
    let worker = RefCell::new(worker);
    let mut random = Random::seeded(1);
    for Test(name, before, template) in TESTS {
        let mut group = criterion.benchmark_group("commands");
        group.throughput(Throughput::Elements((CONNECTIONS * PIPELINE) as u64));
        group.bench_function(*name, |bench| {
            let mut inputs = |template| -> Vec<Vec<u8>> {
                let mut random = name.ends_with("-r").then_some(&mut random);
                (0..CONNECTIONS).map(|_| input(template, random.as_deref_mut())).collect()
            };
            let mut prepare = || {
                if let Some(before) = before {
                    turn(&mut worker.borrow_mut(), &connections, &inputs(before));
                }
                inputs(template)
            };
            for _ in 0..TURNS_BEFORE {
                let inputs = prepare();
                turn(&mut worker.borrow_mut(), &connections, &inputs);
            }
            bench.iter_batched(
                prepare,
                |inputs| measured(&mut worker.borrow_mut(), &connections, &inputs),
                BatchSize::PerIteration,
            );
        });
    }
    criterion.final_summary();
}
