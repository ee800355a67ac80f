//! Finds the address on the route to the seeds, for a node that starts on all addresses without `--advertise`.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use swimring_proto::guessed_address::is_link_local;

use crate::host::StartError;
use crate::host::seeds::Seeds;
use crate::os::system::System;
use crate::telemetry::event_log::tell_user;
use crate::transport::families::{explain_seeds, reaches};

/// How long a node that starts waits for a seed with a route. DNS servers may remember for 30 s that a name did not exist.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long it pauses between two attempts.
const ROUTE_RETRY_AFTER: Duration = Duration::from_secs(2);

/// The address of this machine on the route to the seeds, for a node that listens on all addresses. While seeds cannot be
/// resolved, the members that the node has `remembered` stand in for them.
pub(in crate::host) async fn address_towards_seeds(
    system: &dyn System,
    seeds: &mut Seeds,
    remembered: &[SocketAddr],
) -> Result<IpAddr, StartError> {
    let Ok(address) = tokio::time::timeout(ROUTE_TIMEOUT, wait_for_route(system, seeds, remembered)).await else {
        return Err(StartError::NoRoute { why: why_no_route(seeds) });
    };
    if address.is_loopback()
        && let Some(seed) = seeds.first_not_written_as_local()
    {
        return Err(StartError::NoRoute { why: format!("this machine resolves {seed} to a loopback address") });
    }
    tracing::info!(%address, "advertising the address of this machine on the route to its seeds");
    Ok(address)
}

async fn wait_for_route(system: &dyn System, seeds: &mut Seeds, remembered: &[SocketAddr]) -> IpAddr {
    let mut announced = String::new();
    loop {
        seeds.begin_round();
        let mut is_over = false;
        while !is_over {
            is_over = seeds.advance_round().await;
            let is_complete = is_over && seeds.failure().is_none();
            let mut addresses = seeds.addresses();
            if is_over && !is_complete {
                addresses.extend(remembered);
            }
            let reached = addresses.into_iter().filter(|seed| reaches(seeds.local(), *seed));
            let routes: Vec<IpAddr> = reached.filter_map(|seed| system.address_towards(seed)).collect();
            if let Some(address) = choose_route(&routes, is_complete) {
                return address;
            }
            let why = why_no_route(seeds);
            if why != announced {
                announce_wait(&why);
                announced = why;
            }
        }
        tokio::time::sleep(ROUTE_RETRY_AFTER).await;
    }
}

fn why_no_route(seeds: &Seeds) -> String {
    if let Some(mismatch) = explain_seeds(seeds.local(), &seeds.addresses()) {
        return mismatch;
    }
    match seeds.failure() {
        Some(failure) => failure,
        None if seeds.addresses().is_empty() => "their lookup has not ended".into(),
        None => "this machine has no route to any of them".into(),
    }
}

/// A program without a log would seem to hang: it has no node to ask yet. Failing at once would stop nodes whose
/// DNS records appear only after they start.
fn announce_wait(why: &str) {
    let seconds = ROUTE_TIMEOUT.as_secs();
    let text = format!("waiting for up to {seconds} s until the seeds show which address to advertise ({why})");
    tell_user(&text);
}

/// Chooses among the local addresses on the routes to the seeds. A machine may resolve its own name to a loopback address, so such an
/// address counts only if all seeds are known, and none is elsewhere.
fn choose_route(routes: &[IpAddr], is_complete: bool) -> Option<IpAddr> {
    let outside = routes.iter().filter(|address| !address.is_loopback());
    let best = outside.min_by_key(|address| is_link_local(**address));
    best.or(routes.first().filter(|_| is_complete)).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn loopback_is_advertised_only_if_all_seeds_are_on_this_machine() {
        let here = IpAddr::from([127, 0, 0, 1]);
        let outside = IpAddr::from([10, 0, 0, 7]);
        assert_eq!(choose_route(&[here, outside], false), Some(outside));
        assert_eq!(choose_route(&[here], false), None);
        assert_eq!(choose_route(&[here], true), Some(here));
    }

    #[test]
    fn a_link_local_address_is_the_last_resort() {
        let [link_local, global] = ["fe80::7", "fd00::7"].map(|text| text.parse().unwrap());
        assert_eq!(choose_route(&[link_local, global], true), Some(global));
        assert_eq!(choose_route(&[link_local], true), Some(link_local));
    }
}
