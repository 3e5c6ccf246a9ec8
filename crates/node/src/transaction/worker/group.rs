//! A transaction at its coordinator: the requests that it carries, and its present attempt.
//!
//! A hot key allows one transaction per round trip. So requests for a key that a transaction of the same
//! worker is writing collect in a successor, and run there one after the other. That starts when all earlier
//! transactions on its keys have ended, so those of one worker do not undo each other. Any failure of such a group,
//! except a conflict, halves it by client, so that no request fails because of another. A group is also cut
//! in two where a request wakes blocked clients that have to be served before a later one.

use crate::base::{Published, ReplyTo, SlabId, TransactionId};
use crate::execute::Suspended;
use crate::transaction::coordinator::Coordinator;
use crate::transaction::locks::Mode;
use crate::transaction::round::Slot;
use crate::transaction::time::{LateLocks, ScriptClock};
use crate::transaction::worker::early_locks::EarlyLocks;
use crate::transaction::worker::member::{Member, Progress};
use crate::transaction::worker::patience;
use crate::transaction::worker::run_ahead::Held;
use crate::transaction::{Conflict, Rounds};
use crate::wire::Scope;
use crate::wire::publications::PublicationId;
use crate::worker::env::Env;
use smallvec::SmallVec;
use std::time::Duration;
use stdx::{MapVersion, Mono, NodeId, planted};

/// Most requests of a group.
const MEMBERS_MAX: usize = 128;
/// So many requests are a burst, whose pushes do not wait for the clients that earlier ones wake.
const BURST_MIN: usize = 16;
/// See [`Group::has_many_scripts`].
const MANY_SCRIPTS: usize = 4;
/// A group with this many bytes of arguments takes no more requests.
const BYTES_MAX: usize = 1024 * 1024;
/// Or this share of the limit of a store that it adds to: its keys cannot be evicted before it ends.
const STORE_LIMIT_SHARE: u64 = 256;
/// How many successors first take the lock that aborted a transaction.
const CONTENDED_SUCCESSORS: u8 = 16;

/// What a transaction waits for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Phase {
    /// The end of the turn, or of its predecessor. It takes more requests.
    Collecting,
    /// A primary, a link or an interpreter.
    BackingOff,
    /// Its participants, or the nodes that show its messages.
    Round,
    /// The next time slice for its script.
    Yielded,
    /// Commands without keys that its worker runs.
    Paused,
}

/// How far its attempts speculate. Each refusal that a wrong assumption may have caused takes it down.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Speculating {
    Freely,
    /// Only where a wrong assumption costs a run, and not the attempt.
    Safely,
    No,
}

/// One attempt.
#[derive(Default)]
pub(crate) struct Attempt {
    pub(crate) id: TransactionId,
    /// That of each request, for the rounds within this node.
    pub(crate) clients: SmallVec<ReplyTo, 1>,
    /// When it began or, if it began with rounds that only took locks, when those ended.
    pub(crate) began_at: Mono,
    /// `began_at` in microseconds of the wall clock.
    pub(crate) began_us: u64,
    /// The versions of the map and the stores when it began.
    pub(crate) map_version: MapVersion,
    pub(crate) stores_version: u64,
    /// When its next heartbeat is due, and what it had taken at the last one.
    pub(crate) heartbeat_at: Mono,
    pub(crate) reported: Effort,
    pub(crate) has_reported_busy: bool,
    pub(crate) coordinator: Coordinator,
    pub(crate) rounds: Rounds,
    /// The request that is being planned, and what those before it have taken.
    pub(crate) at: usize,
    pub(crate) before_member: Effort,
    /// The replies of those, from the first script on.
    pub(crate) reply_bytes: usize,
    /// The locks that it takes before it plans on.
    pub(crate) early_locks: Option<EarlyLocks>,
    /// It has locked all keys that its requests name.
    pub(crate) has_named_locks: bool,
    /// Where the participants' answers about `TIME` will be, and what came of them.
    pub(crate) clocks: Option<Vec<Slot>>,
    pub(crate) script_clock: Option<ScriptClock>,
    /// How long its scripts have run.
    pub(crate) script_time: Duration,
    pub(crate) held: Held,
    /// The strongest lock that its scripts have asked for on all keys.
    pub(crate) all_keys_mode: Option<Mode>,
    /// Its messages, and those as the last round has brought them to a prepare record.
    pub(crate) published: Published,
    pub(crate) publication: Option<(PublicationId, Vec<u8>)>,
}

/// What an attempt has taken up to some point.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Effort {
    pub(crate) rounds: u32,
    pub(crate) awaited_rounds: u32,
    pub(crate) script_time: Duration,
}

impl Attempt {
    pub(crate) fn effort(&self) -> Effort {
        Effort {
            rounds: self.rounds.sent,
            awaited_rounds: self.rounds.awaited,
            script_time: self.script_time,
        }
    }
}

/// A transaction.
pub(crate) struct Group {
    pub(crate) members: Vec<Member>,
    /// Requests that were cut off; they become a transaction when this one has ended.
    pub(crate) rest: Vec<Member>,
    /// The key from which woken clients are served before those.
    reserved_before_rest: Option<Conflict>,
    pub(crate) phase: Phase,
    /// Creation time, by `SharedTransactions::next_age_us`. Retries keep it, so that it eventually becomes the oldest.
    pub(crate) age_us: u64,
    pub(crate) attempt: Attempt,
    /// Reading without locks has failed, or would.
    pub(crate) needs_locks: bool,
    /// See [`Refused::NeedsParts`](crate::transaction::message::Refused::NeedsParts).
    pub(crate) needs_parts: bool,
    /// The nodes that were asked to read without locks, and have not been heard to refuse.
    pub(crate) counted_at: SmallVec<NodeId, 4>,
    /// The lock that aborted the last attempt. The next one waits for it before it takes any other.
    pub(crate) conflict: Option<Conflict>,
    /// That lock has aborted it twice in a row, so a shared one is not enough: removing an expired key is a write.
    pub(crate) repeats_conflict: bool,
    /// The last such lock, and how many more successors take it first: they are likely to conflict too.
    contended: Option<(Conflict, u8)>,
    /// The locks that its attempts take before their time.
    pub(crate) late: LateLocks,
    /// Scripts lock exclusively what they read: two that read and then write a key would keep conflicting.
    pub(crate) locks_exclusively: bool,
    pub(crate) speculating: Speculating,
    /// How often the deadline was extended after an attempt failed after a long run.
    pub(crate) extensions: u8,
    /// Hashes of the keys by which later requests find it.
    pub(crate) keys: SmallVec<u64, 4>,
    /// Transactions that start when it ends.
    pub(crate) successors: SmallVec<SlabId, 1>,
    /// How many transactions have it as a successor.
    pub(crate) predecessors: u32,
    /// Its place among those of its worker. It waits only for earlier ones, so there is no cycle.
    pub(crate) number: u64,
    /// When its first attempt began.
    pub(crate) started_at: Option<Mono>,
    /// Its requests were cut off another one.
    pub(crate) is_rest: bool,
    /// Its request has shared a transaction that was held up.
    is_split_off: bool,
    /// Under which map, and since when, it has found a participant unavailable.
    unavailable: Option<(MapVersion, Mono)>,
    pub(crate) writes: bool,
    bytes: usize,
    bytes_max: usize,
}

impl Group {
    pub(crate) fn new(member: Member, age_us: u64) -> Group {
        Group {
            writes: member.writes(),
            bytes: member.len_bytes(),
            bytes_max: BYTES_MAX,
            members: vec![member],
            rest: Vec::new(),
            reserved_before_rest: None,
            phase: Phase::Collecting,
            age_us,
            attempt: Attempt::default(),
            needs_locks: false,
            needs_parts: false,
            counted_at: SmallVec::new(),
            conflict: None,
            repeats_conflict: false,
            contended: None,
            late: LateLocks::default(),
            locks_exclusively: false,
            speculating: Speculating::Freely,
            extensions: 0,
            keys: SmallVec::new(),
            successors: SmallVec::new(),
            predecessors: 0,
            number: 0,
            started_at: None,
            is_rest: false,
            is_split_off: false,
            unavailable: None,
        }
    }

    /// Whether another request may join.
    pub(crate) fn is_open(&self) -> bool {
        self.phase == Phase::Collecting
            && self.members.len() < MEMBERS_MAX
            && self.bytes < self.bytes_max
            && (self.is_pipeline() || self.members[0].may_share())
    }

    pub(crate) fn add(&mut self, member: Member) {
        self.writes |= member.writes();
        self.bytes += member.len_bytes();
        self.members.push(member);
    }

    /// Keeps the group small against the limits of the stores that its newest request adds to.
    pub(crate) fn fit_into(&mut self, stores: &stdx::stores::Stores) {
        let statements = self
            .members
            .last()
            .into_iter()
            .filter(|it| it.needs_room() || it.has_scripts())
            .flat_map(|it| &it.statements);
        let limits = statements.filter_map(|it| stores.of_db(it.db)).map(|store| store.rules.maxmemory);
        let shares =
            limits.filter(|limit| *limit > 0).flat_map(|limit| usize::try_from(limit / STORE_LIMIT_SHARE));
        self.bytes_max = shares.fold(self.bytes_max, usize::min);
    }

    /// Whether a participant has counted the hits and misses of these requests in an earlier attempt.
    pub(crate) fn is_counted_at(&self, node: NodeId) -> bool {
        self.counted_at.contains(&node) || self.members[0].scope == Scope::LastAttempt
    }

    /// A participant has refused its step, and so has counted nothing.
    pub(crate) fn note_refusal(&mut self, node: NodeId) {
        if self.attempt.coordinator.is_unlocked
            && let Some(at) = self.counted_at.iter().position(|other| *other == node)
        {
            self.counted_at.remove(at);
        }
    }

    /// Whether it is a run of a pipeline, whose requests can do without it.
    pub(crate) fn is_pipeline(&self) -> bool {
        self.members[0].pipelined.is_some()
    }

    /// The script that has begun and not ended.
    pub(crate) fn script(&self) -> Option<&Suspended> {
        Some(&self.members.get(self.attempt.at)?.progress.script.as_ref()?.suspended)
    }

    /// Whether it has so many scripts that they compute for a good part of a time slice.
    pub(crate) fn has_many_scripts(&self) -> bool {
        self.members.iter().filter(|it| it.has_scripts()).nth(MANY_SCRIPTS - 1).is_some()
    }

    /// Whether one script has by itself run past `busy-reply-threshold`.
    pub(crate) fn is_busy(&self, env: &Env) -> bool {
        let limit = env.limits.busy_after;
        self.script().zip(limit).is_some_and(|(script, limit)| env.now.since(script.began_at) >= limit)
    }

    /// Whether a conflict has aborted it.
    pub(crate) fn has_conflicted(&self) -> bool {
        self.contended.is_some()
    }

    /// Whether, after another conflict, it does better in a group again. A request that is held up has only one.
    pub(crate) fn should_regroup(&self) -> bool {
        let has_learnt_nothing = self.late.locks.is_empty() && self.speculating == Speculating::Freely;
        self.may_regroup() && self.has_conflicted() && has_learnt_nothing
    }

    /// Whether the map has changed since its last attempt. An outage leaves thousands of requests by themselves, which
    /// would take turns at the locks after the failover.
    pub(crate) fn should_regroup_under(&self, map_version: MapVersion) -> bool {
        self.started_at.is_some()
            && self.attempt.map_version != map_version
            && self.may_regroup()
            && !planted("stay-apart-after-a-failover")
    }

    fn may_regroup(&self) -> bool {
        self.is_split_off && self.writes && self.rest.is_empty() && !self.has_pipeline()
    }

    /// It has waited in line, and deadlines are for faults.
    pub(crate) fn renew_deadlines(&mut self, env: &Env) {
        self.members.iter_mut().for_each(|it| it.deadline = it.deadline.max(env.deadline()));
    }

    /// Notes that a participant is unavailable. Returns whether that may be over in a moment, as after a handover.
    pub(crate) fn note_unavailable(&mut self, env: &Env) -> bool {
        let version = env.routing.map.version;
        let since = self.unavailable.filter(|(then, _)| *then == version).map_or(env.now, |(_, since)| since);
        self.unavailable = Some((version, since));
        env.now < self.members[0].deadline.min(since + patience::shared(env))
            && !planted("split-at-each-handover")
    }

    /// Whether a client has several requests in it, which must stay in order.
    fn has_pipeline(&self) -> bool {
        let follows =
            |(at, it): (usize, &Member)| self.members[..at].iter().any(|other| other.has_client_of(it));
        self.members.iter().enumerate().any(follows)
    }

    /// Records the lock that aborted an attempt.
    pub(crate) fn note_conflict(&mut self, conflict: Conflict) {
        self.repeats_conflict = self.contended.is_some_and(|(last, _)| last == conflict);
        (self.conflict, self.contended) = (Some(conflict), Some((conflict, CONTENDED_SUCCESSORS)));
        self.locks_exclusively = true;
    }

    /// Waiting for a contended lock first costs a short round; aborting on it undoes all work done elsewhere.
    pub(crate) fn inherit_contention(&mut self, predecessor: &Group) {
        let Some((conflict, left @ 1..)) = predecessor.contended else { return };
        if self.phase == Phase::Collecting && self.writes && self.keys.contains(&conflict.key) {
            (self.conflict, self.contended) = (Some(conflict), Some((conflict, left - 1)));
        }
    }

    /// The recipient of its replies, if all requests are from one client, and may fail together. Scripts may not.
    pub(crate) fn client(&self) -> Option<ReplyTo> {
        let first = self.members[0].reply_to;
        self.members[1..]
            .iter()
            .all(|it| it.reply_to.is_same_client(first) && !it.is_script())
            .then_some(first)
    }

    /// If all requests are from one client, leaves the later half to another transaction; or those from a script on
    /// that `is_long`, or behind it if it is the first.
    pub(crate) fn halve_pipeline(&mut self, is_long: bool) -> bool {
        let has_one_client = self.members[1..].iter().all(|it| it.has_client_of(&self.members[0]));
        if has_one_client {
            let len = self.members.len();
            self.cut(if is_long && self.attempt.at < len { self.attempt.at } else { len / 2 });
        }
        has_one_client
    }

    /// Tells its requests with whom they share it.
    pub(crate) fn note_sharing(&mut self) {
        let is_shared = self.client().is_none();
        let is_burst = self.members.len() >= BURST_MIN;
        for member in &mut self.members {
            member.is_shared = is_shared;
            member.is_in_burst = is_burst;
        }
    }

    /// Leaves the requests from this one on to a later transaction.
    pub(crate) fn cut(&mut self, at: usize) {
        let mut rest = self.members.split_off(at.clamp(1, self.members.len()));
        // An earlier run of this attempt may have come further.
        for member in rest.iter_mut().filter(|_| !planted("cut-off-a-request-that-has-begun")) {
            (member.progress, member.calls) = (Progress::default(), None);
        }
        rest.append(&mut self.rest);
        (self.rest, self.reserved_before_rest) = (rest, None);
    }

    /// Like [`Group::cut`], before a request that has to follow the clients which earlier ones wake. A script would hold
    /// other locks when it meets them again, and so start over: it first waits for their `lock`.
    pub(crate) fn cut_behind_blocked(&mut self, at: usize, lock: Option<Conflict>) {
        self.cut(at);
        let has_script = self.rest.first().is_some_and(Member::has_scripts);
        self.reserved_before_rest = lock.filter(|_| has_script && !planted("run-into-a-woken-client"));
    }

    /// The transaction of the requests that were cut off, if any.
    pub(crate) fn take_rest(&mut self) -> Option<Group> {
        let mut members = std::mem::take(&mut self.rest).into_iter();
        let first = Group::new(members.next()?, self.age_us);
        let mut group = Group {
            phase: Phase::BackingOff,
            needs_locks: true,
            number: self.number,
            is_rest: true,
            conflict: self.reserved_before_rest,
            ..first
        };
        members.for_each(|member| group.add(member));
        Some(group)
    }

    /// Two groups, each client's requests in one of them and in their order. Many would only add to the contention
    /// that may be the cause. A script that `is_long` gets one for its client alone.
    pub(crate) fn split(&mut self, is_long: bool) -> Vec<Group> {
        let first = if is_long && self.attempt.at < self.members.len() {
            self.attempt.at..self.attempt.at + 1
        } else {
            0..self.members.len() / 2
        };
        let mut chosen = &self.members[first];
        let is_among = |chosen: &[Member], it: &Member| chosen.iter().any(|other| other.has_client_of(it));
        if self.members.iter().all(|it| is_among(chosen, it)) {
            chosen = &chosen[..1];
        }
        let are_chosen = Vec::from_iter(self.members.iter().chain(&self.rest).map(|it| is_among(chosen, it)));
        let mut groups: [Option<Group>; 2] = [None, None];
        for (member, is_chosen) in self.members.drain(..).chain(self.rest.drain(..)).zip(are_chosen) {
            match &mut groups[usize::from(is_chosen == is_long)] {
                Some(group) => group.add(member),
                place @ None => {
                    *place = Some(Group {
                        phase: Phase::BackingOff,
                        needs_locks: true,
                        counted_at: self.counted_at.clone(),
                        is_split_off: true,
                        unavailable: self.unavailable,
                        ..Group::new(member, self.age_us)
                    });
                }
            }
        }
        groups.into_iter().flatten().collect()
    }
}
