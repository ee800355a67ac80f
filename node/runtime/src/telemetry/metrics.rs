//! The metrics of a node, reported through the `metrics` facade. Install a recorder before the node starts.
//!
//! Labels never contain keys, because their number has no bound. Only slow members are named, and at most a hundred.

mod table;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{PoisonError, RwLock};
use std::time::Duration;

use metrics::{Histogram, counter, gauge, histogram};
use swimring_forwarder::wire::Refusal as CallRefusal;
use swimring_forwarder::{AdmissionStats, Outcome, Remembered, Running, Unsent, Why};
use swimring_membership::{Roster, State, Stats};
use swimring_proto::hello::{Class, Refusal};
use swimring_proto::member_report::{EffectReport, MemoryUse};
use swimring_proto::report::DataCounts;
use swimring_proto::waits::PeerWait;

pub use self::table::*;
use super::labels::{LABEL_VALUES_MAX, LabelValues};

/// How often the gauges are updated.
pub const OBSERVE_EVERY: Duration = Duration::from_secs(1);

/// Describes each metric to the recorder, and creates the series that alerts use.
pub(crate) fn describe() {
    for metric in METRICS {
        metric.describe();
    }
    create_series();
}

/// Creates series with the value 0. A series that first appears with the value 1 shows no increase, so an alert would
/// miss the first event.
fn create_series() {
    for class in [Class::Gossip, Class::Calls].map(class_name) {
        let hello_refusals = ["cluster", "identity", "oneself", "class", "version", "leaving", "full"];
        for reason in hello_refusals.into_iter().chain(["malformed", "silent", "address", "certificate", "connection"])
        {
            counter!(DIALS_FAILED, "class" => class, "reason" => reason).increment(0);
            counter!(HANDSHAKES_REFUSED, "class" => class, "reason" => reason).increment(0);
        }
        counter!(SOCKETS_FAILED, "class" => class).increment(0);
    }
    counter!(CONNECTIONS_SILENT).increment(0);
    for kind in FINDING_KINDS {
        counter!(FINDINGS, "kind" => kind).increment(0);
    }
    counter!(CALLS, "outcome" => "unknown", "reason" => "").increment(0);
    let never_sent =
        ["no_owner", "gone", "deadline", "unreachable", "replaced", "silent", "late", "owner_leaving", "leaving"];
    let refused = ["overloaded", "invalid", "unconfirmed", "expired", "not_owner", "no_service"];
    for reason in never_sent.into_iter().chain(refused) {
        counter!(CALLS, "outcome" => "not_executed", "reason" => reason).increment(0);
    }
}

pub(crate) const fn class_name(class: Class) -> &'static str {
    match class {
        Class::Gossip => "gossip",
        Class::Calls => "calls",
    }
}

/// The reason of a refusal between two clusters that have the same secret.
pub(crate) const OTHER_CLUSTER: &str = "other_cluster";

pub(crate) const fn refusal_name(refusal: Refusal) -> &'static str {
    match refusal {
        Refusal::Cluster => "cluster",
        Refusal::Identity => "identity",
        Refusal::Oneself => "oneself",
        Refusal::Class => "class",
        Refusal::Version => "version",
        Refusal::Leaving => "leaving",
        Refusal::Full => "full",
    }
}

/// Counts a UDP socket that failed.
pub(crate) fn socket_failed(class: Class) {
    counter!(SOCKETS_FAILED, "class" => class_name(class)).increment(1);
}

/// Counts an inbound connection whose hello was refused.
pub(crate) fn hello_refused(class: Class, refusal: Refusal) {
    counter!(HANDSHAKES_REFUSED, "class" => class_name(class), "reason" => refusal_name(refusal)).increment(1);
}

/// Counts an inbound connection whose handshake failed before the hello was judged.
pub(crate) fn handshake_refused(class: Class, reason: &'static str) {
    counter!(HANDSHAKES_REFUSED, "class" => class_name(class), "reason" => reason).increment(1);
}

/// Counts a dial that this node ended because it refused the hello of the peer.
pub(crate) fn dial_refused(class: Class, refusal: Refusal) {
    dial_failed(class, refusal_name(refusal));
}

/// Counts a dial that failed.
pub(crate) fn dial_failed(class: Class, reason: &'static str) {
    counter!(DIALS_FAILED, "class" => class_name(class), "reason" => reason).increment(1);
}

/// Counts a connection that was closed because the peer did not answer.
pub(crate) fn given_up() {
    counter!(CONNECTIONS_SILENT).increment(1);
}

/// Counts a connection that was closed because the peer sent invalid data.
pub(crate) fn malformed(class: Class) {
    counter!(CONNECTIONS_MALFORMED, "class" => class_name(class)).increment(1);
}

/// Records `count` refusals that were written `took` after their calls were read.
pub(crate) fn refused(took: Duration, count: usize) {
    histogram!(REFUSAL).record_many(took, count);
}

/// What [`finding`] counts.
const FINDING_KINDS: [&str; 8] = [
    "ejected",
    "state_not_stored",
    "seed_is_oneself",
    "boot_raised",
    "unreachable",
    "identity_unusable",
    "seed_unknown",
    "state_unusable",
];

/// Counts a problem that an operator should know about.
pub(crate) fn finding(kind: &'static str) {
    debug_assert!(FINDING_KINDS.contains(&kind), "{kind}");
    counter!(FINDINGS, "kind" => kind).increment(1);
}

/// A packet between two other members was passed on, or not.
pub(crate) fn relayed(outcome: &'static str) {
    counter!(RELAYED, "outcome" => outcome).increment(1);
}

/// Counts something that was dropped. Reasons: `call` and `answer`, if the caller does not read its responses;
/// `unasked`, for a frame that no caller waits for; `record`, for an invalid member record in a refusal.
pub(crate) fn dropped(reason: &'static str) {
    counter!(DROPPED, "reason" => reason).increment(1);
}

/// Counts a refused HTTP request.
pub fn http_refused(reason: &'static str) {
    counter!(HTTP_REFUSED, "reason" => reason).increment(1);
}

/// The series of a histogram with one label. To find a series by its labels takes longer than to record a value.
struct LabelledHistogram {
    name: &'static str,
    label: &'static str,
    values: LabelValues,
    known: RwLock<BTreeMap<String, Histogram>>,
}

impl LabelledHistogram {
    const fn new(name: &'static str, label: &'static str) -> Self {
        Self { name, label, values: LabelValues::new(), known: RwLock::new(BTreeMap::new()) }
    }

    fn record(&self, value: &str, took: Duration) {
        let known = self.known.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(histogram) = known.get(value) {
            return histogram.record(took);
        }
        let has_room = known.len() < LABEL_VALUES_MAX;
        drop(known);
        let histogram = histogram!(self.name, self.label => self.values.admit(value));
        histogram.record(took);
        if has_room {
            self.known.write().unwrap_or_else(PoisonError::into_inner).insert(value.into(), histogram);
        }
    }
}

/// Records how long a call took.
pub(crate) fn call_took(service: &str, took: Duration) {
    static BY_SERVICE: LabelledHistogram = LabelledHistogram::new(CALL_SECONDS, "service");
    BY_SERVICE.record(service, took);
}

/// Records how long the call of a method took.
pub fn method_took(method: &str, took: Duration) {
    static BY_METHOD: LabelledHistogram = LabelledHistogram::new(METHOD_SECONDS, "method");
    BY_METHOD.record(method, took);
}

static EFFECT_NAMES: LabelValues = LabelValues::new();

/// Counts an attempt of an effect. Outcomes: `done`, `error`, and `failed` permanently.
pub fn effect_attempt(effect: &str, outcome: &'static str) {
    counter!(EFFECT_ATTEMPTS, "effect" => EFFECT_NAMES.admit(effect), "outcome" => outcome).increment(1);
}

/// Updates the gauges of effects.
pub fn observe_effects(reports: &[EffectReport]) {
    for report in reports {
        for (state, count) in [("waiting", report.waiting), ("failing", report.failing), ("failed", report.failed)] {
            gauge!(EFFECTS, "effect" => EFFECT_NAMES.admit(&report.name), "state" => state).set(count as f64);
        }
    }
}

/// Reports how many calls have succeeded after no hop, one, and two.
pub(crate) fn observe_hops(reported: &mut ReportedTotals, counts: [u64; 3]) {
    for (hops, count) in ["0", "1", "2"].into_iter().zip(counts) {
        counter!(CALL_HOPS, "hops" => hops).increment(reported.growth(hops, count));
    }
}

/// Counts an outbound call that did not succeed. Successful calls are counted by [`observe_success`], which costs less
/// per call.
pub(crate) fn call_failed<B>(outcome: &Outcome<B>) {
    let (outcome, reason) = outcome_names(outcome);
    counter!(CALLS, "outcome" => outcome, "reason" => reason).increment(1);
}

/// The names of an outcome and of its reason.
pub(crate) fn outcome_names<B>(outcome: &Outcome<B>) -> (&'static str, &'static str) {
    match outcome {
        Outcome::Ok(_) => ("ok", ""),
        Outcome::Executed(_) => ("executed_error", ""),
        Outcome::NotExecuted(problem) => ("not_executed", why_name(problem.why())),
        Outcome::Unknown(_) => ("unknown", ""),
    }
}

const fn why_name(why: Why) -> &'static str {
    match why {
        Why::NoOwner => "no_owner",
        Why::Gone => "gone",
        Why::Deadline => "deadline",
        Why::Unsent(Unsent::Unreachable) => "unreachable",
        Why::Unsent(Unsent::Replaced) => "replaced",
        Why::Unsent(Unsent::Full) | Why::Overloaded | Why::Refused(CallRefusal::Overloaded { .. }) => "overloaded",
        Why::Unsent(Unsent::Silent) => "silent",
        Why::Unsent(Unsent::Late) => "late",
        Why::Unsent(Unsent::Leaving) => "owner_leaving",
        Why::Leaving => "leaving",
        Why::Invalid(_) | Why::Refused(CallRefusal::Invalid) => "invalid",
        Why::Refused(CallRefusal::Unconfirmed) => "unconfirmed",
        Why::Refused(CallRefusal::Expired) => "expired",
        Why::Refused(CallRefusal::NotOwner) => "not_owner",
        Why::Refused(CallRefusal::NoService) => "no_service",
    }
}

/// The totals at the last update. Only the growth is added to a counter, so that several nodes in one process add up.
#[derive(Debug, Default)]
pub(crate) struct ReportedTotals(BTreeMap<&'static str, u64>);

impl ReportedTotals {
    /// Returns how much a total has grown since the last update.
    fn growth(&mut self, name: &'static str, total: u64) -> u64 {
        total.saturating_sub(self.0.insert(name, total).unwrap_or_default())
    }
}

/// Reports the totals of the membership protocol, and the number of members by state.
pub(crate) fn observe_membership(reported: &mut ReportedTotals, stats: &Stats, roster: &Roster) {
    let counts = [
        ("malformed", stats.malformed),
        ("unknown_kind", stats.unknown_kinds),
        ("implausible", stats.implausible),
        ("member_refused", stats.members_refused),
        ("rumour_dropped", stats.rumours_dropped),
        ("shed", stats.shed),
        ("probe", stats.probes),
        ("probe_failed", stats.probes_failed),
        ("probe_doubted", stats.probes_doubted),
        ("refutation", stats.refutations),
        ("reconciliation", stats.reconciliations),
        ("name_refused", stats.names_refused),
        ("unsent", stats.unsent),
    ];
    for (kind, count) in counts {
        counter!(MEMBERSHIP, "kind" => kind).increment(reported.growth(kind, count));
    }
    let states = [(State::Alive, "alive"), (State::Suspect, "suspect"), (State::Down, "down"), (State::Left, "left")];
    for (state, name) in states {
        gauge!(MEMBERS, "state" => name).set(roster.count(state) as f64);
    }
}

/// Reports the number of connections.
pub(crate) fn observe_connections(class: Class, count: usize) {
    gauge!(CONNECTIONS, "class" => class_name(class)).set(count as f64);
}

/// Reports when the node's certificate expires, in seconds of Unix time.
pub(crate) fn observe_certificate(expires: u64) {
    gauge!(CERTIFICATE_EXPIRES).set(expires as f64);
}

/// Reports how many retries this node may still make.
pub(crate) fn observe_repeats_left(count: u32) {
    gauge!(REPEATS_LEFT).set(f64::from(count));
}

/// Reports whether this node takes keys.
pub(crate) fn observe_ready(is_ready: bool) {
    gauge!(READY).set(f64::from(u8::from(is_ready)));
}

/// All nodes report this, because one that is stuck serves no metrics.
pub(crate) fn observe_impaired(roster: &Roster) {
    let impaired =
        roster.iter().filter(|(_, member)| member.state.is_present() && member.record.impairment().is_some());
    gauge!(IMPAIRED_MEMBERS).set(impaired.count() as f64);
}

/// Reports how many processes do not answer.
pub(crate) fn observe_breakers_open(count: usize) {
    gauge!(BREAKERS_OPEN).set(count as f64);
}

/// Reports how many gossip messages wait for a connection.
pub(crate) fn observe_waiting(count: usize) {
    gauge!(WAITING).set(count as f64);
}

/// Reports how many outbound calls have succeeded since the start.
pub(crate) fn observe_success(reported: &mut ReportedTotals, count: u64) {
    counter!(CALLS, "outcome" => "ok", "reason" => "").increment(reported.growth("ok", count));
}

/// Reports the inbound calls: verdicts since the start, what is running, and what is remembered.
pub(crate) fn observe_admission(
    reported: &mut ReportedTotals,
    stats: &AdmissionStats,
    running: Running,
    remembered: Remembered,
) {
    gauge!(RUNNING, "kind" => "calls").set(running.calls as f64);
    gauge!(RUNNING, "kind" => "bytes").set(running.bytes as f64);
    gauge!(REMEMBERED, "kind" => "callers").set(remembered.callers as f64);
    gauge!(REMEMBERED, "kind" => "runs").set(remembered.runs as f64);
    gauge!(INBOUND_CALLS).set(running.calls as f64);
    gauge!(INBOUND_BODIES).set(running.bytes as f64);
    gauge!(CALLERS).set(remembered.callers as f64);
    gauge!(CALL_RANGES).set(remembered.runs as f64);
    let counts = [
        ("admitted", stats.admitted),
        ("not_owner", stats.not_owner),
        ("overloaded", stats.overloaded),
        ("expired", stats.expired),
        ("unconfirmed", stats.unconfirmed),
        ("wrong_process", stats.wrong_process),
        ("double", stats.doubles),
        ("invalid", stats.invalid),
    ];
    for (verdict, count) in counts {
        counter!(ADMISSIONS, "verdict" => verdict).increment(reported.growth(verdict, count));
    }
}

pub(crate) fn observe_linearizability(holds: bool) {
    gauge!(LINEARIZABLE).set(u8::from(holds));
}

pub(crate) fn observe_majority(has_majority: bool) {
    gauge!(HAS_MAJORITY).set(u8::from(has_majority));
}

/// Counts acknowledged writes that have lost in a merge.
pub fn lost_writes(count: u64) {
    counter!(LOST_WRITES).increment(count);
}

/// Counts gaps that have ended without their values.
pub fn value_losses(count: u64) {
    counter!(VALUE_LOSSES).increment(count);
}

/// Notes how many tombstones the store has dropped while a missing member needed them.
pub fn observe_dropped_tombstones(total: u64) {
    counter!(DROPPED_TOMBSTONES).absolute(total);
}

/// `shown`: the members that have a series.
pub(crate) fn observe_waits(shown: &mut BTreeSet<String>, waits: &[PeerWait]) {
    for wait in waits {
        if shown.len() < LABEL_VALUES_MAX {
            shown.insert(wait.member.clone());
        }
    }
    for member in shown.iter() {
        let weight = waits.iter().find(|wait| wait.member == *member).map_or(0, PeerWait::weight);
        gauge!(PEER_WAIT, "member" => member.clone()).set(f64::from(weight) / 100.0);
    }
}

/// Notes how long a write to the directory with the `state` or the `values` takes.
pub fn observe_write_time(directory: &'static str, time: Duration) {
    gauge!(DISK_WRITE_SECONDS, "directory" => directory).set(time.as_secs_f64());
}

/// Notes how many bytes the store has moved, and how full it would be without the largest other member.
pub fn observe_rebalancing(moved_bytes: u64, failover_fill: f64) {
    counter!(REBALANCED_BYTES).absolute(moved_bytes);
    gauge!(FAILOVER_FILL).set(failover_fill);
}

/// Updates the gauges of the memory.
#[doc(hidden)]
pub fn observe_memory(memory: &MemoryUse) {
    for (what, bytes) in memory.parts() {
        gauge!(MEMORY_BYTES, "what" => what).set(bytes as f64);
    }
    if let Some(bytes) = memory.resident {
        gauge!(RESIDENT_BYTES).set(bytes as f64);
    }
    if let Some((bytes, percent)) = memory.budget.zip(memory.fill_percent) {
        gauge!(MEMORY_BUDGET).set(bytes as f64);
        gauge!(MEMORY_FILL).set(f64::from(percent) / 100.0);
    }
}

/// Updates the gauges of the key-value store.
pub fn observe_store(counts: &DataCounts, gap_members: usize) {
    gauge!(GAP_MEMBERS).set(gap_members as f64);
    gauge!(ENTRIES_LIMIT).set(counts.entries_max as f64);
    gauge!(ENTRY_BYTES_LIMIT).set(counts.bytes_max as f64);
    let DataCounts { claiming, repairing, offering, .. } = *counts;
    for (what, count) in [("claim", claiming), ("copy", repairing), ("hand_over", offering)] {
        gauge!(ENTRIES_PENDING, "what" => what).set(count as f64);
    }
    gauge!(ENTRIES).set(counts.entries as f64);
    gauge!(ENTRY_BYTES).set(counts.bytes as f64);
    counter!(EVICTED).absolute(counts.evicted);
    if let Some(saving) = &counts.saving {
        gauge!(SAVED_BYTES).set(saving.file_bytes as f64);
        gauge!(SET_ASIDE_BYTES).set(saving.set_aside.iter().map(|set| set.bytes).sum::<u64>() as f64);
        gauge!(UNSAVED_SECONDS).set(saving.unsaved_for_s as f64);
        gauge!(AWAITED_NODES).set((saving.awaited.len() + saving.awaited_members) as f64);
    }
}

#[cfg(test)]
mod tests {
    use metrics_exporter_prometheus::PrometheusBuilder;

    use super::*;

    #[test]
    fn combined_gauges_are_also_reported_as_single_ones() {
        let recorder = PrometheusBuilder::new().build_recorder();
        let running = Running { calls: 2, bytes: 30 };
        let remembered = Remembered { callers: 4, runs: 5 };
        metrics::with_local_recorder(&recorder, || {
            observe_admission(&mut ReportedTotals::default(), &AdmissionStats::default(), running, remembered);
        });
        let text = recorder.handle().render();
        for line in [
            "swimring_inbound_calls 2",
            "swimring_inbound_calls_body_bytes 30",
            "swimring_remembered_callers 4",
            "swimring_remembered_call_ranges 5",
            "swimring_calls_running{kind=\"calls\"} 2",
            "swimring_calls_running{kind=\"bytes\"} 30",
            "swimring_callers_remembered{kind=\"callers\"} 4",
            "swimring_callers_remembered{kind=\"runs\"} 5",
        ] {
            assert!(text.lines().any(|reported| reported == line), "{line} is not in {text}");
        }
    }
}
