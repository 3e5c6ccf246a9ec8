//! What each worker holds in links and Lua interpreters, as of its last survey, for INFO and MEMORY STATS.

use commands::info::MemoryInfo;
use scripting::Engine;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// Bytes of one worker.
#[derive(Default)]
pub(crate) struct WorkerMemory {
    links: AtomicUsize,
    lua_of_scripts: AtomicUsize,
    lua_of_functions: AtomicUsize,
}

impl WorkerMemory {
    pub(crate) fn note_links(&self, bytes: usize) {
        self.links.store(bytes, Relaxed);
    }

    pub(crate) fn note_interpreters<'a>(&self, engines: impl Iterator<Item = &'a Engine>) {
        let mut all = 0;
        let mut of_functions = 0;
        for engine in engines {
            all += engine.used_memory();
            of_functions += engine.used_memory_of_functions();
        }
        self.lua_of_scripts.store(all - of_functions, Relaxed);
        self.lua_of_functions.store(of_functions, Relaxed);
    }

    pub(crate) fn add_to(&self, info: &mut MemoryInfo) {
        info.links += self.links.load(Relaxed) as u64;
        info.lua_of_scripts += self.lua_of_scripts.load(Relaxed) as u64;
        info.lua_of_functions += self.lua_of_functions.load(Relaxed) as u64;
    }
}
