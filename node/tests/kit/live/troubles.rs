//! Actors that fail, hang, wait for each other or have too much to do: what callers get, and what the operator is told.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use axum::BoxError;
use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use swimring::test_kit::{Sim, driven};
use swimring::{Activation, Live, LiveError, Swimring};
use swimring_runtime::lock::Lock;
use tokio::time::{sleep, timeout};

use super::{SECOND, keys_of};

/// The reply is the name of the node, or the error of a nested call.
type Workers = Live<Command, String>;

const KEYS: Workers = Live::new("workers");
const SHARDS: Workers = KEYS.shards(6);
const NODES: [&str; 3] = ["n0", "n1", "n2"];
const PING: Command = Command::Work(Duration::ZERO);

#[derive(Serialize, Deserialize)]
enum Command {
    Work(Duration),
    Ask(String, Box<Self>),
    /// Is handed back if it fails.
    Save,
    Refuse,
    Panic,
}

fn ask(key: &str, command: Command) -> Command {
    Command::Ask(key.into(), command.into())
}

#[derive(Debug, thiserror::Error)]
#[error("db error")]
struct QueryError(#[source] BoxError);

#[derive(Default)]
struct Database {
    unreachable_from: Lock<BTreeSet<&'static str>>,
    commands: AtomicUsize,
}

impl Database {
    async fn start(sim: &Sim, nodes: usize, workers: Workers) -> Arc<Self> {
        let database = Arc::<Self>::default();
        let shared = Arc::clone(&database);
        let task = move |live| shared.worker(live, workers);
        sim.start(nodes, move |builder| builder.live(workers, task.clone())).await;
        sleep(4 * SECOND).await;
        database
    }

    fn fail_for(&self, nodes: &[&'static str]) {
        *self.unreachable_from.lock() = nodes.iter().copied().collect();
    }

    async fn query(&self, node: &Swimring) -> Result<(), QueryError> {
        sleep(SECOND / 100).await;
        let fails = self.unreachable_from.lock().contains(node.name().as_str());
        if fails { Err(QueryError("connection refused".into())) } else { Ok(()) }
    }

    /// A key such as `a/b` asks its parent `a` while it loads, and while it ends.
    async fn worker(self: Arc<Self>, mut live: Activation<Command, String>, workers: Workers) -> Result<(), BoxError> {
        let node = live.node().clone();
        let others = node.actors(workers);
        let parent = str::from_utf8(live.key())?.rsplit_once('/').map(|(parent, _)| parent.to_owned());
        self.query(&node).await?;
        if let Some(parent) = &parent {
            others.call(parent, &PING).await?;
        }
        while let Some((command, reply)) = live.next().await {
            self.commands.fetch_add(1, Ordering::Relaxed);
            match command {
                Command::Work(time) => {
                    sleep(time).await;
                    reply.send(&node.name().to_string());
                }
                Command::Ask(key, command) => {
                    sleep(SECOND / 10).await;
                    reply.send(&others.call(key, &command).await.unwrap_or_else(|error| error.to_string()));
                }
                Command::Save => match self.query(&node).await {
                    Ok(()) => reply.send(&node.name().to_string()),
                    Err(error) => {
                        reply.not_executed();
                        return Err(error.into());
                    }
                },
                Command::Refuse => reply.refuse("closed today"),
                Command::Panic => std::panic::resume_unwind(Box::new("no reserve price")),
            }
        }
        if let Some(parent) = &parent {
            others.call(parent, &PING).await?;
        }
        Ok(self.query(&node).await?)
    }
}

pub(super) async fn advice_on(node: &Swimring, kind: &str) -> String {
    // A node reuses its last survey for a moment.
    sleep(2 * SECOND).await;
    let problems = driven::problems(node).await;
    let found = problems.iter().find(|problem| problem.kind == kind);
    found.unwrap_or_else(|| panic!("no {kind} among {problems:?}")).advice.clone()
}

#[test]
fn failures_have_their_causes_and_check_fails_while_all_loads_of_a_member_do() {
    crate::seeds([0]).run(async |sim| {
        let database = Database::start(&sim, 2, KEYS).await;
        let node = sim.node(0);
        let workers = node.actors(KEYS);
        let [first, second] = keys_of(&sim, 1, 2).try_into().unwrap();
        database.fail_for(&["n1"]);
        assert_eq!(
            workers.call(&first, &PING).await,
            Err(LiveError::NotStarted("db error: connection refused".into()))
        );
        assert_eq!(driven::restart_blockers(&node, 2).await, ["all loads of workers fail at n1"]);

        database.fail_for(&[]);
        workers.call(&first, &PING).await.unwrap();
        database.fail_for(&["n1"]);
        workers.call(&second, &PING).await.unwrap_err();
        sleep(2 * SECOND).await;
        assert_eq!(driven::restart_blockers(&node, 2).await, [""; 0], "one bad key stops no deploy");

        workers.call(&first, &Command::Panic).await.unwrap_err();
        assert!(advice_on(&node, "live_failing").await.contains("no reserve price"));
    });
}

#[test]
fn leave_counts_the_failed_saves_of_keys_and_shards_and_no_earlier_failures() {
    for (workers, failed) in [(KEYS, 5), (SHARDS, 3)] {
        crate::seeds([0]).run(async |sim| {
            let database = Database::start(&sim, 2, workers).await;
            for key in keys_of(&sim, 1, 5) {
                sim.node(0).actors(workers).call(&key, &Command::Panic).await.unwrap_err();
                sim.node(0).actors(workers).call(&key, &PING).await.unwrap();
            }
            database.fail_for(&["n1"]);
            assert_eq!(sim.node(1).leave(15 * SECOND).await.own, failed);
        });
    }
}

#[test]
fn a_hot_actor_runs_only_commands_whose_callers_get_the_reply_and_refuses_most_others_at_once() {
    for workers in [KEYS, SHARDS] {
        crate::seeds([0]).run(async |sim| {
            let database = Database::start(&sim, 2, workers).await;
            let call = async |number: u32| {
                sleep(SECOND * number / 10).await;
                let began = sim.elapsed();
                let result =
                    sim.node(number as usize % 2).actors(workers).call("hot", &Command::Work(SECOND / 2)).await;
                result.map_err(|error| (error, sim.elapsed() - began))
            };
            let refusals = Vec::from_iter(join_all((0..300).map(call)).await.into_iter().filter_map(Result::err));
            let ran = database.commands.load(Ordering::Relaxed);
            assert!(ran > 75 && ran + refusals.len() == 300, "{ran} ran, and {} failed", refusals.len());
            assert!(refusals.iter().all(|(error, _)| *error == LiveError::Busy));
            assert!(refusals.iter().filter(|(_, took)| *took < SECOND).count() > 180);
            advice_on(&sim.node(0), "live_overloaded").await;
        });
    }
}

#[test]
fn commands_behind_a_hung_one_do_not_run_and_a_later_one_gets_a_new_task() {
    for workers in [KEYS, SHARDS] {
        crate::seeds([0]).run(async |sim| {
            Database::start(&sim, 1, workers).await;
            let workers = sim.node(0).actors(workers);
            assert!(!workers.call("a", &Command::Work(3_600 * SECOND)).await.unwrap_err().is_not_executed());
            assert_eq!(workers.call("a", &PING).await, Err(LiveError::Busy));
            sleep(3 * SECOND).await;
            timeout(SECOND, workers.call("a", &PING)).await.unwrap().unwrap();
            assert_eq!(workers.call("a", &Command::Refuse).await, Err(LiveError::Refused("closed today".into())));
        });
    }
}

#[test]
fn a_cycle_of_calls_ends_within_a_second_and_a_slow_chain_is_none() {
    for workers in [KEYS, KEYS.shards(64)] {
        crate::seeds([0]).run(async |sim| {
            Database::start(&sim, 3, workers).await;
            let workers = sim.node(0).actors(workers);
            let call = async |key, command| workers.call(key, &command).await.unwrap();
            for cycle in [ask("a", PING), ask("b", ask("c", ask("a", PING)))] {
                assert!(timeout(SECOND, call("a", cycle)).await.unwrap().contains("cycle"));
            }
            let crossing = join_all([call("a", ask("b", PING)), call("b", ask("a", PING))]);
            assert!(timeout(SECOND, crossing).await.unwrap().concat().contains("cycle"));
            assert!(advice_on(&sim.node(0), "live_cycle").await.contains("workers -> workers"));

            let chain = [call("c", Command::Work(5 * SECOND)), call("b", ask("c", PING)), call("a", ask("b", PING))];
            assert!(join_all(chain).await.iter().all(|reply| NODES.contains(&&**reply)));
        });
    }
}

#[test]
fn loads_and_saves_lend_their_turns_to_the_parents_that_they_call() {
    crate::seeds([0]).run(async |sim| {
        Database::start(&sim, 2, KEYS.at_once(2)).await;
        let workers = sim.node(0).actors(KEYS);
        let children = (0..40).map(|number| workers.call(format!("root/{}/{number}", number % 8), &PING));
        assert!(timeout(2 * SECOND, join_all(children)).await.unwrap().iter().all(Result::is_ok));
        assert_eq!(sim.node(1).leave(8 * SECOND).await.own, 0);
        let of_last_node = timeout(4 * SECOND, sim.node(0).leave(60 * SECOND)).await;
        assert!(of_last_node.expect("its calls are refused at once").own > 0);
    });
}

#[test]
fn a_shard_starts_again_at_once_however_often_a_command_panics() {
    crate::seeds([0]).run(async |sim| {
        Database::start(&sim, 2, KEYS.shards(1)).await;
        let workers = sim.node(0).actors(KEYS.shards(1));
        let node = workers.call("good", &PING).await;
        for _ in 0..10 {
            assert_eq!(workers.call("bad", &Command::Panic).await, Err(LiveError::Unanswered));
            assert_eq!(timeout(SECOND / 5, workers.call("good", &PING)).await.unwrap(), node);
        }
    });
}

#[test]
fn shards_leave_a_member_without_its_database_and_are_shared_again_after_an_outage() {
    crate::seeds([0]).run(async |sim| {
        let database = Database::start(&sim, 3, SHARDS).await;
        let workers = sim.node(0).actors(SHARDS);
        let save_all = || join_all((0..6).map(|shard| workers.call_shard(shard, &Command::Save)));
        let nodes = async || BTreeSet::from_iter(save_all().await.into_iter().map(Result::unwrap)).len();
        database.fail_for(&["n2"]);
        assert_eq!(nodes().await, 2, "another member gets the commands that were handed back");
        assert_eq!(driven::restart_blockers(&sim.node(0), 3).await, ["all loads of workers fail at n2"]);

        database.fail_for(&NODES);
        assert!(save_all().await.into_iter().all(|saved| saved.is_err_and(|error| error.is_not_executed())));
        sleep(sim.random().span(Duration::ZERO, 60 * SECOND)).await;
        database.fail_for(&[]);
        timeout(4 * SECOND, nodes()).await.unwrap();
        sleep(25 * SECOND).await;
        assert_eq!(nodes().await, 3);
    });
}
