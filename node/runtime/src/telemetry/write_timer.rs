//! Measures how long the writes to a directory take.

use std::path::Path;
use std::time::Duration;

use swimring_membership::Instant;
use swimring_proto::member_report::SlowDisk;
use swimring_proto::requests;
use swimring_proto::waits::{DiskWait, WaitingTime};

/// A busy disk that is healthy stays below this. The alert `SwimringSlowDisk` has the same limit.
const SLOW_FROM: Duration = Duration::from_millis(750);
/// A single write counts once it has taken so long.
const STALLED_FROM: Duration = Duration::from_secs(2);

/// The durations of the latest writes.
#[derive(Copy, Clone, Debug, Default)]
pub struct WriteTimer {
    running_since: Option<Instant>,
    last: Duration,
    before_last: Duration,
    waiting: WaitingTime,
}

impl WriteTimer {
    /// Notes that a write begins.
    pub fn begin(&mut self, now: Instant) {
        self.running_since = Some(now);
    }

    /// Notes that the write has ended, and returns its duration.
    pub fn end(&mut self, now: Instant) -> Duration {
        self.before_last = self.last;
        self.last = now.since(self.running_since.take().unwrap_or(now));
        if self.last >= requests::SLOW_FROM {
            self.waiting.add(now - self.last, now);
        }
        self.last
    }

    /// What it costs the replies that wait for each write. `None` unless that lasts.
    pub fn wait_report(&self, now: Instant) -> Option<DiskWait> {
        let percent = self.waiting.percent(now);
        (percent > 0).then_some(DiskWait { percent, write_ms: self.last.max(self.before_last).as_millis() as u64 })
    }

    pub(crate) fn was_last_slow(&self) -> bool {
        self.running_since.is_none() && self.last >= SLOW_FROM
    }

    /// The shorter of the last two writes, so that one outlier raises no alarm. A write that stalls counts while it runs.
    pub fn write_time(&self, now: Instant) -> Duration {
        let running = now.since(self.running_since.unwrap_or(now));
        let confirmed = if running >= STALLED_FROM { running } else { running.min(self.last) };
        confirmed.max(self.last.min(self.before_last))
    }

    /// `None` unless the disk is slow. See [`SlowDisk::holds`].
    pub fn report(&self, now: Instant, holds: &str, directory: &Path) -> Option<SlowDisk> {
        let write_time = self.write_time(now);
        (write_time >= SLOW_FROM).then(|| SlowDisk {
            holds: holds.into(),
            directory: directory.display().to_string(),
            write_ms: write_time.as_millis() as u64,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_slow_writes_count_and_a_single_one_only_while_it_stalls() {
        let at = |second: u64| Instant::from_millis(1_000 * second);
        let mut timer = WriteTimer::default();
        timer.begin(at(0));
        assert_eq!([1, 3].map(|second| timer.write_time(at(second)).as_secs()), [0, 3]);
        timer.end(at(3));
        assert_eq!(timer.write_time(at(4)), Duration::ZERO);
        timer.begin(at(4));
        timer.end(at(5));
        assert_eq!(timer.write_time(at(9)).as_secs(), 1);
    }
}
