//! Any text as a token, and damaged fields in a token whose length and checksum are right.
#![no_main]

use data_encoding::BASE64URL_NOPAD;
use libfuzzer_sys::fuzz_target;
use swimring::certs::Token;

const PREFIX: &str = "swimring_token_v1_";
const LENGTH_BYTES: usize = 3;
const CHECKSUM_BYTES: usize = 8;
const VALID: &str = include_str!("../../it/golden/0.1.3/token");

fn check(text: &str) {
    if let Ok(token) = text.parse::<Token>() {
        assert_eq!(token.expose().parse(), Ok(token));
    }
}

/// The text of a token with these bytes between its length and its checksum.
fn seal(fields: &[u8]) -> String {
    let [_, length @ ..] = ((LENGTH_BYTES + fields.len() + CHECKSUM_BYTES) as u32).to_be_bytes();
    let mut bytes = [&length[..], fields].concat();
    let checksum = blake3::hash(&bytes);
    bytes.extend(&checksum.as_bytes()[..CHECKSUM_BYTES]);
    format!("{PREFIX}{}", BASE64URL_NOPAD.encode(&bytes))
}

fn valid_fields() -> Vec<u8> {
    let text = VALID.trim_end();
    let bytes = BASE64URL_NOPAD.decode(&text.as_bytes()[PREFIX.len()..]).expect("the token is valid");
    let fields = bytes[LENGTH_BYTES..bytes.len() - CHECKSUM_BYTES].to_vec();
    assert_eq!(seal(&fields), text);
    fields
}

fuzz_target!(|input: &[u8]| {
    let text = String::from_utf8_lossy(input);
    check(&text);
    check(&format!("{PREFIX}{text}"));
    check(&seal(input));

    // A fuzzer cannot find a certificate with its key, so the input names the bytes to change in a valid one.
    let mut fields = valid_fields();
    for &[high, low, byte] in input.as_chunks::<3>().0 {
        let position = usize::from(u16::from_be_bytes([high, low])) % fields.len();
        fields[position] = byte;
    }
    check(&seal(&fields));
});
