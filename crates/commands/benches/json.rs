//! JSON documents of 1 KB and 1 MB: their memory beside their text, and the time of a JSON.SET of one field.
//!
//! The time is that of the handler, from the arguments to the encoded effect, for fields all over the
//! document.
#![allow(clippy::print_stdout, clippy::disallowed_methods)]

#[path = "../tests/data/json/shapes.rs"]
mod shapes;

use commands::{Access, Args, Run, WriteCtx};
use effect::RecordBuilder;
use protocol::{Reply, Version};
use shapes::{SHAPES, Shape};
use std::time::Instant;
use stdx::{PartitionId, Random, Wall};
use store::Partition;

const NOW: Wall = Wall(1);
const ROUNDS: usize = 9;

fn main() {
    // `cargo test` runs it without this flag, only to see that it works.
    let changes = if std::env::args().any(|argument| argument == "--bench") { 50_000 } else { 200 };
    println!("| document | memory / text, 1 KB | 1 MB | ns per change, 1 KB | 1 MB | ratio |");
    println!("|---|---|---|---|---|---|");
    for shape in SHAPES {
        let [(small_memory, small), (memory, large)] =
            [1_000, 1_000_000].map(|bytes| measure(shape, bytes, changes));
        let (name, ratio) = (shape.name, large / small);
        println!("| {name} | {small_memory:.2} | {memory:.2} | {small:.0} | {large:.0} | {ratio:.2} |");
    }
}

/// Memory per byte of text, and the median nanoseconds of a change.
fn measure(shape: &Shape, bytes: usize, changes: usize) -> (f64, f64) {
    let ((text, path), store, mut random) =
        (shape.document(bytes), &mut Partition::new(1), Random::seeded(1));
    set_all(store, &[("$".to_owned(), text.clone())]);
    let memory = store.peek(0, b"k", store.hash(b"k"), NOW).expect("it was set").memory_bytes();
    let mut times = [0; ROUNDS].map(|_| {
        let change = |_| (path(random.next_u64() as usize), random.below(100).to_string());
        let changes: Vec<_> = (0..changes).map(change).collect();
        let started = Instant::now();
        set_all(store, &changes);
        started.elapsed()
    });
    times.sort();
    (memory as f64 / text.len() as f64, times[ROUNDS / 2].as_nanos() as f64 / changes as f64)
}

fn set_all(store: &mut Partition, changes: &[(String, String)]) {
    let Run::Write(set) = commands::table::lookup(b"json.set").expect("a command").run else {
        unreachable!("it writes")
    };
    let (record, touched, out) = (&mut RecordBuilder::new(), &mut Vec::new(), &mut Vec::new());
    for (path, value) in changes {
        let mut accesses = [Access { id: PartitionId(0), store, record, touched, log: true }];
        let words = [&b"JSON.SET"[..], b"k", path.as_bytes(), value.as_bytes()];
        set(
            &mut WriteCtx::new(0, NOW, 1, &mut accesses),
            Args::new(&words),
            &mut Reply::new(out, Version::Resp2),
        );
        assert_eq!(out, b"+OK\r\n");
        record.clear();
        touched.clear();
        out.clear();
    }
}
