//! How `status` and `data` show what takes the memory of a node.

use swimring_proto::member_report::{MemberReport, MemoryUse};
use swimring_runtime::options::numbers::readable;

fn size(bytes: u64) -> String {
    readable(usize::try_from(bytes).unwrap_or(usize::MAX))
}

/// For example: `212.0 MiB resident, 19 % full under a budget of 1.0 GiB; values 150.1 MiB, tombstones 0 B, …`.
pub(super) fn summary(memory: &MemoryUse) -> String {
    let resident = memory.resident.map_or("unknown".into(), size);
    let of_budget = |(percent, budget)| format!(", {percent} % full under a budget of {}", size(budget));
    let budget = memory.fill_percent.zip(memory.budget).map(of_budget).unwrap_or_default();
    let parts = memory.parts().map(|(name, bytes)| format!("{name} {}", size(bytes)));
    let counted: u64 = memory.parts().iter().map(|(_, bytes)| bytes).sum();
    let other = memory.resident.map(|bytes| format!(", program and other {}", size(bytes.saturating_sub(counted))));
    format!("{resident} resident{budget}; {}{}", parts.join(", "), other.unwrap_or_default())
}

/// A line about the member that takes the most, after an empty one. A cluster without stores gets none.
pub(super) fn lines<'a>(reports: impl Iterator<Item = (&'a String, &'a MemberReport)>) -> Vec<String> {
    let all = reports.filter_map(|(name, report)| Some((name, report.memory_use?)));
    let Some((name, memory)) = all.max_by_key(|(_, memory)| (memory.resident, memory.values)) else {
        return Vec::new();
    };
    vec![String::new(), format!("most memory: {name}, {}", summary(&memory))]
}
