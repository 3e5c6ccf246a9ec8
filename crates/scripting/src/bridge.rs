//! The bridge from a script to its host, which lives only as long as one run.
//!
//! Callbacks are created once and must not borrow anything. So the host is lent to the interpreter's [`Line`]
//! for one run, as a pointer that is cleared when the run ends ([`with_host`], [`ask`]).
//!
//! `redis.call` is what scripts do most, and an mlua callback costs more than the command itself: references
//! for the arguments, lifting and restoring the memory limit, guards for every step. So it is a Lua C
//! function ([`command`]), which passes on the arguments and converts any plain reply. It leaves the rest to
//! a callback: errors, RESP3 replies and large replies.
#![allow(unsafe_code)]

pub(crate) mod entry;
pub(crate) mod native;

use crate::call_site::{CallSite, Usage};
use crate::limits::STACK_SLOTS_MAX;
use crate::raise::Reply as Raised;
use crate::session::Words;
use crate::{Engine, Host, Tick, number};
use mlua::ffi::{self, lua_CFunction, lua_State};
use mlua::{AppDataRef, Function, IntoLuaMulti, LightUserData, Lua, Result};
use native::Results;
use protocol::{Item, Reply, Value, Version};
use std::any::Any;
use std::cell::{Cell, RefCell};
use std::ffi::{c_int, c_uint};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::ptr::NonNull;
use std::rc::Rc;

// Added to Lua by `build.rs`.
unsafe extern "C" {
    fn lua_isstatement(state: *mut lua_State) -> c_int;
    fn lua_callsite(state: *mut lua_State, site: *mut c_uint, number: *mut ffi::lua_Number) -> c_int;
}

/// Largest reply, in encoded bytes, that [`command`] converts itself. Its values count against the script's
/// memory at once, whereas a callback collects garbage first.
const PLAIN_BYTES_MAX: usize = 16 * 1024;
/// Deepest array nesting that it converts: each level takes two of the twenty guaranteed Lua stack slots.
const PLAIN_DEPTH_MAX: usize = 4;
/// Capacity of the reply buffer that is kept between runs.
const REPLY_BYTES_KEPT_MAX: usize = 64 * 1024;

/// The state that a script and its host share.
pub(crate) struct Line {
    /// The host of the current run; `None` while it is being called.
    host: Cell<Option<NonNull<dyn Host>>>,
    /// The arguments of the command that is being called.
    words: RefCell<Words>,
    /// Its reply, encoded.
    reply: RefCell<Vec<u8>>,
    outcome: Cell<Outcome>,
    /// A panic of the host, stored while the run leaves Lua, which cannot unwind it.
    panic: Cell<Option<Box<dyn Any + Send>>>,
    /// The script has asked for RESP3.
    pub(crate) is_resp3: Cell<bool>,
    /// The host has killed the script; every Lua instruction fails from now on.
    pub(crate) is_killed: Cell<bool>,
    memory_bytes_max: usize,
    /// Memory in use after the last collection that [`Line::make_room`] has made.
    collected_at_bytes: Cell<usize>,
    /// The results of a library function.
    results: RefCell<Results>,
    /// Addresses of our C functions, which add a stack frame that scripts must not see.
    natives: RefCell<Vec<usize>>,
}

/// The outcome of a command.
#[derive(Default)]
enum Outcome {
    #[default]
    Replied,
    /// It was not called.
    Refused(&'static str),
}

// SAFETY: mlua's non-atomic reference counts cover only the interpreters and their values. The engine owns
// all of them and they move with it: neither replies nor errors hold any.
unsafe impl Send for Engine {}

impl Line {
    /// Creates the [`Line`] of an interpreter.
    pub(crate) fn install(lua: &Lua, memory_bytes_max: usize) -> Rc<Line> {
        let line = Rc::new(Line {
            host: Cell::new(None),
            words: RefCell::default(),
            reply: RefCell::default(),
            outcome: Cell::default(),
            panic: Cell::default(),
            is_resp3: Cell::new(false),
            is_killed: Cell::new(false),
            memory_bytes_max,
            collected_at_bytes: Cell::new(0),
            results: RefCell::default(),
            natives: RefCell::default(),
        });
        lua.set_app_data(Rc::clone(&line));
        line
    }

    /// Borrows the host for one call.
    fn host(&self) -> Option<Lent<'_>> {
        self.host.take().map(|host| Lent { line: self, host })
    }

    /// Asks the host whether the script may continue. Without a host it is killed.
    pub(crate) fn tick(&self) -> Tick {
        self.host().map_or(Tick::Kill, |mut host| host.get().tick())
    }

    /// Collects garbage if `bytes` more might not fit. Lua 5.1 does not collect when an allocation fails, and
    /// its collector alone would let garbage double the memory in use.
    ///
    /// # Safety
    /// `state` runs a function.
    unsafe fn make_room(&self, state: *mut lua_State, bytes: usize) {
        // SAFETY: as for this function; collected values run no script code.
        let used = || unsafe { ffi::lua_gc(state, ffi::LUA_GCCOUNT, 0) } as usize * 1024;
        let before = used();
        let is_short = before + bytes > self.memory_bytes_max / 2;
        if is_short && before + bytes > self.collected_at_bytes.get() + self.memory_bytes_max / 16 {
            // SAFETY: as above.
            unsafe { ffi::lua_gc(state, ffi::LUA_GCCOLLECT, 0) };
            self.collected_at_bytes.set(used());
        }
    }
}

/// The [`Line`] of an interpreter.
pub(crate) fn line(lua: &Lua) -> AppDataRef<'_, Rc<Line>> {
    lua.app_data_ref().expect("every interpreter is made with a line")
}

/// An exclusive borrow of the host, taken out of the [`Line`] until dropped.
struct Lent<'l> {
    line: &'l Line,
    host: NonNull<dyn Host>,
}

impl Lent<'_> {
    fn get(&mut self) -> &mut dyn Host {
        // SAFETY: a line has a pointer only within `with_host`, which borrows the host for as long; and it
        // was taken out of the line, so there is no other reference.
        unsafe { self.host.as_mut() }
    }
}

impl Drop for Lent<'_> {
    fn drop(&mut self) {
        self.line.host.set(Some(self.host));
    }
}

/// Runs `body` while callbacks reach `host`. If the host panics, so does this, once the script has ended.
pub(crate) fn with_host<R>(line: &Line, host: &mut dyn Host, body: impl FnOnce() -> R) -> R {
    /// Takes the host back, whatever happens.
    struct Open<'l>(&'l Line);
    impl Drop for Open<'_> {
        fn drop(&mut self) {
            self.0.host.set(None);
        }
    }
    // SAFETY: only the lifetime changes, and the pointer is cleared before the borrow of the host ends.
    let host =
        unsafe { std::mem::transmute::<NonNull<dyn Host + '_>, NonNull<dyn Host>>(NonNull::from(host)) };
    let open = Open(line);
    line.host.set(Some(host));
    line.is_resp3.set(false);
    line.collected_at_bytes.set(0);
    let result = body();
    drop(open);
    match line.panic.take() {
        Some(panic) => resume_unwind(panic),
        None => result,
    }
}

/// Whether a run is in progress.
pub(crate) fn is_open(lua: &Lua) -> bool {
    line(lua).host.get().is_some()
}

/// Calls the host. Fails if no script is running, as when a function kept from an earlier run is called.
pub(crate) fn ask<R>(lua: &Lua, question: impl FnOnce(&mut dyn Host) -> R) -> Result<R> {
    let line = line(lua);
    let mut host = line.host().ok_or_else(|| Raised::new(NO_RUN).raise())?;
    Ok(question(host.get()))
}

const PANICKED: &str = "the command has failed in a way that must not happen";
const NO_RUN: &str = "redis.call/pcall can only be called inside a script invocation";
pub(crate) const NO_WORDS: &str = "Please specify at least one argument for this redis lib call";
pub(crate) const NO_TEXT: &str = "Lua redis lib command arguments must be strings or integers";

/// The last command's reply, where [`command`] leaves it to a callback. An error if it was refused.
pub(crate) fn outcome(lua: &Lua) -> std::result::Result<Value, Raised> {
    let line = line(lua);
    match line.outcome.take() {
        Outcome::Refused(text) => Err(Raised::new(text)),
        Outcome::Replied => match protocol::decode(&line.reply.borrow()) {
            Ok(reply) => Ok(reply.map_or(Value::Null, |(value, _)| value)),
            Err(_) => {
                Err(Raised::new("a script cannot take this reply: it is nested too deeply or too large"))
            }
        },
    }
}

/// Whether a function is one of our C functions.
pub(crate) fn is_native(lua: &Lua, function: &Function) -> bool {
    let mut address = 0;
    // SAFETY: the function is on the stack.
    let asked = unsafe {
        lua.exec_raw::<()>(function, |state| {
            address = ffi::lua_tocfunction(state, 1).map_or(0, |function| function as usize);
        })
    };
    asked.is_ok() && line(lua).natives.borrow().contains(&address)
}

/// Makes a Lua closure from a C function and its upvalues.
fn closure(lua: &Lua, native: lua_CFunction, upvalues: impl IntoLuaMulti, count: c_int) -> Result<Function> {
    let line = line(lua);
    let mut natives = line.natives.borrow_mut();
    if !natives.contains(&(native as usize)) {
        natives.push(native as usize);
    }
    // SAFETY: `count` values are on the stack.
    unsafe { lua.exec_raw(upvalues, |state| ffi::lua_pushcclosure(state, native, count)) }
}

/// Makes a function that calls a command. It calls `finish`, without arguments, for any non-plain reply.
pub(crate) fn command_function(lua: &Lua, finish: Function) -> Result<Function> {
    let address = LightUserData(std::ptr::from_ref::<Line>(&line(lua)).cast_mut().cast());
    // The `Line` does not move until the interpreter is closed, after which no function is called.
    closure(lua, command, (address, finish), 2)
}

/// Wraps Lua's own `unpack`.
pub(crate) fn unpack_function(lua: &Lua, native: Function) -> Result<Function> {
    closure(lua, unpack, native, 1)
}

/// `unpack`, refusing ranges that overflow Lua's own. That one counts in C's `int`; compilers assume no
/// overflow and drop its check, so it would write past the end of its stack.
///
/// # Safety
/// For Lua to call, with the upvalue of [`unpack_function`].
unsafe extern "C-unwind" fn unpack(state: *mut lua_State) -> c_int {
    // SAFETY: only reads arguments; there is nothing to drop when `luaL_error` or Lua's own function
    // longjmps. That function runs as if it had been called directly.
    unsafe {
        let int = |index, absent| match ffi::lua_type(state, index) {
            ffi::LUA_TNONE | ffi::LUA_TNIL => absent,
            _ => i64::from(number::truncate(ffi::lua_tonumber(state, index)) as c_int),
        };
        let len = if ffi::lua_type(state, 1) == ffi::LUA_TTABLE { ffi::lua_rawlen(state, 1) } else { 0 };
        if int(3, len as i64) - int(2, 1) >= STACK_SLOTS_MAX {
            return ffi::luaL_error(state, c"too many results to unpack".as_ptr());
        }
        match ffi::lua_tocfunction(state, ffi::lua_upvalueindex(1)) {
            Some(native) => native(state),
            None => 0,
        }
    }
}

/// Makes an iterator from a function and three values: it calls the function with them, and the first result
/// replaces the third value. No result ends the iteration.
pub(crate) fn iterator_function(lua: &Lua) -> Result<Function> {
    closure(lua, iterate, (), 0)?;
    closure(lua, make_iterator, (), 0)
}

/// # Safety
/// For Lua to call, with four arguments.
unsafe extern "C-unwind" fn make_iterator(state: *mut lua_State) -> c_int {
    // SAFETY: the arguments become the upvalues that `iterate` expects.
    unsafe {
        ffi::lua_settop(state, 4);
        ffi::lua_pushcclosure(state, iterate, 4);
    }
    1
}

/// # Safety
/// For Lua to call, with the upvalues of [`make_iterator`].
unsafe extern "C-unwind" fn iterate(state: *mut lua_State) -> c_int {
    // SAFETY: there is nothing to drop when a Lua function longjmps.
    unsafe {
        ffi::lua_settop(state, 0);
        (1..=4).for_each(|place| ffi::lua_pushvalue(state, ffi::lua_upvalueindex(place)));
        ffi::lua_call(state, 3, ffi::LUA_MULTRET);
        let count = ffi::lua_gettop(state);
        if count > 0 {
            ffi::lua_pushvalue(state, 1);
            ffi::lua_replace(state, ffi::lua_upvalueindex(4));
        }
        (count - 1).max(0)
    }
}

/// Wraps a table function that bypasses metatables, using `ours` where that matters. `next` is for `pairs`.
pub(crate) fn table_function(
    lua: &Lua,
    native: Function,
    ours: Function,
    next: &Function,
    arguments: usize,
) -> Result<Function> {
    closure(lua, on_table, (next, native, ours, arguments), 4)
}

/// Runs Lua's own function if it has the usual argument count and a table without a metatable (read-only
/// tables have one). Any other call goes to ours.
///
/// # Safety
/// For Lua to call, with the upvalues of [`table_function`].
unsafe extern "C-unwind" fn on_table(state: *mut lua_State) -> c_int {
    // SAFETY: there is nothing to drop when a Lua function longjmps. Lua's own function runs as if called
    // directly; of those only `pairs` has an upvalue, which is the first.
    unsafe {
        let usual = ffi::lua_tonumber(state, ffi::lua_upvalueindex(4));
        let count = ffi::lua_gettop(state);
        if f64::from(count) == usual
            && ffi::lua_type(state, 1) == ffi::LUA_TTABLE
            && ffi::lua_getmetatable(state, 1) == 0
            && let Some(native) = ffi::lua_tocfunction(state, ffi::lua_upvalueindex(2))
        {
            return native(state);
        }
        ffi::lua_settop(state, count);
        ffi::lua_pushvalue(state, ffi::lua_upvalueindex(3));
        ffi::lua_insert(state, 1);
        ffi::lua_call(state, count, ffi::LUA_MULTRET);
        ffi::lua_gettop(state)
    }
}

/// `redis.call` and `redis.pcall`.
///
/// # Safety
/// For Lua to call, with the upvalues of [`command_function`].
unsafe extern "C-unwind" fn command(state: *mut lua_State) -> c_int {
    // SAFETY: the first upvalue is the address of the `Line`, which outlives this function. Lua may longjmp
    // past destructors: all is dropped before `push` and `lua_call`, and `call_host` never longjmps.
    unsafe {
        let line = &*ffi::lua_touserdata(state, ffi::lua_upvalueindex(1)).cast::<Line>();
        if call_host(line, state) {
            // Nothing changes the reply before the next command.
            let mut reply: &[u8] = &*line.reply.as_ptr();
            if lua_isstatement(state) != 0 && !reply.starts_with(b"-") {
                return 0;
            }
            if push(state, &mut reply, 0) {
                return 1;
            }
        }
        ffi::lua_settop(state, 0);
        ffi::lua_pushvalue(state, ffi::lua_upvalueindex(2));
        ffi::lua_call(state, 0, 1);
        1
    }
}

/// Runs the running function's arguments as a command; returns whether [`push`] can convert the reply.
///
/// # Safety
/// `state` runs a function.
unsafe fn call_host(line: &Line, state: *mut lua_State) -> bool {
    let run = || {
        // SAFETY: as for this function.
        unsafe { take_words(&mut line.words.borrow_mut(), state) }?;
        let mut host = line.host().ok_or(NO_RUN)?;
        let mut reply = line.reply.borrow_mut();
        reply.clear();
        reply.shrink_to(REPLY_BYTES_KEPT_MAX);
        let version = if line.is_resp3.get() { Version::Resp3 } else { Version::Resp2 };
        let (words, out) = (line.words.borrow(), &mut Reply::new(&mut reply, version));
        // SAFETY: as for this function, within which the host returns.
        host.get().call_from(&|| unsafe { call_site(state) }, &words.slices(), out);
        Ok(version == Version::Resp2 && reply.len() <= PLAIN_BYTES_MAX)
    };
    let (outcome, is_plain) = match catch_unwind(AssertUnwindSafe(run)) {
        Ok(Ok(is_plain)) => (Outcome::Replied, is_plain),
        Ok(Err(text)) => (Outcome::Refused(text), false),
        Err(panic) => {
            line.panic.set(Some(panic));
            (Outcome::Refused(PANICKED), false)
        }
    };
    line.outcome.set(outcome);
    // SAFETY: as for this function; asks for a number.
    let kilobytes = unsafe { ffi::lua_gc(state, ffi::LUA_GCCOUNT, 0) };
    is_plain && usize::try_from(kilobytes).is_ok_and(|used| used < line.memory_bytes_max / 2 / 1024)
}

/// Where the running function was called.
///
/// # Safety
/// `state` runs a C function.
unsafe fn call_site(state: *mut lua_State) -> CallSite {
    let (mut id, mut number) = (0, 0.0);
    // SAFETY: as for this function; both only read.
    let outcome = unsafe {
        if lua_isstatement(state) != 0 {
            return CallSite { id, usage: Usage::Discarded };
        }
        lua_callsite(state, &raw mut id, &raw mut number)
    };
    CallSite { id, usage: Usage::of_test(outcome, number) }
}

/// Copies the arguments of the running function.
///
/// # Safety
/// `state` runs a function.
unsafe fn take_words(words: &mut Words, state: *mut lua_State) -> std::result::Result<(), &'static str> {
    words.clear();
    // SAFETY: only existing arguments are read, and a string's bytes stay in place while it is an argument.
    // Lua is not asked to convert a number to text, which would allocate.
    unsafe {
        let count = ffi::lua_gettop(state);
        if count == 0 {
            return Err(NO_WORDS);
        }
        for index in 1..=count {
            match ffi::lua_type(state, index) {
                ffi::LUA_TSTRING => words.push(|out| out.extend_from_slice(text_at(state, index))),
                ffi::LUA_TNUMBER => words.push_number(ffi::lua_tonumber(state, index)),
                _ => return Err(NO_TEXT),
            }
        }
    }
    Ok(())
}

/// The string at a stack index.
///
/// # Safety
/// The value is a string, and stays on the stack, or in a table on it, while the text is in use.
unsafe fn text_at<'a>(state: *mut lua_State, index: c_int) -> &'a [u8] {
    let mut len = 0;
    // SAFETY: as for this function; Lua allocates nothing for what is a string already.
    unsafe {
        let bytes = ffi::lua_tolstring(state, index, &raw mut len).cast::<u8>();
        std::slice::from_raw_parts(bytes, len)
    }
}

/// Pushes a copy of `text`.
///
/// # Safety
/// As for [`push`].
#[inline]
unsafe fn push_text(state: *mut lua_State, text: &[u8]) {
    // The address of an empty slice is not valid in C.
    let bytes = if text.is_empty() { c"".as_ptr() } else { text.as_ptr().cast() };
    // SAFETY: as for this function.
    unsafe { ffi::lua_pushlstring_(state, bytes, text.len()) };
}

/// Pushes the value at the start of `rest` as a Lua value, and advances `rest`. Returns false if it is not a
/// plain value; something may have been pushed by then.
///
/// # Safety
/// `state` runs a function, and no Rust frame above it has anything to drop: an allocation may fail here.
unsafe fn push(state: *mut lua_State, rest: &mut &[u8], depth: usize) -> bool {
    let Ok(Some((item, len))) = protocol::item(rest) else { return false };
    *rest = rest.get(len..).unwrap_or_default();
    // SAFETY: as for this function; each level has two free stack slots. Lua copies the texts.
    unsafe {
        let text = |text| push_text(state, text);
        match item {
            Item::Bulk { kind: b'$', bytes } => text(bytes),
            Item::Line { kind: b':', text } => match protocol::parse_i64(text) {
                Some(value) => ffi::lua_pushnumber(state, value as f64),
                None => return false,
            },
            Item::Line { kind: b'+', text: status } => {
                ffi::lua_createtable(state, 0, 1);
                text(status);
                ffi::lua_setfield(state, -2, c"ok".as_ptr());
            }
            Item::Null | Item::NullArray => ffi::lua_pushboolean(state, 0),
            Item::Aggregate { kind: b'*', values } if depth < PLAIN_DEPTH_MAX => {
                ffi::lua_createtable(state, values as c_int, 0);
                for index in 1..=values {
                    if !push(state, rest, depth + 1) {
                        return false;
                    }
                    ffi::lua_rawseti(state, -2, index as ffi::lua_Integer);
                }
            }
            _ => return false,
        }
    }
    true
}

const _: () =
    assert!(!std::mem::needs_drop::<std::result::Result<Option<(Item<'_>, usize)>, protocol::DecodeError>>());
