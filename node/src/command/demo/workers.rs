//! How large the load is, and how many workers make it. Each has a connection to every node, so the limit of open files
//! bounds their number.

use swimring_runtime::os::file_limit;

use super::DemoArgs;
use super::children::Cluster;
use super::load;
use crate::command::screen::Screen;

/// The range of the default load, in calls per second.
const DEFAULT_RATE_MIN: u64 = 20;
const DEFAULT_RATE_MAX: u64 = 1_000;
/// The default load, as a share of what one caller achieves with one put after another. That caller keeps about one
/// core busy, so this leaves room for a failover even on a single core.
const DEFAULT_SHARE: f64 = 0.4;
const WORKERS_MAX: u64 = 128;
/// Calls per second of one worker, if there can be enough workers.
const WORKER_RATE: u64 = 10;
/// The files of the standard streams and the runtime, with a margin.
const OWN_FILES: u64 = 40;
/// The pipes to a node, its process handle and a connection to its admin endpoint.
const FILES_PER_NODE: u64 = 4;

pub(super) fn wanted_for(rate: u64) -> u64 {
    rate.div_ceil(WORKER_RATE).clamp(1, WORKERS_MAX)
}

/// Raises the limit of open files, and returns how many workers fit into it.
pub(super) fn make_room(args: &DemoArgs, screen: &Screen) -> anyhow::Result<u64> {
    let wanted = wanted_for(args.rate.unwrap_or(DEFAULT_RATE_MAX));
    let Some(limit) = file_limit::raise() else { return Ok(wanted) };
    let nodes = u64::from(args.nodes);
    let reserved = OWN_FILES + nodes * FILES_PER_NODE;
    // A worker opens a second connection if its first one is not back in the pool yet.
    let per_worker = nodes + nodes / 2;
    let possible = limit.saturating_sub(reserved) / per_worker;
    if possible >= wanted {
        return Ok(wanted);
    }
    let needed = reserved + wanted * per_worker;
    let advice = format!("raise the hard limit (`ulimit -Hn`) to {needed}");
    anyhow::ensure!(possible > 0, "{limit} open files are too few for {nodes} nodes: {advice}");
    screen.say(&format!("{limit} open files allow only {possible} of {wanted} callers; for all of them, {advice}"));
    Ok(possible)
}

/// The calls per second that the user has asked for, or as many as this machine handles without queues.
pub(super) async fn choose_rate(args: &DemoArgs, cluster: &Cluster, screen: &Screen) -> anyhow::Result<u64> {
    if let Some(rate) = args.rate {
        return Ok(rate);
    }
    let fitting = DEFAULT_SHARE / load::time_of_put(&cluster.live()).await?.as_secs_f64();
    let rate = (fitting as u64).next_multiple_of(WORKER_RATE).clamp(DEFAULT_RATE_MIN, DEFAULT_RATE_MAX);
    screen.say(&format!("the load is {rate} calls a second, which fits this machine; --rate sets another"));
    Ok(rate)
}
