//! Under the majority rule, two nodes do not take turns at a key of a service, a router or the front door.
//!
//! A key may move away and back. So a node's request counts only between two of another node that has claimed the key all the while.

use std::collections::BTreeMap;
use std::time::Duration;

use super::circumstances::Circumstances;
use super::work::rule_of_sides;
use crate::incident::findings::{Findings, Property, Rule};
use crate::incident::history::{Period, Served, Snapshot};

/// Gossip between members that reach each other takes at most 300 ms, and a request may already be on its way.
pub(super) const HANDOVER_MAX: Duration = Duration::from_millis(500);

/// How long a node may already have had its lease again when a snapshot shows that.
const SNAPSHOT_LAG: Duration = Duration::from_millis(100);

pub(super) fn check(run: &Circumstances<'_>, findings: &mut Findings) {
    let mut by_key = BTreeMap::<_, Vec<Served>>::new();
    for served in &run.history.served {
        by_key.entry((served.key, served.via)).or_default().push(*served);
    }
    for ((key, _), requests) in &mut by_key {
        // The nodes take their steps one after the other.
        requests.sort_by_key(|served| served.at);
        for node in run.history.all_nodes() {
            for claim in &claims_of(run, node, *key, requests) {
                check_claim(run, node, during(requests, claim), findings);
            }
        }
    }
}

/// A node that holds requests interrupts its claim, unless it serves one meanwhile.
fn claims_of(run: &Circumstances<'_>, node: usize, key: usize, requests: &[Served]) -> Vec<Period> {
    let periods = run.history.periods(|now| (is_claiming(run, now, node, key), now.nodes[node].holds_requests));
    let mut claims: Vec<Period> = Vec::new();
    for (period, (is_claiming, holds_requests)) in periods {
        let surely_held = period.start..period.end.saturating_sub(SNAPSHOT_LAG);
        let is_interrupted = holds_requests && during(requests, &surely_held).iter().all(|served| served.node != node);
        if !is_claiming || is_interrupted {
            continue;
        }
        match claims.last_mut().filter(|last| last.end == period.start) {
            Some(last) => last.end = period.end,
            None => claims.push(period),
        }
    }
    claims
}

fn is_claiming(run: &Circumstances<'_>, now: &Snapshot, node: usize, key: usize) -> bool {
    let state = &now.nodes[node];
    let owner = state.public_ring.and_then(|ring| run.history.rings[ring][key].first());
    state.is_ready && !state.process.is_stalled() && owner == Some(&node)
}

fn during<'a>(requests: &'a [Served], period: &Period) -> &'a [Served] {
    let first = requests.partition_point(|served| served.at < period.start);
    let end = requests.partition_point(|served| served.at < period.end);
    &requests[first..end.max(first)]
}

/// Judges the requests for one key from a time in which `owner` has claimed it.
fn check_claim(run: &Circumstances<'_>, owner: usize, requests: &[Served], findings: &mut Findings) {
    let is_own = |served: &Served| served.node == owner;
    let Some((first, last)) = requests.iter().position(is_own).zip(requests.iter().rposition(is_own)) else { return };
    findings.pass(Property::OneOwner);
    let of_rivals = Vec::from_iter(requests[first..last].iter().filter(|served| !is_own(served)));
    for together in of_rivals.chunk_by(|one, next| next.at <= one.at + 2 * HANDOVER_MAX) {
        let Served { node, key, via, at } = *together[0];
        let overlap = at..together[together.len() - 1].at;
        let is_brief = overlap.end - overlap.start <= HANDOVER_MAX;
        let rule = is_brief.then_some(Rule::Handover).or_else(|| rule_of_sides(run, &overlap));
        findings.classify(Property::OneOwner, at, rule, || {
            let [owner, rival] = [owner, node].map(|node| run.history.name(node));
            let key = &run.history.keys[key].name;
            let took = (overlap.end - overlap.start).as_secs_f64();
            format!("{owner} and {rival} take turns at {key} for {took:.1} s, via={}", via.word())
        });
    }
}
