//! Warns about a node that begins a cluster of its own, because it has no seed, but was probably meant to join one.

use super::args::NodeArgs;
use crate::command::environment::{SEED, UnusedVariable};

/// Logs why this node seems to belong to another cluster, if there are any hints.
pub(super) fn warn_if_unintended(args: &NodeArgs, unused: &[UnusedVariable]) {
    if args.seeds().next().is_some() || args.seed_file.is_some() {
        return;
    }
    let hints = hints(args, unused);
    if !hints.is_empty() {
        let why = hints.join("; ");
        tracing::warn!(
            why,
            "this node has no seed and begins a cluster of its own, unless it finds members that it remembers; to join another cluster, \
             add the gossip address of a member: --seed HOST:PORT"
        );
    }
}

fn hints(args: &NodeArgs, unused: &[UnusedVariable]) -> Vec<String> {
    let mut hints = Vec::new();
    if args.expect > 1 {
        hints.push(format!("it should see {} members (--expect)", args.expect));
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
