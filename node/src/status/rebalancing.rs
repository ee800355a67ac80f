//! The members whose values move, and how far they are.

use swimring_membership::Phase;
use swimring_proto::rebalancing::Rebalancing;

use super::{Assessment, Problem, Severity, kinds, names, problem};

const ADVICE: &str = "wait before you restart another member";

impl Assessment {
    /// The progress of the whole cluster. `None`: no member reports any.
    pub fn rebalancing(&self) -> Option<Rebalancing> {
        Rebalancing::of_all(self.reports().filter_map(|(_, report)| report.rebalancing))
    }

    pub(super) fn prefilling_members(&self) -> Vec<Problem> {
        let notes = self.members.iter().filter_map(|member| {
            let activity = match member.phase {
                Phase::Joining => "fetches its values before it takes keys",
                _ => "replicates its values before it leaves",
            };
            let text = format!("{} {activity}: {}", member.name, member.prefill()?);
            Some(problem(Severity::Note, kinds::PREFILLING, [&member.name], text, ADVICE))
        });
        notes.collect()
    }

    pub(super) fn moving_values(&self) -> Option<Problem> {
        let moving = self.basics().filter(|(_, report)| report.data.as_ref().is_some_and(|data| data.pending() > 0));
        let moving: Vec<&str> = moving.map(|(name, _)| name).collect();
        // Without a majority, nothing moves, and the advice to wait would mislead.
        if moving.is_empty() || self.has_lost_majority() {
            return None;
        }
        let progress = self.rebalancing().filter(|progress| !progress.prefills);
        let progress = progress.map(|progress| format!(": {progress}")).unwrap_or_default();
        let text = format!("values move, or get their copies, at {}{progress}", names(&moving));
        Some(problem(Severity::Note, kinds::MOVING, &moving, text, ADVICE))
    }
}

#[cfg(test)]
mod tests {
    use swimring_proto::eligibility::Reason;

    use super::*;
    use crate::status::tests::healthy;

    fn prefilling(phase: Phase, idle_s: u64) -> Assessment {
        let mut survey = healthy();
        let member = &mut survey.members[0];
        member.phase = phase;
        member.report.reason = (phase == Phase::Joining).then(|| Reason::Preparing.code().into());
        let progress = member.report.rebalancing.insert(Rebalancing::default());
        progress.prefills = true;
        progress.done = 1;
        progress.left = 3;
        progress.remaining_s = Some(90);
        progress.idle_s = Some(idle_s);
        survey
    }

    #[test]
    fn a_prefill_is_a_note_with_its_progress_and_blocks_a_restart() {
        for phase in [Phase::Joining, Phase::Ready] {
            let survey = prefilling(phase, 0);
            let problems = survey.problems();
            let [note] = &*problems else { panic!("{problems:?}") };
            assert_eq!((note.severity, &*note.kind), (Severity::Note, "prefilling"));
            assert!(note.text.contains("25 %") && note.text.contains("90 s"), "{}", note.text);
            assert_eq!(survey.restart_blockers().len(), 1);
        }
    }

    #[test]
    fn a_joiner_whose_prefill_has_stalled_is_an_error() {
        let worst = prefilling(Phase::Joining, 60).problems().remove(0);
        assert_eq!((worst.severity, &*worst.kind), (Severity::Error, "joining"));
    }
}
