//! The public API: the node, its builder, and calls.

mod address;
pub mod arcs;
pub(crate) mod bounded_decode;
pub mod builder;
pub(crate) mod extension;
pub mod fan_out;
pub(crate) mod long_streams;
mod majority;
pub mod node;
pub(crate) mod renewal;
pub(crate) mod report;
mod start_error;
pub mod typed;
