//! Which run of a job comes next, and what becomes of two versions of its record.

use serde::{Deserialize, Serialize};

/// Runs that became due within this time are made up for, which covers deploys and crashes. Of older ones, only the last is.
pub(super) const GRACE_MS: u64 = 60_000;

/// The times at which a job is due.
pub trait Calendar {
    /// The first one after `time`, or `u64::MAX`.
    fn after(&self, time: u64) -> u64;
    /// The last one up to `time`, or 0.
    fn up_to(&self, time: u64) -> u64;
}

/// One shard of a job.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct JobId {
    pub name: String,
    pub shards: u32,
    pub shard: u32,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Run {
    pub due_ms: u64,
    /// Whether an operator has asked for it.
    pub is_extra: bool,
    pub member: String,
    pub began_ms: u64,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct FinishedRun {
    #[serde(flatten)]
    pub run: Run,
    pub ended_ms: u64,
    pub failure: Option<String>,
}

/// It travels and is stored as JSON.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Record {
    pub id: JobId,
    /// How often `done_ms` was set back on purpose.
    pub(super) resets: u64,
    /// That of its last writer.
    pub(super) fence: u64,
    pub(super) revision: u64,
    /// In words. Empty: the job is new, or was forgotten.
    pub(super) schedule: String,
    /// The runs up to this time have ended or were skipped.
    pub done_ms: u64,
    /// The first due time after that, for members that do not know the schedule.
    pub(super) next_ms: u64,
    /// A run that has begun and not ended. The next owner repeats it.
    pub(super) present: Option<Run>,
    /// The process that has begun it. `None` once it was cut off.
    pub(super) process_id: Option<u64>,
    pub(super) hangs_from_ms: u64,
    pub(super) last: Option<FinishedRun>,
    /// When an operator has last asked for an extra run. Any member may raise it.
    pub(super) asked_ms: u64,
    /// The last of these requests whose run has ended.
    pub(super) served_ms: u64,
}

impl Record {
    /// A new owner takes the record. A new or changed schedule begins now, so it makes up for no runs.
    ///
    /// `done_by_0_1_3` is the last run according to the map that 0.1.3 keeps.
    pub fn adopt(
        &mut self,
        now: u64,
        fence: u64,
        schedule: &str,
        calendar: &impl Calendar,
        done_by_0_1_3: Option<u64>,
    ) {
        let done = if self.revision == 0 {
            done_by_0_1_3.unwrap_or(now)
        } else if self.has_schedule(schedule) {
            done_by_0_1_3.unwrap_or(0)
        } else {
            now
        };
        self.present.take_if(|run| !run.is_extra && Some(run.due_ms) <= done_by_0_1_3);
        self.fence = self.fence.max(fence);
        self.schedule = schedule.into();
        self.process_id = None;
        self.skip_to(self.done_ms.max(done), calendar);
    }

    pub fn has_schedule(&self, schedule: &str) -> bool {
        self.schedule == schedule
    }

    pub fn skip_to(&mut self, done_ms: u64, calendar: &impl Calendar) {
        self.resets += u64::from(done_ms < self.done_ms);
        self.done_ms = done_ms;
        self.next_ms = calendar.after(done_ms);
    }

    /// Whether the clocks were wrong at the last run. Waiting for the next one could take years.
    pub fn is_in_the_future(&self, now: u64, calendar: &impl Calendar) -> bool {
        self.done_ms > now && self.done_ms > calendar.after(now + GRACE_MS)
    }

    /// The run that has to begin now, or else the time of the next one.
    pub fn due_run(&self, now: u64, calendar: &impl Calendar) -> Result<Run, u64> {
        if let Some(cut_off) = &self.present {
            return Ok(cut_off.clone());
        }
        if self.asked_ms > self.served_ms {
            return Ok(Run { due_ms: self.asked_ms, is_extra: true, ..Run::default() });
        }
        if now < self.next_ms {
            return Err(self.next_ms);
        }
        let oldest = calendar.after(now.saturating_sub(GRACE_MS)).min(calendar.up_to(now));
        Ok(Run { due_ms: self.next_ms.max(oldest), ..Run::default() })
    }

    /// Whether runs before this one are too old to be made up for.
    pub fn skips_to(&self, run: &Run) -> bool {
        !run.is_extra && run.due_ms > self.next_ms
    }

    /// A run hangs a minute after its timeout, or else after it has taken a minute and as long as there is between two runs.
    pub fn begin(&mut self, run: Run, process_id: u64, timeout_ms: Option<u64>, calendar: &impl Calendar) {
        let period_ms = calendar.after(run.due_ms) - calendar.up_to(run.due_ms);
        let longest_ms = timeout_ms.map_or(period_ms.max(GRACE_MS), |timeout| timeout.saturating_add(GRACE_MS));
        self.hangs_from_ms = run.began_ms.saturating_add(longest_ms);
        if !run.is_extra {
            self.next_ms = calendar.after(run.due_ms.max(self.done_ms));
        }
        self.process_id = Some(process_id);
        self.present = Some(run);
    }

    pub fn cut_off(&mut self) {
        self.process_id = None;
    }

    pub fn finish(&mut self, finished: FinishedRun, calendar: &impl Calendar) {
        if finished.run.is_extra {
            self.served_ms = self.served_ms.max(finished.run.due_ms);
        } else {
            self.skip_to(self.done_ms.max(finished.run.due_ms), calendar);
        }
        self.present = None;
        self.process_id = None;
        self.last = Some(finished);
    }

    /// Progress counts before the fence: the other side of a partition may have a higher fence and fewer runs.
    fn version(&self) -> [u64; 5] {
        [self.resets, self.done_ms, self.served_ms, self.fence, self.revision]
    }

    /// Returns whether this record has changed.
    pub(super) fn merge(&mut self, other: Self) -> bool {
        let asked_ms = self.asked_ms.max(other.asked_ms);
        let is_later = other.version() > self.version();
        if is_later {
            *self = other;
        }
        std::mem::replace(&mut self.asked_ms, asked_ms) != asked_ms || is_later
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A period in seconds.
    pub(in crate::jobs) struct Every(pub(in crate::jobs) u64);

    impl Calendar for Every {
        fn after(&self, time: u64) -> u64 {
            self.up_to(time) + self.0 * 1_000
        }

        fn up_to(&self, time: u64) -> u64 {
            time - time % (self.0 * 1_000)
        }
    }

    fn done_at(done_s: u64, calendar: &Every) -> Record {
        let mut record = Record::default();
        record.adopt(0, 1, "old", calendar, Some(done_s * 1_000));
        Record { revision: 1, ..record }
    }

    fn due_s(period_s: u64, now_s: u64, done_s: u64) -> Result<u64, u64> {
        let due = done_at(done_s, &Every(period_s)).due_run(now_s * 1_000, &Every(period_s));
        due.map(|run| run.due_ms / 1_000).map_err(|next| next / 1_000)
    }

    #[test]
    fn the_runs_of_the_last_minute_are_made_up_for_and_of_older_ones_the_last() {
        assert_eq!(due_s(300, 1_000, 900), Err(1_200));
        assert_eq!(due_s(1, 1_000, 990), Ok(991));
        assert_eq!(due_s(1, 1_000, 100), Ok(941));
        assert_eq!(due_s(3_600, 5 * 3_600 + 1_800, 3_600), Ok(5 * 3_600));
    }

    #[test]
    fn a_changed_schedule_makes_up_for_nothing() {
        let mut record = done_at(0, &Every(86_400));
        record.adopt(1_005_000, 2, "new", &Every(10), Some(0));
        assert_eq!(record.due_run(1_005_000, &Every(10)), Err(1_010_000));
    }

    #[test]
    fn a_run_may_be_slightly_in_the_future_because_clocks_differ() {
        assert!(!done_at(1_030, &Every(1)).is_in_the_future(1_000_000, &Every(1)));
        assert!(done_at(4_600, &Every(1)).is_in_the_future(1_000_000, &Every(1)));
    }

    #[test]
    fn the_later_owner_wins_and_a_request_survives() {
        let asked = Record { fence: 1, revision: 9, asked_ms: 7, ..Record::default() };
        let later = Record { fence: 2, revision: 3, ..Record::default() };
        for [mut own, other] in [[asked.clone(), later.clone()], [later.clone(), asked]] {
            assert!(own.merge(other.clone()) && !own.merge(other));
            assert_eq!(own, Record { asked_ms: 7, ..later.clone() });
        }
    }

    #[test]
    fn only_a_reset_takes_finished_runs_back() {
        let mut record = done_at(20, &Every(2));
        assert!(!record.merge(Record { fence: 9, ..done_at(14, &Every(2)) }));
        let mut reset = record.clone();
        reset.skip_to(0, &Every(2));
        assert!(record.merge(reset));
    }

    #[test]
    fn a_record_has_the_same_fields_in_every_release() {
        let json = serde_json::json!({
            "id": { "name": "a", "shards": 2, "shard": 1 }, "resets": 0, "fence": 3, "revision": 4, "schedule": "every 5s", "done_ms": 6, "next_ms": 7,
            "present": null, "process_id": 8, "hangs_from_ms": 9, "asked_ms": 10, "served_ms": 11,
            "last": { "due_ms": 1, "is_extra": false, "member": "m", "began_ms": 2, "ended_ms": 3, "failure": "f" },
        });
        assert_eq!(serde_json::json!(serde_json::from_value::<Record>(json.clone()).unwrap()), json);
    }
}
