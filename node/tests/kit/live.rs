//! A task for each key or shard: its handover, its limits and its failures.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use swimring::test_kit::Sim;
use swimring::{Activation, Builder, CallRequest, Live, LiveError, StreamRequest, Update};
use swimring_runtime::lock::Lock;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::{sleep, timeout};

use crate::key_of;

mod alarms;
mod bursts;
mod changed_types;
mod fidelity;
mod troubles;

const SECOND: Duration = Duration::from_secs(1);
const TASKS: Live<Command, u64> = Live::new("tasks");

/// Each is answered with the task's fence.
#[derive(Serialize, Deserialize)]
enum Command {
    Ping,
    SaveFor(Duration),
    Sleep(Duration),
    Publish(u64),
    Panic,
}

/// What all tasks have done, such as `n1 loads a`.
#[derive(Clone, Default)]
struct Events(Arc<Lock<Vec<String>>>);

impl Events {
    async fn start(sim: &Sim, nodes: usize, live: Live<Command, u64>) -> Self {
        let events = Self::default();
        sim.start(nodes, events.app(live)).await;
        events
    }

    fn app(&self, live: Live<Command, u64>) -> impl Fn(Builder) -> Builder + use<> {
        let events = self.clone();
        let task = move |live| events.task(live);
        move |builder| builder.live(live, task.clone())
    }

    async fn task(self, mut live: Activation<Command, u64>) -> Result<(), &'static str> {
        let node = live.node().name().clone();
        let key = live.shard().map_or(String::from_utf8_lossy(live.key()).into(), |shard| shard.number().to_string());
        let note = |what| self.0.lock().push(format!("{node} {what} {key}"));
        note("loads");
        sleep(if key == "hangs" { Duration::MAX } else { SECOND / 10 }).await;
        if key == "broken" {
            return Err("no such row");
        }
        let mut saving = SECOND / 10;
        while let Some((command, reply)) = live.next().await {
            match command {
                Command::Ping => {}
                Command::SaveFor(time) => saving = time,
                Command::Sleep(time) => sleep(time).await,
                Command::Publish(event) => live.publish(&event),
                Command::Panic => std::panic::resume_unwind(Box::new("a bug")),
            }
            reply.send(&live.fence());
        }
        sleep(saving).await;
        note("saves");
        Ok(())
    }

    fn of(&self, key: &str) -> Vec<String> {
        self.0.lock().iter().filter_map(|event| event.strip_suffix(&format!(" {key}"))).map(String::from).collect()
    }
}

async fn call(sim: &Sim, node: usize, key: &str, command: Command) -> Result<u64, LiveError> {
    sim.node(node).live(TASKS).call(key, &command).await
}

fn keys_of(sim: &Sim, owner: usize, count: usize) -> Vec<String> {
    (0..).map(|number| format!("k{number}")).filter(|key| sim.owner(key) == owner).take(count).collect()
}

#[test]
fn the_next_owner_and_a_leave_wait_for_a_save_of_three_seconds_and_other_keys_do_not() {
    crate::seeds([0]).twice().run(async |sim| {
        let events = Events::start(&sim, 2, TASKS).await;
        let [slow, quick] = keys_of(&sim, 1, 2).try_into().unwrap();
        let first = call(&sim, 0, &slow, Command::SaveFor(3 * SECOND)).await.unwrap();
        call(&sim, 0, &quick, Command::Ping).await.unwrap();
        let calls = async {
            sleep(SECOND / 20).await;
            let (second, of_quick) = tokio::join!(
                call(&sim, 0, &slow, Command::Ping),
                timeout(SECOND, call(&sim, 0, &quick, Command::Ping))
            );
            assert!(second.unwrap() > first);
            of_quick.unwrap().unwrap();
        };
        tokio::join!(sim.leave(1), calls);
        sim.leave(0).await;
        for key in [slow, quick] {
            assert_eq!(events.of(&key), ["n1 loads", "n1 saves", "n0 loads", "n0 saves"]);
        }
    });
}

#[test]
fn saves_take_turns_and_a_key_with_a_command_goes_first() {
    crate::seeds([0]).run(async |sim| {
        let events = Events::start(&sim, 2, TASKS.at_once(2)).await;
        let keys = keys_of(&sim, 1, 20);
        for key in &keys {
            call(&sim, 0, key, Command::SaveFor(SECOND)).await.unwrap();
        }
        let began = sim.elapsed();
        let last = async {
            sleep(SECOND / 2).await;
            timeout(2 * SECOND, call(&sim, 0, &keys[19], Command::Ping)).await.unwrap().unwrap();
        };
        tokio::join!(sim.leave(1), last);
        assert!(sim.elapsed() - began >= 10 * SECOND);
        assert!(keys.iter().all(|key| events.of(key)[1] == "n1 saves"));
    });
}

#[test]
fn first_commands_share_a_load_and_an_idle_task_saves_before_the_next_one_loads() {
    crate::seeds([0]).run(async |sim| {
        let events = Events::start(&sim, 1, TASKS.idle_after(5 * SECOND)).await;
        let first = join_all((0..10).map(|_| call(&sim, 0, "a", Command::SaveFor(2 * SECOND)))).await;
        sleep(6 * SECOND).await;
        let second = call(&sim, 0, "a", Command::Ping).await.unwrap();
        assert!(first.into_iter().all(|fence| fence.unwrap() < second));
        assert_eq!(events.of("a"), ["n0 loads", "n0 saves", "n0 loads"]);
    });
}

#[test]
fn a_subscriber_keeps_its_task_and_gets_its_events_until_it_ends() {
    crate::seeds([0]).run(async |sim| {
        let events = Events::start(&sim, 1, TASKS.idle_after(SECOND)).await;
        let gateway = sim.start(1, |builder| builder).await.remove(0);
        let (_, mut subscription) = gateway.live(TASKS).subscribe("a", &Command::Publish(1)).await.unwrap();
        drop(gateway.live(TASKS).subscribe("b", &Command::Ping).await.unwrap());
        sleep(10 * SECOND).await;
        assert_eq!(events.of("b"), ["n0 loads", "n0 saves"]);
        call(&sim, 0, "a", Command::Publish(2)).await.unwrap();
        assert_eq!(call(&sim, 1, "a", Command::Panic).await, Err(LiveError::Unanswered));
        for expected in [Some(1), Some(2), None, None] {
            assert_eq!(subscription.next().await, expected);
        }
    });
}

#[test]
fn a_watcher_follows_its_key_through_a_leave_and_a_crash_until_its_own_node_leaves() {
    crate::seeds([0]).run(async |sim| {
        Events::start(&sim, 3, TASKS).await;
        let gateway = sim.start(1, Builder::services_only).await.remove(0);
        let mut watcher = gateway.actors(TASKS).watch("a", Command::Ping);
        for round in 0..3 {
            let snapshot = timeout(5 * SECOND, watcher.next()).await.unwrap();
            let fence = call(&sim, 3, "a", Command::Publish(round)).await.unwrap();
            assert_eq!(snapshot, Some(Ok(Update::Snapshot(fence))));
            assert_eq!(watcher.next().await, Some(Ok(Update::Event(round))));
            match round {
                0 => sim.leave(sim.owner("a")).await,
                1 => sim.kill(sim.owner("a")).await,
                _ => sim.leave(3).await,
            }
        }
        assert_eq!(watcher.next().await, None);
    });
}

#[test]
fn the_only_member_keeps_its_tasks_through_a_short_pause() {
    crate::seeds([0]).run(async |sim| {
        Events::start(&sim, 1, TASKS).await;
        let first = call(&sim, 0, "a", Command::Ping).await.unwrap();
        for (seconds, is_kept) in [(10, true), (20, false)] {
            sim.pause(0);
            sleep(seconds * SECOND).await;
            sim.resume(0);
            sleep(SECOND).await;
            assert_eq!(call(&sim, 0, "a", Command::Ping).await.unwrap() == first, is_kept);
        }
    });
}

#[test]
fn each_limit_and_failure_has_its_error_and_frees_the_key() {
    crate::seeds([0]).run(async |sim| {
        Events::start(&sim, 1, TASKS.at_most(2).mailbox(2).load_within(SECOND)).await;
        assert_eq!(call(&sim, 0, "broken", Command::Ping).await, Err(LiveError::NotStarted("no such row".into())));
        assert!(matches!(call(&sim, 0, "hangs", Command::Ping).await, Err(LiveError::NotStarted(_))));
        let three = join_all((0..3).map(|_| call(&sim, 0, "a", Command::Sleep(SECOND)))).await;
        assert!(matches!(three[..], [Ok(_), Ok(_), Err(LiveError::MailboxFull)]), "{three:?}");
        let both = join_all([Command::Panic, Command::Ping].map(|command| call(&sim, 0, "b", command))).await;
        assert!(matches!(both[..], [Err(LiveError::Unanswered), Ok(_)]), "{both:?}");
        assert_eq!(call(&sim, 0, "c", Command::Ping).await, Err(LiveError::TooManyTasks));
        let of_later_release = sim.node(0).live(Live::<u8, u64>::new("tasks")).call("a", &99).await;
        assert!(matches!(of_later_release, Err(LiveError::Invalid(_))));
    });
}

#[test]
fn a_task_that_does_not_stop_is_dropped() {
    crate::seeds([0]).run(async |sim| {
        let events = Events::start(&sim, 2, TASKS.stop_within(2 * SECOND)).await;
        let key = key_of(&sim, 1);
        call(&sim, 0, &key, Command::SaveFor(60 * SECOND)).await.unwrap();
        sim.node(1).cordon(true).await;
        call(&sim, 0, &key, Command::Ping).await.unwrap();
        assert_eq!(events.of(&key), ["n1 loads", "n0 loads"]);
    });
}

#[test]
fn a_task_takes_no_step_after_a_pause() {
    crate::seeds([0]).run(async |sim| {
        let events = Events::start(&sim, 3, TASKS.idle_after(SECOND)).await;
        let key = key_of(&sim, 2);
        call(&sim, 0, &key, Command::SaveFor(3 * SECOND)).await.unwrap();
        sleep(2 * SECOND).await;
        sim.pause(2);
        sleep(15 * SECOND).await;
        sim.resume(2);
        sim.settled().await;
        call(&sim, 0, &key, Command::Ping).await.unwrap();
        assert_eq!(events.of(&key), ["n2 loads", "n2 loads"]);
    });
}

#[test]
fn tasks_that_start_at_once_on_two_sides_have_different_fences_and_end_when_they_meet() {
    crate::seeds([0]).run(async |sim| {
        Events::start(&sim, 4, TASKS).await;
        sim.partition(&[0, 1], &[2, 3]);
        sleep(15 * SECOND).await;
        let mut highest = 0;
        for key in ["a", "b", "c", "d", "e"] {
            let fences = BTreeSet::from_iter(
                join_all([0, 2].map(|node| call(&sim, node, key, Command::Ping))).await.into_iter().flatten(),
            );
            assert_eq!(fences.len(), 2);
            highest = fences.into_iter().fold(highest, u64::max);
        }
        sim.heal();
        sim.settled().await;
        assert!(call(&sim, 0, "a", Command::Ping).await.unwrap() > highest);
    });
}

/// The keys whose tasks run at any node.
#[derive(Clone, Default)]
struct Running(Arc<Lock<Vec<Vec<u8>>>>);

/// Keeps a key in [`Running`].
struct Entry(Running, Vec<u8>);

impl Drop for Entry {
    fn drop(&mut self) {
        let Self(Running(keys), key) = self;
        let mut keys = keys.lock();
        let at = keys.iter().position(|other| other == key).expect("its task has added it");
        keys.remove(at);
    }
}

impl Running {
    /// Answers with the number of tasks that its key has.
    async fn task(self, mut live: Activation<Command, u64>) -> Result<(), &'static str> {
        let key = live.key().to_vec();
        self.0.lock().push(key.clone());
        let _entry = Entry(self.clone(), key.clone());
        while let Some((_, reply)) = live.next().await {
            let tasks = self.0.lock().iter().filter(|other| **other == key).count();
            reply.send(&(tasks as u64));
        }
        Ok(())
    }
}

#[test]
fn a_node_that_has_missed_a_refutation_behind_a_cut_starts_no_second_task() {
    let plan = "plan 2 ; nodes 3 ; options --majority --expect 3
        at 2286ms cut n1 for 3800ms
        at 6086ms cut n2 for 2940ms
        at 9s cut n1 for 2280ms
        then crash n3 for 0s";
    crate::seeds([0]).run(async |sim| {
        let running = Running::default();
        let task = move |live| running.task(live);
        let nodes = sim.start_for(plan, move |builder| builder.live(TASKS, task.clone()).start()).await;
        let keep_calling = async |caller: usize| {
            let tasks = nodes[caller % 2].live(TASKS);
            let key = format!("k{}", caller / 2);
            loop {
                if let Ok(Ok(count)) = timeout(SECOND / 5, tasks.call(&key, &Command::Ping)).await {
                    assert_eq!(count, 1, "tasks of {key}");
                }
                sleep(SECOND / 10).await;
            }
        };
        tokio::select! {
            biased;
            () = sim.play(plan) => {}
            _ = join_all((0..16).map(keep_calling)) => {}
        }
    });
}

#[test]
fn a_gateway_calls_shards_by_number_and_by_key_during_a_handover() {
    const SHARDS: Live<Command, u64> = TASKS.shards(4);
    crate::seeds([0]).run(async |sim| {
        let events = Events::start(&sim, 2, SHARDS).await;
        let shards = sim.start(1, |builder| builder).await[0].live(SHARDS);
        sleep(3 * SECOND).await;
        for number in 0..4 {
            shards.call_shard(number, &Command::SaveFor(2 * SECOND)).await.unwrap();
        }
        assert!(matches!(shards.call_shard(4, &Command::Ping).await, Err(LiveError::Invalid(_))));
        let calls = async {
            for number in 0..50 {
                shards.call(format!("k{number}"), &Command::Sleep(SECOND / 20)).await.unwrap();
            }
        };
        tokio::join!(sim.leave(1), calls);
        let moved =
            (0..4).filter(|shard| events.of(&shard.to_string()).ends_with(&["n1 saves".into(), "n0 loads".into()]));
        assert!(moved.count() >= 2);

        let before = shards.call_shard(0, &Command::Ping).await.unwrap();
        assert_eq!(shards.call_shard(0, &Command::Panic).await, Err(LiveError::Unanswered));
        assert!(
            shards.call_shard(0, &Command::Ping).await.unwrap() > before,
            "a task that starts again has a new fence"
        );
    });
}

#[test]
fn nodes_that_all_leave_keep_their_majority_until_the_last_one_has_saved() {
    crate::seeds([0]).run(async |sim| {
        let events = Events::default();
        let app = events.app(TASKS);
        sim.start(3, move |builder| app(builder).majority(3)).await;
        let key = key_of(&sim, 2);
        call(&sim, 0, &key, Command::SaveFor(8 * SECOND)).await.unwrap();
        timeout(15 * SECOND, join_all((0..3).map(|node| sim.leave(node)))).await.unwrap();
        assert_eq!(events.of(&key), ["n2 loads", "n2 saves"]);
    });
}

/// A node of 0.1.5 that stops looks like one that is cordoned.
#[test]
fn nodes_that_leave_also_wait_for_the_saves_of_a_member_that_does_not_announce_its_stop() {
    crate::seeds([0]).run(async |sim| {
        let events = Events::default();
        let app = events.app(TASKS);
        sim.start(3, move |builder| app(builder).majority(3)).await;
        let key = key_of(&sim, 2);
        call(&sim, 0, &key, Command::SaveFor(8 * SECOND)).await.unwrap();
        sim.node(2).cordon(true).await;
        timeout(15 * SECOND, join_all((0..2).map(|node| sim.leave(node)))).await.unwrap();
        assert_eq!(events.of(&key), ["n2 loads", "n2 saves"]);
    });
}

#[test]
fn a_long_command_is_not_idle_and_a_short_leave_counts_the_tasks_that_it_drops() {
    crate::seeds([0]).run(async |sim| {
        Events::start(&sim, 1, TASKS.idle_after(SECOND).stop_within(5 * SECOND)).await;
        call(&sim, 0, "a", Command::Sleep(8 * SECOND)).await.unwrap();
        call(&sim, 0, "a", Command::SaveFor(4 * SECOND)).await.unwrap();
        assert_eq!(sim.node(0).leave(2 * SECOND).await.own, 1);
    });
}

/// Replies to a number with the next one, and publishes the one after that.
async fn count_on(mut live: Activation<u8, u8>) {
    while let Some((number, reply)) = live.next().await {
        reply.send(&(number + 1));
        live.publish(&(number + 2));
    }
}

/// The test takes the place of a node of 0.1.4, with its names of services and its bytes.
#[test]
fn tasks_serve_the_commands_subscriptions_and_claims_of_0_1_4() {
    const OF_KEYS: Live<u8, u8> = Live::new("keys");
    const OF_SHARDS: Live<u8, u8> = Live::new("shards").shards(3);
    crate::seeds([0]).run(async |sim| {
        sim.start(1, |builder| builder.live(OF_KEYS, count_on).live(OF_SHARDS, count_on)).await;
        let node = sim.node(0);
        // These calls wait until the tasks run.
        node.live(OF_KEYS).call("k", &0).await.unwrap();
        node.live(OF_SHARDS).call_shard(2, &0).await.unwrap();

        let call = async |service: &'static str, body: &'static [u8]| {
            node.call(CallRequest::new(service, "k", body)).await.into_result().unwrap().to_vec()
        };
        assert_eq!(call("keys.live", &[1, 0, 0, 7]).await, [1, 0, 0, 8]);
        assert_eq!(call("shards.live", &[3, 0, 1, 2, 3, 7]).await, [1, 0, 0, 8]);
        assert_eq!(call("swimring.live.bf07818b", &[7, 8, 1, 9, 1, b'k']).await, [0], "the claim is of another plan");

        let mut stream = node.open_stream(StreamRequest::new("keys.live", "k")).await.unwrap().into_io();
        stream.write_all(&[0, 0, 0, 4, 1, 0, 0, 7]).await.unwrap();
        stream.flush().await.unwrap();
        let mut reply_and_event = [0; 13];
        stream.read_exact(&mut reply_and_event).await.unwrap();
        assert_eq!(reply_and_event, [0, 0, 0, 4, 1, 0, 0, 8, 0, 0, 0, 1, 9]);
    });
}
