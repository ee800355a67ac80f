//! Clients whose commands and replies exceed the pool of their node take turns, and only one that has stopped is dropped.

use futures_util::future::join_all;
use swimring::Store;
use swimring::proto::redis::reply::Reply;
use swimring::test_kit::Sim;
use swimring_values::store::turns;
use tokio::time::sleep;

use crate::Stores;
use crate::majority::SECOND;
use crate::room::{Client, MODES, has_code};

/// Its pool has 800 KiB.
const BUDGET: usize = 8 << 20;
const VALUE_BYTES: usize = 600_000;

fn budgeted() -> Store {
    Store::with_memory(BUDGET)
}

async fn with_large_value(sim: &Sim) -> Reply {
    let value = "v".repeat(VALUE_BYTES);
    assert_eq!(Client::of(sim, 0).run(&["SET", "large", &value]).await, Reply::ok());
    Reply::text(value)
}

#[test]
fn many_readers_and_writers_of_a_large_value_take_turns_beside_a_modest_client() {
    for mode in MODES {
        crate::seeds([0]).run(async |sim| {
            let stores = Stores::start_with(&sim, 3, budgeted, mode).await;
            let expected = with_large_value(&sim).await;
            let value = "v".repeat(VALUE_BYTES);
            let greedy = async |number: usize| {
                let mut client = Client::of(&sim, number % 3);
                assert!(client.run(&["GET", "large"]).await == expected);
                assert_eq!(client.run(&["SET", "large", &value]).await, Reply::ok());
            };
            let modest = async {
                let mut client = Client::of(&sim, 0);
                loop {
                    let began = sim.elapsed();
                    assert!(matches!(client.run(&["INCR", "count"]).await, Reply::Integer(_)));
                    assert!(sim.elapsed() - began < SECOND / 2, "it has waited for a permit");
                    let taken = stores.of(0).memory_use().clients;
                    assert!(taken < 12 * VALUE_BYTES as u64, "more than one request of each stage: {taken}");
                    sleep(SECOND / 1_000).await;
                }
            };
            tokio::select! {
                biased;
                _ = join_all((0..30).map(greedy)) => {}
                () = modest => {}
            }
        });
    }
}

#[test]
fn scripts_with_long_replies_take_turns_and_write_once() {
    crate::seeds([0]).run(async |sim| {
        let stores = Stores::start(&sim, 3, budgeted).await;
        let value = "v".repeat(300_000);
        Client::of(&sim, 0).run(&["SET", "{tag}large", &value]).await;
        let script = "redis.call('INCR', KEYS[2]) return redis.call('GET', KEYS[1])";
        let command = ["EVAL", script, "2", "{tag}large", "{tag}count"];
        let mut stalled = Vec::from_iter((0..20).map(|_| Client::of(&sim, 0)));
        for client in &mut stalled {
            client.connection.send(&[&command]).await.expect("the connection is open");
        }
        sleep(SECOND).await;
        let taken = stores.of(0).memory_use().clients;
        assert!(taken < 5_000_000, "the node holds the replies of all: {taken}");

        let replies = join_all(stalled.iter_mut().map(|client| client.connection.receive())).await;
        assert!(replies.into_iter().all(|reply| reply.is_ok_and(|reply| reply.bytes() == value.len())));
        assert_eq!(Client::of(&sim, 0).run(&["GET", "{tag}count"]).await, Reply::text("20"));
    });
}

#[test]
fn a_client_that_has_stopped_reading_is_dropped_only_once_another_one_needs_its_memory() {
    crate::seeds([0]).run(async |sim| {
        Stores::start(&sim, 3, budgeted).await;
        let expected = with_large_value(&sim).await;
        let mut stalled = Client::of(&sim, 0);
        let pause = async |client: &mut Client| {
            client.connection.send(&[&["MGET", "large", "large"]]).await.expect("the connection is open");
            sleep(10 * SECOND).await;
        };
        pause(&mut stalled).await;
        assert!(stalled.connection.receive().await.is_ok());

        pause(&mut stalled).await;
        assert!(Client::of(&sim, 0).run(&["GET", "large"]).await == expected);
        assert!(stalled.connection.receive().await.is_err());
    });
}

#[test]
fn a_client_that_pauses_within_a_long_transaction_holds_up_no_large_write() {
    crate::seeds([0]).run(async |sim| {
        Stores::start(&sim, 3, budgeted).await;
        let value = "v".repeat(200_000);
        let mut slow = Client::of(&sim, 0);
        slow.pipeline(&[&["MULTI"], &["SET", "slow", &value]]).await;
        let began = sim.elapsed();
        assert_eq!(Client::of(&sim, 0).run(&["SET", "quick", &value]).await, Reply::ok());
        assert!(sim.elapsed() - began < SECOND);
        sleep(10 * SECOND).await;
        assert_eq!(slow.run(&["EXEC"]).await, Reply::Array(vec![Reply::ok()]));
    });
}

#[test]
fn a_reply_that_would_exceed_the_budget_is_refused_before_it_is_built() {
    crate::seeds([0]).run(async |sim| {
        Stores::start(&sim, 3, budgeted).await;
        let mut client = Client::of(&sim, 0);
        client.run(&["SET", "{tag}large", &"v".repeat(VALUE_BYTES)]).await;
        let reads = [&["GET", "{tag}large"][..]; 40];
        let replies = client.transaction(&[&reads[..], &[&["SET", "{tag}other", "1"]]].concat()).await;
        assert!(matches!(&replies, Reply::Array(all) if all.iter().all(|reply| has_code(reply, "OOM"))));
        assert_eq!(client.run(&["EXISTS", "{tag}other"]).await, Reply::Integer(0));

        let replies = client.pipeline(&reads).await;
        assert!(replies.iter().all(|reply| reply.bytes() == VALUE_BYTES), "a pipeline can run in parts");

        client.run(&["SET", "{tag}page", &"p".repeat(4_000)]).await;
        let replies = client.transaction(&vec![&["STRLEN", "{tag}page"][..]; 5_000]).await;
        assert!(replies == Reply::Array(vec![Reply::Integer(4_000); 5_000]), "only what a reply shows counts");
    });
}

#[test]
fn very_long_requests_wait_for_the_turn_of_another_node_and_a_write_that_cannot_fit_is_refused() {
    const MIB: usize = 1 << 20;
    /// Such a turn would expire after 15 s.
    const OTHER_BYTES: usize = 90 * MIB;
    crate::seeds([0]).run(async |sim| {
        let stores = Stores::start_with(&sim, 3, || Store::with_memory(24 * MIB), MODES[0]).await;
        let value = "v".repeat(3 * MIB);
        for command in [&["SET", "large", &value][..], &["GET", "large"]] {
            let turn = turns::take_if_needed(Some(&stores.of(1)), OTHER_BYTES).await.expect("no other request waits");
            let began = sim.elapsed();
            let end_turn = async {
                sleep(5 * SECOND).await;
                drop(turn);
            };
            let run = async { (Client::of(&sim, 0).run(command).await, sim.elapsed() - began) };
            let ((), (reply, took)) = tokio::join!(end_turn, run);
            assert!(reply == Reply::ok() || reply.bytes() == value.len(), "{reply:?}");
            assert!((5 * SECOND..10 * SECOND).contains(&took), "{} took {took:?}", command[0]);
        }
        let refusal = Client::of(&sim, 0).run(&["SET", "large", &"v".repeat(14_000_000)]).await;
        assert!(has_code(&refusal, "OOM"), "{refusal:?}");
    });
}
