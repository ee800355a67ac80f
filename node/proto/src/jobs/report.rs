//! What operators see of a job. `status`, `jobs`, the dashboard and the metrics all show this.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use swimring_membership::{Formats, OfferId};

use super::record::GRACE_MS;
use super::{Board, FinishedRun, Record, Run};
use crate::member_report::MemberReport;
use crate::view::View;

#[derive(Copy, Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Trouble {
    /// No present member offers it.
    Unoffered,
    Hanging,
    /// A run has not begun a minute after it was due.
    Late,
    /// Its last run has failed.
    Failed,
}

impl Trouble {
    pub const ALL: [Self; 4] = [Self::Unoffered, Self::Hanging, Self::Late, Self::Failed];

    pub fn name(self) -> &'static str {
        match self {
            Self::Unoffered => "unoffered",
            Self::Hanging => "hanging",
            Self::Late => "late",
            Self::Failed => "failed",
        }
    }
}

/// A job with all its shards.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct JobReport {
    pub name: String,
    pub shards: u32,
    pub schedule: String,
    pub troubles: BTreeSet<Trouble>,
    /// The oldest run that continues.
    pub running: Option<Run>,
    /// The last run: one that has failed, if any shard's has.
    pub last: Option<FinishedRun>,
    pub next_ms: u64,
    /// The cluster's time of day.
    pub now_ms: u64,
    /// Of two members, the one with the higher number knows more.
    pub revision: u64,
}

/// Of each job, the report of the member that knows most.
pub fn newest_reports<'a>(members: impl Iterator<Item = &'a MemberReport>) -> Vec<&'a JobReport> {
    let mut all = Vec::from_iter(members.flat_map(|member| &member.jobs));
    all.sort_by_key(|job| job.revision);
    BTreeMap::from_iter(all.into_iter().map(|job| (&job.name, job))).into_values().collect()
}

/// The members that offer a job.
struct Offers {
    process_ids: Vec<u64>,
    /// One of 0.1.3 may run the job without a record.
    has_earlier_release: bool,
}

impl Offers {
    fn of(view: &View, name: &str) -> Self {
        let present = view.members().filter(|member| member.is_in_service()).map(|member| &member.record);
        let offering = Vec::from_iter(present.filter(|record| record.offers().work(OfferId::of(name)).is_some()));
        Self {
            process_ids: offering.iter().map(|record| record.process_id()).collect(),
            has_earlier_release: offering.iter().any(|record| !record.formats().contains(Formats::JOBS)),
        }
    }
}

impl Board {
    pub fn reports(&self, now_ms: u64, view: &View) -> Vec<JobReport> {
        let known = Vec::from_iter(self.records().filter(|record| !record.schedule.is_empty()));
        let jobs = known.chunk_by(|one, next| one.id.name == next.id.name);
        jobs.map(|records| JobReport::of(now_ms, records, &Offers::of(view, &records[0].id.name))).collect()
    }
}

impl JobReport {
    fn of(now_ms: u64, records: &[&Record], offers: &Offers) -> Self {
        let newest = records.iter().max_by_key(|record| record.fence).expect("a job has a record");
        let mut report = Self {
            name: newest.id.name.clone(),
            shards: newest.id.shards,
            schedule: newest.schedule.clone(),
            next_ms: u64::MAX,
            now_ms,
            ..Self::default()
        };
        for record in records.iter().filter(|record| record.id.shards == newest.id.shards) {
            report.add(record, offers);
        }
        if offers.process_ids.is_empty() {
            report.troubles.insert(Trouble::Unoffered);
        }
        report
    }

    fn add(&mut self, record: &Record, offers: &Offers) {
        let is_running = record.process_id.is_some_and(|process| offers.process_ids.contains(&process));
        let cut_off = record.present.as_ref().filter(|_| !is_running);
        let asked_ms = (!is_running && record.asked_ms > record.served_ms).then_some(record.asked_ms);
        let next_ms = cut_off.map(|run| run.due_ms).into_iter().chain(asked_ms).fold(record.next_ms, u64::min);
        if is_running && self.now_ms > record.hangs_from_ms {
            self.troubles.insert(Trouble::Hanging);
        }
        if !is_running && !offers.has_earlier_release && self.now_ms > next_ms.saturating_add(GRACE_MS) {
            self.troubles.insert(Trouble::Late);
        }
        if record.last.as_ref().is_some_and(|last| last.failure.is_some()) {
            self.troubles.insert(Trouble::Failed);
        }
        let running = self.running.take().into_iter().chain(record.present.clone().filter(|_| is_running));
        self.running = running.min_by_key(|run| run.began_ms);
        let finished = self.last.take().into_iter().chain(record.last.clone());
        self.last = finished.max_by_key(|last| (last.failure.is_some(), last.ended_ms));
        self.next_ms = self.next_ms.min(next_ms);
        self.revision += record.revision;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::jobs::record::tests::Every;

    const HOURLY: Every = Every(3_600);
    const MINUTE: u64 = 60_000;

    fn troubles(record: &Record, minute: u64, offered_by: &[u64]) -> Vec<Trouble> {
        let offers = Offers { process_ids: offered_by.into(), has_earlier_release: false };
        JobReport::of(minute * MINUTE, &[record], &offers).troubles.into_iter().collect()
    }

    #[test]
    fn each_trouble_lasts_for_as_long_as_it_is_so() {
        let mut record = Record::default();
        record.adopt(0, 1, "hourly", &HOURLY, None);
        assert_eq!(troubles(&record, 61, &[1]), []);
        assert_eq!(troubles(&record, 1, &[]), [Trouble::Unoffered]);
        assert_eq!(troubles(&record, 62, &[1]), [Trouble::Late]);

        let run = Run { due_ms: 60 * MINUTE, began_ms: 62 * MINUTE, ..Run::default() };
        record.begin(run.clone(), 1, None, &HOURLY);
        assert_eq!(troubles(&record, 122, &[1]), []);
        assert_eq!(troubles(&record, 123, &[1]), [Trouble::Hanging]);
        assert_eq!(troubles(&record, 63, &[2]), [Trouble::Late], "its process has crashed");

        let finished = FinishedRun { run, ended_ms: 64 * MINUTE, failure: None };
        record.finish(FinishedRun { failure: Some("no disk".into()), ..finished.clone() }, &HOURLY);
        assert_eq!(troubles(&record, 119, &[1]), [Trouble::Failed]);
        record.finish(finished, &HOURLY);
        assert_eq!(troubles(&record, 119, &[1]), []);
    }
}
