//! The metrics of a node, reported through the `metrics` facade. Install a recorder before the node starts.
//!
//! Labels never contain names of nodes or keys, because their number has no bound.

use std::collections::BTreeMap;
use std::sync::{PoisonError, RwLock};
use std::time::Duration;

use metrics::{Histogram, Unit, counter, describe_counter, describe_gauge, describe_histogram, gauge, histogram};
use swimring_forwarder::wire::Refusal as CallRefusal;
use swimring_forwarder::{AdmissionStats, Outcome, Remembered, Running, Unsent, Why};
use swimring_membership::{Roster, State, Stats};
use swimring_proto::hello::{Class, Refusal};
use swimring_proto::report::DataCounts;
use swimring_proto::supplement::EffectReport;

use super::labels::{LABEL_VALUES_MAX, LabelValues};

/// How often the gauges are updated.
#[doc(hidden)]
pub const OBSERVE_EVERY: Duration = Duration::from_secs(1);

/// UDP datagrams received, by class.
pub const DATAGRAMS: &str = "swimring_datagrams_total";
/// Datagrams that belong to no connection, by class and reason.
pub const DATAGRAMS_REFUSED: &str = "swimring_datagrams_refused_total";
/// Packets for calls that this node was asked to pass on to members that others cannot reach, by outcome.
pub const RELAYED: &str = "swimring_packets_relayed_total";
/// UDP sockets that failed permanently and were replaced, by class.
pub const SOCKETS_FAILED: &str = "swimring_sockets_failed_total";
/// Inbound connections that were refused, by class and reason.
pub const HANDSHAKES_REFUSED: &str = "swimring_handshakes_refused_total";
/// Outbound connections that failed, by class and reason.
pub const DIALS_FAILED: &str = "swimring_dials_failed_total";
/// Connections closed because the peer sent invalid data, by class.
pub const CONNECTIONS_MALFORMED: &str = "swimring_connections_malformed_total";
/// Connections for calls that were closed because the peer did not answer for too long.
pub const CONNECTIONS_SILENT: &str = "swimring_connections_silent_total";
/// Open connections, by class.
pub const CONNECTIONS: &str = "swimring_connections";
/// How many retries of calls this node may still make: a tenth of its calls, of which at most ten can be saved up.
pub const REPEATS_LEFT: &str = "swimring_repeats_left";
/// Processes that do not answer, and get no calls until they do.
pub const BREAKERS_OPEN: &str = "swimring_breakers_open";
/// Gossip messages that wait for a connection.
pub const WAITING: &str = "swimring_gossip_waiting";
/// Inbound calls that are running, and bytes of their bodies, by kind. [`INBOUND_CALLS`] and [`INBOUND_BODIES`] report
/// the same as two gauges.
pub const RUNNING: &str = "swimring_calls_running";
/// Remembered callers, and ranges of their call numbers, by kind. [`CALLERS`] and [`CALL_RANGES`] report the same as
/// two gauges.
pub const REMEMBERED: &str = "swimring_callers_remembered";
/// Inbound calls that are running.
pub const INBOUND_CALLS: &str = "swimring_inbound_calls";
/// Bytes of the bodies of inbound calls that are running.
pub const INBOUND_BODIES: &str = "swimring_inbound_calls_body_bytes";
/// Processes whose calls are remembered, so that no call runs twice.
pub const CALLERS: &str = "swimring_remembered_callers";
/// Ranges of call numbers that are remembered for these processes.
pub const CALL_RANGES: &str = "swimring_remembered_call_ranges";
/// Values in the key-value store of this node.
pub const ENTRIES: &str = "swimring_entries";
/// What of the store still has to be claimed, copied or handed over, by what.
pub const ENTRIES_PENDING: &str = "swimring_entries_pending";
/// Bytes of their keys and values.
pub const ENTRY_BYTES: &str = "swimring_entry_bytes";
/// Most values that this node keeps.
pub const ENTRIES_LIMIT: &str = "swimring_entries_limit";
/// Most bytes of keys and values that this node keeps.
pub const ENTRY_BYTES_LIMIT: &str = "swimring_entry_bytes_limit";
/// Values that this node has evicted to make room.
pub const EVICTED: &str = "swimring_entries_evicted_total";
/// Bytes of the files in which this node saves its values.
pub const SAVED_BYTES: &str = "swimring_saved_bytes";
/// For how many seconds changes have not reached the disk.
pub const UNSAVED_SECONDS: &str = "swimring_unsaved_seconds";
/// Nodes that this one waits for before it serves saved values.
pub const AWAITED_NODES: &str = "swimring_awaited_nodes";
/// Lost members that may have values which no present member has. 0: there is no gap.
pub const GAP_MEMBERS: &str = "swimring_gap_members";
/// Acknowledged writes that have lost in a merge.
pub const LOST_WRITES: &str = "swimring_lost_writes_total";
/// Tombstones that a missing member needed, and that this node has dropped because it had too many.
pub const DROPPED_TOMBSTONES: &str = "swimring_dropped_tombstones_total";
/// Whether this node reaches a majority: 0 or 1. Only with the majority rule.
pub const HAS_MAJORITY: &str = "swimring_has_majority";
/// Whether this node takes keys: 0 or 1.
pub const READY: &str = "swimring_ready";
/// Members, by state.
pub const MEMBERS: &str = "swimring_members";
/// Actions and refusals of the membership protocol, by kind.
pub const MEMBERSHIP: &str = "swimring_membership_total";
/// Outbound calls, by outcome and reason.
pub const CALLS: &str = "swimring_calls_total";
/// Seconds that calls to other nodes took, by service. One in sixteen calls is timed.
pub const CALL_SECONDS: &str = "swimring_call_seconds";
/// Calls that succeeded, by the number of hops to their owner.
pub const CALL_HOPS: &str = "swimring_call_hops_total";
/// Inbound calls, by verdict.
pub const ADMISSIONS: &str = "swimring_admissions_total";
/// Seconds from reading a call to having written its refusal.
pub const REFUSAL: &str = "swimring_refusal_seconds";
/// When the node's certificate expires, in seconds of Unix time.
pub const CERTIFICATE_EXPIRES: &str = "swimring_certificate_expiration_timestamp_seconds";
/// Problems that an operator should know about, by kind.
pub const FINDINGS: &str = "swimring_findings_total";
/// Frames of other processes that were dropped, by reason.
pub const DROPPED: &str = "swimring_frames_dropped_total";
/// HTTP requests refused before a call was made, by reason.
pub const HTTP_REFUSED: &str = "swimring_http_refused_total";

/// Seconds from the call of a method to its answer, by method.
pub const METHOD_SECONDS: &str = "swimring_method_seconds";
/// Effects and messages of the values that this node owns, by name and state.
pub const EFFECTS: &str = "swimring_effects";
/// Attempts of effects and messages, by name and outcome.
pub const EFFECT_ATTEMPTS: &str = "swimring_effect_attempts_total";

/// Commands that Redis clients have sent.
pub const REDIS_COMMANDS: &str = "swimring_redis_commands_total";
/// Commands of Redis clients that do not exist here, by name.
pub const REDIS_REFUSED: &str = "swimring_redis_refused_total";
/// Logins of Redis clients with a wrong name or password.
pub const REDIS_LOGINS_FAILED: &str = "swimring_redis_logins_failed_total";
/// Redis clients that were not served, because too many are connected.
pub const REDIS_CLIENTS_REFUSED: &str = "swimring_redis_clients_refused_total";
/// Commands of Redis clients that were refused because the store is full.
pub const REDIS_FULL: &str = "swimring_redis_full_total";
/// Messages of channels that did not reach a member, because too many others wait for it.
pub const REDIS_MESSAGES_DROPPED: &str = "swimring_redis_messages_dropped_total";

/// Describes each metric to the recorder, and creates the series that alerts use.
pub(crate) fn describe() {
    describe_counter!(DATAGRAMS, "UDP datagrams received");
    describe_counter!(DATAGRAMS_REFUSED, "datagrams that belong to no connection");
    describe_counter!(RELAYED, "packets for calls between members that cannot reach each other");
    describe_counter!(SOCKETS_FAILED, "UDP sockets that failed permanently and were replaced");
    describe_counter!(HANDSHAKES_REFUSED, "inbound connections that were refused");
    describe_counter!(DIALS_FAILED, "outbound connections that failed");
    describe_counter!(CONNECTIONS_MALFORMED, "connections closed because the peer sent invalid data");
    describe_counter!(CONNECTIONS_SILENT, "connections for calls closed because the peer did not answer for too long");
    describe_gauge!(CONNECTIONS, "open connections");
    describe_gauge!(REPEATS_LEFT, "retries of calls that may still be made");
    describe_gauge!(BREAKERS_OPEN, "processes that do not answer, and get no calls until they do");
    describe_gauge!(WAITING, "gossip messages that wait for a connection");
    describe_gauge!(RUNNING, "inbound calls that are running, and bytes of their bodies");
    describe_gauge!(REMEMBERED, "callers remembered so that no call runs twice, and ranges of their call numbers");
    describe_gauge!(INBOUND_CALLS, "inbound calls that are running");
    describe_gauge!(INBOUND_BODIES, Unit::Bytes, "bytes of the bodies of inbound calls that are running");
    describe_gauge!(CALLERS, "processes whose calls are remembered so that no call runs twice");
    describe_gauge!(CALL_RANGES, "ranges of call numbers that are remembered so that no call runs twice");
    describe_gauge!(ENTRIES, "values in the key-value store of this node");
    describe_gauge!(ENTRIES_PENDING, "groups of keys that still have to be claimed, copied or handed over");
    describe_gauge!(ENTRY_BYTES, Unit::Bytes, "bytes of these values and their keys");
    describe_gauge!(ENTRIES_LIMIT, "most values that this node keeps");
    describe_gauge!(ENTRY_BYTES_LIMIT, Unit::Bytes, "most bytes of keys and values that this node keeps");
    describe_counter!(EVICTED, "values that this node has evicted to make room");
    describe_gauge!(SAVED_BYTES, Unit::Bytes, "bytes of the files in which this node saves its values");
    describe_gauge!(UNSAVED_SECONDS, Unit::Seconds, "for how long changes have not reached the disk");
    describe_gauge!(AWAITED_NODES, "nodes that this one waits for before it serves saved values");
    describe_counter!(LOST_WRITES, "acknowledged writes that have lost in a merge");
    describe_counter!(DROPPED_TOMBSTONES, "tombstones that were dropped while a missing member needed them");
    describe_gauge!(HAS_MAJORITY, "whether this node reaches a majority, with the majority rule");
    describe_gauge!(GAP_MEMBERS, "lost members that may have values which no present member has");
    describe_gauge!(READY, "whether this node takes keys");
    describe_gauge!(MEMBERS, "members by state");
    describe_counter!(MEMBERSHIP, "actions and refusals of the membership protocol");
    describe_counter!(CALLS, "outbound calls by outcome");
    describe_histogram!(CALL_SECONDS, Unit::Seconds, "time that calls to other nodes took, of one call in sixteen");
    describe_counter!(CALL_HOPS, "successful calls by the number of hops to their owner");
    describe_counter!(ADMISSIONS, "inbound calls by verdict");
    describe_histogram!(REFUSAL, Unit::Seconds, "time from reading a call to having written its refusal");
    describe_gauge!(CERTIFICATE_EXPIRES, "when the node's certificate expires");
    describe_counter!(FINDINGS, "problems that an operator should know about");
    describe_counter!(DROPPED, "frames of other processes that were dropped, by reason");
    describe_counter!(HTTP_REFUSED, "HTTP requests refused before a call was made");
    describe_histogram!(METHOD_SECONDS, Unit::Seconds, "time from the call of a method to its answer");
    describe_gauge!(EFFECTS, "effects and messages of the values that this node owns");
    describe_counter!(EFFECT_ATTEMPTS, "attempts of effects and messages by outcome");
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
const FINDING_KINDS: [&str; 7] = [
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
#[doc(hidden)]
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
#[doc(hidden)]
pub fn method_took(method: &str, took: Duration) {
    static BY_METHOD: LabelledHistogram = LabelledHistogram::new(METHOD_SECONDS, "method");
    BY_METHOD.record(method, took);
}

static EFFECT_NAMES: LabelValues = LabelValues::new();

/// Counts an attempt of an effect. Outcomes: `done`, `error`, and `failed` for good.
#[doc(hidden)]
pub fn effect_attempt(effect: &str, outcome: &'static str) {
    counter!(EFFECT_ATTEMPTS, "effect" => EFFECT_NAMES.admit(effect), "outcome" => outcome).increment(1);
}

/// Updates the gauges of effects.
#[doc(hidden)]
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

pub(crate) fn observe_majority(has_majority: bool) {
    gauge!(HAS_MAJORITY).set(u8::from(has_majority));
}

/// Counts acknowledged writes that have lost in a merge.
#[doc(hidden)]
pub fn lost_writes(count: u64) {
    counter!(LOST_WRITES).increment(count);
}

/// Notes how many tombstones the store has dropped while a missing member needed them.
#[doc(hidden)]
pub fn observe_dropped_tombstones(total: u64) {
    counter!(DROPPED_TOMBSTONES).absolute(total);
}

/// Updates the gauges of the key-value store.
#[doc(hidden)]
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
