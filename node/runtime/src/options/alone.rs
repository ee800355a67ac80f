//! Warns about a node that begins a cluster of its own, and was probably meant to be one of several.

use super::variables::{SEED, UnusedVariable};
use crate::log_event;
use crate::telemetry::event_log::EventLog;

/// For a node without seeds: logs why it seems to belong to another cluster, if there are any hints.
pub fn warn_if_unintended(log: &EventLog, expect: usize, unused: &[UnusedVariable]) {
    let hints = hints(expect, unused);
    if !hints.is_empty() {
        let why = hints.join("; ");
        log_event!(
            log,
            WARN,
            why,
            "this node has no seed and begins a cluster of its own, unless it finds members that it remembers; to join another cluster, \
             add the gossip address of a member: --seed HOST:PORT"
        );
    }
}

fn hints(expect: usize, unused: &[UnusedVariable]) -> Vec<String> {
    let mut hints = Vec::new();
    if expect > 1 {
        hints.push(format!("it should see {expect} members (--expect)"));
    }
    // The node has no seed, so a variable that is set holds none.
    if std::env::var_os(SEED).is_some() {
        hints.push(format!("{SEED} is empty"));
    }
    for variable in unused.iter().filter(|variable| variable.looks_like_seeds()) {
        hints.push(format!("{} seems to hold seeds, and has no effect", variable.name));
    }
    hints
}
