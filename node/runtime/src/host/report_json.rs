//! A report as it travels: one JSON object with the basics, which is all that 0.1.1 and 0.1.2 read. Its key
//! `supplements` has the other fields, of the member and of those that it has asked.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::json;
use swimring_proto::member_report::MemberReport;
use swimring_proto::report::Report;

#[derive(Deserialize)]
struct Received {
    #[serde(flatten)]
    basics: Report,
    #[serde(default)]
    supplements: BTreeMap<String, MemberReport>,
}

/// Encodes the report of the member with this name.
pub(super) fn encode(name: String, report: MemberReport) -> Vec<u8> {
    let mut supplements = BTreeMap::new();
    for (name, report) in report.asked.iter().chain([(&name, &report)]) {
        let mut fields = json!(report);
        fields.as_object_mut().expect("a struct becomes an object").remove("report");
        supplements.insert(name.clone(), fields);
    }
    let mut whole = json!(Option::<Report>::from(report));
    whole["supplements"] = json!(supplements);
    whole.to_string().into()
}

/// `None` if the bytes are no report.
pub fn decode(bytes: &[u8]) -> Option<MemberReport> {
    let Received { mut basics, mut supplements } = serde_json::from_slice(bytes).ok()?;
    let mut asked = BTreeMap::new();
    for (name, basics) in std::mem::take(&mut basics.asked) {
        let rest = supplements.remove(&name).unwrap_or_default();
        asked.insert(name, MemberReport { basics, ..rest });
    }
    let rest = supplements.into_values().next().unwrap_or_default();
    Some(MemberReport { basics: Some(basics), asked, ..rest })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_slice, to_vec};
    use swimring_proto::member_report::MajorityReport;

    use super::*;

    fn of_release(release: &str) -> MemberReport {
        let basics = Report { release: release.into(), clock_offset_ms: -7, uptime_s: u64::MAX, ..Report::default() };
        MemberReport { basics: Some(basics), release: Some(release.into()), ..MemberReport::default() }
    }

    #[test]
    fn a_node_without_supplements_reads_the_basics_and_is_understood() {
        let report = of_release("0.1.3");
        assert_eq!(from_slice(&encode("a".into(), report.clone())).ok(), report.basics);
        assert_eq!(decode(&to_vec(&report.basics).unwrap()), Some(report.basics.into()));
    }

    #[test]
    fn reports_that_are_passed_on_stay_whole() {
        let asked = [("a".into(), of_release("0.1.3")), ("c".into(), MemberReport::default())].into();
        let report = MemberReport { asked, ..of_release("0.1.4") };
        assert_eq!(decode(&encode("b".into(), report.clone())), Some(report));
    }

    #[test]
    fn fields_of_later_releases_are_skipped() {
        let sent = br#"{ "later": 1, "supplements": { "a": { "release": "0.2.0", "later": [2] } } }"#;
        assert_eq!(decode(sent).unwrap().release.as_deref(), Some("0.2.0"));
    }

    /// A field that was renamed would be skipped, and then be missing.
    #[test]
    fn every_field_of_0_1_3_is_read_and_written() {
        let supplement = json!({
            "release": "0.1.3",
            "gap_members": ["b"],
            "lost_writes": { "count": 1, "ago_s": 2 },
            "majority": { "has_majority": true, "voters": 3 },
            "memory": { "limit_bytes": 5, "peak_bytes": 4 },
            "load": {
                "served": 1, "cpu_ms": 2, "recent_calls": 3, "recent_s": 4, "steady_per_s": 5, "services_digest": 6,
                "services_only_weight": 7, "hot_keys": [{ "service": "s", "key": "k", "hash": "h", "calls": 8 }],
            },
            "work": [{
                "name": "w", "shards": 9, "running": [1], "waiting": [2], "waits_for": ["b"], "waited_s": 3,
                "stopping": [4], "overdue": [5], "failing": [6],
            }],
            "effects": [{ "name": "e", "waiting": 1, "failing": 2, "failed": 3, "late_s": 4, "recent_failures": 5 }],
        });
        let sent = json!({ "front": { "running_max": 7 }, "supplements": { "a": supplement } });
        let received = decode(&to_vec(&sent).unwrap()).unwrap();
        assert_eq!(
            received.majority,
            Some(MajorityReport { has_majority: true, voters: 3, ..MajorityReport::default() })
        );
        let written: Value = from_slice(&encode("a".into(), received)).unwrap();
        assert_eq!(written["supplements"]["a"], supplement);
        assert_eq!(written["front"]["running_max"], 7);
    }

    #[test]
    fn every_field_of_0_1_4_is_read_and_written() {
        let work = json!({
            "name": "w", "shards": 1, "running": [], "waiting": [], "waits_for": [], "waited_s": 0,
            "stopping": [], "overdue": [], "failing": [], "stands_back": true, "terms": "t",
        });
        let job = json!({
            "name": "j", "shards": 1, "schedule": "every 5s", "troubles": ["unoffered", "hanging", "late", "failed"],
            "running": { "due_ms": 2, "is_extra": true, "member": "a", "began_ms": 3 },
            "last": null, "next_ms": 4, "now_ms": 5, "revision": 6,
        });
        let live = json!({
            "name": "l", "running": 1, "stuck": 2, "waiting": 3, "waits_for": ["b"], "waited_s": 4, "loading": 5,
            "stopping": 6, "overdue": 7, "tasks_max": 8, "failed": 9, "last_failure": "f",
        });
        let supplement = json!({
            "release": "0.1.4",
            "impairment": { "fault": "stuck_runtime", "is_ejected": true },
            "awaited_seeds": ["s"],
            "lost_values": { "members": ["b"], "ago_s": 1 },
            "majority": { "has_majority": true, "voters": 3, "lacks_vote": true, "is_on_probation": true, "expected": 5 },
            "epochs": { "epoch": 1, "syncs": true, "wanted_copies": 2, "fitting_copies": 3 },
            "met_other_ca_ago_s": 1,
            "work": [work],
            "jobs": [job],
            "live": [live],
        });
        let sent = json!({ "supplements": { "a": supplement } });
        let received = decode(&to_vec(&sent).unwrap()).unwrap();
        let written: Value = from_slice(&encode("a".into(), received)).unwrap();
        assert_eq!(written["supplements"]["a"], supplement);
    }
}
