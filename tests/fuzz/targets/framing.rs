//! Any bytes at the front door: following them does not panic, and the result does not depend on how they are split.
#![no_main]

use libfuzzer_sys::fuzz_target;

use self::framing::{Flaw, Framing, HEAD_BYTES_MAX};

#[allow(unfulfilled_lint_expectations, reason = "its types are not exported here")]
#[path = "../../../node/src/front/framing.rs"]
mod framing;

/// Follows `bytes` in pieces whose sizes repeat those in `sizes`.
fn follow(mut bytes: &[u8], sizes: &[usize]) -> (Option<(u64, Flaw)>, bool) {
    let mut framing = Framing::default();
    for size in sizes.iter().cycle() {
        if bytes.is_empty() {
            break;
        }
        let (piece, rest) = bytes.split_at(bytes.len().min(*size));
        framing.follow(piece);
        bytes = rest;
    }
    (framing.flaw(), framing.is_within_head())
}

fuzz_target!(|input: &[u8]| {
    let Some((sizes, input)) = input.split_first_chunk::<4>() else { return };
    // Inputs are too short to reach the limit of a head by themselves.
    let long = format!("GET / HTTP/1.1\r\nx: {}", "x".repeat(HEAD_BYTES_MAX - 64));
    let chunked = "POST / HTTP/1.1\r\ntransfer-encoding: chunked\r\n\r\n";
    for beginning in ["", "POST / HTTP/1.1\r\ncontent-length:", chunked, &long] {
        let bytes = [beginning.as_bytes(), input].concat();
        let whole = follow(&bytes, &[usize::MAX]);
        assert_eq!(follow(&bytes, &sizes.map(|size| usize::from(size) + 1)), whole);
        assert!(beginning == long || follow(&bytes, &[1]) == whole);
    }
});
