//! A value that is too large for RESTORE, as the arguments of several `REPLAY key PART`.

use super::{Restored, payload_of, restore};
use effect::{Attributes, Effect, RecordBuilder};
use stdx::{Cursor, Wall};
use store::{PLACE_END, Partition};

const PART_BYTES: usize = 1024 * 1024;

/// The parts in their order; `None` if the value is damaged. The key has no TTL afterwards.
pub fn replay_parts(
    db: u8,
    key: &[u8],
    code: u8,
    value: &[u8],
    attributes: Option<Attributes<'_>>,
) -> Option<impl Iterator<Item = Vec<u8>> + use<>> {
    let (head, tail) = payload_of(code, value);
    let restored: Restored = restore(&[&head, value, &tail].concat()).ok()?;
    let mut scratch = Partition::new(0);
    let hash = scratch.hash(key);
    for effect in [restored.effect(db, key, None)]
        .into_iter()
        .chain(attributes.map(|attributes| Effect::SetAttributes { db, key, attributes }))
    {
        scratch.apply(&effect, hash, Wall(0)).then_some(())?;
    }
    let mut cursor = Some(Cursor::default());
    Some(std::iter::from_fn(move || {
        let (mut piece, mut part) = (RecordBuilder::new(), RecordBuilder::new());
        cursor = scratch.copy_piece(cursor?, PLACE_END, PART_BYTES, &mut piece);
        for effect in effect::decode(piece.bytes()).flatten() {
            // The value is built under its key, not beside it.
            match effect {
                Effect::Load { effects, .. } => part.extend(effects),
                Effect::Install { .. } => {}
                effect => part.push(&effect),
            }
        }
        Some(part.take())
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::generic::payload::rdb_value;
    use crate::{Args, Run, WriteCtx};

    fn run(store: &mut Partition, words: &[&[u8]]) {
        let Run::Write(write) = crate::find(Args::new(words)).unwrap().run else { unreachable!() };
        let (mut record, mut touched, mut out) = (RecordBuilder::new(), Vec::new(), Vec::new());
        let mut accesses = [crate::context::Access {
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
            let payload =
                crate::generic::dumped(source.peek(0, b"k", source.hash(b"k"), Wall(1)).unwrap().value())
                    .unwrap();
            run(&mut whole, &[b"RESTORE", b"k", b"0", &payload]);
            let (code, value) = rdb_value(&payload).unwrap();
            let parts: Vec<_> = replay_parts(0, b"k", code, value, None).unwrap().collect();
            parts.iter().for_each(|part| run(&mut built, &[b"REPLAY", b"k", b"PART", part]));
            assert!(
                parts.iter().all(|part| part.len() < 3 * PART_BYTES) && built.digest() == whole.digest(),
                "{first}"
            );
        }
    }
}
