//! Metrics, and the deduplication of log lines.

pub mod client_places;
pub(crate) mod journal;
pub(crate) mod log_dedup;
pub mod metrics;
pub mod trace;
