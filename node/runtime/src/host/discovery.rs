//! Finds the addresses that a node asks to join its cluster: its seeds, or the members that it remembers.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use swimring_membership::Phase;
use swimring_proto::view::View;
use tokio::task::JoinSet;

use super::Host;
use crate::gossip::{ControlRequest, address_list};
use crate::telemetry::metrics;
use crate::transport::families::{reachable, seeds_to_ask};

/// How long a node without seeds looks for members that it remembers. One that is alive answers within a second.
const FOUND_WITHIN: Duration = Duration::from_secs(20);
/// How often seeds that were given as host names are resolved again.
const RESOLVE_EVERY: Duration = Duration::from_secs(10);
/// How long to wait for the next lookup before the seeds found so far are used.
const LOOKUP_PATIENCE: Duration = Duration::from_secs(1);

/// Lets a node without seeds look for the members of its last cluster first. If it began a cluster of its own at once, it would report
/// values as missing that those members have.
async fn find_members(node: Host, remembered: Vec<SocketAddr>) {
    if !remembered.is_empty() {
        tracing::warn!(
            members = address_list(&remembered),
            "this node has no seed: it looks for the members that its state directory remembers, and begins a cluster of its own if none \
             of them answers within {} s; give all nodes the same seeds",
            FOUND_WITHIN.as_secs()
        );
        node.ask(ControlRequest::Seeds(remembered)).await;
        let has_joined =
            |view: &View| view.member(view.me().node).is_some_and(|own| own.record.phase() != Phase::Joining);
        _ = tokio::time::timeout(FOUND_WITHIN, node.wait_for(has_joined)).await;
    }
    node.ask(ControlRequest::Seeds(Vec::new())).await;
}

/// Resolves the seeds every 10 s for as long as the node runs, because DNS answers change.
pub(super) async fn discover(node: Host, local: SocketAddr, seeds: Vec<String>, remembered: Vec<SocketAddr>) {
    if seeds.is_empty() {
        return find_members(node, remembered).await;
    }
    // The last successful lookup of each seed, and the last error that was logged for each, to log it only once.
    let mut known: BTreeMap<String, Vec<SocketAddr>> = BTreeMap::new();
    let mut logged: BTreeMap<String, String> = BTreeMap::new();
    let mut last = Vec::new();
    loop {
        // Look up all seeds at once, so that a slow name does not delay the others.
        let mut lookups = JoinSet::new();
        for seed in seeds.clone() {
            let found = node.0.calls.clock.system().resolve(&seed);
            lookups.spawn(async move { (seed, found.await) });
        }
        loop {
            let is_last = match tokio::time::timeout(LOOKUP_PATIENCE, lookups.join_next()).await {
                Ok(Some(Ok((seed, Ok(addresses))))) => {
                    if logged.remove(&seed).is_some() {
                        tracing::info!(event = "seed_known", seed, "the seed can be resolved again");
                    }
                    known.insert(seed, reachable(local, addresses));
                    continue;
                }
                Ok(Some(Ok((seed, Err(problem))))) => {
                    metrics::finding("seed_unknown");
                    let problem = problem.to_string();
                    if logged.get(&seed) != Some(&problem) {
                        tracing::warn!(event = "seed_unknown", seed, problem, "cannot resolve the seed; trying again");
                        logged.insert(seed, problem);
                    }
                    continue;
                }
                Ok(Some(Err(_))) => continue,
                Ok(None) => true,
                Err(_) => false,
            };
            let found = known.values().flatten().copied().collect();
            let mut found = seeds_to_ask(local, node.gossip_address(), found);
            found.sort();
            found.dedup();
            if found != last {
                node.ask(ControlRequest::Seeds(found.clone())).await;
                last = found;
            }
            if is_last {
                break;
            }
        }
        tokio::select! {
            biased;
            () = tokio::time::sleep(RESOLVE_EVERY) => {}
            () = node.0.gossip.inbox.closed() => return,
        }
    }
}
