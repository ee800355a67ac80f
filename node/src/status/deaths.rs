//! Members that were declared dead. No node can tell whether they have crashed or are cut off, so advice has to fit both.

use std::collections::BTreeSet;

use swimring_proto::eligibility::Reason;

use super::{Assessment, Death, Problem, Severity, SurveyedMember, duration, kinds, names, problem};

impl Assessment {
    /// Recent deaths are one problem, because they probably have one cause.
    pub(super) fn deaths(&self) -> Vec<Problem> {
        let (recent, past): (Vec<&Death>, Vec<&Death>) = self.dead.iter().partition(|death| self.is_news(death));
        let advice = "unless it was removed or replaced on purpose, look at its machine, its network and its log";
        let mut found = Vec::from_iter(past.into_iter().map(|death| describe(&[death], Severity::Note, advice)));
        if !recent.is_empty() {
            let mut problem = describe(&recent, Severity::Error, &self.advice_on_deaths());
            problem.text.extend(self.state_of_copies().map(|copies| format!(", and {copies}")));
            found.push(problem);
        }
        found
    }

    fn advice_on_deaths(&self) -> String {
        let knows_rule =
            |member: &SurveyedMember| member.report.majority.is_some() || member.reason() == Some(Reason::LacksRule);
        let meanwhile = if self.members.iter().any(knows_rule) {
            "only a side with a majority serves keys and runs shards"
        } else {
            "both sides serve all keys and run all shards, and the later write of a key wins"
        };
        format!(
            "start a process only if it has ended. If it still runs, repair the network and do not restart it: it may have \
             the only copies of values, and returns by itself. During such a partition, {meanwhile}"
        )
    }

    /// The first line of `status` for a problem of [`deaths`](Self::deaths).
    pub(super) fn headline_of_deaths(&self, members: &[String]) -> String {
        let is_safe = self.death_impact().is_some() && self.missing_values().is_none() && self.lost_writes().is_none();
        let has_silent = self.members.iter().any(|member| !member.answered && !self.is_late(member));
        let rest =
            if has_silent { Some("not all others answer calls") } else { is_safe.then_some("no value was lost") };
        match self.missing_values().or(rest) {
            Some(values) => format!("{}, and {values}", have_vanished(members)),
            None => have_vanished(members),
        }
    }

    /// The worst that any member knows.
    pub(super) fn missing_values(&self) -> Option<&'static str> {
        if self.lost_values().is_some_and(|loss| loss.severity < Severity::Note) {
            return Some(if self.may_lose_only_writes() { "some writes may be lost" } else { "some values are lost" });
        }
        (self.gaps().is_some() || self.has_lost_values()).then_some("some values may be missing")
    }

    /// `None` if values are missing, or if there are none.
    fn state_of_copies(&self) -> Option<String> {
        self.death_impact().filter(|_| self.missing_values().is_none())?;
        Some(match self.data().map(|data| data.missing_copies).sum::<usize>() {
            _ if self.members.len() == 1 => "no other member has copies of the values".into(),
            0 if self.data().any(|data| data.pending() > 0) => "the copies are being checked".into(),
            0 => "every value has its copies".into(),
            1 => "1 copy is still missing".into(),
            missing => format!("{missing} copies are still missing"),
        })
    }
}

fn have_vanished(members: &[String]) -> String {
    match members {
        [one] => format!("{one} is dead or cut off"),
        several => format!("{} have crashed or are cut off", names(several)),
    }
}

fn describe(deaths: &[&Death], severity: Severity, advice: &str) -> Problem {
    let mut members = Vec::from_iter(deaths.iter().map(|death| death.name.clone()));
    members.sort();
    let witnesses: BTreeSet<&String> =
        deaths.iter().flat_map(|death| &death.by).filter(|by| !members.contains(by)).collect();
    let by = if witnesses.is_empty() { "the others".into() } else { names(&Vec::from_iter(witnesses)) };
    let ago = duration(deaths.iter().map(|death| death.ago_s).min().unwrap_or_default());
    problem(
        severity,
        kinds::DEAD,
        &members,
        format!("{}: {by} got no answer {ago} ago", have_vanished(&members)),
        advice,
    )
}

#[cfg(test)]
mod tests {
    use swimring_proto::survey::{DEATH_IS_NEWS_S, Survey};

    use super::super::tests::healthy;
    use super::*;

    #[test]
    fn a_dead_member_is_missed_exactly_while_it_blocks_restarts() {
        let dead = String::from("d");
        for (expected, ago_s, has_gap, is_missed) in [
            (3, 10, false, false),
            (1, 10, false, true),
            (1, DEATH_IS_NEWS_S, false, false),
            (4, DEATH_IS_NEWS_S, false, true),
            (3, DEATH_IS_NEWS_S, true, true),
        ] {
            let death = Death { name: dead.clone(), ago_s, by: Vec::new() };
            let mut survey = Assessment(Survey { expected, dead: vec![death], ..healthy().0 });
            survey.members[1].report.gap_members.extend(has_gap.then(|| dead.clone()));
            assert_eq!(survey.misses(&dead), is_missed, "{survey:?}");
            assert_eq!(survey.restart_blockers().is_empty(), !is_missed, "{survey:?}");
        }
    }
}
