//! What this node says of itself, and what all members say when it asks them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, PoisonError, RwLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use swimring_membership::NodeId;
use swimring_proto::diagnosis::{Death, Survey};
use swimring_proto::footprint::Footprint;
pub(crate) use swimring_proto::report::SERVICE;
use swimring_proto::report::{DataCounts, Entry, KeyReport, Question, Report};
use swimring_proto::supplement::{FullReport, Memory, Supplement, Supplements};
use swimring_proto::survey::{self, Answers, Round};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio::sync::oneshot;

use super::{CallRequest, Host, Parts};
use crate::gossip::ControlRequest;
use crate::keeper::Keeper;
use crate::sabotage;
use crate::service::{self, Request, ServiceError, handler};
use crate::telemetry::client_places;

/// In larger clusters, round trips are not reported: there would be too many.
const ROUND_TRIPS_MAX: usize = 12;
/// Most entries of one member's log. In large clusters there are fewer, so that all together stay below the second number.
const ENTRIES_MAX: usize = 500;
const ENTRIES_OF_ALL_MAX: usize = 10_000;
const ENTRIES_MIN: usize = 10;
/// Clocks that differ by less than half of this count as equal: the way of the question takes a while, too.
const CLOCK_STEP_MS: i64 = 2_000;
/// A death is reported for a day.
const DEATH_REPORTED_FOR_S: u64 = 86_400;

const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// What a question to one member, or a round of questions, has brought.
#[derive(Default)]
struct Replies {
    answers: Answers,
    supplements: Supplements,
    /// The members that were reached, and answer too late.
    late: BTreeSet<NodeId>,
}

/// The node that answers. Set once it runs.
pub(crate) type Answering = Arc<OnceLock<Weak<Parts>>>;

/// The service that answers [`Question`]s.
pub(crate) fn service(node: Answering) -> service::Entry {
    let answer = move |request: Request| {
        let node = node.get().and_then(Weak::upgrade).map(Host);
        async move {
            let node = node.ok_or("this node has not started yet")?;
            let question: Question =
                serde_json::from_slice(&request.body).map_err(|_| ServiceError::from("this is not a question"))?;
            let report = node.report(&question).await;
            serde_json::to_vec(&report).map(Bytes::from).map_err(|problem| ServiceError::from(problem.to_string()))
        }
    };
    service::Entry::new(handler(answer)).everywhere()
}

type Reporter = Box<dyn Fn(&Question, &mut Report) + Send + Sync>;

/// The functions that add to the reports of a node.
#[derive(Default)]
pub(crate) struct Reporters(RwLock<Vec<Reporter>>);

impl Reporters {
    fn add_to(&self, question: &Question, report: &mut Report) {
        for reporter in self.0.read().unwrap_or_else(PoisonError::into_inner).iter() {
            reporter(question, report);
        }
    }
}

impl Host {
    pub fn on_report(&self, reporter: impl Fn(&Question, &mut Report) + Send + Sync + 'static) {
        self.0.reporters.0.write().unwrap_or_else(PoisonError::into_inner).push(Box::new(reporter));
    }

    /// The time of day, in milliseconds since 1970.
    fn unix_ms(&self) -> u64 {
        self.0.calls.clock.time_of_day().as_millis() as u64
    }

    /// What this node says of itself.
    async fn report(&self, question: &Question) -> FullReport {
        let view = self.view();
        let renewal = &self.0.renewal;
        let began = self.unix_ms();
        let (reply, unreached) = oneshot::channel();
        self.ask(ControlRequest::Unreached(reply)).await;
        let ports = [
            ("gossip", unreached.await.unwrap_or_default()),
            ("calls", self.0.calls.connections().unreached(self.clock().now())),
        ];
        let name = |id: &NodeId| view.member(*id).map(|member| member.record.profile().name.to_string());
        let is_small = view.members().nth(ROUND_TRIPS_MAX).is_none();
        let round_trips = if is_small { self.0.calls.connections().round_trips(ROUND_TRIPS_MAX) } else { Vec::new() };
        let ((from, expires), authority, trusts) = renewal.described().await;
        let journal = &self.0.journal;
        let mut report = Report {
            release: RELEASE.into(),
            uptime_s: self.0.calls.clock.now().since(self.0.started).as_secs(),
            probe_period_ms: self.0.probe_period.as_millis() as u64,
            round_trip_us: round_trips.iter().filter_map(|(id, micros)| Some((name(id)?, *micros))).collect(),
            calls: self.0.calls.call_counts(),
            data: self.keeper().and_then(Keeper::counts),
            certificate_expires: timestamp(expires),
            certificate_expires_s: expires,
            certificate_lasts_s: expires.saturating_sub(from),
            authority,
            trusts,
            findings: journal.problems(),
            connections: client_places::counts().into_iter().chain(self.0.calls.long_stream_counts()).collect(),
            ..Report::of_others(&view, &ports)
        };
        if question.beliefs {
            report.beliefs = survey::beliefs(&view);
        }
        if let Some(after) = question.entries_after_ms {
            let behind = clock_difference(self.unix_ms(), question.clock_ms);
            let count = (ENTRIES_OF_ALL_MAX / view.members().count().max(1)).clamp(ENTRIES_MIN, ENTRIES_MAX);
            report.entries = journal.after(after.saturating_add_signed(behind), count);
            for entry in &mut report.entries {
                entry.at_ms = entry.at_ms.saturating_add_signed(-behind);
            }
        }
        if let Some(key) = &question.key {
            report.key = Some(self.look_at(key));
        }
        self.0.reporters.add_to(question, &mut report);
        let replies = self.ask_members(survey::ask_first(&view, question, self.0.probe_period)).await;
        report.add(&view, question, replies.answers);
        report.note_late(&view, &replies.late);
        let mut supplements = replies.supplements;
        supplements.retain(|name, _| report.asked.contains_key(name));
        let mut own =
            Supplement { release: Some(RELEASE.into()), majority: self.majority_report(), ..Supplement::default() };
        own.memory = report.data.as_ref().and_then(|data| self.memory(data));
        if let Some(keeper) = self.keeper() {
            keeper.supplement(&mut own);
        }
        supplements.insert(self.name().to_string(), own);
        // The node that asks compares this with the middle of the time that it has waited.
        report.clock_ms = began.midpoint(self.unix_ms()) + sabotage::clock_error_ms();
        FullReport { report, supplements }
    }

    fn memory(&self, data: &DataCounts) -> Option<Memory> {
        let limit_bytes = self.0.calls.clock.system().memory_limit()?;
        Some(Memory { limit_bytes, peak_bytes: Footprint::of(data).peak_bytes() })
    }

    fn look_at(&self, key: &str) -> KeyReport {
        let view = self.view();
        let hash = self.hash(key.as_bytes());
        let owner = view.ring().owner(hash).ok().and_then(|owner| view.member(owner));
        let found = self.keeper().map(|keeper| keeper.at(hash)).unwrap_or_default();
        KeyReport {
            owner: owner.map(|member| member.record.profile().name.to_string()),
            values: found.0,
            bytes: found.1,
            front: None,
        }
    }

    /// Asks members, and returns the answers that arrive in time.
    async fn ask_members(&self, Round { after, timeout, questions }: Round) -> Replies {
        tokio::time::sleep(after).await;
        let acknowledged = self.0.calls.connections().acknowledged();
        let calls = questions.iter().map(|(id, question)| self.ask_member(*id, question, timeout));
        let mut replies = Replies::default();
        for reply in join_all(calls).await {
            replies.answers.extend(reply.answers);
            replies.supplements.extend(reply.supplements);
        }
        replies.late = self.0.calls.connections().reached_since(&acknowledged);
        replies.late.retain(|id| questions.contains_key(id) && !replies.answers.contains_key(id));
        replies
    }

    async fn ask_member(&self, id: NodeId, question: &Question, timeout: Duration) -> Replies {
        let body = serde_json::to_vec(question).unwrap_or_default();
        let request = CallRequest::new(SERVICE, "report", body).idempotent().timeout(timeout);
        let sent = self.unix_ms();
        let outcome = self.call_member(id, request).await.outcome;
        let between = sent.midpoint(self.unix_ms());
        let mut supplements = Supplements::new();
        let answer = survey::answer_of(&outcome, |body| {
            let full: FullReport = serde_json::from_slice(body).ok()?;
            supplements = full.supplements;
            Some(Report { clock_offset_ms: full.report.clock_ms as i64 - between as i64, ..full.report })
        });
        Replies { answers: answer.map(|report| (id, report)).into_iter().collect(), supplements, late: BTreeSet::new() }
    }

    /// Puts one question to all other members.
    async fn ask_all(&self, question: &Question) -> Replies {
        let replies = self.ask_members(survey::ask_all(&self.view(), question, self.0.probe_period)).await;
        Replies { answers: survey::unfold(&self.view(), replies.answers), ..replies }
    }

    /// Puts one question to all other members, and once more to those that have not answered.
    async fn ask_everybody(&self, question: &Question) -> Answers {
        let mut answers = self.ask_all(question).await.answers;
        let again = survey::ask_missing(&self.view(), question, &answers, self.0.probe_period);
        answers.extend(survey::unfold(&self.view(), self.ask_members(again).await.answers));
        answers
    }

    /// Asks all members about themselves, and those that do not answer through others.
    pub async fn survey(&self, expected: usize) -> Survey {
        let question = survey::question();
        let (own, mut first) = tokio::join!(self.report(&question), self.ask_all(&question));
        let me = self.view().me().node;
        first.answers.insert(me, Some(own.report));
        let second = match survey::second_round(&self.view(), &first.answers, self.0.probe_period) {
            Some(round) => self.ask_members(round).await,
            None => Replies::default(),
        };
        let view = self.view();
        if let Some(Some(own)) = first.answers.get_mut(&me) {
            own.note_late(&view, &(&first.late | &second.late));
        }
        let situation = survey::conclude(&view, first.answers, second.answers, self.deaths(), expected);
        if let Some(keeper) = self.keeper().filter(|_| situation.has_all_copies()) {
            keeper.note_whole();
        }
        let supplements = [first.supplements, second.supplements, own.supplements].into_iter().flatten();
        Survey::new(&view, situation, supplements.collect())
    }

    /// Whether this node can no longer ask others, because it leaves or has ended.
    pub fn is_stopping(&self) -> bool {
        self.0.calls.is_leaving()
    }

    /// The members that this node declared dead in the last day, and that have not come back.
    fn deaths(&self) -> Vec<Death> {
        let now = self.unix_ms() / 1_000;
        let lost = self.lost_members().into_iter().filter(|lost| !lost.is_back).filter_map(|lost| {
            let at = OffsetDateTime::parse(&lost.at, &Rfc3339).ok()?.unix_timestamp();
            let ago_s = now.saturating_sub(u64::try_from(at).ok()?);
            (ago_s < DEATH_REPORTED_FOR_S).then_some(Death { name: lost.name, ago_s, by: lost.by })
        });
        let latest: BTreeMap<String, Death> = lost.map(|death| (death.name.clone(), death)).collect();
        let mut deaths: Vec<Death> = latest.into_values().collect();
        deaths.sort_by_key(|death| death.ago_s);
        deaths
    }

    /// What all members have logged after a time, by the clock of this node, with the name of each.
    pub async fn entries(&self, after_ms: u64) -> Vec<(String, Entry)> {
        let question = Question { entries_after_ms: Some(after_ms), clock_ms: self.unix_ms(), ..Question::default() };
        let own = (self.name().to_string(), self.0.journal.after(after_ms, ENTRIES_MAX));
        let view = self.view();
        let answers = self.ask_everybody(&question).await;
        let theirs = answers
            .into_iter()
            .filter_map(|(id, report)| Some((view.member(id)?.record.profile().name.to_string(), report?.entries)));
        let all =
            theirs.chain([own]).flat_map(|(name, entries)| entries.into_iter().map(move |entry| (name.clone(), entry)));
        all.collect()
    }

    /// What each member says of a key. Members of 0.1.0 say nothing.
    pub async fn ask_about_key(&self, key: &str) -> Vec<(String, KeyReport)> {
        let question = Question { key: Some(key.into()), ..Question::default() };
        let mut own = Report { key: Some(self.look_at(key)), ..Report::default() };
        self.0.reporters.add_to(&question, &mut own);
        let mut said = vec![(self.name().to_string(), own.key.unwrap_or_default())];
        let view = self.view();
        for (id, report) in self.ask_everybody(&question).await {
            let name = view.member(id).map(|member| member.record.profile().name.to_string());
            said.extend(name.zip(report.and_then(|report| report.key)));
        }
        said.sort_by(|one, other| one.0.cmp(&other.0));
        said
    }
}

/// How far the clock `own` is ahead of another one, in whole steps. The same for each question, so that no entry is told twice.
fn clock_difference(own_ms: u64, other_ms: u64) -> i64 {
    let difference = own_ms as i64 - other_ms as i64;
    if other_ms == 0 { 0 } else { (difference + CLOCK_STEP_MS / 2).div_euclid(CLOCK_STEP_MS) * CLOCK_STEP_MS }
}

/// Seconds since 1970 as text: `2026-03-14T03:12:07Z`.
pub fn timestamp(seconds: u64) -> String {
    let time = i64::try_from(seconds).ok().and_then(|seconds| OffsetDateTime::from_unix_timestamp(seconds).ok());
    time.and_then(|time| time.format(&Rfc3339).ok()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use swimring_proto::report::{CallCounts, Finding};

    use super::*;
    use crate::telemetry::journal::unix_ms;

    #[test]
    fn a_clock_that_is_an_hour_wrong_hides_no_entries() {
        let asker = 1_800_000_000_000;
        let hour = 3_600_000;
        assert_eq!(clock_difference(asker + hour + 20, asker), hour as i64, "the question took 20 ms");
        assert_eq!(clock_difference(asker - hour + 900, asker), -(hour as i64));
        assert_eq!([clock_difference(asker + 300, asker), clock_difference(asker, 0)], [0, 0]);
    }

    #[test]
    fn the_answers_of_a_thousand_members_take_less_than_a_megabyte() {
        let calls = CallCounts { ok: 1 << 40, p50_us: Some(1_000), p99_us: Some(100_000), ..CallCounts::default() };
        let limits = DataCounts { entries_max: 1_000_000, bytes_max: 1 << 30, ..DataCounts::default() };
        let text = "refused a handshake (address 10.0.0.1:7946, problem the certificate is for another cluster)".into();
        let finding = Finding { kind: "handshake_refused".into(), text, ..Finding::default() };
        let report = Report {
            release: "10.20.30".into(),
            uptime_s: 10_000_000,
            view: "f".repeat(32),
            clock_ms: unix_ms(),
            calls,
            data: Some(DataCounts { entries: 1_000_000, bytes: 1 << 30, ..limits }),
            certificate_expires: timestamp(unix_ms() / 1_000),
            certificate_expires_s: unix_ms() / 1_000,
            authority: "f".repeat(12),
            trusts: vec!["f".repeat(12)],
            findings: vec![finding],
            ..Report::default()
        };
        let supplement = Supplement { release: Some("10.20.30".into()), ..Supplement::default() };
        let report = FullReport { report, supplements: [("sessions-eu-west-999".into(), supplement)].into() };
        let bytes = serde_json::to_vec(&report).unwrap();
        assert!(bytes.len() * 1_000 < 1 << 20, "{} bytes", bytes.len());
        assert_eq!(serde_json::from_slice::<FullReport>(&bytes).unwrap(), report);
        assert_eq!(serde_json::from_slice::<Report>(b"{\"later\": 1}").unwrap(), Report::default(), "other releases");
    }
}
