//! The commands of a fast-path batch are counted and timed together, since the clock is read once for all.

use super::timeline::{Open, Times};
use super::{Client, Observer, answered, logs, stats_of};
use crate::base::{Counter, Stats};
use crate::observation::base::log_arguments;
use crate::worker::env::Env;
use commands::{Args, Command};
use smallvec::SmallVec;
use stdx::Mono;

/// A batch whose commands are longer than this on average is shortened before it is kept.
const VERBATIM_BYTES_MAX: usize = 512;

/// A batch that has just run.
pub(crate) struct Batch<'a> {
    /// Its commands as the client sent them.
    pub(crate) input: &'a [u8],
    pub(crate) commands: usize,
    /// A bit for each command that was forwarded, or waits for its commit.
    pub(crate) waiting: u64,
    /// The client's next slot before the batch.
    pub(crate) first_slot: u64,

    pub(crate) started: Mono,
}

impl Observer {
    /// Observes a batch, which a [`Tally`] has counted. `nth` gives one of its commands.
    #[inline(always)]
    pub(crate) fn ran_batch<'a>(
        &mut self,
        env: &mut Env,
        mut client: Client<'_>,
        batch: &Batch<'_>,
        nth: impl Fn(usize) -> (&'static Command, SmallVec<&'a [u8], 16>),
    ) {
        let Batch { input, commands, waiting, .. } = *batch;
        let times = Times::new(client.timeline.arrived, batch.started, env.now);
        let requests = commands as u64;
        let stats = stats_of(env);
        stats.add(Counter::Commands, requests);
        if waiting == 0 {
            answered(stats, &mut client, requests, times);
            if logs::is_slow(env, times.execution) {
                // A large request or reply ends its batch, so the last command is the one that can be slow.
                let (command, argv) = nth(commands - 1);
                logs::slow_execution(
                    env,
                    &client,
                    command,
                    log_arguments::of(command, Args::new(&argv)),
                    times,
                    requests,
                );
            }
        } else {
            let all = &mut client.timeline.kept;
            let kept = if input.len() <= commands * VERBATIM_BYTES_MAX {
                all.keep_verbatim(commands, waiting, input)
            } else {
                let kept = all.begin(commands, waiting);
                (0..commands).map(&nth).for_each(|(command, argv)| all.add(command, Args::new(&argv)));
                kept
            };
            let open = Open::new(batch.first_slot..client.slots.end, requests, times);
            client.timeline.open.push_back(Open { executed: requests, kept, ..open });
        }
        if let Some((command, argv)) = self.sampler.pass(commands).map(nth) {
            self.sampler.take_sample(env, command, Args::new(&argv));
        }
    }
}

/// The calls of each command in a batch.
#[derive(Default)]
pub(crate) struct Tally {
    /// The command that ran last. Most batches have no other.
    last: Count,
    earlier: SmallVec<Count, 4>,
}

#[derive(Clone, Copy, Default)]
struct Count {
    command: Option<&'static Command>,
    calls: u64,
    failed: u64,
}

impl Count {
    #[inline(always)]
    fn is_of(&self, command: Option<&'static Command>) -> bool {
        command.map(std::ptr::from_ref) == self.command.map(std::ptr::from_ref)
    }
}

impl Tally {
    /// Counts one call.
    #[inline(always)]
    pub(crate) fn add(&mut self, command: Option<&'static Command>, failed: bool) {
        self.add_several(command, 1);
        self.last.failed += u64::from(failed);
    }

    /// Counts successful calls.
    #[inline(always)]
    pub(crate) fn add_several(&mut self, command: Option<&'static Command>, calls: u64) {
        if !self.last.is_of(command) {
            if self.last.calls > 0 {
                self.set_aside();
            }
            self.last.command = command;
        }
        self.last.calls += calls;
    }

    fn set_aside(&mut self) {
        let last = std::mem::take(&mut self.last);
        match self.earlier.iter_mut().find(|count| count.is_of(last.command)) {
            Some(count) => {
                count.calls += last.calls;
                count.failed += last.failed;
            }
            None => self.earlier.push(last),
        }
    }

    /// Records a client's batch, whose commands took `mean_nanos` on average.
    #[inline(always)]
    pub(crate) fn record(&self, stats: &Stats, mean_nanos: u64) {
        self.for_each(|command, count| stats.ran(command, count.calls, mean_nanos, count.failed));
    }

    /// Records a peer's batch.
    #[inline(always)]
    pub(crate) fn record_for_peer(&self, stats: &Stats, mean_nanos: u64) {
        self.for_each(|command, count| stats.ran_for_peer(command, count.calls, mean_nanos * count.calls));
    }

    #[inline(always)]
    fn for_each(&self, record: impl Fn(usize, &Count)) {
        for count in std::iter::once(&self.last).chain(&self.earlier) {
            if let Some(command) = count.command {
                record(command.index(), count);
            }
        }
    }
}
