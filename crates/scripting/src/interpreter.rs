//! One Lua state with its sandbox, and how code is run in it.

use crate::bridge::entry::{Entry, Functions};
use crate::bridge::{self, Line};
use crate::sandbox::{Kind, Sandbox};
use crate::session::{Failure, Session, session};
use crate::{Host, ScriptError, Settings, raise, reply, run};
use mlua::{Error, Lua, LuaOptions, Nil, Result, StdLib, Table};
use protocol::Value;
use std::cell::Cell;
use std::rc::Rc;

/// Garbage that a run may leave beyond the live size; it counts against `maxmemory` until the next run.
const GARBAGE_BYTES_MAX: usize = 1024 * 1024;

/// An interpreter. A failure leaves it usable, unless [`Interpreter::is_spent`] says otherwise.
pub(crate) struct Interpreter {
    pub(crate) lua: Lua,
    pub(crate) sandbox: Sandbox,
    /// The functions that can be run, by name, or by library name and function name.
    pub(crate) functions: Table,
    entry: Entry,
    line: Rc<Line>,
    memory_bytes_max: usize,
    /// Memory in use after the last full collection.
    live_bytes: Cell<usize>,
}

impl Interpreter {
    pub(crate) fn new(settings: &Settings, kind: Kind) -> Result<Interpreter> {
        let libraries = StdLib::STRING | StdLib::TABLE | StdLib::MATH;
        let lua = Lua::new_with(libraries, LuaOptions::new())?;
        lua.set_app_data(Session::new(settings));
        let line = Line::install(&lua, settings.memory_bytes_max);
        let sandbox = Sandbox::new(&lua, settings, kind)?;
        let functions = lua.create_table()?;
        let entry = Entry::new(
            &lua,
            Functions {
                handler: lua.create_function(run::note_failure)?,
                names: reply::names(&lua)?,
                functions: &functions,
                globals: (kind == Kind::Eval).then_some(&sandbox.globals),
            },
        )?;
        run::watch(&lua)?;
        let memory_bytes_max = settings.memory_bytes_max;
        Ok(Interpreter { lua, sandbox, functions, entry, line, memory_bytes_max, live_bytes: Cell::new(0) })
    }

    /// Forgets what belonged to the last run.
    pub(crate) fn begin(&self) {
        session(&self.lua).begin();
        self.line.is_killed.set(false);
        self.sandbox.json.reset();
    }

    /// Runs the function at the end of this path of names with keys and arguments, and gives its value as a
    /// reply. `None` if there is no such function.
    pub(crate) fn run(
        &self,
        path: &[&[u8]],
        keys: &[&[u8]],
        arguments: &[&[u8]],
        host: &mut dyn Host,
    ) -> Option<std::result::Result<Value, ScriptError>> {
        let name = path.last().copied().unwrap_or_default();
        if let Some(state) = host.random_state() {
            session(&self.lua).random.set_state(state);
        }
        let outcome = bridge::with_host(&self.line, host, || {
            let is_resp3 = &self.line.is_resp3;
            self.entry.run(&self.lua, path, keys, arguments, |call| reply::to_reply(call, is_resp3.get()))
        });
        let result = match outcome {
            Ok(outcome) => outcome?.map_err(|reason| match reason.is_empty() {
                true => self.noted_error(name, b"execution failure"),
                false => self.noted_error(name, &reason),
            }),
            Err(error) => Err(self.error(name, &error)),
        };
        self.end();
        Some(result)
    }

    /// The error that the handler has noted; otherwise Lua could not even call the handler, as when memory is
    /// used up, and gives a reason of its own.
    fn noted_error(&self, name: &[u8], reason: &[u8]) -> ScriptError {
        match self.take_failure() {
            Some(failure) => failure.into_error(name).kill(self.line.is_killed.get()),
            None => ScriptError::new([b"ERR Error running script ", name, b", ", reason].concat()),
        }
    }

    /// The error of a run that ended outside Lua's protected call: the recorded kill, or mlua's error.
    pub(crate) fn error(&self, name: &[u8], error: &Error) -> ScriptError {
        if !self.line.is_killed.get() {
            session(&self.lua).failure = None;
        }
        self.noted_error(name, &reason(error))
    }

    /// What the handler has noted.
    pub(crate) fn take_failure(&self) -> Option<Failure> {
        session(&self.lua).failure.take()
    }

    /// Puts things back after a run.
    pub(crate) fn end(&self) {
        let put_back = self.unwatch_killed().and_then(|()| self.give_back_memory());
        debug_assert!(put_back.is_ok(), "without a limit on memory nothing here fails: {put_back:?}");
    }

    /// Removes the hook that fails every instruction.
    fn unwatch_killed(&self) -> Result<()> {
        if self.line.is_killed.get() { run::watch(&self.lua) } else { Ok(()) }
    }

    fn give_back_memory(&self) -> Result<()> {
        if self.lua.used_memory()
            > (2 * self.live_bytes.get() + GARBAGE_BYTES_MAX).min(self.memory_bytes_max / 4)
        {
            self.sandbox.globals.raw_set("KEYS", Nil)?;
            self.sandbox.globals.raw_set("ARGV", Nil)?;
            self.lua.gc_collect()?;
            self.live_bytes.set(self.lua.used_memory());
        }
        Ok(())
    }

    /// Whether so much memory stays in use that the next run would have too little.
    pub(crate) fn is_spent(&self) -> bool {
        self.lua.used_memory() > self.memory_bytes_max / 2
    }

    pub(crate) fn used_memory(&self) -> usize {
        self.lua.used_memory()
    }
}

/// The first line of an mlua error, without mlua's own prefixes.
fn reason(error: &Error) -> Vec<u8> {
    match error {
        Error::MemoryError(_) => raise::OUT_OF_MEMORY.as_bytes().to_vec(),
        Error::CallbackError { cause, .. } => reason(cause),
        other => other.to_string().lines().next().unwrap_or_default().as_bytes().to_vec(),
    }
}
