//! The address that a node advertises: it finds one on the route to its seeds, and changes it on request, or because the machine got
//! another one (from DHCP, say).

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use tokio::sync::oneshot;

use super::seeds::Seeds;
use super::{Host, StartError};
use crate::gossip::ControlRequest;
use crate::log_event;
use crate::telemetry::event_log::tell_user;
use crate::transport::families::{explain_seeds, reaches};
use crate::transport::system::System;

/// How often the node checks that the machine still has the advertised address.
const CHECK_EVERY: Duration = Duration::from_secs(5);
/// How long a node that starts waits for a seed with a route. DNS servers may remember for 30 s that a name did not exist.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(60);
/// How long it pauses between two attempts.
const ROUTE_RETRY_AFTER: Duration = Duration::from_secs(2);

/// The address of this machine on the route to the seeds, for a node that listens on all addresses. While seeds cannot be
/// resolved, the members that the node has `remembered` stand in for them.
pub(super) async fn address_towards_seeds(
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
    let outside = routes.iter().find(|address| !address.is_loopback());
    outside.or(routes.first().filter(|_| is_complete)).copied()
}

impl Host {
    pub async fn advertise(&self, address: IpAddr) -> Result<(), StartError> {
        let at = |port: u16| SocketAddr::new(address, port);
        let gossip = at(self.gossip_address().port());
        let calls = at(self.calls_address().port());
        if address.is_unspecified() {
            return Err(StartError::Unspecified(gossip));
        }
        if gossip == self.gossip_address() {
            return Ok(());
        }
        self.0.calls.move_to(gossip);
        let (done, applied) = oneshot::channel();
        self.ask(ControlRequest::Move([gossip, calls], done)).await;
        // If the node has ended, there is no answer and nothing to advertise.
        _ = applied.await;
        Ok(())
    }
}

/// Follows the machine's own address for as long as the node advertises one of them. If the node advertises the
/// address of a router, only the operator can change it.
pub(crate) async fn follow_address(node: Host) {
    let mut was_local = false;
    loop {
        let advertised = node.gossip_address().ip();
        if node.0.calls.clock.system().has_address(advertised) {
            was_local = true;
        } else if was_local && let Some(address) = outgoing_address(&node) {
            log_event!(node.log(), WARN, %advertised, %address, "this machine has lost the advertised address; advertising its new one");
            if let Err(problem) = node.advertise(address).await {
                log_event!(node.log(), WARN, %problem, "cannot advertise the new address of this machine");
            }
        }
        tokio::select! {
            biased;
            () = tokio::time::sleep(CHECK_EVERY) => {}
            () = node.0.gossip.inbox.closed() => return,
        }
    }
}

/// The local address that this machine uses to reach other members. Sends nothing.
fn outgoing_address(node: &Host) -> Option<IpAddr> {
    let view = node.view();
    let own = node.gossip_address();
    let others = view.members().map(|member| member.record.profile().gossip);
    let mut others = others.filter(|other| *other != own && other.is_ipv4() == own.is_ipv4());
    others.find_map(|other| local_address_for(node.0.calls.clock.system().as_ref(), other))
}

fn local_address_for(system: &dyn System, other: SocketAddr) -> Option<IpAddr> {
    system.address_towards(other).filter(|local| !local.is_loopback() || other.ip().is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transport::system::OperatingSystem;

    #[test]
    fn loopback_is_advertised_only_if_all_seeds_are_on_this_machine() {
        let here = IpAddr::from([127, 0, 0, 1]);
        let outside = IpAddr::from([10, 0, 0, 7]);
        assert_eq!(choose_route(&[here, outside], false), Some(outside));
        assert_eq!(choose_route(&[here], false), None);
        assert_eq!(choose_route(&[here], true), Some(here));
    }

    #[test]
    fn the_loopback_address_is_local_and_reaches_itself() {
        let here = IpAddr::from([127, 0, 0, 1]);
        let elsewhere = IpAddr::from([192, 0, 2, 1]);
        assert_eq!([here, elsewhere].map(|address| OperatingSystem.has_address(address)), [true, false]);
        assert_eq!(local_address_for(&OperatingSystem, SocketAddr::new(here, 9)), Some(here));
    }
}
