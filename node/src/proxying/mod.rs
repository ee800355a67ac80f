//! Passes HTTP requests on to another server, and their responses back. The front door and the router share this code.
//!
//! It does not know where a request goes, and uses nothing of the node.

pub(crate) mod bodies;
pub(crate) mod early_answers;
pub(crate) mod endings;
pub(crate) mod headers;
pub(crate) mod key_source;
pub(crate) mod pages;
pub(crate) mod sender;
pub(crate) mod websocket;

/// How much of a limit WebSockets and event streams may fill. They hold their permits for long, so an eighth is reserved for other requests.
pub(crate) fn lasting_share(max: usize) -> usize {
    (max - max.div_ceil(8)).max(1)
}
