//! A Redis Cluster as the source: its primaries and their slots.
//!
//! The streams of two primaries have no common order. A key that migrates is written by one and deleted by
//! the other, and could be lost here. So the import fails if slots move or a primary changes.

use super::address::Address;
use super::link::{Link, LinkError};
use super::progress::Progress;
use anyhow::{Context, Result, ensure};
use protocol::Value;
use std::ops::{Range, RangeInclusive};
use stdx::crc16::{SLOTS, slot_of};

/// Keys per SCAN call.
const SCAN_KEYS: &str = "1000";
/// Columns of CLUSTER NODES.
const FLAGS_COLUMN: usize = 2;
const SLOTS_COLUMN: usize = 8;

const KEEP_STILL: &str = "a cluster cannot be imported during resharding or a failover";

/// A primary.
pub(super) struct Shard {
    pub(super) address: Address,
    /// For each slot, whether it serves it.
    slots: Vec<bool>,
}

/// Whether the server is a node of a Redis Cluster. A node of HyperCache scans its whole cluster itself.
pub(super) fn is_member(source: &mut Link, progress: &Progress) -> Result<bool> {
    match source.ask_text(&["INFO"]) {
        Ok(info) => Ok(info.contains("cluster_enabled:1") && !info.contains("hypercache_version:")),
        Err(error @ LinkError::Rejected { .. }) => {
            progress.warn(&format!("importing it as a single server, because {error}"));
            Ok(false)
        }
        Err(error) => Err(error.into()),
    }
}

/// The primaries of the cluster of `seed`, each reachable and not resharding; none if there is only one.
pub(super) fn shards(link: &mut Link, seed: &Address) -> Result<Vec<Shard>> {
    let advice = "cannot reach all primaries of the cluster (--replace imports only the node named)";
    let shards = shards_in(&link.ask(&["CLUSTER", "SLOTS"]).context(advice)?, seed)
        .with_context(|| format!("{seed} does not answer CLUSTER SLOTS as Redis does"))?;
    if shards.len() == 1 {
        return Ok(Vec::new());
    }
    for shard in &shards {
        shard.must_be_unchanged(&mut Link::connect(&shard.address).context(advice)?)?;
    }
    Ok(shards)
}

fn shards_in(reply: &Value, seed: &Address) -> Option<Vec<Shard>> {
    let Value::Array(ranges) = reply else { return None };
    let number = |value: &Value| u16::try_from(value.as_integer()?).ok();
    let mut shards: Vec<Shard> = Vec::new();
    for range in ranges {
        let Value::Array(range) = range else { return None };
        let [first, last, Value::Array(primary), ..] = range.as_slice() else { return None };
        let host = match std::str::from_utf8(primary.first()?.as_bytes().unwrap_or_default()).ok()? {
            "" => seed.host.clone(),
            host if host.contains(':') => format!("[{host}]"),
            host => host.to_owned(),
        };
        let address = Address { host, port: number(primary.get(1)?)?, ..seed.clone() };
        let at = shards.iter().position(|shard| shard.address == address).unwrap_or(shards.len());
        if at == shards.len() {
            shards.push(Shard { address, slots: vec![false; SLOTS.into()] });
        }
        mark(&mut shards.get_mut(at)?.slots, number(first)?.into()..=number(last)?.into())?;
    }
    Some(shards)
}

fn mark(slots: &mut [bool], range: RangeInclusive<usize>) -> Option<()> {
    slots.get_mut(range)?.fill(true);
    Some(())
}

/// The slots of the node that gave this reply to CLUSTER NODES; `None` if one of them is migrating.
fn own_slots(nodes: &str) -> Option<Vec<bool>> {
    let is_own =
        |line: &&str| line.split(' ').nth(FLAGS_COLUMN).is_some_and(|flags| flags.contains("myself"));
    let mut slots = vec![false; SLOTS.into()];
    for range in nodes.lines().find(is_own)?.split_whitespace().skip(SLOTS_COLUMN) {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        mark(&mut slots, first.parse().ok()?..=last.parse().ok()?)?;
    }
    Some(slots)
}

impl Shard {
    pub(super) fn owns(&self, key: &[u8]) -> bool {
        self.slots.get(usize::from(slot_of(key).0)) == Some(&true)
    }

    /// Fails unless the node, to which `link` leads, still serves exactly its slots.
    pub(super) fn must_be_unchanged(&self, link: &mut Link) -> Result<()> {
        let slots = own_slots(&link.ask_text(&["CLUSTER", "NODES"])?);
        ensure!(
            slots.as_ref() == Some(&self.slots),
            "the slots of {} are changing: {KEEP_STILL}",
            self.address
        );
        Ok(())
    }

    /// Fails if this command of its stream belongs to a migration.
    pub(super) fn must_not_migrate(&self, name: &[u8], words: &[&[u8]]) -> Result<()> {
        let migrates = match name {
            b"RESTORE-ASKING" | b"TRIMSLOTS" => true,
            b"CLUSTER" => words.get(1).is_some_and(|word| !word.eq_ignore_ascii_case(b"FLUSHSLOT")),
            _ => false,
        };
        ensure!(!migrates, "keys of {} are migrating: {KEEP_STILL}", self.address);
        Ok(())
    }

    /// Deletes its keys from the target: a primary's FLUSHALL spares those of the others.
    pub(super) fn delete_keys(
        &self,
        target: &Address,
        databases: Range<usize>,
        keep_alive: &mut dyn FnMut() -> Result<()>,
    ) -> Result<()> {
        let mut link = Link::connect(target)?;
        for db in databases {
            link.ask(&["SELECT", &db.to_string()])?;
            let mut next = Some(b"0".to_vec());
            while let Some(cursor) = next {
                let page = link.scan(&cursor, SCAN_KEYS)?;
                let mut unlink = vec![b"UNLINK".to_vec()];
                unlink.extend(page.items.into_iter().filter(|key| self.owns(key)));
                if unlink.len() > 1 {
                    link.ask(&unlink)?;
                }
                keep_alive()?;
                next = page.next;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_are_grouped_by_primary_and_inherit_the_credentials() {
        let seed = Address::of_authority("ann:secret@seed:1").expect("an address");
        let range = |first, last, host: &str| {
            let primary = Value::Array(vec![Value::Bulk(host.into()), Value::Integer(7)]);
            Value::Array(vec![Value::Integer(first), Value::Integer(last), primary])
        };
        let reply = Value::Array(vec![range(0, 4, ""), range(5, 8, "::1"), range(9, 9, "")]);
        let shards = shards_in(&reply, &seed).expect("it is sound");
        let names: Vec<_> = shards.iter().map(|shard| shard.address.to_string()).collect();
        assert_eq!(names, ["seed:7", "[::1]:7"]);
        assert_eq!(shards[1].address.password, seed.password);
        let nodes = "b h:7 master - 0 0 2 connected 5-8\na h:7 myself,master - 0 0 1 connected 0-4 9";
        assert_eq!(own_slots(nodes).as_ref(), Some(&shards[0].slots));
        assert_eq!(own_slots(&format!("{nodes} [9->-b]")), None);
        assert!(shards_in(&Value::Array(vec![range(0, 16_384, "")]), &seed).is_none());
    }
}
