//! A side of a partition that lacks values erases none of them.

use std::time::Duration;

use futures_util::future::join_all;
use swimring::proto::redis::reply::Reply;
use swimring::test_kit::{Sim, driven};
use swimring::{Builder, Map, MapError, Method, Store, Swimring};

use super::Stores;
use super::sharing::{ask, ask_together};

const ADD: Method<u64, u64, u64> = Method::new("add");
const KEYS: usize = 24;
const BALANCE: u64 = 1_000;

fn app(builder: Builder) -> Builder {
    builder.method(ADD, |sum, more, _| {
        *sum += more;
        *sum
    })
}

fn keys() -> impl Iterator<Item = String> {
    (0..KEYS).map(|number| format!("k{number}"))
}

/// Adds to each value of a map, and returns the new sums.
async fn add_to_all(node: &Swimring, map: &'static str, more: u64) -> Vec<u64> {
    let map: Map<str, u64> = node.map(map);
    join_all(keys().map(async |key| map.call(ADD, &key, &more).await.expect("the side serves"))).await
}

async fn read_all(node: &Swimring, map: &'static str) -> Vec<Option<u64>> {
    let map: Map<str, u64> = node.map(map);
    join_all(keys().map(async |key| map.get(&key).await.expect("the side serves"))).await
}

/// Runs a Redis command once for each key, with the key substituted for `KEY`.
async fn run_on_all(node: &Swimring, command: &[&str]) -> Vec<Reply> {
    let run = async |key: String| {
        let command: Vec<&str> = command.iter().map(|word| if *word == "KEY" { &*key } else { word }).collect();
        ask(node, &[&command]).await.expect("it answers in time").remove(0).expect("it has run")
    };
    join_all(keys().map(run)).await
}

async fn cut(sim: &Sim, one: &[usize], other: &[usize]) {
    sim.partition(one, other);
    sim.settled().await;
}

async fn heal(sim: &Sim) {
    sim.heal();
    sim.settled().await;
}

#[test]
fn the_status_of_each_node_tells_of_a_loss_exactly_if_values_are_gone() {
    for victims in [&[3][..], &[2, 3]] {
        crate::seeds([0]).run(async |sim| {
            let nodes = sim.start(4, app).await;
            let map: Map<str, u64> = nodes[0].map("wallets");
            join_all((0..100).map(async |key| map.put(&format!("k{key}"), &BALANCE).await.expect("it is stored")))
                .await;
            sim.settled().await;
            join_all(victims.iter().map(|number| sim.kill(*number))).await;
            join_all(victims.iter().map(|number| sim.restart(*number))).await;
            sim.settled().await;

            let values =
                join_all((0..100).map(async |key| map.get(&format!("k{key}")).await.expect("it is served"))).await;
            assert_eq!(values.contains(&None), victims.len() == 2);
            for number in sim.numbers() {
                let problems = driven::problems(&sim.node(number)).await;
                let tells_of_loss = problems.iter().any(|problem| problem.kind == "values_lost");
                assert_eq!(tells_of_loss, values.contains(&None), "{problems:?}");
            }
        });
    }
}

#[test]
fn a_loss_is_still_told_after_any_one_node_has_restarted() {
    for restarted in 0..5 {
        crate::seeds([0]).run(async |sim| {
            let nodes = sim.start(5, app).await;
            add_to_all(&nodes[0], "wallets", BALANCE).await;
            sim.settled().await;
            join_all([3, 4].map(|number| sim.kill(number))).await;
            sim.settled().await;
            join_all([3, 4].map(|number| sim.restart(number))).await;
            sim.settled().await;
            sim.restart(restarted).await;
            sim.settled().await;

            let problems = driven::problems(&sim.node(0)).await;
            assert!(problems.iter().any(|problem| problem.kind == "values_lost"), "n{restarted}: {problems:?}");
        });
    }
}

#[test]
fn a_booking_on_either_side_of_any_partition_erases_no_balance() {
    crate::seeds([0]).run(async |sim| {
        let mut random = sim.random();
        let mut numbers: Vec<usize> = (0..3 + random.index(5)).collect();
        let nodes = sim.start(numbers.len(), app).await;
        add_to_all(&nodes[0], "wallets", BALANCE).await;

        numbers.sort_by_cached_key(|_| random.below(1_000));
        let (one, other) = numbers.split_at(1 + random.index(numbers.len() - 1));
        cut(&sim, one, other).await;
        add_to_all(&nodes[one[0]], "wallets", 1).await;
        add_to_all(&nodes[other[0]], "wallets", 1).await;
        heal(&sim).await;

        assert_eq!(read_all(&nodes[0], "wallets").await, [Some(BALANCE + 1); KEYS]);
    });
}

#[test]
fn a_node_that_joins_the_small_side_erases_no_balance() {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(4, app).await;
        add_to_all(&nodes[0], "wallets", BALANCE).await;
        cut(&sim, &[0, 1], &[2, 3]).await;
        sim.kill(1).await;
        sim.settled().await;
        let joiner = sim.restart(1).await;
        sim.settled().await;

        let sums = add_to_all(&joiner, "wallets", 1).await;
        assert!(sums.contains(&1), "this side has all values");
        heal(&sim).await;
        let balances = read_all(&nodes[0], "wallets").await;
        assert!(balances.iter().all(|balance| *balance >= Some(BALANCE)), "{balances:?}");
    });
}

#[test]
fn a_member_that_returns_empty_closes_no_gap_while_another_has_the_values() {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(4, app).await;
        add_to_all(&nodes[0], "wallets", BALANCE).await;
        sim.kill(2).await;
        cut(&sim, &[0, 1, 2], &[3]).await;
        sim.restart(2).await;
        sim.settled().await;

        let sums = add_to_all(&nodes[0], "wallets", 1).await;
        assert!(sums.contains(&1), "this side has all values");
        heal(&sim).await;
        let balances = read_all(&nodes[0], "wallets").await;
        assert!(balances.iter().all(|balance| *balance >= Some(BALANCE)), "{balances:?}");
    });
}

#[test]
fn what_a_lone_node_begins_stays_if_nothing_contradicts_it_and_is_real_in_the_next_partition() {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(3, app).await;
        // The others keep tombstones for these keys, which the lone node partly lacks.
        add_to_all(&nodes[0], "used", 1).await;
        let used: Map<str, u64> = nodes[0].map("used");
        join_all(keys().map(async |key| used.delete(&key).await.unwrap())).await;

        for (lone, others, more) in [(0, [1, 2], BALANCE), (2, [0, 1], 1)] {
            cut(&sim, &[lone], &others).await;
            add_to_all(&nodes[lone], "new", more).await;
            add_to_all(&nodes[lone], "used", more).await;
            heal(&sim).await;
            for map in ["new", "used"] {
                let balances = read_all(&nodes[1], map).await;
                assert!(balances.iter().all(|balance| *balance >= Some(BALANCE)), "{map}: {balances:?}");
            }
        }
    });
}

/// Fills lists, runs commands at a node that is cut off, and returns the answers to `check` after healing.
async fn after_commands_at_a_lone_node(sim: Sim, commands: &[&[&str]], check: &[&str]) -> Vec<Reply> {
    let nodes = sim.start(3, app).await;
    run_on_all(&nodes[0], &["RPUSH", "KEY", "old", "older"]).await;
    cut(&sim, &[0], &[1, 2]).await;
    assert!(run_on_all(&nodes[0], &["EXISTS", "KEY"]).await.contains(&Reply::Integer(0)), "it has all lists");
    for command in commands {
        run_on_all(&nodes[0], command).await;
    }
    heal(&sim).await;
    run_on_all(&nodes[1], check).await
}

#[test]
fn a_list_that_a_lone_node_fills_and_empties_again_keeps_its_backlog() {
    crate::seeds([0]).run(async |sim| {
        let commands: [&[&str]; 2] = [&["LPUSH", "KEY", "new"], &["LPOP", "KEY"]];
        let lengths = after_commands_at_a_lone_node(sim, &commands, &["LLEN", "KEY"]).await;
        assert_eq!(lengths, vec![Reply::Integer(2); KEYS]);
    });
}

#[test]
fn what_a_lone_node_deletes_without_having_it_stays_deleted() {
    crate::seeds([0]).run(async |sim| {
        let found = after_commands_at_a_lone_node(sim, &[&["DEL", "KEY"]], &["EXISTS", "KEY"]).await;
        assert_eq!(found, vec![Reply::Integer(0); KEYS]);
    });
}

#[test]
fn a_list_that_one_side_deletes_and_another_begins_anew_does_not_return_from_a_third() {
    crate::seeds(0..4).run(async |sim| {
        let nodes = sim.start(3, app).await;
        run_on_all(&nodes[0], &["RPUSH", "KEY", "old", "older"]).await;
        sim.partition(&[1], &[2]);
        cut(&sim, &[0], &[1, 2]).await;
        run_on_all(&nodes[1], &["DEL", "KEY"]).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        let begun = run_on_all(&nodes[0], &["RPUSH", "KEY", "new"]).await;
        assert!(begun.contains(&Reply::Integer(1)), "it has all lists");

        // The guesses meet the tombstones a moment before they meet the old lists.
        sim.latency_from(2, 0, Duration::from_millis(50)..Duration::from_millis(60));
        sim.latency_from(2, 1, Duration::from_millis(50)..Duration::from_millis(60));
        heal(&sim).await;
        for to in [0, 1] {
            sim.latency_from(2, to, Duration::from_millis(1)..Duration::from_millis(3));
        }
        let lengths = run_on_all(&nodes[2], &["LLEN", "KEY"]).await;
        assert!(!lengths.contains(&Reply::Integer(2)), "an old list has returned: {lengths:?}");
    });
}

#[test]
fn what_a_lone_node_sets_replaces_the_earlier_value() {
    crate::seeds([0]).run(async |sim| {
        let values = after_commands_at_a_lone_node(sim, &[&["SET", "KEY", "new"]], &["GET", "KEY"]).await;
        assert_eq!(values, vec![Reply::text("new"); KEYS]);
    });
}

#[test]
fn a_map_that_refuses_in_gaps_never_calls_a_value_absent_and_refuses_nothing_after_single_crashes() {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(5, app).await;
        add_to_all(&nodes[0], "wallets", BALANCE).await;
        let strict = |name| nodes[0].map::<str, u64>(name).refusing_in_gaps().timeout(Duration::from_secs(30));
        let read = async |name| join_all(keys().map(async |key| strict(name).get(&key).await)).await;

        for number in [4, 3] {
            sim.kill(number).await;
            sim.settled().await;
        }
        assert_eq!(read("empty").await, vec![Ok(None); KEYS]);

        cut(&sim, &[0], &[1, 2]).await;
        let answers = read("wallets").await;
        let found = Ok(Some(BALANCE));
        let refused = Err(MapError::MayBeMissing);
        assert!(answers.contains(&found) && answers.contains(&refused), "{answers:?}");
        assert!(answers.iter().all(|answer| [&found, &refused].contains(&answer)), "{answers:?}");

        heal(&sim).await;
        assert_eq!(read("empty").await, vec![Ok(None); KEYS]);
    });
}

#[test]
fn each_key_that_both_sides_have_written_counts_as_one_lost_write() {
    crate::seeds([0]).run(async |sim| {
        let stores = Stores::start(&sim, 4, Store::default).await;
        run_on_all(&sim.node(0), &["SET", "KEY", "before"]).await;
        cut(&sim, &[0, 1], &[2, 3]).await;
        run_on_all(&sim.node(0), &["SET", "KEY", "one"]).await;
        run_on_all(&sim.node(2), &["SET", "KEY", "other"]).await;
        for key in keys() {
            sim.node(0).map::<str, u64>("of one side").put(&key, &1).await.unwrap();
        }
        heal(&sim).await;
        assert_eq!((0..4).map(|number| stores.of(number).lost_writes()).sum::<u64>(), KEYS as u64);
    });
}

#[test]
fn a_lost_write_counts_although_its_owner_still_heard_the_other_side_of_a_one_way_cut() {
    crate::seeds([0]).run(async |sim| {
        let stores = Stores::start(&sim, 3, Store::default).await;
        let contested = key_held_by(&sim, [0, 2]);
        let of_lone_node = key_held_by(&sim, [2, 0]);
        let map = |number| sim.node(number).map::<str, u64>("values");
        map(0).put(&contested, &1).await.unwrap();
        map(2).put(&of_lone_node, &1).await.unwrap();
        tokio::time::sleep(Duration::from_secs(1)).await;

        sim.cut_one_way(0, 2);
        sim.cut_one_way(1, 2);
        map(0).put(&contested, &2).await.expect("n1 takes a spare copy");
        // The copy of this write reaches n0, whatever its caller hears.
        _ = map(2).put(&of_lone_node, &2).await;
        tokio::time::sleep(Duration::from_secs(15)).await;
        map(2).put(&contested, &3).await.expect("n2 has taken all keys");
        heal(&sim).await;

        assert_eq!(map(0).get(&contested).await, Ok(Some(3)));
        assert_eq!((0..3).map(|number| stores.of(number).lost_writes()).sum::<u64>(), 1);
    });
}

/// A key with this owner and this node for its copy.
fn key_held_by(sim: &Sim, numbers: [usize; 2]) -> String {
    let node = sim.node(0);
    let view = node.view();
    let ids = numbers.map(|number| sim.node(number).id());
    let is_held = |key: &String| view.ring().owners(node.hash(key.as_bytes()), 2).iter().map(|owner| owner.id).eq(ids);
    (0..1_000).map(|number| format!("k{number}")).find(is_held).expect("each pair of nodes holds some keys")
}

#[test]
fn the_last_owner_leaves_a_gap_behind() {
    crate::seeds([0]).run(async |sim| {
        let stores = Stores::start(&sim, 2, Store::default).await;
        run_on_all(&sim.node(0), &["SET", "KEY", "1"]).await;
        sim.node(1).cordon(true).await;
        sim.eventually("n1 has handed over", async || stores.of(1).is_empty()).await;
        sim.settled().await;
        sim.leave(0).await;
        sim.node(1).uncordon().await;
        sim.settled().await;
        assert_eq!(stores.of(1).gap_members(), ["n0"]);
    });
}

#[test]
fn a_transaction_that_builds_on_a_missing_value_gives_way_as_a_whole() {
    crate::seeds([0]).run(async |sim| {
        let node = &sim.start(3, app).await[0];
        let pairs = || keys().map(|key| [format!("{{{key}}}string"), format!("{{{key}}}hash")]);
        let write_pairs = async |value: &str| {
            for [string, hash] in pairs() {
                ask_together(node, &[&["SET", &string, value], &["HSET", &hash, "field", value]]).await.unwrap();
            }
        };
        write_pairs("before").await;
        cut(&sim, &[0], &[1, 2]).await;
        write_pairs("alone").await;
        heal(&sim).await;
        for [string, hash] in pairs() {
            let found = ask_together(node, &[&["GET", &string], &["HGET", &hash, "field"]]).await.unwrap();
            assert_eq!(found[0], found[1]);
        }
    });
}
