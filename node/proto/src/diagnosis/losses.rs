//! What crashes and partitions have cost: values that may be missing, values that are lost, and writes that have lost.

use std::collections::BTreeSet;

use super::{DEATH_IS_NEWS_S, Problem, Severity, Survey, duration, names, problem};
use crate::report::DeathImpact;

/// For how many seconds lost writes are a warning, and then a note.
const LOST_WRITES_WARN_S: u64 = 600;
const LOST_WRITES_NOTED_S: u64 = 86_400;

impl Survey {
    /// What the last deaths have cost. `None` if no member knows of one, or if there are no values. If members disagree,
    /// the one that saw no loss counts, because releases before 0.1.4 add up deaths that were seconds apart.
    pub(crate) fn death_impact(&self) -> Option<&DeathImpact> {
        if !self.has_values() {
            return None;
        }
        let impacts = self.data().filter_map(|data| data.toll.as_ref());
        impacts.filter(|impact| impact.for_s < DEATH_IS_NEWS_S).min_by_key(|impact| impact.loses_values)
    }

    /// Continues the sentence about a death: whether values are lost, and how many copies are missing.
    pub(super) fn cost_of_deaths(&self, problems: &[Problem]) -> String {
        let about = |kind| problems.iter().find(|problem| problem.kind == kind).filter(|_| self.has_values());
        if let Some(loss) = about("values_lost").or(about("gaps")) {
            return format!("; {}", loss.text);
        }
        let Some(impact) = self.death_impact() else { return String::new() };
        let missing = self.data().map(|data| data.missing_copies).sum::<usize>();
        let copies = match missing {
            _ if self.members.len() == 1 => "no other member has copies of the rest".into(),
            0 if self.data().any(|data| data.pending() > 0) => "the copies are being checked".into(),
            0 => "every value has its copies".into(),
            1 => "1 copy is still missing".into(),
            _ => format!("{missing} copies are still missing"),
        };
        match impact {
            DeathImpact { loses_values: false, .. } => format!("; no value was lost, and {copies}"),
            DeathImpact { dead: 1, .. } => "; the values that only it had may be missing".into(),
            DeathImpact { dead, .. } => format!("; the values that only the {dead} dead members had may be missing"),
        }
    }

    /// Whether the last deaths have cost values.
    pub fn has_lost_values(&self) -> bool {
        self.death_impact().is_some_and(|impact| impact.loses_values)
    }

    /// Gaps that have ended without their values.
    pub(super) fn lost_values(&self) -> Option<Problem> {
        let losses = self.members.iter().filter_map(|member| member.report.lost_values.as_ref());
        let ago = duration(losses.clone().map(|lost| lost.ago_s).min()?);
        let members = Vec::from_iter(losses.flat_map(|lost| &lost.members).collect::<BTreeSet<_>>());
        let who = if members.is_empty() { "the dead members".into() } else { names(&members) };
        let text = format!("the values that only {who} had are lost (noticed {ago} ago)");
        let advice = "store them again if you can; --save, --copies 2, and a --zone for each machine or rack make this less likely";
        // A cluster without any value has probably had none to lose.
        let severity = if self.has_values() { Severity::Warning } else { Severity::Note };
        Some(problem(severity, "values_lost", &members, text, advice))
    }

    pub(super) fn gaps(&self) -> Option<Problem> {
        let lost: BTreeSet<&String> = self.members.iter().flat_map(|member| &member.report.gap_members).collect();
        if lost.is_empty() {
            return None;
        }
        let lost = Vec::from_iter(lost);
        let text = format!("the values of some keys may be missing: they were only at {}", names(&lost));
        let advice = "bring these members back, with their saved files if they have any. Until then such keys read as absent, or are refused \
                      with --majority. If the members or their files are lost for good, run `swimring data give-up`";
        Some(problem(Severity::Warning, "gaps", &lost, text, advice))
    }

    pub(super) fn lost_writes(&self) -> Option<Problem> {
        let losses = self.reports().filter_map(|(name, report)| Some((name, report.lost_writes?)));
        let losses = losses.filter(|(_, lost)| lost.ago_s < LOST_WRITES_NOTED_S);
        let ago_s = losses.clone().map(|(_, lost)| lost.ago_s).min()?;
        let count: u64 = losses.clone().map(|(_, lost)| lost.count).sum();
        let text = format!(
            "{count} acknowledged {} lost when the sides of a partition met, the last one {} ago",
            if count == 1 { "write was" } else { "writes were" },
            duration(ago_s)
        );
        let advice = "the logs of the owners name the hashes of the keys. To keep both sides from writing, start all nodes with \
                      --majority; to keep the writes of both, give the map a merge function";
        let severity = if ago_s < LOST_WRITES_WARN_S { Severity::Warning } else { Severity::Note };
        Some(problem(severity, "lost_writes", Vec::from_iter(losses.map(|(name, _)| name)), text, advice))
    }
}
