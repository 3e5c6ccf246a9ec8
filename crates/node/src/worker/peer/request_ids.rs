//! The ids that a worker gives its forwarded writes, and its reads that a write may overtake.

use std::collections::{BTreeMap, VecDeque};

use cluster::FeatureLevel;
use commands::{Flags, Properties};
use stdx::{Mono, PartitionId};

use crate::admit::script_flags::may_write;
use crate::base::{ArgvIter, RequestId, RequestSet, Slab, SlabId};
use crate::transaction::message::{End, Header, Kind};
use crate::wire::{Message, Route, Scope};
use crate::worker::env::Env;
use crate::worker::peer::{Forward, PeerLinks};
use crate::worker::request::only_reads;

/// Most open requests that a worker names. Records of any later ones are kept as well.
const NAMED_MAX: usize = 8_192;

/// Whether the outcome of a forward can be found out.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tracking {
    None,
    /// A read that no write of its client has followed. It can simply be sent again.
    Read,
    Own {
        sequence: u64,
        sent_at: Mono,
    },
    /// It repeats the read of this sequence, only so that its reply is recorded.
    Repetition(u64),
}

/// A forwarded read of one partition, and the hash of its key if that is known.
#[derive(Clone, Copy)]
pub(crate) struct Read {
    pub(crate) forward: SlabId,
    pub(crate) partition: PartitionId,
    pub(crate) hash: Option<u16>,
    /// It went to a replica in this node's zone.
    pub(crate) is_nearby: bool,
}

#[derive(Default)]
pub(crate) struct RequestIds {
    pub(crate) sender: u64,
    next: u64,
    /// By the index of a connection. Some may have been answered.
    reads: Vec<VecDeque<Read>>,
    /// The forwards whose outcome is unknown, by their sequences.
    pub(crate) in_doubt: BTreeMap<u64, Doubt>,
    /// Since when their primaries are being asked.
    pub(crate) asked_at: Option<Mono>,
    /// When a pass of an invalidation was last lost.
    pub(crate) lost_pass_at: Option<Mono>,
    /// The open requests as the other nodes know them, when to tell them next, and the long replies since.
    pub(crate) announced: Vec<u64>,
    pub(crate) announce_at: Mono,
    pub(crate) reply_bytes: usize,
}

#[derive(Clone, Copy)]
pub(crate) struct Doubt {
    pub(crate) forward: SlabId,
    /// It may have run as a transaction, with records beyond its routes.
    pub(crate) is_anywhere: bool,
}

impl RequestIds {
    pub(crate) fn new(sender: u64) -> RequestIds {
        RequestIds { sender, announced: vec![0], ..RequestIds::default() }
    }

    #[inline]
    pub(crate) fn begin(&mut self, now: Mono) -> Tracking {
        self.next += 1;
        Tracking::Own { sequence: self.next - 1, sent_at: now }
    }

    #[inline]
    pub(crate) fn id_of(&self, tracking: Tracking) -> Option<RequestId> {
        match tracking {
            Tracking::None | Tracking::Read => None,
            Tracking::Own { sequence, .. } | Tracking::Repetition(sequence) => {
                Some(RequestId { sender: self.sender, sequence })
            }
        }
    }

    /// The tracking of a message that is about to be sent.
    pub(crate) fn track(&mut self, env: &Env, message: &Message) -> Tracking {
        let needs_id = match message {
            _ if !is_exactly_once(env) => false,
            Message::Transaction(argv) => matches!(
                Header::kind_of(ArgvIter { bytes: &argv.bytes }),
                Some(Kind::Step(End::Prepare | End::Decide))
            ),
            Message::Command(request) => match (request.scope, request.command()) {
                (Scope::Multi, _) => true,
                (Scope::Keys | Scope::Replica, Some(command)) if only_reads(command) => {
                    return Tracking::Read;
                }
                (scope, Some(command)) if scope.is_share() => command.has(Properties::INVALIDATES),
                (scope, Some(command)) if scope == Scope::Keys || scope.is_attempt() => {
                    command.flags.has(Flags::WRITE) || may_write(command)
                }
                _ => false,
            },
            _ => false,
        };
        if needs_id { self.begin(env.now) } else { Tracking::None }
    }

    /// The reads of a connection, without those at the front that have been answered.
    #[inline]
    pub(crate) fn reads_of(&mut self, conn_id: SlabId, forwards: &Slab<Forward>) -> &mut VecDeque<Read> {
        let index = conn_id.index as usize;
        if index >= self.reads.len() {
            self.reads.resize_with(index + 1, VecDeque::new);
        }
        let reads = &mut self.reads[index];
        while reads.front().is_some_and(|read| forwards.get(read.forward).is_none()) {
            reads.pop_front();
        }
        reads
    }
}

impl PeerLinks {
    /// The requests that this worker waits for, and the next one.
    pub(crate) fn open_requests(&self) -> RequestSet {
        let sequence_of = |key| match self.forwards.get(key)?.tracking {
            Tracking::Own { sequence, .. } => Some(sequence),
            _ => None,
        };
        let mut sequences: Vec<u64> = self.forwards.keys().into_iter().filter_map(sequence_of).collect();
        sequences.sort_unstable();
        sequences.push(self.ids.next);
        sequences.truncate(NAMED_MAX);
        RequestSet { sender: self.ids.sender, sequences }
    }

    /// Gives up a connection's reads of these partitions that are at nearby replicas. Returns them in their order.
    pub(crate) fn take_nearby_reads(&mut self, conn_id: SlabId, routes: &[Route]) -> Vec<Forward> {
        let mut keys = Vec::new();
        self.ids.reads_of(conn_id, &self.forwards).retain(|read| {
            let is_taken = read.is_nearby && routes.iter().any(|it| it.partition == read.partition);
            keys.extend(is_taken.then_some(read.forward));
            !is_taken
        });
        keys.into_iter().filter_map(|key| self.take_forward(key)).collect()
    }

    /// Frees the lists of connections that have no read in flight.
    pub(crate) fn trim_reads(&mut self) {
        for reads in &mut self.ids.reads {
            reads.retain(|read| self.forwards.get(read.forward).is_some());
            reads.shrink_to(2 * reads.len());
        }
    }

    /// Keeps a forward whose answer is lost, until its outcome is known; false if that cannot be found out.
    pub(crate) fn begin_doubt(&mut self, key: SlabId) -> bool {
        let Some(forward) = self.forwards.get_mut(key) else { return false };
        let Tracking::Own { sequence, .. } = forward.tracking else { return false };
        let is_anywhere = forward.message.as_command().is_some_and(|request| {
            let argv: Vec<&[u8]> = request.argv.iter().collect();
            !request.command().is_some_and(|it| {
                it.is_single_key_fast() && it.key_positions(commands::Args::new(&argv)).count() == 1
            })
        });
        if let Some(batch) = forward.batch.take() {
            self.batching.end_request(batch);
        }
        self.ids.in_doubt.insert(sequence, Doubt { forward: key, is_anywhere });
        // Its connection sends nothing more until then.
        self.doubts_begun += 1;
        true
    }
}

/// Whether forwarded writes get ids.
#[inline]
pub(crate) fn is_exactly_once(env: &Env) -> bool {
    env.node.config.wait_for_in_sync && env.routing.map.feature_level() >= FeatureLevel::V0_2
}
