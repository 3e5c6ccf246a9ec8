//! The prefix rule that would have kept the keys of a script or `MULTI` in one partition, for `LATENCY DOCTOR`.

use stdx::PartitionId;
use stdx::crc16::hash_tag;
use stdx::prefix_rules::{PREFIX_BYTES_MAX, PrefixRule, SEPARATOR};

/// One attempt in so many is looked at.
pub(crate) const SAMPLE_PERIOD: u64 = 16;

/// What the keys of one request begin with.
#[derive(Default)]
pub(crate) struct CommonPrefix {
    bytes: Vec<u8>,
    first_partition: Option<PartitionId>,
    is_spread: bool,
}

impl CommonPrefix {
    pub(crate) fn add(&mut self, key: &[u8], partition: PartitionId) {
        match self.first_partition {
            None => self.bytes = key[..key.len().min(PREFIX_BYTES_MAX)].to_vec(),
            Some(_) => self.bytes.truncate(self.bytes.iter().zip(key).take_while(|(a, b)| a == b).count()),
        }
        self.is_spread |= *self.first_partition.get_or_insert(partition) != partition;
        // No rule moves a key that has a hash tag.
        if hash_tag(key).len() < key.len() {
            self.bytes.clear();
        }
    }

    /// The first common part is its prefix, and the others tell groups of keys apart. `None` if no rule would help.
    pub(crate) fn rule(&self) -> Option<PrefixRule> {
        let mut ends = (0..self.bytes.len()).filter(|at| self.is_spread && self.bytes[*at] == SEPARATOR);
        let prefix = str::from_utf8(&self.bytes[..=ends.next()?]).ok()?.to_owned();
        Some(PrefixRule { prefix, parts: u8::try_from(ends.count()).ok()? })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rule_keeps_the_keys_together_and_no_more() {
        for (keys, rule) in [
            ("app:mail:1 app:mail:12 app:mail:wait", Some(("app:", 1))),
            ("rq:job:1 rq:queue:a", Some(("rq:", 0))),
            ("a:b:c:1 a:b:c", Some(("a:", 1))),
            ("queues queue:default", None),
            ("a:1 a:1", None),
            ("a:1 a:{2}", None),
        ] {
            let mut common = CommonPrefix::default();
            keys.split(' ')
                .for_each(|key| common.add(key.as_bytes(), PartitionId::of_key(key.as_bytes(), 256)));
            assert_eq!(common.rule().as_ref().map(|it| (&*it.prefix, it.parts)), rule, "{keys}");
        }
    }
}
