//! The checksum of the state file. It is the last field of the JSON object, and covers all bytes before that field.
//!
//! Releases before 0.1.6 skip the field, and leave it out when they write the file.

const FIELD: &[u8] = br#","checksum":""#;
const DIGITS: usize = 16;
const END: &[u8] = br#""}"#;

fn digits_of(covered: &[u8]) -> Vec<u8> {
    blake3::hash(covered).to_hex().as_bytes()[..DIGITS].to_vec()
}

/// Adds the checksum to an object that has other fields.
pub(super) fn add(object: &[u8]) -> Vec<u8> {
    let covered = object.strip_suffix(b"}").expect("it is a JSON object");
    [covered, FIELD, &digits_of(covered), END].concat()
}

/// Whether the file has a checksum that does not match.
pub(super) fn is_wrong(file: &[u8]) -> bool {
    let Some(rest) = file.trim_ascii_end().strip_suffix(END) else { return false };
    let Some((rest, digits)) = rest.split_last_chunk::<DIGITS>() else { return false };
    rest.strip_suffix(FIELD).is_some_and(|covered| digits_of(covered) != digits)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_slice, json};

    use super::*;

    #[test]
    fn no_flipped_bit_changes_a_field_unnoticed() {
        let object = br#"{"era":1234}"#;
        let file = add(object);
        assert_eq!(file, br#"{"era":1234,"checksum":"3b3380874ff5b6ef"}"#);
        assert!(!is_wrong(&file) && !is_wrong(object));
        for bit in 0..8 * file.len() {
            let mut damaged = file.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            let accepted = from_slice::<Value>(&damaged).ok().filter(|_| !is_wrong(&damaged));
            assert!(accepted.is_none_or(|state| state["era"] == json!(1234)), "bit {bit}");
        }
    }
}
