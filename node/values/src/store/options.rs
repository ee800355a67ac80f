//! Makes a store from the options of `swimring node` or the variables of `Builder::from_env`. Its default limits fit into the memory limit
//! of the process.

use swimring_proto::footprint::Footprint;
use swimring_runtime::options::numbers::readable;
use swimring_runtime::options::table::NodeOptions;

use super::Store;
use crate::replica::stored::entries::{Eviction, StoreLimits};

/// Logs a warning if the limits do not fit into `memory_limit`.
pub fn store(options: &NodeOptions, eviction: Eviction, memory_limit: Option<u64>) -> Store {
    let limits = limits(options, eviction, memory_limit);
    let store = Store::new(limits, options.copies).evicting(eviction).expecting(options.expect);
    let store = if options.save_sync { store.synced() } else { store };
    match &options.save {
        Some(directory) => store.saved_in(directory),
        None => store,
    }
}

fn limits(options: &NodeOptions, eviction: Eviction, memory_limit: Option<u64>) -> StoreLimits {
    let usual = StoreLimits::default();
    let mut footprint = Footprint::new(usual.entries_max, usual.bytes_max);
    footprint.evicts = eviction != Eviction::None;
    footprint.saves = options.save.is_some();
    if let Some(limit) = memory_limit {
        footprint = footprint.shrunk_to(limit);
    }
    footprint.entries_max = options.max_entries.unwrap_or(footprint.entries_max);
    footprint.bytes_max = options.max_memory.unwrap_or(footprint.bytes_max);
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
