//! Actors that do not stop, do not start, fail, or refuse commands.

use swimring_proto::member_report::{ActorTrouble, LiveReport, MemberReport, TroubleKind};

use super::work::HANDOVER_MAX_S;
use super::{Assessment, Problem, Severity, duration, kinds, names, problem};

/// A member whose first loads take so long stops a deploy. They would fail only after `Actor::load_within`.
const FIRST_LOAD_MAX_S: u64 = 2;

impl Assessment {
    pub(super) fn troubled_tasks(&self) -> Vec<Problem> {
        let of_members = self.reports().flat_map(|(member, report)| report.live.iter().map(move |live| (member, live)));
        of_members.flat_map(|(member, live)| problems_of(member, live)).collect()
    }

    pub(super) fn refused_commands(&self) -> Vec<Problem> {
        let mut found = Vec::new();
        for (member, report) in self.reports() {
            found.extend(report.live_troubles.iter().filter_map(|trouble| describe(member, report, trouble)));
        }
        found
    }
}

fn describe(member: &str, report: &MemberReport, trouble: &ActorTrouble) -> Option<Problem> {
    let ActorTrouble { name, kind, count, last } = trouble;
    let plural = if *count == 1 { "" } else { "s" };
    let (kind, text, advice) = match kind {
        TroubleKind::FailedLoad if !has_healthy_task(report, name) => (
            kinds::LIVE_NOT_LOADING,
            format!("all loads of {name} fail at {member}"),
            format!("check its settings and its database before you restart another member. The last failure: {last}"),
        ),
        TroubleKind::Undecodable => (
            kinds::LIVE_UNDECODABLE,
            format!("{member} could not decode {count} message{plural} of {name}"),
            format!(
                "give new fields a default, and send a new variant only once all members know it. The last one: {last}"
            ),
        ),
        TroubleKind::Overload => (
            kinds::LIVE_OVERLOADED,
            format!("{member} has refused {count} command{plural} for busy actors of {name}"),
            format!(
                "an actor runs one command at a time. Make them quicker, or save several together. The last one: {last}"
            ),
        ),
        TroubleKind::Cycle => (
            kinds::LIVE_CYCLE,
            format!("{member} has refused {count} command{plural} of {name} to end a cycle of calls"),
            format!("let actors call in one direction, or reply before they call back. The last cycle: {last}"),
        ),
        TroubleKind::FailedLoad | TroubleKind::Other => return None,
        _ => return None,
    };
    Some(problem(Severity::Warning, kind, [member], text, &advice))
}

/// If so, the loads that fail are those of single keys or shards.
fn has_healthy_task(report: &MemberReport, name: &str) -> bool {
    report.live.iter().any(|live| live.name == name && live.running > 0)
        || report.work.iter().any(|work| work.name == name && work.running.len() > work.failing.len())
}

fn problems_of(member: &str, live: &LiveReport) -> Vec<Problem> {
    let tasks = |count: u64| format!("{count} task{} of {}", if count == 1 { "" } else { "s" }, live.name);
    let mut found = Vec::new();
    let mut warn = |kind, text, advice: &str| found.push(problem(Severity::Warning, kind, [member], text, advice));
    if live.overdue > 0 {
        let text = format!("{member} cannot stop {}", tasks(live.overdue as u64));
        warn(
            kinds::LIVE_OVERDUE,
            text,
            "a task blocks its thread, and its key waits for it. Move blocking code to a thread of its own",
        );
    }
    if live.running == 0
        && let Some(seconds @ FIRST_LOAD_MAX_S..) = live.loading_s
    {
        let text = format!("no load of {} has ended at {member} for {}", live.name, duration(seconds));
        warn(kinds::LIVE_NOT_LOADING, text, "check that its database answers before you restart another member");
    }
    if live.stuck > 0 {
        let text = format!("{} at {member} took no command in the last 30 s", tasks(live.stuck as u64));
        warn(
            kinds::LIVE_STUCK,
            text,
            "a task waits for something, and its callers wait for it. Give its queries and calls a timeout",
        );
    }
    if let Some(why) = &live.last_failure {
        let text = format!("{} failed at {member}", tasks(live.failed));
        warn(
            kinds::LIVE_FAILING,
            text,
            &format!("the next command for a key starts its task again. The last failure: {why}"),
        );
    }
    if live.waited_s > HANDOVER_MAX_S {
        let text = format!("{member} has waited {} to start {}", duration(live.waited_s), tasks(live.waiting as u64));
        if live.waits_for.is_empty() {
            warn(
                kinds::LIVE_WAITING,
                text,
                "all turns to load are taken. Check the database, or raise `Actor::at_once`",
            );
        } else {
            warn(
                kinds::LIVE_WAITING,
                text,
                &format!("check that it reaches {}, and that no task is still stopping there", names(&live.waits_for)),
            );
        }
    }
    if live.running + live.waiting + live.loading + live.stopping >= live.tasks_max {
        let text = format!("{member} has reached its limit of {}", tasks(live.tasks_max as u64));
        warn(
            kinds::LIVE_FULL,
            text,
            "it refuses commands for further keys. Add members, raise `Actor::at_most`, or lower `Actor::idle_after`",
        );
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_trouble_is_named_and_a_handover_is_none() {
        let moving = LiveReport {
            name: "docs".into(),
            waiting: 2,
            waited_s: 1,
            stopping: 5,
            tasks_max: 10,
            ..LiveReport::default()
        };
        assert!(problems_of("a", &moving).is_empty());
        let hanging = LiveReport { loading: 1, loading_s: Some(2), ..moving.clone() };
        assert_eq!(problems_of("a", &hanging)[0].kind, "live_not_loading");
        assert!(problems_of("a", &LiveReport { running: 1, ..hanging }).is_empty());
        let troubled = LiveReport {
            running: 3,
            waited_s: 31,
            overdue: 1,
            failed: 4,
            last_failure: Some("no disk".into()),
            ..moving
        };
        let texts = Vec::from_iter(problems_of("a", &troubled).into_iter().map(|problem| problem.text));
        assert_eq!(
            texts,
            [
                "a cannot stop 1 task of docs",
                "4 tasks of docs failed at a",
                "a has waited 31 s to start 2 tasks of docs",
                "a has reached its limit of 10 tasks of docs"
            ]
        );
    }
}
