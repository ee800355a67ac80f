//! Finds the end of values for which Swimring has no kind. A file does not tell their length.

use std::io::BufRead;

use super::input::{Input, Read};
use super::{ReadError, Reason, code};

/// The bytes of a stream's id, and of a time.
const ID: u64 = 16;
const TIME: u64 = 8;

/// Whether [`value`] can skip this type, and why it has to.
pub(super) fn reason(code: u8, is_valkey: bool) -> Option<Reason> {
    match code {
        code::MODULE_2 => Some(Reason::ModuleValue),
        code::HASH_ZIPMAP => Some(Reason::Zipmap),
        _ if is_valkey => (code == code::VALKEY_HASH_2).then_some(Reason::ExpiringFields),
        code::HASH_METADATA | code::HASH_LISTPACK_EX => Some(Reason::ExpiringFields),
        code::ARRAY => Some(Reason::Array),
        _ => None,
    }
}

pub(super) fn value(input: &mut Input<impl BufRead>, code: u8) -> Read<()> {
    match code {
        code::MODULE_2 => module(input).map(drop),
        code::HASH_ZIPMAP => input.skip_string(),
        code::VALKEY_HASH_2 => input.repeat(|input| two_strings(input).and_then(|()| input.skip(TIME))),
        code::HASH_METADATA => {
            input.skip(TIME)?;
            input.repeat(|input| input.length().and_then(|_| two_strings(input)))
        }
        code::HASH_LISTPACK_EX => input.skip(TIME).and_then(|()| input.skip_string()),
        code::ARRAY => array(input),
        _ => Err(ReadError::UnknownType(input.offset(), code)),
    }
}

fn two_strings(input: &mut Input<impl BufRead>) -> Read<()> {
    input.skip_string()?;
    input.skip_string()
}

/// Skips the id of a module and what it has saved. Returns the name in the id: nine letters of 6 bits, before 10 bits of a version.
pub(super) fn module(input: &mut Input<impl BufRead>) -> Read<Vec<u8>> {
    const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_";
    let id = input.length()?;
    module_fields(input)?;
    Ok((0..9).map(|at| LETTERS[(id >> (58 - 6 * at)) as usize % 64]).collect())
}

fn module_fields(input: &mut Input<impl BufRead>) -> Read<()> {
    loop {
        match input.length()? {
            0 => return Ok(()),
            1 | 2 => input.skip_lengths(1)?,
            3 => input.skip(4)?,
            4 => input.skip(8)?,
            5 => input.skip_string()?,
            _ => return Err(input.damaged("a field of a module has an unknown type")),
        }
    }
}

/// Skips what modules have attached to the next key.
pub(super) fn key_metadata(input: &mut Input<impl BufRead>) -> Read<()> {
    input.repeat(|input| input.skip(4).and_then(|()| module_fields(input)))
}

fn array(input: &mut Input<impl BufRead>) -> Read<()> {
    let count = input.length()?;
    let has_cursor = input.length()? != 0;
    input.skip_lengths(has_cursor.into())?;
    // Each element has an index, a type and a value.
    (0..count).try_for_each(|_| match input.length().and_then(|_| input.length())? {
        0 | 3 => input.skip_string(),
        1 | 2 => input.skip(8),
        _ => Err(input.damaged("an element of an array has an unknown type")),
    })
}

/// Skips what follows the last id of a stream, and returns its number of consumer groups. Each later type of streams has a
/// higher code, and adds fields.
pub(super) fn rest_of_stream(input: &mut Input<impl BufRead>, code: u8) -> Read<u64> {
    // The first id, the last deleted one, and how many entries were ever added.
    input.skip_lengths(if code >= code::STREAM_2 { 5 } else { 0 })?;
    let groups = input.length()?;
    (0..groups).try_for_each(|_| consumer_group(input, code))?;
    if code >= code::STREAM_4 {
        // Idempotent producers: two settings, the ids of each producer, and two counters.
        input.skip_lengths(2)?;
        input.repeat(|input| {
            input.skip_string()?;
            input.repeat(|input| input.skip_string().and_then(|()| input.skip_lengths(2)))
        })?;
        input.skip_lengths(2)?;
    }
    Ok(groups)
}

fn consumer_group(input: &mut Input<impl BufRead>, code: u8) -> Read<()> {
    input.skip_string()?;
    input.skip_lengths(if code >= code::STREAM_2 { 3 } else { 2 })?;
    // The pending entries, and then the consumers with theirs.
    input.repeat(|input| input.skip(ID + TIME).and_then(|()| input.skip_lengths(1)))?;
    input.repeat(|input| {
        input.skip_string()?;
        input.skip(if code >= code::STREAM_3 { 2 * TIME } else { TIME })?;
        input.repeat(|input| input.skip(ID))
    })?;
    // The entries that consumers have given back.
    if code >= code::STREAM_5 { input.repeat(|input| input.skip(ID)) } else { Ok(()) }
}
