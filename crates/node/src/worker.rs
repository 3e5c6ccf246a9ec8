//! A worker: the part of a node that one thread drives, without the thread.
//!
//! A worker owns client connections and its ends of the links to other nodes, and runs their commands to
//! completion on the shared partitions. Its driver (an event loop or the simulator) moves bytes between
//! sockets and the buffers here, and calls:
//!
//! ```text
//! turn:  begin_turn(now)  ->  [input(key) + process(key)]*  ->  [link_input + process_link]*  ->  end_turn()
//!        then writes out every buffer named by take_flush(), and closes what is_closing
//! timer: tick(now)
//! mail:  receive_mail() whenever the waker was called
//! ```
//!
//! A request passes `parse`, `admit`, `route`, `execute`, `commit` and `reply`; ARCHITECTURE.md has the map.
//! Nothing here blocks, and nothing waits for another thread except for the short lock of a partition.

mod admit;
pub(crate) mod blocked;
pub(crate) mod clients;
mod commit;
pub(crate) mod completions;
pub(crate) mod connection;
mod cron;
pub(crate) mod deferred;
mod driver;
pub(crate) mod env;
mod exec_plan;
pub(crate) mod execute;
pub(crate) mod fan_out;
mod fast_path;
pub(crate) mod notify;
pub(crate) mod parse;
pub(crate) mod peer;
pub(crate) mod queues;
mod reply;
pub(crate) mod request;
pub(crate) mod route;
pub(crate) mod scripts;
pub(crate) mod send;
mod session;
mod stores;

use self::blocked::BlockedCommands;
use self::clients::Clients;
use self::commit::{attach_peers, replicate};
use self::completions::sweep_completions;
use self::connection::spare_buffers::SpareBuffers;
use self::cron::Cron;
use self::deferred::DeferredCommands;
use self::driver::connections::close_departed;
use self::driver::messages_at_risk::review_messages_at_risk;
use self::driver::pipes::flush_pipes;
use self::driver::settle;
use self::env::Env;
use self::execute::LocalRunner;
use self::fan_out::FanOuts;
use self::fast_path::{BatchBuffers, FastPath};
use self::notify::{Notifications, Notifier};
use self::peer::PeerLinks;
use self::peer::messages_at_risk::report_lost_events;
use self::queues::Queues;
use self::reply::fan_out::{advance_fan_outs, start_queued_fan_outs};
use self::route::blocking::unblock::time_out_blocked;
use self::route::doubts::ask_about_doubts;
use self::route::pause::{PauseRounds, ask_for_pause};
use self::route::peer_queries::answer_durable;
use self::route::reroute::time_out_forwards;
use self::route::retry::retry_deferred;
use self::route::site::{Waiter, advance_site, follow_site};
use self::route::stores::{advance_stores, follow_stores};
use self::route::subjects::{advance_searches, with_feeder};
use self::scripts::ScriptRuns;
use self::send::Sender;
use self::session::watch::maintain_watches;
use self::stores::StoreChanges;
use crate::base::Counter;
use crate::cuts::clock::CUT_PERIOD;
use crate::followers::worker::backup::{Backups, advance_backups};
use crate::followers::worker::feed::{Feeds, advance_feeds};
use crate::memory::usage::LONG_TRANSACTION;
use crate::memory::worker::LimitEnforcer;
use crate::memory::worker::accesses::AccessPass;
use crate::shared::Shared;
use crate::shared::notifications::follow_subscribers;
use crate::transaction::worker::{TransactionRunner, Transactions};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use stdx::Mono;
use stdx::hash::mix64;

pub use self::driver::connections::MAX_CLIENTS_REACHED;
pub use self::peer::links::LinkPeer;
pub use self::peer::links::WantedLink;
pub use self::queues::Flush;

/// How often an unanswered Attach is resent to a peer.
const ATTACH_PERIOD: Duration = Duration::from_millis(20);
/// With more members, a node reports its cuts less often, since each report goes to all.
const MEMBERS_PER_CUT: usize = 8;
/// How often deferred commands are retried when no event triggers a retry.
const RETRY_PERIOD: Duration = Duration::from_millis(5);
/// How often to check for idle clients.
const IDLE_PERIOD: Duration = Duration::from_secs(1);
/// How often to check for timeouts, and the same at rest.
const TIMEOUT_PERIOD: Duration = Duration::from_millis(50);
const REST_TIMEOUT_PERIOD: Duration = Duration::from_millis(100);
/// How often a node at rest looks at its partitions all the same. Its replicas expect to hear of it within a second.
const REST_PERIOD: Duration = Duration::from_millis(500);

/// Completion records are dropped ahead of time once a worker has got so many bytes of their replies.
const KEPT_REPLY_BYTES_MAX: usize = 1024 * 1024;

/// When each periodic task is due next.
#[derive(Default)]
struct Timers {
    retry_at: Mono,
    timeout_at: Mono,
    idle_at: Mono,
    attach_at: Mono,
    cut_at: Mono,
    /// When the completion records last became a second older.
    aged_at: Mono,
    /// Whether the node was at rest at the last tick, and when the partitions are looked at all the same.
    is_at_rest: bool,
    survey_at: Mono,
    /// Whether the last sweep of the clients that are blocked on this worker's partitions has left work.
    needs_sweep: bool,
    sweep_all_at: Mono,
}

/// One worker. Each field owns one part of its state; methods of `Worker` itself are the driver's interface
/// and the steps of a turn.
pub struct Worker {
    pub(crate) env: Env,
    pub(crate) queues: Queues,
    pub(crate) clients: Clients,
    buffers: BatchBuffers,
    spare_buffers: SpareBuffers,
    peers: PeerLinks,
    pub(crate) deferred: DeferredCommands,
    pub(crate) fan_outs: FanOuts,
    pause_rounds: PauseRounds,
    transactions: Transactions,
    blocking: BlockedCommands,
    pub(crate) scripts: ScriptRuns,
    notify: Notifications,
    enforcer: LimitEnforcer,
    accesses: AccessPass,
    cron: Cron,
    timers: Timers,
    pub(crate) backups: Backups,
    pub(crate) feeds: Feeds,
    stores: StoreChanges,
    site_waiters: Vec<Waiter>,
}

impl Worker {
    /// The worker number `index` of a node.
    pub fn new(index: usize, shared: Arc<Shared>) -> Worker {
        let now = shared.node.clock.mono();
        shared.memory.set_limits(&shared.node.platform.limits());
        let env = Env::new(index, Arc::clone(&shared), now);
        let started = mix64(shared.wall_origin) ^ shared.started.0;
        let id = mix64(mix64(mix64(shared.node.me().0) ^ index as u64) ^ started);
        Worker {
            queues: Queues::default(),
            clients: Clients::default(),
            buffers: BatchBuffers::default(),
            spare_buffers: SpareBuffers::default(),
            peers: PeerLinks::new(id),
            deferred: DeferredCommands::default(),
            fan_outs: FanOuts::default(),
            pause_rounds: PauseRounds::default(),
            transactions: Transactions::new(id),
            blocking: BlockedCommands::default(),
            scripts: ScriptRuns::default(),
            notify: Notifications::default(),
            enforcer: LimitEnforcer::default(),
            accesses: AccessPass::default(),
            cron: Cron::default(),
            timers: Timers::default(),

            backups: Backups::default(),
            feeds: Feeds::default(),
            stores: StoreChanges::new(&env),
            site_waiters: Vec::new(),
            env,
        }
    }

    /// Starts a turn: reads the clocks and picks up a newer cluster map.
    pub fn begin_turn(&mut self) {
        self.env.now = self.env.node.clock.mono();
        self.env.turn_began = self.env.now;
        self.env.wall = self.env.node.clock.wall();
        self.env.memory.usage.data.clock.tick(self.env.now, self.env.wall);
        self.env.node.turn_begun(self.env.index, self.env.now);
        self.queues.overdue.append(&mut self.queues.unfinished);
        if self.env.limits_version != self.env.shared.settings.limits_version.load(Ordering::Acquire) {
            self.env.refresh_limits();
            self.env.note_work();
            // No key is to be evicted for them under a lower limit.
            self.spare_buffers = SpareBuffers::default();
            self.peers.send_settings(&self.env, &mut self.queues);
        }
        self.refresh_routing();
        if self.env.is_over_budget {
            self.env.refresh_pressure();
        }
    }

    /// Counts one iteration of the driver's event loop.
    pub fn count_turn(&self) {
        self.env.stat(Counter::Turns, 1);
    }

    /// Ends a turn: handles pending deliveries and sends effects to replicas.
    pub fn end_turn(&mut self) {
        for place in std::mem::take(&mut self.queues.overdue) {
            match place {
                Flush::Connection(key) => self.process(key),
                Flush::Link(key) => {
                    self.env.note_work();
                    self.process_link(key);
                }
            }
        }
        self.sender().send_messages();
        settle(self);
        if !self.backups.is_empty() {
            with_feeder(self, advance_backups);
        }
        if !self.feeds.is_empty() {
            with_feeder(self, advance_feeds);
        }
        if self.env.memory.store_limits.exist() {
            self.enforcer.keep_store_limits(&self.env, &mut self.queues);
        }
        if self.enforcer.has_grown {
            self.enforcer.has_grown = false;
            self.peers.report_growth(&self.env, &mut self.queues);
        }
        if self.peers.ids.reply_bytes > KEPT_REPLY_BYTES_MAX {
            self.transaction_runner().announce_open_requests(true);
        }
        // Deliveries and resumed connections may have raised more events.
        self.sender().send_messages();
        settle(self);
        replicate(&mut self.peers, &self.env, &mut self.queues, &mut self.notify, false);
        // Behind the records, so that the answer comes with their acknowledgement.
        if self.env.memory.credits.are_low() && self.env.memory.credits.have_run_out() {
            self.peers.ask_for_credit(&self.env, &mut self.queues);
        }
        self.notifier().spread_changes();
        if !self.queues.observer.monitor.is_empty() {
            let awaits = |conn_id, slot| self.clients.get(conn_id).is_some_and(|it| it.awaits(slot));
            self.queues.observer.monitor.show_ready(&self.env.shared.telemetry, awaits);
        }
        start_queued_fan_outs(self);
        self.sender().send_subscription_changes();
        self.env.reads_replicas = !self.queues.for_primaries.is_empty();
        if self.env.reads_replicas {
            self.peers.send_to_primaries(&mut self.queues, false);
        }
        self.clients.uncork(&mut self.env, &mut self.queues);
        close_departed(self);
        self.peers.send_batch_if_due(&self.env, &mut self.queues, self.transactions.is_busy());
    }

    /// Replaces the contents of `into` with the buffers that may have output and the connections that may
    /// need closing, without duplicates.
    pub fn take_flush(&mut self, into: &mut Vec<Flush>) {
        for flush in &self.queues.flush {
            match flush {
                Flush::Connection(key) => {
                    if let Some(connection) = self.clients.get_mut(*key) {
                        connection.flush_queued = false;
                    }
                }
                Flush::Link(key) => self.peers.note_flush(*key),
            }
        }
        self.queues.shared_bytes_left = self.env.shared_bytes_max;
        into.clear();
        std::mem::swap(&mut self.queues.flush, into);
        flush_pipes(self, into);
    }

    /// When `tick` wants to be called next.
    pub fn next_tick(&self) -> Mono {
        let Timers { retry_at, timeout_at, attach_at, .. } = self.timers;
        if self.timers.is_at_rest && !self.env.node.is_at_rest(self.env.now) {
            return self.env.now;
        }
        let waits = self.deferred.iter().len() > 0 || self.clients.has_waits() || self.transactions.is_busy();
        let repeats =
            self.fan_outs.needs_timer() || self.peers.awaits_disk() || self.stores.is_busy(&self.env);
        let next = if waits || repeats || !self.peers.ids.in_doubt.is_empty() || self.blocking.has_retries() {
            retry_at.min(timeout_at)
        } else if self.peers.outbound().is_empty() || self.timers.is_at_rest {
            // There is no replica to attach.
            timeout_at
        } else {
            timeout_at.min(attach_at)
        };
        let next = if self.enforcer.has_work(&self.env) { next.min(self.env.now) } else { next };
        let next = self.feeds.next_tick(self.env.now, self.queues.searches.next_tick(self.env.now, next));
        let closes_cuts =
            self.env.index == 0 && self.env.memory.usage.data.marks_cuts.load(Ordering::Relaxed);
        let next = self.peers.next_tick(if closes_cuts { next.min(self.timers.cut_at) } else { next });
        self.clients.next_tick(self.blocking.next_tick(next.min(self.cron.next_tick(&self.env))))
    }

    /// Whether work is left over, so that the next turn must start immediately. A script's time slice comes after the
    /// turn's output has been sent, and may leave more.
    pub fn has_unfinished(&self) -> bool {
        !self.queues.unfinished.is_empty() || !self.queues.flush.is_empty() || self.has_background_scripts()
    }

    /// Timers: retries, timeouts, expiry, attaching of replicas.
    // The scenario `shared-lines` finds this function by its symbol.
    #[inline(never)]
    pub fn tick(&mut self) {
        self.begin_turn();
        let is_surveying = self.note_rest();
        let period = if self.timers.is_at_rest { REST_TIMEOUT_PERIOD } else { ATTACH_PERIOD };
        self.queues.observer.tick(&self.env, (!self.peers.outbound().is_empty()).then_some(period));
        if is_surveying {
            self.peers.probe(&self.env, &mut self.queues);
        }
        if self.env.now >= self.timers.retry_at {
            self.timers.retry_at = self.env.now + RETRY_PERIOD;
            self.retry_waiting();
        }
        if self.env.now >= self.timers.timeout_at {
            let rests = self.timers.is_at_rest
                && !self.timers.needs_sweep
                && !self.cron.has_expiry_within(&self.env, REST_TIMEOUT_PERIOD);
            self.timers.timeout_at = self.env.now + if rests { REST_TIMEOUT_PERIOD } else { TIMEOUT_PERIOD };
            self.maintain(is_surveying);
        }
        if self.env.now >= self.timers.idle_at {
            self.timers.idle_at = self.env.now + IDLE_PERIOD;
            if self.env.index == 0 {
                self.env.memory.eviction.renew_idle_evictors(self.env.now);
                self.sender().back_up_scripts();
            }
            maintain_watches(self);
            self.spare_buffers.free_unused();
            self.clients.close_idle(&self.env, &mut self.queues);
            self.clients.close_if_cut_off(&self.env, &mut self.queues);
            self.clients.close_slow(&self.env, &mut self.queues);
        }
        if self.env.index == 0 && self.env.now >= self.timers.cut_at {
            let periods = self.env.routing.map.members.len().div_ceil(MEMBERS_PER_CUT).max(1);
            self.timers.cut_at = self.env.now + CUT_PERIOD * periods as u32;
            self.peers.report_cuts(&self.env, &mut self.queues);
        }
        time_out_blocked(self);
        if is_surveying && self.env.now >= self.timers.attach_at {
            self.timers.attach_at = self.env.now + ATTACH_PERIOD;
            attach_peers(&mut self.peers, &self.env, &mut self.queues, &mut self.notify);
        }
        self.cron.tick(&self.env, &mut self.queues, &mut self.notify);
        self.enforcer.tick(&self.env, &mut self.queues);
        advance_searches(self);
        self.end_turn();
    }

    /// Returns whether this tick looks at the partitions: at rest they stay as they are.
    fn note_rest(&mut self) -> bool {
        let env = &self.env;
        if self.enforcer.has_work(env)
            || self.cron.is_busy()
            || !self.backups.is_empty()
            || self.transactions.is_busy()
        {
            env.note_work();
        }
        let is_due = env.now >= self.timers.timeout_at && env.now >= self.timers.survey_at;
        if is_due {
            self.timers.survey_at = env.now + REST_PERIOD;
        }
        self.timers.is_at_rest = env.node.is_at_rest(env.now);
        is_due || !self.timers.is_at_rest
    }

    fn retry_waiting(&mut self) {
        ask_for_pause(self);
        answer_durable(self);
        advance_fan_outs(self);
        ask_about_doubts(self);
        advance_stores(self);
        advance_site(self);
        self.clients.check_waits(&self.env, &mut self.queues);
        retry_deferred(self);
        self.transaction_runner().retry_transactions();
        self.blocking.retry_blocked(&mut self.queues, self.env.now);
    }

    /// Twenty times a second.
    fn maintain(&mut self, is_surveying: bool) {
        self.env.note_outage();
        if is_surveying {
            self.env.refresh_limits();
        }
        self.peers.send_settings(&self.env, &mut self.queues);
        self.peers.send_to_primaries(&mut self.queues, true);
        self.env.memory.eviction.digest();
        self.maintain_memory(is_surveying);
        if self.env.index == 0 {
            self.env.shared.telemetry.time_out_hot_key_tracking(self.env.now);
            follow_subscribers(&self.env.shared);
        }
        time_out_forwards(self);
        if self.env.routing.partitions() == 0 || self.env.is_configuring {
            // Transactions wait for the first map, but not for ever.
            self.clients.resume_stalled(&mut self.queues);
        }
        self.notifier().invalidate_without_lease();
        self.notifier().limit_tracked_keys();
        self.transaction_runner().maintain_transactions();
        self.peers.report_waiting_requests(&self.env, &mut self.queues, &mut self.deferred);
        review_messages_at_risk(self);
        self.sender().send_missed_channels();
        self.sender().time_out_renames();
        self.sender().send_subscriptions();
        route::blocking::movers::maintain_movers(self);
        if is_surveying || self.timers.needs_sweep {
            let is_thorough = self.env.now >= self.timers.sweep_all_at;
            if is_thorough {
                self.timers.sweep_all_at = self.env.now + IDLE_PERIOD;
            }
            self.timers.needs_sweep = self.local().sweep_blocked(is_thorough);
        }
        self.cron.begin_expiry(&self.env, is_surveying);
        self.clients.refresh_records(&self.env);
        self.env.shared.clients.end_pause(self.env.now);
    }

    fn maintain_memory(&mut self, is_surveying: bool) {
        self.maintain_completions();
        self.survey_buffers();
        let env = &self.env;
        if env.index == 0 {
            let is_thorough = env.now >= self.timers.idle_at;
            env.shared.followers.trim_backlogs(is_thorough, env.now);
            env.shared
                .backups
                .maintain(env.limits.memory_bytes_max, env.now, || env.shared.drop_unwanted_now());
            if is_surveying && (env.limits.has_budget() || is_thorough || self.timers.is_at_rest) {
                env.memory.usage.stage_bytes.store(env.shared.durability.stage_bytes(), Ordering::Relaxed);
                env.memory.survey(env.now);
            }
            if env.limits.has_budget() || is_thorough {
                env.memory.usage.grant_reservations();
            }
            if is_surveying {
                env.memory.survey_victims(&env.routing, &env.limits, env.now);
                self.peers.ask_for_credit(env, &mut self.queues);
            }
        }
        self.accesses.step(env, &mut self.peers, &mut self.queues);
        self.enforcer.make_room(env, &mut self.queues, Duration::ZERO);
    }

    fn maintain_completions(&mut self) {
        let env = &self.env;
        let is_new_second = env.now >= self.timers.aged_at + Duration::from_secs(1);
        if is_new_second {
            self.timers.aged_at = env.now;
            self.peers.trim_reads();
            env.shared.senders.forget_silent(env.worker(), env.now);
        }
        let news = env.shared.senders.take_news(env.worker());
        if let Some(open) = news.or_else(|| is_new_second.then(|| env.shared.senders.open())) {
            sweep_completions(env, env.index, &open, is_new_second.into());
        }
    }

    fn refresh_routing(&mut self) {
        if self.env.node.topology.routing_version() != self.env.routing.version().0 {
            let before = std::mem::replace(&mut self.env.routing, self.env.node.routing());
            self.env.partition_locks = self.env.node.partition_locks();
            self.env.note_work();
            self.notifier().invalidate_moved(&before);
            report_lost_events(&self.env, &before);
            self.enforcer.note_down(&self.env, &before.map);
            follow_stores(self, &before);
            follow_site(self, &before);
        }
    }

    /// Whether a script waits for its next time slice.
    pub fn has_background_scripts(&self) -> bool {
        self.transactions.has_yielded()
    }

    /// Gives one long-running script its next time slice.
    pub fn run_background_script(&mut self) {
        let Some(key) = self.transactions.next_yielded() else { return };
        let last_turn_began = self.env.turn_began;
        self.begin_turn();
        self.transaction_runner().give_time_slice(key, last_turn_began);
        self.end_turn();
    }

    /// Sums this worker's transit memory and handles stalled clients. Runs about twenty times a second.
    pub(crate) fn survey_buffers(&mut self) {
        self.env.refresh_pressure();
        let mut bytes = self.clients.survey(&self.env, &mut self.queues);
        bytes += self.peers.survey(&self.env, &mut self.queues);
        bytes += self.deferred.iter().map(|deferred| deferred.message.payload_bytes().len()).sum::<usize>();
        let runners = self.scripts.engine().as_deref().into_iter().chain(self.transactions.idle_runners());
        self.env
            .memory
            .usage
            .of_worker(self.env.index)
            .note_interpreters(runners.map(crate::execute::Runner::engine));
        bytes += self.queues.searches.buffered_bytes();
        bytes +=
            if stdx::planted("take-waiting-replies-for-overhead") { 0 } else { self.fan_outs.reply_bytes() };
        let is_unknown =
            !self.backups.is_empty() || self.transactions.has_any_since(self.env.now - LONG_TRANSACTION);
        self.env.memory.usage.note_buffered(self.env.index, if is_unknown { u64::MAX } else { bytes as u64 });
    }

    #[inline(always)]
    fn notifier(&mut self) -> Notifier<'_> {
        let Self { notify, env, queues, clients, peers, fan_outs, .. } = self;
        Notifier { notify, env, queues, clients, peers, fan_outs }
    }

    #[inline(always)]
    fn sender(&mut self) -> Sender<'_> {
        let Self { peers, env, queues, notify, fan_outs, blocking, .. } = self;
        Sender { peers, env, queues, notify, fan_outs, blocking }
    }

    #[inline(always)]
    fn local(&mut self) -> LocalRunner<'_> {
        let Self { env, queues, notify, scripts, enforcer, .. } = self;
        LocalRunner { env, queues, notify, scripts, enforcer }
    }

    #[inline(always)]
    pub(crate) fn transaction_runner(&mut self) -> TransactionRunner<'_> {
        let Self {
            transactions,
            deferred,
            env,
            queues,
            clients,
            peers,
            fan_outs,
            blocking,
            notify,
            scripts,
            enforcer,
            ..
        } = self;
        TransactionRunner {
            transactions,
            deferred,
            env,
            queues,
            clients,
            peers,
            fan_outs,
            blocking,
            notify,
            scripts,
            enforcer,
        }
    }

    #[inline(always)]
    fn fast_path(&mut self) -> FastPath<'_> {
        let Self { buffers, env, queues, peers, enforcer, .. } = self;
        FastPath { buffers, env, queues, peers, enforcer }
    }
}
