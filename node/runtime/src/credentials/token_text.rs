//! A token as one line of text, and what is wrong with a text that is none. This module does not know what the fields mean.
//!
//! The text is `swimring_token_v1_`, and then these bytes in base64url without padding:
//!
//! | bytes | content |
//! |---|---|
//! | 3 | the number of all bytes, which tells a token that is cut off from a damaged one |
//! | 2 + n, repeated | the length of a field, and the field |
//! | 8 | the beginning of the BLAKE3 hash of all earlier bytes |
//!
//! Numbers are big-endian.

use std::fmt::{self, Debug, Display, Formatter};

use data_encoding::BASE64URL_NOPAD;

use super::identity_text::{is_padding, to_ascii};

/// How the tokens of all versions begin.
const MARKER: &str = "swimring_token_v";
const VERSION: &str = "1_";
/// The beginning of [`MARKER`] in base64.
const MARKER_ENCODED: &str = "c3dpbXJpbmdfdG9rZW5f";
const LENGTH_BYTES: usize = 3;
const CHECKSUM_BYTES: usize = 8;
/// Enough for dozens of CAs. In base64, it still fits into an environment variable.
const BYTES_MAX: usize = 32 << 10;
/// How much of a token file is read: the longest token in UTF-16, with line breaks.
pub(super) const FILE_BYTES_MAX: u64 = 256 << 10;

/// Why a [`Token`](super::certs::Token) cannot be used. It contains no part of the token.
#[derive(Clone, PartialEq, Eq, thiserror::Error)]
#[error("the token {0}")]
pub struct InvalidToken(String);

/// A `main` that returns this error prints it with `Debug`.
impl Debug for InvalidToken {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        write!(f, "InvalidToken({self})")
    }
}

impl InvalidToken {
    pub(super) fn damaged() -> Self {
        Self("is damaged: some of its characters have changed. Copy it again".into())
    }

    pub(super) fn cannot_sign(problem: impl Display) -> Self {
        Self(format!("cannot sign a certificate: {problem}"))
    }

    pub(super) fn given_as_path() -> Self {
        Self("was given in place of a path: pass it in SWIMRING_TOKEN, or to `Builder::from_token`".into())
    }
}

impl From<rcgen::Error> for InvalidToken {
    fn from(problem: rcgen::Error) -> Self {
        Self::cannot_sign(problem)
    }
}

/// Whether a text contains a token or the beginning of one, so that it must not be shown.
pub fn contains_token(text: &str) -> bool {
    text.contains(MARKER) || text.contains(MARKER_ENCODED)
}

fn size(fields: &[&[u8]]) -> usize {
    let of_fields: usize = fields.iter().map(|field| size_of::<u16>() + field.len()).sum();
    LENGTH_BYTES + of_fields + CHECKSUM_BYTES
}

pub(super) fn check_size(fields: &[&[u8]]) -> Result<(), InvalidToken> {
    if size(fields) > BYTES_MAX {
        let limit_kib = BYTES_MAX >> 10;
        return Err(InvalidToken(format!("would exceed {limit_kib} KiB: remove unused certificates from ca.pem")));
    }
    Ok(())
}

/// The fields must have passed [`check_size`].
pub(super) fn encode(fields: &[&[u8]]) -> String {
    debug_assert!(check_size(fields).is_ok());
    let [_, length @ ..] = (size(fields) as u32).to_be_bytes();
    let mut bytes = length.to_vec();
    for field in fields {
        bytes.extend((field.len() as u16).to_be_bytes());
        bytes.extend(*field);
    }
    bytes.extend(checksum(&bytes));
    format!("{MARKER}{VERSION}{}", BASE64URL_NOPAD.encode(&bytes))
}

/// The fields of the token in a text. What comes before the token is ignored, such as `SWIMRING_TOKEN=`.
pub(super) fn decode(text: &[u8]) -> Result<Vec<Vec<u8>>, InvalidToken> {
    let mut text = to_ascii(text);
    text.retain(|character| !is_padding(character));
    let Some((_, versioned)) = text.split_once(MARKER) else { return Err(describe_other(&text)) };
    let encoded = match versioned.strip_prefix(VERSION) {
        Some(encoded) => encoded,
        None if VERSION.starts_with(versioned) => "",
        None => return Err(InvalidToken("is from a later release of Swimring: upgrade this node".into())),
    };
    check_length(encoded)?;
    let bytes = BASE64URL_NOPAD.decode(encoded.as_bytes()).map_err(|_| InvalidToken::damaged())?;
    split_fields(&bytes).ok_or_else(InvalidToken::damaged)
}

fn check_length(encoded: &str) -> Result<(), InvalidToken> {
    let Some(start) = encoded.get(..BASE64URL_NOPAD.encode_len(LENGTH_BYTES)) else {
        return Err(InvalidToken("is cut off after its first characters. Copy all of it".into()));
    };
    let length = BASE64URL_NOPAD.decode(start.as_bytes()).map_err(|_| InvalidToken::damaged())?;
    let length = length.iter().fold(0, |length, byte| (length << 8) | usize::from(*byte));
    if length > BYTES_MAX {
        return Err(InvalidToken::damaged());
    }
    let prefix = MARKER.len() + VERSION.len();
    let expected = prefix + BASE64URL_NOPAD.encode_len(length);
    let found = prefix + encoded.len();
    if found < expected {
        return Err(InvalidToken(format!("is cut off: it has {found} of its {expected} characters. Copy all of it")));
    }
    if found > expected {
        return Err(InvalidToken(format!("is followed by other text: it ends after {expected} characters")));
    }
    Ok(())
}

fn split_fields(bytes: &[u8]) -> Option<Vec<Vec<u8>>> {
    let (checked, sum) = bytes.split_last_chunk::<CHECKSUM_BYTES>()?;
    if *sum != checksum(checked) {
        return None;
    }
    let mut rest = checked.get(LENGTH_BYTES..)?;
    let mut fields = Vec::new();
    while !rest.is_empty() {
        let (length, after_length) = rest.split_first_chunk()?;
        let (field, after_field) = after_length.split_at_checked(u16::from_be_bytes(*length).into())?;
        fields.push(field.to_vec());
        rest = after_field;
    }
    Some(fields)
}

fn checksum(bytes: &[u8]) -> [u8; CHECKSUM_BYTES] {
    let mut sum = [0; CHECKSUM_BYTES];
    blake3::Hasher::new().update(bytes).finalize_xof().fill(&mut sum);
    sum
}

/// Explains what a text is instead of a token, and what to do.
fn describe_other(text: &str) -> InvalidToken {
    let problem = if text.is_empty() {
        "is empty: `swimring certs token` prints one"
    } else if text.starts_with(MARKER_ENCODED) {
        "is encoded in base64: decode it with `base64 -d`"
    } else if text.starts_with(['/', '.', '~']) {
        "looks like a path: name a file with --token-file or `Builder::from_token_file`"
    } else {
        "is not a Swimring token, or its beginning is cut off: `swimring certs token` prints one"
    };
    InvalidToken(problem.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIELDS: [&[u8]; 3] = [b"certificate", b"", b"secret"];

    #[test]
    fn no_truncated_or_changed_token_is_accepted() {
        let text = encode(&FIELDS);
        assert_eq!(decode(text.as_bytes()).unwrap(), FIELDS);
        for end in 1..text.len() {
            let problem = decode(&text.as_bytes()[..end]).unwrap_err().to_string();
            assert!(problem.contains("cut off"), "{end}: {problem}");
        }
        for index in 0..text.len() {
            let mut changed = text.clone().into_bytes();
            changed[index] = if changed[index] == b'A' { b'B' } else { b'A' };
            assert!(decode(&changed).is_err(), "{index}");
        }
    }

    #[test]
    fn fields_that_are_too_long_are_refused() {
        assert!(check_size(&[&[0; BYTES_MAX]]).is_err());
    }
}
