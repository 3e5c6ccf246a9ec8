//! The interpreter of functions and the libraries loaded in it.

use crate::interpreter::Interpreter;
use crate::sandbox::Kind;
use crate::{Host, Libraries, Library, Refusal, ScriptError, Settings, Sha, functions};
use mlua::{BString, Nil, Result};
use protocol::Value;
use std::collections::HashMap;

/// Libraries of which this thread can call functions.
pub(crate) struct Loaded {
    interpreter: Interpreter,
    /// Which version of each has been loaded, by its name.
    libraries: HashMap<Vec<u8>, Sha>,
}

impl Loaded {
    pub(crate) fn new(settings: &Settings) -> Result<Loaded> {
        Ok(Loaded { interpreter: Interpreter::new(settings, Kind::Functions)?, libraries: HashMap::new() })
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
        Ok(())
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
