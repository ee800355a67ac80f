//! Shows MessagePack as JSON, without knowing its type.

use std::cell::Cell;
use std::fmt::{self, Formatter, Write};

use serde::de::{DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Number, Value, json};

/// Most elements of one value. Each takes 32 bytes or more here, and may have taken one in the store.
const ELEMENTS_MAX: usize = 1_000_000;
/// The deepest nesting. A map with pairs takes two levels of JSON, of which `serde_json` reads 128.
const DEPTH_MAX: usize = 60;

/// Fails with the reason if the bytes are no MessagePack, or above a limit.
pub(in crate::server) fn of_message_pack(bytes: &[u8]) -> Result<Value, String> {
    let mut deserializer = rmp_serde::Deserializer::from_read_ref(bytes);
    let element = Element { left: &Cell::new(ELEMENTS_MAX), depth: 0 };
    element.deserialize(&mut deserializer).map_err(|problem| problem.to_string())
}

pub(in crate::server) fn of_bytes(bytes: &[u8]) -> Value {
    let mut hex = String::with_capacity(2 * bytes.len());
    for byte in bytes {
        _ = write!(hex, "{byte:02x}");
    }
    json!({ "hex": hex })
}

/// MessagePack has no 128-bit numbers, so they are stored as 16 bytes. Only the program knows which of them it has meant.
fn of_bytes_or_number(bytes: &[u8]) -> Value {
    let mut shown = of_bytes(bytes);
    if let Ok(number) = <[u8; 16]>::try_from(bytes) {
        shown["as_u128"] = u128::from_be_bytes(number).to_string().into();
        let signed = i128::from_be_bytes(number);
        if signed < 0 {
            shown["as_i128"] = signed.to_string().into();
        }
    }
    shown
}

/// An object if all keys are different texts or numbers, and otherwise a list of pairs.
fn of_entries(entries: Vec<(Value, Value)>) -> Value {
    let name = |key: &Value| match key {
        Value::String(text) => Some(text.clone()),
        Value::Number(number) => Some(number.to_string()),
        _ => None,
    };
    let names: Vec<String> = entries.iter().filter_map(|(key, _)| name(key)).collect();
    let different: std::collections::BTreeSet<&String> = names.iter().collect();
    if different.len() < entries.len() {
        return entries.into_iter().map(|(key, value)| Value::Array(vec![key, value])).collect();
    }
    let values = entries.into_iter().map(|(_, value)| value);
    Value::Object(names.into_iter().zip(values).collect::<Map<_, _>>())
}

/// Reads one element.
#[derive(Copy, Clone)]
struct Element<'a> {
    /// How many more the whole value may have.
    left: &'a Cell<usize>,
    depth: usize,
}

impl<'de> DeserializeSeed<'de> for Element<'_> {
    type Value = Value;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        let too_many = || D::Error::custom(format!("it has more than {ELEMENTS_MAX} elements"));
        self.left.set(self.left.get().checked_sub(1).ok_or_else(too_many)?);
        if self.depth >= DEPTH_MAX {
            return Err(D::Error::custom(format!("it has more than {DEPTH_MAX} levels")));
        }
        deserializer.deserialize_any(Self { depth: self.depth + 1, ..self })
    }
}

impl<'de> Visitor<'de> for Element<'_> {
    type Value = Value;

    fn expecting(&self, f: &mut Formatter<'_>) -> fmt::Result {
        f.write_str("MessagePack without extension types")
    }

    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    /// Goes through the text, because 0.1 would otherwise become 0.10000000149011612.
    fn visit_f32<E: Error>(self, value: f32) -> Result<Value, E> {
        self.visit_f64(value.to_string().parse().unwrap_or(value.into()))
    }

    /// JSON has no number for `NaN` and `inf`.
    fn visit_f64<E>(self, value: f64) -> Result<Value, E> {
        Ok(Number::from_f64(value).map_or_else(|| value.to_string().into(), Value::Number))
    }

    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_bytes<E>(self, value: &[u8]) -> Result<Value, E> {
        Ok(of_bytes_or_number(value))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Value, A::Error> {
        let mut elements = Vec::new();
        while let Some(element) = list.next_element_seed(self)? {
            elements.push(element);
        }
        Ok(Value::Array(elements))
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let mut entries = Vec::new();
        while let Some(entry) = map.next_entry_seed(self, self)? {
            entries.push(entry);
        }
        Ok(of_entries(entries))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn shown(value: impl serde::Serialize) -> Result<Value, String> {
        of_message_pack(&rmp_serde::to_vec_named(&value).unwrap())
    }

    #[test]
    fn what_json_lacks_is_shown_without_loss() {
        assert_eq!(shown(BTreeMap::from([(7, "a")])), Ok(json!({ "7": "a" })));
        assert_eq!(shown(BTreeMap::from([((1, 2), "a")])), Ok(json!([[[1, 2], "a"]])));
        assert_eq!(shown((0.1_f32, f64::NAN, u64::MAX, ())), Ok(json!([0.1, "NaN", u64::MAX, null])));
        assert_eq!(shown(swimring_membership::codec::Blob(vec![0, 255])), Ok(json!({ "hex": "00ff" })));
        assert_eq!(shown(u128::MAX - 1).unwrap()["as_u128"], (u128::MAX - 1).to_string());
        assert_eq!(shown(-5_i128).unwrap()["as_i128"], "-5");
    }

    #[test]
    fn too_much_is_refused_with_the_limit() {
        assert!(shown(vec![0_u8; ELEMENTS_MAX]).unwrap_err().contains("elements"));
        assert!(of_message_pack(&[0x91; 100]).unwrap_err().contains("levels"));
        assert!(of_message_pack(&[0x92, 1]).is_err(), "it is cut off");
    }
}
