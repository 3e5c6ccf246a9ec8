//! Starts and ends the threads that write and save, also when the log is turned on later.

use crate::journal::LogJournal;
use crate::load::Read;
use crate::saver::{BesideLog, Saver};
use crate::unfinished_log::UnfinishedLog;
use crate::{AnyError, Persistence, ROOM_BYTES};
use parking_lot::Mutex;
use persistence::{Log, Options, Plan, RealDisk, SyncPolicy};
use process::critical_thread;
use process::logging::RateLimit;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::thread::JoinHandle;

const STARTED_TWICE: &str = "persistence was started twice";

/// What there is once everything is loaded.
pub(crate) struct Running {
    pub(crate) journal: Option<Arc<LogJournal>>,
    pub(crate) saver: Arc<Saver>,
    saving: Mutex<Option<JoinHandle<()>>>,
    writing: Mutex<Option<JoinHandle<()>>>,
}

impl Persistence {
    pub(crate) fn running(&self) -> Option<&Running> {
        self.with_log.get().or(self.without_log.get())
    }

    pub(crate) fn log_options(&self) -> Options {
        crate::log_options(self.compress, if self.policy == SyncPolicy::Always { ROOM_BYTES } else { 0 })
    }

    pub(crate) fn run_without_log(self: &Arc<Self>, saver: Saver) -> Result<(), AnyError> {
        let saver = Arc::new(saver);
        let (persistence, saving) = (Arc::clone(self), Arc::clone(&saver));
        let save = move || {
            let mut errors = RateLimit::default();
            while saving.run() {
                let outcome = persistence.turn_log_on();
                persistence.lacks_log.store(outcome.is_err(), Relaxed);
                match outcome {
                    Ok(()) => saving.stop(),
                    Err(error) if errors.allows(persistence.shared.clock().mono()) => {
                        tracing::error!(dir = %persistence.log_dir.display(), %error, "the log cannot be turned on yet");
                    }
                    Err(_repeated) => {}
                }
            }
        };
        let is_real = self.simulated_sleep.get().is_none();
        let saving = is_real.then(|| critical_thread::spawn("aof-saver", save)).transpose()?;
        let running = Running { journal: None, saver, saving: saving.into(), writing: None.into() };
        self.without_log.set(running).map_err(|_| STARTED_TWICE.into())
    }

    fn turn_log_on(self: &Arc<Self>) -> Result<(), AnyError> {
        self.unfinished_log().begin()?;
        let disk = RealDisk::open(&self.log_dir)?.with_space(Arc::clone(&self.space));
        let log = Plan::read(Arc::new(disk), Arc::default())?.begin(&[], self.log_options())?;
        tracing::info!("the append-only log is on: it is complete once the next snapshot is saved");
        self.run_with_log(log, Read::default(), Some(self.unfinished_log()))
    }

    fn unfinished_log(&self) -> UnfinishedLog {
        UnfinishedLog { dir: self.log_dir.clone(), former: self.snapshot.clone() }
    }

    pub(crate) fn run_with_log(
        self: &Arc<Self>,
        log: Log,
        read: Read,
        unfinished: Option<UnfinishedLog>,
    ) -> Result<(), AnyError> {
        let Log { appender, flusher, snapshots } = log;
        let flusher = Arc::new(Mutex::new(flusher));
        let journal = Arc::new(LogJournal::new(
            appender,
            Arc::downgrade(&flusher),
            self.policy,
            Arc::clone(&self.space),
            &self.shared,
        ));
        let is_late = unfinished.is_some();
        let destination = BesideLog {
            journal: Arc::clone(&journal),
            flusher: Arc::clone(&flusher),
            snapshots: snapshots.into(),
            unfinished: unfinished.into(),
        };
        let saver = Arc::new(Saver::new(self, destination, self.log_dir.clone(), read));
        let shared = Arc::downgrade(&self.shared);
        self.space.watch(move |is_full| shared.upgrade().iter().for_each(|it| it.set_disk_full(is_full)));
        let (persistence, writing, saving) = (Arc::clone(self), Arc::clone(&journal), Arc::clone(&saver));
        let writing = critical_thread::spawn("aof-writer", move || {
            if let Err(failure) = writing.write(&flusher, &persistence.shared) {
                persistence.fail(&failure.to_string());
            }
        })?;
        let for_node = Arc::clone(&journal) as Arc<dyn node::Journal>;
        if is_late {
            self.shared.begin_journal(&for_node);
        } else {
            self.shared.set_journal(for_node);
        }
        let saving = critical_thread::spawn("aof-saver", move || _ = saving.run())?;
        let running = Running {
            journal: Some(journal),
            saver,
            saving: Some(saving).into(),
            writing: Some(writing).into(),
        };
        self.with_log.set(running).map_err(|_| STARTED_TWICE.into())
    }

    /// Writes and syncs everything and ends the threads. Nothing may change any more.
    pub fn stop(&self) {
        self.space.give_up();
        // The first may be about to start the second.
        for running in [&self.without_log, &self.with_log].into_iter().filter_map(|it| it.get()) {
            running.saver.stop();
            join(&running.saving);
        }
        let Some(Running { journal: Some(journal), saver, writing, .. }) = self.running() else { return };
        if self.unfinished_log().is_incomplete()
            && let Err(error) = saver.save_final()
        {
            tracing::error!(%error, "the log has no first snapshot, so the next start discards it");
        }
        while self.shared.backfill() {}
        self.shared.journal_accesses();
        self.shared.end_seals();
        journal.stop();
        join(writing);
    }
}

fn join(thread: &Mutex<Option<JoinHandle<()>>>) {
    if thread.lock().take().is_some_and(|thread| thread.join().is_err()) {
        tracing::error!("a thread of the append-only log panicked");
    }
}
