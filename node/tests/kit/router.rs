//! A node behind a NAT router that drops a mapping after 20 s without a packet.

use std::time::Duration;

use swimring::test_kit::Sim;
use swimring::{CallRequest, Outcome, Preset, Settings, Swimring};

use crate::pair::{Pair, echoing};

const MAPPING_LIFETIME: Duration = Duration::from_secs(20);

/// Starts two nodes. The first is behind the router. Both dial, and keep the connection that the first has opened.
async fn start(sim: &Sim, lifetime: Duration) -> Pair {
    sim.behind_router(0, lifetime);
    let pair = Pair::start(sim, |builder| {
        // Nodes hardly probe, so that only QUIC's keep-alive packets keep the mappings.
        let rarely = Duration::from_secs(60);
        let settings = Settings { probe_period: rarely, probe_period_small: rarely, ..Settings::preset(Preset::Local) };
        echoing(builder).settings(settings)
    })
    .await;
    assert!(call(&pair, &pair.one, &pair.two).await);
    pair
}

async fn call(pair: &Pair, from: &Swimring, to: &Swimring) -> bool {
    let request = CallRequest::new("echo", pair.key_owned_by(to), "x").timeout(Duration::from_secs(1));
    from.call(request).await.outcome == Outcome::Ok("x".into())
}

#[test]
fn connections_through_a_router_survive_a_quiet_period() {
    crate::seeds(0..3).run(async |sim| {
        let pair = start(&sim, MAPPING_LIFETIME).await;
        tokio::time::sleep(MAPPING_LIFETIME * 2).await;
        assert!(call(&pair, &pair.two, &pair.one).await && call(&pair, &pair.one, &pair.two).await);
    });
}

/// Shows that the calls of the other tests depend on a mapping.
#[test]
fn a_router_that_forgets_between_two_keep_alive_packets_loses_a_call() {
    crate::seeds(0..3).run(async |sim| {
        let pair = start(&sim, Duration::from_secs(2)).await;
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert!(!call(&pair, &pair.two, &pair.one).await);
    });
}

#[test]
fn calls_succeed_after_a_router_restart_changes_the_source_port() {
    crate::seeds(0..3).run(async |sim| {
        let pair = start(&sim, MAPPING_LIFETIME).await;
        sim.behind_router(0, MAPPING_LIFETIME);
        assert!(call(&pair, &pair.one, &pair.two).await, "the peer did not accept the node's new port");
        assert!(call(&pair, &pair.two, &pair.one).await);
    });
}
