//! Encoding and decoding of message bodies. The only module that uses bincode.

use alloc::vec::Vec;

use bincode::config::{self, Configuration, Limit, LittleEndian, Varint};
use serde::de::{DeserializeOwned, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The longest body, in bytes. Also limits the memory that decoding allocates.
pub const BODY_BYTES_MAX: usize = 64 * 1_024;

const CONFIG: Configuration<LittleEndian, Varint, Limit<BODY_BYTES_MAX>> = config::standard().with_limit();

/// Why bytes from a peer were refused (the peer's fault). Nothing has changed then.
#[derive(Copy, Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Malformed {
    /// The bytes end before the message does.
    #[error("the message ends early")]
    Truncated,
    /// The message or a part of it is longer than allowed.
    #[error("the message is too long")]
    TooLong,
    /// The body does not decode.
    #[error("the message body is not valid")]
    Body,
    /// There are bytes after the body that do not belong to it.
    #[error("there are unexpected bytes after the body")]
    Trailing,
    /// The named field is outside its valid range.
    #[error("{0} is out of range")]
    OutOfRange(&'static str),
    /// This release does not support the protocol version.
    #[error("protocol version {0} is not supported")]
    Version(u8),
}

/// Appends the encoded body to `out`.
pub fn encode<T: Serialize>(body: &T, out: &mut Vec<u8>) {
    struct Append<'a>(&'a mut Vec<u8>);
    impl bincode::enc::write::Writer for Append<'_> {
        // Most writes are one byte long: a function call for each would cost more than the write.
        #[inline]
        fn write(&mut self, bytes: &[u8]) -> Result<(), bincode::error::EncodeError> {
            self.0.extend_from_slice(bytes);
            Ok(())
        }
    }
    bincode::serde::encode_into_writer(body, Append(out), CONFIG)
        .expect("encoding cannot fail, because the length of every body is known in advance");
}

/// The longest body of [`decode_long`], in bytes.
const LONG_BODY_BYTES_MAX: usize = 256 * 1_024 * 1_024;

const LONG: Configuration<LittleEndian, Varint, Limit<LONG_BODY_BYTES_MAX>> = config::standard().with_limit();

/// Decodes the fields of a long body that this release knows. They may borrow from `bytes`.
pub fn decode_long<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, Malformed> {
    decode_long_prefix(bytes).map(|(body, _appended)| body)
}

/// Like [`decode_long`]. Returns the body with the remaining bytes.
pub fn decode_long_prefix<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<(T, &'a [u8]), Malformed> {
    let (body, used) = bincode::serde::borrow_decode_from_slice(bytes, LONG).map_err(|_| Malformed::Body)?;
    Ok((body, &bytes[used..]))
}

/// The longest body of [`decode_huge`], in bytes.
const HUGE_BODY_BYTES_MAX: usize = u32::MAX as usize;

/// Like [`decode_long`], for bodies that may hold a whole collection. A short input cannot make it allocate more.
#[doc(hidden)]
pub fn decode_huge<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, Malformed> {
    decode_huge_prefix(bytes).map(|(body, _appended)| body)
}

/// Like [`decode_huge`]. Returns the body with the remaining bytes.
#[doc(hidden)]
pub fn decode_huge_prefix<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<(T, &'a [u8]), Malformed> {
    // The limit counts 8 bytes for each length, even if that takes only one.
    if bytes.len() <= LONG_BODY_BYTES_MAX / 16 {
        return decode_long_prefix(bytes);
    }
    let config = config::standard().with_limit::<HUGE_BODY_BYTES_MAX>();
    let (body, used) = bincode::serde::borrow_decode_from_slice(bytes, config).map_err(|_| Malformed::Body)?;
    Ok((body, &bytes[used..]))
}

/// Decodes a body that takes up all of `bytes`.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Malformed> {
    let (body, tail) = decode_prefix(bytes)?;
    if tail.is_empty() { Ok(body) } else { Err(Malformed::Trailing) }
}

/// Decodes a body that takes up all of `bytes` and may borrow from them.
pub fn decode_borrowed<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, Malformed> {
    let (body, used) = bincode::serde::borrow_decode_from_slice(bytes, CONFIG).map_err(|_| Malformed::Body)?;
    if used == bytes.len() { Ok(body) } else { Err(Malformed::Trailing) }
}

/// Decodes the fields of a body that this release knows. Skips fields that a later release has appended.
pub fn decode_known<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Malformed> {
    decode_prefix(bytes).map(|(body, _appended)| body)
}

/// Like [`decode_known`], for a body that may borrow from `bytes`.
pub fn decode_known_borrowed<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, Malformed> {
    let (body, _used) = bincode::serde::borrow_decode_from_slice(bytes, CONFIG).map_err(|_| Malformed::Body)?;
    Ok(body)
}

/// Decodes the next appended field from `rest`, the remainder that [`decode_prefix`] returned, and advances `rest`.
/// Returns the default if the sender's release does not have the field.
///
/// A field that does not decode counts as missing, together with all fields after it. Earlier releases skip these bytes
/// unread. If this one refused them, it would list other members than the earlier ones.
pub fn decode_appended<T: DeserializeOwned + Default>(rest: &mut &[u8]) -> T {
    let (field, left) = decode_prefix(rest).unwrap_or_default();
    *rest = left;
    field
}

/// Decodes a body at the start of `bytes`. Returns it with the remaining bytes.
pub fn decode_prefix<T: DeserializeOwned>(bytes: &[u8]) -> Result<(T, &[u8]), Malformed> {
    let (body, used) = bincode::serde::decode_from_slice(bytes, CONFIG).map_err(|_| Malformed::Body)?;
    Ok((body, &bytes[used..]))
}

/// A byte string in a body. Copied at once, not byte by byte.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Blob(pub Vec<u8>);

impl Serialize for Blob {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(&self.0)
    }
}

impl<'de> Deserialize<'de> for Blob {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Bytes;
        impl Visitor<'_> for Bytes {
            type Value = Blob;

            fn expecting(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
                f.write_str("bytes")
            }

            fn visit_bytes<E>(self, bytes: &[u8]) -> Result<Blob, E> {
                Ok(Blob(bytes.to_vec()))
            }

            fn visit_byte_buf<E>(self, bytes: Vec<u8>) -> Result<Blob, E> {
                Ok(Blob(bytes))
            }
        }
        deserializer.deserialize_byte_buf(Bytes)
    }
}

/// A borrowed byte string in a body. Has the same encoding as [`Blob`].
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Slice<'a>(pub &'a [u8]);

impl Serialize for Slice<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_bytes(self.0)
    }
}

impl<'de: 'a, 'a> Deserialize<'de> for Slice<'a> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct Bytes;
        impl<'de> Visitor<'de> for Bytes {
            type Value = Slice<'de>;

            fn expecting(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
                f.write_str("bytes")
            }

            fn visit_borrowed_bytes<E>(self, bytes: &'de [u8]) -> Result<Slice<'de>, E> {
                Ok(Slice(bytes))
            }
        }
        deserializer.deserialize_bytes(Bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_length_beyond_the_input_is_refused_without_allocating() {
        // A length of 2^40 in bincode's varint encoding, without any data.
        let claim = [253, 0, 0, 0, 0, 0, 1, 0, 0];
        assert_eq!(decode::<Blob>(&claim), Err(Malformed::Body));
        assert_eq!(decode::<Vec<u64>>(&claim), Err(Malformed::Body));
        assert_eq!(decode_borrowed::<Slice<'_>>(&claim), Err(Malformed::Body));
    }

    #[test]
    fn a_blob_round_trips_and_extra_bytes_are_refused() {
        let mut bytes = Vec::new();
        encode(&Blob(alloc::vec![1, 2, 3]), &mut bytes);
        assert_eq!(decode::<Blob>(&bytes), Ok(Blob(alloc::vec![1, 2, 3])));
        assert_eq!(decode_borrowed::<Slice<'_>>(&bytes), Ok(Slice(&[1, 2, 3])), "both have the same encoding");
        bytes.push(0);
        assert_eq!(decode::<Blob>(&bytes), Err(Malformed::Trailing));
        assert_eq!(decode_borrowed::<Slice<'_>>(&bytes), Err(Malformed::Trailing));
    }

    #[test]
    fn an_appended_field_is_read_or_has_its_default_if_it_is_missing() {
        let mut bytes = Vec::new();
        encode(&(7_u8, 300_u32, alloc::string::String::from("later")), &mut bytes);
        assert_eq!(decode_known::<u8>(&bytes), Ok(7));
        assert_eq!(decode_known_borrowed::<u8>(&bytes), Ok(7));
        let fields = |bytes| {
            let (known, mut rest): (u8, _) = decode_prefix(bytes).unwrap();
            (known, decode_appended::<u32>(&mut rest), decode_appended::<alloc::string::String>(&mut rest))
        };
        assert_eq!(fields(&bytes), (7, 300, "later".into()), "sent by the same release");
        assert_eq!(fields(&bytes[..4]), (7, 300, "".into()), "sent by a release that has only the first field");
        assert_eq!(fields(&bytes[..1]), (7, 0, "".into()), "sent by a release that has neither field");
        assert_eq!(fields(&bytes[..3]), (7, 0, "".into()), "a truncated field counts as missing");
    }
}
