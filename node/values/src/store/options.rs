//! Makes a store from the options of `swimring node` or the variables of `Builder::from_env`. By default, it fits into the memory limit
//! of the process.

use swimring_proto::footprint::Footprint;
use swimring_runtime::options::numbers::readable;
use swimring_runtime::options::table::NodeOptions;

use super::Store;
use super::memory::limits_within;
use crate::replica::stored::budget::Budget;
use crate::replica::stored::entries::{Eviction, StoreLimits};

/// The store of `swimring node`, which has its process to itself.
pub fn standalone_store(options: &NodeOptions, eviction: Eviction, memory_limit: Option<u64>) -> Store {
    let of_cgroup = memory_limit.map(|limit| usize::try_from(limit).unwrap_or(usize::MAX));
    if let Some(budget) = standalone_budget(options, memory_limit) {
        return store_within(budget, options, eviction, of_cgroup);
    }
    tracing::info!(
        "this node has no memory budget, because it sees no limit of a cgroup: set --memory if its memory is limited"
    );
    store(options, eviction, None)
}

/// The limits that [`standalone_store`] would have.
pub fn standalone_limits(options: &NodeOptions, memory_limit: Option<u64>) -> StoreLimits {
    let widest = standalone_budget(options, memory_limit).map(limits_within).unwrap_or_default();
    configured_limits(options, widest)
}

/// Gives a [`standalone_store`] the budget of a cgroup whose limit has changed, unless `--memory` is set.
pub fn follow_memory_limit(store: &Store, options: &NodeOptions, memory_limit: u64) {
    let memory_limit = Some(memory_limit);
    if let Some(budget) = standalone_budget(options, memory_limit).filter(|_| options.memory.is_none()) {
        tracing::info!(memory = budget.bytes().map(readable), "the memory budget follows the new limit of the cgroup");
        store.resize(budget, standalone_limits(options, memory_limit));
    }
}

fn standalone_budget(options: &NodeOptions, memory_limit: Option<u64>) -> Option<Budget> {
    let of_cgroup = memory_limit.map(|limit| usize::try_from(limit).unwrap_or(usize::MAX));
    options.memory.or(of_cgroup).map(Budget::of_process)
}

fn configured_limits(options: &NodeOptions, defaults: StoreLimits) -> StoreLimits {
    StoreLimits {
        entries_max: options.max_entries.unwrap_or(defaults.entries_max),
        bytes_max: options.max_memory.unwrap_or(defaults.bytes_max),
    }
}

/// The store of an application. Logs a warning if it does not fit into `memory_limit`.
pub fn store(options: &NodeOptions, eviction: Eviction, memory_limit: Option<u64>) -> Store {
    let of_cgroup = memory_limit.map(|limit| usize::try_from(limit).unwrap_or(usize::MAX));
    match options.memory {
        Some(bytes) => store_within(Budget::of_store(bytes), options, eviction, of_cgroup),
        None => configured(limits(options, eviction, memory_limit), options, eviction),
    }
}

fn store_within(budget: Budget, options: &NodeOptions, eviction: Eviction, of_cgroup: Option<usize>) -> Store {
    let memory = budget.bytes().map(readable);
    match of_cgroup.filter(|limit| budget.bytes() > Some(*limit)).map(readable) {
        Some(limit) => {
            tracing::warn!(memory, limit, "--memory is above the limit of the cgroup: lower it, or raise the limit")
        }
        None if budget.is_too_small() => tracing::warn!(memory, "the program alone can take 64 MiB: raise --memory"),
        None => tracing::info!(memory, "this node has a memory budget"),
    }
    configured(configured_limits(options, limits_within(budget)), options, eviction).within(budget)
}

fn configured(limits: StoreLimits, options: &NodeOptions, eviction: Eviction) -> Store {
    let store = Store::new(limits, options.copies).evicting(eviction).expecting(options.expect);
    let store = if options.save_sync { store.synced() } else { store };
    let store = if options.save_whole { store.saving_whole_values() } else { store };
    match &options.save {
        Some(directory) => store.saved_in(directory),
        None => store,
    }
}

/// Without a budget, the limits have to leave room for all that they do not count.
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
