//! Which panics in the tasks of a node fail a test.

use std::time::Duration;

use swimring::test_kit::{self, Sim};
use swimring::{CallRequest, Request, handler};
use swimring_membership::Rng;

/// Runs `work` in a task of a node, and ignores how that ends.
async fn run_in_a_task(sim: Sim, work: fn()) {
    sim.start(1, |builder| builder).await;
    drop(sim.spawn_on(0, async move { work() }));
    tokio::time::sleep(Duration::from_secs(1)).await;
}

/// Fails an assertion in Swimring's own code.
fn panic_in_swimring() {
    Rng::new(0).below(0);
}

#[test]
#[should_panic(expected = "n0 panicked at membership/src/")]
fn a_panic_in_swimring_fails_the_test() {
    test_kit::seeds([0]).run(async |sim| run_in_a_task(sim, panic_in_swimring).await);
}

#[test]
#[should_panic(expected = "panicked at membership/src/")]
fn a_panic_in_swimring_fails_the_test_although_the_node_catches_it() {
    let broken = handler(async |request: Request| {
        panic_in_swimring();
        Ok(request.body)
    });
    test_kit::seeds([0]).run(async |sim| {
        let broken = broken.clone();
        let nodes = sim.start(1, move |builder| builder.service("broken", broken.clone())).await;
        _ = nodes[0].call(CallRequest::new("broken", "key", "")).await;
    });
}

#[test]
fn the_application_may_panic() {
    test_kit::seeds([0]).run(async |sim| {
        let nodes = sim.start(1, |builder| builder).await;
        let on_purpose = sim.spawn_on(0, async { panic!("on purpose") });
        assert!(on_purpose.await.is_err_and(|error| error.is_panic()));
        let by_a_wrong_argument = sim.spawn_on(0, async move { drop(nodes[0].map::<str, u64>("")) });
        assert!(by_a_wrong_argument.await.is_err_and(|error| error.is_panic()));
    });
}

#[test]
#[should_panic(expected = "n0 panicked at node/tests/kit/panics.rs")]
fn a_test_can_deny_the_panics_of_the_application_too() {
    test_kit::seeds([0]).deny_panics().run(async |sim| run_in_a_task(sim, || panic!("a bug")).await);
}
