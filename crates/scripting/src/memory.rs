//! The limit on an interpreter's memory: set while code of Lua runs, lifted while our own does.
//!
//! The limit works inside Lua's allocator, so no instruction escapes it. But while it is set, mlua has to
//! protect each of its own operations against a failed allocation, which doubles the cost of a callback. So
//! callbacks run without it and are checked when they return; those that build much also call [`check`].

use crate::raise;
use crate::session::session;
use mlua::{FromLuaMulti, Function, IntoLuaMulti, Lua, Result};

/// A temporary limit; the previous one is restored on drop.
struct Limit<'a> {
    lua: &'a Lua,
    before: usize,
}

impl<'a> Limit<'a> {
    /// Zero means no limit.
    fn set(lua: &'a Lua, bytes_max: usize) -> Result<Limit<'a>> {
        Ok(Limit { lua, before: lua.set_memory_limit(bytes_max)? })
    }
}

impl Drop for Limit<'_> {
    fn drop(&mut self) {
        let restored = self.lua.set_memory_limit(self.before);
        debug_assert!(restored.is_ok(), "the allocator is mlua's own");
    }
}

/// Runs code of Lua under the interpreter's limit.
pub(crate) fn limited<R>(lua: &Lua, body: impl FnOnce() -> Result<R>) -> Result<R> {
    let bytes_max = session(lua).memory_bytes_max;
    limited_to(lua, bytes_max, body)
}

/// Like [`limited`], with the limit given.
pub(crate) fn limited_to<R>(lua: &Lua, bytes_max: usize, body: impl FnOnce() -> Result<R>) -> Result<R> {
    let _limit = Limit::set(lua, bytes_max)?;
    body()
}

/// A callback for scripts that runs without the limit, which is checked when it returns.
pub(crate) fn callback<A, R>(lua: &Lua, body: impl Fn(&Lua, A) -> Result<R> + 'static) -> Result<Function>
where
    A: FromLuaMulti,
    R: IntoLuaMulti,
{
    lua.create_function(move |lua, arguments: A| {
        let limit = Limit::set(lua, 0)?;
        let result = body(lua, arguments)?;
        if limit.before > 0 && lua.used_memory() > limit.before {
            lua.gc_collect()?;
            check(lua)?;
        }
        Ok(result)
    })
}

/// An error if more memory is in use than the interpreter may have.
pub(crate) fn check(lua: &Lua) -> Result<()> {
    if lua.used_memory() > session(lua).memory_bytes_max { Err(raise::out_of_memory()) } else { Ok(()) }
}
