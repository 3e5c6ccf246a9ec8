//! Saves the local variables of a library, so that a run on wrong guesses leaves no trace in them.

#![allow(unsafe_code)]

use mlua::ffi::{self, lua_State};
use mlua::{Function, Lua, Result, Table};
use std::ffi::c_int;

const CODE: &str = include_str!("checkpoint.lua");
/// Most fields and upvalues that are saved. Each transaction that calls the library pays for them.
const VALUES_MAX: u32 = 10_000;

/// The function of `checkpoint.lua`, for an interpreter with these globals.
pub(crate) fn saver(lua: &Lua, globals: &Table) -> Result<Function> {
    let (next, kind): (Function, Function) = (globals.raw_get("next")?, globals.raw_get("type")?);
    // SAFETY: only that code gets them, and it passes a function or a table as each of them asks.
    let native = |function| unsafe { lua.create_c_function(function) };
    let (upvalues, metatables) =
        ((native(get_upvalue)?, native(set_upvalue)?), (native(get_metatable)?, native(set_metatable)?));
    lua.load(CODE).set_name("=(checkpoint)").call((
        VALUES_MAX,
        next,
        kind,
        upvalues.0,
        upvalues.1,
        metatables.0,
        metatables.1,
    ))
}

/// Of a function and a number: the upvalue and true, if there is one.
unsafe extern "C-unwind" fn get_upvalue(state: *mut lua_State) -> c_int {
    // SAFETY: Lua calls it with the two arguments, and with room for the results.
    unsafe {
        if ffi::lua_getupvalue(state, 1, ffi::lua_tonumber(state, 2) as c_int).is_null() {
            return 0;
        }
        ffi::lua_pushboolean(state, 1);
    }
    2
}

/// Of a function, a number and a value: whether the function has that upvalue.
unsafe extern "C-unwind" fn set_upvalue(state: *mut lua_State) -> c_int {
    // SAFETY: Lua calls it with the three arguments, and with room for the result.
    unsafe {
        let is_set = !ffi::lua_setupvalue(state, 1, ffi::lua_tonumber(state, 2) as c_int).is_null();
        ffi::lua_pushboolean(state, c_int::from(is_set));
    }
    1
}

/// Of a table, whatever its `__metatable` says.
unsafe extern "C-unwind" fn get_metatable(state: *mut lua_State) -> c_int {
    // SAFETY: Lua calls it with the table, and with room for the result.
    unsafe { ffi::lua_getmetatable(state, 1) }
}

/// Of a table, and a table or nil.
unsafe extern "C-unwind" fn set_metatable(state: *mut lua_State) -> c_int {
    // SAFETY: Lua calls it with the two arguments.
    unsafe { ffi::lua_setmetatable(state, 1) };
    0
}
