//! Answers a client's reads from this node's in-sync replicas (docs/internals/design/0027-replica-reads.md).
//!
//! Nothing here waits or fails: a read that a replica cannot answer now is forwarded.

use crate::base::LookupCounts;
use crate::base::{Counter, KeyLocation};
use crate::execute::access;
use crate::partition::State;
use crate::partition::read_lease::READ_LEASE;
use crate::wire::replica_reads::{Ask, KEY_BYTES_MAX, Read};
use crate::worker::env::Env;
use crate::worker::queues::ForPrimaries;
use commands::fast_op::Client;
use commands::table::ReadFn;
use commands::{Args, Command, Placed, ReadCtx, Run};
use protocol::Reply;
use stdx::{Mono, PartitionId};

/// Reads at replicas for requests that have all arrived.
pub(crate) struct ReplicaReader<'w> {
    env: &'w Env,
    unsent: &'w mut ForPrimaries,
    /// The clock, read on first use. The worker's own reading may be older than the requests.
    pub(crate) now: Option<Mono>,
}

impl<'w> ReplicaReader<'w> {
    #[inline(always)]
    pub(crate) fn new(env: &'w Env, unsent: &'w mut ForPrimaries) -> ReplicaReader<'w> {
        ReplicaReader { env, unsent, now: None }
    }

    /// Whether the replica `state` may answer for this key. Asks for a lease when that is due.
    #[inline]
    pub(crate) fn admits(&mut self, state: &mut State, db: u8, key: &[u8], location: &KeyLocation) -> bool {
        let Env { shared, routing, wall, .. } = self.env;
        let now = *self.now.get_or_insert_with(|| shared.node.clock.mono());
        let is_admitted = key.len() <= KEY_BYTES_MAX
            && state.is_readable(db, key, location.locator, now, *wall)
            && (routing.layout().is_original()
                || state.store.stores_version() >= routing.map.stores().emptied_at(db));
        if state.read_lease.asks(is_admitted, now)
            && let Some(primary) = routing.followed(location.partition)
        {
            let until = shared.node.lease.until().min(now + READ_LEASE);
            let ask = Ask { partition: location.partition, epoch: state.epoch, until };
            self.unsent.entry(primary).or_default().asks.push(ask);
        }
        if !is_admitted {
            self.env.stat(Counter::ReplicaReadsForwarded, 1);
        }
        is_admitted
    }

    /// Counts a key that has been read, and reports it to its primary if that was an access.
    #[inline]
    pub(crate) fn note(&mut self, client: Client, partition: PartitionId, key: &[u8], is_hit: bool) {
        self.env.stat(Counter::ReplicaReads, 1);
        if let Some(primary) = self.env.routing.followed(partition).filter(|_| client.touch) {
            Read { partition, db: client.db, is_hit, key }
                .encode(&mut self.unsent.entry(primary).or_default().reads);
        }
    }

    /// Runs the [`handler`] of a command if the replica may answer it; returns its hits and misses.
    pub(crate) fn run(
        &mut self,
        state: &mut State,
        location: &KeyLocation,
        read: ReadFn,
        args: Args<'_>,
        client: Client,
        reply: &mut Reply<'_>,
    ) -> Option<LookupCounts> {
        let key = args.at(1);
        self.admits(state, client.db, key, location).then_some(())?;
        let mut access = [access(location.partition, state, false)];
        let placed = [Placed { key, locator: location.locator, access: 0 }];
        let mut context = ReadCtx::new(client.db, client.now, self.env.partition_locks.len(), &mut access);
        context.touch = client.touch;
        context.place(&placed);
        read(&mut context, args, reply);
        let touch = context.touch;
        let lookups = context.lookups();
        let touch = touch && !lookups.has_inspected && lookups.hits + lookups.misses > 0;
        self.note(Client { touch, ..client }, location.partition, key, lookups.hits > 0);
        Some(LookupCounts { hits: lookups.hits, misses: lookups.misses })
    }
}

/// The handler of a command whose reply follows from the content of its keys, not from a clock or chance.
#[inline]
pub(crate) fn handler(command: &Command) -> Option<ReadFn> {
    let (Run::Read(read) | Run::Fanout { local: &Run::Read(read), .. }) = command.run else { return None };
    (!command.derives_keys() && !command.tips.contains(&"nondeterministic_output")).then_some(read)
}
