//! Answers a client's reads from this node's in-sync replicas (docs/design/0027-replica-reads.md).
//!
//! Nothing here waits or fails: a read that a replica cannot answer now is forwarded.

use crate::base::{Counter, KeyLocation, SlabId};
use crate::execute::access;
use crate::partition::State;
use crate::partition::read_lease::READ_LEASE;
use crate::wire::replica_reads::{Ask, KEY_BYTES_MAX, Read};
use crate::worker::client::connection::Connection;
use crate::worker::peer::read_leases::ForPrimaries;
use crate::worker::{Env, Invocation, Worker};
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
        let now = *self.now.get_or_insert_with(|| shared.clock.mono());
        let is_admitted = key.len() <= KEY_BYTES_MAX
            && state.is_readable(db, key, location.locator, now, *wall)
            && (routing.layout().is_original()
                || state.store.stores_version() >= routing.map.stores().emptied_at(db));
        if state.read_lease.asks(is_admitted, now)
            && let Some(primary) = routing.followed(location.partition)
        {
            let until = shared.lease.until().min(now + READ_LEASE);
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
    pub(crate) fn note(&mut self, client: Client, (partition, key): (PartitionId, &[u8]), is_hit: bool) {
        self.env.stat(Counter::ReplicaReads, 1);
        if let Some(primary) = self.env.routing.followed(partition).filter(|_| client.touch) {
            Read { partition, db: client.db, is_hit, key }
                .encode(&mut self.unsent.entry(primary).or_default().reads);
        }
    }

    /// Runs the [`handler`] of a command if the replica may answer it; returns its hits and misses.
    pub(crate) fn run(
        &mut self,
        (state, location): (&mut State, &KeyLocation),
        (read, args): (ReadFn, Args<'_>),
        client: Client,
        reply: &mut Reply<'_>,
    ) -> Option<(u64, u64)> {
        let key = args.at(1);
        self.admits(state, client.db, key, location).then_some(())?;
        let mut access = [access(location.partition, state, false)];
        let placed = [Placed { key, locator: location.locator, access: 0 }];
        let mut context = ReadCtx::new(client.db, client.now, self.env.partition_locks.len(), &mut access);
        context.touch = client.touch;
        context.place(&placed);
        read(&mut context, args, reply);
        let (touch, lookups) = (context.touch, context.lookups());
        let touch = touch && !lookups.has_inspected && lookups.hits + lookups.misses > 0;
        self.note(Client { touch, ..client }, (location.partition, key), lookups.hits > 0);
        Some((lookups.hits, lookups.misses))
    }
}

/// The handler of a command whose reply follows from the content of its keys, not from a clock or chance.
#[inline]
pub(crate) fn handler(command: &Command) -> Option<ReadFn> {
    let (Run::Read(read) | Run::Fanout { local: &Run::Read(read), .. }) = command.run else { return None };
    (!command.derives_keys() && !command.tips.contains(&"nondeterministic_output")).then_some(read)
}

impl Env {
    /// Whether this node uses and grants read leases. Events and invalidations would overtake their writes.
    #[inline]
    pub(crate) fn allows_replica_reads(&self) -> bool {
        self.limits.replica_reads
            && self.shared.config.wait_for_in_sync
            && !self.shared.listeners.has_any()
            && !self.shared.events.enabled().is_on()
    }
}

impl Worker {
    /// On the general path: answers a read of one key from this node's replica, if it may.
    #[inline]
    pub(crate) fn read_replica(
        &mut self,
        call: &Invocation<'_>,
        (conn_id, connection): (SlabId, &Connection),
        out: &mut Vec<u8>,
    ) -> bool {
        let (Invocation { command, args, meta, .. }, env) = (*call, &self.env);
        let [location] = meta.locations else { return false };
        if env.routing.followed(location.partition).is_none() || !env.allows_replica_reads() {
            return false;
        }
        // Subcommands (OBJECT, MEMORY, XINFO) have their key later, and show the state of one copy.
        let Some(read) = handler(command).filter(|_| command.key_positions(args).eq([1])) else {
            // OBJECT FREQ and IDLETIME must count the client's earlier reads.
            self.peers.send_to_primaries(&mut self.queues, matches!(command.run, Run::Read(_)));
            return false;
        };
        let is_open = connection.deferred == 0
            && connection
                .pending()
                .admits_replica_read(location.locator.hash(), env.limits.has_strict_pipelines)
            && connection.session.tracking.is_none()
            && !env.knows_cluster(conn_id, connection)
            && !env.shared.is_tracking_hot_keys()
            && env.shared.may_serve(env.now);
        let Some(handle) = env.partition_locks.get(location.partition).filter(|_| is_open) else {
            return false;
        };
        let client = Client { db: meta.db, touch: meta.touch, now: env.wall };
        let mut reader = ReplicaReader::new(env, &mut self.queues.for_primaries);
        let reply = &mut Reply::new(out, meta.version);
        let lookups = reader.run((&mut handle.state.lock(), location), (read, args), client, reply);
        lookups.inspect(|lookups| env.shared.stats.of(env.index).looked_up(meta.db, *lookups)).is_some()
    }
}
