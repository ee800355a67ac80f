//! The number of streams of a connection for calls, and the memory that each may use.

use quinn::VarInt;

/// Long-lived streams of a connection that small frames share.
pub const LANES: usize = 2;
/// The most large bodies that are sent on one connection at a time, each on a stream of its own.
pub(crate) const LARGE_BODIES_MAX: usize = 8;
/// The most duplex calls in flight on one connection in each direction. Further ones wait.
pub const DUPLEX_MAX: usize = 16;
/// The most bytes of a duplex call that the receiving node buffers, besides the call's own body.
pub(crate) const DUPLEX_BYTES: usize = 1 << 20;
/// The most long streams that one node has open to another.
pub const LONG_STREAMS_MAX: usize = 32_768;

/// What QUIC has to allow a connection for calls.
pub(crate) struct ConnectionLimits {
    pub(crate) bidirectional_streams: u32,
    receive_window: u64,
    pub(crate) send_window: u64,
}

impl ConnectionLimits {
    /// The receive window in quinn's type.
    pub(crate) fn receive_window(&self) -> VarInt {
        VarInt::from_u64(self.receive_window).unwrap_or(VarInt::MAX)
    }

    /// The limits with `count` long streams in each direction.
    pub(crate) fn with_long_streams(count: usize) -> Self {
        let of_both_ends = 2 * (DUPLEX_MAX + count);
        Self {
            // More than needed, because quinn grants new streams only after an eighth of them have ended.
            bidirectional_streams: (LANES + (DUPLEX_MAX + count) * 5 / 4) as u32,
            // Unread data of duplex calls and long streams, started by either end, must not block other streams.
            receive_window: (16 << 20) + of_both_ends as u64 * DUPLEX_BYTES as u64,
            // Each stream may fill its window, and buffers as much again until that is acknowledged. With a smaller
            // window, large bodies would keep calls out of the lanes, whatever their priority.
            send_window: (LANES + LARGE_BODIES_MAX + of_both_ends) as u64 * 2 * DUPLEX_BYTES as u64,
        }
    }
}
