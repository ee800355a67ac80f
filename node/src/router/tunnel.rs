//! A request on an HTTP connection of its own, inside a long stream.
//!
//! WebSockets travel this way, because a handler can get an upgraded connection only from hyper. So do all requests from and to nodes
//! of 0.1.3.

pub(super) use self::heads::ClientSocket;
pub(super) use self::serving::serve;

mod heads;
mod sending;
mod serving;
