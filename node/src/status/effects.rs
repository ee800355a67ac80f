//! Effects and messages that fail, or do not start.

use std::collections::BTreeMap;

use swimring_proto::member_report::EffectReport;

use super::{Assessment, Problem, Severity, duration, kinds, problem};

/// An effect that has been due or failing for longer is reported, in seconds.
const LATE_MAX_S: u64 = 60;

/// The effects with one name at all members.
#[derive(Default)]
struct Total<'a> {
    counts: EffectReport,
    members: Vec<&'a str>,
}

impl Assessment {
    pub(super) fn troubled_effects(&self) -> Vec<Problem> {
        let mut by_name: BTreeMap<&str, Total<'_>> = BTreeMap::new();
        for (member, of_member) in self.reports() {
            for report in &of_member.effects {
                let Total { counts, members } = by_name.entry(&report.name).or_default();
                counts.waiting += report.waiting;
                counts.failing += report.failing;
                counts.failed += report.failed;
                counts.recent_failures += report.recent_failures;
                counts.late_s = counts.late_s.max(report.late_s);
                if report.failing + report.failed + report.recent_failures > 0 || report.late_s > LATE_MAX_S {
                    members.push(member);
                }
            }
        }
        by_name.iter().flat_map(|(name, total)| [failed(name, total), delayed(name, total)]).flatten().collect()
    }
}

fn failed(name: &str, total: &Total<'_>) -> Option<Problem> {
    let EffectReport { failed, recent_failures, .. } = total.counts;
    if failed > 0 {
        let text = format!("{} failed permanently", effects_have(failed, name));
        let advice = "`swimring effects` lists the values and the reasons. Mend the cause and add --retry, or give up with --discard";
        return Some(problem(Severity::Warning, kinds::EFFECTS_FAILED, &total.members, text, advice));
    }
    (recent_failures > 0).then(|| {
        let text = format!("{} recently failed permanently", effects_have(recent_failures, name));
        let advice = "a method of the application or an operator has handled that. `swimring events` has the ids";
        problem(Severity::Note, kinds::EFFECTS_HANDLED, &total.members, text, advice)
    })
}

fn delayed(name: &str, total: &Total<'_>) -> Option<Problem> {
    let EffectReport { waiting, failing, late_s, .. } = total.counts;
    if late_s > LATE_MAX_S {
        let text = format!("{} not ended, and one is {} late", effects_have(waiting, name), duration(late_s));
        let advice = if name == "swimring.alarm" {
            "actors do not answer their alarms. If a deploy has removed their kind, `swimring effects swimring.alarm` lists the alarms, and --discard removes them"
        } else if failing > 0 {
            "their attempts end with errors, which `swimring get --map MAP KEY` shows. They continue when the cause is fixed"
        } else {
            "check that all members register the effect, and raise `Effect::at_once` if its handler is slow"
        };
        return Some(problem(Severity::Warning, kinds::EFFECTS_LATE, &total.members, text, advice));
    }
    (failing > 0).then(|| {
        let text = format!("{} had an error, and will be tried again", effects_have(failing, name));
        problem(
            Severity::Note,
            kinds::EFFECTS_FAILING,
            &total.members,
            text,
            "`swimring get --map MAP KEY` shows the errors of a value",
        )
    })
}

fn effects_have(count: u64, name: &str) -> String {
    if count == 1 { format!("1 effect {name} has") } else { format!("{count} effects {name} have") }
}
