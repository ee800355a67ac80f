//! The same seed does the same again, and a failure says how.

use std::cell::Cell;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::Command;
use std::time::Duration;

use swimring::test_kit::Sim;
use swimring::{CallRequest, Map, Request, handler};

use super::app;

/// Runs the failing test in a process of its own. Returns what it has said.
fn fail(seed: Option<&str>) -> String {
    let mut command = Command::new(std::env::current_exe().expect("the test has a path"));
    command.args(["--ignored", "--exact", "sessions_without_copies", "--nocapture"]);
    match seed {
        Some(seed) => command.env("SWIMRING_TEST_SEED", seed),
        None => command.env_remove("SWIMRING_TEST_SEED"),
    };
    let output = command.output().expect("it runs");
    assert!(!output.status.success());
    String::from_utf8(output.stderr).expect("it prints text")
}

#[test]
fn a_failure_names_its_seed_and_fails_again_in_the_same_way() {
    let report = |said: &str| said[said.find("\nseed ").expect("the seed is named")..].to_owned();
    let first = report(&fail(None));
    for part in ["seed 3 failed after ", " s  kill n4\n", " s  partition [0, 1] from [2, 3]\n", " s  restart n4\n"] {
        assert!(first.contains(part), "{part:?} is not in {first}");
    }
    let command = first.lines().find_map(|line| line.strip_prefix("run it again: ")).expect("a command is printed");
    assert!(command.starts_with("SWIMRING_TEST_SEED=3 cargo test "), "{command}");
    assert!(command.ends_with(" sessions_without_copies -- --exact"), "{command}");
    assert_eq!(report(&fail(Some("3"))), first);
}

#[test]
fn the_same_seed_sends_the_same_packets_under_all_kinds_of_faults() {
    crate::seeds([7]).twice().run(async |sim| {
        let nodes = sim.start(4, app).await;
        sim.lose(0.05);
        sim.latency(Duration::from_millis(2)..Duration::from_millis(9));
        let writers = nodes.iter().enumerate().map(|(writer, node)| {
            let counts: Map<str, usize> = node.map("counts");
            tokio::spawn(async move {
                for n in 0..60 {
                    _ = counts.put(&format!("{}", (n + writer) % 7), &n).await;
                }
            })
        });
        let writers: Vec<_> = writers.collect();
        tokio::time::sleep(Duration::from_millis(300)).await;
        sim.kill(3).await;
        sim.cut_one_way(0, 1);
        sim.pause(2);
        tokio::time::sleep(Duration::from_secs(10)).await;
        sim.resume(2);
        sim.restart_without_state(3).await;
        sim.heal();
        sim.settled().await;
        for writer in writers {
            writer.await.unwrap();
        }
    });
}

#[test]
fn an_application_with_random_numbers_of_its_own_is_found() {
    let answer = handler(async |_: Request| {
        let mut length = [0; 2];
        getrandom::fill(&mut length).unwrap();
        Ok(vec![0; u16::from_le_bytes(length).into()].into())
    });
    let seed = Cell::new(0);
    let test = async |sim: Sim| {
        seed.set(sim.seed());
        let answer = answer.clone();
        let nodes = sim.start(2, move |builder| app(builder).service("random", answer.clone())).await;
        for key in 0..8 {
            _ = nodes[0].call(CallRequest::new("random", format!("{key}"), "")).await;
        }
    };
    let panic = catch_unwind(AssertUnwindSafe(|| crate::seeds([1]).twice().run(test))).expect_err("the runs differ");
    let message = panic.downcast_ref::<String>().expect("the panic has a message");
    assert!(message.starts_with(&format!("two runs with seed {} differ: after ", seed.get())), "{message}");
}
