//! Jobs that are late, hang, have failed or are offered nowhere, and offers with one name that differ.

use std::collections::BTreeMap;

use swimring_proto::jobs::{JobReport, Trouble, newest_reports};

use super::{Assessment, Problem, Severity, duration, kinds, names, problem};

/// A node that leaves waits for such a run anyway. A frequent job would otherwise block all restarts.
const SHORT_RUN_MS: u64 = 2_000;

impl Assessment {
    pub(super) fn jobs(&self) -> Vec<&JobReport> {
        newest_reports(self.reports().map(|(_, report)| report))
    }

    pub(super) fn troubled_jobs(&self) -> Vec<Problem> {
        self.jobs()
            .into_iter()
            .flat_map(|job| job.troubles.iter().filter_map(|trouble| describe(job, *trouble)))
            .collect()
    }

    /// The runs that a restart could cut off.
    pub(super) fn long_runs(&self) -> Vec<String> {
        let long_run = |job: &JobReport| {
            let run = job.running.as_ref()?;
            let taken_ms = job.now_ms.saturating_sub(run.began_ms);
            let usual_ms = job.last.as_ref().map_or(u64::MAX, |last| last.ended_ms.saturating_sub(last.run.began_ms));
            (taken_ms.max(usual_ms) > SHORT_RUN_MS).then(|| {
                format!("the job {} has been running at {} for {}", job.name, run.member, duration(taken_ms / 1_000))
            })
        };
        self.jobs().into_iter().filter_map(long_run).collect()
    }

    pub(super) fn differing_offers(&self) -> Vec<Problem> {
        let mut by_work: BTreeMap<&str, BTreeMap<&str, Vec<&str>>> = BTreeMap::new();
        for (member, work) in self.work() {
            if let Some(terms) = &work.terms {
                by_work.entry(&work.name).or_default().entry(terms).or_default().push(member);
            }
        }
        let mut found = Vec::new();
        for (work, by_terms) in by_work.into_iter().filter(|(_, by_terms)| by_terms.len() > 1) {
            let each = Vec::from_iter(by_terms.iter().map(|(terms, members)| format!("{}: {terms}", names(members))));
            let advice = format!(
                "only one of them counts at a time ({}). Finish the deploy, or give each its own name with --work",
                each.join("; ")
            );
            let members = Vec::from_iter(by_terms.into_values().flatten());
            found.push(problem(
                Severity::Warning,
                kinds::OFFERS_DIFFER,
                members,
                format!("members offer different work under the name {work}"),
                &advice,
            ));
        }
        found
    }
}

fn describe(job: &JobReport, trouble: Trouble) -> Option<Problem> {
    let name = &job.name;
    let since = |time: u64| duration(job.now_ms.saturating_sub(time) / 1_000);
    let kind = match trouble {
        Trouble::Unoffered => kinds::JOB_UNOFFERED,
        Trouble::Hanging => kinds::JOB_HANGING,
        Trouble::Late => kinds::JOB_LATE,
        Trouble::Failed => kinds::JOB_FAILED,
        _ => return None,
    };
    let warn = |member: Option<&String>, text, advice: &str| {
        Some(problem(Severity::Warning, kind, member.as_slice(), text, advice))
    };
    match trouble {
        Trouble::Unoffered => warn(
            None,
            format!("no member offers the job {name}"),
            &format!(
                "start its `swimring run` or its application. If it is retired, run `swimring jobs --forget {name}`"
            ),
        ),
        Trouble::Late if job.troubles.contains(&Trouble::Unoffered) => None,
        Trouble::Late => warn(
            None,
            format!("the job {name} is {} late", since(job.next_ms)),
            &format!(
                "check that a member that offers it is ready, has a weight, and is not cordoned. If it now runs without a schedule, run `swimring jobs --forget {name}`"
            ),
        ),
        Trouble::Hanging => {
            let run = job.running.as_ref()?;
            let text = format!("the job {name} has been running at {} for {}", run.member, since(run.began_ms));
            warn(
                Some(&run.member),
                text,
                "no further run begins meanwhile. End it there, and give the job a --timeout. If it has one, check whether its `swimring run` is paused",
            )
        }
        Trouble::Failed => {
            let last = job.last.as_ref()?;
            let text = format!(
                "the job {name} failed at {} {} ago: {}",
                last.run.member,
                since(last.ended_ms),
                last.failure.as_ref()?
            );
            let when = if job.troubles.contains(&Trouble::Unoffered) { " once a member offers the job" } else { "" };
            let advice = format!("this stays until a run succeeds. `swimring jobs --run {name}` starts one{when}");
            warn(Some(&last.run.member), text, &advice)
        }
        _ => None,
    }
}
