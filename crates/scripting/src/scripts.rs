//! The interpreter of EVAL and the scripts compiled in it.

use crate::interpreter::Interpreter;
use crate::sandbox::Kind;
use crate::{COMPILED_SCRIPTS_MAX, Host, Script, ScriptError, Settings, Sha, run};
use mlua::{Nil, Result};
use protocol::Value;
use std::collections::VecDeque;

/// The compiled scripts, evicted oldest first. The interpreter holds their functions by digest.
pub(crate) struct Scripts {
    interpreter: Interpreter,
    order: VecDeque<Sha>,
}

impl Scripts {
    pub(crate) fn new(settings: &Settings) -> Result<Scripts> {
        Ok(Scripts { interpreter: Interpreter::new(settings, Kind::Eval)?, order: VecDeque::new() })
    }

    pub(crate) fn interpreter(&self) -> &Interpreter {
        &self.interpreter
    }

    /// Compiles a script, unless it was compiled before.
    pub(crate) fn compile(&mut self, script: &Script) -> std::result::Result<(), ScriptError> {
        match self.find_or_compile(script) {
            Ok(Ok(())) => Ok(()),
            Ok(Err(text)) => Err(ScriptError::new(
                [b"ERR Error compiling script (new function): ", text.as_slice()].concat(),
            )),
            Err(error) => Err(self.interpreter.error(script.sha(), &error)),
        }
    }

    /// The inner error is the compiler's message.
    fn find_or_compile(&mut self, script: &Script) -> Result<std::result::Result<(), Vec<u8>>> {
        let Interpreter { lua, functions, .. } = &self.interpreter;
        let sha = lua.create_string(script.sha())?;
        if functions.contains_key(&sha)? {
            return Ok(Ok(()));
        }
        let function = match run::compile(lua, script.code(), "@user_script")? {
            Ok(function) => function,
            Err(text) => return Ok(Err(text)),
        };
        if self.order.len() >= COMPILED_SCRIPTS_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            functions.raw_set(lua.create_string(oldest)?, Nil)?;
        }
        functions.raw_set(sha, &function)?;
        self.order.push_back(*script.sha());
        Ok(Ok(()))
    }

    pub(crate) fn run(
        &mut self,
        script: &Script,
        keys: &[&[u8]],
        arguments: &[&[u8]],
        host: &mut dyn Host,
    ) -> std::result::Result<Value, ScriptError> {
        let path: [&[u8]; 1] = [script.sha()];
        self.interpreter.begin();
        if let Some(result) = self.interpreter.run(&path, keys, arguments, host) {
            return result;
        }
        self.compile(script)?;
        let result = self.interpreter.run(&path, keys, arguments, host);
        result.expect("it has just been compiled")
    }
}
