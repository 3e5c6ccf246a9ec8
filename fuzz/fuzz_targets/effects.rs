//! Effects, which come from logs, links and `REPLAY`: they survive encoding, and leave a partition that can be copied.
#![no_main]

use effect::{Effect, RecordBuilder};
use libfuzzer_sys::fuzz_target;
use stdx::Wall;
use store::Partition;

/// A splice fills the gap before its offset, which may take 512 MB.
const OFFSET_MAX: u64 = 1 << 16;

fn apply(partition: &mut Partition, effect: &Effect<'_>) -> bool {
    let hash = effect.key().map_or(0, |key| partition.hash(key));
    partition.apply(effect, hash, Wall(1))
}

/// Whether a few valid bytes may ask for more memory than a run has.
fn is_costly(effect: &Effect<'_>) -> bool {
    match *effect {
        Effect::Splice { offset, .. } => offset > OFFSET_MAX,
        Effect::CreateFilter { .. } => true,
        Effect::Stage { effects, .. } | Effect::Load { effects, .. } => {
            effect::decode(effects).flatten().any(|it| is_costly(&it))
        }
        _ => false,
    }
}

fuzz_target!(|bytes: &[u8]| {
    let (mut partition, mut copy) = (Partition::new(1), Partition::new(1));
    for effect in effect::decode(bytes).flatten() {
        let mut record = RecordBuilder::new();
        record.push(&effect);
        assert!(effect::decode(record.bytes()).eq([Ok(effect)]));
        if !is_costly(&effect) {
            apply(&mut partition, &effect);
        }
    }
    partition.for_each(&mut |effect| assert!(apply(&mut copy, &effect), "{effect:?}"));
    assert_eq!(copy.digest(), partition.digest());
});
