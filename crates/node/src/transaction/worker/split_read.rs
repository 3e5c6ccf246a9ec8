//! The fast path of an MGET whose keys have several primaries.
//!
//! It is the first attempt of a transaction that only reads, with the same messages and the same rule: each
//! primary reads without locks and says for how long its keys have not changed. But there is no group, plan or
//! executor. The coordinator turns anything unusual into an ordinary transaction, and a participant into an
//! ordinary step; neither knows which path the other takes.

use crate::base::LookupCounts;
use crate::base::merge::interleave;
use crate::base::{ArgvIter, Counter, Delivery, KeyLocation, Owner, SlabId};
use crate::partition::CachedGuard;
use crate::transaction::Operation;
use crate::transaction::coordinator::response_of;
use crate::transaction::locks::Mode;
use crate::transaction::message::{Action, End, Header, Kind, Refused, Response};
use crate::transaction::time::outlasts;
use crate::transaction::worker::TransactionRunner;
use crate::transaction::worker::group::Group;
use crate::transaction::worker::member::Member;
use crate::transaction::worker::patience;
use crate::wire::{Message, Route};
use crate::worker::env::Env;
use crate::worker::fan_out::then::Then;
use crate::worker::parse::prefetch::prefetch_keys;
use crate::worker::request::{Invocation, Meta, Routes};
use commands::fast_op::Client;
use commands::{Shortcut, fast_op};
use protocol::Reply;
use smallvec::SmallVec;
use std::time::Duration;
use stdx::{Epoch, NodeId, PartitionId};

/// Most keys: all are prefetched at once, and a byte numbers their primaries.
const KEYS_MAX: usize = 128;
/// Keys whose lists need no allocation.
const FEW_KEYS: usize = 16;
/// Space reserved in a response for each value.
const VALUE_BYTES: usize = 128;
const MGET: &[u8] = b"MGET";

/// An MGET whose primaries have been asked.
pub(super) struct SplitRead {
    pub(super) member: Member,
    /// For each key, the part that has its value: 0 is `own`, and the other nodes follow.
    sources: SmallVec<u8, FEW_KEYS>,
    /// The response of this node.
    own: Vec<u8>,
    /// The other nodes, with their links.
    others: SmallVec<(NodeId, SlabId), 4>,
    stores_version: u64,
}

impl TransactionRunner<'_> {
    /// Starts a client's command if it is such an MGET. Its reply is then delivered as a transaction's is.
    pub(crate) fn begin_split_read(&mut self, call: &Invocation<'_>) -> Option<()> {
        let Invocation { command, args, meta, reply_to } = *call;
        // A transaction of this worker that has one of the keys would make it fail, but can take it along.
        let is_contended = |key: &KeyLocation| self.transactions.by_key.contains_key(&key.locator.hash());
        if command.shortcut_for(args.len()) != Shortcut::GetMany
            || meta.locations.len() != args.len() - 1
            || meta.locations.len() > KEYS_MAX
            || self.env.node.serving.is_cut_off()
            || !self.env.node.shortcuts.are_open_to_reads()
            || meta.locations.iter().any(is_contended)
        {
            return None;
        }
        let mut others = SmallVec::<(NodeId, SlabId), 4>::new();
        let mut sources = SmallVec::<u8, FEW_KEYS>::new();
        for location in meta.locations {
            let node = self.env.routing.primary(location.partition)?;
            let source = match others.iter().position(|(other, _)| *other == node) {
                _ if node == self.env.routing.me => 0,
                Some(at) => at + 1,
                None => {
                    others.push((node, self.peers.link_to(node)?));
                    others.len()
                }
            };
            sources.push(u8::try_from(source).ok()?);
        }
        if sources.iter().all(|source| *source == sources[0]) {
            return None;
        }
        let share = |part: u8| {
            let keys = args.tail(1).iter().copied().zip(meta.locations);
            keys.zip(&sources).filter(move |(_, source)| **source == part).map(|(key, _)| key)
        };
        let member = Member::new(self.env, call)?;
        let operation = operation_of(meta);
        let own = read_share(self.env, operation, share(0), |id| self.env.routing.own_primary_epoch(id))?;
        let then = Then::SplitRead(self.transactions.split_reads.next_key());
        let op = self.fan_outs.begin(reply_to, meta.version, then, others.len());
        self.transactions.last_id.sequence += 1;
        for (part, &(_, link)) in (0..).zip(&others) {
            let (routes, step) = self.step_for(operation, share(part + 1));
            let part = self.env.reply_to(Owner::FanOut(op), u64::from(part));
            self.peers.forward_in_batch(self.env, link, routes, step, reply_to.owner, part);
        }
        let stores_version = self.env.routing.map.stores().version();
        self.transactions.split_reads.insert(SplitRead { member, sources, own, others, stores_version });
        self.env.stat(Counter::Transactions, 1);
        self.env.stat(Counter::TransactionRounds, 1);
        Some(())
    }

    /// The step that reads one primary's keys.
    fn step_for<'a>(
        &self,
        operation: Operation,
        keys: impl Iterator<Item = (&'a [u8], &'a KeyLocation)>,
    ) -> (Routes, Message) {
        let mut arguments: SmallVec<&[u8], FEW_KEYS> = SmallVec::from(&[MGET]);
        let mut partitions: SmallVec<PartitionId, FEW_KEYS> = SmallVec::new();
        for (key, location) in keys {
            arguments.push(key);
            partitions.push(location.partition);
        }
        partitions.sort_unstable();
        partitions.dedup();
        let header = Header::of(Kind::Step(End::Unlocked), self.transactions.last_id);
        let mut argv = Header { patience: patience::of_one_client(self.env), ..header }.message();
        // Only a step that prepares names the participants.
        argv.push(&[]);
        operation.encode(&arguments, &mut argv);
        let routes = partitions.iter().map(|id| self.env.routing.route(*id)).collect();
        (routes, Message::Transaction(argv))
    }

    /// Answers an MGET whose primaries have responded, or starts it again as a transaction.
    pub(crate) fn split_read_ended(&mut self, key: SlabId, responses: &[Vec<u8>]) {
        let Some(read) = self.transactions.split_reads.remove(key) else { return };
        self.env.now = self.env.node.clock.mono();
        match read.reply(self.env, responses) {
            Ok(reply) => self.queues.deliveries.push_back((read.member.reply_to, Delivery::Bytes(reply))),
            Err(refused) => {
                let mut group = Group::new(read.member, self.env.shared.transactions.next_age_us());
                group.counted_at.push(self.env.routing.me);
                for ((node, _), response) in read.others.iter().zip(responses) {
                    if !matches!(response_of(response), Response::Refused(_)) {
                        group.counted_at.push(*node);
                    }
                }
                self.start_again(group, refused);
            }
        }
    }
}

impl SplitRead {
    fn reply(&self, env: &Env, responses: &[Vec<u8>]) -> Result<Vec<u8>, Refused> {
        let mut arrays = SmallVec::<&[u8], 8>::new();
        let mut unchanged = Duration::MAX;
        for bytes in std::iter::once(&self.own).chain(responses) {
            match response_of(bytes) {
                Response::Done { unchanged_for, results, .. } => {
                    arrays.extend(ArgvIter { bytes: results }.next());
                    unchanged = unchanged.min(unchanged_for);
                }
                Response::Refused(refused) => return Err(refused),
                Response::Unknown | Response::Votes(..) | Response::Completions(..) => {}
            }
        }
        if arrays.len() <= responses.len() || env.routing.map.stores().version() != self.stores_version {
            return Err(Refused::Unavailable);
        }
        if !outlasts(unchanged, env.now.since(self.member.arrived_at)) {
            return Err(Refused::NeedsLocks);
        }
        let mut bytes = Vec::with_capacity(arrays.iter().map(|array| array.len()).sum());
        let sources = self.sources.iter().map(|source| usize::from(*source));
        interleave(arrays.into_iter(), sources, &mut Reply::new(&mut bytes, self.member.version));
        Ok(bytes)
    }
}

/// The response to a coordinator's message, if that is one MGET without locks which can be read at once.
pub(super) fn serve_split_read(env: &Env, message: &[u8], routes: &[Route]) -> Option<Vec<u8>> {
    let mut argv = ArgvIter { bytes: message };
    Header::kind_of(ArgvIter { bytes: message }).filter(|kind| *kind == Kind::Step(End::Unlocked))?;
    Header::decode(argv.next()?).filter(|header| !header.is_counted)?;
    let _participants = argv.next()?;
    let (operation, arguments) = Operation::decode(&mut argv)?;
    let [MGET, keys @ ..] = &arguments[..] else { return None };
    let is_plain = operation.action == Action::Run && !operation.is_uncounted && argv.bytes.is_empty();
    if !is_plain || keys.len() > KEYS_MAX || env.partition_locks.len() == 0 {
        return None;
    }
    let seed = env.node.hash_seed();
    let slots = env.routing.layout().slot_map(operation.db);
    let locate = |key: &&[u8]| {
        let (partition, hash) = env.routing.layout().locate(slots, seed, key);
        KeyLocation { db: operation.db, partition, locator: hash.into(), here: true }
    };
    let mut locations: SmallVec<KeyLocation, FEW_KEYS> = keys.iter().map(locate).collect();
    prefetch_keys(env, &mut locations);
    read_share(env, operation, keys.iter().copied().zip(&locations), |id| {
        Some(routes[routes.binary_search_by_key(&id, |route| route.partition).ok()?].primary_epoch)
    })
}

/// Reads keys by the serving rule, into the response to a step. `None` if that would have to wait.
///
/// One partition is locked at a time: every key counts as unchanged only up to its own read.
fn read_share<'a>(
    env: &Env,
    Operation { db, touch, version, .. }: Operation,
    keys: impl Iterator<Item = (&'a [u8], &'a KeyLocation)> + Clone,
    primary_epoch_of: impl Fn(PartitionId) -> Option<Epoch>,
) -> Option<Vec<u8>> {
    if !env.node.may_serve(env.now)
        || env.routing.layout().closed().is_some()
        || !env.node.shortcuts.are_open_to_reads()
    {
        return None;
    }
    let count = keys.clone().count();
    let mut out = Response::with_room(count * VALUE_BYTES);
    out.extend_from_slice(&[0; 4]);
    let start = out.len();
    let client = Client { db, touch, now: env.wall };
    Reply::new(&mut out, version).array(count);
    let mut lock = CachedGuard::default();
    let mut hits = 0;
    let mut unchanged = Duration::MAX;
    for (key, location) in keys {
        let state = lock.switch_to(&env.partition_locks, location.partition)?;
        let hash = location.locator.hash();
        if !state.serves(primary_epoch_of(location.partition)?)
            || state.dirty_counter(db, hash) > 0
            || state.store.due_since(db, key, hash, env.wall).is_some()
        {
            return None;
        }
        // Another worker may have written since this one read the clock.
        state.change_times.stamp(|| env.node.clock.mono());
        unchanged = unchanged.min(state.unchanged_for(hash, env.now));
        let at = out.len();
        let mut reply = Reply::new(&mut out, version);
        hits += u64::from(fast_op::get(
            &state.store,
            client,
            key,
            location.locator,
            &mut reply,
            &mut fast_op::Sharing::default(),
        ));
        if out.get(at) == Some(&b'-') {
            // GET and MGET differ about values that are no strings.
            return None;
        }
    }
    drop(lock);
    if !env.node.may_still_serve(env.node.clock.mono()) {
        return None;
    }
    let len = u32::try_from(out.len() - start).ok()?;
    out[start - 4..start].copy_from_slice(&len.to_le_bytes());
    Response::complete(&mut out, false, unchanged);
    env.node.stats.of(env.index).looked_up(db, LookupCounts::of(count, hits));
    Some(out)
}

fn operation_of(&Meta { db, version, touch, .. }: &Meta<'_>) -> Operation {
    Operation {
        action: Action::Run,
        db,
        mode: Mode::Shared,
        version,
        touch,
        is_uncounted: false,
        is_in_script: false,
        has_no_script: true,
        is_in_burst: false,
        orders_events: false,
        member: 0,
    }
}
