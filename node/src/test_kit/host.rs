//! The tokio runtime of one simulated process, which advances only in steps of virtual time.
//!
//! A killed process is a dropped runtime: its tasks end wherever they are, those of the application too.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use swimring_runtime::lock::Lock;
use swimring_runtime::virtual_time::run_until;
use tokio::runtime::{Handle, Runtime};
use tokio::time::{Instant, sleep_until};

/// How far all processes go before packets arrive and the next step begins. tokio's timers are as exact.
pub(super) const STEP: Duration = Duration::from_millis(1);
/// How far they go while no packet is in flight and the test waits. The next packet may arrive so much later.
pub(super) const QUIET_STEP: Duration = Duration::from_millis(4);

/// Virtual time as one process sees it.
#[derive(Clone)]
pub(super) struct Clock {
    /// tokio keeps a clock for each runtime.
    runtime: Handle,
    begun: Instant,
    /// The time of the simulation when the process began.
    offset: Duration,
    /// Up to when the process was paused, in milliseconds of this clock. tokio's clock only catches up in its next step, and the
    /// test may call the node before that.
    paused_until: Arc<AtomicU64>,
    /// How far it has drifted ahead of the simulation's time, in nanoseconds.
    lead_ns: Arc<AtomicI64>,
}

impl Clock {
    /// The clock of a paused runtime that begins at `now`.
    pub(super) fn new(runtime: &Runtime, now: Duration) -> Self {
        let begun = runtime.block_on(async { Instant::now() });
        Self {
            runtime: runtime.handle().clone(),
            begun,
            offset: now,
            paused_until: Arc::default(),
            lead_ns: Arc::default(),
        }
    }

    /// Lets the clock gain so many millionths of a step of the simulation, or lose them.
    pub(super) fn drift(&self, step: Duration, ppm: i32) {
        self.lead_ns.fetch_add(step.as_millis() as i64 * i64::from(ppm), Ordering::Relaxed);
    }

    /// In whole ticks of tokio's timers.
    fn lead_ms(&self) -> i64 {
        self.lead_ns.load(Ordering::Relaxed) / 1_000_000
    }

    /// What this clock shows at a time of the simulation.
    pub(super) fn reading_at(&self, time: Duration) -> Duration {
        shifted(time, self.lead_ms())
    }

    /// The time of the simulation, which packets follow.
    pub(super) fn true_time(&self) -> Duration {
        shifted(self.now(), -self.lead_ms())
    }

    /// The time since the simulation began, by this clock.
    pub(super) fn now(&self) -> Duration {
        // The node may be asked by the test, which has another runtime.
        let _within = self.runtime.enter();
        let paused_until = Duration::from_millis(self.paused_until.load(Ordering::Relaxed));
        paused_until.max(self.offset + self.begun.elapsed())
    }
}

pub(super) fn shifted(time: Duration, by_ms: i64) -> Duration {
    let by = Duration::from_millis(by_ms.unsigned_abs());
    if by_ms < 0 { time.saturating_sub(by) } else { time + by }
}

/// A simulated process.
pub(super) struct Host {
    runtime: Runtime,
    clock: Clock,
}

impl Host {
    /// A process that begins at `now`, on a paused runtime.
    pub(super) fn new(runtime: Runtime, now: Duration) -> Self {
        let clock = Clock::new(&runtime, now);
        Self { runtime, clock }
    }

    pub(super) fn clock(&self) -> &Clock {
        &self.clock
    }

    pub(super) fn handle(&self) -> &Handle {
        self.runtime.handle()
    }

    /// Runs all tasks until its clock shows `until`.
    pub(super) fn step(&self, until: Duration) {
        let until = self.clock.begun + (until - self.clock.offset);
        // After a pause of the process, its clock has advanced, so all timers are late at once.
        run_until(&self.runtime, until, |behind| (behind > QUIET_STEP).then(|| behind - STEP));
    }

    /// Lets the time pass until `until`, and runs no task.
    pub(super) fn skip(&self, until: Duration) {
        self.clock.paused_until.store(until.as_millis() as u64, Ordering::Relaxed);
    }

    /// Like [`step`](Self::step), and polls the test.
    pub(super) fn step_with(&self, until: Duration, test: &mut Test<'_>) -> TestStatus {
        let until = self.clock.begun + (until - self.clock.offset);
        let mut result = TestStatus::Waited;
        self.runtime.block_on(async {
            let mut end = pin!(sleep_until(until));
            poll_fn(|context| {
                match test.poll(context) {
                    Some(Poll::Ready(())) => {
                        result = TestStatus::Ended;
                        return Poll::Ready(());
                    }
                    Some(Poll::Pending) => result = TestStatus::Advanced,
                    None => {}
                }
                end.as_mut().poll(context)
            })
            .await;
        });
        result
    }
}

/// What a test has done in a step.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum TestStatus {
    Waited,
    Advanced,
    Ended,
}

/// The future of a test, which is polled only when it was woken.
pub(super) struct Test<'a> {
    future: Pin<&'a mut dyn Future<Output = ()>>,
    alarm: Arc<Alarm>,
}

/// Wakes the runtime of the test, and notes that it is the test that was woken.
struct Alarm {
    rang: AtomicBool,
    runtime: Lock<Waker>,
}

impl<'a> Test<'a> {
    pub(super) fn new(future: Pin<&'a mut dyn Future<Output = ()>>) -> Self {
        Self {
            future,
            alarm: Arc::new(Alarm { rang: AtomicBool::new(true), runtime: Lock::new(Waker::noop().clone()) }),
        }
    }

    /// `None` if it was not woken.
    fn poll(&mut self, context: &Context<'_>) -> Option<Poll<()>> {
        self.alarm.runtime.lock().clone_from(context.waker());
        let rang = self.alarm.rang.swap(false, Ordering::Relaxed);
        rang.then(|| self.future.as_mut().poll(&mut Context::from_waker(&Waker::from(Arc::clone(&self.alarm)))))
    }
}

impl Wake for Alarm {
    fn wake(self: Arc<Self>) {
        self.rang.store(true, Ordering::Relaxed);
        self.runtime.lock().wake_by_ref();
    }
}
