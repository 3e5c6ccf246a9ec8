//! Read leases and reports of reads on links (docs/internals/design/0027-replica-reads.md).

use crate::base::{Counter, KeyLocation, SlabId};
use crate::partition::CachedGuard;
use crate::wire::Malformed;
use crate::wire::replica_reads::{Ask, Grant, Message, Read, Settings};
use crate::worker::env::Env;
use crate::worker::parse::prefetch::prefetch_keys;
use crate::worker::peer::PeerLinks;
use crate::worker::queues::{ForPrimary, Queues};
use crate::worker::request::allows_replica_reads;
use smallvec::SmallVec;
use stdx::{NodeId, planted};

/// Reports of this size get a write of their own; smaller ones wait for another, or for the timer.
const UNSENT_BYTES_MAX: usize = 16 * 1024;
/// Reported keys that are prefetched together.
const PREFETCHED_MAX: usize = 32;

impl PeerLinks {
    /// Sends this node's settings on the links that do not have them.
    pub(crate) fn send_settings(&mut self, env: &Env, queues: &mut Queues) {
        let settings = Settings {
            waits_for_in_sync: env.node.config.wait_for_in_sync,
            has_strict_pipelines: env.limits.has_strict_pipelines,
        };
        for key in self.links.keys() {
            if let Some(link) = self.links.get_mut(key).filter(|link| link.peer.outbound)
                && link.settings.replace(settings) != Some(settings)
            {
                Message::Settings(settings).encode(&mut link.output);
                self.queue_link_flush(queues, key);
            }
        }
    }

    /// Sends requests for leases and reports of reads: all if `is_due`, else where that needs no extra write.
    pub(crate) fn send_to_primaries(&mut self, queues: &mut Queues, is_due: bool) {
        let mut unsent = std::mem::take(&mut queues.for_primaries);
        unsent.retain(|node, ForPrimary { asks, reads }| {
            if asks.is_empty() && reads.is_empty() {
                return !is_due;
            }
            // Without them the lease runs out, and reads are forwarded.
            let Some(key) = self.link_to(*node) else { return false };
            let Some(link) = self.links.get_mut(key).filter(|link| !link.is_congested()) else {
                return false;
            };
            let needs_write = is_due || reads.len() >= UNSENT_BYTES_MAX;
            if needs_write || link.flush_queued || link.batching.is_waiting {
                if !reads.is_empty() {
                    Message::Reads(reads).encode(&mut link.output);
                    reads.clear();
                }
                asks.drain(..).for_each(|ask| Message::Ask(ask).encode(&mut link.output));
            }
            if needs_write {
                self.queue_link_flush(queues, key);
            }
            true
        });
        queues.for_primaries = unsent;
    }

    /// Handles a frame about reads at replicas.
    pub(crate) fn take_replica_reads(
        &mut self,
        env: &Env,
        link_id: SlabId,
        message: Message<'_>,
    ) -> Result<(), Malformed> {
        let Some(link) = self.links.get_mut(link_id) else { return Ok(()) };
        match message {
            Message::Settings(settings) => {
                link.settings = Some(settings);
                if settings.waits_for_in_sync {
                    env.shared.read_leases.note_waiting_node(link.peer.node, link.peer.incarnation);
                }
            }
            Message::Ask(ask) => {
                if let Some(grant) = grant_read_lease(env, link.peer.node, ask) {
                    Message::Grant(grant).encode(&mut link.output);
                }
            }
            Message::Grant(grant) => {
                env.shared.read_leases.note_grant(env.now);
                env.partition_locks
                    .get(grant.ask.partition)
                    .ok_or(Malformed)?
                    .state
                    .lock()
                    .take_read_lease(&grant);
            }
            Message::Reads(_) if planted("ignore-reads-at-replicas") => {}
            Message::Reads(reads) => count_reads(env, reads)?,
            Message::Accesses(partition, effects) => take_accesses(env, partition, effects)?,
        }
        Ok(())
    }
}

fn grant_read_lease(env: &Env, node: NodeId, ask: Ask) -> Option<Grant> {
    let mut state =
        env.partition_locks.get(ask.partition).filter(|_| allows_replica_reads(env))?.state.lock();
    let now = env.node.clock.mono();
    let map = &env.routing.map;
    let assignment = env.routing.map.assignment(ask.partition)?;
    // A replica is about to be dropped, perhaps by a plan that the leader made below feature level 7.
    let has_surplus = assignment.in_sync.len() > usize::from(map.replication_factor)
        || assignment
            .replicas()
            .any(|node| !map.may_hold(node) || map.draining.contains(&node) || map.has_full_disk(node));
    if !env.node.may_serve(now) || assignment.epoch != ask.epoch || has_surplus {
        return None;
    }
    let waits = |node| env.shared.read_leases.waits_for_in_sync(map, node);
    state.grant_read_lease(node, ask, now, env.shared.read_leases.expect_readers(&env.node, now)?, waits)
}

/// Counts the reads that a replica has answered as accesses to the keys here.
fn count_reads(env: &Env, mut encoded: &[u8]) -> Result<(), Malformed> {
    while !encoded.is_empty() {
        let mut reads: SmallVec<Read<'_>, PREFETCHED_MAX> = SmallVec::new();
        let mut places: SmallVec<KeyLocation, PREFETCHED_MAX> = SmallVec::new();
        while !encoded.is_empty() && reads.len() < PREFETCHED_MAX {
            let read @ Read { db, partition, key, is_hit } = Read::decode(&mut encoded)?;
            places.push(KeyLocation { db, partition, locator: env.node.hash(key).into(), here: is_hit });
            reads.push(read);
        }
        if places.len() > 1 {
            prefetch_keys(env, &mut places);
        }
        let mut lock = CachedGuard::default();
        for (read, place) in reads.iter().zip(&places) {
            if let Some(state) = lock.switch_to(&env.partition_locks, read.partition) {
                state.store.note_read(read.db, read.key, place.locator, read.is_hit, env.wall);
            }
        }
        env.stat(Counter::ReplicaReadsReported, reads.len() as u64);
    }
    Ok(())
}

fn take_accesses(env: &Env, partition: stdx::PartitionId, effects: &[u8]) -> Result<(), Malformed> {
    // A node without a map has no partitions yet.
    let Some(handle) = env.partition_locks.get(partition) else { return Ok(()) };
    let mut state = handle.state.lock();
    for effect in effect::decode(effects) {
        let Ok(uses @ effect::Effect::Metadata { kind: effect::Metadata::KeyUses, .. }) = effect else {
            return Err(Malformed);
        };
        // A primary's ticks are those of its own evictor.
        if state.primary().is_none() {
            state.store.apply(&uses, 0, env.wall);
        }
    }
    Ok(())
}
