//! Surveys as releases have frozen them: with the basics of each report only. Each function calls its namesake.

use std::collections::BTreeMap;
use std::time::Duration;

use swimring_forwarder::Outcome;
use swimring_membership::{NodeId, Phase, State};
use swimring_proto::capacity::Seat;
use swimring_proto::member_report::LostValues;
use swimring_proto::report::{Question, Report};
use swimring_proto::survey::{self, Death, Round, Survey, SurveyedMember, ViewGroup};
use swimring_proto::view::View;

use super::{Assessment, Problem};

/// What members have answered. `None`: a member that was reached and did not report.
pub type Answers = BTreeMap<NodeId, Option<Report>>;

/// A member as the asking node sees it, and what it has answered.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct MemberSeen {
    /// The name in its certificate.
    pub name: String,
    /// Its state in the view of the asking node.
    pub state: State,
    /// Whether it takes keys.
    pub phase: Phase,
    /// The fraction of all keys that it owns, from 0 to 1.
    pub share: f64,
    /// Its address for calls.
    pub calls: String,
    /// Whether it has answered at all.
    pub answered: bool,
    /// Its report. A member of 0.1.0 answers without one.
    pub report: Option<Report>,
    /// If it has not answered: which members could reach it for calls.
    pub reached_by: BTreeMap<String, bool>,
}

/// All that is known of a cluster at one moment.
#[derive(Clone, Debug)]
#[expect(clippy::exhaustive_structs, reason = "frozen by a release")]
pub struct Situation {
    /// The name of the asking node.
    pub me: String,
    /// All members that are not gone.
    pub members: Vec<MemberSeen>,
    /// The members that are dead and have not come back.
    pub dead: Vec<Death>,
    /// The members, grouped by their views. The group of the asking node comes first.
    pub views: Vec<ViewGroup>,
    /// How many members there should be.
    pub expected: usize,
}

impl From<Survey> for Situation {
    fn from(Survey { me, members, dead, views, expected, .. }: Survey) -> Self {
        let seen = |SurveyedMember { name, state, phase, share, calls, answered, report, reached_by, .. }| MemberSeen {
            name,
            state,
            phase,
            share,
            calls,
            answered,
            report: report.into(),
            reached_by,
        };
        Self { me, members: members.into_iter().map(seen).collect(), dead, views, expected }
    }
}

impl Situation {
    fn assess(&self) -> Assessment {
        let Self { me, members, dead, views, expected } = self.clone();
        let surveyed = |MemberSeen { name, state, phase, share, calls, answered, report, reached_by }| SurveyedMember {
            name,
            state,
            phase,
            share,
            // The frozen type has neither weights nor zones.
            seat: Seat { weight: (share * f64::from(u16::MAX)) as u16, zone: None },
            has_weight: true,
            is_first_process: false,
            calls,
            answered,
            report: report.into(),
            reached_by,
        };
        let members = members.into_iter().map(surveyed).collect();
        let mut survey = Survey { me, members, dead, views, expected, required: expected };
        // The basics tell of a loss only by their toll, and name no members.
        let is_over = !survey.dead.iter().any(|death| survey.is_news(death));
        if let Some(impact) = survey.death_impact().filter(|impact| impact.loses_values && is_over) {
            survey.members[0].report.lost_values = Some(LostValues { members: [].into(), ago_s: impact.for_s });
        }
        Assessment(survey)
    }

    pub fn problems(&self) -> Vec<Problem> {
        self.assess().problems()
    }

    pub fn summary(&self, problems: &[Problem]) -> String {
        self.assess().summary(problems)
    }

    pub fn restart_blockers(&self) -> Vec<String> {
        self.assess().restart_blockers()
    }

    /// Whether all members have answered, and no value moves or lacks copies.
    pub fn has_all_copies(&self) -> bool {
        let mut data = self.members.iter().filter_map(|member| member.report.as_ref()?.data.as_ref());
        self.members.iter().all(|member| member.answered) && data.all(|data| data.pending() + data.missing_copies == 0)
    }
}

fn convert<T>(answers: BTreeMap<NodeId, impl Into<T>>) -> BTreeMap<NodeId, T> {
    answers.into_iter().map(|(id, report)| (id, report.into())).collect()
}

pub fn answer_of<B>(outcome: &Outcome<B>, read: impl FnOnce(&B) -> Option<Report>) -> Option<Option<Report>> {
    survey::answer_of(outcome, |body| Some(read(body).into())).map(Into::into)
}

pub fn unfold(view: &View, answers: Answers) -> Answers {
    convert(survey::unfold(view, convert(answers)))
}

pub fn ask_missing(view: &View, question: &Question, answers: &Answers, period: Duration) -> Round {
    survey::ask_missing(view, question, &convert(answers.clone()), period)
}

pub fn second_round(view: &View, answers: &Answers, period: Duration) -> Option<Round> {
    survey::second_round(view, &convert(answers.clone()), period)
}

pub fn conclude(view: &View, first: Answers, second: Answers, dead: Vec<Death>, expected: usize) -> Situation {
    survey::conclude(view, convert(first), convert(second), dead, expected).into()
}
