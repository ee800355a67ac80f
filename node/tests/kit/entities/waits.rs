//! Waiting for values to change.

use futures_util::future::join_all;
use tokio::time::sleep;

use super::*;

/// What happens to the owner of the key during a wait.
enum Owner {
    Stays,
    IsCordoned,
    Dies,
    Pauses,
}

async fn wait_for_a_second_write(sim: Sim, owner: Owner) {
    let nodes = sim.start(3, app).await;
    let key = key_of(&sim, 2);
    let watcher = map(&sim, 0, "plain");
    let writer = map(&sim, 1, "plain");
    let write = async {
        writer.call(NOTE, &key, &1).await.expect("the first write succeeds");
        sleep(SECOND).await;
        match owner {
            Owner::Stays => {}
            Owner::IsCordoned => nodes[2].cordon(true).await,
            Owner::Dies => sim.kill(2).await,
            Owner::Pauses => sim.pause(2),
        }
        sim.settled().await;
        sleep(SECOND).await;
        writer.call(NOTE, &key, &2).await.expect("the second write succeeds");
        sim.elapsed()
    };
    let (total, written_at) = tokio::join!(watcher.wait_for(ABOVE, &key, &1), write);
    assert_eq!(total, Ok(2));
    let delay = sim.elapsed() - written_at;
    assert!(delay < 50 * MILLISECOND, "the wait ended {delay:?} after the write");
}

#[test]
fn a_wait_ends_as_soon_as_its_condition_holds() {
    crate::seeds([0]).run(async |sim| wait_for_a_second_write(sim, Owner::Stays).await);
}

#[test]
fn a_wait_goes_on_when_its_key_moves() {
    crate::seeds([0]).run(async |sim| wait_for_a_second_write(sim, Owner::IsCordoned).await);
}

#[test]
fn a_wait_goes_on_when_its_owner_dies() {
    crate::seeds([0]).run(async |sim| wait_for_a_second_write(sim, Owner::Dies).await);
}

#[test]
fn a_wait_goes_on_when_its_owner_pauses() {
    crate::seeds([0]).run(async |sim| wait_for_a_second_write(sim, Owner::Pauses).await);
}

#[test]
fn a_watch_has_the_latest_value_and_its_end() {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(2, app).await;
        let numbers: Map<str, u8> = nodes[0].map("numbers").expires_after(2 * SECOND);
        for key in [key_of(&sim, 0), key_of(&sim, 1)] {
            let mut watch = numbers.watch(&key);
            assert_eq!(watch.next().await, Some(Ok(None)));
            assert!(tokio::time::timeout(SECOND, watch.next()).await.is_err(), "nothing has changed");
            numbers.put(&key, &1).await.unwrap();
            assert_eq!(watch.next().await, Some(Ok(Some(1))));
            numbers.put(&key, &2).await.and(numbers.put(&key, &3).await).unwrap();
            assert_eq!(watch.next().await, Some(Ok(Some(3))));
            assert_eq!(tokio::time::timeout(3 * SECOND, watch.next()).await, Ok(Some(Ok(None))), "it has expired");
        }
    });
}

#[test]
fn equal_waits_share_their_calls_and_idle_ones_make_none() {
    crate::seeds([0]).run(async |sim| {
        let runs = std::sync::Arc::new(std::sync::atomic::AtomicU64::new(0));
        let counted = std::sync::Arc::clone(&runs);
        const IS_SET: Method<bool, (), Option<()>> = Method::new("is_set");
        let is_set = move |flag: &bool, ()| {
            counted.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
            flag.then_some(())
        };
        let nodes = sim.start(2, move |builder| builder.reading_method(IS_SET, is_set.clone())).await;
        let key = key_of(&sim, 1);
        let flags = nodes[0].map::<str, bool>("flags");
        let set = async {
            sleep(10 * SECOND).await;
            flags.put(&key, &true).await.unwrap()
        };
        let (waits, _) = tokio::join!(join_all((0..500).map(|_| flags.wait_for(IS_SET, &key, &()))), set);
        assert_eq!(waits, vec![Ok(()); 500]);
        assert_eq!(runs.load(std::sync::atomic::Ordering::Relaxed), 2);
    });
}

#[test]
fn thousands_of_waits_and_a_reader_that_has_stopped_delay_no_leave() {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(3, app).await;
        let tallies = map(&sim, 0, "plain");
        let wait = |key: u64| {
            let tallies = tallies.clone();
            tokio::spawn(async move { tallies.wait_for(ABOVE, &key.to_string(), &0).await })
        };
        let mut waits = (0..5_000).map(wait).collect::<Vec<_>>();
        let mut stopped = tallies.watch(&key_of(&sim, 1));
        assert!(futures_util::FutureExt::now_or_never(stopped.next()).is_none());
        sleep(SECOND).await;
        let leaves = async |node: usize| {
            let begun = sim.elapsed();
            assert!(nodes[node].leave(30 * SECOND).await.is_over() && sim.elapsed() - begun < 2 * SECOND);
        };
        leaves(1).await;
        for (key, wait) in waits.drain(..20).enumerate() {
            tallies.call(NOTE, &key.to_string(), &1).await.unwrap();
            assert_eq!(tokio::time::timeout(SECOND, wait).await.unwrap().unwrap(), Ok(1));
        }
        leaves(0).await;
        assert!(join_all(waits).await.into_iter().all(|ended| ended.unwrap().is_err()), "their node has left");
    });
}

#[test]
fn a_test_with_waits_runs_the_same_way_each_time() {
    crate::seeds([0]).twice().run(async |sim| {
        let nodes = sim.start(3, app).await;
        let tallies = map(&sim, 0, "plain");
        let wait = |number: u32| {
            let tallies = tallies.clone();
            let key = "k".repeat(1 + number as usize % 20);
            tokio::spawn(async move {
                tallies.wait_for(ABOVE, &key, &0).await.unwrap();
                // The order in which they wake shows in the time of the next packet.
                sleep(tallies.call(NOTE, "order", &0).await.unwrap() as u32 * number * MILLISECOND).await;
                tallies.call(NOTE, &key, &0).await.unwrap();
            })
        };
        let waits: Vec<_> = (0..40).map(wait).collect();
        sleep(SECOND).await;
        nodes[1].cordon(true).await;
        for length in 1..=20 {
            tallies.call(NOTE, &"k".repeat(length), &0).await.unwrap();
        }
        assert!(join_all(waits).await.iter().all(Result::is_ok));
    });
}
