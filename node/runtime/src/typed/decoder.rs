//! Stands between a type and the deserializer of a format, and applies the rules of a [`Reading`] at each level.

use std::fmt;

use serde::de::{DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, VariantAccess, Visitor};

use super::nested_options::NilDeserializer;
use super::reading::{Names, Reading};

/// Wraps a seed, a deserializer, a visitor or an access of serde.
pub(super) struct Decoder<'r, T> {
    inner: T,
    level: Level<'r>,
}

#[derive(Copy, Clone)]
struct Level<'r> {
    reading: &'r Reading<'r>,
    depth: u32,
    part: Part,
}

/// What the type expects.
#[derive(Copy, Clone)]
enum Part {
    Other,
    /// The body says how many elements it has, so they are charged. Those of a tuple are part of its own size.
    Collection,
    /// A struct, an enum, or one of their names. It has the position of the next field if the body has as many fields.
    Named(Names, Option<u16>),
}

impl<'r> Level<'r> {
    #[inline]
    fn wrap<T>(self, part: Part, inner: T) -> Decoder<'r, T> {
        Decoder { inner, level: Self { part, ..self } }
    }

    #[inline]
    fn below<E: Error>(self) -> Result<Self, E> {
        self.reading.depth_limit.check(self.depth + 1).map_err(E::custom)?;
        Ok(Self { depth: self.depth + 1, ..self })
    }

    #[inline]
    fn charge<E: Error>(self, bytes: usize) -> Result<(), E> {
        if matches!(self.part, Part::Collection) { self.reading.charge(bytes).map_err(E::custom) } else { Ok(()) }
    }
}

impl<'r, T> Decoder<'r, T> {
    pub(super) fn new(seed: T, reading: &'r Reading<'r>) -> Self {
        Self { inner: seed, level: Level { reading, depth: 0, part: Part::Other } }
    }
}

impl<'de, S: DeserializeSeed<'de>> DeserializeSeed<'de> for Decoder<'_, S> {
    type Value = S::Value;

    #[inline]
    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<S::Value, D::Error> {
        self.inner.deserialize(Decoder { inner: deserializer, level: self.level })
    }
}

/// Scalars have no parts, and need no wrapper.
macro_rules! pass_on {
    ($($method:ident)*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Self::Error> {
            self.inner.$method(visitor)
        }
    )*};
}

macro_rules! wrap_visitor {
    ($($method:ident($($argument:ident: $type:ty),*) as $part:expr;)*) => {$(
        #[inline]
        fn $method<V: Visitor<'de>>(self, $($argument: $type,)* visitor: V) -> Result<V::Value, Self::Error> {
            self.inner.$method($($argument,)* self.level.wrap($part, visitor))
        }
    )*};
}

impl<'de, D: Deserializer<'de>> Deserializer<'de> for Decoder<'_, D> {
    type Error = D::Error;

    pass_on! {
        deserialize_bool deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64 deserialize_i128 deserialize_u8
        deserialize_u16 deserialize_u32 deserialize_u64 deserialize_u128 deserialize_f32 deserialize_f64 deserialize_char
        deserialize_str deserialize_string deserialize_bytes deserialize_byte_buf
    }

    wrap_visitor! {
        deserialize_any() as Part::Other;
        deserialize_ignored_any() as Part::Other;
        deserialize_unit() as Part::Other;
        deserialize_option() as Part::Other;
        deserialize_newtype_struct(name: &'static str) as Part::Other;
        deserialize_tuple(length: usize) as Part::Other;
        deserialize_tuple_struct(name: &'static str, length: usize) as Part::Other;
        deserialize_seq() as Part::Collection;
        deserialize_map() as Part::Collection;
        deserialize_struct(name: &'static str, fields: Names) as Part::Named(fields, None);
        deserialize_enum(name: &'static str, variants: Names) as Part::Named(variants, None);
    }

    #[inline]
    fn deserialize_identifier<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, D::Error> {
        self.inner.deserialize_identifier(NameVisitor { inner: visitor, level: &self.level })
    }

    /// It is written as an empty list, so it does not count as a nil.
    fn deserialize_unit_struct<V: Visitor<'de>>(self, name: &'static str, visitor: V) -> Result<V::Value, D::Error> {
        self.inner.deserialize_unit_struct(name, visitor)
    }

    fn is_human_readable(&self) -> bool {
        self.inner.is_human_readable()
    }
}

macro_rules! visit_scalars {
    () => {
        visit_scalars! {
            visit_bool(bool) visit_i8(i8) visit_i16(i16) visit_i32(i32) visit_i64(i64) visit_u8(u8) visit_u16(u16) visit_u32(u32)
            visit_u64(u64) visit_f32(f32) visit_f64(f64) visit_str(&str) visit_bytes(&[u8]) visit_borrowed_bytes(&'de [u8])
        }
    };
    ($($method:ident($type:ty))*) => {$(
        #[inline]
        fn $method<E: Error>(self, value: $type) -> Result<Self::Value, E> {
            self.inner.$method(value)
        }
    )*};
}

/// Visits the name of a field or a variant.
struct NameVisitor<'l, V> {
    inner: V,
    level: &'l Level<'l>,
}

impl<'de, V: Visitor<'de>> Visitor<'de> for NameVisitor<'_, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.expecting(f)
    }

    visit_scalars!();

    #[inline]
    fn visit_borrowed_str<E: Error>(self, text: &'de str) -> Result<V::Value, E> {
        self.inner.visit_borrowed_str(match self.level.part {
            Part::Named(known, position) => self.level.reading.resolve(text, known, position),
            _ => text,
        })
    }

    /// A flattened map can have such a key.
    fn visit_unit<E: Error>(self) -> Result<V::Value, E> {
        NilDeserializer::inside(self.level.reading.next_nil()).deserialize_any(self.inner)
    }
}

impl<'de, V: Visitor<'de>> Visitor<'de> for Decoder<'_, V> {
    type Value = V::Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.expecting(f)
    }

    visit_scalars!();
    visit_scalars!(visit_borrowed_str(&'de str));

    fn visit_unit<E: Error>(self) -> Result<V::Value, E> {
        NilDeserializer::inside(self.level.reading.next_nil()).deserialize_any(self.inner)
    }

    fn visit_none<E: Error>(self) -> Result<V::Value, E> {
        NilDeserializer::inside(self.level.reading.next_nil()).deserialize_option(self.inner)
    }

    #[inline]
    fn visit_some<D: Deserializer<'de>>(self, deserializer: D) -> Result<V::Value, D::Error> {
        self.inner.visit_some(self.level.wrap(Part::Other, deserializer))
    }

    fn visit_newtype_struct<D: Deserializer<'de>>(self, deserializer: D) -> Result<V::Value, D::Error> {
        self.inner.visit_newtype_struct(self.level.below::<D::Error>()?.wrap(Part::Other, deserializer))
    }

    #[inline]
    fn visit_seq<A: SeqAccess<'de>>(self, access: A) -> Result<V::Value, A::Error> {
        self.inner.visit_seq(Decoder { inner: access, level: self.level.below::<A::Error>()? })
    }

    #[inline]
    fn visit_map<A: MapAccess<'de>>(self, access: A) -> Result<V::Value, A::Error> {
        let part = match self.level.part {
            Part::Named(fields, _) if access.size_hint() == Some(fields.len()) => Part::Named(fields, Some(0)),
            other => other,
        };
        self.inner.visit_map(self.level.below::<A::Error>()?.wrap(part, access))
    }

    #[inline]
    fn visit_enum<A: EnumAccess<'de>>(self, access: A) -> Result<V::Value, A::Error> {
        self.inner.visit_enum(Decoder { inner: access, level: self.level.below::<A::Error>()? })
    }
}

impl<'de, A: SeqAccess<'de>> SeqAccess<'de> for Decoder<'_, A> {
    type Error = A::Error;

    #[inline]
    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, A::Error> {
        self.level.charge::<A::Error>(size_of::<T::Value>())?;
        self.inner.next_element_seed(self.level.wrap(Part::Other, seed))
    }

    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}

impl<'de, A: MapAccess<'de>> MapAccess<'de> for Decoder<'_, A> {
    type Error = A::Error;

    #[inline]
    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, A::Error> {
        self.level.charge::<A::Error>(size_of::<K::Value>())?;
        let seed = Decoder { inner: seed, level: self.level };
        if let Part::Named(_, Some(position)) = &mut self.level.part {
            *position = position.saturating_add(1);
        }
        self.inner.next_key_seed(seed)
    }

    #[inline]
    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, A::Error> {
        self.level.charge::<A::Error>(size_of::<V::Value>())?;
        self.inner.next_value_seed(self.level.wrap(Part::Other, seed))
    }

    fn size_hint(&self) -> Option<usize> {
        self.inner.size_hint()
    }
}

impl<'de, 'r, A: EnumAccess<'de>> EnumAccess<'de> for Decoder<'r, A> {
    type Error = A::Error;
    type Variant = Decoder<'r, A::Variant>;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self::Variant), A::Error> {
        let (name, variant) = self.inner.variant_seed(Decoder { inner: seed, level: self.level })?;
        Ok((name, self.level.wrap(Part::Other, variant)))
    }
}

impl<'de, A: VariantAccess<'de>> VariantAccess<'de> for Decoder<'_, A> {
    type Error = A::Error;

    fn unit_variant(self) -> Result<(), A::Error> {
        self.inner.unit_variant()
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, A::Error> {
        self.inner.newtype_variant_seed(self.level.wrap(Part::Other, seed))
    }

    wrap_visitor! {
        tuple_variant(length: usize) as Part::Other;
        struct_variant(fields: Names) as Part::Named(fields, None);
    }
}
