//! The order of one connection's pipeline.
//!
//! Commands for the same node take effect there in order. Commands for different nodes run concurrently,
//! which another client can notice only by reading their keys. A command waits for all requests in flight to
//! other nodes if it can wake or notify another client, if it has several keys, or under `pipeline-order
//! strict`. Since a script may touch any key, every later command waits for it in the same way.
//!
//! While replicas answer reads, such a command also waits until the earlier ones are confirmed.

use super::connection::Connection;
use crate::base::{Counter, SlabId};
use crate::partition::read_lease::bucket;
use crate::shared::Destination;
use crate::worker::{Env, PeerLinks, Queued, Queues, Transactions};
use commands::{Args, Command, ConnectionOp, Flags, Properties, Run};
use smallvec::SmallVec;
use stdx::{NodeId, PartitionId, planted};

/// Where a command goes, as far as its order is concerned.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Path {
    /// Over the link to this node, which keeps the order.
    Link(NodeId),
    /// Over the links to all nodes.
    Broadcast,
    /// Any other path, or several.
    Other,
}

/// What a connection has in flight to other nodes.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct Pending {
    /// `None` if there is nothing.
    path: Option<Path>,
    /// Whether it includes a script.
    has_script: bool,
    /// The buckets of its keys, as far as this node has replicas of them.
    keys: u64,
}

impl Pending {
    #[inline(always)]
    pub(crate) fn is_empty(&self) -> bool {
        self.path.is_none()
    }

    #[inline(always)]
    pub(crate) fn add(&mut self, path: Path, is_script: bool) {
        self.path = Some(if self.path.is_none_or(|others| others == path) { path } else { Path::Other });
        self.has_script |= is_script;
    }

    /// Notes the key of a command that was forwarded past this node's replica.
    #[inline(always)]
    pub(crate) fn add_key(&mut self, hash: u64) {
        self.keys |= bucket(hash);
    }

    /// Whether a read of this key at this node's replica would overtake nothing that it must follow.
    #[inline(always)]
    pub(crate) fn admits_replica_read(&self, hash: u64, is_strict: bool) -> bool {
        self.is_empty() || !is_strict && self.keys & bucket(hash) == 0 || planted("overtake-at-the-replica")
    }

    /// Whether a command may go now. `is_ordered`: it must not overtake any other.
    #[inline(always)]
    pub(crate) fn admits(&self, is_ordered: bool, path: impl FnOnce() -> Path) -> bool {
        self.path.is_none_or(|pending| {
            !(is_ordered || self.has_script) || (pending != Path::Other && pending == path())
        })
    }
}

impl Connection {
    /// What it has in flight.
    #[inline]
    pub(crate) fn pending(&self) -> Pending {
        if self.in_flight == 0 { Pending::default() } else { self.sent }
    }

    /// Records a command that is about to be sent.
    pub(crate) fn note_sent(&mut self, path: Path, is_script: bool) {
        self.sent = self.pending();
        self.sent.add(path, is_script);
        self.sent.keys = u64::MAX;
    }
}

impl Env {
    /// Whether ordered commands wait until their client's earlier ones are confirmed.
    #[inline(always)]
    pub(crate) fn orders_by_commit(&self) -> bool {
        self.shared.read_leases.has_readers(self.now) && !planted("notify-before-the-replicas")
    }

    /// Whether a command takes effect only after the earlier ones of its connection.
    pub(crate) fn is_ordered(&self, command: &Command, args: Args<'_>) -> bool {
        self.limits.has_strict_pipelines
            || command.notifies()
            || (command.flags.has(Flags::WRITE) && self.wanted_events().tells_commands())
            || matches!(command.run, Run::Script(_))
            || command.run.is_everywhere()
            || command.derives_keys()
            || command.key_positions(args).nth(1).is_some()
    }
}

impl Queues {
    /// Whether a command that ends subscriptions must wait for its connection's earlier publishes.
    pub(crate) fn awaits_own_messages(
        &mut self,
        conn_id: SlabId,
        connection: &Connection,
        command: &Command,
    ) -> bool {
        let is_on_the_way = connection.in_flight > 0 || !self.outgoing.is_empty();
        if !is_on_the_way
            || !command.has(Properties::UNSUBSCRIBES)
            || connection.session.subscriptions.total() == 0
        {
            return false;
        }
        if connection.in_flight == 0 {
            // Messages are delivered before connections resume.
            self.ready.push(conn_id);
        }
        true
    }
}

impl PeerLinks {
    /// Whether a command has to wait for what its connection has sent before.
    pub(crate) fn would_overtake(
        &self,
        env: &Env,
        transactions: &Transactions,
        conn_id: SlabId,
        connection: &Connection,
        command: &Command,
        args: Args<'_>,
    ) -> bool {
        let is_exec = command.is(ConnectionOp::Exec) && connection.transaction.is_some();
        if connection.deferred > 0 {
            // Deferred commands may belong to a transaction that has not started, which this one can join.
            return !(transactions.may_extend_group(conn_id, connection)
                && may_join(connection, command, args));
        }
        let is_routed =
            !matches!(command.run, Run::Session(_) | Run::Connection(_)) && connection.transaction.is_none();
        if connection.gated > 0
            && env.orders_by_commit()
            && (is_exec || is_routed && env.is_ordered(command, args))
        {
            env.stat(Counter::ReplicaReadWaits, 1);
            return true;
        }
        let path = || match is_exec {
            true => self.path_of_multi(env, connection),
            false => self.path_of(env, connection.session.db, command, args),
        };
        // The messages of a script that has run here may still be on their way to other nodes.
        if connection.gated > 0
            && env.now < env.awaits_messages_until
            && (is_exec || is_routed && matches!(command.run, Run::Script(_)))
            && matches!(path(), Path::Link(_))
        {
            return true;
        }
        if connection.in_flight == 0 || !(is_exec || is_routed || command.is(ConnectionOp::Watch)) {
            return false;
        }
        !connection.pending().admits(is_exec || env.is_ordered(command, args), path)
    }

    pub(crate) fn path_of(&self, env: &Env, db: u8, command: &Command, args: Args<'_>) -> Path {
        match command.run {
            Run::Nodes { .. } if !self.has_relays() => Path::Broadcast,
            // It may be resent any number of times.
            Run::Blocking(_) if !command.is_single_key_fast() || command.may_block(args) => Path::Other,
            _ => self.path_to(env, &env.routing.partitions_named(db, command, args)),
        }
    }

    /// The path of a request on these partitions.
    pub(crate) fn path_to(&self, env: &Env, partitions: &[PartitionId]) -> Path {
        match env.routing.destination(partitions) {
            Destination::There(node) if self.link_to(node).is_some() => Path::Link(node),
            _ => Path::Other,
        }
    }

    fn path_of_multi(&self, env: &Env, connection: &Connection) -> Path {
        let mut partitions: Vec<_> =
            connection.watches.iter().map(|it| env.routing.layout().partition_of(it.db, &it.key)).collect();
        for queued in connection.transaction.iter().flat_map(|transaction| &transaction.queue) {
            let argv: SmallVec<[&[u8]; 16]> = queued.argv.iter().collect();
            let named = env.routing.partitions_named(queued.db, queued.command, Args::new(&argv));
            if named.is_empty() {
                return Path::Other;
            }
            partitions.extend(named);
        }
        self.path_to(env, &partitions)
    }
}

/// Whether a command may run while earlier ones of its connection wait for their transaction: it joins the
/// transaction, or only builds a MULTI that can.
fn may_join(connection: &Connection, command: &Command, args: Args<'_>) -> bool {
    let is_plain =
        |command: &Command| matches!(command.run, Run::Read(_) | Run::Write(_) | Run::Fanout { .. });
    match (&connection.transaction, command.run) {
        (Some(multi), Run::Connection(ConnectionOp::Exec)) => {
            // None of them is refused, so all run together.
            let is_sound =
                |it: &Queued| is_plain(it.command) && it.command.check_words(it.argv.count as usize).is_ok();
            connection.watches.is_empty()
                && connection.session.user.is_unrestricted()
                && multi.queue.iter().all(is_sound)
        }
        (Some(_), _) => is_plain(command),
        (None, Run::Connection(ConnectionOp::Multi)) => true,
        (None, _) => {
            is_plain(command) && !connection.session.readonly && command.key_positions(args).nth(1).is_some()
        }
    }
}
