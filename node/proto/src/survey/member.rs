//! One member in a survey, and what its report shows even if it runs an earlier release.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use swimring_membership::{Formats, Phase, State};

use crate::capacity::Seat;
use crate::eligibility::Reason;
use crate::member_report::MemberReport;
use crate::rebalancing::Rebalancing;

/// What 0.1.1 and 0.1.2 report as their release.
const UNNUMBERED: &str = "0.1.0";
const RELEASES_WITHOUT_REASONS: [&str; 6] = ["<0.1.2", "0.1.0", "0.1.1", "0.1.2", "0.1.3", "0.1.4"];

/// A member as the asking node sees it, and what it has answered.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct SurveyedMember {
    /// The name in its certificate.
    pub name: String,
    /// Its state in the view of the asking node.
    pub state: State,
    /// Whether it takes keys.
    pub phase: Phase,
    /// The fraction of all keys that it owns, from 0 to 1.
    pub share: f64,
    /// Its weight in the ring, and its zone, whether or not it takes keys.
    pub seat: Seat,
    /// Whether it has a weight, in the ring or only for its services.
    pub has_weight: bool,
    /// Whether the cluster has known no earlier process of this name.
    pub is_first_process: bool,
    /// Its address for calls.
    pub calls: String,
    /// Whether it has answered at all.
    pub answered: bool,
    /// Empty but for the release, if it has not answered or has refused.
    pub report: MemberReport,
    /// If it has not answered: which members could reach it for calls.
    pub reached_by: BTreeMap<String, bool>,
}

impl SurveyedMember {
    pub fn machine(&self) -> Option<String> {
        let address = self.calls.parse::<SocketAddr>().ok()?.ip().to_canonical();
        Some(if address.is_loopback() { "localhost".into() } else { address.to_string() })
    }

    pub fn has_vote(&self) -> bool {
        self.report.majority.is_some_and(|majority| !majority.lacks_vote)
    }

    pub fn uptime_s(&self) -> u64 {
        self.report.basics.as_ref().map_or(0, |report| report.uptime_s)
    }

    /// `None` also if it has not answered, or if only a later release knows its reason.
    pub fn reason(&self) -> Option<Reason> {
        match &self.report.reason {
            Some(code) => Reason::from_code(code),
            None => self.reason_of_earlier_release(),
        }
    }

    fn reason_of_earlier_release(&self) -> Option<Reason> {
        let is_earlier = self.report.release.as_deref().is_none_or(|own| RELEASES_WITHOUT_REASONS.contains(&own));
        if !is_earlier || self.phase != Phase::Joining || self.report.impairment.is_some() {
            return None;
        }
        let saving = self.report.basics.as_ref()?.data.as_ref().and_then(|data| data.saving.as_ref());
        let syncs = self.report.epochs.is_some_and(|epochs| epochs.syncs);
        Some(match self.report.majority {
            Some(majority) if !majority.has_majority => Reason::NoMajority,
            Some(majority) if majority.is_on_probation => Reason::SilentStore,
            _ if syncs && saving.is_some_and(|saving| saving.problem.is_some()) => Reason::DiskFails,
            _ => Reason::Unreached,
        })
    }

    pub fn prefill(&self) -> Option<Rebalancing> {
        self.report.rebalancing.filter(|progress| progress.prefills)
    }

    pub fn prefills(&self) -> bool {
        self.prefill().is_some()
    }

    pub fn prefills_with_progress(&self) -> bool {
        self.prefill().is_some_and(|progress| progress.is_flowing())
    }

    /// Since 0.1.6, members also relay around a block of the port for calls alone.
    pub fn can_relay(&self) -> bool {
        let is_recent = self
            .report
            .release
            .as_deref()
            .is_some_and(|own| own != "0.1.5" && !RELEASES_WITHOUT_REASONS.contains(&own));
        self.answered && self.state == State::Alive && self.report.impairment.is_none() && is_recent
    }
}

/// The release of a member that has reported its basics at most. `None` if its answer does not show it.
pub(super) fn infer_release(member: &SurveyedMember, formats: Formats) -> Option<&str> {
    let has_formats = formats != Formats::default();
    match &member.report.basics {
        // A member of an earlier release has passed the report on, and kept only its basics.
        Some(report) if report.release != UNNUMBERED => Some(&report.release),
        Some(_) if has_formats => Some("0.1.2"),
        Some(_) => Some("0.1.1"),
        None if has_formats => None,
        // 0.1.0 refuses to report. So does 0.1.1 while it leaves.
        None if member.answered && member.phase != Phase::Draining => Some("0.1.0"),
        None => Some("<0.1.2"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::Report;

    fn member() -> SurveyedMember {
        SurveyedMember {
            name: "a".into(),
            state: State::Alive,
            phase: Phase::Ready,
            share: 1.0,
            seat: Seat { weight: 1, zone: None },
            has_weight: true,
            is_first_process: true,
            calls: "a:1".into(),
            answered: true,
            report: MemberReport::default(),
            reached_by: BTreeMap::new(),
        }
    }

    fn calling_itself(release: &str) -> SurveyedMember {
        SurveyedMember { report: Some(Report { release: release.into(), ..Report::default() }).into(), ..member() }
    }

    #[test]
    fn the_three_releases_that_call_themselves_0_1_0_are_told_apart() {
        let refusing = SurveyedMember { report: None.into(), ..member() };
        assert_eq!(infer_release(&refusing, Formats::default()), Some("0.1.0"));
        assert_eq!(infer_release(&calling_itself("0.1.0"), Formats::default()), Some("0.1.1"));
        assert_eq!(infer_release(&calling_itself("0.1.0"), Formats::COLLECTIONS), Some("0.1.2"));
        assert_eq!(infer_release(&calling_itself("0.1.3"), Formats::COLLECTIONS), Some("0.1.3"));
    }

    #[test]
    fn a_member_that_is_silent_overloaded_or_leaving_shows_only_what_its_formats_prove() {
        let refusing = SurveyedMember { report: None.into(), ..member() };
        assert_eq!(infer_release(&refusing, Formats::OWN), None);
        assert_eq!(
            infer_release(&SurveyedMember { answered: false, ..refusing.clone() }, Formats::default()),
            Some("<0.1.2")
        );
        assert_eq!(
            infer_release(&SurveyedMember { phase: Phase::Draining, ..refusing }, Formats::default()),
            Some("<0.1.2")
        );
    }
}
