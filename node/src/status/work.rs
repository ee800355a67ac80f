//! Shards of owned work that do not stop, do not start, or fail.

use std::collections::BTreeMap;

use swimring_proto::member_report::WorkReport;

use super::{Assessment, Problem, Severity, duration, kinds, names, problem};

/// A handover that takes longer than this is reported, in seconds.
pub(super) const HANDOVER_MAX_S: u64 = 30;
/// Most ranges in a list of shards.
const RANGES_MAX: usize = 8;

/// The shards of one work that fail, and the members that run them.
#[derive(Default)]
struct Failing<'a> {
    shards: Vec<u32>,
    members: Vec<&'a str>,
}

impl Assessment {
    /// Overdue shards come first, because other members wait for them.
    pub(super) fn stuck_work(&self) -> Vec<Problem> {
        let overdue = self.work().filter_map(|(member, work)| overdue(member, work));
        let unexplained = self.work().filter(|(_, work)| !self.is_stopping_in_time(work));
        let waiting = unexplained.filter_map(|(member, work)| waiting(member, work));
        overdue.chain(waiting).collect()
    }

    /// Whether shards wait for a task that still has time to stop, as a long job has.
    fn is_stopping_in_time(&self, work: &WorkReport) -> bool {
        let mut in_time = self.work().filter(|(_, other)| other.name == work.name && other.overdue.is_empty());
        in_time.any(|(_, other)| other.stopping.iter().any(|shard| work.waiting.binary_search(shard).is_ok()))
    }

    /// One problem for each work, because its tasks usually fail at all members alike.
    pub(super) fn failing_work(&self) -> Vec<Problem> {
        let mut by_work: BTreeMap<&str, Failing<'_>> = BTreeMap::new();
        for (member, work) in self.work().filter(|(_, work)| !work.failing.is_empty()) {
            let failing = by_work.entry(&work.name).or_default();
            failing.shards.extend(&work.failing);
            failing.members.push(member);
        }
        let mut found = Vec::new();
        for (work, Failing { shards, members }) in by_work {
            let text = format!("{} failed at {} within the last minute", shards_of(work, &shards), names(&members));
            let advice =
                "a task that ends by itself is started again after a pause. The member's log says why it has ended";
            found.push(problem(Severity::Warning, kinds::WORK_FAILING, &members, text, advice));
        }
        found
    }

    pub(super) fn declined_work(&self) -> Vec<Problem> {
        let describe = |(member, work): (&str, &WorkReport)| {
            let text = format!("{member} leaves {} to other members, because it kept failing there", work.name);
            problem(
                Severity::Note,
                kinds::WORK_DECLINED,
                [member],
                text,
                "its log says why. It tries several shards again after 10 s to 10 min, and a singleton when no other member takes it",
            )
        };
        self.work().filter(|(_, work)| work.stands_back).map(describe).collect()
    }

    /// Each work of each member, with the member's name.
    pub(super) fn work(&self) -> impl Iterator<Item = (&str, &WorkReport)> {
        let members = self.reports();
        members.flat_map(|(member, report)| report.work.iter().map(move |work| (member.as_str(), work)))
    }
}

fn overdue(member: &str, work: &WorkReport) -> Option<Problem> {
    if work.overdue.is_empty() {
        return None;
    }
    let shards = shards_of(&work.name, &work.overdue);
    let text = format!("{member} has not stopped {shards} in time, so the next owner cannot start");
    let advice = "the task blocks its thread, or `swimring run` is paused. Move blocking code to a thread of its own. If the task does not end, restart the member";
    Some(problem(Severity::Warning, kinds::WORK_OVERDUE, [member], text, advice))
}

fn waiting(member: &str, work: &WorkReport) -> Option<Problem> {
    if work.waiting.is_empty() || work.waited_s <= HANDOVER_MAX_S {
        return None;
    }
    let shards = shards_of(&work.name, &work.waiting);
    let mut text = format!("{member} has waited {} to start {shards}", duration(work.waited_s));
    if !work.waits_for.is_empty() {
        let verb = if work.waits_for.len() == 1 { "has" } else { "have" };
        text += &format!(": {} {verb} not agreed", names(&work.waits_for));
    }
    let advice = "a member agrees once its own task for the shard has ended. Check that these members reach each other, and that no task \
                  is still stopping";
    Some(problem(Severity::Warning, kinds::WORK_WAITING, [member], text, advice))
}

/// `shard 3 of orders`, or `shards 0-3, 7 of orders`.
fn shards_of(work: &str, shards: &[u32]) -> String {
    format!("shard{} {} of {work}", if shards.len() == 1 { "" } else { "s" }, shard_ranges(shards))
}

/// Shards in any order as ranges: `0-3, 7`. A long list ends with the number of shards that it leaves out.
#[doc(hidden)]
pub fn shard_ranges(shards: &[u32]) -> String {
    let mut sorted = shards.to_vec();
    sorted.sort_unstable();
    sorted.dedup();
    let mut runs = sorted.chunk_by(|shard, next| shard + 1 == *next);
    let range = |run: &[u32]| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    };
    let shown = runs.by_ref().take(RANGES_MAX).map(range).collect::<Vec<_>>().join(", ");
    match runs.map(<[u32]>::len).sum::<usize>() {
        0 => shown,
        left_out => format!("{shown} and {left_out} more"),
    }
}

#[cfg(test)]
mod tests {
    use swimring_proto::member_report::MemberReport;

    use super::*;
    use crate::status::tests::reporting;

    fn orders() -> WorkReport {
        WorkReport { name: "orders".into(), shards: 16, running: vec![0, 1], ..WorkReport::default() }
    }

    /// The texts of the problems, if a and b report this work.
    fn problems(of_a: WorkReport, of_b: WorkReport) -> Vec<String> {
        let report = |work| MemberReport { work: vec![work], ..MemberReport::default() };
        let survey = reporting([report(of_a), report(of_b)]);
        survey.problems().into_iter().map(|problem| problem.text).collect()
    }

    fn waiting_for_b(waited_s: u64) -> WorkReport {
        WorkReport { waiting: vec![7], waits_for: vec!["b".into()], waited_s, ..orders() }
    }

    #[test]
    fn an_ordinary_handover_is_no_problem() {
        assert_eq!(problems(waiting_for_b(30), WorkReport { stopping: vec![7], ..orders() }), [""; 0]);
    }

    #[test]
    fn a_long_wait_is_a_problem_only_if_no_task_is_still_stopping() {
        assert_eq!(problems(waiting_for_b(600), WorkReport { stopping: vec![7], ..orders() }), [""; 0]);
        assert_eq!(problems(waiting_for_b(600), orders()).len(), 1);
    }

    #[test]
    fn a_task_that_does_not_stop_is_named_before_the_member_that_waits_for_it() {
        let blocked = WorkReport { stopping: vec![7], overdue: vec![7], ..orders() };
        let expected = [
            "b has not stopped shard 7 of orders in time, so the next owner cannot start",
            "a has waited 31 s to start shard 7 of orders: b has not agreed",
        ];
        assert_eq!(problems(waiting_for_b(31), blocked), expected);
    }

    #[test]
    fn tasks_that_fail_at_several_members_are_one_problem() {
        let failing = |failing| WorkReport { failing, ..orders() };
        let expected = ["shards 1-3, 9 of orders failed at a and b within the last minute"];
        assert_eq!(problems(failing(vec![2, 9]), failing(vec![1, 3])), expected);
    }

    #[test]
    fn shards_are_shown_as_ranges_and_long_lists_are_cut() {
        assert_eq!(shard_ranges(&[]), "");
        assert_eq!(shard_ranges(&[7, 0, 1, 2, 3, 3, u32::MAX]), "0-3, 7, 4294967295");
        let even = Vec::from_iter((0..100).step_by(2));
        assert_eq!(shard_ranges(&even), "0, 2, 4, 6, 8, 10, 12, 14 and 42 more");
    }
}
