//! When callers had to wait for operations that then succeeded.

use std::time::Duration;

use crate::test_kit::incident::history::{History, Nodes, Operation, Period};

/// A success that takes this long counts as a wait. A few round trips between continents take less.
pub const NOTICEABLE: Duration = Duration::from_millis(500);

/// A period in which at least one caller was waiting at all times.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Waiting {
    pub time: Period,
    pub operations: usize,
    pub longest: Duration,
}

/// How long a caller has waited for a success, if that was noticeable.
pub fn wait_of(operation: &Operation) -> Option<Duration> {
    let wait = operation.time.end.saturating_sub(operation.time.start);
    (operation.is_done() && !operation.is_probe && wait >= NOTICEABLE).then_some(wait)
}

/// The periods in which callers at these nodes were waiting.
pub fn at(history: &History, nodes: &Nodes) -> Vec<Waiting> {
    let mut periods: Vec<Waiting> = Vec::new();
    for operation in history.operations.iter().filter(|operation| nodes.contains(&operation.node)) {
        let Some(wait) = wait_of(operation) else { continue };
        match periods.last_mut() {
            Some(last) if operation.time.start <= last.time.end => {
                last.time.end = last.time.end.max(operation.time.end);
                last.operations += 1;
                last.longest = last.longest.max(wait);
            }
            _ => periods.push(Waiting { time: operation.time.clone(), operations: 1, longest: wait }),
        }
    }
    periods
}
