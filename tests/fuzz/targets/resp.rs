//! What a Redis client may send: it is read in the same way however it arrives.
#![no_main]

use bytes::{Bytes, BytesMut};
use libfuzzer_sys::fuzz_target;
use swimring::proto::redis::parser::{CommandLimits, Malformed, Parser};

const LIMITS: CommandLimits = CommandLimits { arguments_max: 100, bytes_max: 10_000 };

/// Reads commands from pieces of the input. Returns them, and why reading ended.
fn read(input: &[u8], piece: usize) -> (Vec<Vec<Bytes>>, Option<Malformed>) {
    let mut parser = Parser::default();
    let mut buffer = BytesMut::new();
    let mut commands = Vec::new();
    for piece in input.chunks(piece) {
        buffer.extend_from_slice(piece);
        loop {
            match parser.next(&mut buffer, LIMITS) {
                Ok(Some(command)) => commands.push(command),
                Ok(None) => break,
                Err(problem) => return (commands, Some(problem)),
            }
        }
    }
    (commands, None)
}

fuzz_target!(|input: &[u8]| {
    let whole = read(input, input.len().max(1));
    assert_eq!(read(input, 1).0, whole.0);
});
