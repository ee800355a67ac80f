//! Chooses the limits of the store: those of the options, or defaults that fit into the memory limit of the process.

use swimring::proto::footprint::Footprint;
use swimring::{Eviction, StoreLimits};

use super::NodeArgs;
use crate::command::admin::readable;

/// Logs a warning if the limits do not fit into `memory_limit`.
pub(super) fn store_limits(args: &NodeArgs, memory_limit: Option<u64>) -> StoreLimits {
    let usual = StoreLimits::default();
    let mut footprint = Footprint::new(usual.entries_max, usual.bytes_max);
    footprint.evicts = args.eviction != Eviction::None;
    footprint.saves = args.save.is_some();
    if let Some(limit) = memory_limit {
        footprint = footprint.shrunk_to(limit);
    }
    footprint.entries_max = args.max_entries.unwrap_or(footprint.entries_max);
    footprint.bytes_max = args.max_memory.unwrap_or(footprint.bytes_max);
    if let Some(limit) = memory_limit {
        log_fit(footprint, limit);
    }
    StoreLimits { entries_max: footprint.entries_max, bytes_max: footprint.bytes_max }
}

fn log_fit(footprint: Footprint, limit_bytes: u64) {
    let size = |bytes: u64| readable(usize::try_from(bytes).unwrap_or(usize::MAX));
    let limit = size(limit_bytes);
    let peak = size(footprint.peak_bytes());
    let max_memory = readable(footprint.bytes_max);
    let max_entries = footprint.entries_max;
    if footprint.peak_bytes() <= limit_bytes {
        tracing::info!(limit, peak, max_memory, max_entries, "the store fits into the memory limit of the cgroup");
    } else {
        tracing::warn!(
            limit,
            peak,
            max_memory,
            max_entries,
            "this node can take more memory than its cgroup allows: lower --max-memory and --max-entries, or raise the limit"
        );
    }
}
