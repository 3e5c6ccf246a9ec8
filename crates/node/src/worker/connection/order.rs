//! What a connection has in flight to other nodes, which its later commands may have to wait for.

use crate::partition::read_lease::bucket;
use crate::worker::connection::Connection;
use crate::worker::request::only_reads;
use commands::{Command, Flags, Run};
use stdx::Mono;
use stdx::{PartitionId, planted};

/// Where a command goes, as far as its order is concerned.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Path {
    /// Over a link to this partition. Partitions fail over apart, so only one keeps the order of what runs again.
    Link(PartitionId),
    /// Over a link to several partitions of one node.
    Partitions,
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
    /// Whether it includes a [`Sent::UnrecordedRead`].
    has_unrecorded_read: bool,
    /// The buckets of its keys, as far as this node, or one in its zone, has replicas of them.
    keys: u64,
}

/// What a command in flight means for later ones.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sent {
    Plain,
    /// It may touch any key.
    Script,
    /// Its reply gets no completion record. Writes wait for it, so that it can run again if it is lost.
    UnrecordedRead,
    /// Both of these.
    ReadOnlyScript,
}

/// Whether the commands of a connection share a transaction for the sake of their order (`route::pipeline`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Grouping {
    Off,
    /// A command has waited for its order, so those behind it are looked at.
    Considered,
    /// The next command joins the transaction.
    On,
    /// The next command joins the invalidations that are being collected.
    Merging,
    /// The transaction was undone, and its commands run one by one.
    Undone,
}

impl Sent {
    pub(crate) fn of(command: &Command) -> Sent {
        match command.run {
            Run::Script(it) if it.is_read_only() => Sent::ReadOnlyScript,
            Run::Script(_) => Sent::Script,
            _ if command.flags.has(Flags::READONLY) && !only_reads(command) => Sent::UnrecordedRead,
            _ => Sent::Plain,
        }
    }
}

impl Pending {
    #[inline(always)]
    pub(crate) fn is_empty(&self) -> bool {
        self.path.is_none()
    }

    #[inline(always)]
    pub(crate) fn add(&mut self, path: Path, sent: Sent) {
        self.path = Some(if self.path.is_none_or(|others| others == path) { path } else { Path::Other });
        self.has_script |= matches!(sent, Sent::Script | Sent::ReadOnlyScript);
        self.has_unrecorded_read |= matches!(sent, Sent::UnrecordedRead | Sent::ReadOnlyScript);
    }

    #[inline(always)]
    pub(crate) fn holds_writes_back(&self) -> bool {
        self.has_unrecorded_read
    }

    /// Notes the key of a command that was forwarded past such a replica.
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
            !(is_ordered || self.has_script)
                || (matches!(pending, Path::Link(_) | Path::Broadcast) && pending == path())
        })
    }
}

impl Connection {
    /// What it has in flight.
    #[inline]
    pub(crate) fn pending(&self) -> Pending {
        if self.in_flight == 0 { Pending::default() } else { self.sent }
    }

    /// Notes that a command has to wait for earlier ones.
    pub(crate) fn note_order_wait(&mut self, now: Mono) {
        if self.grouping == Grouping::Off && self.deferred == 0 && now >= self.ungrouped_until {
            self.grouping = Grouping::Considered;
        }
    }

    /// Records a read of one key that is about to be sent. `passed` has the key's hash if it goes past a replica.
    pub(crate) fn note_read_sent(&mut self, path: Path, passed: Option<u64>) {
        self.sent = self.pending();
        self.sent.add(path, Sent::Plain);
        passed.into_iter().for_each(|hash| self.sent.add_key(hash));
    }

    /// Records a command that is about to be sent.
    pub(crate) fn note_sent(&mut self, path: Path, sent: Sent) {
        self.sent = self.pending();
        self.sent.add(path, sent);
        self.sent.keys = u64::MAX;
    }
}
