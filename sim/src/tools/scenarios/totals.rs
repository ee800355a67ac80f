//! The totals of `scenarios --json`, under their names in 0.1.3.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::incident::findings::Rule;
use crate::incident::history::{History, NodeState, Operation, PlayedStep};
use crate::incident::script::Verb;

pub(in crate::tools) fn of(history: &History) -> Vec<(&'static str, usize)> {
    [of_steps(history), of_writes(history), of_reads(history)].concat()
}

fn of_steps(history: &History) -> Vec<(&'static str, usize)> {
    let faults = history.steps.iter().filter(|step| step.is_fault && step.has_hit);
    let named = |word| faults.clone().filter(move |step| step.text.starts_with(word));
    let cuts = named("cut").chain(named("oneway"));
    let ends_with_gap = |cut: &&PlayedStep| nodes_at(history, cut.periods[0].end).iter().any(|node| node.has_gap);
    vec![
        ("cuts", cuts.clone().count()),
        ("cuts with gaps", cuts.filter(ends_with_gap).count()),
        ("power cuts", named("power-cut").count()),
        ("faults of directories", named("disk").count()),
        ("starts that an operator resumed", named("run data resume").count()),
    ]
}

fn of_writes(history: &History) -> Vec<(&'static str, usize)> {
    let writes = history.operations.iter().filter(|operation| operation.is_done() && operation.may_have_written());
    let lost = writes.clone().filter(|write| write.lost_at.is_some());
    let is_guess =
        |write: &&Operation| write.verb == Verb::Update && write.is_stale && write.found_writes() == Some(&[]);
    let is_of_small_side = |write: &&Operation| is_on_small_side(nodes_at(history, write.time.end), write.node);
    vec![
        ("acknowledged writes", writes.clone().count()),
        ("acknowledged writes that are lost", lost.clone().count()),
        ("acknowledged writes of small sides", writes.clone().filter(is_of_small_side).count()),
        ("acknowledged writes of small sides that are lost", lost.clone().filter(is_of_small_side).count()),
        ("values that were begun for lack of the real one", writes.filter(is_guess).count()),
        ("keys that have certainly lost a write", BTreeSet::from_iter(lost.map(|write| write.key)).len()),
        ("lost writes that the stores have counted", history.reported_lost_writes as usize),
    ]
}

fn of_reads(history: &History) -> Vec<(&'static str, usize)> {
    let reads = history.operations.iter().filter(|operation| operation.verb == Verb::Read);
    let old_files = Some(Rule::OldFiles.to_string());
    let undone = history.operations.iter().filter(|deletion| deletion.lost_at.is_some() && deletion.rule == old_files);
    let rounds = reads.clone().filter(|read| read.is_probe && read.key == Some(0));
    let lacks_tombstones =
        |read: &&Operation| nodes_at(history, read.time.start).iter().any(|node| node.has_dropped_tombstones);
    vec![
        ("reads that missed a value in a gap", reads.filter(|read| read.is_stale && read.is_in_gap).count()),
        ("deleted values that returned in gaps", undone.count()),
        ("rounds of reads after the limit of tombstones was reported", rounds.filter(lacks_tombstones).count()),
    ]
}

fn nodes_at(history: &History, time: Duration) -> &[NodeState] {
    history.during(&(time..time)).first().map_or(&[], |snapshot| &snapshot.nodes)
}

fn is_on_small_side(nodes: &[NodeState], node: usize) -> bool {
    let running = (0..nodes.len()).filter(|other| nodes[*other].process.exists());
    let blocks = |from: usize, to: usize| nodes[from].links.without_gossip.contains(&to);
    let apart = running.clone().filter(|other| blocks(node, *other) || blocks(*other, node));
    2 * apart.count() > running.count()
}
