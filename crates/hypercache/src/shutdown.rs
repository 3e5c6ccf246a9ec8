//! Shutdown of the process: its requests, and until when it can be aborted.
//!
//! A signal and `SHUTDOWN` mean the same: exit once other nodes have this one's last copies; `SHUTDOWN ABORT`
//! cancels that. A second signal or `SHUTDOWN NOW` skips that wait; a further one skips draining clients.

use commands::host::ShutdownMode;
use node::Ended;
use parking_lot::Mutex;
use std::future::Future;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::{Notify, watch};

/// Redis's error for a client whose SHUTDOWN is aborted.
const ABORTED: &str = "Errors trying to SHUTDOWN. Check logs.";

/// The progress of the shutdown.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Stage {
    /// Not requested.
    None,
    /// It follows the save in progress.
    AfterSave,
    /// It follows as soon as others have what only this process holds.
    Soon,
    /// It can no longer be aborted.
    Now,
}

/// The signals that stop a server. Until they are caught, they kill the process.
pub(crate) struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    /// Catches them from now on. Must be called within a runtime.
    pub(crate) fn catch() -> std::io::Result<Signals> {
        // The handler outlives its stream. It keeps the server running when its terminal is closed, as in Redis.
        drop(signal(SignalKind::hangup())?);
        Ok(Signals {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
        })
    }

    /// The name of the next one.
    async fn next(&mut self) -> &'static str {
        tokio::select! {
            _ = self.terminate.recv() => "SIGTERM",
            _ = self.interrupt.recv() => "SIGINT",
        }
    }
}

/// Collects shutdown requests, from signals and clients.
pub struct Shutdown {
    stage: watch::Sender<Stage>,
    /// Clients that sent SHUTDOWN. They get a reply only if it is aborted.
    callers: Mutex<Vec<Ended>>,
    /// The options of the last SHUTDOWN, unless it was aborted.
    mode: Mutex<Option<ShutdownMode>>,
}

impl Default for Shutdown {
    fn default() -> Shutdown {
        Shutdown { stage: watch::Sender::new(Stage::None), callers: Mutex::default(), mode: Mutex::default() }
    }
}

impl Shutdown {
    pub(crate) fn set_mode(&self, mode: ShutdownMode) {
        *self.mode.lock() = Some(mode);
    }

    pub(crate) fn mode(&self) -> Option<ShutdownMode> {
        *self.mode.lock()
    }

    /// Requests shutdown: `now`, or once other nodes have this one's last copies.
    pub fn ask(&self, now: bool, caller: Option<Ended>) {
        self.callers.lock().extend(caller);
        self.advance(if now { Stage::Now } else { Stage::Soon });
        if *self.stage.borrow() == Stage::Now {
            self.answer_callers("");
        }
    }

    /// Requests shutdown after the save that has just begun; see [`Shutdown::saved`].
    pub fn ask_after_save(&self, caller: Option<Ended>) {
        self.callers.lock().extend(caller);
        self.advance(Stage::AfterSave);
    }

    /// The save has ended; unless it has failed, the process ends as well.
    pub fn saved(&self, now: bool, failed: bool) {
        if *self.stage.borrow() == Stage::AfterSave {
            if failed {
                self.abort();
            } else {
                self.ask(now, None);
            }
        }
    }

    /// Aborts the shutdown; false if none was requested, or if it is too late.
    pub fn abort(&self) -> bool {
        let is_aborted = self.stage.send_if_modified(|stage| {
            let can_be = matches!(stage, Stage::AfterSave | Stage::Soon);
            if can_be {
                *stage = Stage::None;
            }
            can_be
        });
        if is_aborted {
            *self.mode.lock() = None;
            self.answer_callers(ABORTED);
        }
        is_aborted
    }

    /// Returns when the process must exit: on a signal or SHUTDOWN, after `prepared`; or when `left` fires.
    pub(crate) async fn wait<F: Future<Output = ()>>(
        &self,
        mut signals: Signals,
        left: &Notify,
        prepared: impl Fn() -> F,
    ) {
        let mut stages = self.stage.subscribe();
        loop {
            tokio::select! {
                name = signals.next() => self.on_signal(name),
                _ = stages.wait_for(|stage| *stage >= Stage::Soon) => tracing::info!("SHUTDOWN"),
                () = left.notified() => return tracing::info!("left the cluster"),
            }
            // A rolling restart may be faster than replication: wait for the last copies.
            tokio::select! {
                () = prepared() => {}
                _ = signals.next() => {}
                _ = stages.wait_for(|stage| *stage != Stage::Soon) => {}
            }
            if self.is_final() {
                return;
            }
            tracing::info!("the shutdown was aborted");
        }
    }

    /// Does what is left to do for clients, until it is done or another signal comes.
    pub async fn finish(&self, rest: impl Future<Output = ()>) {
        let Ok(mut signals) = Signals::catch() else { return rest.await };
        tokio::select! {
            () = rest => {}
            _ = signals.next() => {}
        }
    }

    fn on_signal(&self, signal: &str) {
        tracing::info!("{signal}");
        self.advance(Stage::Soon);
    }

    /// Sends `text` as an error to the clients that sent SHUTDOWN. If it is empty they get no reply: as in
    /// Redis, the closed connection is the answer.
    fn answer_callers(&self, text: &str) {
        let callers = std::mem::take(&mut *self.callers.lock());
        callers.into_iter().for_each(|caller| caller(Err(text.to_owned())));
    }

    /// Makes the shutdown irrevocable; false if it was aborted.
    fn is_final(&self) -> bool {
        let is_final = self.stage.send_if_modified(|stage| {
            let is_asked_for = *stage >= Stage::Soon;
            if is_asked_for {
                *stage = Stage::Now;
            }
            is_asked_for
        });
        if is_final {
            self.answer_callers("");
        }
        is_final
    }

    fn advance(&self, to: Stage) {
        self.stage.send_if_modified(|stage| {
            let goes_on = *stage < to;
            if goes_on {
                *stage = to;
            }
            goes_on
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};
    use tokio::task::yield_now;

    type Told = Arc<Mutex<Vec<Result<(), String>>>>;

    /// A client that waits, and the replies it gets.
    fn caller() -> (Option<Ended>, Told) {
        let outcomes = Arc::new(Mutex::new(Vec::new()));
        let recorded = Arc::clone(&outcomes);
        (Some(Box::new(move |outcome| recorded.lock().push(outcome))), outcomes)
    }

    #[tokio::test]
    async fn shutdown_can_be_aborted_while_replicas_sync() {
        let shutdown = Arc::new(Shutdown::default());
        let waits = Arc::new(AtomicUsize::new(0));
        let own = Arc::clone(&shutdown);
        let counted = Arc::clone(&waits);
        let ends = tokio::spawn(async move {
            let prepared = || {
                counted.fetch_add(1, Ordering::Relaxed);
                std::future::pending()
            };
            own.wait(Signals::catch().expect("in a runtime"), &Notify::new(), prepared).await;
        });
        assert!(!shutdown.abort(), "no shutdown was requested");
        for round in 1..3 {
            let (caller, outcomes) = caller();
            shutdown.ask(false, caller);
            while waits.load(Ordering::Relaxed) < round {
                yield_now().await;
            }
            assert!(shutdown.abort());
            assert_eq!(*outcomes.lock(), [Err(ABORTED.to_owned())]);
            yield_now().await;
            assert!(!ends.is_finished());
        }
        let (caller, outcomes) = caller();
        shutdown.ask(true, caller);
        ends.await.expect("it ends");
        assert!(!shutdown.abort(), "too late");
        assert_eq!(*outcomes.lock(), [Err(String::new())], "the end of its connection is the answer");
    }

    #[test]
    fn a_failed_save_cancels_shutdown_unless_forced() {
        let shutdown = Shutdown::default();
        let (first, outcomes) = caller();
        shutdown.ask_after_save(first);
        shutdown.saved(false, true);
        assert_eq!(*outcomes.lock(), [Err(ABORTED.to_owned())]);
        shutdown.saved(false, false);
        assert_eq!(*shutdown.stage.borrow(), Stage::None, "no client waits for that save");
        shutdown.ask_after_save(None);
        shutdown.saved(false, false);
        assert_eq!(*shutdown.stage.borrow(), Stage::Soon);
    }
}
