//! Redis commands, services and actors whose requests mostly fail, or are often slow.

use std::collections::BTreeMap;

use swimring_proto::requests::{Cause, RequestKind, RequestTrouble};

use super::{Assessment, Problem, Severity, kinds, names, problem};

/// So many requests have to fail, and at least half of all.
const FAILED_MIN: u64 = 20;
/// So many have to be slow, and at least one in a hundred.
const SLOW_MIN: u64 = 3;
/// A trouble that has not recurred for longer is only a note.
const CURRENT_FOR_S: u64 = 10;

/// The troubles with one name at all members.
#[derive(Default)]
struct Sum<'a> {
    members: Vec<&'a String>,
    trouble: RequestTrouble,
}

impl<'a> Sum<'a> {
    fn add(&mut self, member: &'a String, more: &RequestTrouble) {
        let is_first = self.members.is_empty();
        self.members.push(member);
        let sum = &mut self.trouble;
        if is_first {
            return sum.clone_from(more);
        }
        sum.requests += more.requests;
        sum.failed += more.failed;
        sum.slow += more.slow;
        sum.ago_s = sum.ago_s.min(more.ago_s);
        sum.error = sum.error.take().or_else(|| more.error.clone());
        sum.slowest = sum.slowest.iter().chain(&more.slowest).max_by_key(|request| request.took_ms).cloned();
    }

    /// Such as `300 EVAL commands at a and b`.
    fn all_requests(&self) -> String {
        let RequestTrouble { kind, name, requests, .. } = &self.trouble;
        let members = names(&self.members);
        match kind {
            RequestKind::Redis => format!("{requests} {name} commands at {members}"),
            RequestKind::Service => format!("{requests} calls of the service {name} at {members}"),
            RequestKind::Actor => format!("{requests} commands for the actor {name} at {members}"),
            _ => format!("{requests} requests for {name} at {members}"),
        }
    }

    /// Errors and long calls may be the normal work of an application's own handlers.
    fn is_alarming(&self) -> bool {
        self.trouble.kind == RequestKind::Redis && self.trouble.ago_s <= CURRENT_FOR_S
    }

    fn failures(&self) -> Option<Problem> {
        let RequestTrouble { kind, requests, failed, error, .. } = &self.trouble;
        let error = error.as_ref().filter(|_| *failed >= FAILED_MIN && 2 * failed >= *requests)?;
        let text = format!("{failed} of {} have failed in the last minute, the last with {error}", self.all_requests());
        let advice = if *kind == RequestKind::Redis {
            "the clients have the whole error, which says what to do. `INFO errorstats` counts each kind"
        } else {
            "read the log of the application"
        };
        let severity = if self.is_alarming() { Severity::Warning } else { Severity::Note };
        Some(problem(severity, kinds::REQUESTS_FAILING, &self.members, text, advice))
    }

    fn delays(&self) -> Option<Problem> {
        let RequestTrouble { kind, requests, slow, slowest, .. } = &self.trouble;
        let slowest = slowest.as_ref().filter(|_| *slow >= SLOW_MIN && 100 * slow >= *requests)?;
        let key = slowest.key.as_ref().map(|key| format!(", for the key {key},")).unwrap_or_default();
        let text = format!(
            "{slow} of {} were slow in the last minute: the slowest{key} waited {} ms for {}",
            self.all_requests(),
            slowest.took_ms,
            slowest.waited_for.words()
        );
        let advice = match (slowest.waited_for, kind) {
            (Cause::Handler, RequestKind::Redis) => "`SLOWLOG GET` at that member lists them. Let each do less work",
            (Cause::Handler, RequestKind::Actor) => {
                "an actor takes one command at a time. `swimring top --keys` shows hot ones"
            }
            (Cause::Handler, RequestKind::Service) => "profile the handler, or trace its calls",
            (Cause::Peer | Cause::Disk, _) => "look for a slow member or a broken link",
            (Cause::Move, _) => "this ends with the failover or the rebalancing",
            _ => "trace these requests",
        };
        let is_alarming = self.is_alarming() && slowest.waited_for == Cause::Handler && 2 * slow >= *requests;
        let severity = if is_alarming { Severity::Warning } else { Severity::Note };
        Some(problem(severity, kinds::REQUESTS_SLOW, &self.members, text, advice))
    }
}

impl Assessment {
    pub(super) fn troubled_requests(&self) -> Vec<Problem> {
        let mut sums: BTreeMap<(&str, &str), Sum<'_>> = BTreeMap::new();
        for (member, report) in self.reports() {
            for trouble in report.requests.iter().flat_map(|requests| &requests.troubles) {
                sums.entry((trouble.kind.label(), &trouble.name)).or_default().add(member, trouble);
            }
        }
        sums.values().flat_map(|sum| [sum.failures(), sum.delays()]).flatten().collect()
    }
}

#[cfg(test)]
mod tests {
    use swimring_proto::member_report::MemberReport;
    use swimring_proto::requests::{RequestsReport, SlowRequest};

    use super::*;
    use crate::status::tests::reporting;

    fn two_members_with(trouble: RequestTrouble) -> Assessment {
        let trouble = RequestTrouble { kind: RequestKind::Redis, name: "EVAL".into(), ..trouble };
        let requests = Some(RequestsReport { troubles: vec![trouble], ..RequestsReport::default() });
        reporting(vec![MemberReport { requests, ..MemberReport::default() }; 2])
    }

    #[test]
    fn failures_are_a_warning_only_while_most_requests_fail() {
        let severities = |failed, ago_s| {
            let error = Some("CROSSSLOT".into());
            let trouble = RequestTrouble { requests: 100, failed, error, ago_s, ..RequestTrouble::default() };
            Vec::from_iter(two_members_with(trouble).problems().iter().map(|problem| problem.severity))
        };
        assert_eq!(severities(100, 0), [Severity::Warning]);
        assert_eq!(severities(100, 30), [Severity::Note]);
        assert_eq!(severities(30, 0), []);
    }

    #[test]
    fn a_slow_request_is_named_with_its_cause_and_its_key_can_be_hidden() {
        let slowest = Some(SlowRequest { took_ms: 900, waited_for: Cause::Handler, key: Some("secret".into()) });
        let mut survey =
            two_members_with(RequestTrouble { requests: 2, slow: 2, slowest, ..RequestTrouble::default() });
        let start = "4 of 4 EVAL commands at a and b were slow in the last minute: the slowest";
        assert_eq!(survey.problems()[0].text, format!("{start}, for the key secret, waited 900 ms for its handler"));
        survey.hide_keys();
        assert_eq!(survey.problems()[0].text, format!("{start} waited 900 ms for its handler"));
    }
}
