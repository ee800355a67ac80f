//! The table of tasks for keys in `status` and `top`. A cluster without any gets no table.

use swimring_proto::member_report::MemberReport;

use super::table::Column::{self, Left, Right};
use super::table::lines;

const COLUMNS: [Column; 7] = [
    Left("LIVE"),
    Left("MEMBER"),
    Right("RUNNING"),
    Right("WAITING"),
    Right("LOADING"),
    Right("STOPPING"),
    Right("FAILED"),
];

/// The lines of the table, after an empty one.
pub(super) fn table<'a>(reports: impl IntoIterator<Item = (&'a String, &'a MemberReport)>) -> Vec<String> {
    let mut rows = Vec::new();
    for (member, report) in reports {
        for live in &report.live {
            let [running, waiting, loading, stopping] =
                [live.running, live.waiting, live.loading, live.stopping + live.overdue].map(|count| count.to_string());
            rows.push([
                live.name.clone(),
                member.clone(),
                running,
                waiting,
                loading,
                stopping,
                live.failed.to_string(),
            ]);
        }
    }
    if rows.is_empty() {
        return Vec::new();
    }
    rows.sort();
    [String::new()].into_iter().chain(lines(COLUMNS, &rows)).collect()
}
