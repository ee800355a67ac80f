//! Members whose disks are slow, and what that costs.

use swimring_proto::member_report::{MemberReport, SlowDisk};

use super::{Assessment, Problem, Severity, duration, kinds, problem};

/// A disk that has not taken a change after this many seconds is slow.
const BEHIND_FROM_S: u64 = 2;

impl Assessment {
    pub(super) fn slow_disks(&self) -> Vec<Problem> {
        self.reports().filter_map(|(name, report)| slow_disk(name, report)).collect()
    }
}

fn slow_disk(name: &str, report: &MemberReport) -> Option<Problem> {
    let symptom = match &report.slow_disks[..] {
        [] => backlog(report)?,
        disks => format!("a write takes {}", Vec::from_iter(disks.iter().map(describe)).join(", and ")),
    };
    let advice = match &report.slow_disks[..] {
        [only] if only.holds == "state" => "give it a faster disk; a failover that needs its vote waits for that disk",
        _ if report.epochs.is_some_and(|epochs| epochs.syncs) => {
            "give it a faster disk; writes of its keys wait for that disk. If the other members are healthy, `swimring \
             cordon` at that member moves its keys to them"
        }
        _ => "give it a faster disk; a power cut now loses more than a second",
    };
    Some(problem(Severity::Warning, kinds::SLOW_DISK, [name], format!("the disk of {name} is slow: {symptom}"), advice))
}

fn describe(SlowDisk { holds, directory, write_ms }: &SlowDisk) -> String {
    format!("{:.1} s for its {holds} in {directory}", *write_ms as f64 / 1e3)
}

/// 0.1.4 and earlier report only this.
fn backlog(report: &MemberReport) -> Option<String> {
    let saving = report.basics.as_ref()?.data.as_ref()?.saving.as_ref()?;
    let is_behind = saving.problem.is_none() && saving.unsaved_for_s >= BEHIND_FROM_S;
    is_behind.then(|| format!("changes have waited {} for it", duration(saving.unsaved_for_s)))
}
