//! Replies of commands as values of Lua, and values of Lua as replies to clients.

use crate::bridge::native::{Call, Fault, Seen};
use crate::raise::{self, Reply};
use crate::{REPLY_DEPTH_MAX, number};
use mlua::{BString, Lua, Result, Table, Value as LuaValue};
use protocol::Value;

/// The value that a script sees of a reply. Errors become tables with a field `err`.
///
/// Without `is_resp3` a reply is shown in the form of RESP2, whatever form it has.
pub(crate) fn to_lua(lua: &Lua, reply: Value, is_resp3: bool) -> Result<LuaValue> {
    match reply {
        Value::Simple(text) => field(lua, "ok", BString::from(text)),
        Value::Error(text) => Ok(LuaValue::Table(Reply::from_text(&text, true).into_table(lua)?)),
        Value::Integer(value) => Ok(LuaValue::Number(value as f64)),
        Value::Bulk(bytes) => string(lua, &bytes),
        Value::Null | Value::NullArray if is_resp3 => Ok(LuaValue::Nil),
        Value::Null | Value::NullArray => Ok(LuaValue::Boolean(false)),
        Value::Array(values) | Value::Push(values) => array(lua, values, is_resp3),
        Value::Attribute { value, .. } => to_lua(lua, *value, is_resp3),
        other if is_resp3 => to_lua_resp3(lua, other),
        Value::Map(pairs) => {
            let flat = pairs.into_iter().flat_map(|(key, value)| [key, value]).collect();
            array(lua, flat, is_resp3)
        }
        Value::Set(values) => array(lua, values, is_resp3),
        Value::Double(value) => {
            let mut text = Vec::new();
            protocol::format_double(value, &mut text);
            string(lua, &text)
        }
        Value::Boolean(value) => Ok(LuaValue::Number(if value { 1.0 } else { 0.0 })),
        Value::BigNumber(text) | Value::Verbatim { text, .. } => string(lua, &text),
    }
}

/// The types that only RESP3 has.
fn to_lua_resp3(lua: &Lua, reply: Value) -> Result<LuaValue> {
    match reply {
        Value::Map(pairs) => {
            let map = lua.create_table()?;
            for (key, value) in pairs {
                set(&map, to_lua(lua, key, true)?, to_lua(lua, value, true)?)?;
            }
            field(lua, "map", map)
        }
        Value::Set(values) => {
            let set_table = lua.create_table()?;
            for value in values {
                set(&set_table, to_lua(lua, value, true)?, LuaValue::Boolean(true))?;
            }
            field(lua, "set", set_table)
        }
        Value::Double(value) => field(lua, "double", value),
        Value::Boolean(value) => Ok(LuaValue::Boolean(value)),
        Value::BigNumber(text) => field(lua, "big_number", BString::from(text)),
        Value::Verbatim { format, text } => {
            let verbatim = lua.create_table()?;
            verbatim.raw_set("string", BString::from(text))?;
            verbatim.raw_set("format", BString::from(format.as_slice()))?;
            field(lua, "verbatim_string", verbatim)
        }
        other => to_lua(lua, other, false),
    }
}

/// Sets a field. Keys that Lua tables cannot have are skipped, where Redis would fail the script.
fn set(table: &Table, key: LuaValue, value: LuaValue) -> Result<()> {
    match key {
        LuaValue::Nil => Ok(()),
        LuaValue::Number(number) if number.is_nan() => Ok(()),
        key => table.raw_set(key, value),
    }
}

fn field(lua: &Lua, name: &str, value: impl mlua::IntoLua) -> Result<LuaValue> {
    let table = lua.create_table_with_capacity(0, 1)?;
    table.raw_set(name, value)?;
    Ok(LuaValue::Table(table))
}

fn string(lua: &Lua, bytes: &[u8]) -> Result<LuaValue> {
    Ok(LuaValue::String(lua.create_string(bytes)?))
}

fn array(lua: &Lua, values: Vec<Value>, is_resp3: bool) -> Result<LuaValue> {
    let table = lua.create_table_with_capacity(values.len(), 0)?;
    for (index, value) in values.into_iter().enumerate() {
        match value {
            Value::Bulk(bytes) => table.raw_seti(index + 1, BString::from(bytes))?,
            other => table.raw_seti(index + 1, to_lua(lua, other, is_resp3)?)?,
        }
    }
    Ok(LuaValue::Table(table))
}

/// The fields that give a table another meaning than an array.
#[derive(Clone, Copy)]
enum Field {
    Err = 1,
    Ok,
    Double,
    BigNumber,
    VerbatimString,
    Format,
    String,
    Map,
    Set,
}

/// Their names in a table of Lua's, made once per interpreter.
pub(crate) fn names(lua: &Lua) -> Result<Table> {
    lua.create_sequence_from([
        "err",
        "ok",
        "double",
        "big_number",
        "verbatim_string",
        "format",
        "string",
        "map",
        "set",
    ])
}

/// Turns a script's result (argument 1) into a reply, as `luaReplyToRedisReply`. Argument 2 has the names.
///
/// With `is_resp3` the script has asked for RESP3: its booleans are booleans.
pub(crate) fn to_reply(call: &mut Call<'_>, is_resp3: bool) -> std::result::Result<Value, Fault> {
    let value = call.see(1);
    ToReply { call, is_resp3 }.at_depth(value, 0)
}

struct ToReply<'r, 'a> {
    call: &'r mut Call<'a>,
    is_resp3: bool,
}

impl<'a> ToReply<'_, 'a> {
    fn at_depth(&mut self, value: Seen<'_>, depth: usize) -> std::result::Result<Value, Fault> {
        if depth > REPLY_DEPTH_MAX {
            return Ok(Value::Error(b"ERR reached lua stack limit".to_vec()));
        }
        Ok(match value {
            Seen::Text(text) => Value::Bulk(text.to_vec()),
            Seen::Number(value) => Value::Integer(number::truncate(value)),
            Seen::Boolean(value) if self.is_resp3 => Value::Boolean(value),
            Seen::Boolean(true) => Value::Integer(1),
            Seen::Table => {
                self.call.enter()?;
                let reply = self.table(depth)?;
                self.call.leave();
                reply
            }
            _ => Value::Null,
        })
    }

    fn field(&mut self, field: Field) -> Seen<'a> {
        self.call.field(field as i32)
    }

    /// A table's type follows from its first special field, in Redis's order; else it is an array up to nil.
    fn table(&mut self, depth: usize) -> std::result::Result<Value, Fault> {
        if let Seen::Text(text) = self.field(Field::Err) {
            return Ok(Value::Error(one_line(raise::trim_line_ends(c_string(text)))));
        }
        if let Seen::Text(text) = self.field(Field::Ok) {
            return Ok(Value::Simple(one_line(c_string(text))));
        }
        if let Seen::Number(value) = self.field(Field::Double) {
            return Ok(Value::Double(value));
        }
        if let Seen::Text(text) = self.field(Field::BigNumber) {
            return Ok(Value::BigNumber(one_line(text)));
        }
        if let Seen::Table = self.field(Field::VerbatimString) {
            self.call.enter()?;
            let format = self.field(Field::Format);
            let text = self.field(Field::String);
            self.call.leave();
            if let (Seen::Text(format), Seen::Text(text)) = (format, text) {
                return Ok(Value::Verbatim { format: verbatim_format(format), text: text.to_vec() });
            }
        }
        if let Seen::Table = self.field(Field::Map) {
            return self.map(depth);
        }
        if let Seen::Table = self.field(Field::Set) {
            return self.set(depth);
        }
        let mut values = Vec::new();
        for index in 1.. {
            match self.call.item(index) {
                Seen::Nil => break,
                value => values.push(self.at_depth(value, depth + 1)?),
            }
        }
        Ok(Value::Array(values))
    }

    fn map(&mut self, depth: usize) -> std::result::Result<Value, Fault> {
        self.call.enter()?;
        let mut pairs = Vec::new();
        while self.call.next().is_some() {
            let key = self.call.key();
            let key = self.at_depth(key, depth + 1)?;
            let value = self.call.value();
            pairs.push((key, self.at_depth(value, depth + 1)?));
        }
        self.call.leave();
        Ok(Value::Map(pairs))
    }

    fn set(&mut self, depth: usize) -> std::result::Result<Value, Fault> {
        self.call.enter()?;
        let mut members = Vec::new();
        while self.call.next().is_some() {
            let member = self.call.key();
            members.push(self.at_depth(member, depth + 1)?);
        }
        self.call.leave();
        Ok(Value::Set(members))
    }
}

fn c_string(text: &[u8]) -> &[u8] {
    text.get(..memchr::memchr(0, text).unwrap_or(text.len())).unwrap_or_default()
}

fn one_line(text: &[u8]) -> Vec<u8> {
    text.iter().map(|byte| if matches!(byte, b'\r' | b'\n') { b' ' } else { *byte }).collect()
}

/// The first three bytes, filled up with blanks.
fn verbatim_format(format: &[u8]) -> [u8; 3] {
    let mut three = [b' '; 3];
    for (slot, byte) in three.iter_mut().zip(c_string(format)) {
        *slot = *byte;
    }
    three
}
