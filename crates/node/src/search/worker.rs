//! The searches that take more than one step. Their requests are deferred meanwhile, and find the result on a retry.

mod execute;
pub(crate) mod route;

use crate::base::ReplyTo;
use crate::search::execute::SearchJob;
use std::collections::VecDeque;
use std::time::Duration;
use stdx::Mono;

/// Further searches wait without holding memory.
const JOBS_MAX: usize = 8;
const WAIT_PERIOD: Duration = Duration::from_millis(1);

/// In the order of their next steps.
#[derive(Default)]
pub(crate) struct Searches(VecDeque<(ReplyTo, SearchJob)>);

impl Searches {
    pub(crate) fn is_full(&self) -> bool {
        self.0.iter().filter(|(_, job)| job.result.is_none()).count() >= JOBS_MAX
    }

    pub(crate) fn keep(&mut self, reply_to: ReplyTo, job: SearchJob) {
        self.0.push_back((reply_to, job));
    }

    pub(crate) fn get(&self, reply_to: ReplyTo) -> Option<&SearchJob> {
        self.0.iter().find(|(other, _)| *other == reply_to).map(|(_, job)| job)
    }

    pub(crate) fn take(&mut self, reply_to: ReplyTo) -> Option<SearchJob> {
        Some(self.0.remove(self.0.iter().position(|(other, _)| *other == reply_to)?)?.1)
    }

    /// Does a step of one job that has work; true if any has ended. Results that are `kept` so long have no taker.
    pub(crate) fn advance(&mut self, now: Mono, kept: Duration) -> bool {
        self.0.retain(|(_, job)| now.since(job.began) < kept);
        let mut has_ended = false;
        for _ in 0..self.0.len() {
            self.0.rotate_left(1);
            let Some((_, job)) = self.0.back_mut() else { break };
            has_ended |= job.advance(now);
            if job.is_runnable() {
                break;
            }
        }
        has_ended
    }

    pub(crate) fn next_tick(&self, now: Mono, otherwise: Mono) -> Mono {
        let running = self.0.iter().filter(|(_, job)| job.result.is_none());
        running
            .map(|(_, job)| if job.is_runnable() { now } else { now + WAIT_PERIOD })
            .fold(otherwise, Mono::min)
    }
}
