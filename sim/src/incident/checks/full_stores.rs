//! What a full store may cost: refused writes, missing replicas and evicted values. Each needs a node that really was full.

use std::time::Duration;

use swimring::Eviction;

use super::circumstances::{Circumstances, is_serving};
use crate::incident::history::{Nodes, Operation, Period, Process, Snapshot};
use crate::incident::script::Kind;
use crate::incident::settings::lifetime;

/// An owner may learn this late that a holder has room again.
const ROOM_KNOWN_WITHIN: Duration = Duration::from_secs(2);

fn full_nodes(run: &Circumstances<'_>, period: &Period) -> Nodes {
    let snapshots = run.around(&(period.start.saturating_sub(ROOM_KNOWN_WITHIN)..period.end));
    snapshots.iter().flat_map(|now| now.nodes_with(|node| node.is_nearly_full)).collect()
}

pub(super) fn has_full_node(run: &Circumstances<'_>, period: &Period) -> bool {
    !full_nodes(run, period).is_empty()
}

/// Whether a node that has held the key of an operation in this period was full.
pub(super) fn has_full_holder(run: &Circumstances<'_>, operation: &Operation, period: &Period) -> bool {
    match run.only_key(operation) {
        Some(key) => !full_nodes(run, period).is_disjoint(&holders(run, key, period)),
        None => has_full_node(run, period),
    }
}

/// Whether a holder of the key of an operation is down, and was full before. Its owner knows no better until it is removed.
pub(super) fn has_crashed_full_holder(run: &Circumstances<'_>, operation: &Operation) -> bool {
    let Some(key) = run.only_key(operation) else { return false };
    let earlier = run.history.during(&(Duration::ZERO..operation.time.end));
    let has_crashed_full = |holder: &usize| {
        let last_seen = earlier.iter().map(|now| &now.nodes[*holder]).rfind(|node| node.process.exists());
        last_seen.is_some_and(|node| node.is_nearly_full)
    };
    holders(run, key, &operation.time).iter().any(has_crashed_full)
}

/// Whether a node that is joining was full. It gets the replicas of its keys before any ring shows it.
pub(super) fn has_full_joiner(run: &Circumstances<'_>, operation: &Operation) -> bool {
    let recently = operation.time.start.saturating_sub(ROOM_KNOWN_WITHIN)..operation.time.end;
    let mut nodes = run.around(&recently).iter().flat_map(|now| &now.nodes);
    nodes.any(|node| node.process == Process::Running && !node.is_ready && node.is_nearly_full)
}

fn holders(run: &Circumstances<'_>, key: usize, period: &Period) -> Nodes {
    let states = run.around(period).iter().flat_map(|now| &now.nodes);
    let of_views = states.flat_map(|state| run.holders(state, key));
    of_views.chain(run.holders_in(period, key).into_iter().flatten()).copied().collect()
}

pub(super) fn is_evictable(run: &Circumstances<'_>, kind: Kind) -> bool {
    match run.settings.eviction {
        Eviction::None => false,
        Eviction::VolatileLru | Eviction::VolatileTtl => lifetime(kind).is_some(),
        _ => true,
    }
}

/// Whether a cache may have evicted the key of an operation in this period.
pub(super) fn may_evict(run: &Circumstances<'_>, kind: Kind, operation: &Operation, period: &Period) -> bool {
    is_evictable(run, kind) && has_full_holder(run, operation, period)
}

/// In the default mode, full stores refuse replicas, so the owners never finish copying. All nodes still have to serve.
pub(super) fn may_stay_unsettled(run: &Circumstances<'_>, last: &Snapshot) -> bool {
    let running = last.nodes_with(|node| node.process.exists());
    let all_serve = running.iter().all(|node| is_serving(&last.nodes[*node]) && last.nodes[*node].present == running);
    !run.settings.has_majority_rule && all_serve && has_full_node(run, &(last.at..last.at))
}

/// Whether a write may have lacked its replicas when a holder of its key was lost, because an earlier loss had left no room
/// for them.
pub(super) fn has_lost_only_holder(run: &Circumstances<'_>, key: usize, write: &Operation, until: Duration) -> bool {
    let later = run.history.during(&(write.time.start..until)).iter().filter(|now| now.at > write.time.end);
    let copied_at = later.filter(|now| has_all_replicas(now)).map(|now| now.at);
    let bounds = Vec::from_iter([write.time.start].into_iter().chain(copied_at).chain([until]));
    // Each loss of a member can cost the write its replica again.
    bounds.windows(2).any(|bounds| {
        let uncopied = bounds[0]..bounds[1];
        let has_partition = run.splits_in(&uncopied).next().is_some();
        let has_lost_holder = has_partition || !lost_nodes(run, &uncopied).is_disjoint(&holders(run, key, &uncopied));
        has_lost_holder && has_lacked_room_before(run, &uncopied)
    })
}

/// Whether a full cluster in the default mode has had two losses by the end of a period, without all replicas in between.
pub(super) fn has_lacked_room_before(run: &Circumstances<'_>, period: &Period) -> bool {
    let earlier = run.history.during(&(Duration::ZERO..period.start));
    let since = earlier.iter().rfind(|now| has_all_replicas(now)).map_or(Duration::ZERO, |now| now.at);
    let trouble = since..period.end;
    let stopped: Nodes =
        run.around(&trouble).iter().flat_map(|now| now.nodes_with(|node| node.process == Process::Leaving)).collect();
    let losses = (&lost_nodes(run, &trouble) | &stopped).len() + run.splits_in(&trouble).count();
    !run.settings.has_majority_rule && losses > 1 && has_full_node(run, period)
}

fn has_all_replicas(now: &Snapshot) -> bool {
    now.is_settled && now.nodes.iter().all(|node| !node.has_gap)
}

/// The nodes that have crashed in a period, or were still down.
fn lost_nodes(run: &Circumstances<'_>, period: &Period) -> Nodes {
    let down = run.around(period).iter().flat_map(|now| now.nodes_with(|node| node.process == Process::Crashed));
    down.chain(run.lost_in(period)).collect()
}
