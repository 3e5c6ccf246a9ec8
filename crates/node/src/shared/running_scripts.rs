//! The running scripts, for clients that list or kill them.
//!
//! Only scripts in transactions register here, and only after a while: most end before a client could ask.

use commands::host::RunningScript;
use parking_lot::Mutex;
use scripting::Refusal;
use std::sync::atomic::{AtomicU64, Ordering};
use stdx::Mono;

/// What others may know of a script that runs.
struct Running {
    id: u64,
    name: Vec<u8>,
    argv: Vec<Vec<u8>>,
    since: Mono,
    is_function: bool,
    is_killed: bool,
}

/// The registered scripts of one worker.
#[derive(Default)]
pub(crate) struct RunningScripts {
    /// In order of registration.
    running: Mutex<Vec<Running>>,
    last_id: AtomicU64,
}

impl RunningScripts {
    /// Registers a script unless `shown` already has its id; returns whether it was killed.
    pub(crate) fn show(
        &self,
        shown: &mut Option<u64>,
        name: &[u8],
        is_function: bool,
        argv: &[&[u8]],
        since: Mono,
    ) -> bool {
        let mut running = self.running.lock();
        if let Some(running) = running.iter_mut().find(|running| Some(running.id) == *shown) {
            return running.is_killed;
        }
        let id = self.last_id.fetch_add(1, Ordering::Relaxed);
        *shown = Some(id);
        let argv = argv.iter().map(|arg| arg.to_vec()).collect();
        running.push(Running { id, name: name.to_vec(), argv, since, is_function, is_killed: false });
        false
    }

    /// Unregisters a script, if it was registered.
    pub(crate) fn end(&self, shown: Option<u64>) {
        if let Some(id) = shown {
            self.running.lock().retain(|running| running.id != id);
        }
    }

    /// What has been running for the longest time.
    pub(crate) fn running(&self, now: Mono) -> Option<RunningScript> {
        self.running.lock().iter().min_by_key(|running| running.since).map(|running| RunningScript {
            name: running.name.clone(),
            words: running.argv.clone(),
            duration: now.since(running.since),
        })
    }

    /// Orders workers for a kill: first the one with the oldest script that can be ended.
    pub(crate) fn kill_rank(&self, is_function: bool) -> Option<(bool, Mono)> {
        self.running.lock().iter().map(|running| (running.is_function != is_function, running.since)).min()
    }

    /// `scriptKill` of Redis, for the first that can be ended.
    pub(crate) fn kill(&self, is_function: bool) -> Result<(), Refusal> {
        let mut running = self.running.lock();
        let judged = |running: &Running| match (running.is_function, is_function) {
            (true, false) => Err(Refusal::BusyFunction),
            (false, true) => Err(Refusal::BusyScript),
            _ => Ok(()),
        };
        if let Some(running) = running.iter_mut().find(|running| judged(running).is_ok()) {
            running.is_killed = true;
            return Ok(());
        }
        running.first().map_or(Err(Refusal::NotBusy), judged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Registers a new script.
    fn show(scripts: &RunningScripts, name: &[u8], is_function: bool) -> Option<u64> {
        let mut shown = None;
        assert!(!scripts.show(&mut shown, name, is_function, &[b"FCALL"], Mono(5)));
        shown
    }

    /// Whether it was killed.
    fn is_killed(scripts: &RunningScripts, mut shown: Option<u64>) -> bool {
        scripts.show(&mut shown, b"", false, &[], Mono(5))
    }

    #[test]
    fn each_kill_command_stops_only_its_kind_of_script() {
        let scripts = RunningScripts::default();
        assert_eq!(scripts.kill(false), Err(Refusal::NotBusy));
        let function = show(&scripts, b"f", true);
        assert_eq!(scripts.kill(false), Err(Refusal::BusyFunction));
        assert!(!is_killed(&scripts, function));
        assert_eq!(scripts.kill(true), Ok(()));
        assert!(is_killed(&scripts, function));
        scripts.end(function);
        let script = show(&scripts, b"sha", false);
        assert_eq!(scripts.kill(true), Err(Refusal::BusyScript));
        assert!(!is_killed(&scripts, script));
        let running = scripts.running(Mono(5)).expect("there");
        assert_eq!((running.name, running.words), (b"sha".to_vec(), vec![b"FCALL".to_vec()]));
        // The oldest goes first.
        let other = show(&scripts, b"other", false);
        assert_eq!(scripts.kill(false), Ok(()));
        assert_eq!([script, other].map(|shown| is_killed(&scripts, shown)), [true, false]);
        scripts.end(script);
        scripts.end(other);
        assert!(scripts.running(Mono(5)).is_none());
    }
}
