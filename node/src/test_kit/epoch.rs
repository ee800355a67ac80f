//! Creates paused tokio runtimes whose clocks agree, so that an `Instant` means the same in all simulated processes.
//!
//! tokio begins the clock of each runtime at the real time, and counts the ticks of its timers from there. A clock can only be moved
//! forward, and timers stay exact only if it moves by whole ticks. So the clocks agree up to a fraction of a millisecond, their skew.

use std::cmp::min_by_key;
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::time::{Instant, advance};

/// How far the epoch is ahead of the real time. No run takes this long, so a new clock is always behind the others.
const HEAD_START: Duration = Duration::from_secs(86_400);
/// The resolution of tokio's timers.
const TICK: Duration = Duration::from_millis(1);
/// Into how many bands a tick is divided. Processes that start so many starts apart have their skews in the same band.
const BANDS: u32 = 100;
/// How many runtimes are tried for one process. All miss their band if the clock of the operating system is coarse, or if the tries or
/// an interrupt keep step with the ticks.
const MAX_TRIES: usize = 2_000;

/// The instant at which a simulation begins.
pub(super) struct Epoch {
    begun: Instant,
    skews: Skews,
}

impl Epoch {
    /// Begins a simulation. Also returns the runtime for its test, which has no skew.
    pub(super) fn begin() -> (Self, Runtime) {
        let runtime = paused_runtime();
        runtime.block_on(advance(HEAD_START));
        (Self { begun: read_clock(&runtime), skews: Skews::default() }, runtime)
    }

    /// A runtime for a process that starts at the time `now` of the simulation.
    ///
    /// The real time decides the skew of a runtime. This takes one with a higher skew than the previous process has, so that instants
    /// of two processes compare in the same way in each run.
    pub(super) fn runtime_at(&mut self, now: Duration) -> Runtime {
        let target = self.begun + now;
        let runtime = self.skews.choose(paused_runtime, |runtime| skew(target - read_clock(runtime)));
        let behind = target - read_clock(&runtime);
        runtime.block_on(advance(behind + skew(behind)));
        runtime
    }
}

/// Keeps the skews of processes in the order of their starts.
#[derive(Default)]
struct Skews {
    /// The band of the latest process. The test has band 0.
    band: u32,
    /// The skew of the latest process. It is above its band if no try has hit that.
    latest: Duration,
}

impl Skews {
    /// Tries clocks until one is in the next band. If none is, takes the closest one above it.
    fn choose<Clock>(&mut self, mut try_clock: impl FnMut() -> Clock, skew_of: impl Fn(&Clock) -> Duration) -> Clock {
        if self.band == BANDS - 1 {
            *self = Self::default();
        }
        self.band += 1;
        let width = TICK / BANDS;
        let lowest = (width * self.band).max(self.latest + Duration::from_nanos(1));
        let excess = |clock: &Clock| skew_of(clock).checked_sub(lowest).unwrap_or(TICK);
        let mut closest = try_clock();
        for _ in 0..MAX_TRIES {
            if excess(&closest) < width {
                break;
            }
            closest = min_by_key(closest, try_clock(), excess);
        }
        self.latest = skew_of(&closest);
        closest
    }
}

/// How far a clock that is `behind` gets ahead if it catches up in whole ticks.
fn skew(behind: Duration) -> Duration {
    let rounded_up = behind.as_nanos().next_multiple_of(TICK.as_nanos());
    Duration::from_nanos((rounded_up - behind.as_nanos()) as u64)
}

fn read_clock(runtime: &Runtime) -> Instant {
    let _within = runtime.enter();
    Instant::now()
}

fn paused_runtime() -> Runtime {
    let mut builder = Builder::new_current_thread();
    builder.enable_time().start_paused(true);
    // Tasks that were woken from outside always go first. Otherwise their turn depends on how often the runtime has parked, and
    // that depends on the real time at which its timer wheel began.
    builder.global_queue_interval(1);
    builder.build().expect("a runtime without sockets needs nothing of the system")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn skews_rise_in_each_round_although_no_try_hits_some_bands() {
        let unreachable = 45..75;
        let microseconds = (0..).map(|count| count * 37 % 1_000).filter(|skew| !unreachable.contains(skew));
        let mut tries = microseconds.map(Duration::from_micros);
        let mut skews = Skews::default();
        for _ in 0..2 {
            let round: Vec<_> = (1..BANDS).map(|_| skews.choose(|| tries.next().unwrap(), |skew| *skew)).collect();
            assert!(round.is_sorted_by(|earlier, later| earlier < later), "{round:?}");
        }
    }
}
