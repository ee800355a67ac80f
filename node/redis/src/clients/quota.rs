//! Limits what a connection keeps between its commands: a transaction, watched keys, and subscriptions.

use bytes::Bytes;

use super::connection::LIMITS;

/// Counts arguments and their bytes, up to the limits of one command. An empty argument takes memory too.
#[derive(Default)]
pub(super) struct Quota {
    arguments: usize,
    bytes: usize,
}

/// How errors name the limits.
pub(super) const LIMITS_IN_WORDS: &str = "at most 15 MiB and 1,048,576 arguments";

impl Quota {
    /// Counts these arguments if they fit. Returns whether they do.
    pub(super) fn take(&mut self, arguments: &[impl AsRef<[u8]>]) -> bool {
        let count = self.arguments + arguments.len();
        let bytes = self.bytes + arguments.iter().map(|argument| argument.as_ref().len()).sum::<usize>();
        let fits = count <= LIMITS.arguments_max && bytes <= LIMITS.bytes_max;
        if fits {
            *self = Self { arguments: count, bytes };
        }
        fits
    }

    /// About what the arguments take.
    pub(super) fn memory(&self) -> usize {
        self.bytes + self.arguments * size_of::<Bytes>()
    }

    pub(super) fn give_back(&mut self, argument: &[u8]) {
        self.arguments -= 1;
        self.bytes -= argument.len();
    }
}
