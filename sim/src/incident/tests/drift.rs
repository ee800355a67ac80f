//! Machines whose clocks run too fast or too slow.

use std::time::Duration;

use super::*;

#[test]
fn the_timers_of_a_node_follow_its_drifting_clock() {
    let ending = run_quietly(0, async |sim| {
        let script =
            Script::parse("plan 2 ; nodes 3 ; at 0s clock n1 drift=-10% ; at 0s clock n2 drift=100000ppm").unwrap();
        let stage = Stage { sim };
        stage.start(&script, |_, builder| builder.start()).await;
        stage.play(&script).await;
        for (node, expected_ms) in [11_000, 9_000, 9_900].into_iter().enumerate() {
            let began = stage.now();
            let sleeping = stage.sim.spawn_on(node, async { tokio::time::sleep(Duration::from_millis(9_900)).await });
            sleeping.await.unwrap();
            let took = stage.now() - began;
            assert!(took.as_millis().abs_diff(expected_ms) < 20, "{took:?} at the node {node}");
        }
    });
    assert_eq!(ending.panic, None);
}
