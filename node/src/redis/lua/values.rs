//! How the answers of commands become values of Lua, and these the answer of a script.

use bytes::Bytes;
use mlua::{Error, Lua, LuaString, Table, Value};

use super::Timer;
use crate::redis::commands::number::shortest;
use crate::redis::commands::reply::Reply;

/// How deep tables may be nested in an answer.
const DEPTH_MAX: usize = 32;
/// Larger integers are written like scores.
const INTEGERS_PLAIN_MAX: u64 = 1 << 62;

const INTEGERS_MAX: f64 = 9_223_372_036_854_775_808.0;

/// An argument of a command.
pub(super) fn argument(value: &Value) -> Result<Bytes, Reply> {
    match value {
        Value::String(text) => Ok(Bytes::copy_from_slice(&text.as_bytes())),
        Value::Integer(number) if number.unsigned_abs() <= INTEGERS_PLAIN_MAX => Ok(number.to_string().into()),
        Value::Integer(number) => Ok(shortest(*number as f64).into()),
        // Adding zero turns -0 into 0.
        Value::Number(number) => Ok(shortest(*number + 0.0).into()),
        _ => Err(Reply::error("Lua redis lib command arguments must be strings or integers")),
    }
}

pub(super) fn to_lua(lua: &Lua, timer: &Timer, is_third: bool, reply: Reply) -> mlua::Result<Value> {
    let field = |name: &str, text: String| {
        let table = lua.create_table()?;
        table.raw_set(name, text)?;
        Ok(Value::Table(table))
    };
    match reply {
        Reply::Null | Reply::NullArray if is_third => Ok(Value::Nil),
        Reply::Null | Reply::NullArray => Ok(Value::Boolean(false)),
        Reply::Integer(number) => Ok(Value::Number(number as f64)),
        Reply::Text(text) => lua.create_string(text.0).map(Value::String),
        Reply::Status(text) => field("ok", text),
        Reply::Error(text) => field("err", text),
        Reply::Double(score) if is_third => lua.create_table_from([("double", score)]).map(Value::Table),
        Reply::Double(score) => to_lua(lua, timer, false, Reply::score_text(score)),
        Reply::Scored(scored) if is_third => {
            let pairs = scored.into_iter().map(|pair| Reply::flat(vec![pair]));
            to_lua(lua, timer, true, Reply::Array(pairs.collect()))
        }
        Reply::Scored(scored) => to_lua(lua, timer, false, Reply::flat(scored)),
        Reply::Set(members) if is_third => {
            let set = lua.create_table()?;
            for member in members {
                timer.check()?;
                set.raw_set(to_lua(lua, timer, true, member)?, true)?;
            }
            lua.create_table_from([("set", set)]).map(Value::Table)
        }
        Reply::Array(parts) | Reply::Push(parts) | Reply::Several(parts) | Reply::Set(parts) => {
            let list = lua.create_table_with_capacity(parts.len(), 0)?;
            for (part, at) in parts.into_iter().zip(1..) {
                timer.check()?;
                list.raw_set(at, to_lua(lua, timer, is_third, part)?)?;
            }
            Ok(Value::Table(list))
        }
        Reply::Map(pairs) if is_third => {
            let (table, map) = (lua.create_table()?, lua.create_table()?);
            for (key, value) in pairs {
                timer.check()?;
                map.raw_set(to_lua(lua, timer, true, key)?, to_lua(lua, timer, true, value)?)?;
            }
            table.raw_set("map", map)?;
            Ok(Value::Table(table))
        }
        Reply::Map(pairs) => {
            let parts = pairs.into_iter().flat_map(|(key, value)| [key, value]).collect();
            to_lua(lua, timer, false, Reply::Array(parts))
        }
    }
}

pub(super) fn from_lua(timer: &Timer, value: &Value, depth: usize) -> mlua::Result<Reply> {
    Ok(match value {
        Value::Boolean(true) => Reply::Integer(1),
        Value::Integer(number) => Reply::Integer(*number),
        // What is out of range becomes the lowest number, as on the processors that Redis runs on.
        Value::Number(number) if number.abs() < INTEGERS_MAX => Reply::Integer(*number as i64),
        Value::Number(_) => Reply::Integer(i64::MIN),
        Value::String(text) => Reply::text(&*text.as_bytes()),
        Value::Table(_) if depth > DEPTH_MAX => Reply::error("reached lua stack limit"),
        Value::Table(table) => from_table(timer, table, depth)?,
        _ => Reply::Null,
    })
}

fn from_table(timer: &Timer, table: &Table, depth: usize) -> mlua::Result<Reply> {
    let text = |name: &str| Ok::<_, Error>(table.raw_get::<Value>(name)?.as_string().map(LuaString::to_string_lossy));
    if let Some(error) = text("err")? {
        return Ok(Reply::Error(error));
    }
    if let Some(status) = text("ok")? {
        return Ok(Reply::Status(status));
    }
    // A text, because the client's node may be of a release that cannot decode `Reply::Double`.
    match table.raw_get("double")? {
        Value::Integer(number) => return Ok(Reply::score_text(number as f64)),
        Value::Number(number) => return Ok(Reply::score_text(number)),
        _ => {}
    }
    if let Some(number) = text("big_number")? {
        return Ok(Reply::text(number));
    }
    if let Value::Table(table) = table.raw_get("verbatim_string")?
        && let Value::String(text) = table.raw_get("string")?
    {
        return Ok(Reply::text(&*text.as_bytes()));
    }
    if let Value::Table(map) = table.raw_get("map")? {
        return pairs(timer, &map, |key, value| {
            Ok((from_lua(timer, &key, depth + 1)?, from_lua(timer, &value, depth + 1)?))
        })
        .map(Reply::Map);
    }
    if let Value::Table(set) = table.raw_get("set")? {
        return pairs(timer, &set, |key, _| from_lua(timer, &key, depth + 1)).map(Reply::Array);
    }
    let mut parts = Vec::new();
    loop {
        timer.check()?;
        match table.raw_get::<Value>(parts.len() + 1)? {
            Value::Nil => return Ok(Reply::Array(parts)),
            part => parts.push(from_lua(timer, &part, depth + 1)?),
        }
    }
}

fn pairs<T>(timer: &Timer, table: &Table, make: impl Fn(Value, Value) -> mlua::Result<T>) -> mlua::Result<Vec<T>> {
    let make = |pair: mlua::Result<(Value, Value)>| {
        timer.check()?;
        pair.and_then(|(key, value)| make(key, value))
    };
    table.pairs().map(make).collect()
}
