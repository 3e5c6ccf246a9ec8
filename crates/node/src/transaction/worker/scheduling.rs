//! Which transaction a request joins, and when that starts: see [`crate::transaction::worker::group`].

use crate::base::{Counter, SlabId};
use crate::partition::Refusal;
use crate::transaction::worker::group::{Group, Phase};
use crate::transaction::worker::member::Member;
use crate::transaction::worker::patience;
use crate::transaction::worker::{TransactionRunner, Transactions};
use crate::worker::env::Env;
use crate::worker::request::{Invocation, Outcome, refuse};
use commands::Args;
use scripting::Libraries;
use smallvec::SmallVec;
use std::sync::Arc;
use stdx::planted;

/// Most keys of a request that are used to match it with other requests.
const KEYS_MAX: usize = 64;
/// A transaction of several clients is split when it is held up, so its successors wait this much longer.
const SHARED_WAIT_FACTOR: u32 = 20;
/// Most transactions of one worker.
const GROUPS_MAX: usize = 100_000;
const TOO_MANY: &str = "TRYAGAIN Too many transactions are under way at this node";

type Hashes = SmallVec<u64, 16>;

/// What is known of a request that becomes a transaction.
#[derive(Default)]
pub(crate) struct Hints {
    /// Why it could not run as one step, if that was tried.
    pub(crate) refusal: Option<Refusal>,
    /// One [`crate::transaction::worker::member::Statement::libraries`] for each command, or empty.
    pub(crate) libraries: Vec<Option<Arc<Libraries>>>,
    /// The indices of the commands before which it pauses.
    pub(crate) pauses: Vec<usize>,
    /// It needs no transaction, and shares one only to keep its place in a pipeline.
    pub(crate) is_pipelined: bool,
    pub(crate) forwarded: Option<super::member::Forwarded>,
    /// The number of its client on a link, or 0.
    pub(crate) client_number: u32,
}

impl TransactionRunner<'_> {
    /// Runs a request as a transaction that this worker coordinates. The reply is delivered to `reply_to`.
    pub(crate) fn begin_transaction(
        &mut self,
        call: &Invocation<'_>,
        hints: Hints,
        out: &mut Vec<u8>,
    ) -> Outcome {
        let meta = call.meta;
        let Some(mut member) = Member::new(self.env, call) else {
            return refuse("ERR malformed transaction", meta, out);
        };
        if self.transactions.groups.len() >= GROUPS_MAX {
            return refuse(TOO_MANY, meta, out);
        }
        member
            .statements
            .iter_mut()
            .zip(hints.libraries)
            .for_each(|(it, libraries)| it.libraries = libraries);
        member.pipelined = hints.is_pipelined.then(|| Box::new(meta.request(call.args)));
        member.orders_events = hints.is_pipelined && self.env.wanted_events().tells_commands();
        (member.forwarded, member.client_number) = (hints.forwarded, hints.client_number);
        member.has_pauses = !hints.pauses.is_empty();
        hints.pauses.into_iter().for_each(|at| member.statements[at].follows_pause = true);
        member.is_full = member.has_scripts()
            && self.enforcer.is_out_of_memory(self.env, self.queues, || member.partitions(self.env));
        self.env.stat(Counter::Transactions, 1);
        // A woken client would lose its reservation by a read without locks, which fails after a recent write.
        let needs_locks = hints.refusal.is_some() || member.goes_first();
        self.transactions.enqueue(self.env, member, needs_locks);
        // Later commands of the connection must see its effects.
        Outcome::Deferred
    }

    /// Starts a transaction whose turn it is; false if there is none.
    pub(crate) fn start_ready(&mut self) -> bool {
        let Some(key) = self.transactions.ready.pop_front() else { return false };
        if self.transactions.group(key).is_some_and(|group| {
            matches!(group.phase, Phase::Collecting | Phase::BackingOff) && group.predecessors == 0
        }) {
            self.start(key);
        }
        true
    }
}

impl Transactions {
    /// Whether any begins with a script.
    pub(crate) fn have_scripts(&self) -> bool {
        self.groups
            .keys()
            .into_iter()
            .filter_map(|key| self.group(key))
            .any(|group| group.members[0].has_scripts())
    }

    /// Whether any may write.
    pub(crate) fn has_writes(&self) -> bool {
        let groups = self.groups.keys().into_iter().filter_map(|key| self.group(key));
        groups.flat_map(|group| group.members.iter().chain(&group.rest)).any(Member::writes)
    }

    /// Whether any has a command for this database.
    pub(crate) fn use_database(&self, db: u8) -> bool {
        let groups = self.groups.keys().into_iter().filter_map(|key| self.group(key));
        let reads = self.split_reads.keys().into_iter().filter_map(|key| self.split_reads.get(key));
        groups
            .flat_map(|group| group.members.iter().chain(&group.rest))
            .chain(reads.map(|read| &read.member))
            .any(|member| member.uses_database(db))
    }

    pub(super) fn group(&self, key: SlabId) -> Option<&Group> {
        self.groups.get(key)?.as_deref()
    }

    fn group_mut(&mut self, key: SlabId) -> Option<&mut Group> {
        self.groups.get_mut(key)?.as_deref_mut()
    }

    pub(super) fn enqueue(&mut self, env: &Env, member: Member, needs_locks: bool) {
        let is_apart = member.goes_first() || member.pipelined.is_some();
        let keys = if is_apart { SmallVec::new() } else { keys_of(env, &member) };
        let mut others: SmallVec<SlabId, 4> =
            keys.iter().filter_map(|key| self.by_key.get(key).copied()).collect();
        others.sort_unstable_by_key(|key| self.group(*key).map(|group| group.number));
        others.dedup();
        let takes_it =
            |it: &Group| it.is_open() && it.members.iter().all(|earlier| member.may_follow(earlier));
        let shared =
            others.iter().copied().rfind(|key| member.may_share() && self.group(*key).is_some_and(takes_it));
        let joined = self.group_to_join(&member);
        let key = match joined.or(shared).and_then(|key| Some((key, self.group_mut(key)?))) {
            Some((key, group)) => {
                group.add(member);
                key
            }
            None => {
                let mut group = Box::new(Group::new(member, env.shared.transactions.next_age_us()));
                self.last_number += 1;
                group.number = self.last_number;
                let key = self.groups.insert(Some(group));
                self.ready.push_back(key);
                key
            }
        };
        others
            .into_iter()
            .filter(|_| !planted("start-beside-a-predecessor"))
            .for_each(|other| self.follow(key, other));
        let Some(Some(group)) = self.groups.get_mut(key) else { return };
        group.needs_locks |= needs_locks;
        if env.memory.store_limits.exist() {
            group.fit_into(env.routing.map.stores());
        }
        group.keys.extend(keys.into_iter().filter(|hash| self.by_key.insert(*hash, key) != Some(key)));
        group.members.last().into_iter().for_each(|member| self.joinable.note_joined(env, member, key));
    }

    /// Makes a transaction wait for another on one of its keys, if that is earlier and writes.
    fn follow(&mut self, key: SlabId, other: SlabId) {
        let Some(number) = self.group(key).map(|group| group.number) else { return };
        let Some(other) = self.group_mut(other) else { return };
        if other.number < number && other.writes && !other.successors.contains(&key) {
            other.successors.push(key);
            self.group_mut(key).into_iter().for_each(|group| group.predecessors += 1);
        }
    }

    /// Schedules the transactions that have backed off, and those that wait behind one that is held up: they may
    /// not need what that waits for. Then the locks decide.
    pub(super) fn start_overdue(&mut self, env: &Env) {
        let wait_max = patience::shared(env) / 2;
        let mut overdue = Vec::new();
        for key in self.groups.keys() {
            let Some(group) = self.group(key) else { continue };
            let run_max = || if group.client().is_some() { wait_max } else { wait_max * SHARED_WAIT_FACTOR };
            let has_waited = |key: &SlabId| {
                self.group(*key).is_some_and(|it| env.now.since(it.members[0].arrived_at) >= wait_max)
            };
            if group.started_at.is_some_and(|at| env.now.since(at) >= run_max())
                && group.successors.iter().any(has_waited)
            {
                overdue.push(key);
            }
            if group.phase == Phase::BackingOff {
                self.ready.push_back(key);
            }
        }
        while let Some(key) = overdue.pop() {
            for key in
                self.group_mut(key).map(|group| std::mem::take(&mut group.successors)).unwrap_or_default()
            {
                let Some(successor) = self.group_mut(key) else { continue };
                successor.predecessors -= 1;
                // Requests that cannot share a transaction, or watch the same key, form long chains.
                let first = &successor.members[0];
                let is_link = !first.may_share() || !first.watches.is_empty();
                overdue.extend((successor.predecessors == 0 && is_link).then_some(key));
                self.ready.push_back(key);
            }
        }
    }

    /// A transaction has ended: its successors start.
    pub(super) fn remove_group(&mut self, key: SlabId, group: &mut Group) {
        if let Some(mut rest) = group.take_rest() {
            // It takes the place of the whole, so later requests still follow it.
            rest.keys = std::mem::take(&mut group.keys);
            rest.successors = std::mem::take(&mut group.successors);
            *self.groups.get_mut(key).expect("it is removed only here") = Some(Box::new(rest));
            return self.ready.push_back(key);
        }
        let transactions = &mut *self;
        transactions.groups.remove(key);
        for key in &group.successors {
            if let Some(Some(successor)) = transactions.groups.get_mut(*key) {
                successor.inherit_contention(group);
                successor.predecessors -= 1;
            }
            transactions.ready.push_back(*key);
        }
        for hash in &group.keys {
            if transactions.by_key.get(hash) == Some(&key) {
                transactions.by_key.remove(hash);
            }
        }
    }
}

fn keys_of(env: &Env, member: &Member) -> Hashes {
    let mut keys: Hashes = SmallVec::new();
    keys.extend(member.watches.iter().take(KEYS_MAX).map(|watched| env.node.hash(&watched.key)));
    for statement in member.statements.iter().take(KEYS_MAX) {
        let argv = statement.arguments();
        let named = statement.command.key_positions(Args::new(&argv)).filter_map(|at| argv.get(at));
        keys.extend(named.take(KEYS_MAX - keys.len()).map(|key| env.node.hash(key)));
    }
    keys
}
