//! The interpreter of functions and the libraries loaded in it.

use crate::interpreter::Interpreter;
use crate::sandbox::Kind;
use crate::{Host, Libraries, Library, Refusal, ScriptError, Settings, Sha, checkpoint, functions};
use mlua::{BString, Function, Nil, Result};
use protocol::Value;
use std::collections::{HashMap, HashSet};

/// Libraries of which this thread can call functions.
pub(crate) struct Loaded {
    interpreter: Interpreter,
    /// Which version of each has been loaded, by its name.
    libraries: HashMap<Vec<u8>, Sha>,
    /// Made when it is first needed.
    saver: Option<Function>,
    /// For the libraries that were called since the checkpoint: what restores their variables.
    saved: HashMap<Vec<u8>, Function>,
    /// Those whose variables could not be saved once. They are not tried again.
    unsaved: HashSet<Vec<u8>>,
}

impl Loaded {
    pub(crate) fn new(settings: &Settings) -> Result<Loaded> {
        let interpreter = Interpreter::new(settings, Kind::Functions)?;
        let (libraries, saved, unsaved) = Default::default();
        Ok(Loaded { interpreter, libraries, saver: None, saved, unsaved })
    }

    pub(crate) fn interpreter(&self) -> &Interpreter {
        &self.interpreter
    }

    /// True if this very version is loaded.
    pub(crate) fn has(&self, library: &Library) -> bool {
        self.libraries.get(library.name()) == Some(library.sha())
    }

    /// Forgets libraries that are not among these.
    pub(crate) fn keep(&mut self, libraries: &Libraries) {
        let functions = &self.interpreter.functions;
        self.libraries.retain(|name, sha| {
            let is_there = libraries.get(name).is_some_and(|library| library.sha() == sha);
            // If the removal fails, the library stays listed and can still be loaded again.
            is_there || functions.raw_set(BString::from(name.as_slice()), Nil).is_err()
        });
        self.unsaved.retain(|name| self.libraries.contains_key(name));
    }

    /// Runs the library's code and records its functions in `library`, replacing any other loaded version.
    pub(crate) fn load(
        &mut self,
        library: &mut Library,
        host: &mut dyn Host,
    ) -> std::result::Result<(), ScriptError> {
        let callbacks = functions::load(&self.interpreter, library, host)?;
        let name = BString::from(library.name());
        if let Err(error) = self.interpreter.functions.raw_set(name, callbacks) {
            return Err(self.interpreter.error(library.name(), &error));
        }
        self.libraries.insert(library.name().to_vec(), *library.sha());
        self.saved.remove(library.name());
        self.unsaved.remove(library.name());
        Ok(())
    }

    /// Saves the variables of a loaded library, unless they are saved. False if that is not possible.
    pub(crate) fn save(&mut self, library: &Library) -> bool {
        let name = library.name();
        if !self.saved.contains_key(name) && !self.unsaved.contains(name) {
            // An error means that the interpreter has no memory for the copy.
            match self.save_now(library) {
                Ok(Some(restore)) => drop(self.saved.insert(name.to_vec(), restore)),
                Ok(None) | Err(_) => drop(self.unsaved.insert(name.to_vec())),
            }
        }
        self.saved.contains_key(name)
    }

    fn save_now(&mut self, library: &Library) -> Result<Option<Function>> {
        let Interpreter { lua, sandbox, functions, .. } = &self.interpreter;
        let saver = match &mut self.saver {
            Some(saver) => saver,
            none => none.insert(checkpoint::saver(lua, &sandbox.globals)?),
        };
        saver.call(functions.raw_get::<mlua::Value>(BString::from(library.name()))?)
    }

    /// Gives the libraries their saved variables. One that runs out of memory for that is loaded again.
    pub(crate) fn restore(&mut self) {
        for (name, restore) in self.saved.drain() {
            if restore.call::<()>(()).is_err() {
                self.libraries.remove(&name);
            }
        }
    }

    pub(crate) fn forget_saved(&mut self) {
        self.saved.clear();
    }

    pub(crate) fn call(
        &self,
        library: &Library,
        function: &[u8],
        keys: &[&[u8]],
        arguments: &[&[u8]],
        host: &mut dyn Host,
    ) -> std::result::Result<Value, ScriptError> {
        self.interpreter.begin();
        let result = self.interpreter.run(&[library.name(), function], keys, arguments, host);
        result.unwrap_or_else(|| Err(ScriptError::new(Refusal::NoFunction.text())))
    }
}
