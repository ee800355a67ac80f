//! Under the majority rule, keys wait for empty and old directories, and files that the cluster has overruled are kept.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use swimring::test_kit::{Sim, driven};
use swimring::{MapError, Swimring};
use tokio::time::sleep;

use super::epochs::{crash_all_and_restart, problems, saving, start, syncing};
use super::majority::{KEYS, SECOND, assert_all_there, numbers, read_all, write_all};

/// The files that a node has set aside, under their original names.
fn set_aside(sim: &Sim, number: usize) -> BTreeMap<String, Vec<u8>> {
    let files = sim.saved_files(number).into_iter();
    files.filter_map(|(name, bytes)| Some((name.split_once(".aside-")?.0.into(), bytes))).collect()
}

async fn reports(node: &Swimring, kind: &str) -> bool {
    problems(node).await.iter().any(|found| found == kind)
}

async fn assert_some_wait_and_others_are(node: &Swimring, value: u64) {
    let found = read_all(node).await;
    assert!(found.contains(&Err(MapError::MayBeMissing)));
    assert!(found.iter().all(|found| found.is_err() || *found == Ok(Some(value))), "{found:?}");
}

#[test]
fn keys_wait_for_late_volumes_also_after_a_second_start_without_them() {
    crate::seeds([0]).run(async |sim| {
        start(&sim, 3, syncing).await;
        join_all([0, 1, 2].map(|number| sim.kill(number))).await;
        let volumes = [0, 1].map(|number| sim.saved_files(number));
        for number in [0, 1] {
            sim.replace_saved_files(number, BTreeMap::new());
        }
        for _ in 0..2 {
            let node = crash_all_and_restart(&sim, &[0, 1, 2]).await;
            sim.settled().await;
            assert_some_wait_and_others_are(&node, 1).await;
        }
        for (number, volume) in volumes.into_iter().enumerate() {
            sim.kill(number).await;
            sim.replace_saved_files(number, volume);
            sim.restart(number).await;
            sim.settled().await;
        }
        assert_all_there(&sim.node(2)).await;
        assert!(!reports(&sim.node(2), "files_set_aside").await);
    });
}

#[test]
fn a_snapshot_that_only_an_absent_node_can_recognise_makes_that_node_keep_its_files() {
    crate::seeds([0]).run(async |sim| {
        let nodes = sim.start(3, syncing).await;
        sleep(SECOND).await;
        let snapshots = [0, 1, 2].map(|number| sim.saved_files(number));
        numbers(&nodes[0]).put("the only key", &1).await.unwrap();
        sleep(SECOND).await;
        let has_key = |number: &usize| {
            sim.saved_files(*number).values().any(|file| file.windows(12).any(|bytes| bytes == b"the only key"))
        };
        let (holders, others): (Vec<usize>, Vec<usize>) = (0..3).partition(has_key);
        let [restored, intact] = holders[..] else { panic!("a key has two holders") };

        join_all([0, 1, 2].map(|number| sim.kill(number))).await;
        sim.replace_saved_files(restored, snapshots[restored].clone());
        let node = crash_all_and_restart(&sim, &[restored, others[0]]).await;
        sim.settled().await;
        assert_eq!(numbers(&node).get("the only key").await, Ok(None));

        let files = sim.saved_files(intact);
        sim.restart(intact).await;
        sim.eventually("status tells", async || reports(&node, "files_set_aside").await).await;
        let kept = set_aside(&sim, intact);
        assert!(files.iter().all(|(name, bytes)| kept.get(name) == Some(bytes)));
    });
}

#[test]
fn a_node_that_was_given_up_sets_its_files_aside_once_and_waits_at_the_limit() {
    crate::seeds([0]).run(async |sim| {
        start(&sim, 3, saving).await;
        sleep(SECOND).await;
        let node = crash_all_and_restart(&sim, &[1, 2]).await;
        sim.settled().await;
        assert_some_wait_and_others_are(&node, 1).await;
        assert!(driven::values::resume(&node));
        sim.settled().await;

        let own = sim.saved_files(0);
        let earlier = (1..=8).map(|set| (format!("x.00000001.0000000000000000.values.aside-{set}"), vec![0]));
        sim.replace_saved_files(0, own.clone().into_iter().chain(earlier).collect());
        sim.restart(0).await;
        sim.eventually("the limit is reached", async || reports(&node, "not_saved").await).await;

        let mut files = sim.saved_files(0);
        files.retain(|name, _| !name.contains(".aside-"));
        sim.replace_saved_files(0, files);
        sim.eventually("it saves again", async || !reports(&node, "not_saved").await).await;
        let kept = set_aside(&sim, 0);
        assert!(own.iter().all(|(name, bytes)| kept.get(name) == Some(bytes)));

        sim.kill(0).await;
        sim.restart(0).await;
        sim.settled().await;
        assert_eq!(set_aside(&sim, 0), kept);
        assert!(reports(&node, "files_set_aside").await);
    });
}

#[test]
fn a_reset_behind_a_partition_gives_way_to_the_majority_even_after_a_restart() {
    crate::seeds([0]).run(async |sim| {
        let nodes = start(&sim, 3, syncing).await;
        sim.partition(&[0, 1], &[2]);
        sleep(30 * SECOND).await;
        assert!(write_all(&nodes[0], 2).await.iter().all(Result::is_ok));
        assert!(nodes[2].reset_majority().await);
        sim.eventually("the reset node serves", async || write_all(&nodes[2], 3).await.iter().any(Result::is_ok)).await;
        let files_of_reset = sim.saved_files(2);

        sim.heal();
        sim.settled().await;
        assert_eq!(read_all(&nodes[2]).await, vec![Ok(Some(2)); KEYS as usize]);
        assert!(reports(&nodes[0], "reset_refused").await);
        assert!(!set_aside(&sim, 2).is_empty());

        sim.kill(2).await;
        sim.replace_saved_files(2, files_of_reset);
        sim.restart(2).await;
        sim.settled().await;
        assert_eq!(read_all(&nodes[0]).await, vec![Ok(Some(2)); KEYS as usize]);
        assert!(!set_aside(&sim, 2).is_empty());
    });
}

#[test]
fn voters_that_return_after_a_reset_give_way_and_keep_their_files() {
    crate::seeds([0]).run(async |sim| {
        let nodes = start(&sim, 3, syncing).await;
        join_all([0, 1].map(|number| sim.kill(number))).await;
        sleep(30 * SECOND).await;
        assert!(nodes[2].reset_majority().await);
        sim.eventually("keys wait, and are given up", async || driven::values::resume(&nodes[2])).await;
        sim.eventually("all keys are served", async || write_all(&nodes[2], 2).await.iter().all(Result::is_ok)).await;

        join_all([0, 1].map(|number| sim.restart(number))).await;
        sim.settled().await;
        assert_eq!(read_all(&sim.node(0)).await, vec![Ok(Some(2)); KEYS as usize]);
        assert_eq!([0, 1, 2].map(|number| set_aside(&sim, number).is_empty()), [false, false, true]);
        assert_eq!(problems(&nodes[2]).await.iter().filter(|kind| *kind == "files_set_aside").count(), 2);
    });
}
