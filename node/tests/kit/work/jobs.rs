//! A job runs once in each period, wherever it runs.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use swimring::{Builder, Tick};
use swimring_runtime::lock::Lock;
use tokio::time::sleep;

use super::SECOND;

/// The second in which each run was due, in the order in which the runs began.
#[derive(Clone, Default)]
struct Began(Arc<Lock<Vec<u64>>>);

impl Began {
    /// An application whose job is due each `period`, and takes `run_time`. Some of its runs fail.
    fn app(&self, period: Duration, run_time: Duration) -> impl Fn(Builder) -> Builder + use<> {
        let began = self.clone();
        move |builder| {
            let began = began.clone();
            builder.every("report", period, move |tick: Tick| {
                let second = tick.due().duration_since(UNIX_EPOCH).expect("it is after 1970").as_secs();
                began.0.lock().push(second);
                async move {
                    sleep(run_time).await;
                    if second.is_multiple_of(7) { Err("the mail server is down") } else { Ok(()) }
                }
            })
        }
    }

    fn count(&self) -> usize {
        self.0.lock().len()
    }

    /// The seconds from each run to the next.
    fn steps(&self) -> Vec<u64> {
        self.0.lock().windows(2).map(|pair| pair[1] - pair[0]).collect()
    }
}

#[test]
fn a_rolling_deploy_neither_repeats_nor_skips_a_period() {
    crate::seeds([0]).run(async |sim| {
        let began = Began::default();
        sim.start(3, began.app(SECOND, SECOND * 3 / 4)).await;
        sim.eventually("it runs", async || began.count() > 0).await;
        let first = sim.elapsed();
        for number in [0, 1, 2, 0, 1, 2] {
            sim.leave(number).await;
            sim.restart(number).await;
            sim.settled().await;
        }
        sleep(15 * SECOND).await;
        let steps = began.steps();
        assert!(steps.iter().all(|step| *step == 1), "{steps:?}");
        assert!(steps.len() as u64 + 1 >= (sim.elapsed() - first).as_secs(), "it has caught up");
    });
}

#[test]
fn a_crash_repeats_only_the_run_that_it_has_cut_off() {
    crate::seeds([0]).run(async |sim| {
        let began = Began::default();
        sim.start(3, began.app(SECOND, SECOND / 2)).await;
        for number in 0..3 {
            // By then the job is at the member that the plan of all three names.
            sleep(6 * SECOND).await;
            let count = began.count();
            sim.eventually("a run begins", async || began.count() > count).await;
            sim.kill(number).await;
            sim.settled().await;
            sim.restart(number).await;
            sim.settled().await;
        }
        sleep(SECOND).await;
        let steps = began.steps();
        assert!(steps.iter().all(|step| *step <= 1), "{steps:?}");
        assert!((1..=3).contains(&steps.iter().filter(|step| **step == 0).count()), "{steps:?}");
    });
}

#[test]
fn a_long_run_finishes_before_the_job_moves() {
    crate::seeds([0]).run(async |sim| {
        let began = Began::default();
        let nodes = sim.start(2, began.app(20 * SECOND, 15 * SECOND)).await;
        for node in &nodes {
            let count = began.count();
            sim.eventually("a run begins", async || began.count() > count).await;
            node.cordon(true).await;
            sleep(16 * SECOND).await;
            node.uncordon().await;
        }
        sim.eventually("the next run begins", async || began.count() == 3).await;
        assert_eq!(began.steps(), [20, 20]);
    });
}

#[test]
fn a_clock_that_was_far_ahead_does_not_stop_the_job() {
    crate::seeds([0]).run(async |sim| {
        let began = Began::default();
        sim.start(1, began.app(SECOND, Duration::ZERO)).await;
        sim.set_clock_ahead(0, 3_600_000);
        sleep(5 * SECOND).await;
        sim.set_clock_ahead(0, 0);
        let count = began.count();
        sleep(5 * SECOND).await;
        assert!((count + 3..=count + 6).contains(&began.count()), "{count}, then {}", began.count());
    });
}
