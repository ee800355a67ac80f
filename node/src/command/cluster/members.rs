//! The table of members in `status` and `top`.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use swimring::proto::diagnosis::{Problem, duration};
use swimring::server::overview::MemberStatus;
use swimring_runtime::options::numbers::readable;

use super::table::Column::{self, Left, Right};
use super::{MEMBERS_MAX, table};

/// Most rows of members that are gone. After churn, they would crowd out the present ones.
const GONE_MAX: usize = 5;

/// The counts of a member that only grow while its process runs. `None`: it does not report this one.
#[derive(Copy, Clone, Default)]
pub(super) struct Totals {
    calls: Option<u64>,
    served: Option<u64>,
    cpu_ms: Option<u64>,
}

/// The totals of all members at an earlier time, from which rates follow.
pub(super) struct Earlier {
    pub(super) totals: BTreeMap<String, Totals>,
    pub(super) ago: Duration,
}

/// A member with its totals, or with their growth a second.
struct Row<'a> {
    member: &'a MemberStatus,
    counts: Totals,
}

impl Totals {
    fn of(member: &MemberStatus) -> Self {
        let load = member.report.load.as_ref();
        Self {
            calls: member.report.basics.as_ref().map(|report| report.calls.ok),
            served: load.map(|load| load.served),
            cpu_ms: load.and_then(|load| load.cpu_ms),
        }
    }

    fn per_second_since(self, earlier: Self, ago: Duration) -> Self {
        // The counts of a member that has restarted are lower than before.
        let rate = |now: Option<u64>, earlier: Option<u64>| {
            Some((now?.saturating_sub(earlier?) as f64 / ago.as_secs_f64()).round() as u64)
        };
        Self {
            calls: rate(self.calls, earlier.calls),
            served: rate(self.served, earlier.served),
            cpu_ms: rate(self.cpu_ms, earlier.cpu_ms),
        }
    }
}

pub(super) fn totals(members: &[MemberStatus]) -> BTreeMap<String, Totals> {
    members.iter().map(|member| (member.line.name.clone(), Totals::of(member))).collect()
}

/// The lines of the table. Without `earlier`, it counts since each member's start.
pub(super) fn table(members: &[MemberStatus], problems: &[Problem], earlier: Option<&Earlier>) -> Vec<String> {
    let (gone, omitted) = gone_members(members, problems);
    let mut rows = Vec::new();
    for member in members.iter().filter(|member| !is_gone(member) || gone.contains(&&member.line.name)) {
        let mut counts = Totals::of(member);
        if let Some(Earlier { totals, ago }) = earlier {
            counts = counts.per_second_since(totals.get(&member.line.name).copied().unwrap_or_default(), *ago);
        }
        rows.push(Row { member, counts });
    }
    if rows.len() > MEMBERS_MAX {
        rows.sort_by_key(Row::rank);
    }
    let has_rates = earlier.is_some();
    let mut rows: Vec<_> = rows.iter().map(|row| row.cells(has_rates)).collect();
    let dropped = gone.iter().filter(|name| members.iter().all(|member| member.line.name != ***name));
    rows.extend(dropped.map(|name| cells_of_dropped(name)));
    let mut lines = table::lines(columns(has_rates), &rows);
    if omitted > 0 {
        lines.push(format!("and {omitted} more that are dead or have left, which --json lists"));
    }
    lines
}

fn is_gone(member: &MemberStatus) -> bool {
    member.line.state == "down" || member.line.state == "left"
}

/// The members that are gone and get a row, and how many get none.
fn gone_members<'a>(members: &'a [MemberStatus], problems: &'a [Problem]) -> (Vec<&'a String>, usize) {
    // The view drops a dead member after about a minute, but its death remains a problem for a day.
    let dead = problems.iter().filter(|problem| problem.kind == "dead").flat_map(|problem| &problem.members);
    let listed = members.iter().filter(|member| is_gone(member)).map(|member| &member.line.name);
    let mut seen = BTreeSet::new();
    let mut gone = Vec::from_iter(dead.chain(listed).filter(|name| seen.insert(*name)));
    let omitted = gone.len().saturating_sub(GONE_MAX);
    gone.truncate(GONE_MAX);
    (gone, omitted)
}

/// The row of a dead member of which only the name is still known.
fn cells_of_dropped(name: &str) -> [String; 13] {
    let known = [name, "down", "-", "0.0%"];
    std::array::from_fn(|column| known.get(column).copied().unwrap_or("-").into())
}

fn columns(has_rates: bool) -> [Column; 13] {
    [
        Left("NAME"),
        Left("STATE"),
        Left("PHASE"),
        Right("SHARE"),
        Right(if has_rates { "CALLS/S" } else { "CALLS" }),
        Right("FAILED"),
        Right("P99"),
        Right(if has_rates { "SERVED/S" } else { "SERVED" }),
        Right("CPU"),
        Right("VALUES"),
        Right("MEMORY"),
        Right("UPTIME"),
        Right("RELEASE"),
    ]
}

impl Row<'_> {
    /// Members that are unhealthy come first, then those that serve or make the most calls, then those that see most of them fail.
    fn rank(&self) -> impl Ord + use<> {
        let MemberStatus { line, report, answered, .. } = self.member;
        let is_healthy = *answered && line.state == "alive" && line.phase == "ready";
        let failed = report.basics.as_ref().map_or(0, |report| report.calls.failed + report.calls.unknown);
        (is_healthy, Reverse(self.counts.served.max(self.counts.calls)), Reverse(failed))
    }

    fn cells(&self, has_rates: bool) -> [String; 13] {
        let MemberStatus { line, report, answered, .. } = self.member;
        let shown = |value: Option<String>| value.unwrap_or_else(|| "-".into());
        let number = |value: Option<u64>| shown(value.map(|value| value.to_string()));
        let cpu = |ms: u64| if has_rates { format!("{:.0}%", ms as f64 / 10.0) } else { cpu_time(ms) };
        let requests = report.requests.as_ref();
        let redis_errors = requests.map_or(0, |requests| requests.redis_errors);
        let report = report.basics.as_ref();
        let calls = report.map(|report| &report.calls);
        let data = report.and_then(|report| report.data.as_ref());
        let state = if *answered || line.state != "alive" { &line.state } else { "silent" };
        let phase = if is_gone(self.member) {
            "-"
        } else if self.member.report.impairment.is_some_and(|impairment| impairment.is_ejected) {
            "ejected"
        } else if line.phase == "joining" {
            self.member.report.reason.as_ref().unwrap_or(&line.phase)
        } else {
            &line.phase
        };
        [
            line.name.clone(),
            state.into(),
            phase.into(),
            format!("{:.1}%", line.share * 100.0),
            number(self.counts.calls),
            number(calls.map(|calls| calls.failed + calls.not_executed + calls.unknown + redis_errors)),
            shown(
                calls.and_then(|calls| calls.p99_us).max(requests.and_then(|requests| requests.p99_us)).map(short_time),
            ),
            number(self.counts.served),
            shown(self.counts.cpu_ms.map(cpu)),
            shown(data.map(|data| data.entries.to_string())),
            shown(data.map(|data| readable(data.bytes))),
            shown(report.map(|report| duration(report.uptime_s))),
            shown(self.member.report.release.clone()),
        ]
    }
}

fn cpu_time(ms: u64) -> String {
    if ms < 10_000 { format!("{:.1} s", ms as f64 / 1e3) } else { duration(ms / 1_000) }
}

/// Microseconds in at most seven characters.
fn short_time(micros: u64) -> String {
    match micros {
        0..10_000 => format!("{micros} us"),
        10_000..10_000_000 => format!("{} ms", micros / 1_000),
        _ => format!("{} s", micros / 1_000_000),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use swimring_proto::member_report::Load;

    use super::*;

    fn member(name: &str) -> MemberStatus {
        let member = json!({
            "name": name, "id": "", "state": "alive", "phase": "ready", "incarnation": "1.0", "gossip": "", "calls": "",
            "weight": 1, "tags": {}, "arcs": 1, "share": 0.5, "answered": true, "report": {},
        });
        serde_json::from_value(member).unwrap()
    }

    /// Only the member a reports its load.
    fn members(served: u64, cpu_ms: u64) -> [MemberStatus; 2] {
        let mut a = member("a");
        a.report.load = Some(Load { served, cpu_ms: Some(cpu_ms), ..Load::default() });
        [a, member("old")]
    }

    /// The cells under `SERVED` and `CPU`.
    fn load_in(line: &str) -> Vec<&str> {
        line.split("  ").map(str::trim).filter(|cell| !cell.is_empty()).skip(7).take(2).collect()
    }

    #[test]
    fn load_is_a_total_then_a_rate_and_a_dash_for_earlier_releases() {
        let first = table(&members(4_000, 1_500), &[], None);
        assert_eq!(
            Vec::from_iter(first.iter().map(|line| load_in(line))),
            [["SERVED", "CPU"], ["4000", "1.5 s"], ["-", "-"]]
        );

        let earlier = Earlier { totals: totals(&members(4_000, 1_500)), ago: Duration::from_secs(2) };
        let next = table(&members(5_000, 4_500), &[], Some(&earlier));
        assert_eq!(
            Vec::from_iter(next.iter().map(|line| load_in(line))),
            [["SERVED/S", "CPU"], ["500", "150%"], ["-", "-"]]
        );
    }

    #[test]
    fn a_dead_member_has_one_row_before_and_after_the_view_drops_it() {
        let death = json!([{ "severity": "error", "kind": "dead", "members": ["e"], "text": "", "advice": "" }]);
        let problems: Vec<Problem> = serde_json::from_value(death).unwrap();
        let mut dead = member("e");
        dead.line.state = "down".into();
        for members in [vec![member("a"), dead], vec![member("a")]] {
            let lines = table(&members, &problems, None);
            assert_eq!(lines.len(), 3);
            assert!(lines[2].split_whitespace().take(2).eq(["e", "down"]));
        }
    }

    #[test]
    fn after_churn_only_a_few_dead_members_have_rows() {
        let mut all = Vec::from_iter((0..80).map(|number| member(&format!("gone{number}"))));
        for gone in &mut all {
            gone.line.state = "down".into();
        }
        all.push(member("a"));
        let lines = table(&all, &[], None);
        assert_eq!(lines.len(), 1 + 1 + GONE_MAX + 1);
        assert!(lines.iter().any(|line| line.starts_with("a ")));
    }

    #[test]
    fn a_large_cluster_shows_its_busiest_member_first() {
        let mut all = vec![member("idle"); MEMBERS_MAX];
        all.extend(members(1, 0));
        assert!(table(&all, &[], None)[1].starts_with("a "));
    }
}
