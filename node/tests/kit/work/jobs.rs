//! A job runs once in each period, wherever it runs.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use swimring::test_kit::Sim;
use swimring::{Builder, Schedule, Tick};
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
                let second = second_of(&tick);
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

#[test]
fn one_wrong_clock_neither_repeats_nor_skips_a_run() {
    for ahead_ms in [-180_000, 180_000] {
        crate::seeds([0]).run(async |sim| {
            let began = Began::default();
            let nodes = sim.start(3, began.app(2 * SECOND, Duration::ZERO)).await;
            sim.set_clock_ahead(1, ahead_ms);
            for only in [0, 1, 2] {
                for (number, node) in nodes.iter().enumerate() {
                    node.cordon(number != only).await;
                }
                sleep(7 * SECOND).await;
            }
            assert!(began.count() >= 8 && began.steps().iter().all(|step| *step == 2), "{:?}", began.steps());
        });
    }
}

#[test]
fn a_run_is_made_up_for_after_a_stop_of_all_nodes_that_save_no_values() {
    crate::seeds([0]).run(async |sim| {
        let began = Began::default();
        sim.start(1, began.app(10 * SECOND, Duration::ZERO)).await;
        sim.eventually("it runs", async || began.count() == 1).await;
        sim.leave(0).await;
        sleep(12 * SECOND).await;
        sim.restart(0).await;
        sim.eventually("it runs again", async || began.count() == 3).await;
        assert_eq!(began.steps(), [10, 10]);
    });
}

#[test]
fn a_timeout_ends_a_run_that_hangs() {
    crate::seeds([0]).run(async |sim| {
        let began = Began::default();
        let noted = began.clone();
        let hang = move |tick| {
            noted.0.lock().push(second_of(&tick));
            std::future::pending::<()>()
        };
        sim.start(1, move |builder| builder.job("sync", Schedule::every(3 * SECOND).timeout(SECOND), hang.clone()))
            .await;
        sim.eventually("further runs begin", async || began.count() == 3).await;
        assert_eq!(began.steps(), [3, 3]);
    });
}

fn second_of(tick: &Tick) -> u64 {
    tick.due().duration_since(UNIX_EPOCH).expect("it is after 1970").as_secs()
}

/// A night of 2040, the kit's year, in which the clocks change.
#[derive(Copy, Clone)]
struct Night {
    zone: &'static str,
    /// Since the year began, in UTC.
    changes_at_hour: i64,
    /// Due in the hour that is skipped or repeated.
    daily: &'static str,
    /// When that has to run, in minutes after the change.
    runs_at: i64,
}

/// A run, by its minute after the change.
#[derive(Clone, Debug)]
struct Attempt {
    job: &'static str,
    minute: i64,
    node: usize,
    has_ended: bool,
}

/// Sets the clocks to just before each half hour, and lets the node of a run crash or leave in the middle of it.
async fn play(sim: Sim, night: Night) {
    const YEAR_BEGINS_S: i64 = 2_208_988_800;
    const MINUTES: [i64; 4] = [-30, 0, 30, 60];
    let attempts = Arc::<Lock<Vec<Attempt>>>::default();
    let noted = Arc::clone(&attempts);
    let add = move |builder: Builder, job, expression| {
        let noted = Arc::clone(&noted);
        builder.job(job, Schedule::cron(expression, night.zone).expect("it is valid"), move |tick: Tick| {
            let minute = (second_of(&tick) as i64 - YEAR_BEGINS_S) / 60 - 60 * night.changes_at_hour;
            let node = tick.node().name().as_str()[1..].parse().expect("the kit numbers its nodes");
            let index = noted.lock().len();
            noted.lock().push(Attempt { job, minute, node, has_ended: false });
            let noted = Arc::clone(&noted);
            async move {
                sleep(3 * SECOND).await;
                noted.lock()[index].has_ended = true;
            }
        })
    };
    sim.start(3, move |builder| add(add(builder, "daily", night.daily), "frequent", "*/30 * * * *")).await;
    let mut crashes = Vec::new();
    for (round, minute) in (sim.seed()..).zip(MINUTES) {
        let ahead_ms = (60 * night.changes_at_hour + minute) * 60_000 - 40_000 - sim.elapsed().as_millis() as i64;
        for node in 0..3 {
            sim.set_clock_ahead(node, ahead_ms);
        }
        sleep(41 * SECOND).await;
        let victim = attempts
            .lock()
            .iter()
            .filter(|run| run.minute == minute)
            .min_by_key(|run| run.job)
            .expect("a run has begun")
            .node;
        if round % 2 == 0 {
            crashes.push((minute, victim));
            sim.kill(victim).await;
        } else {
            sim.leave(victim).await;
        }
        sleep(sim.random().span(Duration::ZERO, 6 * SECOND)).await;
        sim.restart(victim).await;
        sleep(15 * SECOND).await;
    }
    let attempts = attempts.lock().clone();
    let ended = |job| {
        Vec::from_iter(
            attempts
                .iter()
                .filter(|run| run.job == job && run.has_ended && run.minute >= MINUTES[0])
                .map(|run| run.minute),
        )
    };
    assert_eq!(ended("daily"), [night.runs_at]);
    assert_eq!(ended("frequent"), MINUTES);
    assert!(attempts.iter().all(|run| run.has_ended || crashes.contains(&(run.minute, run.node))), "{attempts:?}");
}

#[test]
fn each_run_ends_once_when_the_clocks_go_forward() {
    crate::seeds([0]).run(async |sim| {
        play(sim, Night { zone: "Europe/Berlin", changes_at_hour: 84 * 24 + 1, daily: "30 2 * * *", runs_at: 0 }).await
    });
    crate::seeds([1]).run(async |sim| {
        play(sim, Night { zone: "America/New_York", changes_at_hour: 70 * 24 + 7, daily: "30 2 * * *", runs_at: 0 })
            .await
    });
}

#[test]
fn each_run_ends_once_when_the_clocks_go_back() {
    crate::seeds([0]).run(async |sim| {
        play(sim, Night { zone: "Europe/Berlin", changes_at_hour: 301 * 24 + 1, daily: "30 2 * * *", runs_at: -30 })
            .await
    });
    crate::seeds([1]).run(async |sim| {
        play(sim, Night { zone: "America/New_York", changes_at_hour: 308 * 24 + 6, daily: "30 1 * * *", runs_at: -30 })
            .await
    });
}
