//! The searches that take more than one step. Their requests are deferred meanwhile, and find the result on a retry.

mod execute;
pub(crate) mod route;

use crate::Platform;
use crate::base::{Delivery, ReplyTo};
use crate::memory::usage::UNRESERVED_SHARE;
use crate::search::LiveIndex;
use crate::search::execute::{SearchJob, TIME_SHARE, timed_out};
use crate::search::wire::Room;
use crate::shared::LARGE_BYTES;
use crate::worker::env::Env;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use stdx::Mono;

/// Further searches wait without holding memory. As many again may run for which memory is reserved.
const JOBS_MAX: usize = 8;
const WAIT_PERIOD: Duration = Duration::from_millis(1);

/// Makes a reply of the results of the primaries.
pub(crate) struct MergeJob {
    running: search::Job<'static, Vec<u8>>,
    /// Those results, and what its steps have allocated and not freed.
    held_bytes: i64,
}

impl MergeJob {
    fn advance(&mut self, platform: &dyn Platform) -> Option<Vec<u8>> {
        let before = platform.thread_bytes();
        let reply = search::advance(&mut self.running);
        self.held_bytes += platform.thread_bytes() - before;
        reply
    }
}

/// Each in the order of their next steps.
#[derive(Default)]
pub(crate) struct Searches {
    shares: VecDeque<(ReplyTo, SearchJob)>,
    /// Each with the time at which it began.
    merges: VecDeque<(ReplyTo, MergeJob, Mono)>,
    /// How many searches of this worker's clients wait for the primaries.
    pub(crate) asking: u64,
    /// Set while one of them is sent, so that this node's own share need not parse it again.
    pub(crate) parsed: Option<Arc<search::Request>>,
}

impl Searches {
    /// What the results of a further search may take without a reservation.
    ///
    /// It falls with the number of searches, since their results may all come at once.
    pub(crate) fn unreserved_room(&self, env: &Env) -> Room {
        let (usage, budget) = (&env.memory.usage, env.memory.usage.transit_budget());
        if budget == u64::MAX {
            return Room::Any;
        }
        let sharers = UNRESERVED_SHARE + self.asking * env.node.config.workers as u64;
        Room::UpTo(budget.saturating_sub(usage.transit_bytes()) / sharers)
    }

    /// Those that wait for another index do not count.
    pub(crate) fn is_full(&self, index: &LiveIndex, is_reserved: bool) -> bool {
        let counts = |job: &SearchJob| {
            job.result.is_none()
                && (job.search.room == Room::Reserved) == is_reserved
                && (job.has_begun() || std::ptr::eq(&*job.search.index, index))
        };
        self.shares.iter().filter(|(_, job)| counts(job)).count() + self.merges.len() >= JOBS_MAX
    }

    /// Does its first step, and returns the reply if that was all.
    pub(crate) fn begin_merge(
        &mut self,
        mut job: MergeJob,
        reply_to: ReplyTo,
        now: Mono,
        platform: &dyn Platform,
    ) -> Option<Vec<u8>> {
        let reply = job.advance(platform);
        self.merges.extend(reply.is_none().then_some((reply_to, job, now)));
        reply
    }

    /// Does a step of one, and returns its reply if that has ended it.
    pub(crate) fn advance_merge(
        &mut self,
        now: Mono,
        forward_timeout: Duration,
        platform: &dyn Platform,
    ) -> Option<(ReplyTo, Delivery)> {
        let ((reply_to, mut job, began), time_max) =
            (self.merges.pop_front()?, forward_timeout.mul_f64(TIME_SHARE));
        let late = || {
            (now.since(began) >= time_max).then(|| format!("-ERR {}\r\n", timed_out(time_max)).into_bytes())
        };
        let reply = job.advance(platform).or_else(late);
        self.merges.extend(reply.is_none().then_some((reply_to, job, began)));
        Some((reply_to, Delivery::Bytes(reply?)))
    }

    pub(crate) fn keep(&mut self, reply_to: ReplyTo, job: SearchJob) {
        self.shares.push_back((reply_to, job));
    }

    pub(crate) fn get(&self, reply_to: ReplyTo) -> Option<&SearchJob> {
        self.shares.iter().find(|(other, _)| *other == reply_to).map(|(_, job)| job)
    }

    pub(crate) fn take(&mut self, reply_to: ReplyTo) -> Option<SearchJob> {
        Some(self.shares.remove(self.shares.iter().position(|(other, _)| *other == reply_to)?)?.1)
    }

    /// Does a step of one job that has work; true if any has ended.
    pub(crate) fn advance(&mut self, env: &Env) -> bool {
        if self.shares.is_empty() {
            return false;
        }
        // An older result has no taker.
        self.shares.retain(|(_, job)| env.now.since(job.began) < env.node.config.forward_timeout);
        let is_void = |(_, job): &(_, SearchJob)| job.search.index.is_dropped.load(Relaxed);
        let mut has_ended = self.shares.iter().any(is_void);
        self.shares.retain(|it| !is_void(it));
        // While the jobs hold more than the budget, only the oldest of the large ones goes on.
        let is_large = |job: &SearchJob| job.is_runnable() && job.held_bytes > LARGE_BYTES as i64;
        let oldest = self
            .shares
            .iter()
            .filter(|(_, job)| is_large(job))
            .min_by_key(|(_, job)| (job.began, job.search.seed));
        let oldest = oldest.map(|(reply_to, _)| *reply_to);
        let is_short = self.buffered_bytes() as u64 > env.memory.usage.transit_budget();
        for _ in 0..self.shares.len() {
            self.shares.rotate_left(1);
            let Some((reply_to, job)) = self.shares.back_mut() else { break };
            if is_short && is_large(job) && oldest != Some(*reply_to) {
                continue;
            }
            has_ended |= job.advance(env.now, &*env.node.platform);
            if job.is_runnable() {
                break;
            }
        }
        has_ended
    }

    /// Their rows and results, which are in transit.
    pub(crate) fn buffered_bytes(&self) -> usize {
        let shares = self.shares.iter().map(|(_, job)| job.held_bytes);
        shares.chain(self.merges.iter().map(|(_, job, _)| job.held_bytes)).map(|it| it.max(0) as usize).sum()
    }

    pub(crate) fn next_tick(&self, now: Mono, otherwise: Mono) -> Mono {
        let running = self.shares.iter().filter(|(_, job)| job.result.is_none());
        running
            .map(|(_, job)| if job.is_runnable() { now } else { now + WAIT_PERIOD })
            .fold(if self.merges.is_empty() { otherwise } else { otherwise.min(now) }, Mono::min)
    }
}
