//! The invariants of `node/values/ROOM.md`, for Redis clients of nodes with small budgets.

use std::ops::Range;

use swimring::proto::redis::reply::Reply;
use swimring::stopping::{Stop, StopPolicy};
use swimring::test_kit::Sim;
use swimring::test_kit::incident::redis::{Connection, RedisPort};
use swimring::{Builder, Eviction, Store};
use tokio::time::{Instant, sleep};

use crate::Stores;
use crate::majority::SECOND;

const BUDGET: usize = 512 << 10;
pub(super) const MODES: [fn(Builder) -> Builder; 2] = [|builder| builder, |builder| builder.majority(3)];

fn budgeted() -> Store {
    Store::with_memory(BUDGET)
}

fn cache() -> Store {
    budgeted().evicting(Eviction::VolatileLru)
}

pub(super) struct Client {
    pub(super) connection: Connection,
    _port: RedisPort,
}

impl Client {
    pub(super) fn of(sim: &Sim, node: usize) -> Self {
        let port = RedisPort::open(&sim.node(node));
        Self { connection: port.connect().expect("the port is open"), _port: port }
    }

    pub(super) async fn pipeline(&mut self, commands: &[&[&str]]) -> Vec<Reply> {
        self.connection.send(commands).await.expect("the connection is open");
        let mut replies = Vec::new();
        for _ in commands {
            replies.push(self.connection.receive().await.expect("the connection is open"));
        }
        replies
    }

    pub(super) async fn run(&mut self, command: &[&str]) -> Reply {
        self.pipeline(&[command]).await.remove(0)
    }

    pub(super) async fn transaction(&mut self, commands: &[&[&str]]) -> Reply {
        let replies = self.pipeline(&[&[&["MULTI"][..]], commands, &[&["EXEC"]]].concat()).await;
        replies.into_iter().next_back().expect("EXEC has a reply")
    }

    /// Runs a command for each key `{prefix}{number}`, and returns the replies.
    async fn for_each(&mut self, name: &str, prefix: &str, numbers: Range<usize>, rest: &[&str]) -> Vec<Reply> {
        let keys = Vec::from_iter(numbers.map(|number| format!("{prefix}{number}")));
        let commands = Vec::from_iter(keys.iter().map(|key| [&[name, key], rest].concat()));
        let mut replies = Vec::new();
        for few in commands.chunks(25) {
            replies.extend(self.pipeline(&Vec::from_iter(few.iter().map(Vec::as_slice))).await);
        }
        replies
    }

    /// Writes until a value is refused. Returns how many were stored before it.
    async fn fill(&mut self, prefix: &str, value_bytes: usize) -> usize {
        let value = "v".repeat(value_bytes);
        let mut count = 0;
        while self.run(&["SET", &format!("{prefix}{count}"), &value]).await == Reply::ok() {
            count += 1;
        }
        count
    }

    async fn count_present(&mut self, prefix: &str, numbers: Range<usize>) -> usize {
        let replies = self.for_each("EXISTS", prefix, numbers, &[]).await;
        replies.iter().filter(|reply| **reply == Reply::Integer(1)).count()
    }
}

pub(super) fn has_code(reply: &Reply, code: &str) -> bool {
    matches!(reply, Reply::Error(text) if text.starts_with(code))
}

/// A prefix of keys that go to these nodes, the owner first.
fn tag_at<const COUNT: usize>(sim: &Sim, holders: [usize; COUNT]) -> String {
    let node = sim.node(holders[0]);
    let wanted = holders.map(|number| sim.node(number).id());
    let is_there = |tag: &String| {
        let view = node.view();
        view.ring().owners(node.hash(tag.as_bytes()), COUNT).iter().map(|owner| owner.id).eq(wanted)
    };
    format!("{{{}}}", (0..1_000).map(|number| format!("q{number}")).find(is_there).expect("each order has some keys"))
}

#[test]
fn a_full_node_runs_a_transaction_as_a_whole_or_not_at_all() {
    for mode in MODES {
        crate::seeds([0]).run(async |sim| {
            Stores::start_with(&sim, 3, budgeted, mode).await;
            let mut client = Client::of(&sim, 0);
            client.pipeline(&[&["RPUSH", "{q}active", "a", "b"], &["SET", "{q}version", "1"]]).await;
            client.fill("{q}large", 4_000).await;
            client.fill("{q}small", 10).await;

            let long = "x".repeat(2_000);
            let moved = client.transaction(&[&["LREM", "{q}active", "1", "a"], &["RPUSH", "{q}retry", &long]]).await;
            assert!(matches!(&moved, Reply::Array(replies) if replies.iter().all(|reply| has_code(reply, "OOM"))));
            assert!(has_code(&client.run(&["MSET", "{q}version", "2", "{q}data", &long]).await, "OOM"));
            let unchanged = client.pipeline(&[&["LLEN", "{q}active"], &["GET", "{q}version"]]).await;
            assert_eq!(unchanged, [Reply::Integer(2), Reply::text("1")]);

            let replaced = client.transaction(&[&["DEL", "{q}large0"], &["SET", "{q}data", &long]]).await;
            assert_eq!(replaced, Reply::Array(vec![Reply::Integer(1), Reply::ok()]), "it frees more than it adds");
            let replies = client.pipeline(&[&["SET", "{q}more", &long.repeat(9)], &["LPOP", "{q}active"]]).await;
            assert!(has_code(&replies[0], "OOM") && replies[1] == Reply::text("a"), "{replies:?}");
        });
    }
}

#[test]
fn a_full_holder_stops_the_writes_of_a_cache_that_has_nothing_to_evict() {
    for mode in MODES {
        crate::seeds([0]).run(async |sim| {
            let stores = Stores::start_with(&sim, 3, cache, mode).await;
            let mut client = Client::of(&sim, 1);
            client.fill(&tag_at(&sim, [1, 2]), 4_000).await;
            let second = tag_at(&sim, [0, 2]);
            let acknowledged = client.fill(&second, 4_000).await;
            assert!(stores.of(2).memory_use().values < BUDGET as u64 * 9 / 10);
            sim.kill(0).await;
            sleep(5 * SECOND).await;
            assert_eq!(client.count_present(&second, 0..acknowledged).await, acknowledged);
        });
    }
}

#[test]
fn a_holder_takes_an_admitted_value_that_exceeds_its_reserve() {
    crate::seeds([0]).run(async |sim| {
        Stores::start(&sim, 3, budgeted).await;
        let mut client = Client::of(&sim, 1);
        client.fill(&tag_at(&sim, [1, 2]), 4_000).await;
        let key = format!("{}large", tag_at(&sim, [0, 2]));
        assert_eq!(client.run(&["SET", &key, &"v".repeat(200_000)]).await, Reply::ok());
        sim.partition(&[0], &[1, 2]);
        sleep(10 * SECOND).await;
        assert_eq!(client.run(&["STRLEN", &key]).await, Reply::Integer(200_000));
    });
}

#[test]
fn a_cache_keeps_the_latest_keys_of_each_owner_although_one_node_is_smaller() {
    crate::seeds([0]).run(async |sim| {
        let store_of = |number: usize| Store::with_memory(BUDGET - number * BUDGET / 8).evicting(Eviction::AllKeysLru);
        sim.launch(2, move |number, builder: Builder| builder.store(store_of(number))).await;
        sim.settled().await;
        let mut client = Client::of(&sim, 0);
        let replies = client.for_each("SET", "page", 0..2_000, &[&"p".repeat(500)]).await;
        assert!(replies.iter().all(|reply| *reply == Reply::ok()));
        assert_eq!(client.count_present("page", 1_800..2_000).await, 200);
    });
}

#[test]
fn a_flushed_store_takes_as_many_keys_again() {
    for mode in MODES {
        crate::seeds([0]).run(async |sim| {
            Stores::start_with(&sim, 3, || Store::with_memory(BUDGET / 4), mode).await;
            let mut client = Client::of(&sim, 0);
            let at_first = client.fill("client:", 2).await;
            assert_eq!(client.run(&["FLUSHALL"]).await, Reply::ok());
            sleep(2 * SECOND).await;
            let afterwards = client.fill("tenant:", 2).await;
            assert!(afterwards > at_first * 3 / 4, "{afterwards} after {at_first}");
        });
    }
}

#[test]
fn a_full_store_keeps_its_tombstones_for_a_member_that_is_away() {
    crate::seeds([0]).run(async |sim| {
        Stores::start(&sim, 3, || Store::with_memory(BUDGET / 2)).await;
        let mut client = Client::of(&sim, 0);
        let keys = 0..1_000;
        client.for_each("SET", "session", keys.clone(), &["yes"]).await;
        sim.partition(&[0, 1], &[2]);
        sleep(10 * SECOND).await;
        client.for_each("DEL", "session", keys.clone(), &[]).await;
        sleep(10 * SECOND).await;
        sim.heal();
        sim.settled().await;
        assert_eq!(client.count_present("session", keys).await, 0);
    });
}

#[test]
fn a_node_leaves_a_full_cluster_and_says_that_replicas_are_missing() {
    crate::seeds([0]).run(async |sim| {
        Stores::start(&sim, 3, budgeted).await;
        let mut client = Client::of(&sim, 0);
        let stored = client.fill("value", 4_000).await;
        sim.on_shutdown(async |_, node| {
            let began = Instant::now();
            let stopped = Stop::new(StopPolicy::after_values(SECOND)).run(&node).await;
            assert!(!stopped.is_handed_over);
            assert!(began.elapsed() < 4 * SECOND, "it has waited for room that cannot come");
        });
        sim.leave(2).await;
        assert_eq!(client.count_present("value", 0..stored).await, stored);
    });
}

#[test]
fn a_holder_remembers_through_a_restart_whose_replicas_it_lacks() {
    crate::seeds([0]).run(async |sim| {
        let stores = Stores::default();
        let made = stores.clone();
        let app = move |number, builder: Builder| {
            let store = Store::with_memory(if number == 0 { BUDGET / 8 } else { BUDGET }).saved_in("/values");
            made.0.lock().insert(number, store.clone());
            builder.store(store)
        };
        sim.launch(4, app).await;
        sim.settled().await;
        let tag = tag_at(&sim, [1, 3, 0]);
        Client::of(&sim, 1).fill(&tag, 4_000).await;
        sim.leave(3).await;
        sleep(5 * SECOND).await;

        sim.kill(0).await;
        sim.restart_without_state(1).await;
        sim.restart(0).await;
        sleep(20 * SECOND).await;
        assert_eq!(stores.of(0).gap_members(), ["n1"]);
    });
}

#[test]
fn a_node_stops_waiting_for_an_epoch_that_cannot_come_although_clients_keep_writing() {
    crate::seeds([0]).run(async |sim| {
        Stores::start_with(&sim, 5, Store::default, |builder| builder.majority(5)).await;
        let mut client = Client::of(&sim, 2);
        client.for_each("SET", "before", 0..200, &["v"]).await;
        // The next epoch never settles, because some keys are in a gap. No further one can be chosen.
        sim.partition(&[0, 1], &[2, 3, 4]);
        sleep(6 * SECOND).await;
        for voter in [2, 3] {
            sim.slow_disk(voter, 60 * SECOND);
        }
        let prefix = tag_at(&sim, [2, 4]);
        let leaver = sim.node(4);
        let writing = async {
            for first in (0..2_000).step_by(10) {
                assert!(client.for_each("SET", &prefix, first..first + 10, &["v"]).await.contains(&Reply::ok()));
                sleep(SECOND / 10).await;
            }
        };
        tokio::select! {
            biased;
            () = writing => panic!("the node takes the writes of clients for progress"),
            is_handed_over = leaver.hand_over() => assert!(!is_handed_over),
        }
    });
}

#[test]
fn the_error_of_a_script_refuses_no_later_push() {
    crate::seeds([0]).run(async |sim| {
        Stores::start(&sim, 3, budgeted).await;
        let mut client = Client::of(&sim, 0);
        for text in ["UNKNOWN user", "OOM command not allowed when used memory > 'maxmemory'."] {
            let script = ["EVAL", "return redis.error_reply(ARGV[1])", "1", "user:1", text];
            let replies = client.pipeline(&[&script, &["PUBLISH", "news", "hello"]]).await;
            assert_eq!(replies, [Reply::Error(text.into()), Reply::Integer(0)]);
        }
    });
}
