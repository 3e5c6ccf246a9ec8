//! The engine of one thread.

use crate::loaded::Loaded;
use crate::scripts::Scripts;
use crate::{Host, Libraries, Library, MEMORY_BYTES_MAX, Script, ScriptError};
use mlua::Error;
use protocol::Value;

/// The configuration of an engine.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Memory limit of each of the two interpreters, in bytes. It applies to Lua's heap, and separately to
    /// each buffer that a library builds.
    pub memory_bytes_max: usize,
    /// `redis.REDIS_VERSION`: three numbers between points.
    pub version: &'static str,
    /// Where `math.random` begins in each interpreter. The default is Redis's fixed state, with which
    /// several interpreters would all give the same numbers.
    pub first_random_state: fn() -> u64,
}

impl Default for Settings {
    fn default() -> Settings {
        Settings {
            memory_bytes_max: MEMORY_BYTES_MAX,
            version: protocol::REDIS_VERSION,
            first_random_state: || crate::random::REDIS_FIRST_STATE,
        }
    }
}

impl Settings {
    /// `redis.REDIS_VERSION_NUM`: one byte per part of the version.
    pub(crate) fn version_number(&self) -> u32 {
        self.version.split('.').fold(0, |number, part| number << 8 | part.parse::<u32>().unwrap_or(0) & 0xff)
    }
}

/// Lua for one thread. Interpreters are made when first needed, and again after a script that has left one
/// with too little memory to go on.
pub struct Engine {
    settings: Settings,
    scripts: Option<Scripts>,
    loaded: Option<Loaded>,
    /// See [`Engine::set_checkpoint`].
    has_checkpoint: bool,
}

/// An engine is created before the thread that owns it, so it must be `Send`.
const _: () = {
    const fn is_send<T: Send>() {}
    is_send::<Engine>();
};

impl Engine {
    /// An engine; allocates nothing yet.
    pub fn new(settings: Settings) -> Engine {
        Engine { settings, scripts: None, loaded: None, has_checkpoint: false }
    }

    /// Compiles a script without running it, for SCRIPT LOAD.
    /// The error is the compile error, as EVAL and SCRIPT LOAD report it.
    pub fn check(&mut self, script: &Script) -> Result<(), ScriptError> {
        self.scripts()?.compile(script).map(|_| ())
    }

    /// Runs a script for EVAL and EVALSHA.
    ///
    /// The caller first decides whether it may run at all ([`Script::flags`], the number of keys), with the
    /// error texts of [`crate::Refusal`].
    /// The error is the client's reply: a compile error, or an uncaught one, with the script's digest
    /// and the line.
    pub fn eval(
        &mut self,
        script: &Script,
        keys: &[&[u8]],
        arguments: &[&[u8]],
        host: &mut dyn Host,
    ) -> Result<Value, ScriptError> {
        let scripts = self.scripts()?;
        let result = scripts.run(script, keys, arguments, host);
        if scripts.interpreter().is_spent() {
            self.scripts = None;
        }
        result
    }

    /// Forgets compiled scripts, for SCRIPT FLUSH.
    pub fn flush(&mut self) {
        self.scripts = None;
    }

    /// Runs a function for FCALL. First loads its library, unless this version is already loaded.
    /// The error is the client's reply: an uncaught error, with the function's name and the line.
    pub fn call(
        &mut self,
        library: &Library,
        function: &[u8],
        keys: &[&[u8]],
        arguments: &[&[u8]],
        host: &mut dyn Host,
    ) -> Result<Value, ScriptError> {
        let has_checkpoint = self.has_checkpoint;
        let loaded = self.loaded()?;
        if !loaded.has(library) {
            loaded.load(&mut library.clone(), host)?;
        }
        if has_checkpoint && !loaded.save(library) && !host.rule_out_roll_back() {
            return Err(ScriptError::new("ERR the function was given up"));
        }
        let result = loaded.call(library, function, keys, arguments, host);
        if loaded.interpreter().is_spent() {
            self.loaded = None;
        }
        result
    }

    /// Runs the code of a library, which registers functions, and gives them to it.
    /// [`crate::Libraries::load`] is what FUNCTION LOAD calls.
    pub(crate) fn load(&mut self, library: &mut Library, host: &mut dyn Host) -> Result<(), ScriptError> {
        self.loaded()?.load(library, host)
    }

    /// Drops the last checkpoint, and sets a new one if that `is_wanted`. The first call of each library after it
    /// saves its variables, or else calls [`Host::rule_out_roll_back`].
    pub fn set_checkpoint(&mut self, is_wanted: bool) {
        self.has_checkpoint = is_wanted;
        self.loaded.iter_mut().for_each(Loaded::forget_saved);
    }

    /// Undoes what functions have done to the local variables of their libraries since the checkpoint.
    pub fn roll_back(&mut self) {
        self.loaded.iter_mut().for_each(Loaded::restore);
    }

    /// Unloads the libraries that are not among these.
    pub fn keep_functions(&mut self, libraries: &Libraries) {
        if let Some(loaded) = &mut self.loaded {
            loaded.keep(libraries);
        }
    }

    /// Memory that Lua holds, in bytes.
    pub fn used_memory(&self) -> usize {
        let scripts = self.scripts.as_ref().map_or(0, |scripts| scripts.interpreter().used_memory());
        scripts + self.used_memory_of_functions()
    }

    /// The part of [`Engine::used_memory`] that the interpreter of functions holds.
    pub fn used_memory_of_functions(&self) -> usize {
        self.loaded.as_ref().map_or(0, |loaded| loaded.interpreter().used_memory())
    }

    fn scripts(&mut self) -> Result<&mut Scripts, ScriptError> {
        match &mut self.scripts {
            Some(scripts) => Ok(scripts),
            none => Ok(none.insert(Scripts::new(&self.settings).map_err(no_interpreter)?)),
        }
    }

    fn loaded(&mut self) -> Result<&mut Loaded, ScriptError> {
        match &mut self.loaded {
            Some(loaded) => Ok(loaded),
            none => Ok(none.insert(Loaded::new(&self.settings).map_err(no_interpreter)?)),
        }
    }
}

fn no_interpreter(error: Error) -> ScriptError {
    ScriptError::new(format!("ERR cannot make an interpreter: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_numbers_too() {
        let settings = Settings { version: "7.0.15", ..Settings::default() };
        assert_eq!(settings.version_number(), 458_767);
        assert_eq!(Settings::default().version_number(), 0x08_06_02);
    }
}
