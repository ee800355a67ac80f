//! Why a process has lost its node's name to another process.

use std::net::SocketAddr;

/// Why a process must not continue under its name. It owns no keys any more, and the application should close it.
#[derive(Copy, Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum NameLost {
    /// Another live process has the name. This process never joined.
    #[error("a live process at {0} has this name; each node needs its own (SWIMRING_NAME, or its certificate)")]
    Taken(SocketAddr),
    /// This process was paused or cut off, and a newer process has taken over the name.
    #[error(
        "a newer process at {0} has taken over this name; this one has given up its keys. Each node needs its own \
         name (SWIMRING_NAME, or its certificate)"
    )]
    TakenOver(SocketAddr),
}
