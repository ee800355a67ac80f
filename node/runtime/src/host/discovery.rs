//! Finds the addresses that a node asks to join its cluster: its seeds, or the members that it remembers.

use std::net::SocketAddr;
use std::time::Duration;

use swimring_membership::Phase;
use swimring_proto::affiliation::Past;
use swimring_proto::eligibility::Reason;
use swimring_proto::view::View;

use super::Host;
use super::seeds::Seeds;
use crate::gossip::{ControlRequest, address_list};
use crate::log_event;
use crate::transport::families::seeds_to_ask;

/// How long a node without seeds looks for members that it remembers. One that is alive answers within a second.
const FOUND_WITHIN: Duration = Duration::from_secs(20);
/// How often seeds are discovered, and their host names resolved.
const RESOLVE_EVERY: Duration = Duration::from_secs(10);

impl Host {
    /// Whether new seeds have led this node to another cluster, so that what it has stored does not belong here. If its
    /// seeds are new, this waits until it has joined.
    pub async fn has_moved(&self) -> bool {
        let mut past = self.0.gossip.past.clone();
        past.wait_for(|past| *past != Past::InDoubt).await.is_ok_and(|past| *past == Past::Abandoned)
    }
}

/// Lets a node without seeds look for the members of its last cluster first. If it began a cluster of its own at once, it would report
/// values as missing that those members have.
async fn find_members(node: Host, remembered: Vec<SocketAddr>) {
    if !remembered.is_empty() {
        log_event!(
            node.log(),
            WARN,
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

/// Lets a node with an empty seed wait like a seed that has started alone: for a member that it remembers, or a node that dials it.
pub(super) async fn await_other_node(node: Host, mut remembered: Vec<SocketAddr>) {
    log_event!(node.log(), WARN, "{}", Reason::SeedEmpty.text());
    node.set_reason(Reason::SeedEmpty, true).await;
    remembered.push(node.gossip_address());
    node.ask(ControlRequest::Seeds(remembered)).await;
}

/// Looks up the seeds every 10 s for as long as the node runs, because the answers change. Also does so when a stranger
/// has answered at one.
pub(super) async fn discover(node: Host, mut seeds: Seeds, remembered: Vec<SocketAddr>) {
    if !seeds.is_configured() {
        return find_members(node, remembered).await;
    }
    let mut last = Vec::new();
    loop {
        let began = node.clock().now();
        seeds.begin_round();
        let mut is_over = false;
        while !is_over {
            is_over = seeds.advance_round().await;
            let lookup = seeds.lookup(is_over.then_some(began), node.gossip_address());
            node.ask(ControlRequest::LookedUp(Box::new(lookup))).await;
            let mut found = seeds_to_ask(seeds.local(), node.gossip_address(), seeds.addresses());
            let has_other_node = found.iter().any(|seed| *seed != node.gossip_address());
            let is_lookup_stuck = !is_over || seeds.failure().is_some();
            node.set_reason(Reason::SeedsUnresolved, is_lookup_stuck && !has_other_node).await;
            if found.is_empty() && is_over {
                found.clone_from(&remembered);
            }
            found.sort();
            found.dedup();
            // An empty list would make a node that has not joined yet begin a cluster of its own.
            if found != last && !found.is_empty() {
                if seeds.are_listed() {
                    node.ask(ControlRequest::SeedsAreListed).await;
                }
                node.ask(ControlRequest::Seeds(found.clone())).await;
                last = found;
            }
        }
        tokio::select! {
            biased;
            () = tokio::time::sleep(RESOLVE_EVERY) => {}
            () = node.0.gossip.lookup_wanted.notified() => {}
            () = node.0.gossip.inbox.closed() => return,
        }
    }
}
