//! Library functions that Lua calls directly, without mlua.
//!
//! An mlua callback costs more than most library functions: a reference for each value, lifting and restoring
//! the memory limit, guards for every step. So such a function has two halves. The first is safe code: it
//! reads its arguments through a [`Call`], which creates no Lua values, so no Lua error can longjmp out of
//! it, and records the steps that build its results. The second runs those steps under the memory limit, when
//! there is nothing left to drop.
#![allow(unsafe_code)]

use super::{Line, line, text_at};
use crate::limits::JSON_DEPTH_MAX;
use crate::{Tick, arguments, number, raise, run};
use mlua::ffi::{self, lua_State};
use mlua::{Error, Function, LightUserData, Lua, Result};
use std::cell::Cell;
use std::ffi::c_int;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

/// Table nesting that fits in the Lua stack slots that every function has: each level takes two.
pub(super) const DEPTH_USUAL: c_int = 9;
/// Table nesting after the stack has grown: the most that any function needs.
pub(super) const DEPTH_MAX: c_int = JSON_DEPTH_MAX as c_int + 1;
/// Capacity for result steps that an idle interpreter keeps.
const STEPS_KEPT_MAX: usize = 4 * 1024;
const BYTES_KEPT_MAX: usize = 64 * 1024;
/// Approximate Lua memory per value, not counting a string's bytes.
const VALUE_BYTES: usize = 40;

const _: () = assert!(2 * DEPTH_USUAL < ffi::LUA_MINSTACK);

/// A Lua value.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Seen<'a> {
    Nil,
    /// `cjson.null`.
    Null,
    Boolean(bool),
    Number(f64),
    Text(&'a [u8]),
    /// [`Call::enter`] looks into it.
    Table,
    /// One of another type.
    Other(&'static str),
}

impl Seen<'_> {
    /// Lua's name for its type.
    pub(crate) fn type_name(self) -> &'static str {
        match self {
            Seen::Nil => "nil",
            Seen::Null => "userdata",
            Seen::Boolean(_) => "boolean",
            Seen::Number(_) => "number",
            Seen::Text(_) => "string",
            Seen::Table => "table",
            Seen::Other(name) => name,
        }
    }
}

/// Why a function failed.
pub(crate) enum Fault {
    /// `luaL_argerror`: which argument, and what is wrong with it.
    Argument(usize, String),
    /// `luaL_error`: the caller's line comes before it.
    Text(Vec<u8>),
    /// A text as it is.
    Plain(&'static str),
    /// The results would outgrow the interpreter's memory.
    Memory,
    /// The host ends the script.
    Ended(Tick),
    /// A number was given for a string. Lua converts it, and the function restarts.
    Unwritten(c_int),
    /// Tables nest so deep that Lua's stack has to grow; then the function restarts.
    Deep,
}

impl Fault {
    pub(crate) fn text(text: impl Into<Vec<u8>>) -> Fault {
        Fault::Text(text.into())
    }

    fn into_error(self, lua: &Lua) -> Error {
        match self {
            Fault::Argument(position, text) => arguments::error(lua, position, &text),
            Fault::Text(text) => raise::error(lua, text),
            Fault::Plain(text) => raise::plain_error(text),
            Fault::Memory => raise::out_of_memory(),
            Fault::Ended(tick) => run::end(lua, tick).unwrap_or_else(|error| error),
            Fault::Unwritten(_) | Fault::Deep => raise::plain_error("stack overflow"),
        }
    }
}

/// One step in building the results on Lua's stack.
#[derive(Clone, Copy)]
enum Step {
    Nil,
    Null,
    Boolean(bool),
    Number(f64),
    /// A part of the first argument, which is a string.
    Part {
        length: u32,
        start: usize,
    },
    /// A part of [`Results::bytes`].
    Written {
        length: u32,
        start: usize,
    },
    Table,
    /// Puts the last value into the table before it.
    Item(u32),
    /// Puts the last value under the key before it into the table before that.
    Field,
}

/// The results of a function, still to be built.
#[derive(Default)]
pub(super) struct Results {
    steps: Vec<Step>,
    bytes: Vec<u8>,
    /// Values on the stack after all steps, and the most in between.
    height: usize,
    height_max: usize,
    /// Their approximate size in Lua's memory.
    size: usize,
}

impl Results {
    fn clear(&mut self) {
        self.steps.clear();
        self.steps.shrink_to(STEPS_KEPT_MAX);
        self.bytes.clear();
        self.bytes.shrink_to(BYTES_KEPT_MAX);
        (self.height, self.height_max, self.size) = (0, 0, 0);
    }

    fn push(&mut self, step: Step) {
        self.steps.push(step);
        self.height += 1;
        self.height_max = self.height_max.max(self.height);
        self.size += VALUE_BYTES;
    }
}

/// A function that runs: its arguments, what is in them, and its results.
///
/// Arguments are counted from one. Table values are read one at a time, from the table entered last.
pub(crate) struct Call<'a> {
    state: *mut lua_State,
    line: &'a Line,
    results: &'a mut Results,
    arguments: c_int,
    /// Tables entered. Each takes two stack slots after the arguments, for itself and its current key; after
    /// those comes the value seen last, which becomes the next table.
    depth: c_int,
    depth_max: c_int,
}

// SAFETY, for this whole block: no Lua function called here allocates or raises. `lua_next` would for a
// missing key, but its keys come from itself and no table changes. Nothing is collected, so strings stay.
impl<'a> Call<'a> {
    /// # Safety
    /// `state` runs a function with `arguments` arguments, or is idle with that many values, and has stack
    /// slots for tables as deep as `depth_max`.
    pub(super) unsafe fn new(
        state: *mut lua_State,
        line: &'a Line,
        results: &'a mut Results,
        arguments: c_int,
        depth_max: c_int,
    ) -> Call<'a> {
        Call { state, line, results, arguments, depth: 0, depth_max }
    }

    pub(crate) fn line(&self) -> &'a Line {
        self.line
    }

    /// Memory that the interpreter may have, in bytes.
    pub(crate) fn memory_bytes_max(&self) -> usize {
        self.line.memory_bytes_max
    }

    /// How many arguments there are.
    pub(crate) fn arguments(&self) -> usize {
        self.arguments as usize
    }

    /// An argument; nil if there is none.
    pub(crate) fn argument(&self, position: usize) -> Seen<'a> {
        // SAFETY: see above.
        if position > self.arguments() { Seen::Nil } else { unsafe { seen(self.state, position as c_int) } }
    }

    /// Like [`Call::argument`], but a table can then be entered.
    pub(crate) fn see(&mut self, position: usize) -> Seen<'a> {
        // SAFETY: see above; the argument is there.
        unsafe {
            ffi::lua_settop(self.state, self.place());
            match position <= self.arguments() {
                true => ffi::lua_pushvalue(self.state, position as c_int),
                false => ffi::lua_pushnil(self.state),
            }
            seen(self.state, -1)
        }
    }

    /// A string, or a number written as one.
    pub(crate) fn text(&self, position: usize) -> std::result::Result<&'a [u8], Fault> {
        match self.argument(position) {
            Seen::Text(text) => Ok(text),
            Seen::Number(_) => Err(Fault::Unwritten(position as c_int)),
            _ => Err(self.type_error(position, "string")),
        }
    }

    /// A number cut to an integer; a string may read as one. The default for an absent argument and for nil.
    pub(crate) fn integer(&self, position: usize, default: Option<i64>) -> std::result::Result<i64, Fault> {
        match (self.argument(position), default) {
            (Seen::Number(value), _) => Ok(number::truncate(value)),
            (Seen::Nil, Some(default)) => Ok(default),
            (Seen::Text(_), _) => {
                let place = position as c_int;
                // SAFETY: see above; the argument is there.
                let (is_number, value) =
                    unsafe { (ffi::lua_isnumber(self.state, place), ffi::lua_tonumber(self.state, place)) };
                let refused = || self.type_error(position, "number");
                (is_number != 0).then(|| number::truncate(value)).ok_or_else(refused)
            }
            _ => Err(self.type_error(position, "number")),
        }
    }

    /// `luaL_typerror`.
    pub(crate) fn type_error(&self, position: usize, expected: &str) -> Fault {
        let absent = position > self.arguments();
        let got = if absent { "no value" } else { self.argument(position).type_name() };
        Fault::Argument(position, format!("{expected} expected, got {got}"))
    }

    /// Asks the host whether the script may continue.
    pub(crate) fn pause(&self) -> std::result::Result<(), Fault> {
        match self.line.tick() {
            Tick::Continue => Ok(()),
            tick => Err(Fault::Ended(tick)),
        }
    }

    /// The last used stack slot, not counting the value seen last.
    fn place(&self) -> c_int {
        self.arguments + 2 * self.depth
    }

    /// Looks into the table that was seen last.
    pub(crate) fn enter(&mut self) -> std::result::Result<(), Fault> {
        if self.depth >= self.depth_max {
            return Err(Fault::Deep);
        }
        // SAFETY: see above; there are free slots for a key and a value.
        unsafe {
            let is_table = ffi::lua_gettop(self.state) == self.place() + 1
                && ffi::lua_type(self.state, -1) == ffi::LUA_TTABLE;
            assert!(is_table, "a table was seen last");
            ffi::lua_pushnil(self.state);
        }
        self.depth += 1;
        Ok(())
    }

    /// Back to the table around it.
    pub(crate) fn leave(&mut self) {
        assert!(self.depth > 0, "a table was entered");
        self.depth -= 1;
        // SAFETY: see above.
        unsafe { ffi::lua_settop(self.state, self.place()) };
    }

    /// The next key and its value, in the order of Lua's `next`. After the last it starts over.
    pub(crate) fn next(&mut self) -> Option<(Seen<'a>, Seen<'a>)> {
        assert!(self.depth > 0, "a table was entered");
        // SAFETY: see above.
        unsafe {
            ffi::lua_settop(self.state, self.place());
            if ffi::lua_next(self.state, self.place() - 1) == 0 {
                ffi::lua_pushnil(self.state);
                return None;
            }
            Some((seen(self.state, -2), seen(self.state, -1)))
        }
    }

    /// Lets [`Call::next`] start over.
    pub(crate) fn rewind(&mut self) {
        assert!(self.depth > 0, "a table was entered");
        // SAFETY: see above.
        unsafe {
            ffi::lua_settop(self.state, self.place() - 1);
            ffi::lua_pushnil(self.state);
        }
    }

    /// The key that came last, to be entered if it is a table.
    pub(crate) fn key(&mut self) -> Seen<'a> {
        assert!(self.depth > 0, "a table was entered");
        // SAFETY: see above.
        unsafe {
            ffi::lua_settop(self.state, self.place());
            ffi::lua_pushvalue(self.state, -1);
            seen(self.state, -1)
        }
    }

    /// The value of the last key, to be entered if it is a table.
    pub(crate) fn value(&mut self) -> Seen<'a> {
        self.key();
        // SAFETY: see above; the key is on the stack, and its value comes into its place.
        unsafe {
            ffi::lua_rawget(self.state, self.place() - 1);
            seen(self.state, -1)
        }
    }

    /// The value at an index of the table.
    pub(crate) fn item(&mut self, index: i32) -> Seen<'a> {
        assert!(self.depth > 0, "a table was entered");
        // SAFETY: see above.
        unsafe {
            ffi::lua_settop(self.state, self.place());
            ffi::lua_rawgeti_(self.state, self.place() - 1, index);
            seen(self.state, -1)
        }
    }

    /// The value under a name, given as an index into the second argument: a new string would allocate.
    pub(crate) fn field(&mut self, name: i32) -> Seen<'a> {
        assert!(self.depth > 0 && self.arguments >= 2, "a table was entered, and there are names");
        // SAFETY: see above; the second argument is a table of names.
        unsafe {
            ffi::lua_settop(self.state, self.place());
            ffi::lua_rawgeti_(self.state, 2, name);
            ffi::lua_rawget(self.state, self.place() - 1);
            seen(self.state, -1)
        }
    }

    /// Adds a result, or a part of one. A table is a new one.
    pub(crate) fn give(&mut self, value: Seen<'_>) {
        let step = match value {
            Seen::Nil | Seen::Other(_) => Step::Nil,
            Seen::Null => Step::Null,
            Seen::Boolean(value) => Step::Boolean(value),
            Seen::Number(value) => Step::Number(value),
            Seen::Text(text) => {
                let start = self.results.bytes.len();
                self.results.bytes.extend_from_slice(text);
                return self.give_written(start);
            }
            Seen::Table => Step::Table,
        };
        self.results.push(step);
    }

    /// Returns a substring of the first argument. Most result strings are such, and need no copy here.
    pub(crate) fn give_part(&mut self, start: usize, length: usize) {
        self.results.size += length;
        // A Lua string cannot exceed `u32` under the memory limit.
        self.results.push(Step::Part { length: length as u32, start });
    }

    /// Where texts are written that [`Call::give_written`] gives.
    pub(crate) fn out(&mut self) -> &mut Vec<u8> {
        &mut self.results.bytes
    }

    /// Gives what has been written from `start` on.
    pub(crate) fn give_written(&mut self, start: usize) {
        let length = self.results.bytes.len() - start;
        self.results.size += length;
        self.results.push(Step::Written { length: length as u32, start });
    }

    /// Puts the last value into the table before it.
    pub(crate) fn put_item(&mut self, index: u32) {
        self.results.steps.push(Step::Item(index));
        self.results.height -= 1;
    }

    /// Puts the last value under the key before it, neither nil nor NaN, into the table before that.
    pub(crate) fn put_field(&mut self) {
        self.results.steps.push(Step::Field);
        self.results.height -= 2;
    }

    /// Puts a number before all results.
    pub(crate) fn give_first(&mut self, value: f64) {
        self.results.push(Step::Nil);
        self.results.steps.pop();
        self.results.steps.insert(0, Step::Number(value));
    }

    /// How many results there are.
    pub(crate) fn given(&self) -> usize {
        self.results.height
    }

    /// An error if they would outgrow the interpreter's memory.
    pub(crate) fn check_memory(&self) -> std::result::Result<(), Fault> {
        let Results { steps, bytes, size, .. } = &*self.results;
        let most = bytes.len().max(*size).max(steps.len() * size_of::<Step>());
        if most > self.line.memory_bytes_max { Err(Fault::Memory) } else { Ok(()) }
    }
}

/// The value at a place of the stack.
///
/// # Safety
/// The index is valid, and the value stays on the stack, or in a table on it, while it is in use.
unsafe fn seen<'a>(state: *mut lua_State, index: c_int) -> Seen<'a> {
    // SAFETY: as for this function.
    unsafe {
        match ffi::lua_type(state, index) {
            ffi::LUA_TNONE | ffi::LUA_TNIL => Seen::Nil,
            ffi::LUA_TBOOLEAN => Seen::Boolean(ffi::lua_toboolean(state, index) != 0),
            ffi::LUA_TNUMBER => Seen::Number(ffi::lua_tonumber(state, index)),
            ffi::LUA_TSTRING => Seen::Text(text_at(state, index)),
            ffi::LUA_TTABLE => Seen::Table,
            ffi::LUA_TFUNCTION => Seen::Other("function"),
            ffi::LUA_TTHREAD => Seen::Other("thread"),
            ffi::LUA_TLIGHTUSERDATA if ffi::lua_touserdata(state, index).is_null() => Seen::Null,
            _ => Seen::Other("userdata"),
        }
    }
}

/// What Lua has to do before a function goes on.
enum Next {
    Make,
    Write(c_int),
    Grow,
    Raise,
}

/// A function for Lua, and why it has failed.
struct Native<F> {
    line: Rc<Line>,
    body: F,
    fault: Cell<Option<Fault>>,
}

impl<F: Fn(&mut Call<'_>) -> std::result::Result<(), Fault>> Native<F> {
    /// The first half.
    ///
    /// # Safety
    /// `state` runs the function, with stack slots for tables as deep as `depth_max`.
    unsafe fn attempt(&self, line: &Line, state: *mut lua_State, depth_max: c_int) -> Next {
        let run = || {
            let results = &mut *line.results.borrow_mut();
            results.clear();
            // SAFETY: as for this function.
            let (arguments, mut call) = unsafe {
                let arguments = ffi::lua_gettop(state);
                (arguments, Call::new(state, line, results, arguments, depth_max))
            };
            let result = (self.body)(&mut call).and_then(|()| call.check_memory());
            // SAFETY: only the arguments stay.
            unsafe { ffi::lua_settop(state, arguments) };
            result
        };
        let fault = match catch_unwind(AssertUnwindSafe(run)) {
            Ok(Ok(())) => return Next::Make,
            Ok(Err(Fault::Unwritten(position))) => return Next::Write(position),
            Ok(Err(Fault::Deep)) if depth_max < DEPTH_MAX => return Next::Grow,
            Ok(Err(fault)) => fault,
            Err(panic) => {
                line.panic.set(Some(panic));
                Fault::Plain(super::PANICKED)
            }
        };
        self.fault.set(Some(fault));
        Next::Raise
    }
}

/// A function of a library.
pub(crate) fn function<F>(lua: &Lua, body: F) -> Result<Function>
where
    F: Fn(&mut Call<'_>) -> std::result::Result<(), Fault> + 'static,
{
    let native = Rc::new(Native { line: Rc::clone(&line(lua)), body, fault: Cell::new(None) });
    let address = LightUserData(Rc::as_ptr(&native).cast_mut().cast());
    // This callback keeps `native` alive: the function holds the callback as an upvalue.
    let raise = lua.create_function(move |lua, ()| -> Result<()> {
        let fault = native.fault.take().unwrap_or(Fault::Plain(super::PANICKED));
        Err(fault.into_error(lua))
    })?;
    super::closure(lua, call::<F>, (address, raise), 2)
}

/// A [`Native`] for Lua to call.
///
/// # Safety
/// Only with the upvalues of [`function`].
unsafe extern "C-unwind" fn call<F>(state: *mut lua_State) -> c_int
where
    F: Fn(&mut Call<'_>) -> std::result::Result<(), Fault>,
{
    // SAFETY: the first upvalue is the address of a function that the second keeps alive. Nothing here has to
    // be dropped when Lua longjmps.
    unsafe {
        let native = &*ffi::lua_touserdata(state, ffi::lua_upvalueindex(1)).cast::<Native<F>>();
        let line = &native.line;
        let mut depth_max = DEPTH_USUAL;
        loop {
            match native.attempt(line, state, depth_max) {
                Next::Make => return make(state, line),
                Next::Write(position) => {
                    ffi::lua_tolstring(state, position, std::ptr::null_mut());
                }
                Next::Grow => {
                    depth_max = DEPTH_MAX;
                    ffi::luaL_checkstack(state, 2 * DEPTH_MAX, c"too deep".as_ptr());
                }
                Next::Raise => {
                    ffi::lua_settop(state, 0);
                    ffi::lua_pushvalue(state, ffi::lua_upvalueindex(2));
                    ffi::lua_call(state, 0, 0);
                    return 0;
                }
            }
        }
    }
}

/// The second half: builds the results and returns their count.
///
/// # Safety
/// `state` runs a function, and no Rust frame above it has anything to drop: an allocation may fail here.
unsafe fn make(state: *mut lua_State, line: &Line) -> c_int {
    // SAFETY: as for this function. Nothing changes the results before the next function begins.
    unsafe {
        let results = &*line.results.as_ptr();
        line.make_room(state, results.size);
        if results.height_max >= ffi::LUA_MINSTACK as usize {
            ffi::luaL_checkstack(state, results.height_max as c_int, c"too many results".as_ptr());
        }
        let source = if ffi::lua_type(state, 1) == ffi::LUA_TSTRING { text_at(state, 1) } else { &[] };
        let push = |from: &[u8], start: usize, length: u32| {
            let text = from.get(start..start + length as usize).unwrap_or_default();
            ffi::lua_pushlstring(state, text.as_ptr().cast(), text.len());
        };
        for step in &results.steps {
            match *step {
                Step::Nil => ffi::lua_pushnil(state),
                Step::Null => ffi::lua_pushlightuserdata(state, std::ptr::null_mut()),
                Step::Boolean(value) => ffi::lua_pushboolean(state, c_int::from(value)),
                Step::Number(value) => ffi::lua_pushnumber(state, value),
                Step::Part { length, start } => push(source, start, length),
                Step::Written { length, start } => push(&results.bytes, start, length),
                Step::Table => ffi::lua_createtable(state, 0, 0),
                Step::Item(index) => ffi::lua_rawseti_(state, -2, index as c_int),
                Step::Field => ffi::lua_rawset(state, -3),
            }
        }
        results.height as c_int
    }
}
