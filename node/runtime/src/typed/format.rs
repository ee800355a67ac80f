//! The two ways in which values of an application become bytes.

use std::marker::PhantomData;

use rmp_serde::config::BytesMode;
use serde::de::{DeserializeOwned, DeserializeSeed};
use serde::{Deserialize, Serialize};

use super::bounded_decode::Bounded;
use super::{Cause, Unencodable};

/// MessagePack's `nil`. It stands for `None`, `Some(())` and `Some(None)` alike, so at the top level bincode follows to say which.
pub const NIL: u8 = 0xc0;

/// `swimring::Encoding` documents them.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[expect(clippy::exhaustive_enums, reason = "only the packages of Swimring use it")]
pub enum Format {
    Named,
    Positional,
}

impl Format {
    pub fn encode(self, value: &(impl Serialize + ?Sized)) -> Result<Vec<u8>, Unencodable> {
        match self {
            Self::Named => encode_named(value, BytesMode::Normal),
            Self::Positional => super::encode(&value),
        }
    }

    /// The error is the decoder's reason, which may quote the value.
    pub fn decode<T: DeserializeOwned>(self, bytes: &[u8]) -> Result<T, String> {
        if self == Self::Positional {
            return super::decode(bytes).ok_or_else(|| "it was written without field names".into());
        }
        let nested_none = bytes.strip_prefix(&[NIL]).filter(|which| which.first() == Some(&1));
        if let Some(value) = nested_none.and_then(super::decode) {
            return Ok(value);
        }
        let mut deserializer = rmp_serde::Deserializer::from_read_ref(bytes).with_human_readable();
        let decoded = Bounded::new(PhantomData::<T>, &super::memory_for(bytes)).deserialize(&mut deserializer);
        decoded.map_err(|problem| problem.to_string())
    }
}

/// Like [`Format::Named`], with lists of bytes in their short form. Not every type can read that.
pub fn encode_packed(value: &impl Serialize) -> Result<Vec<u8>, Unencodable> {
    encode_named(value, BytesMode::ForceIterables)
}

fn encode_named(value: &(impl Serialize + ?Sized), mode: BytesMode) -> Result<Vec<u8>, Unencodable> {
    let mut bytes = Vec::with_capacity(256);
    // As for people, because serde reads flattened fields and tagged enums that way.
    let mut serializer =
        rmp_serde::Serializer::new(&mut bytes).with_struct_map().with_human_readable().with_bytes(mode);
    value.serialize(&mut serializer).map_err(|problem| Unencodable(Cause::Named(problem.to_string())))?;
    if bytes == [NIL] {
        bytes.extend(Format::Positional.encode(value)?);
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(PartialEq, Debug, Serialize, Deserialize)]
    enum Command {
        Stop,
        Skip(u16),
        Move(i8, f32),
        Send { to: std::net::Ipv4Addr, body: Vec<u8>, note: Option<String> },
    }

    #[track_caller]
    fn assert_golden<T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug>(message: T, bytes: &[u8]) {
        assert_eq!(Format::Named.encode(&message).unwrap(), bytes);
        assert_eq!(Format::Named.decode(bytes), Ok(message));
    }

    #[test]
    fn named_messages_keep_the_bytes_of_0_1_5() {
        assert_golden(Command::Stop, b"\xa4Stop");
        assert_golden(Command::Skip(300), b"\x81\xa4Skip\xcd\x01\x2c");
        assert_golden(Command::Move(-1, 2.0), b"\x81\xa4Move\x92\xff\xca\x40\0\0\0");
        assert_golden(
            Command::Send { to: [1, 2, 3, 4].into(), body: vec![1, 200], note: None },
            b"\x81\xa4Send\x83\xa2to\xa71.2.3.4\xa4body\x92\x01\xcc\xc8\xa4note\xc0",
        );
        assert_golden((), b"\xc0");
        assert_golden(None::<u8>, b"\xc0\0");
        assert_golden(Some(None::<u8>), b"\xc0\x01\0");
    }
}
