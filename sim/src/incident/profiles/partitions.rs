//! One partition at a time. Each round has changes of members, a cut under load, and time to settle.

use super::{Draft, Mode, who};

const NODES_MIN: usize = 3;
const NODES_MAX: usize = 7;

struct Generator<'a> {
    draft: &'a mut Draft,
    /// How many nodes start, and how many the majority rule expects.
    expected: usize,
    running: Vec<usize>,
    /// How many names have been used.
    named: usize,
}

pub(super) fn draw(draft: &mut Draft, mode: Mode) {
    let nodes = draft.between(NODES_MIN, NODES_MAX);
    draft.add(format!("nodes {nodes} ; data rate=0 keys=36 deadline=2s"));
    if mode == Mode::Majority {
        draft.add(format!("options --majority --expect {nodes}"));
        if draft.percent(60) {
            draft.add("timers 8");
        }
    }
    let mut generator = Generator { draft, expected: nodes, running: (1..=nodes).collect(), named: nodes };
    for _ in 0..generator.draft.pick(&[1, 1, 1, 2, 2, 3]) {
        generator.add_round(mode);
    }
}

impl Generator<'_> {
    fn add_round(&mut self, mode: Mode) {
        // With less load, more keys stay untouched on one side.
        let load = format!("load rate={}", self.draft.pick(&[25, 25, 12, 6]));
        let has_conflicts = self.draft.percent(80);
        self.draft.add(format!("then {load}{}", if has_conflicts { "" } else { " ops=read" }));
        if mode == Mode::Majority {
            self.add_changes();
        }
        let first_side = who(&self.add_cut(2));
        if has_conflicts {
            self.add_conflicts(&load);
        } else {
            // One side only overwrites, so that no write can lose.
            self.draft.add(format!("then {load} ops=put,delete writers={first_side}"));
            self.add_end_of_cut(&format!("{load} ops=read"));
            self.draft.add("then 2s heal");
        }
        self.draft.add_after(2, 6, "settle");
        self.draft.add("then 5s load rate=0");
    }

    /// Sometimes another cut follows before the cluster has recovered.
    fn add_conflicts(&mut self, load: &str) {
        // If writes end with the cut, none of them hides what the merge has done.
        let end = if self.draft.percent(50) { format!("heal ; then {load} ops=read") } else { "heal".into() };
        if self.draft.percent(15) {
            self.add_end_of_cut("heal");
            self.add_cut(4);
        }
        self.add_end_of_cut(&end);
    }

    fn add_end_of_cut(&mut self, step: &str) {
        let (low, high) = match self.draft.between(0, 99) {
            0..35 => (1, 10),
            35..50 => (10, 20),
            50..88 => (20, 26),
            // A lone node of a larger cluster waits up to a minute before it takes all keys.
            88..97 => (60, 70),
            // Longer than tombstones are usually kept.
            _ => (130, 150),
        };
        self.draft.add_after(low, high, step);
    }

    /// Returns the first side.
    fn add_cut(&mut self, within_s: u64) -> Vec<usize> {
        let nodes = self.draft.shuffled(&self.running);
        let all = nodes.len();
        let shape = self.draft.between(0, 99);
        let size = match shape {
            0..20 => 1,
            20..40 => all / 2,
            40..76 => self.draft.between(1, all - 1),
            _ => self.draft.between(1, all - 2),
        };
        let (first, rest) = nodes.split_at(size);
        let cut = match shape {
            0..62 => format!("cut {}", who(first)),
            62..76 => format!("oneway {} -> others", who(first)),
            76..90 => format!("cut {} ; then cut {}", who(first), who(&rest[self.draft.between(1, rest.len() - 1)..])),
            // One node is a bridge.
            _ => format!("cut {} from {}", who(first), who(&rest[1..])),
        };
        self.draft.add_after(0, within_s, &cut);
        first.into()
    }

    /// Changes members one at a time. The last change may be in progress when the cut begins.
    fn add_changes(&mut self) {
        let changes = self.draft.pick(&[0, 0, 1, 1, 2, 3]);
        for change in 1..=changes {
            self.add_change();
            if change < changes || self.draft.percent(50) {
                self.draft.add("then settle ; then 6s settle");
            }
        }
    }

    fn add_change(&mut self) {
        // n1 keeps its name, because new nodes need a seed.
        let node = self.draft.pick(&self.running[1..]);
        // The expected members have to be more than half of the cluster, and the other way round.
        let may_grow = self.running.len() < NODES_MAX.min(2 * self.expected - 1);
        let may_shrink = self.running.len() > NODES_MIN.max(self.expected / 2 + 2);
        match self.draft.between(0, 4) {
            0 if may_grow => self.add_join(0),
            1 if may_shrink => {
                self.draft.add(format!("then leave n{node}"));
                self.running.retain(|other| *other != node);
            }
            2 => self.draft.add("then deploy all"),
            3 => {
                self.draft.add(format!("then crash n{node} ; then disk n{node} wiped"));
                self.draft.add_after(0, 6, &format!("start n{node}"));
            }
            _ => {
                self.draft.add(format!("then crash n{node}"));
                self.running.retain(|other| *other != node);
                self.add_join(6);
            }
        }
    }

    fn add_join(&mut self, within_s: u64) {
        self.named += 1;
        self.running.push(self.named);
        self.draft.add("nodes 1 spare");
        self.draft.add_after(0, within_s, &format!("start n{}", self.named));
    }
}
