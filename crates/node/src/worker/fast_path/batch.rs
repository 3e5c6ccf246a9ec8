//! The fast path: a batch of single-key O(1) commands shares the costs that each would otherwise pay alone.
//!
//! Nearly all cache requests touch one key in constant time. Consecutive such commands of one connection
//! share one session check, lock, clock read and statistics update. The rule that guards every reply holds
//! for the batch as a whole: read the values, then the clock, then the lease; only then do the replies become
//! visible. If the lease is lost, none of them does.
//!
//! A command whose key is on another node is forwarded within the batch; a slot is kept for its reply.
//!
//! The fast path never waits or refuses: anything unusual (a partition that is moving or has no primary, a
//! transaction, a paused or subscribed client) ends the batch, and the command takes the general path.

mod admission;
mod observation;
mod reads;
mod replica_reads;
pub(crate) mod replies;

use self::observation::{Ended, large_step, observe_sizes};
use self::reads::is_due;
use self::replies::{Replies, publish};
use crate::base::LookupCounts;
use crate::base::{Counter, KeyLocation, Owner, ReplyTo, SlabId, Wake, wakes};
use crate::execute::access;
use crate::memory::store_limits::grown_database;
use crate::observation::worker::Tally;
use crate::partition::{CachedGuard, PartitionLocks, State};
use crate::shared::shortcuts::BATCHED_BYTES_MAX;
use crate::shared::{Routing, Shared};
use crate::wire::frame::ClientOptions;
use crate::worker::connection::order::Sent;
use crate::worker::connection::order::{Path, Pending};
use crate::worker::connection::{Connection, RepliesToCome, knows_cluster};
use crate::worker::env::Env;
use crate::worker::execute::replica_reads::ReplicaReader;
use crate::worker::fast_path::FastPath;
use crate::worker::parse::{FEW_ARGS, ParsedBatch, Step};
use crate::worker::peer::forwarder::Forwarder;
use crate::worker::peer::links::outbox::PIECES_MIN;
use crate::worker::request::orders_by_commit;
use commands::fast_op::{Client, Sharing};
use commands::session::Session;
use commands::{Args, Command, Placed, ReadCtx, Run, Shortcut, WriteCtx, fast_op};
use protocol::{Reply, Version};
use std::ops::Range;
use stdx::{Epoch, Mono, PartitionId, Wall};
use store::Garbage;

/// The outcome of a command.
#[derive(Clone, Copy)]
pub(crate) struct CommandResult {
    /// Its reply waits for a commit.
    pub(crate) waits: bool,
    pub(crate) wrote: bool,
    /// It was sent to another node.
    pub(crate) is_forwarded: bool,
}

/// The commands that a batch may run, and what their arguments point into.
struct Commands<'a> {
    batch: &'a ParsedBatch,
    input: &'a [u8],
    steps: &'a [Step],
}

/// State shared by the commands of a batch.
pub(crate) struct BatchRunner<'w> {
    shared: &'w Shared,
    pub(crate) partition_locks: &'w PartitionLocks,
    pub(crate) lock: CachedGuard<'w>,
    pub(crate) client: Client,
    pub(crate) version: Version,
    pub(crate) lookups: LookupCounts,
    /// Keyspace events are on: a write to an expired key raises one, so it takes the general path.
    pub(crate) tells_expiry: bool,
    pub(crate) sharing: Sharing,
    /// For what few commands need.
    pub(super) env: &'w Env,
    pub(crate) commit: CommitContext<'w>,
}

/// What is needed to commit a command.
pub(crate) struct CommitContext<'w> {
    pub(crate) to_replicate: &'w mut Vec<PartitionId>,
    pub(crate) now: Mono,
    pub(crate) wait_for_in_sync: bool,
    /// Recipient of the next commit notification, if one is needed: the slot is that of the next reply.
    pub(crate) reply_to: ReplyTo,
    pub(crate) to_come: RepliesToCome,
    pub(crate) garbage: Vec<Garbage>,
    pub(crate) wall: Wall,
    /// Blocked clients that may find data now.
    pub(crate) woken: Vec<Wake>,
}

impl FastPath<'_> {
    /// Runs the leading `steps` that can form a batch; returns how many.
    pub(crate) fn run_fast_path(
        &mut self,
        conn_id: SlabId,
        connection: &mut Connection,
        batch: &ParsedBatch,
        input: &[u8],
        steps: Range<usize>,
    ) -> usize {
        let steps = self.admitted(connection, batch, input, steps);
        match batch.several(steps.clone()).first() {
            None => return 0,
            Some(step) if step.shortcut == Shortcut::Ping => {
                return self.run_pings(connection, batch, input, steps);
            }
            Some(_) => {}
        }
        let direct = connection.is_direct();
        let mut out = if direct { std::mem::take(&mut connection.output) } else { Vec::new() };
        let base = out.len();
        let to_come = connection.replies_to_come();
        let started = self.env.now;
        let mut replies = std::mem::take(&mut self.buffers.replies);
        replies.clear();
        let commands = Commands { batch, input, steps: batch.several(steps.clone()) };
        connection.sent = self.run_batch(conn_id, connection, commands, &mut out, &mut replies);
        let ran = replies.len;
        if ran > 0 && !self.env.node.may_still_serve(self.env.now) {
            self.withhold(conn_id, to_come, base, &mut out, &mut replies);
        }
        if let Some(part) = &replies.shared {
            observe_sizes(
                self.env,
                connection,
                batch,
                input,
                steps.start,
                out.len() - base + part.bytes.len(),
            );
            self.keep_shared(connection, &mut out, &mut replies);
        }
        if std::mem::take(&mut replies.ends_large) {
            large_step(self.env, connection, batch, input, steps.start + ran - 1, &out[base..]);
        }
        publish(connection, direct, out, &replies, self.peers.order_version(self.env));
        let waiting = replies.waiting();
        self.buffers.replies = replies;
        if ran > 0 {
            let ended = Ended {
                steps: steps.start..steps.start + ran,
                waiting,
                first_slot: to_come.gated(),
                started,
            };
            self.end_batch(connection, batch, input, ended);
        }
        ran
    }

    /// Answers the leading PINGs of `steps`; returns how many.
    fn run_pings(
        &mut self,
        connection: &mut Connection,
        batch: &ParsedBatch,
        input: &[u8],
        steps: Range<usize>,
    ) -> usize {
        let first_slot = connection.next_slot();
        let mut tally = Tally::default();
        let mut ran = 0;
        for step in batch.several(steps.clone()).iter().take_while(|step| step.shortcut == Shortcut::Ping) {
            connection.reply(protocol::reply::PONG);
            tally.add(step.command, false);
            ran += 1;
        }
        let started = std::mem::replace(&mut self.env.now, self.env.node.clock.mono());
        tally.record(self.env.node.stats.of(self.env.index), (self.env.now.0 - started.0) / ran as u64);
        self.end_batch(
            connection,
            batch,
            input,
            Ended { steps: steps.start..steps.start + ran, waiting: 0, first_slot, started },
        );
        ran
    }

    /// Runs commands until anything unusual occurs, then reads the clock. Returns what is then in flight.
    // long function: the hottest loop, whose state must stay in registers.
    fn run_batch(
        &mut self,
        conn_id: SlabId,
        connection: &Connection,
        commands: Commands<'_>,
        out: &mut Vec<u8>,
        replies: &mut Replies,
    ) -> Pending {
        let Commands { batch, input, mut steps } = commands;
        let stats = self.env.node.stats.of(self.env.index);
        let mut tally = Tally::default();
        let reply_to = self.env.reply_to(Owner::Connection(conn_id), connection.next_slot());
        let knows_cluster = knows_cluster(self.env, conn_id, connection);
        let mut pending = connection.pending();
        let is_strict = self.env.limits.has_strict_pipelines;
        let mut forwarder = self.peers.forwarder(self.env, reply_to.owner);
        let Session { db, no_touch, version, .. } = connection.session;
        let client = Client { db, touch: !no_touch, now: self.env.wall };
        let mut runner = BatchRunner::new(
            self.env,
            &mut self.queues.to_replicate,
            client,
            version,
            reply_to,
            connection.replies_to_come(),
        );
        if steps.len() == 1 && connection.is_direct() && connection.shared.is_none() {
            runner.sharing.bytes_max = self.queues.shared_bytes_left;
        }
        let mut reader = ReplicaReader::new(self.env, &mut self.queues.for_primaries);
        while let Some((step, rest)) = steps.split_first().filter(|(step, _)| step.joins_batch()) {
            let is_unconfirmed =
                replies.gated | u64::from(connection.gated) != 0 && orders_by_commit(self.env);
            if (is_unconfirmed || !pending.is_empty())
                && would_overtake(&pending, batch, step, is_strict, is_unconfirmed)
            {
                break;
            }
            let start = out.len();
            if step.shortcut == Shortcut::Get && replies.all_known() {
                let ran = runner.get_run(&self.env.routing, batch, steps, input, out);
                if ran > 0 {
                    replies.len += ran;
                    tally.add_several(step.command, ran as u64);
                    steps = steps.get(ran..).unwrap_or_default();
                    if out.len() - start > BATCHED_BYTES_MAX {
                        replies.ends_large = true;
                        break;
                    }
                    continue;
                }
            }
            steps = rest;
            let result = match batch.locations(step) {
                [location]
                    if !location.here
                        && (knows_cluster || step.span.len() > PIECES_MIN * self.env.limits.piece_bytes) =>
                {
                    None
                }
                [location] if !location.here => {
                    let has_replica = self.env.routing.followed(location.partition).is_some();
                    let read = (has_replica && step.shortcut != Shortcut::Set).then(|| {
                        pending.admits_replica_read(location.locator.hash(), is_strict).then_some(())?;
                        runner.read_replica(&mut reader, batch, step, input, location, out)
                    });
                    read.flatten().or_else(|| {
                        let has_nearby = self.env.routing.nearby(location.partition).is_some();
                        let is_nearby = has_nearby && runner.may_read_nearby(step, location, &pending);
                        let sent = runner.forward(&mut forwarder, batch, step, location, input, is_nearby)?;
                        let path = if is_nearby { Path::Other } else { Path::Link(location.partition) };
                        pending.add(path, sent_as(step));
                        if has_replica || has_nearby && !is_nearby {
                            pending.add_key(location.locator.hash());
                        }
                        Some(sent)
                    })
                }
                several @ [_, _, ..] if !knows_cluster && several.iter().any(|location| !location.here) => {
                    runner.read_replicas(&mut reader, batch, step, input, out)
                }
                _ => runner.step(&self.env.routing, batch, step, input, out),
            };
            let Some(result) = result else { break };
            replies.push(start, out.len(), result);
            let failed = out.get(start) == Some(&b'-');
            if failed {
                stats.error(out.get(start + 1..).unwrap_or_default());
            }
            tally.add(step.command, failed);
            if step.span.len().max(out.len() - start) > BATCHED_BYTES_MAX {
                replies.ends_large = true;
                break;
            }
            // A woken client is served first.
            if !runner.commit.woken.is_empty() {
                break;
            }
        }
        if runner.sharing.part.is_some() {
            replies.shared = runner.sharing.part.take();
        }
        let (lookups, woken) = runner.finish();
        if !woken.is_empty() {
            self.queues.has_woken = true;
            self.queues.deliveries.extend(woken.into_iter().map(wakes));
        }
        if forwarder.sent > 0 {
            stats.add(Counter::Forwarded, forwarder.sent);
        }
        if replies.len > 0 {
            let started = std::mem::replace(&mut self.env.now, self.env.node.clock.mono());
            tally.record(stats, (self.env.now.0 - started.0) / replies.len as u64);
            stats.looked_up(db, lookups);
        }
        pending
    }
}

impl<'w> BatchRunner<'w> {
    /// A runner for the commands of one client, with replies of this version.
    #[inline(always)]
    pub(super) fn new(
        env: &'w Env,
        to_replicate: &'w mut Vec<PartitionId>,
        client: Client,
        version: Version,
        reply_to: ReplyTo,
        to_come: RepliesToCome,
    ) -> BatchRunner<'w> {
        BatchRunner {
            shared: &env.shared,
            partition_locks: &env.partition_locks,
            lock: CachedGuard::default(),
            client,
            version,
            lookups: LookupCounts::default(),
            tells_expiry: env.node.events.enabled().is_on(),
            sharing: Sharing::default(),
            env,
            commit: CommitContext {
                reply_to,
                to_come,
                to_replicate,
                now: env.now,
                wait_for_in_sync: env.node.config.wait_for_in_sync,
                garbage: Vec::new(),
                wall: env.wall,
                woken: Vec::new(),
            },
        }
    }

    /// Unlocks, and frees what was removed. Returns hits and misses, and the blocked clients to wake.
    #[inline(always)]
    pub(super) fn finish(self) -> (LookupCounts, Vec<Wake>) {
        let BatchRunner { shared, lock, lookups, commit: CommitContext { garbage, woken, .. }, .. } = self;
        drop(lock);
        if !garbage.is_empty() {
            garbage.into_iter().for_each(|garbage| shared.node.free(garbage));
        }
        (lookups, woken)
    }

    /// Runs one command; `None`, with no side effects, if it cannot take the fast path now.
    #[inline(always)]
    fn step(
        &mut self,
        routing: &Routing,
        batch: &ParsedBatch,
        step: &Step,
        input: &[u8],
        out: &mut Vec<u8>,
    ) -> Option<CommandResult> {
        match step.shortcut {
            Shortcut::Batch | Shortcut::BatchWithOneKey => {
                let (Some(command), [location]) = (step.command, batch.locations(step)) else { return None };
                let mut room = [&[][..]; FEW_ARGS];
                let args = Args::new(batch.few_args(step, input, &mut room)?);
                let primary_epoch = routing.own_primary_epoch(location.partition)?;
                return self.by_context(command, args, location, primary_epoch, out);
            }
            Shortcut::GetMany => return self.get_many(routing, batch, step, input, out),
            Shortcut::Get | Shortcut::Set => {}
            Shortcut::None | Shortcut::Ping => return None,
        }
        let (key, location) = batch.key(step, input)?;
        let primary_epoch = routing.own_primary_epoch(location.partition)?;
        self.get_or_set(step.shortcut, key, || batch.value(step, input), location, primary_epoch, out)
    }

    /// Runs GET or SET at `location`, if this node serves it under `primary_epoch`. Only SET calls `value`.
    #[inline(always)]
    pub(crate) fn get_or_set<'a>(
        &mut self,
        shortcut: Shortcut,
        key: &[u8],
        value: impl FnOnce() -> Option<&'a [u8]>,
        location: &KeyLocation,
        primary_epoch: Epoch,
        out: &mut Vec<u8>,
    ) -> Option<CommandResult> {
        let state = self
            .lock
            .switch_to(self.partition_locks, location.partition)
            .filter(|state| state.serves(primary_epoch))?;
        let mut reply = Reply::new(out, self.version);
        if shortcut == Shortcut::Get {
            let start = reply.len();
            let hit =
                fast_op::get(&state.store, self.client, key, location.locator, &mut reply, &mut self.sharing);
            if !hit && is_due(state, self.client, key, location) {
                reply.truncate(start);
                return None;
            }
            self.lookups.hits += u64::from(hit);
            self.lookups.misses += u64::from(!hit);
        } else {
            if self.tells_expiry
                && state.store.is_overdue(self.client.db, key, location.locator, self.client.now)
            {
                return None;
            }
            let value = value()?;
            if self.shared.memory.store_limits.exist()
                && !self.shared.memory.store_limits.has_room(self.client.db, &[value])
            {
                return None;
            }
            let access = &mut access(location.partition, state, false);
            fast_op::set(access, self.client, key, value, location.locator, &mut reply);
        }
        Some(self.commit.conclude(state, self.client.db, location))
    }

    /// Runs any single-key O(1) command on the key of `location`, like [`BatchRunner::get_or_set`].
    pub(crate) fn by_context(
        &mut self,
        command: &Command,
        args: Args<'_>,
        location: &KeyLocation,
        primary_epoch: Epoch,
        out: &mut Vec<u8>,
    ) -> Option<CommandResult> {
        let state = self
            .lock
            .switch_to(self.partition_locks, location.partition)
            .filter(|state| state.serves(primary_epoch))?;
        let partitions = self.partition_locks.len();
        let Client { db, touch, now } = self.client;
        if is_due(state, self.client, args.at(1), location)
            || self.tells_expiry && state.store.is_overdue(db, args.at(1), location.locator, now)
            || self.shared.node.topology.is_too_new(command, args)
            || self.shared.memory.store_limits.exist()
                && grown_database(command, args, db)
                    .is_some_and(|db| !self.shared.memory.store_limits.has_room(db, args.tail(1)))
        {
            return None;
        }
        let has_blocked = !state.blocked.is_empty();
        if has_blocked && state.blocked.has_mover((db, location.locator.hash())) {
            return None;
        }
        let mut access = [access(location.partition, state, false)];
        let placed = [Placed { key: args.at(1), locator: location.locator, access: 0 }];
        let mut reply = Reply::new(out, self.version);
        // With one key there is nothing to fan out.
        let run = match command.run {
            Run::Fanout { local, .. } => *local,
            // A lease that has run out goes to the client that has waited longest.
            Run::Blocking(_) if has_blocked => return None,
            Run::Blocking(blocking) => blocking.attempt,
            run => run,
        };
        let before = reply.len();
        let (hits, misses) = match run {
            Run::Read(read) => {
                let mut context = ReadCtx::new(db, now, partitions, &mut access);
                context.touch = touch;
                context.place(&placed);
                read(&mut context, args, &mut reply);
                if reply.len() == before {
                    // An attempt that has found nothing has changed nothing; the general path may wait.
                    return None;
                }
                (context.lookups().hits, context.lookups().misses)
            }
            Run::Write(write) => {
                let mut context = WriteCtx::new(db, now, partitions, &mut access);
                context.idempotence = self.env.limits.idempotence;
                context.touch = touch;
                context.place(&placed);
                write(&mut context, args, &mut reply);
                (context.lookups().hits, context.lookups().misses)
            }
            _ => unreachable!("single-key commands read or write"),
        };
        if state.check_effects().is_err() {
            reply.truncate(before);
            reply.raw(crate::base::errors::STOPPED);
        }
        self.lookups.hits += hits;
        self.lookups.misses += misses;
        Some(self.commit.conclude(state, db, location))
    }

    /// Forwards a single-key command to its primary, or to the nearby replica.
    #[inline(always)]
    fn forward(
        &mut self,
        forwarder: &mut Forwarder<'_>,
        batch: &ParsedBatch,
        step: &Step,
        location: &KeyLocation,
        input: &[u8],
        is_nearby: bool,
    ) -> Option<CommandResult> {
        let mut room = [&[][..]; FEW_ARGS];
        let argv = batch.few_args(step, input, &mut room)?;
        let command = step.command?;
        let args = Args::new(argv);
        if self.shared.node.topology.is_too_new(command, args) || command.may_block(args) {
            return None;
        }
        let reply_to = ReplyTo { slot: self.commit.to_come.gated(), ..self.commit.reply_to };
        forwarder.send(
            ClientOptions { db: self.client.db, version: self.version, touch: self.client.touch, is_nearby },
            location,
            command,
            argv,
            reply_to,
        )?;
        self.commit.to_come.answered(true);
        Some(CommandResult { waits: false, wrote: false, is_forwarded: true })
    }
}

impl CommitContext<'_> {
    /// Logs what was written and registers the reply if it has to wait for a commit.
    #[inline(always)]
    fn conclude(&mut self, state: &mut State, db: u8, location: &KeyLocation) -> CommandResult {
        let wrote = state.conclude(self.now);
        if wrote.is_some() {
            self.tidy(state, location);
        }
        let mut waits = false;
        if self.wait_for_in_sync {
            // The command's own write is later in the log than everything it read.
            let counter = wrote.unwrap_or_else(|| state.dirty_counter(db, location.locator.hash()));
            waits = counter > 0 && self.waits_for(state, counter, wrote.is_some());
        }
        self.to_come.answered(waits);
        CommandResult { waits, wrote: wrote.is_some(), is_forwarded: false }
    }

    #[inline(always)]
    fn tidy(&mut self, state: &mut State, location: &KeyLocation) {
        if state.store.has_garbage() {
            self.garbage.push(state.store.take_garbage());
        }
        if !state.blocked.is_empty() {
            state.wake_blocked(self.wall, &mut self.woken);
        }
        if state.invalidations.is_some() {
            state.note_writer(location.partition, ReplyTo { slot: self.to_come.gated(), ..self.reply_to });
        }
        if state.has_peers() && !std::mem::replace(&mut state.is_replication_queued, true) {
            self.to_replicate.push(location.partition);
        }
    }

    fn waits_for(&mut self, state: &mut State, counter: u64, wrote: bool) -> bool {
        self.reply_to.slot = self.to_come.gated();
        state.wait_for(counter, self.reply_to, wrote)
    }
}

/// Where a fast-path command goes.
#[inline(always)]
fn path_of(locations: &[KeyLocation]) -> Path {
    match locations {
        [location] if !location.here => Path::Link(location.partition),
        _ => Path::Other,
    }
}

#[inline(always)]
fn would_overtake(
    pending: &Pending,
    batch: &ParsedBatch,
    step: &Step,
    is_strict: bool,
    is_unconfirmed: bool,
) -> bool {
    let is_ordered =
        is_strict || step.shortcut == Shortcut::GetMany || step.command.is_some_and(Command::notifies);
    is_ordered && is_unconfirmed
        || pending.holds_writes_back() && step.command.is_some_and(|it| it.flags.has(commands::Flags::WRITE))
        || !pending.admits(is_ordered, || path_of(batch.locations(step)))
}

#[inline(always)]
fn sent_as(step: &Step) -> Sent {
    step.command.filter(|_| step.shortcut == Shortcut::Batch).map_or(Sent::Plain, Sent::of)
}
