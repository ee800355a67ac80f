//! The result of a survey: the frozen [`Situation`], and the supplements that later releases add to it.

use std::collections::{BTreeMap, BTreeSet};

use swimring_membership::Formats;

use super::{Problem, Severity, Situation, duration, names, problem, releases};
use crate::supplement::Supplements;
use crate::view::View;

/// For how many seconds lost writes are a warning, and then a note.
const LOST_WRITES_WARN_S: u64 = 600;
const LOST_WRITES_NOTED_S: u64 = 86_400;

/// The result of asking all members. It contains hot keys until [`hide_keys`](Self::hide_keys) is called.
#[derive(Clone)]
#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
#[doc(hidden)]
pub struct Survey {
    pub situation: Situation,
    /// One for each member of the situation.
    pub supplements: Supplements,
}

impl Survey {
    /// Gives each member its supplement, and fills in what the member has not sent but `view` shows. `situation` was concluded
    /// from the same view.
    pub fn new(view: &View, situation: Situation, mut received: Supplements) -> Self {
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

    /// Leaves only the hashes of hot keys, in the supplements and so in the problems.
    pub fn hide_keys(&mut self) {
        let loads = self.supplements.values_mut().filter_map(|supplement| supplement.load.as_mut());
        for hot in loads.flat_map(|load| &mut load.hot_keys) {
            hot.key = None;
        }
    }

    /// Everything that an operator should know, the most important first.
    pub fn problems(&self) -> Vec<Problem> {
        let mut found = self.situation.problems();
        if let Some(lack) = self.lack_of_majority() {
            // A member without a majority is in the phase of a joiner.
            let has_begun = self.supplements.values().any(|of| of.majority.is_some_and(|majority| majority.voters > 0));
            found.retain(|problem| problem.kind != "joining" || !has_begun);
            found.insert(0, lack);
        }
        found.extend(self.members_without_rule());
        found.extend(self.gaps());
        found.extend(self.lost_writes());
        found.extend(self.short_memory());
        found.extend(self.stuck_work());
        found.extend(self.failing_work());
        found.extend(self.troubled_effects());
        found.extend(self.uneven_load());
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
        let advice = "bring these members back, with their saved files if they have any. Until then such keys read as absent, or are refused \
                      with --majority. If the members or their files are lost for good, run `swimring data give-up`";
        Some(problem(Severity::Warning, "gaps", &lost, text, advice))
    }

    fn lost_writes(&self) -> Option<Problem> {
        let losses = self.supplements.iter().filter_map(|(name, supplement)| Some((name, supplement.lost_writes?)));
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
