//! The table `redis` of scripts and functions.

use crate::arguments::Arguments;
use crate::bridge::{self, NO_TEXT, NO_WORDS};
use crate::raise::Reply;
use crate::session::Words;
use crate::{Level, Settings, memory, number, reply};
use mlua::{Lua, MultiValue, Result, Table, Value as LuaValue};
use protocol::Value;

const REPL_AOF: i64 = 1;
const REPL_REPLICA: i64 = 2;

/// The table as commands and functions see it. Only EVAL has the functions of the debugger.
pub(crate) fn table(lua: &Lua, settings: &Settings, is_eval: bool) -> Result<Table> {
    let table = lua.create_table()?;
    add_log(lua, &table)?;
    add_version(&table, settings)?;
    for (name, flags) in [
        ("REPL_NONE", 0),
        ("REPL_AOF", REPL_AOF),
        ("REPL_SLAVE", REPL_REPLICA),
        ("REPL_REPLICA", REPL_REPLICA),
        ("REPL_ALL", REPL_AOF | REPL_REPLICA),
    ] {
        table.raw_set(name, flags)?;
    }
    for (name, raises) in [("call", true), ("pcall", false)] {
        let finish = memory::callback(lua, move |lua, ()| finish_call(lua, raises))?;
        table.raw_set(name, bridge::command_function(lua, finish)?)?;
    }
    table.raw_set("acl_check_cmd", memory::callback(lua, acl_check)?)?;
    table.raw_set("setresp", memory::callback(lua, set_resp)?)?;
    table.raw_set("set_repl", memory::callback(lua, set_repl)?)?;
    table.raw_set("sha1hex", memory::callback(lua, sha1hex)?)?;
    table.raw_set("error_reply", memory::callback(lua, error_reply)?)?;
    table.raw_set("status_reply", memory::callback(lua, status_reply)?)?;
    if is_eval {
        table.raw_set("breakpoint", memory::callback(lua, |_, _: MultiValue| Ok(false))?)?;
        table.raw_set("debug", memory::callback(lua, |_, _: MultiValue| Ok(()))?)?;
        table.raw_set("replicate_commands", memory::callback(lua, |_, _: MultiValue| Ok(true))?)?;
    }
    Ok(table)
}

/// `redis.log` and its levels, which a library has while it loads, too.
pub(crate) fn add_log(lua: &Lua, table: &Table) -> Result<()> {
    table.raw_set("log", memory::callback(lua, log)?)?;
    for (name, level) in [
        ("LOG_DEBUG", Level::Debug),
        ("LOG_VERBOSE", Level::Verbose),
        ("LOG_NOTICE", Level::Notice),
        ("LOG_WARNING", Level::Warning),
    ] {
        table.raw_set(name, level as i64)?;
    }
    Ok(())
}

/// Sets the Redis version that scripts see.
pub(crate) fn add_version(table: &Table, settings: &Settings) -> Result<()> {
    table.raw_set("REDIS_VERSION", settings.version)?;
    table.raw_set("REDIS_VERSION_NUM", settings.version_number())
}

/// Finishes `redis.call` and, without `raises`, `redis.pcall`, where the bridge cannot.
fn finish_call(lua: &Lua, raises: bool) -> Result<LuaValue> {
    match bridge::outcome(lua) {
        Err(refused) if raises => Err(refused.raise()),
        Err(refused) => Ok(LuaValue::Table(refused.into_table(lua)?)),
        Ok(Value::Error(text)) if raises => Err(Reply::from_text(&text, true).raise()),
        Ok(reply) => reply::to_lua(lua, reply, bridge::line(lua).is_resp3.get()),
    }
}

fn acl_check(lua: &Lua, arguments: MultiValue) -> Result<bool> {
    let mut words = Words::default();
    for argument in &arguments {
        match argument {
            LuaValue::String(text) => words.push(|out| out.extend_from_slice(&text.as_bytes())),
            LuaValue::Integer(value) => words.push_number(*value as f64),
            LuaValue::Number(value) => words.push_number(*value),
            _ => return Err(Reply::new(NO_TEXT).raise()),
        }
    }
    if arguments.is_empty() {
        return Err(Reply::new(NO_WORDS).raise());
    }
    bridge::ask(lua, |host| host.acl_check(&words.slices()))?
        .ok_or_else(|| Reply::new("Invalid command passed to redis.acl_check_cmd()").raise())
}

fn log(lua: &Lua, arguments: MultiValue) -> Result<()> {
    if arguments.len() < 2 {
        return Err(Reply::new("redis.log() requires two arguments or more.").raise());
    }
    let mut arguments = arguments.into_iter();
    let level = arguments.next().unwrap_or(LuaValue::Nil);
    let Some(level) = lua.coerce_number(level)? else {
        return Err(Reply::new("First argument must be a number (log level).").raise());
    };
    let level = usize::try_from(number::truncate(level) as i32).ok().and_then(|level| Level::ALL.get(level));
    let Some(level) = level else {
        return Err(Reply::new("Invalid debug level.").raise());
    };
    let mut line = Vec::new();
    for (index, argument) in arguments.enumerate() {
        if let Some(text) = lua.coerce_string(argument)? {
            if index > 0 {
                line.push(b' ');
            }
            line.extend_from_slice(&text.as_bytes());
        }
    }
    bridge::ask(lua, |host| host.log(*level, &line))
}

fn set_resp(lua: &Lua, arguments: MultiValue) -> Result<()> {
    if arguments.len() != 1 {
        return Err(Reply::new("redis.setresp() requires one argument.").raise());
    }
    match first_int(lua, arguments)? {
        2 => bridge::line(lua).is_resp3.set(false),
        3 => bridge::line(lua).is_resp3.set(true),
        _ => return Err(Reply::new("RESP version must be 2 or 3.").raise()),
    }
    Ok(())
}

fn set_repl(lua: &Lua, arguments: MultiValue) -> Result<()> {
    if arguments.len() != 1 {
        return Err(Reply::new("redis.set_repl() requires two arguments.").raise());
    }
    if i64::from(first_int(lua, arguments)?) & !(REPL_AOF | REPL_REPLICA) != 0 {
        let text = "Invalid replication flags. Use REPL_AOF, REPL_REPLICA, REPL_ALL or REPL_NONE.";
        return Err(Reply::new(text).raise());
    }
    Ok(())
}

/// `lua_tonumber` truncated to an integer; zero for a non-number.
fn first_int(lua: &Lua, mut arguments: MultiValue) -> Result<i32> {
    let number = lua.coerce_number(arguments.pop_front().unwrap_or(LuaValue::Nil))?;
    Ok(number::truncate(number.unwrap_or(0.0)) as i32)
}

fn sha1hex(lua: &Lua, arguments: MultiValue) -> Result<LuaValue> {
    if arguments.len() != 1 {
        return Err(Reply::new("wrong number of arguments").raise());
    }
    let arguments = Arguments::new(lua, arguments);
    // A non-string counts as the empty string, as in Redis.
    let digest = match arguments.get(1) {
        Some(LuaValue::String(_) | LuaValue::Integer(_) | LuaValue::Number(_)) => {
            crate::script::sha1_hex(&arguments.string(1)?.as_bytes())
        }
        _ => crate::script::sha1_hex(b""),
    };
    Ok(LuaValue::String(lua.create_string(digest)?))
}

fn error_reply(lua: &Lua, arguments: MultiValue) -> Result<Table> {
    match single_string(&arguments) {
        Some(text) => Reply::from_text(text.strip_prefix(b"-").unwrap_or(&text), false),
        None => Reply::new("wrong number or type of arguments"),
    }
    .into_table(lua)
}

fn status_reply(lua: &Lua, arguments: MultiValue) -> Result<Table> {
    match single_string(&arguments) {
        Some(text) => {
            let table = lua.create_table()?;
            table.raw_set("ok", lua.create_string(text)?)?;
            Ok(table)
        }
        None => Reply::new("wrong number or type of arguments").into_table(lua),
    }
}

fn single_string(arguments: &MultiValue) -> Option<Vec<u8>> {
    match arguments.front() {
        Some(LuaValue::String(text)) if arguments.len() == 1 => Some(text.as_bytes().to_vec()),
        _ => None,
    }
}
