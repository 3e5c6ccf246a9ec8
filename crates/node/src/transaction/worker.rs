//! A worker's roles in transactions ([`crate::transaction`]): coordinator, participant and recovery.

mod attempts;
mod completions;
mod contended;
mod early_locks;
mod execution;
mod forwarded;
mod group;
mod joinable;
mod keyless;
mod member;
mod observation;
mod participant;
mod patience;
mod pipeline;
pub(crate) mod publishing;
mod recovery;
mod run_ahead;
mod scan_pages;
pub(crate) mod scheduling;
mod scripts;
mod sending;
mod split_read;

use self::group::Group;
use self::participant::WaitingStep;
use self::split_read::SplitRead;
use crate::base::{IdHasher, ReplyTo, Slab, SlabId, TransactionId};
use crate::execute::Runner;
use crate::execute::script::Interpreters;

use crate::memory::worker::LimitEnforcer;
use crate::worker::blocked::BlockedCommands;
use crate::worker::clients::Clients;
use crate::worker::deferred::DeferredCommands;
use crate::worker::env::Env;
use crate::worker::execute::LocalRunner;
use crate::worker::fan_out::FanOuts;
use crate::worker::notify::{Notifications, Notifier};
use crate::worker::peer::PeerLinks;
use crate::worker::queues::Queues;
use crate::worker::scripts::ScriptRuns;
use crate::worker::send::Sender;
use std::collections::{BTreeSet, HashMap, VecDeque};
use std::hash::BuildHasherDefault;
use stdx::PartitionId;

/// The transactions of one worker.
pub(crate) struct Transactions {
    /// Id of the last attempt that this worker coordinated.
    last_id: TransactionId,
    /// Those that it coordinates; `None` while one is being run.
    groups: Slab<Option<Box<Group>>>,
    /// The number of the newest one.
    last_number: u64,
    /// MGETs in their first attempt, which needs no group.
    split_reads: Slab<SplitRead>,
    /// Those that start at the end of this turn.
    ready: VecDeque<SlabId>,
    /// Those whose scripts wait for a time slice.
    yielded: VecDeque<SlabId>,
    /// Those that have just paused for commands without keys, by the recipient of their EXEC.
    paused: HashMap<ReplyTo, SlabId>,
    /// The newest one that names a key, by the key's hash.
    by_key: HashMap<u64, SlabId, BuildHasherDefault<IdHasher>>,
    joinable: joinable::Joinable,
    interpreters: Interpreters,
    /// When a script last gave its interpreter back.
    script_ended_at: stdx::Mono,
    pub(crate) contended: contended::ContendedKeys,
    pub(crate) publisher: publishing::Publisher,
    /// Outcome records that no participant needs any more.
    forgettable: Vec<(PartitionId, TransactionId)>,
    /// Steps that wait at this participant.
    waiting: Vec<WaitingStep>,
    /// Those whose participants are being asked.
    recovering: BTreeSet<TransactionId>,
}

/// Coordinates transactions and takes part in them. It never routes a command or resumes a connection.
pub(crate) struct TransactionRunner<'w> {
    pub(crate) transactions: &'w mut Transactions,
    pub(crate) env: &'w mut Env,
    pub(crate) queues: &'w mut Queues,
    pub(crate) clients: &'w mut Clients,
    pub(crate) peers: &'w mut PeerLinks,
    pub(crate) deferred: &'w mut DeferredCommands,
    pub(crate) fan_outs: &'w mut FanOuts,
    pub(crate) blocking: &'w BlockedCommands,
    pub(crate) notify: &'w mut Notifications,
    pub(crate) scripts: &'w mut ScriptRuns,
    pub(crate) enforcer: &'w mut LimitEnforcer,
}

impl TransactionRunner<'_> {
    /// Retries the steps and transactions whose wait ends without a notification.
    pub(crate) fn retry_transactions(&mut self) {
        self.retry_steps();
        self.transactions.start_overdue(self.env);
    }

    /// Periodic maintenance, about twenty times a second.
    pub(crate) fn maintain_transactions(&mut self) {
        self.send_heartbeats();
        self.send_forgettable();
        self.announce_open_requests(false);
        self.sweep_branches();
        self.transactions.interpreters.shrink();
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
}

impl Transactions {
    pub(crate) fn new(coordinator: u64) -> Transactions {
        Transactions {
            last_id: TransactionId { coordinator, sequence: 0 },
            groups: Slab::new(),
            last_number: 0,
            split_reads: Slab::new(),
            ready: VecDeque::new(),
            yielded: VecDeque::new(),
            paused: HashMap::new(),
            by_key: HashMap::default(),
            joinable: joinable::Joinable::default(),
            interpreters: Interpreters::default(),
            script_ended_at: stdx::Mono(0),
            contended: contended::ContendedKeys::default(),
            publisher: publishing::Publisher::new(coordinator),
            forgettable: Vec::new(),
            waiting: Vec::new(),
            recovering: BTreeSet::new(),
        }
    }

    /// How many this worker coordinates.
    pub(crate) fn count(&self) -> usize {
        self.groups.len()
    }

    /// Whether anything may have to be retried soon.
    pub(crate) fn is_busy(&self) -> bool {
        !self.groups.is_empty() || !self.waiting.is_empty()
    }

    /// Whether a transaction that this worker coordinates has a request that arrived before `since`.
    pub(crate) fn has_any_since(&self, since: stdx::Mono) -> bool {
        let is_old = |key| matches!(self.groups.get(key), Some(Some(group)) if group.members.iter().any(|it| it.arrived_at < since));
        self.groups.keys().into_iter().any(is_old)
    }

    /// Whether a script waits for its next time slice.
    pub(crate) fn has_yielded(&self) -> bool {
        !self.yielded.is_empty()
    }

    /// The interpreters that are kept for scripts which run as transactions.
    pub(crate) fn idle_runners(&self) -> impl Iterator<Item = &Runner> {
        self.interpreters.idle()
    }
}
