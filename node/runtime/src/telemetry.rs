//! Metrics, and the deduplication of log lines.

pub mod client_places;
#[doc(hidden)]
pub mod event_log;
pub mod journal;
pub mod labels;
pub(crate) mod latencies;
pub mod log_dedup;
#[doc(hidden)]
pub mod meter;
pub mod metrics;
#[doc(hidden)]
pub mod requests;
pub mod trace;
pub mod write_timer;
