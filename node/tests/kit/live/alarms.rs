//! Alarms start their actors through deploys and crashes. `SWIMRING_TEST_SEED=0..500` runs many seeds.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use serde::{Deserialize, Serialize};
use swimring::test_kit::Sim;
use swimring::{Activation, Builder, Live, LiveError, Map, Store, StoreLimits};
use swimring_runtime::lock::Lock;
use tokio::time::sleep;

use super::SECOND;

const SLEEPERS: Live<Command, ()> = Live::new("sleepers").alarms().idle_after(Duration::from_secs(2));

#[derive(Serialize, Deserialize)]
enum Command {
    WakeAfter(Duration),
    Cancel,
    Wake { due: SystemTime },
}

/// The key of each alarm that has rung, and how late it was.
#[derive(Clone, Default)]
struct Rings(Arc<Lock<Vec<(String, Duration)>>>);

impl Rings {
    async fn start(sim: &Sim, plan: &str) -> Self {
        let rings = Self::default();
        let shared = rings.clone();
        let task = move |live| shared.sleeper(live);
        sim.start_for(plan, move |builder: Builder| builder.actors(SLEEPERS, task.clone()).start()).await;
        rings
    }

    async fn sleeper(self, mut live: Activation<Command, ()>) -> Result<(), LiveError> {
        let key = String::from_utf8_lossy(live.key()).into_owned();
        while let Some((command, reply)) = live.next().await {
            match command {
                Command::WakeAfter(time) => wake_after(&live, time).await?,
                Command::Cancel => live.cancel_alarm().await?,
                Command::Wake { due } => {
                    let late = live.time_of_day().duration_since(due).expect("no alarm is early");
                    sleep(SECOND / 5).await;
                    self.0.lock().push((key.clone(), late));
                    match &*key {
                        "fails" if self.count(&key) < 3 => return Err(LiveError::NoTask),
                        "repeats" if self.count(&key) < 3 => wake_after(&live, SECOND).await?,
                        "slow" => sleep(20 * SECOND).await,
                        "poisoned" => return Err(LiveError::NoTask),
                        _ => {}
                    }
                }
            }
            reply.send(&());
        }
        Ok(())
    }

    fn count(&self, key: &str) -> usize {
        self.0.lock().iter().filter(|(rung, _)| rung == key).count()
    }
}

async fn wake_after(live: &Activation<Command, ()>, time: Duration) -> Result<(), LiveError> {
    let due = live.time_of_day() + time;
    live.set_alarm(due, &Command::Wake { due }).await
}

#[test]
fn an_alarm_rings_until_it_is_answered_replaced_or_cancelled_and_leaves_nothing_behind() {
    crate::seeds([0]).run(async |sim| {
        let rings = Rings::start(&sim, "plan 2 ; nodes 2").await;
        let sleepers = sim.node(0).actors(SLEEPERS);
        let keys = ["plain", "fails", "repeats", "poisoned", "cancelled", "postponed", "slow"];
        for key in keys {
            sleepers.call(key, &Command::WakeAfter(10 * SECOND)).await.unwrap();
        }
        sleepers.call("cancelled", &Command::Cancel).await.unwrap();
        sleepers.call("postponed", &Command::WakeAfter(30 * SECOND)).await.unwrap();
        sleep(10 * SECOND + SECOND / 2).await;
        assert_eq!(keys.map(|key| rings.count(key)), [1, 1, 1, 1, 0, 0, 1]);
        sleepers.cancel_alarm("poisoned").await.unwrap();
        sleep(30 * SECOND).await;
        assert_eq!(keys.map(|key| rings.count(key)), [1, 3, 3, 1, 0, 1, 1]);

        let stored: Map<str, ()> = sim.node(0).map("sleepers.wake");
        for key in keys {
            assert_eq!(stored.get(key).await, Ok(None));
        }
        let undeclared = sim.node(0).actors(Live::<(), ()>::new("sleepers"));
        assert!(matches!(undeclared.cancel_alarm("plain").await, Err(LiveError::Invalid(_))));
    });
}

#[test]
fn another_program_keeps_the_alarm_and_its_clock_does_not_make_it_early() {
    crate::seeds([0]).run(async |sim| {
        let rings = Rings::default();
        let shared = rings.clone();
        let task = move |live| shared.sleeper(live);
        sim.start(1, crate::app).await;
        sim.start(1, move |builder| builder.services_only().actors(SLEEPERS, task.clone())).await;
        sim.set_clock_ahead(0, 3_000);
        sim.node(0).actors(SLEEPERS).call("plain", &Command::WakeAfter(10 * SECOND)).await.unwrap();
        sleep(11 * SECOND).await;
        assert_eq!(rings.count("plain"), 1);
    });
}

async fn ring_through_a_deploy_and_crashes(sim: Sim, options: &str) {
    let mut random = sim.random();
    let mut steps = Vec::from_iter((1..=3).map(|node| format!("leave n{node}")));
    for fault in ["kill", "crash"] {
        steps.insert(random.index(steps.len() + 1), format!("{fault} random(1)"));
    }
    let nodes = format!("plan 2 ; nodes 3 ; options --expect 3 {options}");
    let rings = Rings::start(&sim, &nodes).await;
    let mut lengths = sim.random();
    let play = async {
        for step in steps {
            let [after, length] = [2_000, 6_000].map(|most| lengths.below(most));
            sim.play(&format!("{nodes} ; at {after}ms {step} for {length}ms")).await;
            sim.settled().await;
        }
    };
    let confirmed = Arc::new(Lock::new(Vec::new()));
    let keep_setting = async {
        for number in 0_u32.. {
            let command = Command::WakeAfter(random.span(Duration::ZERO, 20 * SECOND));
            let caller = sim.any_node();
            let sleepers = sim.node(caller).actors(SLEEPERS);
            let confirmed = Arc::clone(&confirmed);
            sim.spawn_on(caller, async move {
                if sleepers.call(number.to_string(), &command).await.is_ok() {
                    confirmed.lock().push(number.to_string());
                }
            });
            sleep(SECOND / 5).await;
        }
    };
    tokio::select! {
        biased;
        () = play => {}
        () = keep_setting => {}
    }
    sleep(25 * SECOND).await;
    let confirmed = confirmed.lock();
    assert!(confirmed.len() > 20);
    let missed = Vec::from_iter(confirmed.iter().filter(|key| rings.count(key) == 0));
    assert!(missed.is_empty(), "these alarms have not rung: {missed:?}");
    let latest = rings.0.lock().iter().map(|(_, late)| *late).max();
    assert!(latest < Some(15 * SECOND), "an alarm was {latest:?} late");
}

#[test]
fn every_alarm_rings_through_a_deploy_and_crashes() {
    crate::seeds([0]).run(async |sim| ring_through_a_deploy_and_crashes(sim, "").await);
}

#[test]
fn every_alarm_rings_under_the_majority_rule() {
    crate::seeds([0]).run(async |sim| ring_through_a_deploy_and_crashes(sim, "--majority").await);
}

#[test]
fn an_alarm_can_set_its_successor_in_a_full_store() {
    crate::seeds([0]).run(async |sim| {
        let rings = Rings::default();
        let shared = rings.clone();
        let task = move |live| shared.sleeper(live);
        let store = || Store::with_limits(StoreLimits { entries_max: 1_000, bytes_max: 2_000 });
        let node = sim.start(1, move |builder| builder.store(store()).actors(SLEEPERS, task.clone())).await.remove(0);
        node.actors(SLEEPERS).call("repeats", &Command::WakeAfter(SECOND)).await.unwrap();
        let ballast: Map<str, u8> = node.map("ballast");
        let mut keys = 0..;
        while ballast.put(&keys.next().unwrap().to_string(), &0).await.is_ok() {}
        sleep(10 * SECOND).await;
        let lateness = Vec::from_iter(rings.0.lock().iter().map(|(_, late)| *late));
        assert!(lateness.len() == 3 && lateness.iter().all(|late| *late < SECOND / 2), "{lateness:?}");
        assert_eq!(
            swimring::test_kit::driven::problems(&node).await.iter().find(|found| found.kind == "live_failing"),
            None
        );
    });
}

const HANGING: Live<(), ()> = Live::new("hanging").alarms();

#[test]
fn alarms_that_hang_delay_no_other_kind() {
    crate::seeds([0]).run(async |sim| {
        let rings = Rings::default();
        let shared = rings.clone();
        let task = move |live| shared.sleeper(live);
        let app = move |builder: Builder| {
            builder.actors(SLEEPERS, task.clone()).actors(HANGING, |_| std::future::pending::<()>())
        };
        let node = sim.start(1, app).await.remove(0);
        node.actors(SLEEPERS).call("plain", &Command::WakeAfter(2 * SECOND)).await.unwrap();
        for key in 0..1_100 {
            node.actors(HANGING).set_alarm(key.to_string(), SystemTime::UNIX_EPOCH, &()).await.unwrap();
        }
        sleep(3 * SECOND).await;
        assert_eq!(rings.count("plain"), 1);
    });
}

#[test]
fn an_operator_lists_and_discards_only_the_alarms_of_a_retired_kind() {
    crate::seeds([0]).run(async |sim| {
        let rings = Rings::start(&sim, "plan 2 ; nodes 2").await;
        let node = sim.node(0);
        node.actors(SLEEPERS).call("plain", &Command::WakeAfter(10 * SECOND)).await.unwrap();
        for (key, due) in [("due", 0), ("later", u32::MAX)] {
            node.actors(HANGING).set_alarm(key, SystemTime::UNIX_EPOCH + due * SECOND, &()).await.unwrap();
        }
        sleep(2 * SECOND).await;
        for name in [None, Some("swimring.alarm:sleepers")] {
            assert_eq!(node.failed_effects(name).await, Ok(Vec::new()));
        }
        let listed = node.failed_effects(Some("swimring.alarm")).await.unwrap();
        assert_eq!(Vec::from_iter(listed.iter().map(|alarm| &alarm.key[..])), [&b"due"[..], b"later"]);
        for alarm in &listed {
            assert_eq!(node.discard_effect(alarm).await, Ok(true));
        }
        assert_eq!(node.failed_effects(Some("swimring.alarm:hanging")).await, Ok(Vec::new()));
        sleep(70 * SECOND).await;
        assert_eq!(rings.count("plain"), 1);
        assert_eq!(swimring::test_kit::driven::problems(&node).await, []);
    });
}
