//! The rolling hash over everything that happened. Equal hashes mean equal runs.

use std::hash::{Hash, Hasher};

use swimring_membership::Instant;
use twox_hash::XxHash3_128;

/// Bytes that are hashed at once. Smaller batches cost more, and larger ones do not stay in the CPU's cache.
const BATCH: usize = 8 * 1_024;

/// A deliberate change to a run, to test that the hash detects it.
#[derive(Copy, Clone, Debug, PartialEq, Eq)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Flip {
    /// Flips a bit of a membership message.
    Bit {
        /// Number of the message, from 1.
        message: u64,
    },
    /// Takes one additional value from the receiver's random stream when a message arrives.
    Draw {
        /// Number of the message, from 1.
        message: u64,
    },
}

/// Hashes every delivered byte and every output.
#[derive(Debug, Default)]
pub struct Trace {
    /// The hash so far, followed by the bytes that are not hashed yet.
    buffer: Vec<u8>,
    value: Vec<u8>,
    /// Number of hashed events.
    pub events: u64,
    /// Number of hashed membership messages.
    pub messages: u64,
}

impl Trace {
    /// Records a membership message that reached `host`.
    pub fn message(&mut self, now: Instant, host: usize, bytes: &[u8]) {
        self.messages += 1;
        self.note(now, host, 1, bytes);
    }

    /// Records an event at `host` by its value.
    pub fn note_value(&mut self, now: Instant, host: usize, kind: u8, value: &impl Hash) {
        struct Bytes<'a>(&'a mut Vec<u8>);
        impl Hasher for Bytes<'_> {
            fn write(&mut self, bytes: &[u8]) {
                self.0.extend_from_slice(bytes);
            }

            fn finish(&self) -> u64 {
                0
            }
        }
        let mut bytes = std::mem::take(&mut self.value);
        bytes.clear();
        value.hash(&mut Bytes(&mut bytes));
        self.note(now, host, kind, &bytes);
        self.value = bytes;
    }

    /// Records an event at `host` by its bytes.
    pub fn note(&mut self, now: Instant, host: usize, kind: u8, bytes: &[u8]) {
        self.events += 1;
        self.buffer.extend_from_slice(&now.as_nanos().to_le_bytes());
        self.buffer.extend_from_slice(&(host as u64).to_le_bytes());
        self.buffer.push(kind);
        self.buffer.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
        self.buffer.extend_from_slice(bytes);
        if self.buffer.len() >= BATCH {
            let hash = XxHash3_128::oneshot(&self.buffer);
            self.buffer.clear();
            self.buffer.extend_from_slice(&hash.to_le_bytes());
        }
    }

    /// The hash so far, in hexadecimal.
    pub fn hash(&self) -> String {
        format!("{:032x}", XxHash3_128::oneshot(&self.buffer))
    }
}
