//! How fast virtual time passes. Run by hand, with the command in CONTRIBUTING.md.

use std::time::{Duration, Instant};

use swimring::{CallRequest, Outcome, Request, handler};

use super::app;

/// Passes a minute, and prints how many seconds of a node that took a second.
async fn measure(what: &str, nodes: usize) {
    const MINUTE: Duration = Duration::from_secs(60);
    let begun = Instant::now();
    tokio::time::sleep(MINUTE).await;
    let speed = MINUTE.as_secs_f64() * nodes as f64 / begun.elapsed().as_secs_f64();
    println!("{nodes} nodes, {what}: {speed:.0} node-seconds a second");
}

#[test]
#[ignore = "it only measures"]
fn speed() {
    for count in [5, 15, 30] {
        crate::seeds([1]).run(async |sim| {
            let begun = Instant::now();
            let echo = |builder| app(builder).service("echo", handler(async |request: Request| Ok(request.body)));
            let nodes = sim.start(count, echo).await;
            println!("{count} nodes started in {:.1} s", begun.elapsed().as_secs_f64());
            measure("idle", count).await;
            let calls = tokio::spawn(async move {
                let mut ticks = tokio::time::interval(Duration::from_millis(10));
                for number in 0.. {
                    ticks.tick().await;
                    let node = nodes[number % nodes.len()].clone();
                    tokio::spawn(async move {
                        let response = node.call(CallRequest::new("echo", format!("k{number}"), "x")).await;
                        assert!(matches!(response.outcome, Outcome::Ok(_)));
                    });
                }
            });
            measure("100 calls a second", count).await;
            calls.abort();
        });
    }
}
