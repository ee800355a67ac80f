//! Stands between a value and the serializer of MessagePack, and notes what that format would lose.

use std::cell::{Cell, RefCell};

use serde::ser::{self, Error, Serialize, Serializer};

use super::depth::DepthLimit;
use super::nested_options::Nils;

type Name = &'static str;

/// The state of one attempt to encode a value.
pub(super) struct Writing<'a> {
    depth_limit: &'a DepthLimit,
    pub(super) nils: RefCell<Nils>,
    pub(super) skips_fields: Cell<bool>,
}

impl<'a> Writing<'a> {
    pub(super) fn new(depth_limit: &'a DepthLimit) -> Self {
        Self { depth_limit, nils: RefCell::default(), skips_fields: Cell::new(false) }
    }
}

/// Wraps a value, a serializer, or the serializer of a compound.
pub(super) struct Encoder<'w, T> {
    inner: T,
    level: Level<'w>,
}

#[derive(Copy, Clone)]
struct Level<'w> {
    writing: &'w Writing<'w>,
    depth: u32,
    /// How many `Some` have begun since the last byte was written.
    somes: u8,
}

impl<'w> Level<'w> {
    #[inline]
    fn wrap<T>(self, inner: T) -> Encoder<'w, T> {
        Encoder { inner, level: self }
    }

    #[inline]
    fn below<E: Error>(self) -> Result<Self, E> {
        self.writing.depth_limit.check(self.depth + 1).map_err(E::custom)?;
        Ok(Self { depth: self.depth + 1, somes: 0, ..self })
    }
}

impl<'w, T> Encoder<'w, T> {
    pub(super) fn new(value: T, writing: &'w Writing<'w>) -> Self {
        Level { writing, depth: 0, somes: 0 }.wrap(value)
    }
}

impl<T: Serialize + ?Sized> Serialize for Encoder<'_, &T> {
    #[inline]
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.inner.serialize(self.level.wrap(serializer))
    }
}

macro_rules! pass_on {
    ($($method:ident($type:ty))*) => {$(
        #[inline]
        fn $method(self, value: $type) -> Result<Self::Ok, Self::Error> {
            self.inner.$method(value)
        }
    )*};
}

macro_rules! begin_compounds {
    ($($method:ident($($argument:ident: $type:ty),*) -> $compound:ident;)*) => {$(
        type $compound = Encoder<'w, S::$compound>;

        #[inline]
        fn $method(self, $($argument: $type),*) -> Result<Self::$compound, S::Error> {
            Ok(self.level.below::<S::Error>()?.wrap(self.inner.$method($($argument),*)?))
        }
    )*};
}

impl<'w, S: Serializer> Serializer for Encoder<'w, S> {
    type Ok = S::Ok;
    type Error = S::Error;

    pass_on! {
        serialize_bool(bool) serialize_i8(i8) serialize_i16(i16) serialize_i32(i32) serialize_i64(i64) serialize_i128(i128)
        serialize_u8(u8) serialize_u16(u16) serialize_u32(u32) serialize_u64(u64) serialize_u128(u128) serialize_f32(f32)
        serialize_f64(f64) serialize_char(char) serialize_str(&str) serialize_bytes(&[u8]) serialize_unit_struct(Name)
    }

    begin_compounds! {
        serialize_seq(length: Option<usize>) -> SerializeSeq;
        serialize_tuple(length: usize) -> SerializeTuple;
        serialize_tuple_struct(name: Name, length: usize) -> SerializeTupleStruct;
        serialize_tuple_variant(name: Name, index: u32, variant: Name, length: usize) -> SerializeTupleVariant;
        serialize_map(length: Option<usize>) -> SerializeMap;
        serialize_struct(name: Name, length: usize) -> SerializeStruct;
        serialize_struct_variant(name: Name, index: u32, variant: Name, length: usize) -> SerializeStructVariant;
    }

    fn serialize_none(self) -> Result<S::Ok, S::Error> {
        self.serialize_unit()
    }

    fn serialize_unit(self) -> Result<S::Ok, S::Error> {
        self.level.writing.nils.borrow_mut().push(self.level.somes);
        self.inner.serialize_unit()
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<S::Ok, S::Error> {
        let somes =
            self.level.somes.checked_add(1).ok_or_else(|| S::Error::custom("it has over 255 nested options"))?;
        self.inner.serialize_some(&Level { somes, ..self.level }.wrap(value))
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, name: Name, value: &T) -> Result<S::Ok, S::Error> {
        let level = Level { somes: self.level.somes, ..self.level.below::<S::Error>()? };
        self.inner.serialize_newtype_struct(name, &level.wrap(value))
    }

    fn serialize_unit_variant(self, name: Name, index: u32, variant: Name) -> Result<S::Ok, S::Error> {
        self.inner.serialize_unit_variant(name, index, variant)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        name: Name,
        index: u32,
        variant: Name,
        value: &T,
    ) -> Result<S::Ok, S::Error> {
        self.inner.serialize_newtype_variant(name, index, variant, &self.level.below::<S::Error>()?.wrap(value))
    }

    fn is_human_readable(&self) -> bool {
        self.inner.is_human_readable()
    }
}

macro_rules! compounds {
    ($($compound:ident: $($method:ident($($name:ident)?)),+ $(or $skip:ident)?;)*) => {$(
        impl<C: ser::$compound> ser::$compound for Encoder<'_, C> {
            type Ok = C::Ok;
            type Error = C::Error;

            $(
                #[inline]
                fn $method<T: Serialize + ?Sized>(&mut self, $($name: Name,)? value: &T) -> Result<(), C::Error> {
                    self.inner.$method($($name,)? &self.level.wrap(value))
                }
            )+

            $(
                fn $skip(&mut self, name: Name) -> Result<(), C::Error> {
                    self.level.writing.skips_fields.set(true);
                    self.inner.$skip(name)
                }
            )?

            fn end(self) -> Result<C::Ok, C::Error> {
                self.inner.end()
            }
        }
    )*};
}

compounds! {
    SerializeSeq: serialize_element();
    SerializeTuple: serialize_element();
    SerializeTupleStruct: serialize_field();
    SerializeTupleVariant: serialize_field();
    SerializeMap: serialize_key(), serialize_value();
    SerializeStruct: serialize_field(name) or skip_field;
    SerializeStructVariant: serialize_field(name) or skip_field;
}
