//! What the tasks of one node share, and their ways of waiting.
//!
//! Nothing wakes a task: every tick polls all of them. So to wait is to look at a condition once in each tick.

use super::Platform;
use anyhow::{Result, bail};
use commands::site::{Site, Stop};
use node::{ProposalOutcome, Shared};
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, mpsc};
use std::task::Poll;
use std::time::Duration;
use stdx::Mono;

/// How often a change of the site is made again because another came first, and the pause before that.
const ATTEMPTS_MAX: usize = 50;
const STALE_PAUSE: Duration = Duration::from_millis(20);
/// The most bytes that are read from a socket or a file at a time.
pub(super) const CHUNK_BYTES: usize = 64 * 1024;
/// The largest transaction or window of commands, unless one change is larger. A small node has smaller ones.
const BATCH_BYTES_MAX: u64 = 1024 * 1024;
const BATCH_BYTES_MIN: u64 = 16 * 1024;
const BATCH_SHARE: u64 = 128;

pub(super) struct Context {
    pub(super) shared: Arc<Shared>,
    pub(super) platform: Box<dyn Platform>,
    pub(super) progress: Progress,
    /// The generation in which this process has handed the cluster's writes over, with all of them confirmed.
    pub(super) handed_over_in: Cell<Option<u64>>,
    /// Whether this node runs the link.
    pub(super) has_link: Cell<bool>,
    /// A task can go on at once.
    pub(super) has_work: Cell<bool>,
    /// What all sockets are read into.
    pub(super) scratch: RefCell<Vec<u8>>,
}

/// What the link and a promotion tell each other.
#[derive(Default)]
pub(super) struct Progress {
    /// When the link has last received or applied anything.
    pub(super) active_at: Cell<Mono>,
    /// It has received changes that it has not applied yet.
    pub(super) is_behind: Cell<bool>,
    /// The offset up to which it has applied all.
    pub(super) offset: Cell<u64>,
    /// A cluster has answered the request for its last changes, and those are applied.
    pub(super) is_drained: Cell<bool>,
    /// The source has said that its writes have ended for a planned switch, and the last of them is applied.
    pub(super) has_source_stopped: Cell<bool>,
    /// How often the load of a snapshot has failed.
    pub(super) failed_loads: Cell<u64>,
    /// The promotion wants the link to end.
    pub(super) is_ended: Cell<bool>,
}

/// An error after which the standby keeps its keys and waits for an operator.
#[derive(Debug, thiserror::Error)]
#[error("{1}")]
pub(super) struct Halt(pub(super) Stop, pub(super) String);

impl Context {
    pub(super) fn new(shared: Arc<Shared>, platform: Box<dyn Platform>) -> Context {
        Context {
            shared,
            platform,
            progress: Progress::default(),
            handed_over_in: Cell::default(),
            has_link: Cell::default(),
            has_work: Cell::default(),
            scratch: RefCell::default(),
        }
    }

    pub(super) fn site(&self) -> Arc<Site> {
        self.shared.site()
    }

    pub(super) fn now(&self) -> Mono {
        self.shared.clock().mono()
    }

    pub(super) fn unix_seconds(&self) -> u64 {
        self.shared.clock().wall().0 / 1_000
    }

    /// The size at which commands for the own cluster are sent.
    pub(super) fn batch_bytes(&self) -> usize {
        match self.shared.memory_limit_and_use().0 {
            0 => BATCH_BYTES_MAX as usize,
            limit => (limit / BATCH_SHARE).clamp(BATCH_BYTES_MIN, BATCH_BYTES_MAX) as usize,
        }
    }

    /// What the cluster can hold without any replica, if its nodes are like this one; 0 for no limit.
    pub(super) fn capacity_bytes(&self) -> u64 {
        let nodes = self.shared.map().members.values().filter(|it| it.stays()).count();
        self.shared.memory_limit_and_use().0.saturating_mul(nodes as u64)
    }

    pub(super) async fn sleep(&self, time: Duration) {
        let end = self.now() + time;
        until(|| (self.now() >= end).then_some(())).await;
    }

    /// Lets the other tasks and the driver run, and goes on at once.
    pub(super) async fn pass(&self) {
        self.has_work.set(true);
        next_tick().await;
    }

    /// The result of `work`, or `None` if it takes longer than `time`.
    pub(super) async fn within<T>(&self, time: Duration, work: impl Future<Output = T>) -> Option<T> {
        let timeout = async {
            self.sleep(time).await;
            None
        };
        first(async { Some(work.await) }, timeout).await
    }

    /// Returns once all living nodes have the change. `change` may be applied several times, each to the latest state.
    pub(super) async fn change_site(&self, change: impl Fn(&mut Site)) -> Result<()> {
        for _ in 0..ATTEMPTS_MAX {
            let (answer, outcome) = mpsc::channel();
            if !self.shared.change_site(&change, Box::new(move |it| drop(answer.send(it)))) {
                return Ok(());
            }
            let received = || match outcome.try_recv() {
                Err(mpsc::TryRecvError::Empty) => None,
                received => Some(received),
            };
            match until(received).await? {
                ProposalOutcome::Agreed => return Ok(()),
                ProposalOutcome::Stale => self.sleep(STALE_PAUSE).await,
                ProposalOutcome::Failed(reason) => bail!("the cluster does not agree: {reason}"),
            }
        }
        bail!("the state of the cluster keeps changing")
    }
}

/// Waits until `look` finds something.
pub(super) async fn until<T>(mut look: impl FnMut() -> Option<T>) -> T {
    poll_fn(|_| look().map_or(Poll::Pending, Poll::Ready)).await
}

pub(super) async fn next_tick() {
    let mut has_passed = false;
    until(|| std::mem::replace(&mut has_passed, true).then_some(())).await;
}

/// Runs both until one ends. In each tick `a` goes first.
pub(super) async fn first<T>(a: impl Future<Output = T>, b: impl Future<Output = T>) -> T {
    let (mut a, mut b) = (pin!(a), pin!(b));
    poll_fn(|cx| match a.as_mut().poll(cx) {
        Poll::Pending => b.as_mut().poll(cx),
        ready => ready,
    })
    .await
}

/// Runs `side` for as long as `main` runs, and returns the result of `main`.
pub(super) async fn beside<T>(side: impl Future<Output = ()>, main: impl Future<Output = T>) -> T {
    let endless = async {
        side.await;
        std::future::pending().await
    };
    first(endless, main).await
}

/// An error as one line for INFO and the log.
pub(super) fn line_of(error: &anyhow::Error) -> String {
    crate::redact::line(&format!("{error:#}"), &[])
}
