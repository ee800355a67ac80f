//! Plans against the application of a test: their impact, their limits, and what a failure leaves behind.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use swimring::test_kit::{self, Faults, Runs, Sim};
use swimring::{Builder, Copies, Map, Store, Swimring};
use tokio::time::sleep;

fn app(builder: Builder) -> Builder {
    builder.store(Store::default())
}

fn cache(node: &Swimring) -> Map<str, u32> {
    node.map("cache").copies(Copies::None).timeout(Duration::from_secs(1))
}

/// Plays a plan under a load of writes.
async fn play(sim: &Sim, plan: &str) {
    sim.start_for(plan, Builder::start).await;
    let load = async {
        for key in 0.. {
            sim.request(async move |node| cache(&node).put(&key.to_string(), &key).await).await;
            sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! {
        biased;
        () = sim.play(plan) => {}
        () = load => {}
    }
}

/// Runs faults beside values without copies. Returns the plan that the failure leaves, after checking its report.
fn shrunk_plan(faults: impl AsyncFn(&Sim)) -> String {
    let failed = catch_unwind(AssertUnwindSafe(|| {
        test_kit::seeds([0]).run(async |sim| {
            let nodes = sim.start(3, app).await;
            for key in 0..30 {
                cache(&nodes[0]).put(&key.to_string(), &key).await.expect("it is stored");
            }
            faults(&sim).await;
            for key in 0..30 {
                let value = cache(&sim.node(0)).get(&key.to_string()).await;
                assert!(value == Ok(Some(key)), "a <value> is gone: seed {}", sim.seed());
            }
        });
    }));
    let message = failed.expect_err("a crash loses values").downcast::<String>().expect("it is formatted");
    let seed = message.rsplit(' ').next().expect("the message ends with it");
    let test = std::thread::current().name().expect("the harness names it").replace(':', "_");
    let path = std::env::current_exe().expect("it runs").with_file_name(format!("swimring-failures/{test}-{seed}"));
    let [plan, page] = ["plan", "html"].map(|extension| {
        let text = std::fs::read_to_string(path.with_extension(extension)).expect("the failure has left it");
        std::fs::remove_file(path.with_extension(extension)).expect("it has just been read");
        text
    });
    assert!(page.contains("a &lt;value&gt; is gone"), "{page}");
    plan
}

#[test]
fn a_deploy_runs_the_shutdown_code_of_the_application_and_fails_no_request() {
    crate::seeds([0]).run(async |sim| {
        let shutdowns = Runs::default();
        let noted = shutdowns.clone();
        sim.on_shutdown(move |number, node| {
            noted.note(format!("node {number}"));
            async move { _ = node.leave(Duration::from_secs(10)).await }
        });
        play(
            &sim,
            "plan 2 ; nodes 2 zone=a ; nodes 1 zone=b ; at 1s deploy zone:a ; expect failed<=0 ; expect operations>=5",
        )
        .await;
        assert_eq!(shutdowns.all(), [("node 0".into(), 1), ("node 1".into(), 1)]);
    });
}

#[test]
#[should_panic(expected = "`expect failed<=0` does not hold")]
fn a_limit_of_the_plan_fails_the_test() {
    test_kit::seeds([0])
        .run(async |sim| play(&sim, "plan 2 ; nodes 2 ; at 0s crash all for 1s ; expect failed<=0").await);
}

#[test]
#[should_panic(expected = "sim.start_for")]
fn options_that_the_nodes_do_not_have_are_not_ignored() {
    test_kit::seeds([0]).run(async |sim| {
        sim.start(1, app).await;
        sim.play("plan 2 ; options --majority").await;
    });
}

#[test]
fn a_failed_test_leaves_the_one_step_that_matters() {
    let plan = "plan 2 ; at 0s pause n1 for 200ms ; then crash n2 for 1s ; then link dup=10% for 1s";
    assert_eq!(shrunk_plan(async |sim| sim.play(plan).await), "plan 2\nat 0s crash n2 for 0s\n");
}

#[test]
fn random_faults_are_shrunk_too() {
    let plan =
        shrunk_plan(async |sim| sim.random_faults(Faults::none().crashes().deploys(), Duration::from_secs(10)).await);
    let lines = Vec::from_iter(plan.lines());
    assert!(matches!(lines[..], ["plan 2 first=n0", step] if step.contains("crash")), "{plan}");
}
