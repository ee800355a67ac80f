//! Values with the names of their fields and variants.

use std::marker::PhantomData;

use rmp_serde::config::BytesMode;
use serde::Serialize;
use serde::de::{DeserializeOwned, DeserializeSeed};

use super::decoder::Decoder;
use super::depth::{DECODED_MAX, ENCODED_MAX, with_room};
use super::encoder::{Encoder, Writing};
use super::losses::Loss;
use super::nested_options::Nils;
use super::reading::{Matching, Reading};
use super::{Cause, Unencodable};

/// MessagePack's `nil`. If it is the whole value, bincode follows in place of the trailer of `nested_options`.
pub const NIL: u8 = 0xc0;

pub(super) struct Encoded {
    pub(super) bytes: Vec<u8>,
    /// Such a value cannot be read by position.
    pub(super) skips_fields: bool,
}

pub(super) struct Decoded<T> {
    pub(super) value: T,
    pub(super) loss: Option<Loss>,
}

fn serialize(value: &impl Serialize, mode: BytesMode, bytes: &mut Vec<u8>) -> Result<(), String> {
    bytes.clear();
    // As for people, because serde reads flattened fields and tagged enums that way.
    let mut serializer = rmp_serde::Serializer::new(bytes).with_struct_map().with_human_readable().with_bytes(mode);
    value.serialize(&mut serializer).map_err(|problem| problem.to_string())
}

#[inline]
pub(super) fn encode(value: &(impl Serialize + ?Sized)) -> Result<Encoded, Unencodable> {
    let mut encoded = write(&|writing, bytes| serialize(&Encoder::new(value, writing), BytesMode::Normal, bytes))?;
    if encoded.bytes.first() == Some(&NIL) {
        encoded.bytes.truncate(1);
        encoded.bytes.extend(super::encode(&value)?);
    }
    Ok(encoded)
}

/// With lists of bytes in their short form. Not every type can read that.
pub fn encode_packed(value: &impl Serialize) -> Result<Vec<u8>, Unencodable> {
    let encoded = write(&|writing, bytes| {
        // The first pass finds the nils and the depth. Its wrapper hides the lists of bytes from the serializer.
        serialize(&Encoder::new(value, writing), BytesMode::Normal, bytes)?;
        serialize(value, BytesMode::ForceIterables, bytes)
    });
    Ok(encoded?.bytes)
}

type Write<'a> = &'a dyn Fn(&Writing<'_>, &mut Vec<u8>) -> Result<(), String>;

#[inline]
fn write(attempt: Write<'_>) -> Result<Encoded, Unencodable> {
    let mut encoded = Encoded { bytes: Vec::with_capacity(256), skips_fields: false };
    let written = with_room(ENCODED_MAX, &mut |depth_limit| {
        let writing = Writing::new(depth_limit);
        attempt(&writing, &mut encoded.bytes)?;
        writing.nils.borrow().append_to(&mut encoded.bytes);
        encoded.skips_fields = writing.skips_fields.get();
        Ok(())
    });
    written.map(|()| encoded).map_err(|why| Unencodable(Cause::Named(why)))
}

/// Makes an encoded value part of a larger one. `before` and `after` are the rest of that, and have no nils.
pub fn embed(before: &[u8], value: &[u8], after: &[u8]) -> Vec<u8> {
    let (mut value, mut nils) = Nils::split(value).unwrap_or((value, Nils::default()));
    if let [NIL, options @ ..] = value {
        nils.push(options.iter().filter(|is_some| **is_some == 1).count() as u8);
        value = &[NIL];
    }
    let mut bytes = [before, value, after].concat();
    nils.append_to(&mut bytes);
    bytes
}

/// Tries each of the `matchings` in turn. The error is that of the first, and may quote the value.
#[inline]
pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8], matchings: &[Matching]) -> Result<Decoded<T>, String> {
    let mut value = None;
    let loss = read(bytes, matchings, &mut |bytes, reading| {
        let mut deserializer = rmp_serde::Deserializer::from_read_ref(bytes).with_human_readable();
        deserializer.set_max_depth(usize::MAX);
        let decoded = Decoder::new(PhantomData::<T>, reading).deserialize(&mut deserializer);
        value = Some(decoded.map_err(|problem| problem.to_string())?);
        Ok(())
    })?;
    Ok(Decoded { value: value.expect("an attempt has succeeded"), loss })
}

type Read<'a> = &'a mut dyn FnMut(&[u8], &Reading<'_>) -> Result<(), String>;

fn read(bytes: &[u8], matchings: &[Matching], attempt: Read<'_>) -> Result<Option<Loss>, String> {
    if bytes.starts_with(&[NIL, 1]) {
        return read(&embed(&[], bytes, &[]), matchings, attempt);
    }
    let nils = Nils::split(bytes).map(|(_, nils)| nils);
    let mut first_error = None;
    for &matching in matchings {
        match read_once(bytes, matching, nils.as_ref(), attempt) {
            Ok(loss) => return Ok(loss),
            Err(error) => _ = first_error.get_or_insert(error),
        }
        // A type with `deserialize_with` may add the outer `Some` itself.
        if nils.is_some() && read_once(bytes, matching, None, attempt).is_ok() {
            return Ok(Some(Loss::NestedOptions));
        }
    }
    Err(first_error.unwrap_or_default())
}

#[inline]
fn read_once(bytes: &[u8], matching: Matching, nils: Option<&Nils>, attempt: Read<'_>) -> Result<Option<Loss>, String> {
    let mut loss = None;
    with_room(DECODED_MAX, &mut |depth_limit| {
        let reading = Reading::new(bytes, depth_limit, matching, nils);
        attempt(bytes, &reading)?;
        loss = reading.has_unknown_names().then_some(Loss::UnknownNames);
        if reading.has_counted_all_nils() { Ok(()) } else { Err("its options have other types".into()) }
    })?;
    Ok(loss)
}
