//! MessagePack writes `None`, `Some(None)` and `Some(())` alike, as `nil`. A trailer after the value says which it was.
//!
//! Only a value with such a `Some` has the trailer. Releases up to 0.1.5 ignore it, and read `None`.

use std::marker::PhantomData;

use rmp::Marker;
use serde::de::{Deserializer, Error, Visitor};
use serde::{Deserialize, Serialize};

/// Begins the trailer. 0.1.5 puts the argument of a failed effect into a map, where this stands in for the next field.
const HEAD: &[u8] = b"\xa6reason\xa0";
/// Ends the trailer, so that few other values have to be searched for one.
const TAIL: u8 = 0xc1;

/// The nils of one value.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Nils {
    pub(super) count: u32,
    /// Sorted by index.
    wrapped: Vec<WrappedNil>,
}

#[derive(Serialize, Deserialize)]
struct WrappedNil {
    /// Among all nils of the value.
    index: u32,
    somes: u8,
}

impl Nils {
    /// Notes the next nil, which is inside so many `Some`.
    #[inline]
    pub(super) fn push(&mut self, somes: u8) {
        if somes > 0 {
            self.wrapped.push(WrappedNil { index: self.count, somes });
        }
        self.count = self.count.wrapping_add(1);
    }

    pub(super) fn somes_around(&self, index: u32) -> u8 {
        self.wrapped.binary_search_by_key(&index, |nil| nil.index).map_or(0, |found| self.wrapped[found].somes)
    }

    #[inline]
    pub(super) fn append_to(&self, value: &mut Vec<u8>) {
        if !self.wrapped.is_empty() {
            value.extend(HEAD);
            value.extend(super::encode(self).expect("numbers can be encoded"));
            value.push(TAIL);
        }
    }

    /// The value and its nils, if it has a trailer.
    pub(super) fn split(bytes: &[u8]) -> Option<(&[u8], Self)> {
        let bytes = bytes.strip_suffix(&[TAIL])?;
        let trailer = skip_value(bytes)?;
        let nils = super::decode(trailer.strip_prefix(HEAD)?)?;
        Some((&bytes[..bytes.len() - trailer.len()], nils))
    }
}

/// What follows the first value. Unlike the functions of `rmp`, it does not recurse.
fn skip_value(mut bytes: &[u8]) -> Option<&[u8]> {
    let mut values_left = 1_u64;
    while values_left > 0 {
        values_left -= 1;
        let skipped = match Marker::from_u8(*bytes.first()?) {
            Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => {
                values_left += u64::from(rmp::decode::read_array_len(&mut bytes).ok()?);
                0
            }
            Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => {
                values_left += 2 * u64::from(rmp::decode::read_map_len(&mut bytes).ok()?);
                0
            }
            Marker::FixStr(_) | Marker::Str8 | Marker::Str16 | Marker::Str32 => {
                rmp::decode::read_str_len(&mut bytes).ok()?
            }
            Marker::Bin8 | Marker::Bin16 | Marker::Bin32 => rmp::decode::read_bin_len(&mut bytes).ok()?,
            Marker::Null | Marker::True | Marker::False | Marker::FixPos(_) | Marker::FixNeg(_) => 1,
            Marker::U8 | Marker::I8 => 2,
            Marker::U16 | Marker::I16 => 3,
            Marker::U32 | Marker::I32 | Marker::F32 => 5,
            Marker::U64 | Marker::I64 | Marker::F64 => 9,
            _ => rmp::decode::read_ext_meta(&mut bytes).ok()?.size,
        };
        bytes = bytes.get(skipped as usize..)?;
    }
    Some(bytes)
}

/// Presents a nil inside some `Some` to a type.
pub(super) struct NilDeserializer<E> {
    somes: u8,
    error: PhantomData<E>,
}

impl<E> NilDeserializer<E> {
    pub(super) fn inside(somes: u8) -> Self {
        Self { somes, error: PhantomData }
    }
}

impl<'de, E: Error> Deserializer<'de> for NilDeserializer<E> {
    type Error = E;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, E> {
        if self.somes == 0 { visitor.visit_unit() } else { self.deserialize_option(visitor) }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, E> {
        if self.somes == 0 { visitor.visit_none() } else { visitor.visit_some(Self::inside(self.somes - 1)) }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(self, _: &'static str, visitor: V) -> Result<V::Value, E> {
        visitor.visit_newtype_struct(self)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf unit unit_struct seq tuple
        tuple_struct map struct enum identifier ignored_any
    }
}
