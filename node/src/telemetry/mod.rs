//! Metrics, and the deduplication of log lines.

#[cfg_attr(not(feature = "runtime"), expect(unreachable_pub, reason = "the module `server` exports it"))]
pub mod client_places;
pub(crate) mod journal;
pub(crate) mod log_dedup;
pub mod metrics;
pub mod trace;
