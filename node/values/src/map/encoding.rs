//! How the values of maps, and the arguments and answers of methods, become bytes.

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use swimring_runtime::typed::Unencodable;
use swimring_runtime::typed::format::{Format, NIL, embed, encode_packed};

use super::wire::Failure;

/// How a map writes its values, or a caller its commands for actors. Both are always read.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Encoding {
    /// MessagePack with the names of fields and variants. Types can change as they can with JSON.
    Named,
    /// bincode, which 0.1.1 reads too. It is shorter, but a type must never change: an added field makes values
    /// unreadable, and reordered fields silently exchange their contents.
    Positional,
}

/// `None`, with names.
pub(super) const NONE: &[u8] = &[NIL, 0];
/// From this length on, lists of bytes are packed if the type can read them so. Otherwise a `Vec<u8>` takes up to twice its length.
const PACKED_FROM: usize = 1 << 20;

impl From<Unencodable> for Failure {
    fn from(problem: Unencodable) -> Self {
        Self::Unencodable(problem.to_string())
    }
}

impl Encoding {
    #[doc(hidden)]
    pub const fn format(self) -> Format {
        match self {
            Self::Named => Format::Named,
            Self::Positional => Format::Positional,
        }
    }

    pub(super) fn encode(self, value: &(impl Serialize + ?Sized)) -> Result<Vec<u8>, Failure> {
        Ok(self.format().encode(value)?)
    }

    /// Like [`encode`](Self::encode), for a value that is stored.
    pub(super) fn encode_value<V: Serialize + DeserializeOwned>(self, value: &V) -> Result<Vec<u8>, Failure> {
        self.prepare_to_store(value, self.encode(value)?)
    }

    /// Makes sure that `V` reads what is stored. `bytes` are those of [`encode`](Self::encode).
    pub(super) fn prepare_to_store<V: Serialize + DeserializeOwned>(
        self,
        value: &V,
        bytes: Vec<u8>,
    ) -> Result<Vec<u8>, Failure> {
        // A list cannot be packed if only its first item is a byte.
        if self == Self::Named
            && bytes.len() >= PACKED_FROM
            && let Ok(packed) = encode_packed(value)
            && packed.len() < bytes.len()
            && self.reads_alike::<V>(&packed, &bytes)
        {
            return Ok(packed);
        }
        self.format().check_readable::<V>(&bytes)?;
        Ok(bytes)
    }

    /// Whether packing changes nothing for `V`. An untagged enum may read packed bytes as its variant for text.
    fn reads_alike<V: Serialize + DeserializeOwned>(self, packed: &[u8], unpacked: &[u8]) -> bool {
        let after_round_trip = |bytes| {
            let value: V = self.decode(bytes).ok()?;
            Some(ByteCounts::of(&self.encode(&value).ok()?))
        };
        after_round_trip(packed).is_some_and(|read| {
            read == ByteCounts::of(unpacked) || after_round_trip(unpacked).is_none_or(|usual| read == usual)
        })
    }

    pub(super) fn decode<T: DeserializeOwned>(self, bytes: &[u8]) -> Result<T, Failure> {
        self.format().decode(bytes).map_err(Failure::OtherType)
    }
}

/// How often each byte occurs in an encoding. Unlike the bytes themselves, that does not depend on the order of hash maps.
#[derive(PartialEq)]
struct ByteCounts([usize; 256]);

impl ByteCounts {
    fn of(bytes: &[u8]) -> Self {
        let mut counts = [0; 256];
        for byte in bytes {
            counts[usize::from(*byte)] += 1;
        }
        Self(counts)
    }
}

/// The bytes of a [`Failed`](super::Failed) with an argument that is already encoded.
pub(super) fn encode_failed(argument: &[u8], reason: &str) -> Vec<u8> {
    const MAP_OF_TWO: &[u8] = &[0x82];
    let text = |text: &str| Format::Named.encode(text).expect("text can be encoded");
    embed(&[MAP_OF_TWO, &text("argument")].concat(), argument, &[text("reason"), text(reason)].concat())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::net::IpAddr;

    use super::Encoding::Named;
    use super::*;

    fn survives<T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug>(value: T) {
        assert_eq!(Named.decode(&Named.encode_value(&value).unwrap()), Ok(value));
    }

    #[test]
    fn fields_may_be_added_removed_reordered_and_renamed() {
        #[derive(Serialize)]
        struct Before {
            user: u8,
            credit: u8,
            gone: Vec<u8>,
        }
        #[derive(PartialEq, Debug, Deserialize)]
        struct After {
            #[serde(alias = "credit")]
            cents: u64,
            user: Option<u64>,
            #[serde(default)]
            items: Vec<String>,
        }
        let bytes = Named.encode(&Before { user: 1, credit: 2, gone: vec![3] }).unwrap();
        assert_eq!(bytes, b"\x83\xa4user\x01\xa6credit\x02\xa4gone\x91\x03", "all later releases have to read these");
        assert_eq!(Named.decode(&bytes), Ok(After { cents: 2, user: Some(1), items: Vec::new() }));
        assert_eq!(Named.decode::<After>(b"\x80"), Err(Failure::OtherType("missing field `cents`".into())));
    }

    #[test]
    fn a_long_value_keeps_its_untagged_variants() {
        #[derive(PartialEq, Debug, Serialize, Deserialize)]
        #[serde(untagged)]
        enum Content {
            Byte(u8),
            Text(String),
            Binary(Vec<u8>),
        }
        let is_kept = |value: (Vec<u8>, Vec<Content>)| Named.decode(&Named.encode_value(&value).unwrap()) == Ok(value);
        let long = || vec![200; PACKED_FROM];
        assert!(is_kept((Vec::new(), vec![Content::Binary("é".repeat(PACKED_FROM).into())])));
        assert!(is_kept((long(), vec![Content::Binary(vec![b'a'; 1 << 16])])), "as text, it has the same length");
        assert!(is_kept((long(), vec![Content::Byte(1), Content::Text("a".into())])));
    }

    #[test]
    fn what_json_or_bincode_can_keep_survives() {
        #[derive(PartialEq, Debug, Serialize, Deserialize)]
        #[serde(tag = "kind")]
        enum Tagged {
            Device {
                address: IpAddr,
                bytes: Vec<u8>,
                #[serde(flatten)]
                rest: BTreeMap<String, Plain>,
            },
        }
        #[derive(PartialEq, Debug, Serialize, Deserialize)]
        enum Plain {
            Unit,
            Pair(u8, char),
            Named { time: std::time::Duration },
        }
        #[derive(PartialEq, Debug, Serialize, Deserialize)]
        struct Unit;
        let rest = [("a".into(), Plain::Unit), ("b".into(), Plain::Pair(1, 'é'))].into();
        survives(Tagged::Device { address: [10, 0, 0, 1].into(), bytes: vec![200; PACKED_FROM], rest });
        survives((Plain::Unit, Plain::Pair(1, 'x'), Plain::Named { time: Default::default() }, Unit, Ok::<(), u8>(())));
        survives((u128::MAX, i128::MIN, f64::INFINITY, BTreeMap::from([((1, 2), 3)])));
        survives(serde_json::json!({ "a": [1, null, 2.5] }));
        survives(serde_json::Value::Null);
        for nested in [None, Some(None), Some(Some(()))] {
            survives(nested);
        }
        assert_eq!(Named.encode(&None::<()>).unwrap(), NONE);
        assert_eq!(Named.encode_value(&vec![200_u8; PACKED_FROM]).unwrap().len(), PACKED_FROM + 5);
    }
}
