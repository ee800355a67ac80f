//! All that the members have said. It is what may grow around the frozen [`Situation`].

use std::collections::{BTreeMap, BTreeSet};

use swimring_membership::Formats;

use super::{Problem, Severity, Situation, names, problem, releases};
use crate::proto::supplement::Supplements;
use crate::proto::view::View;

/// The result of asking all members.
pub(crate) struct Survey {
    pub(crate) situation: Situation,
    /// One for each member of the situation.
    pub(crate) supplements: Supplements,
}

impl Survey {
    /// Gives each member its supplement, and fills in what the member has not sent but `view` shows. `situation` was concluded
    /// from the same view.
    pub(crate) fn new(view: &View, situation: Situation, mut received: Supplements) -> Self {
        let records = view.members().map(|member| &member.record);
        let formats: BTreeMap<&str, Formats> =
            records.map(|record| (record.profile().name.as_str(), record.formats())).collect();
        let mut supplements = Supplements::new();
        for member in &situation.members {
            let mut supplement = received.remove(&member.name).unwrap_or_default();
            if supplement.release.is_none() {
                supplement.release = releases::infer(member, formats[&*member.name]).map(Into::into);
            }
            supplements.insert(member.name.clone(), supplement);
        }
        Self { situation, supplements }
    }

    /// Everything that an operator should know, the most important first.
    pub(crate) fn problems(&self) -> Vec<Problem> {
        let mut found = self.situation.problems();
        found.extend(self.gaps());
        found.extend(self.mixed_releases());
        found.sort_by_key(|problem| problem.severity);
        found
    }

    fn gaps(&self) -> Option<Problem> {
        let lost: BTreeSet<&String> =
            self.supplements.values().flat_map(|supplement| &supplement.gap_members).collect();
        if lost.is_empty() {
            return None;
        }
        let lost = Vec::from_iter(lost);
        let text = format!("the values of some keys may be missing: they were only at {}", names(&lost));
        let advice = "bring these members back; until then such keys read as absent, and what is built on that gives way to the real \
                      values. If the members are lost for good, run `swimring data give-up`";
        Some(problem(Severity::Warning, "gaps", &lost, text, advice))
    }
}
