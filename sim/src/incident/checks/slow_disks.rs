//! How much time a slow disk may cost. It excuses the loss of no write that has reached it.

use std::time::Duration;

use super::circumstances::Circumstances;
use crate::incident::history::{Operation, Period, Snapshot, overlap};

/// A write waits for the running batch and for its own. An update may have to read first.
const SYNCS_PER_OPERATION: u32 = 4;
/// Two elections. Each waits for three writes of the state with two syncs each, and for two batches of values.
const SYNCS_PER_FAILOVER: u32 = 16;
/// A node that syncs gives up its keys if its disk takes so long.
const HANGS_FROM: Duration = Duration::from_secs(4);
/// `status` has to name a disk that takes so long.
const NAMED_FROM: Duration = Duration::from_millis(750);

fn slowest(now: &Snapshot) -> Duration {
    now.nodes.iter().map(|node| node.sync_time).max().unwrap_or_default()
}

/// That of the slowest disk in a period.
pub(super) fn sync_time(run: &Circumstances<'_>, period: &Period) -> Duration {
    run.around(period).iter().map(slowest).max().unwrap_or_default()
}

/// How much longer a change of voters and owners may take in a period.
pub(super) fn failover_delay(run: &Circumstances<'_>, period: &Period) -> Duration {
    SYNCS_PER_FAILOVER * sync_time(run, period)
}

pub(super) fn may_withhold_keys(run: &Circumstances<'_>, period: &Period) -> bool {
    run.settings.syncs && sync_time(run, &with_aftermath(run, period)) >= HANGS_FROM
}

pub(super) fn may_fail(run: &Circumstances<'_>, operation: &Operation) -> bool {
    let sync_time = sync_time(run, &with_aftermath(run, &operation.time));
    if sync_time.is_zero() || !run.settings.has_majority_rule {
        return false;
    }
    let failover = run.settings.detection + SYNCS_PER_FAILOVER * sync_time;
    let mut changes = run.phases.iter().skip(1).map(|phase| phase.period.start);
    run.settings.syncs && count_queued(run, operation) * SYNCS_PER_OPERATION * sync_time >= run.settings.deadline
        || may_withhold_keys(run, &operation.time)
        || changes.any(|at| overlap(&(at..at + failover), &operation.time))
}

/// The operation itself, and the concurrent writes of its key, for which it may have to wait.
fn count_queued(run: &Circumstances<'_>, operation: &Operation) -> u32 {
    let of_key = operation.key.into_iter().flat_map(|key| run.operations_of(key)).map(|(_, other)| other);
    let others = of_key.filter(|other| *other != operation && overlap(&other.time, &operation.time));
    1 + others.filter(|other| other.may_have_written()).count() as u32
}

/// Whether a disk has been slow, but too little or too briefly for `status`.
pub(super) fn may_go_unnoticed(run: &Circumstances<'_>, period: &Period) -> bool {
    let period = with_aftermath(run, period);
    !sync_time(run, &period).is_zero() && run.around(&period).iter().any(|now| slowest(now) < NAMED_FROM)
}

/// Extends a period by the time before it in which a slow disk still has effects.
fn with_aftermath(run: &Circumstances<'_>, period: &Period) -> Period {
    period.start.saturating_sub(run.settings.detection)..period.end
}
