//! Shortens the effects of one atomic write.

use crate::{Corrupt, Effect, RecordBuilder, decode};
use std::collections::HashMap;

/// The effects without those on a key that a later one replaces or deletes.
pub fn coalesce(effects: &[u8]) -> Result<Vec<u8>, Corrupt> {
    let mut replaced_at = HashMap::new();
    for (at, effect) in decode(effects).enumerate() {
        let effect = effect?;
        replaced_at
            .extend(effect.key().filter(|_| effect.replaces_key()).map(|key| ((effect.db(), key), at)));
    }
    let mut kept = RecordBuilder::new();
    for (at, effect) in decode(effects).enumerate() {
        let effect = effect?;
        let replaced = effect.key().and_then(|key| replaced_at.get(&(effect.db(), key)));
        // Installing also ends a staged value.
        if replaced.is_none_or(|last| at >= *last) || matches!(effect, Effect::Install { .. }) {
            kept.push(&effect);
        }
    }
    Ok(kept.take())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_a_later_effect_replaces_is_dropped() {
        let set = |db, key| Effect::SetString { db, key, value: b"v", expire_at: None };
        let append = Effect::Splice { db: 0, key: b"a", offset: 1, bytes: b"w" };
        let install = Effect::Install { db: 0, key: b"a", name: b"n", expire_at: None };
        let all = [set(0, b"a"), append, set(1, b"a"), install, set(0, b"b"), set(0, b"a"), append];
        let mut record = RecordBuilder::new();
        all.iter().for_each(|effect| record.push(effect));
        let kept = coalesce(record.bytes()).unwrap();
        assert_eq!(decode(&kept).map(Result::unwrap).collect::<Vec<_>>(), all[2..]);
    }
}
