//! Members whose stores can outgrow the memory that their cgroups allow.

use swimring_proto::member_report::Memory;

use super::{Assessment, Problem, Severity, kinds, names, problem};

impl Assessment {
    /// One problem for all such members, because they usually have the same settings.
    pub(super) fn short_memory(&self) -> Option<Problem> {
        let all = self.reports().filter_map(|(name, report)| Some((name, report.memory?)));
        let short: Vec<(&String, Memory)> = all.filter(|(_, memory)| memory.peak_bytes > memory.limit_bytes).collect();
        let (first, memory) = short.first()?;
        let members: Vec<&String> = short.iter().map(|(name, _)| *name).collect();
        let text = format!(
            "{} may run out of memory: {first} can take {} MiB, and its cgroup allows {} MiB",
            names(&members),
            memory.peak_bytes.div_ceil(1 << 20),
            memory.limit_bytes >> 20,
        );
        let advice = "lower --memory, or --max-memory and --max-entries, or raise the memory limit of the container or unit, and restart the node";
        Some(problem(Severity::Warning, kinds::MEMORY_LIMIT, &members, text, advice))
    }
}

#[cfg(test)]
mod tests {
    use swimring_proto::member_report::MemberReport;

    use super::*;
    use crate::status::tests::reporting;

    #[test]
    fn only_a_member_that_can_outgrow_its_limit_is_named() {
        let taking = |peak_bytes| MemberReport {
            memory: Some(Memory { limit_bytes: 1 << 30, peak_bytes }),
            ..MemberReport::default()
        };
        let problems = reporting([taking(1 << 30), taking(2 << 30)]).problems();
        let [warning] = &*problems else { panic!("{problems:?}") };
        assert_eq!(warning.kind, "memory_limit");
        assert_eq!(warning.members, ["b"]);
    }
}
