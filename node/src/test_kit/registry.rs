//! The simulated service registry, in which nodes discover their seeds.

use std::sync::Weak;

use super::incident::script::Cluster;
use super::world::{Shared, seed_of};

/// How the [discovery](super::Sim::use_discovery) of seeds fails.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum DiscoveryFault {
    /// The registry answers with an error.
    Error,
    /// The registry never answers.
    Hangs,
    /// The registry lists these nodes, whether they run or not. The list may be empty.
    Lists(Vec<usize>),
}

/// What the registry answers. Without a fault, it lists the nodes that run in the cluster.
pub(super) async fn list_seeds(shared: Weak<Shared>, cluster: Cluster) -> Result<Vec<String>, &'static str> {
    let shared = shared.upgrade().ok_or("the test is over")?;
    let fault = shared.lock().discovery_fault.clone();
    let numbers = match fault {
        None => shared.lock().running_in(cluster),
        Some(DiscoveryFault::Lists(numbers)) => numbers,
        Some(DiscoveryFault::Error) => return Err("the registry is unavailable"),
        Some(DiscoveryFault::Hangs) => std::future::pending().await,
    };
    Ok(numbers.into_iter().map(seed_of).collect())
}
