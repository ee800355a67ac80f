//! Functions of the libraries `cjson`, `cmsgpack`, `bit` and `redis` that are written in Rust.

use std::cell::Cell;
use std::rc::Rc;

use mlua::{IntoLuaMulti, Lua, LuaString, MultiValue, Table, Value, Variadic};

use super::json::{self, Problem};
use super::meter::Meter;
use super::msgpack;
use crate::commands::REDIS_VERSION;
use crate::owner::known_scripts::name_of;

/// Adds the functions to those for the prelude.
pub(super) fn add(lua: &Lua, host: &Table, meter: &Rc<Meter>) -> mlua::Result<()> {
    let encoding = Rc::clone(meter);
    let decoding = Rc::clone(meter);
    let encode = move |lua: &Lua, (value, depth_max, invalid_numbers): (Value, usize, Value)| {
        let encoding = json::Encoding { meter: &encoding, depth_max, invalid_numbers };
        let mut text = encoding.meter.output();
        let encoded = json::encode(&encoding, &value, 0, &mut text);
        returned(lua, encoded, |()| lua.create_string(text.into_bytes()).map(Value::String))
    };
    let decode = move |lua: &Lua, (text, depth_max): (LuaString, usize)| {
        returned(lua, json::decode(lua, &decoding, &text.as_bytes(), depth_max), Ok)
    };
    host.raw_set("encode", lua.create_function(encode)?)?;
    host.raw_set("decode", lua.create_function(decode)?)?;
    add_msgpack(lua, host, meter)?;
    host.raw_set("depth_max", json::DEPTH_MAX)?;
    host.raw_set("null", Value::NULL)?;
    host.raw_set("sha1hex", lua.create_function(|_, text: LuaString| Ok(name_of(&text.as_bytes())))?)?;
    host.raw_set("version", REDIS_VERSION.0)?;
    host.raw_set("version_number", REDIS_VERSION.1)?;
    host.raw_set("bit", bits(lua)?)
}

/// `pack` takes one value. `unpack` takes a string and an offset, and returns the next offset and the value.
fn add_msgpack(lua: &Lua, host: &Table, meter: &Rc<Meter>) -> mlua::Result<()> {
    let packing = Rc::clone(meter);
    let unpacking = Rc::clone(meter);
    let pack = move |lua: &Lua, value: Value| {
        let mut packed = packing.output();
        msgpack::pack(&packing, &value, 0, &mut packed)?;
        lua.create_string(packed.into_bytes())
    };
    let unpack = move |lua: &Lua, (packed, offset): (LuaString, usize)| {
        let packed = packed.as_bytes();
        let mut rest = packed.get(offset..).unwrap_or_default();
        let unpacked = msgpack::unpack(lua, &unpacking, &mut rest, 0);
        returned(lua, unpacked, |value| Ok((packed.len() - rest.len(), value)))
    };
    host.raw_set("pack", lua.create_function(pack)?)?;
    host.raw_set("unpack", lua.create_function(unpack)?)
}

fn returned<T, V: IntoLuaMulti>(
    lua: &Lua,
    result: Result<T, Problem>,
    value: impl FnOnce(T) -> mlua::Result<V>,
) -> mlua::Result<MultiValue> {
    match result {
        Ok(result) => value(result)?.into_lua_multi(lua),
        Err(Problem::Invalid(reason)) => (Value::Nil, reason).into_lua_multi(lua),
        Err(Problem::Stopped(problem)) => Err(problem),
    }
}

/// The random numbers of POSIX `lrand48`, so that a script which names a seed finds the numbers that it finds in Redis.
pub(super) fn add_random(lua: &Lua, host: &Table, state: &Rc<Cell<u64>>) -> mlua::Result<()> {
    let seed = Rc::clone(state);
    let state = Rc::clone(state);
    let random = move |_: &Lua, ()| {
        state.set(state.get().wrapping_mul(0x5_deec_e66d).wrapping_add(0xb) & ((1 << 48) - 1));
        let most = f64::from(i32::MAX);
        Ok(((state.get() >> 17) as f64 % most) / most)
    };
    let seed = move |_: &Lua, number: f64| {
        seed.set((number as i64 as u64 & 0xffff_ffff) << 16 | 0x330e);
        Ok(())
    };
    host.raw_set("random", lua.create_function(random)?)?;
    host.raw_set("seed", lua.create_function(seed)?)
}

/// The library `bit`: whole numbers of 32 bits.
fn bits(lua: &Lua) -> mlua::Result<Table> {
    type OfOne = fn(i32) -> i32;
    type OfTwo = fn(i32, i32) -> i32;
    type Shift = fn(i32, u32) -> i32;
    /// The lowest 32 bits.
    fn low(number: f64) -> i32 {
        (number.round_ties_even() % 4_294_967_296.0) as i64 as i32
    }
    let table = lua.create_table()?;
    let one: [(&str, OfOne); 3] = [("tobit", |number| number), ("bnot", |number| !number), ("bswap", i32::swap_bytes)];
    for (name, run) in one {
        table.raw_set(name, lua.create_function(move |_, number: f64| Ok(run(low(number))))?)?;
    }
    let several: [(&str, OfTwo); 3] =
        [("band", |one, other| one & other), ("bor", |one, other| one | other), ("bxor", |one, other| one ^ other)];
    for (name, run) in several {
        let run = move |_: &Lua, (first, more): (f64, Variadic<f64>)| {
            Ok(more.iter().fold(low(first), |sum, number| run(sum, low(*number))))
        };
        table.raw_set(name, lua.create_function(run)?)?;
    }
    let shifts: [(&str, Shift); 5] = [
        ("lshift", |number, by| number << by),
        ("rshift", |number, by| (number as u32 >> by) as i32),
        ("arshift", |number, by| number >> by),
        ("rol", i32::rotate_left),
        ("ror", i32::rotate_right),
    ];
    for (name, run) in shifts {
        let run = move |_: &Lua, (number, by): (f64, f64)| Ok(run(low(number), low(by) as u32 & 31));
        table.raw_set(name, lua.create_function(run)?)?;
    }
    let hex = |_: &Lua, (number, digits): (f64, Option<f64>)| {
        let digits = digits.map_or(8, low);
        let text = format!("{:08x}", low(number));
        let text = &text[8 - digits.unsigned_abs().min(8) as usize..];
        Ok(if digits < 0 { text.to_ascii_uppercase() } else { text.to_owned() })
    };
    table.raw_set("tohex", lua.create_function(hex)?)?;
    Ok(table)
}
