//! A key in the sample, and the text that operators see for it.

use std::fmt::Write;

use serde::{Deserialize, Serialize};

/// Longer keys are cut, so that samples and reports stay small.
const SHOWN_BYTES_MAX: usize = 96;

/// A key of one service. Keys that are cut to the same text still differ in their hashes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
pub struct SampledKey {
    /// First, because it decides nearly every comparison.
    hash: u64,
    service: Vec<u8>,
    key: Vec<u8>,
}

impl SampledKey {
    /// `service` is a name for operators, such as `map carts`. `hash` is that of the whole key, and the same at all members.
    pub fn new(service: &str, key: &[u8], hash: u64) -> Self {
        // One more byte shows that something was cut.
        let start = |bytes: &[u8]| bytes[..bytes.len().min(SHOWN_BYTES_MAX + 1)].to_vec();
        Self { hash, service: start(service.as_bytes()), key: start(key) }
    }

    pub(super) fn hash(&self) -> u64 {
        self.hash
    }

    pub(super) fn service(&self) -> String {
        printable(&self.service)
    }

    pub(super) fn text(&self) -> String {
        printable(&self.key)
    }
}

/// Text in which control characters, invisible ones and invalid UTF-8 are escaped. Ends with `...` if it is cut.
pub fn printable(bytes: &[u8]) -> String {
    if bytes.len() <= SHOWN_BYTES_MAX {
        return escaped(bytes);
    }
    let begins_character = |at: &usize| bytes[*at] & 0xc0 != 0x80;
    let end = (SHOWN_BYTES_MAX - 3..=SHOWN_BYTES_MAX).rfind(begins_character).unwrap_or(SHOWN_BYTES_MAX);
    escaped(&bytes[..end]) + "..."
}

fn escaped(bytes: &[u8]) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        write!(text, "{}{}", chunk.valid().escape_debug(), chunk.invalid().escape_ascii()).expect("a string can grow");
    }
    // The text is not shown in quotes.
    text.replace("\\\"", "\"").replace("\\'", "'")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text(key: impl AsRef<[u8]>) -> String {
        SampledKey::new("chat", key.as_ref(), 1).text()
    }

    #[test]
    fn ordinary_keys_are_shown_as_they_are() {
        for key in ["room:lobby", "{user:1}:cart", "it's \"Zoë\"", "会话:7", "<b>"] {
            assert_eq!(text(key), key);
        }
    }

    #[test]
    fn what_a_terminal_would_obey_or_hide_is_escaped() {
        assert_eq!(text("a\x1b[2J\r\n\u{9b}\u{202e}\\"), r"a\u{1b}[2J\r\n\u{9b}\u{202e}\\");
        assert_eq!(text(b"\xff\0a"), r"\xff\0a");
    }

    #[test]
    fn a_long_key_is_cut_between_characters() {
        assert_eq!(text("x".repeat(SHOWN_BYTES_MAX)), "x".repeat(SHOWN_BYTES_MAX));
        assert_eq!(text(format!("x{}", "é".repeat(500))), format!("x{}...", "é".repeat(47)));
    }
}
