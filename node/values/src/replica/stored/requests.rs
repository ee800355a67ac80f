//! What a store asks of its driver, and how far it is, whichever way its entries move.

use std::ops::Range;
use std::time::Duration;

use swimring_membership::Instance;

/// The clocks of two stores may differ by the least of these delays, and no request is older than the longest.
pub(crate) const HELD_UP_FOR: Range<Duration> = Duration::from_millis(500)..Duration::from_secs(10);

/// A request for another process.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Outgoing {
    /// Names the request in `handle_answer`.
    pub id: u64,
    /// The process.
    pub to: Instance,
    /// The encoded request.
    pub body: Vec<u8>,
}

/// What became of a request.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum RequestOutcome<'a> {
    /// The body of the answer.
    Body(&'a [u8]),
    /// There was none.
    Failed,
    /// The process cannot keep entries of others: it runs 0.1.0.
    Unable,
}

/// What a store is still busy with.
#[derive(Copy, Clone, PartialEq, Eq, Debug, Default)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Progress {
    /// The groups of keys that this node owns and does not serve completely.
    pub claiming: usize,
    /// The changes and groups that other nodes have to copy.
    pub copying: usize,
    /// The groups of which other nodes lack copies. Unlike [`copying`](Self::copying), it does not count changes on their way.
    pub repairing: usize,
    /// The groups that this node has of other owners, and has to offer to them.
    pub offering: usize,
    /// The groups that are not checked yet since the members have changed, or since a value was merged with that of another node.
    /// One more until this store has heard that all others have finished.
    pub checking: usize,
}

/// For how long a partition has held up a request at least, if its HLC time is so far behind. A lock must not outlive its expiry by that.
pub(crate) fn held_up_for(delay: Duration) -> Duration {
    if HELD_UP_FOR.contains(&delay) { delay - HELD_UP_FOR.start } else { Duration::ZERO }
}
