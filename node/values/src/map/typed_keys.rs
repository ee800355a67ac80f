//! The types that can be keys of a map, and their bytes.

use std::borrow::Cow;

use super::ListedKey;

/// A key of a [declared map](super::MapOf): text, bytes, an integer, or a tuple of up to four keys.
///
/// Integers are written in decimal digits, and the parts of a tuple are joined by colons. So an operator types `7` or `3:-4`. A colon
/// or a backslash within a part gets a backslash.
pub trait Key {
    /// The bytes that are hashed and stored. Keep them the same across deploys.
    fn to_bytes(&self) -> Cow<'_, [u8]>;
}

/// Marks the handle of a map that is known by its name alone.
#[derive(Debug)]
#[non_exhaustive]
pub struct Undeclared;

/// Marks the handle of a declared map, which cannot change its policy.
#[derive(Debug)]
#[non_exhaustive]
pub struct Declared;

/// The keys that a kind of handle takes. One trait cannot cover both integers and all types with `AsRef<[u8]>`.
pub trait KeyFor<Handle> {
    /// See [`Key::to_bytes`].
    fn key_bytes(&self) -> Cow<'_, [u8]>;
}

impl<K: AsRef<[u8]> + ?Sized> KeyFor<Undeclared> for K {
    fn key_bytes(&self) -> Cow<'_, [u8]> {
        self.as_ref().into()
    }
}

impl<K: Key + ?Sized> KeyFor<Declared> for K {
    fn key_bytes(&self) -> Cow<'_, [u8]> {
        self.to_bytes()
    }
}

impl<K: Key + ?Sized> Key for &K {
    fn to_bytes(&self) -> Cow<'_, [u8]> {
        (*self).to_bytes()
    }
}

impl<const N: usize> Key for [u8; N] {
    fn to_bytes(&self) -> Cow<'_, [u8]> {
        self.as_slice().into()
    }
}

macro_rules! byte_keys {
    ($($key:ty),*) => {$(
        impl Key for $key {
            fn to_bytes(&self) -> Cow<'_, [u8]> {
                Cow::Borrowed(self.as_ref())
            }
        }
    )*};
}

byte_keys!(str, String, [u8], Vec<u8>);

macro_rules! integer_keys {
    ($($key:ty),*) => {$(
        impl Key for $key {
            fn to_bytes(&self) -> Cow<'_, [u8]> {
                self.to_string().into_bytes().into()
            }
        }

        impl ListedKey for $key {
            fn from_bytes(bytes: Vec<u8>) -> Option<Self> {
                str::from_utf8(&bytes).ok()?.parse().ok()
            }
        }
    )*};
}

integer_keys!(u8, u16, u32, u64, u128, usize, i8, i16, i32, i64, i128, isize);

macro_rules! tuple_key {
    ($($part:ident $index:tt),*) => {
        impl<$($part: Key),*> Key for ($($part,)*) {
            fn to_bytes(&self) -> Cow<'_, [u8]> {
                join(&[$(self.$index.to_bytes()),*]).into()
            }
        }

        impl<$($part: ListedKey<Owned = $part> + Clone),*> ListedKey for ($($part,)*) {
            fn from_bytes(bytes: Vec<u8>) -> Option<Self> {
                let mut parts = split(&bytes).into_iter();
                let key = ($($part::from_bytes(parts.next()?)?,)*);
                parts.next().is_none().then_some(key)
            }
        }
    };
}

tuple_key!(A 0, B 1);
tuple_key!(A 0, B 1, C 2);
tuple_key!(A 0, B 1, C 2, D 3);

const SEPARATOR: u8 = b':';
const ESCAPE: u8 = b'\\';

fn join(parts: &[Cow<'_, [u8]>]) -> Vec<u8> {
    let mut joined = Vec::new();
    for part in parts {
        for &byte in part.iter() {
            if byte == SEPARATOR || byte == ESCAPE {
                joined.push(ESCAPE);
            }
            joined.push(byte);
        }
        joined.push(SEPARATOR);
    }
    joined.pop();
    joined
}

fn split(joined: &[u8]) -> Vec<Vec<u8>> {
    let mut parts = Vec::new();
    let mut part = Vec::new();
    let mut bytes = joined.iter().copied();
    while let Some(byte) = bytes.next() {
        match byte {
            SEPARATOR => parts.push(std::mem::take(&mut part)),
            ESCAPE => part.extend(bytes.next()),
            _ => part.push(byte),
        }
    }
    parts.push(part);
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stored values are found by these.
    #[test]
    fn the_bytes_of_keys_stay_the_same() {
        assert_eq!(&*7_u64.to_bytes(), b"7");
        assert_eq!(&*(3, -4).to_bytes(), b"3:-4");
        assert_eq!(&*("a:b", "c\\", "").to_bytes(), b"a\\:b:c\\\\:");
    }

    #[test]
    fn listed_keys_are_the_keys_that_were_written() {
        let key = ("a:\\".to_string(), (String::new(), -1), 7_u8);
        assert_eq!(<(String, (String, i32), u8)>::from_bytes(key.to_bytes().into()), Some(key));
        assert_eq!(<(u8, u8)>::from_bytes(b"1:2:3".into()), None);
    }
}
