//! Followers and backups: copies of the whole cluster, for someone outside it (`docs/internals/design/0032-followers.md`).
//!
//! A *follower* is a Redis replica or a standby cluster. The copies within a cluster are replicas, and belong to the
//! crate `replication`.
//!
//! Both begin with a transaction that starts [`checkpoints`] of all partitions, so that those show one moment. The
//! client's worker reads them from the primaries and sends one RDB file ([`worker::backup`]). For a follower, each
//! partition also keeps a [`backlog`] of later changes, which that worker pulls one [cut](crate::cuts) after another
//! ([`worker::feed`]). [`Followers`] knows how far each has come, and trims the backlogs.
//!
//! The receiving end, a standby's link, is the crate `site`. What it needs of a node is in [`sites`].

pub(crate) mod backlog;
pub(crate) mod checkpoints;
pub(crate) mod sites;
pub(crate) mod wire;
pub(crate) mod worker;

use crate::cuts::Cuts;
use crate::cuts::clock::CUT_PERIOD;
use crate::followers::wire::feed::{OVERRUN, Pull};
use crate::memory::usage::Usage;
use crate::shared::local_node::LocalNode;
use commands::info::FollowerInfo;
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::time::Duration;
use stdx::Mono;

/// The backlogs take what data leaves free below `maxmemory`, and this share of it on top.
const EXCESS_SHARE: u64 = 8;
/// What empty backlogs, and the buffers of connections and links, may keep without counting as overhead.
const IDLE_BYTES: u64 = 1024 * 1024;
/// A pull gets about so much from one node, but at least one cut.
const PULL_BYTES: usize = 256 * 1024;
/// And at most so many cuts from the first with a change.
const PULL_CUTS_MAX: u64 = 100;
/// The most room that a reply is given beforehand. The estimate may be that of another follower.
const RESERVED_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Longest wait for a partition's mutex when backlogs are trimmed.
const LOCK_TIMEOUT: Duration = Duration::from_millis(1);

pub(crate) struct Followers {
    node: Arc<LocalNode>,
    usage: Arc<Usage>,
    cuts: Arc<Cuts>,
    /// By their ids. No other lock is taken under this one.
    pub(crate) known: Mutex<BTreeMap<u64, Follower>>,
    /// Whether a partition may have a backlog.
    pub(crate) exist: AtomicBool,
    /// About the length of the next reply to a pull.
    upcoming_bytes: AtomicUsize,
    /// Since when there are backlogs, but no known follower. An absent one is unknown to a new node.
    unclaimed_since: Mutex<Option<Mono>>,
}

#[derive(Default)]
pub(crate) struct Follower {
    /// The cut behind which it needs the changes.
    acknowledged: Option<u64>,
    /// The cut up to which it has been sent them.
    sent: u64,
    heard_at: Mono,
    /// The rest is known only to the node that feeds it: the id of its client, and its address.
    pub(crate) client: Option<(u64, String)>,
    /// It is known to have all up to this cut; 0 during a full sync.
    pub(crate) reached: u64,
    /// Of a standby: the last cut that it has said it has stored.
    pub(crate) stored: u64,
    /// Of a Redis: the id of its stream, and the offset at which each unacknowledged batch ends, with its cuts.
    pub(crate) replid: String,
    pub(crate) offsets: VecDeque<(u64, Vec<u64>)>,
    /// What it cannot hold, and until when that stands without another look.
    pub(crate) refusal: Option<(String, Mono)>,
    /// It cannot resume before this cut: only some partitions have emptied a store there.
    pub(crate) torn_at: u64,
}

/// The backlogs of all partitions.
#[derive(Default)]
struct Kept {
    exist: bool,
    bytes: usize,
}

impl Followers {
    pub(crate) fn new(node: &Arc<LocalNode>, usage: &Arc<Usage>, cuts: &Arc<Cuts>) -> Followers {
        Followers {
            node: Arc::clone(node),
            usage: Arc::clone(usage),
            cuts: Arc::clone(cuts),
            known: Mutex::default(),
            exist: AtomicBool::default(),
            upcoming_bytes: AtomicUsize::default(),
            unclaimed_since: Mutex::default(),
        }
    }

    fn needed_cut(&self) -> Option<u64> {
        self.known.lock().values().filter_map(|it| it.acknowledged).min()
    }

    /// Changes what is known of a follower, which has just been heard of.
    pub(crate) fn with_follower<T>(&self, id: u64, change: impl FnOnce(&mut Follower) -> T) -> T {
        let mut known = self.known.lock();
        let follower = known.entry(id).or_default();
        follower.heard_at = self.node.clock.mono();
        change(follower)
    }

    pub(crate) fn keep_changes_for(&self, follower: u64, after: u64) {
        self.with_follower(follower, |it| (it.acknowledged, it.sent) = (Some(after), 0));
        if !self.exist.load(Relaxed) {
            self.exist.store(true, Relaxed);
        }
    }

    pub(crate) fn backlog_bytes_max(&self) -> usize {
        self.usage.room_up_to(self.usage.limit() / EXCESS_SHARE).min(self.node.limits().backlog_bytes_max)
            as usize
    }

    /// The reply to a pull: see [`crate::followers::wire::feed::Pulled`].
    pub(crate) fn serve_pull(&self, pull: &Pull) -> Vec<u8> {
        // Should this node become a primary, it writes in a later cut.
        self.cuts.observe(pull.through + 1);
        self.keep_changes_for(pull.follower, pull.acknowledged);
        self.with_follower(pull.follower, |it| it.sent = pull.after.iter().copied().min().unwrap_or(0));
        let present = self.cuts.present();
        let (mut next, mut upcoming, mut out) = (present - 1, BTreeMap::<u64, usize>::new(), vec![0; 8]);
        out.reserve(self.upcoming_bytes.load(Relaxed).min(RESERVED_BYTES_MAX));
        for handle in self.node.partition_locks().iter() {
            let mut state = handle.state.lock();
            if state.primary().is_none()
                || state.is_handing_over
                || !self.node.may_serve(self.node.clock.mono())
            {
                continue;
            }
            let (closed, after) = (state.closed_cut(present), pull.after(handle.id));
            let Some(backlog) = state.backlog.as_ref().filter(|it| it.after <= after) else {
                return OVERRUN.to_vec();
            };
            let complete = closed.min(backlog.decided_cut());
            next = next.min(complete);
            if complete < pull.through {
                continue;
            }
            let start = out.len();
            out.extend_from_slice(&[0; 4]);
            out.extend_from_slice(&u64::from(handle.id.0).to_le_bytes());
            backlog.entries_between(after, pull.through).for_each(|entry| entry.encode(&mut out));
            let Ok(len) = u32::try_from(out.len() - start - 4) else { return OVERRUN.to_vec() };
            out[start..start + 4].copy_from_slice(&len.to_le_bytes());
            for entry in backlog.entries_after(pull.through) {
                next = next.min(entry.cut + PULL_CUTS_MAX);
                if entry.cut > next {
                    break;
                }
                *upcoming.entry(entry.cut).or_default() += size_of_val(&entry) + entry.effects.len();
            }
        }
        next = next.min(cut_that_exceeds(&upcoming, PULL_BYTES));
        let entry_bytes: usize = upcoming.range(..=next).map(|it| it.1).sum();
        // With room for the heads of the partitions.
        self.upcoming_bytes.store(entry_bytes + entry_bytes / 8, Relaxed);
        out[..8].copy_from_slice(&next.to_le_bytes());
        out
    }

    /// Drops what all followers have, and what exceeds the limits. Unless `is_thorough`, only if backlogs are known.
    pub(crate) fn trim_backlogs(&self, is_thorough: bool, now: Mono) {
        if !(self.exist.load(Relaxed) || is_thorough && self.usage.data.clock.get() > 0) {
            return;
        }
        let ttl = self.node.limits().backlog_ttl;
        let is_over = |since| ttl.is_some_and(|ttl| now.since(since) > ttl);
        let had_some = self.needed_cut().is_some();
        self.known.lock().retain(|_, it| it.client.is_some() || !is_over(it.heard_at));
        let (bytes_max, before) = (self.backlog_bytes_max(), self.usage.backlog_bytes.load(Relaxed) as usize);
        let mut kept = self.trim_all(bytes_max);
        // They will have grown as much again at the next look.
        let growth = kept.bytes.saturating_sub(before).min(bytes_max / 2);
        if kept.bytes + growth > bytes_max {
            // What a follower has been sent is needed again only if its link breaks.
            for follower in self.known.lock().values_mut() {
                follower.acknowledged = follower.acknowledged.map(|cut| cut.max(follower.sent));
            }
            kept = self.trim_all(bytes_max);
        }
        while kept.bytes + growth > bytes_max
            && let Some(needed) = self.needed_cut()
        {
            tracing::warn!(
                bytes_max,
                "a follower is too far behind, and will need a full sync: see repl-backlog-size"
            );
            self.known.lock().values_mut().for_each(|it| _ = it.acknowledged.take_if(|cut| *cut == needed));
            kept = self.trim_all(bytes_max);
        }
        let is_claimed = self.needed_cut().is_some();
        let mut unclaimed_since = self.unclaimed_since.lock();
        *unclaimed_since = unclaimed_since.or(Some(now)).filter(|_| kept.exist && !is_claimed);
        if unclaimed_since.is_some_and(|since| had_some || kept.bytes > bytes_max || is_over(since)) {
            return self.drop_backlogs();
        }
        self.usage.backlog_bytes.store(kept.bytes as u64, Relaxed);
        self.usage.idle_backlog_bytes.store(if kept.exist { IDLE_BYTES } else { 0 }, Relaxed);
        // Under the lock, so that a follower that has just come is not missed.
        let known = self.known.lock();
        self.exist.store(kept.exist || known.values().any(|it| it.acknowledged.is_some()), Relaxed);
    }

    fn trim_all(&self, bytes_max: usize) -> Kept {
        let (needed, mut kept, mut timeout) = (self.needed_cut().unwrap_or(0), Kept::default(), LOCK_TIMEOUT);
        for handle in self.node.partition_locks().iter() {
            let Some(mut state) = handle.state.try_lock_for(timeout) else {
                (kept.exist, timeout) = (kept.exist || self.exist.load(Relaxed), Duration::ZERO);
                continue;
            };
            if let Some(backlog) = &mut state.backlog {
                backlog.trim(needed);
                backlog.bytes_max = bytes_max;
                kept = Kept { exist: true, bytes: kept.bytes + backlog.bytes() };
            }
        }
        kept
    }

    /// Keeps no more changes for a follower that will not come back for them.
    pub(crate) fn forget(&self, id: u64) {
        let was_known = self.known.lock().remove(&id).is_some();
        if was_known && self.needed_cut().is_none() {
            self.drop_backlogs();
        }
    }

    /// All followers need a full sync from now on.
    pub(crate) fn drop_backlogs(&self) {
        self.known.lock().values_mut().for_each(|it| it.acknowledged = None);
        self.node.partition_locks().iter().for_each(|handle| handle.state.lock().backlog = None);
        self.usage.backlog_bytes.store(0, Relaxed);
    }

    /// Whether a node of this cluster has pulled changes for a standby within this time.
    pub(crate) fn has_fed(&self, standby: u64, within: Duration) -> bool {
        let known = self.known.lock();
        known
            .get(&standby)
            .is_some_and(|it| it.sent > 0 && self.node.clock.mono().since(it.heard_at) <= within)
    }

    /// Whether a standby has told this node that it has stored all changes up to a cut.
    pub(crate) fn has_standby_stored(&self, standby: u64, cut: u64) -> bool {
        self.known.lock().get(&standby).is_some_and(|it| it.client.is_some() && it.stored >= cut)
    }

    /// The followers that this node feeds.
    pub(crate) fn infos(&self) -> Vec<FollowerInfo> {
        let present = self.usage.data.clock.get();
        let lag = |cut: u64| (cut > 0).then(|| present.saturating_sub(cut) * CUT_PERIOD.as_millis() as u64);
        let known = self.known.lock();
        known
            .values()
            .filter_map(|it| Some(FollowerInfo { address: it.client.clone()?.1, lag_ms: lag(it.reached) }))
            .collect()
    }
}

fn cut_that_exceeds(bytes_by_cut: &BTreeMap<u64, usize>, bytes_max: usize) -> u64 {
    let mut total = 0;
    let exceeds = |(_, bytes): &(&u64, &usize)| {
        total += *bytes;
        total > bytes_max
    };
    bytes_by_cut.iter().find(exceeds).map_or(u64::MAX, |(cut, _)| *cut)
}
