//! The production saver under a simulation's clock.
//!
//! It keeps its thread, but runs only while the simulator waits for it, from one of its own waits to the next. So a run
//! is reproducible, and a process can die at any of those waits. Without a log, the snapshots are real files.

use super::SimulatedLog;
use crate::load::Read;
use crate::saver::{BesideLog, Saver};
use crate::{AnyError, Persistence, SaveScope};
use cluster::ClusterMap;
use commands::host::SaveError;
use config::Config;
use node::{Ended, Shared};
use parking_lot::Mutex;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;
use stdx::{Epoch, Mono, PartitionId};

/// What the saver's thread reports at the end of its turn.
enum Turn {
    Sleeps(Duration),
    Stopped,
    Unwound,
}

/// The saver of one simulated process. Dropping it ends a save as `kill -9` does.
pub struct SimulatedSaver {
    persistence: Arc<Persistence>,
    saver: Arc<Saver>,
    /// The thread, and the channel that gives it a turn.
    thread: Option<(JoinHandle<()>, mpsc::Sender<()>)>,
    turns: mpsc::Receiver<Turn>,
    wakes_at: Mono,
}

impl SimulatedSaver {
    /// Saves beside `log`. Without one it first loads the directory of `config`, and returns the partitions that may
    /// continue from it. Fails if that directory is unusable.
    pub fn start(
        config: &Config,
        shared: &Arc<Shared>,
        log: Option<&mut SimulatedLog>,
        last_map: &ClusterMap,
    ) -> Result<(SimulatedSaver, Vec<(PartitionId, Epoch)>), AnyError> {
        let persistence = Persistence::of(config, shared);
        let ((wake, woken), (report, turns)) = (mpsc::channel(), mpsc::channel());
        let (woken, report_sleep) = (Mutex::new(woken), report.clone());
        persistence.simulated_sleep.get_or_init(|| {
            Arc::new(move |time| {
                if report_sleep.send(Turn::Sleeps(time)).is_err() || woken.lock().recv().is_err() {
                    resume_unwind(Box::new("killed"));
                }
            })
        });
        let (saver, whole) = if let Some(log) = log {
            let destination = BesideLog {
                journal: Arc::clone(&log.journal),
                flusher: Arc::clone(&log.flusher),
                snapshots: log.snapshots.take().ok_or("the log has a saver already")?.into(),
                unfinished: None.into(),
            };
            (Arc::new(Saver::new(&persistence, destination, config.dir.clone(), Read::default())), Vec::new())
        } else {
            let whole = persistence.start_as(shared.me(), last_map)?;
            (Arc::clone(&persistence.running().expect("it has started").saver), whole)
        };
        let running = Arc::clone(&saver);
        let thread = std::thread::Builder::new().spawn(move || {
            let end =
                catch_unwind(AssertUnwindSafe(|| running.run())).map_or(Turn::Unwound, |_| Turn::Stopped);
            report.send(end).expect("the receiver outlives this thread");
        })?;
        let mut started =
            SimulatedSaver { persistence, saver, thread: Some((thread, wake)), turns, wakes_at: Mono(0) };
        started.await_turn();
        Ok((started, whole))
    }

    /// Lets the saver run up to its next wait, if the last is over.
    pub fn turn(&mut self) {
        if self.persistence.shared.clock().mono() >= self.wakes_at {
            self.wake();
        }
    }

    /// Does what `SAVE` does; `ended` is called with the outcome.
    pub fn save(&self, ended: Ended) -> Result<(), SaveError> {
        self.saver.request(SaveScope::Cluster, Some(ended))
    }

    /// Takes the steps of a shutdown, whose last snapshot may fail.
    pub fn finish(mut self) -> Result<(), AnyError> {
        self.saver.stop();
        while self.wake() {}
        self.persistence.save_final()
    }

    /// Returns whether the thread goes on.
    fn wake(&mut self) -> bool {
        self.thread.as_ref().is_some_and(|(_, wake)| wake.send(()).is_ok()) && self.await_turn()
    }

    fn await_turn(&mut self) -> bool {
        match self.turns.recv() {
            Ok(Turn::Sleeps(time)) => {
                self.wakes_at = self.persistence.shared.clock().mono() + time;
                true
            }
            Ok(Turn::Stopped) => false,
            Ok(Turn::Unwound) | Err(_) => panic!("the saver has panicked"),
        }
    }
}

impl Drop for SimulatedSaver {
    fn drop(&mut self) {
        if let Some((thread, wake)) = self.thread.take() {
            drop(wake);
            thread.join().expect("it catches its panics");
        }
    }
}
