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
