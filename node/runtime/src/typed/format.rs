//! The two ways in which values of an application become bytes. **What was accepted arrives as it was sent.**

use std::any::type_name;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::losses::Loss;
use super::message_pack::{self, Decoded};
pub use super::message_pack::{NIL, embed, encode_packed};
pub use super::readers::Readers;
use super::reading::Matching;
use super::{Cause, Unencodable};

#[cfg(test)]
mod tests;

/// Begins a value in bincode, where one with names is expected. MessagePack never uses this byte.
pub const BY_POSITION: u8 = 0xc1;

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
            Self::Named => Ok(message_pack::encode(value)?.bytes),
            Self::Positional => super::encode(&value),
        }
    }

    /// The error is the decoder's reason, which may quote the value.
    pub fn decode<T: DeserializeOwned>(self, bytes: &[u8]) -> Result<T, String> {
        match self {
            Self::Named => decode_named(bytes).map(warn_of_loss),
            Self::Positional => decode_positional(bytes),
        }
    }

    /// Refuses a value that would be stored, and could never be read. Warns if it is read as another value.
    pub fn check_readable<T: Serialize + DeserializeOwned>(self, bytes: &[u8]) -> Result<(), Unencodable> {
        let read: T = self.decode(bytes).map_err(|why| Unencodable(Cause::Unreadable(type_name::<T>(), why)))?;
        // The bytes themselves depend on the order of hash maps.
        if self == Self::Named && self.encode(&read)?.len() != bytes.len() {
            Loss::OtherValue.warn_once(type_name::<T>());
        }
        Ok(())
    }
}

fn decode_positional<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    super::decode(bytes).ok_or_else(|| "it was written without field names".into())
}

pub(super) fn decode_named<T: DeserializeOwned>(bytes: &[u8]) -> Result<Decoded<T>, String> {
    match bytes {
        [BY_POSITION, rest @ ..] => Ok(Decoded { value: decode_positional(rest)?, loss: None }),
        // A value may have one name in two styles.
        _ => message_pack::decode(bytes, &[Matching::AnyStyle, Matching::Exact]),
    }
}

fn warn_of_loss<T>(decoded: Decoded<T>) -> T {
    if let Some(loss) = decoded.loss {
        loss.warn_once(type_name::<T>());
    }
    decoded.value
}

/// For the messages of `Swimring::live`, which 0.1.4 sent by position and 0.1.5 with names: by position only what names cannot
/// carry.
pub fn encode_either_way<T: Serialize>(value: &T, bytes_max: usize, readers: &Readers) -> Result<Vec<u8>, Unencodable> {
    let arrives = |bytes: &Vec<u8>| bytes.len() <= bytes_max && readers.read_all_fields(type_name::<T>(), bytes);
    let named = message_pack::encode(value)?;
    if named.skips_fields || arrives(&named.bytes) {
        return Ok(named.bytes);
    }
    // If this does not arrive either, the receiver reports what is wrong with the names.
    Ok(super::encode(&(BY_POSITION, value)).ok().filter(arrives).unwrap_or(named.bytes))
}

/// The reverse of [`encode_either_way`]. In 0.1.4, the sender could have other names for its fields.
pub fn decode_either_way<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    let by_position = |why| message_pack::decode(bytes, &[Matching::Position]).map_err(|_| why);
    decode_named(bytes).or_else(by_position).map(warn_of_loss)
}
