//! What an entry holds: a key and its value as bytes, or a collection that is open for edits.

use std::ops::Deref;

use bytes::Bytes;

use super::followers::Patched;
use super::open::Open;

/// A key and its value, in one piece of memory.
///
/// The length of the key lies in both variants, where the compiler finds room for it. That saves 8 bytes an entry.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum KeyValue {
    /// Ordinary memory.
    Owned(u16, Box<[u8]>),
    /// Memory that the caller has provided, for long values.
    Provided(u16, Box<Bytes>),
}

impl KeyValue {
    /// Copies a key and its value.
    ///
    /// # Panics
    /// If the key has more than 65,535 bytes: callers have checked it.
    pub fn new(key: &[u8], value: &[u8]) -> Self {
        Self::Owned(key_bytes(key.len()), [key, value].concat().into())
    }

    /// Takes `bytes`, which begin with a key of `length` bytes. The value follows.
    ///
    /// # Panics
    /// If the key is longer than `bytes`, or than 65,535 bytes.
    pub fn provided(bytes: Bytes, length: usize) -> Self {
        assert!(length <= bytes.len(), "the key is part of the bytes");
        Self::Provided(key_bytes(length), Box::new(bytes))
    }

    /// The same bytes, of which the first `length` are the key.
    #[doc(hidden)]
    pub fn with_key_of(mut self, length: usize) -> Self {
        let (Self::Owned(held, _) | Self::Provided(held, _)) = &mut self;
        *held = key_bytes(length);
        self
    }

    pub(super) fn parts(&self) -> (&[u8], &[u8]) {
        match self {
            Self::Owned(length, bytes) => bytes.split_at(usize::from(*length)),
            Self::Provided(length, bytes) => bytes.split_at(usize::from(*length)),
        }
    }

    /// The key.
    pub fn key(&self) -> &[u8] {
        self.parts().0
    }

    /// The value.
    pub fn value(&self) -> &[u8] {
        self.parts().1
    }

    /// The value, if it can be had without a copy.
    pub(crate) fn shared_value(&self) -> Option<Bytes> {
        if let Self::Provided(_, pages) = self { Some(pages.slice_ref(self.value())) } else { None }
    }

    /// The bytes of both.
    pub fn bytes(&self) -> usize {
        self.key().len() + self.value().len()
    }
}

fn key_bytes(length: usize) -> u16 {
    u16::try_from(length).expect("keys are short")
}

/// Reads as a key and its value. Of an open collection, that value has only the kind.
#[derive(Debug)]
pub(super) enum Content {
    Flat(KeyValue),
    Patched(Box<Patched>),
    Open(Box<Open>),
}

impl Deref for Content {
    type Target = KeyValue;

    fn deref(&self) -> &KeyValue {
        match self {
            Self::Flat(content) => content,
            Self::Patched(patched) => &patched.content,
            Self::Open(open) => &open.head,
        }
    }
}
