//! Records in a row of bytes. A record is a fixed number of fields, and each field follows its length, as in a whole value.

use swimring_membership::codec::{self, Slice};

/// The first byte of a length that follows in two bytes, and of one that follows in four. A lower byte is the length itself.
const IN_TWO_BYTES: u8 = 251;
const IN_FOUR_BYTES: u8 = 252;

/// How many fields each record has.
#[derive(Copy, Clone, Debug)]
pub(super) struct Shape(pub(super) u8);

impl Shape {
    /// Takes a record from the beginning of `bytes`. `None` if they begin with none.
    pub(super) fn take<'a>(self, bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
        let all = *bytes;
        for _ in 0..self.0 {
            take_field(bytes)?;
        }
        Some(&all[..all.len() - bytes.len()])
    }

    /// Splits `bytes` after so many records, which they have.
    #[inline]
    pub(super) fn split_at(self, bytes: &[u8], records: usize) -> (&[u8], &[u8]) {
        let mut fields = records * usize::from(self.0);
        let mut end = 0;
        // Each search and each change runs this loop for half a leaf.
        while fields > 0 {
            end += match bytes[end] {
                length @ ..IN_TWO_BYTES => 1 + length as usize,
                _ => long_field_bytes(&bytes[end..]),
            };
            fields -= 1;
        }
        // In a debug build, `split_at` would take several times as long.
        (&bytes[..end], &bytes[end..])
    }
}

/// How many bytes the first field takes with its length.
#[cold]
fn long_field_bytes(bytes: &[u8]) -> usize {
    let mut rest = bytes;
    take_field(&mut rest).expect("the field exists");
    bytes.len() - rest.len()
}

/// Takes a field from the beginning of `bytes`.
#[inline]
pub(super) fn take_field<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, rest) = match **bytes {
        [length @ ..IN_TWO_BYTES, ref rest @ ..] => (usize::from(length), rest),
        [IN_TWO_BYTES, a, b, ref rest @ ..] => (usize::from(u16::from_le_bytes([a, b])), rest),
        [IN_FOUR_BYTES, a, b, c, d, ref rest @ ..] => (u32::from_le_bytes([a, b, c, d]) as usize, rest),
        _ => return None,
    };
    *bytes = rest.get(length..)?;
    Some(&rest[..length])
}

pub(super) fn push_field(field: &[u8], bytes: &mut Vec<u8>) {
    codec::encode(&Slice(field), bytes);
}

/// How many bytes a length takes.
pub(super) fn length_bytes(length: usize) -> usize {
    match length {
        0..251 => 1,
        251..65_536 => 3,
        _ => 5,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_field_of_any_length_is_read_as_the_codec_has_written_it() {
        for length in [0, 250, 251, 65_535, 65_536] {
            let field = vec![7; length];
            let mut bytes = Vec::new();
            push_field(&field, &mut bytes);
            assert_eq!(bytes.len(), length_bytes(length) + length);
            assert_eq!(take_field(&mut &bytes[..]), Some(&field[..]));
            assert_eq!(take_field(&mut &bytes[..bytes.len() - 1]), None);
        }
    }
}
