//! What the threads of an import share: the one flush, the first failure, and whether the target is in sync.

use super::evictions::Evictions;
use super::progress::Progress;
use super::target::Target;
use super::{Existing, Options, Source, stop_on_signals};
use anyhow::{Error, Result, ensure};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The state of an import as a whole.
#[derive(Default)]
pub(super) struct Shared {
    source: String,
    target: String,
    /// Whether the target still has to be flushed. That waits until a source has proved readable.
    must_flush: AtomicBool,
    /// Whether the target may hold keys that are not this import's.
    pub(super) keeps_keys: bool,
    evictions: Option<Evictions>,
    has_failed: AtomicBool,
    stop: Arc<AtomicBool>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// Sources that the target has not caught up with.
    behind: usize,
    refused: u64,
    is_listening: bool,
    failure: Option<Error>,
}

impl Shared {
    pub(super) fn new(options: &Options, sources: usize, evictions: &Evictions) -> Shared {
        let source = match &options.source {
            Source::File(path) => path.display().to_string(),
            Source::Primary(address) | Source::Scan(address) => address.to_string(),
        };
        Shared {
            source: if sources > 1 { format!("the cluster of {source}") } else { source },
            target: options.target.to_string(),
            must_flush: AtomicBool::new(options.existing == Existing::Flush),
            keeps_keys: options.existing == Existing::Replace,
            evictions: Some(evictions.clone()),
            state: Mutex::new(State { behind: sources, ..State::default() }),
            ..Shared::default()
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Flushes the target if that is still due. No thread returns before the flush has ended.
    pub(super) fn flush_once(&self, target: &mut Target) -> Result<()> {
        if self.must_flush.load(Ordering::Acquire) {
            let _held = self.state();
            if self.must_flush.load(Ordering::Acquire) {
                target.flush()?;
                self.must_flush.store(false, Ordering::Release);
            }
        }
        Ok(())
    }

    /// From now on, the first Ctrl-C does not end the process.
    pub(super) fn listen_for_signals(&self) -> Result<()> {
        let was_listening = std::mem::replace(&mut self.state().is_listening, true);
        if was_listening { Ok(()) } else { stop_on_signals(&self.stop) }
    }

    pub(super) fn is_interrupted(&self) -> bool {
        self.stop.load(Ordering::Relaxed)
    }

    /// Ends the other threads. Only the first error is kept: theirs follow from it.
    pub(super) fn fail(&self, error: Error) {
        self.state().failure.get_or_insert(error);
        self.has_failed.store(true, Ordering::Release);
    }

    pub(super) fn take_failure(&self) -> Option<Error> {
        self.state().failure.take()
    }

    pub(super) fn must_not_have_failed(&self) -> Result<()> {
        ensure!(!self.has_failed.load(Ordering::Acquire), "the import of another primary has failed");
        Ok(())
    }

    /// For a thread that has not caught up: fails if it should give up.
    pub(super) fn check_can_continue(&self) -> Result<()> {
        ensure!(!self.is_interrupted(), "interrupted before the target had caught up");
        self.must_not_have_failed()
    }

    /// Counts refused keys or commands, and takes back an earlier `caught up`.
    pub(super) fn count_refused(&self, count: u64) {
        let mut state = self.state();
        let was_in_sync = state.behind == 0 && state.refused == 0;
        state.refused += count;
        if was_in_sync && count > 0 {
            self.announce(&state);
        }
    }

    /// Counts a source whose writes now arrive at once. After the last one, tells the user.
    pub(super) fn count_caught_up(&self, progress: &Progress) {
        let mut state = self.state();
        state.behind -= 1;
        if state.behind == 0 && state.failure.is_none() {
            progress.end_line();
            self.announce(&state);
        }
    }

    fn announce(&self, state: &State) {
        let Shared { source, target, .. } = self;
        let verdict = match state.refused {
            0 => format!("caught up: {target} is in sync with {source}. To switch over"),
            _ => format!("incomplete: {target} follows {source} but lacks what it refused. To switch anyway"),
        };
        let warning = self.evictions.as_ref().and_then(Evictions::warning).unwrap_or_default();
        process::console::inform(&format!(
            "{verdict}, stop writes to the source, interrupt this command (Ctrl-C), and point the \
             application at {target} once the command has exited.\n{warning}"
        ));
    }
}
