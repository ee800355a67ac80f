//! The table of owned work in `status` and `top`. A cluster without work gets no table.

use std::collections::BTreeMap;

use swimring::status::shard_ranges;
use swimring_proto::member_report::{MemberReport, TakeoverReport, WorkReport};

use super::MEMBERS_MAX;
use super::table::Column::{self, Left, Right};
use super::table::lines;

const COLUMNS: [Column; 4] = [Left("WORK"), Left("MEMBER"), Right("RUNNING"), Left("SHARDS")];

/// One member's part in one work.
struct Part<'a> {
    member: &'a str,
    work: &'a WorkReport,
}

/// The lines of the table, after an empty one. Members that offer a work and have none of its shards get no row.
pub(super) fn table<'a>(reports: impl IntoIterator<Item = (&'a String, &'a MemberReport)>) -> Vec<String> {
    let mut by_work: BTreeMap<&str, Vec<Part<'_>>> = BTreeMap::new();
    for (member, report) in reports {
        for work in &report.work {
            by_work.entry(&work.name).or_default().push(Part { member, work });
        }
    }
    if by_work.is_empty() {
        return Vec::new();
    }
    let mut parts = Vec::new();
    for mut of_work in by_work.into_values() {
        let work = of_work[0].work;
        of_work.retain(|part| !part.work.running.is_empty() || is_unsettled(part.work));
        if of_work.is_empty() {
            parts.push(Part { member: "-", work });
        }
        parts.extend(of_work);
    }
    if parts.len() > MEMBERS_MAX {
        parts.sort_by_key(|part| !is_unsettled(part.work));
    }
    let rows: Vec<_> = parts.iter().map(row).collect();
    [String::new()].into_iter().chain(lines(COLUMNS, &rows)).collect()
}

fn is_unsettled(work: &WorkReport) -> bool {
    !(work.waiting.is_empty() && work.stopping.is_empty() && work.failing.is_empty() && work.takeover.is_none())
}

fn row(&Part { member, work }: &Part<'_>) -> [String; 4] {
    let in_time: Vec<u32> = work.stopping.iter().copied().filter(|shard| !work.overdue.contains(shard)).collect();
    let lists = [
        ("", &work.running),
        ("waiting: ", &work.waiting),
        ("stopping: ", &in_time),
        ("overdue: ", &work.overdue),
        ("failing: ", &work.failing),
    ];
    let lists = lists.into_iter().filter(|(_, shards)| !shards.is_empty());
    let mut shards: Vec<String> = lists.map(|(state, shards)| format!("{state}{}", shard_ranges(shards))).collect();
    if let Some(TakeoverReport { reason, left_ms }) = &work.takeover {
        shards.push(format!("may take over in {} s ({reason})", left_ms.div_ceil(1_000)));
    }
    [work.name.clone(), member.into(), format!("{} of {}", work.running.len(), work.shards), shards.join("; ")]
}

#[cfg(test)]
mod tests {
    use swimring_proto::member_report::MemberReport;

    use super::*;

    fn work(name: &str, shards: u32, running: &[u32]) -> WorkReport {
        WorkReport { name: name.into(), shards, running: running.into(), ..WorkReport::default() }
    }

    fn table_of(members: impl IntoIterator<Item = (impl Into<String>, Vec<WorkReport>)>) -> Vec<String> {
        let members =
            members.into_iter().map(|(name, work)| (name.into(), MemberReport { work, ..MemberReport::default() }));
        table(&BTreeMap::from_iter(members))
    }

    #[test]
    fn a_cluster_without_work_gets_no_table() {
        assert_eq!(table_of([("a", Vec::new())]), [""; 0]);
    }

    #[test]
    fn each_member_with_shards_gets_a_row_and_so_does_work_that_runs_nowhere() {
        let of_a = WorkReport { stopping: vec![4, 5], overdue: vec![5], ..work("orders", 8, &[0, 1, 2, 3, 7]) };
        let of_b = WorkReport { waiting: vec![4, 5], failing: vec![6], ..work("orders", 8, &[]) };
        let lines = table_of([
            ("a", vec![of_a, work("report", 1, &[]), work("unowned", 2, &[])]),
            ("b", vec![of_b, work("report", 1, &[0])]),
        ]);
        let expected = [
            "",
            "WORK     MEMBER  RUNNING  SHARDS",
            "orders   a        5 of 8  0-3, 7; stopping: 4; overdue: 5",
            "orders   b        0 of 8  waiting: 4-5; failing: 6",
            "report   b        1 of 1  0",
            "unowned  -        0 of 2",
        ];
        assert_eq!(lines, expected);
    }

    #[test]
    fn a_member_that_may_not_take_over_yet_says_when_and_why() {
        let takeover = Some(TakeoverReport { reason: "orphans".into(), left_ms: 17_200 });
        let lines = table_of([("a", vec![WorkReport { takeover, ..work("orders", 8, &[]) }])]);
        assert_eq!(lines[2], "orders  a        0 of 8  may take over in 18 s (orphans)");
    }

    #[test]
    fn a_large_cluster_shows_its_unsettled_shards_first() {
        let settled = (0..50).map(|shard| (format!("n{shard}"), vec![work("orders", 51, &[shard])]));
        let waiting = WorkReport { waiting: vec![50], ..work("orders", 51, &[]) };
        let lines = table_of(settled.chain([("z".into(), vec![waiting])]));
        assert!(lines[2].ends_with("waiting: 50"), "{lines:?}");
    }
}
