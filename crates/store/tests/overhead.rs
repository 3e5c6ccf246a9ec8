//! The bytes that a key takes beyond its name and value, in one of 256 partitions with a million keys in all.
#![cfg(not(miri))]

use effect::Effect;
use stdx::Wall;
use store::Partition;

const KEYS: u64 = 1_000_000 / 256;
const NOW: u64 = 1_800_000_000_000;

#[test]
fn a_key_takes_few_bytes_at_every_size() {
    let rows = [
        (12, false, 22),
        (32, false, 22),
        (32, true, 28),
        (100, false, 26),
        (100, true, 32),
        (300, false, 36),
        (1_000, true, 64),
        (4_000, true, 64),
        (8_000, true, 84),
    ];
    for (len, expires, most) in rows {
        let (mut partition, value) = (Partition::new(1), vec![b'v'; len]);
        for number in 0..KEYS {
            let (key, expire_at) =
                (format!("key:{number:012}"), expires.then_some(Wall(NOW + 60_000 + number)));
            let effect = Effect::SetString { db: 0, key: key.as_bytes(), value: &value, expire_at };
            assert!(partition.apply(&effect, partition.hash(key.as_bytes()), Wall(NOW)));
        }
        let beyond = (partition.memory_bytes() + KEYS / 2) / KEYS - 16 - len as u64;
        assert!(beyond <= most, "{len} bytes, TTL {expires}: {beyond}");
    }
}
