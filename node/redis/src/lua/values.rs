//! Converts between Redis and Lua: a script's arguments to a command, a reply to a Lua value, and a script's result to a reply.

use bytes::Bytes;
use mlua::{Lua, Table, Value};

use super::meter::{Allowance, Meter};
use crate::commands::number::shortest;
use crate::commands::reply::Reply;
use crate::commands::split::Command;

/// How deep tables may be nested in an answer.
const DEPTH_MAX: usize = 32;
/// Larger integers are written like scores.
const INTEGERS_PLAIN_MAX: u64 = 1 << 62;

/// 2^63, the first float that is no `i64`.
const INTEGERS_MAX: f64 = 9_223_372_036_854_775_808.0;

/// The command that a script has called with `count` words, or the error if they are no command.
pub(super) fn command(meter: &Meter, words: &Table, count: usize) -> mlua::Result<Result<Command, Reply>> {
    if count == 0 {
        return Ok(Err(Reply::error("Please specify at least one argument for this redis lib call")));
    }
    let mut allowance = meter.allowance();
    allowance.take(count * size_of::<Bytes>())?;
    let mut command = Vec::with_capacity(count);
    for at in 1..=count {
        let word: Value = words.raw_get(at)?;
        allowance.take(word.as_string().map_or(0, |text| text.as_bytes().len()))?;
        match argument(&word) {
            Ok(word) => command.push(word),
            Err(invalid) => return Ok(Err(invalid)),
        }
    }
    Ok(Ok(command))
}

fn argument(value: &Value) -> Result<Bytes, Reply> {
    match value {
        Value::String(text) => Ok(Bytes::copy_from_slice(&text.as_bytes())),
        Value::Integer(number) if number.unsigned_abs() <= INTEGERS_PLAIN_MAX => Ok(number.to_string().into()),
        Value::Integer(number) => Ok(shortest(*number as f64).into()),
        // Adding zero turns -0 into 0.
        Value::Number(number) => Ok(shortest(*number + 0.0).into()),
        _ => Err(Reply::error("Lua redis lib command arguments must be strings or integers")),
    }
}

pub(super) fn to_lua(lua: &Lua, meter: &Meter, is_resp3: bool, reply: Reply) -> mlua::Result<Value> {
    let field = |name: &str, text: String| {
        let table = lua.create_table()?;
        table.raw_set(name, text)?;
        Ok(Value::Table(table))
    };
    match reply {
        Reply::Null | Reply::NullArray if is_resp3 => Ok(Value::Nil),
        Reply::Null | Reply::NullArray => Ok(Value::Boolean(false)),
        Reply::Integer(number) => Ok(Value::Number(number as f64)),
        Reply::Text(text) => lua.create_string(text.0).map(Value::String),
        Reply::Status(text) => field("ok", text),
        Reply::Error(text) => field("err", text),
        Reply::Double(score) if is_resp3 => lua.create_table_from([("double", score)]).map(Value::Table),
        Reply::Double(score) => to_lua(lua, meter, false, Reply::score_string(score)),
        Reply::Scored(scored) if is_resp3 => {
            let pairs = scored.into_iter().map(|pair| Reply::flat(vec![pair]));
            to_lua(lua, meter, true, Reply::Array(pairs.collect()))
        }
        Reply::Scored(scored) => to_lua(lua, meter, false, Reply::flat(scored)),
        Reply::Set(members) if is_resp3 => {
            let set = lua.create_table()?;
            for member in members {
                meter.check()?;
                set.raw_set(to_lua(lua, meter, true, member)?, true)?;
            }
            lua.create_table_from([("set", set)]).map(Value::Table)
        }
        Reply::Array(parts) | Reply::Push(parts) | Reply::Several(parts) | Reply::Set(parts) => {
            let list = lua.create_table_with_capacity(parts.len(), 0)?;
            for (part, at) in parts.into_iter().zip(1..) {
                meter.check()?;
                list.raw_set(at, to_lua(lua, meter, is_resp3, part)?)?;
            }
            Ok(Value::Table(list))
        }
        Reply::Map(pairs) if is_resp3 => {
            let table = lua.create_table()?;
            let map = lua.create_table()?;
            for (key, value) in pairs {
                meter.check()?;
                map.raw_set(to_lua(lua, meter, true, key)?, to_lua(lua, meter, true, value)?)?;
            }
            table.raw_set("map", map)?;
            Ok(Value::Table(table))
        }
        Reply::Map(pairs) => {
            let parts = pairs.into_iter().flat_map(|(key, value)| [key, value]).collect();
            to_lua(lua, meter, false, Reply::Array(parts))
        }
    }
}

/// Builds the answer of a script.
pub(super) struct ReplyBuilder<'a> {
    meter: &'a Meter,
    allowance: Allowance,
}

impl<'a> ReplyBuilder<'a> {
    pub(super) fn new(meter: &'a Meter) -> Self {
        Self { meter, allowance: meter.allowance() }
    }

    pub(super) fn convert(&mut self, value: &Value, depth: usize) -> mlua::Result<Reply> {
        self.allowance.take(size_of::<Reply>())?;
        Ok(match value {
            Value::Boolean(true) => Reply::Integer(1),
            Value::Integer(number) => Reply::Integer(*number),
            // What is out of range becomes the lowest number, as on the CPUs that Redis runs on.
            Value::Number(number) if number.abs() < INTEGERS_MAX => Reply::Integer(*number as i64),
            Value::Number(_) => Reply::Integer(i64::MIN),
            Value::String(text) => {
                self.allowance.take(text.as_bytes().len())?;
                Reply::text(&*text.as_bytes())
            }
            Value::Table(_) if depth > DEPTH_MAX => Reply::error("reached lua stack limit"),
            Value::Table(table) => self.table(table, depth)?,
            _ => Reply::Null,
        })
    }

    fn table(&mut self, table: &Table, depth: usize) -> mlua::Result<Reply> {
        if let Some(error) = self.line(table, "err")? {
            return Ok(Reply::Error(error));
        }
        if let Some(status) = self.line(table, "ok")? {
            return Ok(Reply::Status(status));
        }
        // A string, because the client's node may be of a release that cannot decode `Reply::Double`.
        match table.raw_get("double")? {
            Value::Integer(number) => return Ok(Reply::score_string(number as f64)),
            Value::Number(number) => return Ok(Reply::score_string(number)),
            _ => {}
        }
        if let Some(number) = self.line(table, "big_number")? {
            return Ok(Reply::text(number));
        }
        if let Value::Table(table) = table.raw_get("verbatim_string")?
            && let text @ Value::String(_) = table.raw_get("string")?
        {
            return self.convert(&text, depth);
        }
        if let Value::Table(map) = table.raw_get("map")? {
            let convert = |pair: mlua::Result<(Value, Value)>| {
                let (key, value) = pair?;
                Ok((self.element(&key, depth)?, self.element(&value, depth)?))
            };
            return map.pairs().map(convert).collect::<mlua::Result<_>>().map(Reply::Map);
        }
        if let Value::Table(set) = table.raw_get("set")? {
            let members = set.pairs::<Value, Value>().map(|pair| self.element(&pair?.0, depth));
            return members.collect::<mlua::Result<_>>().map(Reply::Array);
        }
        let mut parts = Vec::new();
        loop {
            match table.raw_get::<Value>(parts.len() + 1)? {
                Value::Nil => return Ok(Reply::Array(parts)),
                part => parts.push(self.element(&part, depth)?),
            }
        }
    }

    /// Converts an element of a table at this depth.
    fn element(&mut self, value: &Value, depth: usize) -> mlua::Result<Reply> {
        self.meter.check()?;
        self.convert(value, depth + 1)
    }

    /// A field of a table as UTF-8, if it is a string.
    fn line(&mut self, table: &Table, name: &str) -> mlua::Result<Option<String>> {
        let Value::String(text) = table.raw_get(name)? else { return Ok(None) };
        // An invalid byte becomes a replacement character.
        self.allowance.take(text.as_bytes().len() * char::REPLACEMENT_CHARACTER.len_utf8())?;
        Ok(Some(text.to_string_lossy()))
    }
}
