//! Asks the other members for their reports. `swimring_proto::survey` decides which member gets which question.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::{BoxFuture, join_all};
use swimring_membership::NodeId;
use swimring_proto::losses::Lost;
use swimring_proto::member_report::{EntryParts, MemberReport};
use swimring_proto::rebalancing::Rebalancing;
use swimring_proto::report::{Entry, KeyReport, Question, Report, SERVICE};
use swimring_proto::survey::{self, Answers, Death, Round, Survey};

use super::report::ENTRIES_MAX;
use super::{CallRequest, Host, report_json};

/// An entry in the journal of some member.
#[derive(Default)]
#[expect(clippy::exhaustive_structs, reason = "only the packages of Swimring use it")]
pub struct LoggedEntry {
    pub node: String,
    pub entry: Entry,
    pub parts: EntryParts,
}

/// A death is reported for a day.
const DEATH_REPORTED_FOR_S: u64 = 86_400;

/// The replies to a round of questions.
#[derive(Default)]
pub(super) struct Replies {
    pub(super) answers: Answers,
    /// The members that were reached, and answer too late.
    pub(super) late: BTreeSet<NodeId>,
}

impl Host {
    /// Asks members, and returns the answers that arrive in time.
    pub(super) async fn ask_members(&self, Round { after, timeout, questions }: Round) -> Replies {
        tokio::time::sleep(after).await;
        // Most reports ask no other member, and what follows looks at every connection.
        if questions.is_empty() {
            return Replies::default();
        }
        let acknowledged = self.0.calls.connections().acknowledged();
        let calls = questions.iter().map(|(id, question)| self.ask_member(*id, question, timeout));
        let answers: Answers = join_all(calls).await.into_iter().flatten().collect();
        let mut late = self.0.calls.connections().reached_since(&acknowledged);
        late.retain(|id| questions.contains_key(id) && !answers.contains_key(id));
        Replies { answers, late }
    }

    pub(super) async fn ask_member(
        &self,
        id: NodeId,
        question: &Question,
        timeout: Duration,
    ) -> Option<(NodeId, MemberReport)> {
        let body = serde_json::to_vec(question).unwrap_or_default();
        let request = CallRequest::new(SERVICE, "report", body).idempotent().timeout(timeout);
        let sent = self.unix_ms();
        let outcome = self.call_member(id, request).await.outcome;
        let midpoint = sent.midpoint(self.unix_ms());
        let mut report = survey::answer_of(&outcome, |body| report_json::decode(body))?;
        if let Some(basics) = &mut report.basics {
            basics.clock_offset_ms = basics.clock_ms as i64 - midpoint as i64;
        }
        Some((id, report))
    }

    /// Puts one question to all other members.
    async fn ask_all(&self, question: &Question) -> Replies {
        let replies = self.ask_members(survey::ask_all(&self.view(), question, self.0.probe_period)).await;
        Replies { answers: survey::unfold(&self.view(), replies.answers), ..replies }
    }

    /// Puts one question to all other members, and once more to those that have not answered.
    async fn ask_all_with_retry(&self, question: &Question) -> Answers {
        let mut answers = self.ask_all(question).await.answers;
        let again = survey::ask_missing(&self.view(), question, &answers, self.0.probe_period);
        answers.extend(survey::unfold(&self.view(), self.ask_members(again).await.answers));
        answers
    }

    /// Asks all members about themselves, and those that do not answer through others.
    pub fn survey(&self, expected: usize) -> BoxFuture<'_, Survey> {
        Box::pin(self.run_survey(expected))
    }

    async fn run_survey(&self, expected: usize) -> Survey {
        let question = survey::question();
        let (own, mut first) = tokio::join!(self.report(&question), self.ask_all(&question));
        let me = self.view().me().node;
        first.answers.insert(me, own);
        let second = match survey::second_round(&self.view(), &first.answers, self.0.probe_period) {
            Some(round) => self.ask_members(round).await,
            None => Replies::default(),
        };
        let view = self.view();
        if let Some(own) = first.answers.get_mut(&me).and_then(|own| own.basics.as_mut()) {
            own.note_late(&view, &(&first.late | &second.late));
        }
        let mut survey = survey::conclude(&view, first.answers, second.answers, self.deaths(), expected);
        if self.0.renewal.has_token() && !survey.has_lost_values() {
            // Nodes with a token come and go, so none is missed unless the operator expects more, or its values are gone with it.
            survey.expected = expected.max(survey.members.len());
        }
        survey
    }

    /// The progress of the other members that answer in time. `None`: they are at rest.
    pub async fn ask_about_rebalancing(&self) -> Option<Rebalancing> {
        let answers = self.ask_all(&Question::default()).await.answers;
        Rebalancing::of_all(answers.values().filter_map(|report| report.rebalancing))
    }

    /// Whether this node can no longer ask others, because it leaves or has ended.
    pub fn is_stopping(&self) -> bool {
        self.0.calls.is_leaving()
    }

    /// The members that this node declared dead in the last day, and that have not come back.
    pub fn deaths(&self) -> Vec<Death> {
        let now = self.clock().time_of_day();
        let lost = self.losses().into_iter().filter(|lost| !lost.is_back).filter_map(|Lost { loss, at, .. }| {
            let ago_s = now.saturating_sub(at).as_secs();
            let by = loss.by.iter().map(ToString::to_string).collect();
            (ago_s < DEATH_REPORTED_FOR_S).then(|| Death { name: loss.name.to_string(), ago_s, by })
        });
        let latest: BTreeMap<String, Death> = lost.map(|death| (death.name.clone(), death)).collect();
        let mut deaths: Vec<Death> = latest.into_values().collect();
        deaths.sort_by_key(|death| death.ago_s);
        deaths
    }

    /// What all members have logged after a time, by the clock of this node.
    pub async fn entries(&self, after_ms: u64) -> Vec<LoggedEntry> {
        let question = Question { entries_after_ms: Some(after_ms), clock_ms: self.unix_ms(), ..Question::default() };
        let own = self.0.journal.after_with_parts(after_ms, ENTRIES_MAX);
        let view = self.view();
        let mut all = Vec::new();
        for (id, report) in self.ask_all_with_retry(&question).await {
            let Some(basics) = report.basics else { continue };
            let Some(member) = view.member(id) else { continue };
            let name = &member.record.profile().name;
            let mut parts = report.entry_parts.into_iter();
            for entry in basics.entries {
                all.push(LoggedEntry { node: name.to_string(), entry, parts: parts.next().unwrap_or_default() });
            }
        }
        all.extend(own.into_iter().map(|(entry, parts)| LoggedEntry { node: self.name().to_string(), entry, parts }));
        all
    }

    /// What each member says of a key. Members of 0.1.0 say nothing.
    pub async fn ask_about_key(&self, key: &str) -> Vec<(String, KeyReport)> {
        let question = Question { key: Some(key.into()), ..Question::default() };
        let mut own = Report { key: Some(self.key_report(key)), ..Report::default() };
        self.0.reporters.add_to(&question, &mut own);
        let mut reports = vec![(self.name().to_string(), own.key.unwrap_or_default())];
        let view = self.view();
        for (id, report) in self.ask_all_with_retry(&question).await {
            let name = view.member(id).map(|member| member.record.profile().name.to_string());
            reports.extend(name.zip(report.basics.and_then(|basics| basics.key)));
        }
        reports.sort_by(|one, other| one.0.cmp(&other.0));
        reports
    }
}
