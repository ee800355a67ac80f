//! Problems of single machines: what a member has logged, a wrong clock, and a preset that differs.

use std::collections::BTreeMap;

use swimring_proto::report::Finding;

use super::{Assessment, Problem, Severity, duration, kinds, names, problem};

/// A clock that differs from the median by more than this is reported.
const CLOCK_DIFFERENCE_MAX_MS: i64 = 2_000;

/// A problem that one or more members have logged.
struct Logged<'a> {
    first: &'a Finding,
    members: Vec<&'a str>,
}

/// Events of the log that other rules report, with more detail.
const WITH_OWN_RULE: [&str; 6] =
    ["flapping", "no_room", "seed_refuses", "join_failed", "values_lost", "cannot_follow_epochs"];

impl Assessment {
    /// Findings of several members count as one problem if they have the same kind and subject.
    pub(super) fn logged_problems(&self) -> Vec<Problem> {
        let mut by_kind_and_subject = BTreeMap::new();
        // Only a member of 0.1.3 has no record that says whether a job still fails.
        let has_own_rule =
            |kind: &str| WITH_OWN_RULE.contains(&kind) || kind == "job_failed" && !self.has_release("0.1.3");
        for (name, report) in self.basics() {
            for finding in report.findings.iter().filter(|finding| !has_own_rule(&finding.kind)) {
                let entry = by_kind_and_subject.entry((&finding.kind, &finding.about));
                entry.or_insert_with(|| Logged { first: finding, members: Vec::new() }).members.push(name);
            }
        }
        let mut found = Vec::new();
        for Logged { first, members } in by_kind_and_subject.into_values() {
            let (severity, advice) = severity_and_advice(&first.kind);
            let text =
                format!("{}: {}, {} ago", names(&members), first.text, duration(first.for_s.unwrap_or_default()));
            found.push(problem(severity, kinds::of_finding(first), &members, text, advice));
        }
        found
    }

    fn has_release(&self, release: &str) -> bool {
        self.reports().any(|(_, report)| report.release.as_deref() == Some(release))
    }

    pub(super) fn clocks(&self) -> Vec<Problem> {
        let mut offsets: Vec<i64> = self.basics().map(|(_, report)| report.clock_offset_ms).collect();
        offsets.sort_unstable();
        let Some(&median) = offsets.get(offsets.len().saturating_sub(1) / 2) else { return Vec::new() };
        let mut found = Vec::new();
        for (name, report) in self.basics() {
            let offset_ms = report.clock_offset_ms - median;
            if offset_ms.abs() <= CLOCK_DIFFERENCE_MAX_MS {
                continue;
            }
            let side = if offset_ms > 0 { "ahead of" } else { "behind" };
            // Rounded to minutes: the report took a moment, so an hour may look like 59 minutes and 59 seconds.
            let seconds = offset_ms.unsigned_abs().div_ceil(1_000);
            let by = duration(if seconds < 120 { seconds } else { (seconds + 30) / 60 * 60 });
            let text = format!("the clock of {name} is {by} {side} the others");
            let advice = "let NTP set it: certificates and EXPIREAT depend on it";
            found.push(problem(Severity::Warning, kinds::CLOCK, [name], text, advice));
        }
        found
    }

    /// A node with a slower preset than the other members learns too late that they have declared it dead.
    pub(super) fn presets(&self) -> Vec<Problem> {
        let mut by_period: BTreeMap<u64, Vec<&str>> = BTreeMap::new();
        for (name, report) in self.basics().filter(|(_, report)| report.probe_period_ms > 0) {
            by_period.entry(report.probe_period_ms).or_default().push(name);
        }
        let Some((&usual_ms, _)) = by_period.iter().max_by_key(|(_, members)| members.len()) else { return Vec::new() };
        by_period.remove(&usual_ms);
        let mut found = Vec::new();
        for (period_ms, members) in by_period {
            let verb = if members.len() == 1 { "has" } else { "have" };
            let own = period_ms as f64 / 1e3;
            let usual = usual_ms as f64 / 1e3;
            let who = names(&members);
            let text = format!("{who} {verb} another --preset: it probes every {own} s, the others every {usual} s");
            found.push(problem(
                Severity::Warning,
                kinds::PRESET,
                &members,
                text,
                "restart with the same preset on all members",
            ));
        }
        found
    }
}

fn severity_and_advice(kind: &str) -> (Severity, &'static str) {
    match kind {
        "state_not_stored" => (
            Severity::Error,
            "free space, correct the rights, or remove what is in the way; until then, do not restart it",
        ),
        "address_lost" => {
            (Severity::Error, "bring up the interface or the VPN that had this address, or correct --advertise")
        }
        "identity_unusable" => (Severity::Error, "correct the files in its identity directory, or its token file"),
        "handshake_refused" => (Severity::Note, "if a node should join from there, check its certificate"),
        "seed_unknown" => (Severity::Note, "if this lasts, correct --seed, --seed-file or the DNS"),
        "ejected" => (Severity::Note, "find the cause in its log: each further ejection lasts longer"),
        "writes_lost" => (Severity::Note, "its log names the hashes of the keys"),
        "paused" => (Severity::Note, "it runs again; if this repeats, its machine is overloaded"),
        _ => (Severity::Warning, "see its log"),
    }
}
