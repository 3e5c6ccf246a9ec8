//! The library `cjson`: Lua CJSON 2.1.0 as Redis carries it, its settings and error texts included.
//!
//! Every table that `cjson.new` returns has settings of its own. Those of the global table return to their
//! defaults before each run: in Redis they outlive a script, which among several engines would make a
//! script's result depend on the thread that it runs on.

mod config;
mod decode;
mod encode;

use crate::bridge::native;
use crate::memory;
use config::Config;
use mlua::{Lua, MultiValue, Result, Table, Value};
use std::cell::Cell;
use std::rc::Rc;

/// The settings of one `cjson` table, shared by its functions.
#[derive(Clone, Default)]
pub(crate) struct Settings(Rc<Cell<Config>>);

impl Settings {
    /// Back to the defaults.
    pub(crate) fn reset(&self) {
        self.0.set(Config::default());
    }
}

/// A table of the library's functions, under `settings`.
pub(crate) fn table(lua: &Lua, settings: &Settings) -> Result<Table> {
    let table = lua.create_table()?;
    let held = settings.clone();
    table.raw_set("encode", native::function(lua, move |call| encode::encode(call, held.0.get()))?)?;
    let held = settings.clone();
    table.raw_set("decode", native::function(lua, move |call| decode::decode(call, held.0.get()))?)?;
    for (name, option) in config::OPTIONS {
        let held = settings.clone();
        let function = move |lua: &Lua, values: MultiValue| {
            let mut config = held.0.get();
            let current = option(lua, values, &mut config);
            held.0.set(config);
            current
        };
        table.raw_set(name, memory::callback(lua, function)?)?;
    }
    table.raw_set(
        "new",
        memory::callback(lua, |lua, _: MultiValue| self::table(lua, &Settings::default()))?,
    )?;
    table.raw_set("null", Value::NULL)?;
    table.raw_set("_NAME", "cjson")?;
    table.raw_set("_VERSION", "2.1.0")?;
    Ok(table)
}
