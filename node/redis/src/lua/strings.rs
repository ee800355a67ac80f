//! `string.find` and its relatives, and `string.rep`. Lua's own can run for hours, or until the stack is full.

use std::rc::Rc;

use mlua::{Error, FromLuaMulti, IntoLuaMulti, Lua, LuaString, MultiValue, Table, Value};

use super::meter::{Meter, Output};
use crate::commands::pattern::{self, Capture, Found, Problem};

type Values = Result<Vec<Value>, Problem<Error>>;

/// Adds the functions to those for the prelude. Positions begin with 1.
pub(super) fn add(lua: &Lua, host: &Table, meter: &Rc<Meter>) -> mlua::Result<()> {
    add_one(lua, host, meter, "find", find)?;
    add_one(lua, host, meter, "match", matching)?;
    add_one(lua, host, meter, "next", next)?;
    add_one(lua, host, meter, "part", part)?;
    add_one(lua, host, meter, "rep", repeat)?;
    add_one(lua, host, meter, "replace", replace)
}

/// mlua passes the arguments of a function as one tuple.
fn add_one<A: FromLuaMulti + 'static>(
    lua: &Lua,
    host: &Table,
    meter: &Rc<Meter>,
    name: &str,
    run: impl Fn(&Lua, A, &Meter) -> Values + 'static,
) -> mlua::Result<()> {
    let meter = Rc::clone(meter);
    let function = lua.create_function(move |lua, arguments| match run(lua, arguments, &meter) {
        Ok(values) => Ok(MultiValue::from_iter(values)),
        Err(Problem::Pattern(reason)) => (Value::Nil, reason).into_lua_multi(lua),
        Err(Problem::Stopped(problem)) => Err(problem),
    })?;
    host.raw_set(name, function)
}

/// The arguments of `string.find` and `string.match`: the string, the pattern, where to begin, and whether the pattern is plain.
type SearchArguments = (LuaString, LuaString, Option<f64>, Value);

/// `string.find`: the first and the last position, and the captures.
fn find(lua: &Lua, arguments: SearchArguments, meter: &Meter) -> Values {
    let (text, pattern, from, is_plain) = arguments;
    let text = text.as_bytes();
    let pattern = pattern.as_bytes();
    let from = start(from, text.len());
    let position = |at: usize| Value::Number(at as f64);
    let is_plain = !matches!(is_plain, Value::Nil | Value::Boolean(false));
    if is_plain || !pattern.iter().any(|byte| b"^$*+?.([%-".contains(byte)) {
        let found = pattern::find_bytes(&text, &pattern, from, &mut || meter.check())?;
        return Ok(found.map_or(vec![Value::Nil], |at| vec![position(at + 1), position(at + pattern.len())]));
    }
    let (starts, pattern) = pattern::starts(&text, &pattern, from);
    let Some(found) = pattern::find(&text, pattern, starts, &mut || meter.check())? else {
        return Ok(vec![Value::Nil]);
    };
    let mut values = vec![position(found.first + 1), position(found.end)];
    if !found.captures.is_empty() {
        values.extend(captures(lua, &text, &found)?);
    }
    Ok(values)
}

/// `string.match`: the captures.
fn matching(lua: &Lua, arguments: SearchArguments, meter: &Meter) -> Values {
    let (text, pattern, from, _) = arguments;
    let text = text.as_bytes();
    let pattern = pattern.as_bytes();
    let from = start(from, text.len());
    let (starts, pattern) = pattern::starts(&text, &pattern, from);
    let found = pattern::find(&text, pattern, starts, &mut || meter.check())?;
    Ok(found.map_or(Ok(vec![Value::Nil]), |found| captures(lua, &text, &found))?)
}

/// A step of `string.gmatch`: where to continue, and the captures.
fn next(lua: &Lua, arguments: (LuaString, LuaString, Option<usize>), meter: &Meter) -> Values {
    let (text, pattern, from) = arguments;
    let Some(from) = from else { return Ok(Vec::new()) };
    let text = text.as_bytes();
    // `^` is no anchor here.
    let found = pattern::find(&text, &pattern.as_bytes(), from - 1..=text.len(), &mut || meter.check())?;
    let Some(found) = found else { return Ok(Vec::new()) };
    let mut values = vec![Value::Number(after(&found) as f64 + 1.0)];
    values.extend(captures(lua, &text, &found)?);
    Ok(values)
}

/// A step of `string.gsub`: where to copy and to search next, the text before the match, the match, and the captures.
fn part(lua: &Lua, arguments: (LuaString, LuaString, usize, usize), meter: &Meter) -> Values {
    let (text, pattern, copied, from) = arguments;
    let text = text.as_bytes();
    let pattern = pattern.as_bytes();
    let is_over = from > 1 && pattern.starts_with(b"^");
    let (starts, pattern) = pattern::starts(&text, &pattern, from - 1);
    let found = if is_over { None } else { pattern::find(&text, pattern, starts, &mut || meter.check())? };
    let Some(found) = found else { return Ok(Vec::new()) };
    let position = |at: usize| Value::Number(at as f64 + 1.0);
    let between = |first: usize, end: usize| lua.create_string(&text[first..end]).map(Value::String);
    let before = between(copied - 1, found.first)?;
    let whole = between(found.first, found.end)?;
    let mut values = vec![position(found.end), position(after(&found)), before, whole];
    values.extend(captures(lua, &text, &found)?);
    Ok(values)
}

/// `string.gsub` with a replacement string: the new string, and how often the pattern was found.
fn replace(lua: &Lua, arguments: (LuaString, LuaString, LuaString, Option<f64>), meter: &Meter) -> Values {
    let (text, pattern, new, most) = arguments;
    let text = text.as_bytes();
    let pattern = pattern.as_bytes();
    let new = new.as_bytes();
    let most = if pattern.starts_with(b"^") { most.unwrap_or(1.0).min(1.0) } else { most.unwrap_or(f64::INFINITY) };
    let mut out = meter.output();
    let mut count = 0.0;
    let mut copied = 0;
    let mut from = 0;
    while count < most {
        meter.check()?;
        let (starts, pattern) = pattern::starts(&text, &pattern, from);
        let Some(found) = pattern::find(&text, pattern, starts, &mut || meter.check())? else { break };
        out.push(&text[copied..found.first])?;
        expand(&mut out, &text, &found, &new)?;
        copied = found.end;
        from = after(&found);
        count += 1.0;
    }
    out.push(&text[copied..])?;
    Ok(vec![Value::String(lua.create_string(out.into_bytes())?), Value::Number(count)])
}

/// Appends a replacement, in which `%1` is the first capture and `%0` the whole match.
fn expand(out: &mut Output, text: &[u8], found: &Found, new: &[u8]) -> Result<(), Problem<Error>> {
    let mut bytes = new.iter();
    while let Some(byte) = bytes.next() {
        if *byte != b'%' {
            out.push(&[*byte])?;
            continue;
        }
        let escaped = bytes.next().copied().unwrap_or_default();
        let whole = Capture::Text(found.first, found.end);
        let capture = match escaped {
            b'0' => whole,
            b'1' if found.captures.is_empty() => whole,
            b'1'..=b'9' => {
                let capture = found.captures.get(usize::from(escaped - b'1'));
                *capture.ok_or(Problem::Pattern("invalid capture index"))?
            }
            _ => {
                out.push(&[escaped])?;
                continue;
            }
        };
        match capture {
            Capture::Text(first, end) => out.push(&text[first..end])?,
            Capture::Position(at) => out.push((at + 1).to_string().as_bytes())?,
        }
    }
    Ok(())
}

/// `string.rep`.
fn repeat(lua: &Lua, arguments: (LuaString, f64), meter: &Meter) -> Values {
    let (text, count) = arguments;
    let text = text.as_bytes();
    let count = count as usize;
    meter.allowance().take(text.len().saturating_mul(count)).map_err(Error::from)?;
    let repeated = if text.is_empty() { Vec::new() } else { text.repeat(count) };
    Ok(vec![Value::String(lua.create_string(repeated)?)])
}

/// The captures of a match, or all of it if the pattern has none.
fn captures(lua: &Lua, text: &[u8], found: &Found) -> mlua::Result<Vec<Value>> {
    let whole = [Capture::Text(found.first, found.end)];
    let captures = if found.captures.is_empty() { &whole } else { &*found.captures };
    let value = |capture: &Capture| match capture {
        Capture::Text(first, end) => lua.create_string(&text[*first..*end]).map(Value::String),
        Capture::Position(at) => Ok(Value::Number(*at as f64 + 1.0)),
    };
    captures.iter().map(value).collect()
}

/// Where a search begins. A negative position counts from the end.
fn start(from: Option<f64>, length: usize) -> usize {
    let from = from.unwrap_or(1.0) as i64;
    let from = if from < 0 { from.saturating_add(length as i64 + 1) } else { from };
    (from.max(1) as usize - 1).min(length)
}

/// Where the next match may begin. After an empty one, that is a byte later.
fn after(found: &Found) -> usize {
    found.end + usize::from(found.end == found.first)
}
