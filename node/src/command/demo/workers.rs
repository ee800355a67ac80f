//! How many workers make the load. Each has a connection to every node, so the limit of open files bounds their number.

use swimring_runtime::transport::file_limit;

use super::DemoArgs;
use super::report::Screen;

const WORKERS_MAX: u64 = 128;
/// Calls per second of one worker, if there can be enough workers.
const WORKER_RATE: u64 = 10;
/// The files of the standard streams and the runtime, with a margin.
const OWN_FILES: u64 = 40;
/// The pipes to a node, its process handle and a connection to its admin endpoint.
const FILES_PER_NODE: u64 = 4;

/// Raises the limit of open files, and returns how many workers fit into it.
pub(super) fn make_room(args: &DemoArgs, screen: &Screen) -> anyhow::Result<u64> {
    let wanted = args.rate.div_ceil(WORKER_RATE).clamp(1, WORKERS_MAX);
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
