//! Runs a Lua function without mlua, which would keep references to all arguments and results.
#![allow(unsafe_code)]

use super::native::{Call, DEPTH_MAX, DEPTH_USUAL, Fault};
use super::{Line, line, push_text, text_at};
use crate::memory;
use mlua::ffi::{self, lua_State};
use mlua::{Function, Lua, Result, Table};
use std::ffi::c_int;
use std::rc::Rc;

unsafe extern "C" {
    /// Added to Lua by `build.rs`.
    fn lua_isplainarray(state: *mut lua_State, len: c_int) -> c_int;
}

/// The longest path: a library and a function.
const PATH_NAMES_MAX: usize = 2;

/// Registry references to the Lua values that a run needs, so that it can find them without mlua.
pub(crate) struct Entry {
    line: Rc<Line>,
    /// The interpreter's own thread.
    state: *mut lua_State,
    handler: c_int,
    names: c_int,
    functions: c_int,
    globals: Option<c_int>,
    /// The strings `KEYS` and `ARGV`.
    global_names: [c_int; 2],
    /// The names of the last path, as strings: comparing one costs less than hashing it again.
    last_path: [c_int; PATH_NAMES_MAX],
}

/// The functions that can be run.
pub(crate) struct Functions<'a> {
    /// The handler for uncaught errors.
    pub(crate) handler: Function,
    /// For [`Call::field`].
    pub(crate) names: Table,
    /// Functions by their names, or tables of them.
    pub(crate) functions: &'a Table,
    /// Where `KEYS` and `ARGV` go; otherwise they are a function's arguments.
    pub(crate) globals: Option<&'a Table>,
}

impl Entry {
    pub(crate) fn new(lua: &Lua, given: Functions<'_>) -> Result<Entry> {
        let line = Rc::clone(&line(lua));
        let mut places = [0; 8];
        let mut own = std::ptr::null_mut();
        let values = (given.handler, given.names, given.functions, given.globals, "KEYS", "ARGV", "", "");
        // SAFETY: eight values are on the stack, and go from there into the registry.
        unsafe {
            lua.exec_raw::<()>(values, |state| {
                places = places.map(|_| ffi::luaL_ref(state, ffi::LUA_REGISTRYINDEX));
                own = state;
            })?;
        }
        let [first, second, argv, keys, globals, functions, names, handler] = places;
        let globals = given.globals.map(|_| globals);
        Ok(Entry {
            line,
            state: own,
            handler,
            names,
            functions,
            globals,
            global_names: [keys, argv],
            last_path: [first, second],
        })
    }

    /// Runs the function at this path of names under the memory limit. `lua` is the state this was made from.
    ///
    /// Returns what `read` makes of the result (the first argument of the [`Call`]), or Lua's error text if
    /// it has one. `None` if there is no such function.
    pub(crate) fn run<R>(
        &self,
        lua: &Lua,
        path: &[&[u8]],
        keys: &[&[u8]],
        arguments: &[&[u8]],
        read: impl Fn(&mut Call<'_>) -> std::result::Result<R, Fault>,
    ) -> Result<Option<std::result::Result<R, Vec<u8>>>> {
        assert!(path.len() <= PATH_NAMES_MAX);
        let state = self.state;
        // SAFETY: the interpreter is alive and idle. Without a memory limit nothing here longjmps, and the
        // function is called in protected mode, so its errors do not either.
        unsafe {
            ffi::lua_settop(state, 0);
            ffi::lua_checkstack(state, 2 * ffi::LUA_MINSTACK);
            let push = |place| ffi::lua_rawgeti_(state, ffi::LUA_REGISTRYINDEX, place);
            push(self.handler);
            push(self.functions);
            let is_table = || ffi::lua_type(state, 2) == ffi::LUA_TTABLE;
            for (name, last) in path.iter().zip(self.last_path).filter(|_| is_table()) {
                push(last);
                if text_at(state, 3) != *name {
                    ffi::lua_settop(state, 2);
                    push_text(state, name);
                    ffi::lua_pushvalue(state, 3);
                    ffi::lua_rawseti_(state, ffi::LUA_REGISTRYINDEX, last);
                }
                ffi::lua_rawget_(state, 2);
                ffi::lua_replace(state, 2);
            }
            if ffi::lua_type(state, 2) != ffi::LUA_TFUNCTION {
                ffi::lua_settop(state, 0);
                return Ok(None);
            }
            if let Some(globals) = self.globals {
                push(globals);
                for (name, words) in self.global_names.into_iter().zip([keys, arguments]).rev() {
                    // Nothing of a script outlives its run, so a refilled table is as good as a new one.
                    push(name);
                    ffi::lua_rawget_(state, 3);
                    if lua_isplainarray(state, words.len() as c_int) != 0 {
                        fill(state, words);
                    } else {
                        push(name);
                        push_words(state, words);
                        ffi::lua_rawset(state, 3);
                    }
                }
                ffi::lua_settop(state, 2);
            } else {
                push_words(state, keys);
                push_words(state, arguments);
            }
            let given = ffi::lua_gettop(state) - 2;
            let bytes_max = self.line.memory_bytes_max;
            let status = memory::limited_to(lua, bytes_max, || Ok(ffi::lua_pcall(state, given, 1, 1)))?;
            // The result replaces the handler, and the names follow it.
            ffi::lua_replace(state, 1);
            push(self.names);
            let outcome = read_value(&self.line, state, status == ffi::LUA_OK, read);
            ffi::lua_settop(state, 0);
            Ok(Some(outcome))
        }
    }
}

/// What `read` makes of the result, or the error text.
///
/// # Safety
/// `state` runs a function with the arguments that `read` expects.
unsafe fn read_value<R>(
    line: &Line,
    state: *mut lua_State,
    is_ok: bool,
    read: impl Fn(&mut Call<'_>) -> std::result::Result<R, Fault>,
) -> std::result::Result<R, Vec<u8>> {
    let mut depth_max = DEPTH_USUAL;
    loop {
        let results = &mut *line.results.borrow_mut();
        // SAFETY: as for this function.
        let mut call = unsafe { Call::new(state, line, results, 2, depth_max) };
        if !is_ok {
            return Err(call.text(1).unwrap_or_default().to_vec());
        }
        match read(&mut call) {
            Ok(value) => return Ok(value),
            // SAFETY: as for this function; the retry reads the same arguments.
            Err(Fault::Deep) if depth_max < DEPTH_MAX => unsafe {
                ffi::lua_settop(state, 2);
                if ffi::lua_checkstack(state, 2 * DEPTH_MAX + ffi::LUA_MINSTACK) == 0 {
                    return Err(b"stack overflow".to_vec());
                }
                depth_max = DEPTH_MAX;
            },
            Err(_) => return Err(Vec::new()),
        }
    }
}

/// Pushes `KEYS` or `ARGV`.
///
/// # Safety
/// `state` runs a function; there is no limit on memory.
unsafe fn push_words(state: *mut lua_State, words: &[&[u8]]) {
    // SAFETY: as for this function.
    unsafe {
        ffi::lua_createtable(state, words.len() as c_int, 0);
        fill(state, words);
    }
}

/// Sets the elements of the table on top of the stack.
///
/// # Safety
/// As for [`push_words`].
unsafe fn fill(state: *mut lua_State, words: &[&[u8]]) {
    // SAFETY: as for this function. Lua copies the texts.
    unsafe {
        for (index, word) in words.iter().enumerate() {
            push_text(state, word);
            ffi::lua_rawseti_(state, -2, index as c_int + 1);
        }
    }
}
