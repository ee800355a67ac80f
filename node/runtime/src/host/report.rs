//! The report that this node gives of itself, and the service through which other members ask for it.

use std::sync::{Arc, OnceLock, PoisonError, RwLock, Weak};
use std::time::Duration;

use bytes::Bytes;
use swimring_membership::{Founding, NodeId, codec};
use swimring_proto::affiliation::Refused;
use swimring_proto::eligibility::Reason;
use swimring_proto::footprint::Footprint;
use swimring_proto::member_report::{Load, MemberReport, Memory};
pub(crate) use swimring_proto::report::SERVICE;
use swimring_proto::report::{DataCounts, KeyReport, Question, Report};
use swimring_proto::survey;
use swimring_proto::view::View;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;
use tokio::sync::oneshot;

use super::renewal::CertificateSummary;
use super::{Host, Parts, report_json};
pub(crate) use crate::calls::LOAD_SERVICE;
use crate::gossip::ControlRequest;
use crate::keeper::Keeper;
use crate::sabotage;
use crate::service::{self, Request, ServiceError, handler};
use crate::telemetry::client_places;

/// In larger clusters, round trips are not reported: there would be too many.
const ROUND_TRIPS_MAX: usize = 12;
/// Most log entries in one report.
pub(super) const ENTRIES_MAX: usize = 500;
/// In large clusters, each report has fewer entries, so that all together stay below this.
const ENTRIES_OF_ALL_MAX: usize = 10_000;
const ENTRIES_MIN: usize = 10;
/// Clocks that differ by less than half of this count as equal: the question takes a while to arrive.
const CLOCK_STEP_MS: i64 = 2_000;

const RELEASE: &str = env!("CARGO_PKG_VERSION");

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
            Ok(report_json::encode(node.name().to_string(), report).into())
        }
    };
    service::Entry::new(handler(answer)).everywhere()
}

/// The service through which proxies tell this node of the requests that it has served for them.
pub(crate) fn load_service(node: Answering) -> service::Entry {
    let add = move |request: Request| {
        let node = node.get().and_then(Weak::upgrade);
        async move {
            let node = node.ok_or("this node has not started yet")?;
            let counts = codec::decode_long(&request.body).map_err(|_| "these are not counts of requests")?;
            node.calls.handle_proxied(counts);
            Ok(Bytes::new())
        }
    };
    service::Entry::new(handler(add)).everywhere()
}

type Reporter = Box<dyn Fn(&Question, &mut Report) + Send + Sync>;

/// The functions that add to the reports of a node.
#[derive(Default)]
pub(crate) struct Reporters(RwLock<Vec<Reporter>>);

impl Reporters {
    pub(super) fn add_to(&self, question: &Question, report: &mut Report) {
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
    pub(super) fn unix_ms(&self) -> u64 {
        self.0.calls.clock.time_of_day().as_millis() as u64
    }

    pub(super) async fn report(&self, question: &Question) -> MemberReport {
        let view = self.view();
        let began = self.unix_ms();
        let (reply, unreached) = oneshot::channel();
        self.ask(ControlRequest::Unreached(reply)).await;
        let ports = [
            ("gossip", unreached.await.unwrap_or_default()),
            ("calls", self.0.calls.connections().unreached(self.clock().now(), &view)),
        ];
        let name = |id: &NodeId| view.member(*id).map(|member| member.record.profile().name.to_string());
        let is_small = view.members().nth(ROUND_TRIPS_MAX).is_none();
        let round_trips = if is_small { self.0.calls.connections().round_trips(ROUND_TRIPS_MAX) } else { Vec::new() };
        let CertificateSummary { validity, signed_by, trusted_cas } = self.0.renewal.summary().await;
        let journal = &self.0.journal;
        let mut report = Report {
            release: RELEASE.into(),
            uptime_s: self.uptime().as_secs(),
            probe_period_ms: self.0.probe_period.as_millis() as u64,
            round_trip_us: round_trips.iter().filter_map(|(id, micros)| Some((name(id)?, *micros))).collect(),
            calls: self.0.calls.call_counts(),
            data: self.keeper().and_then(Keeper::counts),
            certificate_expires: timestamp(validity.until),
            certificate_expires_s: validity.until,
            certificate_lasts_s: validity.seconds(),
            authority: signed_by,
            trusts: trusted_cas,
            findings: journal.problems(),
            connections: client_places::counts().into_iter().chain(self.0.calls.long_stream_counts()).collect(),
            ..Report::of_others(&view, &ports)
        };
        if question.beliefs {
            report.beliefs = survey::beliefs(&view);
        }
        let mut entry_parts = Vec::new();
        if let Some(after) = question.entries_after_ms {
            let behind = clock_difference(self.unix_ms(), question.clock_ms);
            let count = (ENTRIES_OF_ALL_MAX / view.members().count().max(1)).clamp(ENTRIES_MIN, ENTRIES_MAX);
            (report.entries, entry_parts) =
                journal.after_with_parts(after.saturating_add_signed(behind), count).into_iter().unzip();
            for entry in &mut report.entries {
                entry.at_ms = entry.at_ms.saturating_add_signed(-behind);
            }
        }
        if let Some(key) = &question.key {
            report.key = Some(self.key_report(key));
        }
        self.0.reporters.add_to(question, &mut report);
        let replies = self.ask_members(survey::ask_first(&view, question, self.0.probe_period)).await;
        let other_clusters = self.other_clusters().await;
        let reason = self.calls().why_not_ready();
        let mut own = MemberReport {
            release: Some(RELEASE.into()),
            reason: reason.map(|reason| reason.code().into()),
            majority: self.majority_report(),
            refused_voters: self.refused_voters(&view),
            memory: report.data.as_ref().and_then(|data| self.memory(data)),
            met_other_ca_ago_s: self.0.gossip.met_other_ca_at.lock().map(|at| self.clock().now().since(at).as_secs()),
            load: Some(self.load(&view)),
            requests: self.0.calls.requests.report(self.clock().now()),
            waits: self.0.calls.waits(),
            other_clusters,
            entry_parts,
            basics: Some(report),
            ..MemberReport::default()
        };
        self.tasks().add_to(self, &mut own).await;
        if reason.is_some() {
            own.probation_s = self.probation_left().await.map(|left| left.as_secs() + 1);
        }
        if reason == Some(Reason::OtherCluster) {
            own.refusing_seeds = self.refusing_seeds().await;
        } else if let Founding::Awaits(seeds) = view.founding() {
            own.awaited_seeds = seeds.iter().map(ToString::to_string).collect();
        }
        // Only votes wait for the state directory.
        if own.majority.is_some() {
            let timer = *self.0.gossip.write_timer.lock();
            own.slow_disks.extend(timer.report(self.clock().now(), "state", self.state_directory()));
        }
        // A store outside the epochs cannot tell which values are missing.
        if let Some(keeper) = self.keeper().filter(|_| !reason.is_some_and(Reason::protects_epochs)) {
            keeper.add_to(&mut own);
        }
        own.add(&view, question, replies.answers);
        let basics = own.basics.get_or_insert_default();
        basics.note_late(&view, &replies.late);
        // The node that asks compares this with the middle of the time that it has waited.
        basics.clock_ms = began.midpoint(self.unix_ms()) + sabotage::clock_error_ms();
        own
    }

    async fn probation_left(&self) -> Option<Duration> {
        let (reply, left) = oneshot::channel();
        self.ask(ControlRequest::ProbationLeft(reply)).await;
        left.await.ok().flatten()
    }

    /// Empty if the node has ended.
    async fn refusing_seeds(&self) -> Vec<String> {
        let (reply, seeds) = oneshot::channel();
        self.ask(ControlRequest::RefusingSeeds(reply)).await;
        seeds.await.unwrap_or_default().iter().map(ToString::to_string).collect()
    }

    /// Empty if the node has ended.
    async fn other_clusters(&self) -> Vec<Refused> {
        let (reply, refusals) = oneshot::channel();
        self.ask(ControlRequest::OtherClusters(reply)).await;
        refusals.await.unwrap_or_default()
    }

    fn load(&self, view: &View) -> Load {
        let mut load = self.0.calls.load_report(&blake3::derive_key("swimring hashes of hot keys", &self.0.secret));
        if let Some(own) = view.member(view.me().node) {
            let offers = own.record.offers();
            load.services_digest =
                offers.services.iter().flatten().fold(0, |digest, service| digest ^ service.to_u32());
            load.services_only_weight = offers.services_only_weight.filter(|_| own.serves());
        }
        load
    }

    fn memory(&self, data: &DataCounts) -> Option<Memory> {
        let limit_bytes = self.0.calls.clock.system().memory_limit()?;
        Some(Memory { limit_bytes, peak_bytes: Footprint::of(data).peak_bytes() })
    }

    pub(super) fn key_report(&self, key: &str) -> KeyReport {
        let view = self.view();
        let hash = self.hash(key.as_bytes());
        let owner = view.ring().owner(hash).ok().and_then(|owner| view.member(owner));
        let (values, bytes) = self.keeper().map(|keeper| keeper.at(hash)).unwrap_or_default();
        KeyReport { owner: owner.map(|member| member.record.profile().name.to_string()), values, bytes, front: None }
    }
}

/// How far the clock `own` is ahead of another one, in whole steps. The same for each question, so that no entry is reported twice.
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
    use swimring_proto::member_report::Load;
    use swimring_proto::report::{CallCounts, Finding};

    use super::*;
    use crate::host::report_json;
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
        let load = Load {
            served: 1 << 40,
            cpu_ms: Some(1 << 32),
            recent_calls: 6_000_000,
            recent_s: 60,
            steady_per_s: Some(100_000),
            hot_keys: Vec::new(),
            services_digest: u32::MAX,
            services_only_weight: None,
        };
        let report = MemberReport { release: Some("10.20.30".into()), load: Some(load), ..Some(report).into() };
        let bytes = report_json::encode("sessions-eu-west-999".into(), report.clone());
        assert!(bytes.len() * 1_000 < 1 << 20, "{} bytes", bytes.len());
        assert_eq!(report_json::decode(&bytes).unwrap(), report);
        assert_eq!(serde_json::from_slice::<Report>(b"{\"later\": 1}").unwrap(), Report::default(), "other releases");
    }
}
