//! Saved values: writes, an outage of some or all nodes, faults of their directories, and a start.

use super::{Draft, who};

/// Files that lag behind by less look like those of an ordinary power cut.
const UNTIL_NOTICED: &str = "then 45s settle";
/// By then, the stores have dropped their tombstones unless a member is missing.
const UNTIL_TOMBSTONES_ARE_DROPPED: &str = "then 150s settle";
/// An operator lets a cluster wait for 15 s. It continues by itself after 10 s if nothing is missing.
const UNTIL_SERVED: &str = "then 15s run data resume at all ; then settle ; then 2s settle";
const FAULTS: [&str; 9] =
    ["empty", "empty", "old", "old", "copied-twice", "damaged", "damaged", "file-removed", "full"];

struct Generator<'a> {
    draft: &'a mut Draft,
    /// Whether the stores are small, and evict values that expire.
    evicts: bool,
    /// All nodes, in a random order. Faults hit the first ones, and the last one is always intact.
    order: Vec<usize>,
    faults: Vec<(usize, &'static str)>,
    cut_off: Vec<usize>,
    /// Whether some nodes start long after the others, unless a clock is wrong.
    has_late_nodes: bool,
}

pub(super) fn draw(draft: &mut Draft) {
    let nodes = draft.pick(&[3, 3, 3, 4, 4, 5, 5, 7]);
    draft.add(format!("nodes {nodes} ; options --save /values --expect {nodes}"));
    let evicts = draft.percent(25);
    if evicts {
        draft.add("options --max-entries 80 --eviction volatile-lru ; data rate=0 keys=60 kinds=registers");
    } else {
        draft.add("data rate=0 keys=60 kinds=registers,registers,sessions,sessions,locks");
    }
    let order = draft.shuffled(&Vec::from_iter(1..=nodes));
    let victims = draft.pick(&[0, 1, 1, 2, 2, 3]).min(nodes - 1);
    let faults = order[..victims].iter().map(|node| (*node, draft.pick(&FAULTS))).collect();
    let has_late_nodes = draft.percent(30);
    let mut generator = Generator { draft, evicts, order, faults, cut_off: Vec::new(), has_late_nodes };
    generator.add_past();
    let down = generator.add_outage();
    generator.add_recovery(down);
}

impl Generator<'_> {
    fn nodes_with(&self, fault: &str) -> Vec<usize> {
        self.faults.iter().filter(|(_, of_node)| *of_node == fault).map(|(node, _)| *node).collect()
    }

    /// Writes at the nodes that are not cut off, and waits until that is saved.
    fn add_writes(&mut self, verbs: &str) {
        let writers = who(&Vec::from_iter(self.order.iter().copied().filter(|node| !self.cut_off.contains(node))));
        self.draft
            .add(format!("then load rate=40 ops={verbs} writers={writers} ; then 2s load rate=0 ; then 2s settle"));
    }

    /// Afterwards it waits longer than a busy store remembers evictions.
    fn add_churn(&mut self) {
        if self.evicts {
            self.draft.add(format!(
                "then load rate=0 churn={} ; then 1s load rate=0 ; then 7s settle",
                60 * self.order.len()
            ));
        }
    }

    fn add_past(&mut self) {
        self.add_writes("put,update");
        self.draft.add("then disk all backup");
        for node in self.nodes_with("full") {
            self.draft.add(format!("then disk n{node} full"));
        }
        let copied_twice = self.nodes_with("copied-twice");
        if copied_twice.is_empty() && self.draft.percent(25) {
            self.cut_off = self.draft.shuffled(&self.order[..self.order.len() - 1]);
            self.cut_off.truncate(self.draft.between(1, (self.order.len() - 1) / 2));
            self.draft.add(format!("then cut {} ; then settle", who(&self.cut_off)));
        }
        self.add_writes("put,update,delete");
        self.add_churn();
        let may_have_gaps = self.faults.len() + self.cut_off.len() + usize::from(self.has_late_nodes) > 1;
        if self.draft.percent(if self.faults.is_empty() { 10 } else { 35 }) {
            self.draft.add(UNTIL_TOMBSTONES_ARE_DROPPED);
        } else if may_have_gaps {
            self.draft.add(UNTIL_NOTICED);
        }
        // A node that has restarted writes its files again.
        for node in copied_twice {
            self.draft.add(format!("then deploy n{node} ; then settle ; then 5s settle"));
        }
    }

    /// Returns the nodes that are down.
    fn add_outage(&mut self) -> Vec<usize> {
        let is_whole = !self.cut_off.is_empty() || self.draft.percent(65);
        let some = self.faults.len().max(self.draft.between(1, 2));
        let down = if is_whole { self.order.clone() } else { self.order[..some].to_vec() };
        let leaves_gap_with_one_fault = !is_whole && down.len() > 1 && self.faults.len() == 1;
        if leaves_gap_with_one_fault {
            self.draft.add(UNTIL_NOTICED);
        }
        self.draft.add(format!("then power-cut {} ; then heal", who(&down)));
        for (node, fault) in self.faults.iter().filter(|(_, fault)| *fault != "full") {
            self.draft.add(format!("then disk n{node} {fault}"));
        }
        if !is_whole && self.draft.percent(60) {
            self.draft.add("then settle");
            self.add_churn();
        }
        self.draft.add_after(0, 12, "load rate=0");
        down
    }

    fn add_recovery(&mut self, mut down: Vec<usize>) {
        let mut late = Vec::new();
        if self.draft.percent(30) {
            let offset = self.draft.pick(&["ahead=2h", "ahead=14h", "ahead=24h", "behind=2h"]);
            let node = self.draft.pick(&down);
            self.draft.add(format!("then clock n{node} {offset}"));
        } else if !self.cut_off.is_empty() && self.draft.percent(60) {
            late = self.cut_off.clone();
        } else if self.cut_off.is_empty() && down.len() > 1 && self.has_late_nodes {
            late = self.draft.shuffled(&down[..down.len().min(self.order.len() - 1)]);
            late.truncate(self.draft.between(1, (late.len() - 1).clamp(1, 2)));
        }
        down.retain(|node| !late.contains(node));
        self.add_start(&down);
        if self.draft.percent(25) {
            if self.draft.percent(50) {
                self.draft.add(UNTIL_SERVED);
            }
            self.draft.add_after(0, 5, &format!("power-cut {}", who(&down)));
            self.add_start(&down);
        }
        self.draft.add("then load rate=60 ops=read ; then 1s load rate=0");
        self.draft.add(UNTIL_SERVED);
        if !late.is_empty() {
            self.add_late_start(&late);
        }
    }

    fn add_late_start(&mut self, late: &[usize]) {
        self.add_writes("put,delete");
        self.add_churn();
        if self.draft.percent(50) {
            self.draft.add(UNTIL_TOMBSTONES_ARE_DROPPED);
        }
        self.add_start(late);
        self.draft.add(UNTIL_SERVED);
    }

    fn add_start(&mut self, nodes: &[usize]) {
        for node in self.draft.shuffled(nodes) {
            let pause = self.draft.pick(&["0s", "5ms", "700ms", "2s"]);
            self.draft.add(format!("then {pause} start n{node}"));
        }
    }
}
