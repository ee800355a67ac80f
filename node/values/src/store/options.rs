//! Makes a store from the options of `swimring node` or the variables of `Builder::from_env`. Its default limits fit into the memory limit
//! of the process.

use std::path::PathBuf;

use swimring_proto::footprint::Footprint;
use swimring_runtime::options::numbers::readable;

use super::Store;
use crate::replica::entries::{Eviction, StoreLimits};

#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct StoreOptions {
    pub max_entries: Option<usize>,
    pub max_memory: Option<usize>,
    pub eviction: Eviction,
    pub save: Option<PathBuf>,
    pub copies: u8,
    pub expect: usize,
}

impl StoreOptions {
    /// Logs a warning if the limits do not fit into `memory_limit`.
    pub fn store(&self, memory_limit: Option<u64>) -> Store {
        let store = Store::new(self.limits(memory_limit), self.copies).evicting(self.eviction).expecting(self.expect);
        match &self.save {
            Some(directory) => store.saved_in(directory),
            None => store,
        }
    }

    fn limits(&self, memory_limit: Option<u64>) -> StoreLimits {
        let usual = StoreLimits::default();
        let mut footprint = Footprint::new(usual.entries_max, usual.bytes_max);
        footprint.evicts = self.eviction != Eviction::None;
        footprint.saves = self.save.is_some();
        if let Some(limit) = memory_limit {
            footprint = footprint.shrunk_to(limit);
        }
        footprint.entries_max = self.max_entries.unwrap_or(footprint.entries_max);
        footprint.bytes_max = self.max_memory.unwrap_or(footprint.bytes_max);
        if let Some(limit) = memory_limit {
            log_fit(footprint, limit);
        }
        StoreLimits { entries_max: footprint.entries_max, bytes_max: footprint.bytes_max }
    }
}

/// Parses the name of a policy.
pub fn eviction(name: &str) -> Result<Eviction, String> {
    let found = Eviction::ALL.iter().copied().find(|policy| policy.name().eq_ignore_ascii_case(name));
    found.ok_or_else(|| {
        let names: Vec<&str> = Eviction::ALL.iter().map(|policy| policy.name()).collect();
        format!("possible values: {}", names.join(", "))
    })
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
