//! `REPLAY key PART` builds a large value from the parts into which `rdb` splits it.

use commands::{Args, Run, WriteCtx};
use effect::RecordBuilder;
use rdb::{rdb_value, replay_parts};
use stdx::Wall;
use store::Partition;

/// Three times the size at which a part ends.
const PART_BYTES_MAX: usize = 3 * 1024 * 1024;

fn run(store: &mut Partition, words: &[&[u8]]) {
    let Run::Write(write) = commands::find(Args::new(words)).expect("a command").run else { unreachable!() };
    let (mut record, mut touched, mut out) = (RecordBuilder::new(), Vec::new(), Vec::new());
    let mut accesses = [commands::context::Access {
        id: stdx::PartitionId(0),
        store,
        record: &mut record,
        touched: &mut touched,
        log: false,
    }];
    write(
        &mut WriteCtx::new(0, Wall(1), 1, &mut accesses),
        Args::new(words),
        &mut protocol::Reply::new(&mut out, protocol::Version::Resp2),
    );
    assert!(!out.starts_with(b"-"), "{}", out.escape_ascii());
}

#[test]
fn the_parts_build_what_restore_does() {
    let filler = "1".repeat(100_000);
    for (first, each) in [
        ("BF.RESERVE k 0.001 2000000", "BF.ADD k #"),
        ("JSON.SET k $ []", "JSON.ARRAPPEND k $ \"@\""),
        ("XGROUP CREATE k g 0 MKSTREAM", "XADD k # f @"),
        ("HSET k f v", "HSETEX k EX # FIELDS 1 # @"),
    ] {
        let [mut source, mut whole, mut built] = [0; 3].map(Partition::new);
        for line in [first.to_owned()]
            .into_iter()
            .chain((1..40).map(|at| each.replace('#', &at.to_string()).replace('@', &filler)))
        {
            run(&mut source, &line.split(' ').map(str::as_bytes).collect::<Vec<_>>());
        }
        let payload = rdb::dump(source.peek(0, b"k", source.hash(b"k"), Wall(1)).unwrap().value()).unwrap();
        run(&mut whole, &[b"RESTORE", b"k", b"0", &payload]);
        let (code, value) = rdb_value(&payload).unwrap();
        let parts: Vec<_> = replay_parts(0, b"k", code, value, None).unwrap().collect();
        parts.iter().for_each(|part| run(&mut built, &[b"REPLAY", b"k", b"PART", part]));
        assert!(
            parts.iter().all(|part| part.len() < PART_BYTES_MAX) && built.digest() == whole.digest(),
            "{first}"
        );
    }
}
