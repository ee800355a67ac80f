//! The library `cmsgpack`: MessagePack to values of Lua and back, in the forms that Redis has.

use mlua::{Lua, Table, Value};
use rmp::{Marker, decode, encode};

use super::json::{DEPTH_MAX, Problem};
use super::meter::{Meter, Output};

/// Redis packs deeper tables as nil, which also ends cycles.
const PACKED_DEPTH_MAX: usize = 16;
/// 2^63, the first float that is no `i64`.
const INTEGERS_END: f64 = 9_223_372_036_854_775_808.0;

/// Appends a number, or what precedes the contents of a string or a table.
fn put<T, E: std::fmt::Debug>(out: &mut Output, write: impl FnOnce(&mut Vec<u8>) -> Result<T, E>) -> mlua::Result<()> {
    let mut bytes = Vec::new();
    write(&mut bytes).expect("a vector takes any bytes");
    out.push(&bytes)
}

pub(super) fn pack(meter: &Meter, value: &Value, depth: usize, out: &mut Output) -> mlua::Result<()> {
    meter.check()?;
    match value {
        Value::Boolean(truth) => put(out, |bytes| encode::write_bool(bytes, *truth)),
        Value::Integer(number) => pack_number(*number as f64, out),
        Value::Number(number) => pack_number(*number, out),
        Value::String(text) => {
            put(out, |bytes| encode::write_str_len(bytes, text.as_bytes().len() as u32))?;
            out.push(&text.as_bytes())
        }
        Value::Table(table) if depth < PACKED_DEPTH_MAX => pack_table(meter, table, depth, out),
        _ => put(out, encode::write_nil),
    }
}

fn pack_number(number: f64, out: &mut Output) -> mlua::Result<()> {
    if number.fract() == 0.0 && (-INTEGERS_END..INTEGERS_END).contains(&number) {
        put(out, |bytes| encode::write_sint(bytes, number as i64))
    } else if f64::from(number as f32) == number {
        put(out, |bytes| encode::write_f32(bytes, number as f32))
    } else {
        put(out, |bytes| encode::write_f64(bytes, number))
    }
}

/// A table is an array if its keys are the numbers from 1 to its length.
fn pack_table(meter: &Meter, table: &Table, depth: usize, out: &mut Output) -> mlua::Result<()> {
    let mut length = 0;
    let mut highest = Some(0);
    for pair in table.pairs::<Value, Value>() {
        meter.check()?;
        length += 1;
        let index = pair?.0.as_integer().filter(|index| *index > 0);
        highest = highest.zip(index).map(|(highest, index)| index.max(highest));
    }
    if highest == Some(length) {
        put(out, |bytes| encode::write_array_len(bytes, length as u32))?;
        return (1..=length).try_for_each(|index| pack(meter, &table.raw_get(index)?, depth + 1, out));
    }
    put(out, |bytes| encode::write_map_len(bytes, length as u32))?;
    for pair in table.pairs::<Value, Value>() {
        let (key, value) = pair?;
        pack(meter, &key, depth + 1, out)?;
        pack(meter, &value, depth + 1, out)?;
    }
    Ok(())
}

fn missing<E>(_: E) -> Problem {
    Problem::Invalid("Missing bytes in input.".into())
}

/// Takes one value from the beginning of `input`.
pub(super) fn unpack(lua: &Lua, meter: &Meter, input: &mut &[u8], depth: usize) -> Result<Value, Problem> {
    meter.check()?;
    if depth > DEPTH_MAX {
        return Err(Problem::Invalid(format!("The input nests more than {DEPTH_MAX} levels deep.")));
    }
    Ok(match decode::read_marker(&mut { *input }).map_err(missing)? {
        Marker::Null => decode::read_nil(input).map(|()| Value::Nil).map_err(missing)?,
        Marker::True | Marker::False => Value::Boolean(decode::read_bool(input).map_err(missing)?),
        Marker::FixPos(_) | Marker::U8 | Marker::U16 | Marker::U32 | Marker::U64 => {
            Value::Number(decode::read_int::<u64, _>(input).map_err(missing)? as i64 as f64)
        }
        Marker::FixNeg(_) | Marker::I8 | Marker::I16 | Marker::I32 | Marker::I64 => {
            Value::Number(decode::read_int::<i64, _>(input).map_err(missing)? as f64)
        }
        Marker::F32 => Value::Number(decode::read_f32(input).map_err(missing)?.into()),
        Marker::F64 => Value::Number(decode::read_f64(input).map_err(missing)?),
        Marker::FixStr(_) | Marker::Str8 | Marker::Str16 | Marker::Str32 => {
            let length = decode::read_str_len(input).map_err(missing)?;
            Value::String(lua.create_string(input.split_off(..length as usize).ok_or_else(|| missing(()))?)?)
        }
        Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => {
            let table = lua.create_table()?;
            for index in 1..=decode::read_array_len(input).map_err(missing)? {
                table.raw_set(index, unpack(lua, meter, input, depth + 1)?)?;
            }
            Value::Table(table)
        }
        Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => {
            let table = lua.create_table()?;
            for _ in 0..decode::read_map_len(input).map_err(missing)? {
                let key = unpack(lua, meter, input, depth + 1)?;
                if key.is_nil() || key.as_f64().is_some_and(f64::is_nan) {
                    return Err(Problem::Invalid("table index is nil or NaN".into()));
                }
                table.raw_set(key, unpack(lua, meter, input, depth + 1)?)?;
            }
            Value::Table(table)
        }
        _ => return Err(Problem::Invalid("Bad data format in input.".into())),
    })
}
