//! Every command can be rolled back: the harness also runs it on a second set of partitions and undoes it.

use effect::RecordBuilder;
use stdx::Wall;
use stdx::hash::hash64;
use store::{Partition, Undo};

/// Rolls back what `trial` has recorded, and then applies the effects that the command had on `real`, which
/// never undoes anything. Both times `trial` has to hold what `real` held then; `before` is that of the first
/// time, and becomes that of the second.
pub(crate) fn check(
    trial: &mut Partition,
    real: &Partition,
    effects: &[u8],
    before: &mut Vec<String>,
    now: Wall,
) {
    let undo = trial.end_undo();
    if undo.is_empty() && effects.is_empty() {
        return;
    }
    trial.roll_back(undo, now);
    assert_eq!(state(trial), *before, "after the roll-back");
    trial.begin_undo(Undo::default());
    for effect in effect::decode(effects) {
        let effect = effect.expect("what was encoded decodes");
        assert!(trial.apply(&effect, effect.key().map_or(0, |key| trial.hash(key)), now));
    }
    let undo = trial.end_undo();
    trial.discard_undo(undo);
    drop(trial.take_garbage());
    assert_eq!(trial.digest(), real.digest(), "after the effects were applied again");
    *before = state(trial);
}

/// Each key, expired or not, with its encoding and content, in order unless it is a hash table.
fn state(store: &Partition) -> Vec<String> {
    let mut lines = Vec::new();
    for (db, ..) in store.lens() {
        store.visit_all(db, Wall(0), &mut |key, entry| {
            let encoding = entry.value().encoding();
            let digest = if matches!(encoding, "hashtable" | "listpackex") {
                store.digest_of(db, key, Wall(0), usize::MAX).expect("nothing is too large")
            } else {
                let mut encoded = RecordBuilder::new();
                entry.with_effect(db, &mut |effect| encoded.push(&effect));
                hash64(0, encoded.bytes())
            };
            lines.push(format!("{db} {} {encoding} {digest:016x}", key.escape_ascii()));
        });
    }
    lines.sort();
    lines
}
