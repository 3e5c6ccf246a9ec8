//! The fast path of links: consecutive frames of one kind share their fixed costs.
//!
//! Peer traffic comes in batches: requests of many clients, then records of many partitions; in return
//! acknowledgements, then responses. Single-key O(1) requests share one lock, clock read and lease check, as
//! in `batch`: each one's primary epoch is checked under the lock, and no reply leaves before the lease is
//! rechecked. Records and acknowledgements are applied under one lock.
//!
//! The fast path itself refuses and defers nothing. The general path handles a request that is deferred,
//! stale or would overtake another (see `peer::requests`), and all other replication messages.

use crate::base::Completion;
use crate::base::{Cause, Delivery, IN_DOUBT, KeyLocation, Owner, ReplyTo, SlabId, TRY_AGAIN, wakes};
use crate::memory::worker::replica_memory::compress_between_parts;
use crate::observation::worker::Tally;
use crate::observation::worker::peer::REPORTED_NANOS_MIN;
use crate::partition::{CachedGuard, HeldAnswer};
use crate::shared::senders::KnownSender;
use crate::shared::shortcuts::BATCHED_BYTES_MAX;
use crate::wire::{SingleKeyRequest, Status, frame};
use crate::worker::connection::{PendingReply, RepliesToCome};
use crate::worker::env::Env;
use crate::worker::fast_path::FastPath;
use crate::worker::fast_path::batch::{BatchRunner, CommandResult};
use crate::worker::peer::links::outbox::whole_bytes_max;
use crate::worker::peer::links::{Link, LinkPeer};
use crate::worker::peer::requests::{GatedReply, SCRATCH_KEEP_BYTES};
use crate::worker::request::orders_by_commit;
use cluster::Role;
use commands::fast_op::Client;
use commands::{Args, Command, Shortcut};
use protocol::reply::BULK_OVERHEAD_BYTES_MAX;
use replication::Message;
use smallvec::SmallVec;
use std::sync::Arc;
use stdx::{PartitionId, SharedPart};
use store::Garbage;

/// Most frames of a batch.
pub(crate) const FRAMES_MAX: usize = 64;

/// Frames that will be handled together: all are requests, or all are messages of replication.
#[derive(Default)]
pub(crate) struct FrameRun<'a> {
    // On the heap: inline arrays would be expensive to move.
    pub(crate) requests: Vec<SingleKeyRequest<'a>>,
    pub(crate) messages: Vec<(PartitionId, Message<'a>)>,
}

/// Cached command lookup of the last request; the next often has the same name.
struct Known<'a> {
    name: &'a [u8],
    argc: u32,
    command: &'static Command,
    shortcut: Shortcut,
}

impl<'a> FrameRun<'a> {
    /// Adds a request; false if the batch must be handled first.
    #[inline]
    pub(crate) fn takes_request(&mut self, request: &SingleKeyRequest<'a>) -> bool {
        if !self.messages.is_empty() || self.requests.len() == FRAMES_MAX {
            return false;
        }
        if self.requests.capacity() == 0 {
            self.requests.reserve_exact(FRAMES_MAX);
        }
        self.requests.push(*request);
        true
    }

    /// Whether there is anything to handle.
    #[inline]
    pub(crate) fn is_empty(&self) -> bool {
        self.requests.is_empty() && self.messages.is_empty()
    }

    /// Adds a replication message; returns it if the batch must be handled first.
    #[inline]
    pub(crate) fn take_message(
        &mut self,
        partition: PartitionId,
        message: Message<'a>,
    ) -> Result<(), Message<'a>> {
        if !self.requests.is_empty() || self.messages.len() == FRAMES_MAX {
            return Err(message);
        }
        if self.messages.capacity() == 0 {
            self.messages.reserve_exact(FRAMES_MAX);
        }
        self.messages.push((partition, message));
        Ok(())
    }
}

impl FastPath<'_> {
    /// Handles the answers of a follower.
    pub(crate) fn hear<'a>(
        &mut self,
        peer: LinkPeer,
        messages: impl Iterator<Item = (PartitionId, Message<'a>)>,
        released: &mut Vec<ReplyTo>,
    ) {
        let mut lock = CachedGuard::default();
        for (partition, message) in messages {
            let Some(state) = lock.switch_to(&self.env.partition_locks, partition) else { continue };
            state.peer_says(peer.node, message, self.env.now, released);
            if state.has_work_for_peers() && !std::mem::replace(&mut state.is_replication_queued, true) {
                self.queues.to_replicate.push(partition);
            }
        }
    }

    /// Runs requests until anything unusual occurs, then reads the clock. Records each reply's end in `out`, and
    /// returns the value that belongs in the last.
    fn run_peer_batch(
        &mut self,
        link_id: SlabId,
        requests: &[SingleKeyRequest<'_>],
        locations: &[KeyLocation],
        out: &mut Vec<u8>,
        replies: &mut SmallVec<(usize, CommandResult), FRAMES_MAX>,
    ) -> Option<SharedPart> {
        let first = requests.first()?;
        let reply_to = self.env.reply_to(Owner::Link(link_id), first.id);
        let stats = self.env.node.stats.of(self.env.index);
        let mut tally = Tally::default();
        let client = Client { db: first.db, touch: first.touch, now: self.env.wall };
        let mut runner = BatchRunner::new(
            self.env,
            &mut self.queues.to_replicate,
            client,
            first.version,
            reply_to,
            RepliesToCome::by_id(first.id),
        );
        runner.sharing.bytes_max = self.peers.link(link_id).map_or(0, |it| shared_bytes_max(self.env, it));
        let mut known = None;
        let mut sender = None;
        for (request, location) in requests.iter().zip(locations) {
            if orders_by_commit(self.env)
                && self
                    .peers
                    .link(link_id)
                    .is_some_and(|link| is_held_up(link, known.as_ref(), requests, replies))
            {
                break;
            }
            let start = out.len();
            if runner.client.db != request.db {
                stats.looked_up(runner.client.db, std::mem::take(&mut runner.lookups));
                runner.client.db = request.db;
            }
            runner.client.touch = request.touch;
            runner.version = request.version;
            runner.commit.to_come = RepliesToCome::by_id(request.id);
            let Some((command, result)) =
                run_peer_request(&mut runner, &mut known, &mut sender, request, location, out)
            else {
                break;
            };
            replies.push((out.len(), result));
            tally.add_several(Some(command), 1);
            if request.len_bytes().max(out.len() - start) > BATCHED_BYTES_MAX || runner.sharing.part.is_some()
            {
                break;
            }
        }
        let (db, shared) = (runner.client.db, runner.sharing.part.take());
        let (lookups, woken) = runner.finish();
        self.queues.deliveries.extend(woken.into_iter().map(wakes));
        if !replies.is_empty() {
            let started = std::mem::replace(&mut self.env.now, self.env.node.clock.mono());
            let nanos = self.env.now.0 - started.0;
            tally.record_for_peer(stats, nanos / replies.len() as u64);
            stats.looked_up(db, lookups);
            if nanos >= REPORTED_NANOS_MIN {
                // The last request is the one that can be large.
                let last = requests[replies.len() - 1].id;
                self.report_execution(link_id, last, started);
            }
        }
        shared
    }

    /// Tells the sender that a request has been executing since `started`.
    #[cold]
    fn report_execution(&mut self, link_id: SlabId, id: u64, started: stdx::Mono) {
        self.peers.report_time(self.env, &self.queues.observer, link_id, id, Cause::EXECUTION, started);
    }

    /// Replaces the replies with errors after the lease expired during the batch: values read may be stale,
    /// and writes may or may not survive.
    fn withhold_from_link(
        &mut self,
        link_id: SlabId,
        requests: &[SingleKeyRequest<'_>],
        out: &mut Vec<u8>,
        replies: &mut [(usize, CommandResult)],
    ) {
        out.clear();
        for (request, (end, result)) in requests.iter().zip(replies) {
            out.extend_from_slice(if result.wrote { IN_DOUBT } else { TRY_AGAIN });
            *end = out.len();
            if result.waits {
                let reply_to = self.env.reply_to(Owner::Link(link_id), request.id);
                self.queues.deliveries.push_back((reply_to, Delivery::Unconfirmed { wrote: result.wrote }));
            }
        }
    }

    /// Runs the leading requests that can form a batch; returns how many.
    pub(crate) fn run_requests(
        &mut self,
        link_id: SlabId,
        requests: &[SingleKeyRequest<'_>],
        locations: &[KeyLocation],
    ) -> usize {
        let may_serve = self.env.node.may_serve(self.env.now);
        // When memory is full, the general path refuses the requests that need it.
        let may_serve =
            may_serve && self.env.node.shortcuts.are_open() && self.enforcer.has_room(self.env, self.queues);
        let link = self
            .peers
            .link_mut(link_id)
            .filter(|link| may_serve && link.refused_clients.is_empty() && !link.is_congested());
        let Some(link) = link else { return 0 };
        let waits = |request: &SingleKeyRequest<'_>| link.waiting.has(frame::split_era(request.era).1);
        let first_waiting = if link.waiting.is_empty() { None } else { requests.iter().position(waits) };
        let requests = &requests[..first_waiting.unwrap_or(requests.len())];
        let (mut out, mut replies) = (std::mem::take(&mut link.scratch), SmallVec::new());
        let mut shared = self.run_peer_batch(link_id, requests, locations, &mut out, &mut replies);
        if let Some(part) = shared.take_if(|_| replies.last().is_some_and(|(_, result)| result.waits)) {
            copy_to_last_reply(part, &mut out, &mut replies);
        }
        if !replies.is_empty() && !self.env.node.may_still_serve(self.env.now) {
            self.withhold_from_link(link_id, requests, &mut out, &mut replies);
            shared = None;
        }
        let whole_bytes_max = whole_bytes_max(self.env);
        let mut long = Vec::<(u64, Vec<u8>)>::new();
        if let Some(link) = self.peers.link_mut(link_id) {
            let mut start = 0;
            for (request, (end, result)) in requests.iter().zip(&replies) {
                let reply = out.get(start..*end).unwrap_or_default();
                link.outbox.end_announcement(frame::split_era(request.era).1);
                if result.waits {
                    let is_alone = reply.len() > whole_bytes_max && replies.len() == 1;
                    let reply = if is_alone {
                        PendingReply::from_vec(std::mem::take(&mut out))
                    } else {
                        PendingReply::from(reply)
                    };
                    link.gated.insert(request.id, GatedReply { reply, gates: 1, since: self.env.now });
                    if orders_by_commit(self.env) {
                        link.note_unconfirmed(request.id, frame::split_era(request.era).1);
                    }
                } else if let Some(part) = shared.take_if(|part| part.at < *end) {
                    respond_with(
                        self.env,
                        link,
                        request.id,
                        reply,
                        SharedPart { at: part.at - start, ..part },
                    );
                } else if reply.len() > whole_bytes_max && *end == out.len() {
                    out.drain(..start);
                    long.push((request.id, std::mem::take(&mut out)));
                } else {
                    link.tell_cut(self.env);
                    frame::encode_response(&mut link.output, request.id, Status::Done, reply);
                }
                start = *end;
            }
            out.clear();
            out.shrink_to(SCRATCH_KEEP_BYTES);
            link.scratch = out;
        }
        long.into_iter()
            .for_each(|(id, reply)| self.peers.send_reply(self.env, self.queues, link_id, id, reply));
        replies.len()
    }

    /// Applies the messages of a primary, and answers them.
    pub(crate) fn follow<'a>(
        &mut self,
        key: SlabId,
        messages: impl Iterator<Item = (PartitionId, Message<'a>)>,
    ) {
        let room = self.enforcer.copy_room(self.env, self.queues);
        let mut has_declined = false;
        let Some(link) = self.peers.link_mut(key) else { return };
        let mut garbage: Vec<Garbage> = Vec::new();
        let mut deferred: Vec<HeldAnswer> = Vec::new();
        let mut lock = CachedGuard::default();
        for (partition, message) in messages {
            let Some(state) = lock.switch_to(&self.env.partition_locks, partition) else {
                // No map yet: the primary has to ask again.
                if let Some((_, stream)) = message.sent_by_primary() {
                    let answer = Message::Behind { primary_epoch: stdx::Epoch(0), stream };
                    frame::encode_replication(&mut link.output, partition, &answer);
                }
                continue;
            };
            let was_syncing = room.is_some() && state.is_whole() == Some(false);
            let mut answer = state.follow(message, self.env.wall);
            state.count_data();
            if let Some(Message::Position { stopping, .. }) = &mut answer {
                *stopping = self.env.node.serving.is_stopping();
            }
            if let (Some(room), Some(assignment)) = (room, self.env.routing.map.assignment(partition))
                && assignment.role_of(self.env.routing.me) != Role::InSync
                && let Some(refusal) = room.for_partition(&self.env.routing, partition).declines(
                    assignment,
                    state,
                    answer.as_ref(),
                    was_syncing,
                    self.env.memory.usage.needed_bytes(),
                    self.env.wall,
                )
            {
                (answer, has_declined) = (Some(refusal), true);
            }
            if state.store.has_garbage() {
                garbage.push(state.store.take_garbage());
            }
            let Some(answer) = answer else { continue };
            match state.position_to_confirm() {
                // What this node confirms has to survive its own restart.
                Some(position) => {
                    let worker = self.env.index;
                    deferred.push(HeldAnswer { position, worker, link: key, partition, answer });
                }
                None => frame::encode_replication(&mut link.output, partition, &answer),
            }
            if was_syncing {
                lock = CachedGuard::default();
                compress_between_parts(self.env);
            }
        }
        drop(lock);
        garbage.into_iter().for_each(|garbage| self.env.node.free(garbage));
        deferred.into_iter().for_each(|answer| self.env.shared.hold_answer(answer));
        if let Some(room) = room.filter(|_| has_declined) {
            self.enforcer.warn_of_declined_copies(self.env, room);
        }
    }
}

/// The longest value that a response may refer to: with its framing it goes in one frame.
#[inline]
fn shared_bytes_max(env: &Env, link: &Link) -> usize {
    if link.shared.is_some() { 0 } else { whole_bytes_max(env).saturating_sub(BULK_OVERHEAD_BYTES_MAX) }
}

#[cold]
fn copy_to_last_reply(part: SharedPart, out: &mut Vec<u8>, replies: &mut [(usize, CommandResult)]) {
    part.copy_into(out, 0);
    if let Some((end, _)) = replies.last_mut() {
        *end = out.len();
    }
}

/// Puts a response on the link whose reply lacks this part.
#[cold]
fn respond_with(env: &Env, link: &mut Link, id: u64, reply: &[u8], part: SharedPart) {
    link.tell_cut(env);
    link.output.extend_from_slice(&frame::response_head(id, Status::Done, reply.len() + part.bytes.len()));
    link.shared = Some(SharedPart { at: link.output.len() + part.at, ..part });
    link.output.extend_from_slice(reply);
}

/// Whether the first of `requests` without a reply is ordered, and behind an unconfirmed one of its client.
#[inline(never)]
fn is_held_up(
    link: &Link,
    known: Option<&Known<'_>>,
    requests: &[SingleKeyRequest<'_>],
    replies: &[(usize, CommandResult)],
) -> bool {
    let Some(request) = requests.get(replies.len()) else { return false };
    let command = known.filter(|known| known.name == request.name).map(|known| known.command);
    let command =
        command.or_else(|| commands::find_row(request.name, Some(request.key), request.count as usize));
    let client = frame::split_era(request.era).1;
    let mut earlier = requests.iter().zip(replies).filter(|(_, (_, result))| result.waits);
    (link.is_strict() || command.is_some_and(Command::notifies))
        && (earlier.any(|(it, _)| frame::split_era(it.era).1 == client) || link.has_unconfirmed(client))
}

/// Runs one request; `None`, with no side effects, if it cannot take the fast path now.
#[inline(always)]
fn run_peer_request<'a>(
    runner: &mut BatchRunner<'_>,
    known: &mut Option<Known<'a>>,
    sender: &mut Option<(u64, Arc<KnownSender>)>,
    request: &SingleKeyRequest<'a>,
    location: &KeyLocation,
    out: &mut Vec<u8>,
) -> Option<(&'static Command, CommandResult)> {
    if location.partition != request.route.partition {
        return None;
    }
    let primary_epoch = request.route.primary_epoch;
    let same = |known: &&Known<'_>| known.name == request.name && known.argc == request.count;
    let (command, shortcut) = match known.as_ref().filter(same) {
        Some(known) => (known.command, known.shortcut),
        None => {
            let argc = request.count as usize;
            let command = commands::find_row(request.name, Some(request.key), argc);
            let command = command.filter(|it| it.is_single_key_fast() && it.first_database().is_none())?;
            let shortcut = command.shortcut_for(argc);
            *known = Some(Known { name: request.name, argc: request.count, command, shortcut });
            (command, shortcut)
        }
    };
    if let Some(id) = request.request_id {
        sender.take_if(|(other, _)| *other != id.sender);
        let (_, sender) = sender.get_or_insert_with(|| {
            (id.sender, runner.env.shared.senders.get(runner.env.worker(), id.sender))
        });
        // The fence counts only under the lock.
        runner.lock.switch_to(runner.partition_locks, location.partition)?;
        (command.flags.has(commands::Flags::WRITE) && sender.may_run(id.sequence)).then_some(())?;
    }
    let start = out.len();
    let result = match shortcut {
        Shortcut::Get | Shortcut::Set => {
            runner.get_or_set(shortcut, request.key, || request.third(), location, primary_epoch, out)?
        }
        _ => {
            let argv: SmallVec<&[u8], 16> = request.request().argv().collect();
            runner.by_context(command, Args::new(&argv), location, primary_epoch, out)?
        }
    };
    if let Some(id) = request.request_id
        && let Some(state) = runner.lock.switch_to(runner.partition_locks, location.partition)
    {
        state.completions.add(Completion::of_write(id, &out[start..]));
        if result.wrote {
            state.log_completions();
        }
    }
    Some((command, result))
}
