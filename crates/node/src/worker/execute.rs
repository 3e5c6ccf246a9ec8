//! Runs a request on this node's partitions: its reply is ready, waits for a commit, or is withheld.

mod blocking;
mod keyspace;
mod multi;
mod notices;
pub(crate) mod replica_reads;
mod scripts;
pub(crate) mod stale_reads;
pub(crate) mod watch;

use crate::base::errors::STOPPED;
use crate::base::{Delivery, ReplyTo, unconfirmed, wakes};
use crate::execute::{Executed, Executor};
use crate::memory::worker::LimitEnforcer;
use crate::memory::worker::store_memory::admit_to_store;
use crate::partition::Refusal;
use crate::transaction::locks::Mode;
use crate::wire::{Route, Scope};
use crate::worker::env::Env;
use crate::worker::notify::Notifications;
use crate::worker::queues::Queues;
use crate::worker::request::only_reads;
use crate::worker::request::{Invocation, Meta, Outcome, refuse};
use crate::worker::scripts::ScriptRuns;
use commands::table::Blocking;
use commands::{Gather, Merge, Properties, Run};
use protocol::Reply;
use stdx::Random;

/// Runs requests on this node's partitions. It routes nothing, and knows no connection or link.
pub(crate) struct LocalRunner<'w> {
    pub(crate) env: &'w mut Env,
    pub(crate) queues: &'w mut Queues,
    pub(crate) notify: &'w mut Notifications,
    pub(crate) scripts: &'w mut ScriptRuns,
    pub(crate) enforcer: &'w mut LimitEnforcer,
}

impl LocalRunner<'_> {
    /// Calls `run` with an executor, then handles its wake-ups, ACL denials and statistics.
    pub(crate) fn executor<T>(
        &mut self,
        meta: &Meta<'_>,
        reply_to: ReplyTo,
        run: impl FnOnce(&mut Executor<'_>) -> T,
    ) -> T {
        let mut woken = Vec::new();
        let mut refused = Vec::new();
        let mut unlocked = Vec::new();
        let notes_events = self.env.node.events.enabled().is_on();
        let (events, published) = self.notify.buffers();
        let mut executor = Executor {
            shared: &self.env.shared,
            partition_locks: &self.env.partition_locks,
            layout: self.env.routing.layout(),
            routing: &self.env.routing,
            db: meta.db,
            touch: meta.touch,
            stores: self.env.routing.map.stores(),
            scope: meta.scope,
            now: self.env.now,
            wall: self.env.wall,
            reply_to,
            client_tag: 0,
            to_replicate: &mut self.queues.to_replicate,
            defers_replication: false,
            // With `acks primary` nothing else would slow writers down to what replicas take.
            waits_for_replicas: self.env.node.config.wait_for_in_sync || self.env.is_over_budget,
            notes_events,
            encodes: notes_events,
            origin: None,
            parts: None,
            unlocked: &mut unlocked,
            events,
            engine: self.scripts.engine(),
            outgoing: &mut self.queues.outgoing,
            published,
            refused: &mut refused,
            reply_room: &mut self.queues.reply_room,
            request_id: &mut self.queues.request_id,
            woken: &mut woken,
            counts_lookups: true,
            held_lookups: None,
            idempotence: self.env.limits.idempotence,
            limits: &self.env.limits,
            calls: &mut self.queues.calls,
            stats: self.env.node.stats.of(self.env.index),
        };
        let result = run(&mut executor);
        // Scripts and transactions read the clock anew, and later commands must not see an earlier time.
        (self.env.now, self.env.wall) = (executor.now, executor.wall);
        if !unlocked.is_empty() {
            self.queues.wake_workers(self.env, unlocked);
        }
        if !woken.is_empty() {
            self.queues.has_woken = true;
            self.queues.deliveries.extend(woken.into_iter().map(wakes));
        }
        refused.into_iter().for_each(|refused| self.queues.note_denial(self.env, reply_to, refused));
        result
    }

    /// Runs a request under the mutexes of its partitions. `Err` if it was not run. `client_tag` is the
    /// number of its client on the link that it came over, or 0.
    // long function: one arm for each kind of request.
    pub(crate) fn run_one_step(
        &mut self,
        call: &Invocation<'_>,
        client_tag: u32,
        routes: &[Route],
        out: &mut Vec<u8>,
    ) -> Result<Outcome, Refusal> {
        let Invocation { command, args, meta, reply_to } = *call;
        let mark = out.len();
        if self.env.memory.store_limits.exist()
            && (meta.scope == Scope::Keys || meta.scope.is_attempt())
            && let Some(error) = admit_to_store(self.env, self.queues, command, args, meta.db)?
        {
            return Ok(refuse(&error, meta, out));
        }
        let executed = match (meta.scope, command.run) {
            (Scope::Node, Run::Nodes { local, .. }) => {
                let mut host = self.queues.host(self.env, None);
                local(&mut host, args, &mut Reply::new(out, meta.version));
                return Ok(Outcome::Ready);
            }
            (Scope::Copy, _) => {
                self.answer_from_copies(call, out);
                return Ok(Outcome::Ready);
            }
            (scope, Run::Partitions { local, .. })
                if scope.is_share() && command.has(Properties::INVALIDATES) =>
            {
                self.run_invalidation(call, local, routes, out)?
            }
            // Each partition yields only a number or a key, so lock them once for all.
            (
                Scope::Partitions,
                Run::Partitions { local, merge: merge @ (Merge::Sum | Merge::AnyOne), .. },
            ) => {
                let mut gather = Gather::new(Random::seeded(self.env.random.next_u64()));
                let executed = self.executor(meta, reply_to, |executor| {
                    executor.partitions(command, local, args, routes, &mut gather)
                })?;
                gather.finish(merge, &mut Reply::new(out, meta.version));
                executed
            }
            (Scope::Partitions, Run::Partitions { local, merge, .. }) => {
                self.executor(meta, reply_to, |executor| executor.check(routes))?;
                let mut gather = Gather::new(Random::seeded(self.env.random.next_u64()));
                let mut total = Executed::default();
                for route in routes {
                    let done = match self.executor(meta, reply_to, |executor| {
                        executor.partition(command, local, args, *route, Mode::of(command), &mut gather)
                    }) {
                        Ok(done) => done,
                        Err(refusal) if !total.wrote && total.gates == 0 => return Err(refusal),
                        Err(_) => {
                            // Part of it is done and cannot be undone: the client has to know.
                            total.lease_lost = true;
                            break;
                        }
                    };
                    total.lease_lost |= done.lease_lost;
                    total.wrote |= done.wrote;
                    total.gates += done.gates;
                }
                gather.finish(merge, &mut Reply::new(out, meta.version));
                total
            }
            (Scope::Partitions, Run::Scan) => self.run_scan(call, routes, out)?,
            (Scope::Partitions, Run::Search(op)) => self.run_search(call, op, routes, out)?,
            (Scope::Multi, _) => self.run_transaction(call, routes, out)?,
            (Scope::Watch, _) => self.run_watch(call, routes, out)?,
            (Scope::KeyLookup, Run::Blocking(Blocking { key_lookup: Some(key_lookup), .. })) => self
                .executor(meta, reply_to, |executor| {
                    let mut reply = Reply::new(out, meta.version);
                    executor.keys(command, &Run::Read(key_lookup.find), args, &[], routes, &mut reply)
                })?,
            (_, Run::Script(_)) => self.run_script(call, routes, out)?,
            (_, Run::Read(_) | Run::Write(_) | Run::Fanout { .. } | Run::Blocking(_)) => {
                let mut reply = Reply::new(out, meta.version);
                self.executor(meta, reply_to, |executor| {
                    executor.client_tag = client_tag;
                    // A read has an id only as the repetition of one that was counted.
                    executor.counts_lookups = !(executor.request_id.is_some() && only_reads(command));
                    executor.keys(command, &command.run, args, meta.locations, routes, &mut reply)
                })?
            }
            _ => return Ok(refuse("ERR this command cannot be sent to another node", meta, out)),
        };
        Ok(self.outcome_of(executed, reply_to, mark, out))
    }

    /// Turns the result of an execution into what happens to its reply.
    fn outcome_of(
        &mut self,
        executed: Executed,
        reply_to: ReplyTo,
        mark: usize,
        out: &mut Vec<u8>,
    ) -> Outcome {
        if executed.lease_lost {
            // Values, then clock, then lease: with the lease lost, the values read may be stale.
            out.truncate(mark);
            out.extend_from_slice(if executed.has_stopped { STOPPED } else { unconfirmed(executed.wrote) });
            if executed.gates > 0 {
                self.queues.deliveries.push_back((reply_to, Delivery::Unconfirmed { wrote: executed.wrote }));
            }
        }
        match executed.gates {
            0 => Outcome::Ready,
            gates => Outcome::Gated(gates),
        }
    }
}
