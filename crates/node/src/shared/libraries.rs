//! The libraries of functions that the cluster has agreed on, as this node runs them.
//!
//! Nodes agree on a library's text: its code and the functions that it registers. So applying a map runs no
//! code; an engine loads a library when it first calls one of its functions.

use crate::base::difference;
use cluster::AgreedTable;
use commands::host::{FunctionInfo, LibraryInfo, Restore};
use crossbeam_utils::CachePadded;
use parking_lot::{Mutex, RwLock};
use protocol::Reply;
use scripting::{Engine, Host, Level, Libraries, Library, ScriptError, Settings, Tick};
use std::sync::Arc;
use std::time::Duration;
use stdx::{Clock, Mono};

/// Longest that the code of a library runs while it is loaded, as in Redis.
const LOAD_MAX: Duration = Duration::from_millis(500);

/// The libraries, replaced as a whole when anything changes.
#[derive(Default)]
pub(crate) struct LibraryState {
    libraries: RwLock<Arc<Libraries>>,
    /// By worker, made on demand.
    copies: Vec<CachePadded<Mutex<Option<Arc<Libraries>>>>>,
    /// The version of the map's table that `libraries` reflects.
    agreed: Mutex<AgreedTable>,
}

impl LibraryState {
    pub(crate) fn new(workers: usize) -> LibraryState {
        LibraryState { copies: (0..workers).map(|_| CachePadded::default()).collect(), ..Self::default() }
    }

    /// Like `current`, but touches no lock or reference count that other workers use.
    pub(crate) fn of(&self, worker: usize) -> Arc<Libraries> {
        Arc::clone(self.copies[worker].lock().get_or_insert_with(|| Arc::new(self.current().unshared())))
    }

    pub(crate) fn current(&self) -> Arc<Libraries> {
        Arc::clone(&self.libraries.read())
    }

    /// Version of the cluster's table that is in force here.
    pub(crate) fn version(&self) -> u64 {
        self.agreed.lock().version
    }

    /// Applies the cluster's table, if it is newer.
    pub(crate) fn follow(&self, table: &AgreedTable) {
        let mut agreed = self.agreed.lock();
        if table.version <= agreed.version {
            return;
        }
        let (is_whole, changes) = difference(&agreed, table);
        let libraries = changed(&self.current(), is_whole, changes);
        *agreed = table.clone();
        // All at once: no worker may run an old function after another has run the new one.
        let mut copies: Vec<_> = self.copies.iter().map(|copy| copy.lock()).collect();
        copies.iter_mut().for_each(|copy| **copy = None);
        *self.libraries.write() = Arc::new(libraries);
    }
}

/// The libraries after these changes. With `is_whole`, all existing ones are removed first.
pub(crate) fn changed(before: &Libraries, is_whole: bool, changes: commands::agree::Entries) -> Libraries {
    let mut libraries = if is_whole { Libraries::new() } else { before.clone() };
    changes.iter().for_each(|(name, _)| {
        libraries.delete(name);
    });
    for (name, text) in changes {
        match text.map(|text| Library::from_text(&text)) {
            Some(Some(library)) => libraries.insert(Arc::new(library)),
            Some(None) => {
                let name = String::from_utf8_lossy(&name);
                tracing::warn!(%name, "a library of functions that this version cannot read");
            }
            None => {}
        }
    }
    libraries
}

/// What FUNCTION LIST shows.
pub(crate) fn describe(libraries: &Libraries) -> Vec<LibraryInfo> {
    let function = |info: &scripting::FunctionInfo| FunctionInfo {
        name: info.name.clone(),
        description: info.description.clone(),
        flags: info.flags.names().collect(),
    };
    let library = |library: &Arc<Library>| LibraryInfo {
        name: library.name().to_vec(),
        code: library.shared_source(),
        functions: library.functions().iter().map(function).collect(),
    };
    libraries.iter().map(library).collect()
}

/// Runs the code of a library that is to be added to `libraries`.
pub(crate) fn load(
    libraries: &Libraries,
    code: &[u8],
    replaces: bool,
    clock: &Clock,
) -> Result<Arc<Library>, ScriptError> {
    let mut engine = Engine::new(Settings::default());
    libraries.clone().load(&mut engine, code, replaces, &mut Loading { clock, began: clock.mono() })
}

/// Runs the code of libraries that are to be added to `libraries` together.
pub(crate) fn restore(
    libraries: &Libraries,
    codes: &[Vec<u8>],
    policy: Restore,
    clock: &Clock,
) -> Result<Vec<Arc<Library>>, ScriptError> {
    let mut engine = Engine::new(Settings::default());
    let mut restored = Libraries::new();
    for code in codes {
        restored.load(&mut engine, code, false, &mut Loading { clock, began: clock.mono() })?;
    }
    if policy != Restore::Flush {
        libraries.check_joined(&restored, policy == Restore::Replace)?;
    }
    Ok(restored.iter().cloned().collect())
}

/// What the code of a library may ask while it is loaded: it can call no commands.
struct Loading<'c> {
    clock: &'c Clock,
    began: Mono,
}

impl Host for Loading<'_> {
    fn call(&mut self, _: &[&[u8]], reply: &mut Reply<'_>) {
        reply.error(scripting::Refusal::NotFromScript.text());
    }

    fn acl_check(&mut self, _: &[&[u8]]) -> Option<bool> {
        None
    }

    fn log(&mut self, level: Level, text: &[u8]) {
        super::script_cache::log(level, text);
    }

    fn clock(&mut self) -> Duration {
        self.clock.cpu_time()
    }

    fn tick(&mut self) -> Tick {
        if self.clock.mono().since(self.began) > LOAD_MAX { Tick::Kill } else { Tick::Continue }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use cluster::map::{ClusterMap, MapCommand};
    use commands::agree::{Change, Subject};
    use stdx::Wall;

    fn library(name: &str, function: &str) -> String {
        format!("#!lua name={name}\nredis.register_function('{function}', function() return 1 end)")
    }

    fn names(state: &LibraryState) -> Vec<String> {
        state.current().iter().map(|it| String::from_utf8_lossy(it.name()).into_owned()).collect()
    }

    #[test]
    fn libraries_follow_the_map() {
        let clock = Clock::manual(Wall(7));
        let state = LibraryState::default();
        let mut map = ClusterMap::default();
        map.apply(&MapCommand::bootstrap(1, 1, 1));
        let mut agree = |entries: Vec<(&str, Option<String>)>| {
            let own = |(name, code): (&str, Option<String>)| {
                let text = code.map(|code| {
                    load(&Libraries::new(), code.as_bytes(), false, &clock).expect("sound").to_text()
                });
                (name.as_bytes().to_vec(), text)
            };
            let change = Change {
                subject: Subject::Libraries,
                replaces: false,
                entries: entries.into_iter().map(own).collect(),
            };
            assert_eq!(map.apply(&crate::base::proposal::command_of(&change, state.version())).refused, None);
            state.follow(&map.libraries);
        };
        agree(vec![("a", Some(library("a", "f"))), ("b", Some(library("b", "g")))]);
        assert_eq!((names(&state), state.version()), (vec!["a".into(), "b".into()], 1));
        // A function may go from one library to another in one step.
        agree(vec![("b", Some(library("b", "f"))), ("a", None)]);
        assert_eq!(names(&state), ["b"]);
        assert!(state.current().function(b"f").is_some() && state.current().function(b"g").is_none());
        assert!(map.libraries.entries.len() == 1, "nothing is left of what was deleted");
    }
}
