//! What a full store may cost: refused writes, missing replicas and evicted values. Each needs a node that really was full.

use std::time::Duration;

use swimring::Eviction;

use super::circumstances::{Circumstances, is_serving};
use crate::incident::history::{Nodes, Operation, Period, Process, Snapshot};
use crate::incident::script::{Kind, Verb};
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

/// Whether a write may have lacked its replicas when a holder of its key was lost. The default mode acknowledges a write
/// without them if it needs no further memory. And a cluster that has lost a member has no room to replace them.
pub(super) fn has_lost_only_holder(run: &Circumstances<'_>, key: usize, write: &Operation, until: Duration) -> bool {
    let has_all_replicas = |now: &Snapshot| now.is_settled && now.nodes.iter().all(|node| !node.has_gap);
    let mut later = run.history.during(&(write.time.start..until)).iter().filter(|now| now.at > write.time.end);
    let copied_at = later.find(|now| has_all_replicas(now)).map_or(until, |now| now.at);
    let uncopied = write.time.start..copied_at;
    let lost = lost_nodes(run, &uncopied);
    let has_partition = run.splits_in(&uncopied).next().is_some();
    let has_lost_holder = has_partition || !lost.is_disjoint(&holders(run, key, &uncopied));
    let is_second_loss = lost.len() + usize::from(has_partition) > 1;
    let may_lack_replicas = may_need_no_memory(run, key, write) || is_second_loss;
    !run.settings.has_majority_rule && has_lost_holder && may_lack_replicas && has_full_node(run, &uncopied)
}

/// The nodes that have crashed in a period, or were still down.
fn lost_nodes(run: &Circumstances<'_>, period: &Period) -> Nodes {
    let down = run.around(period).iter().flat_map(|now| now.nodes_with(|node| node.process == Process::Crashed));
    down.chain(run.lost_in(period)).collect()
}

fn may_need_no_memory(run: &Circumstances<'_>, key: usize, write: &Operation) -> bool {
    let is_number = matches!(run.history.keys[key].kind, Some(Kind::Counter | Kind::Stock));
    let is_earlier =
        |other: &Operation| other != write && other.may_have_written() && other.time.start <= write.time.end;
    let replaces =
        (write.verb != Verb::Update || is_number) && run.operations_of(key).any(|(_, other)| is_earlier(other));
    write.verb == Verb::Delete || replaces
}
