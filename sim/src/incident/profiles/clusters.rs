//! Two clusters from one template. Nodes move between them, and pods get each other's addresses. No seed is ever wrong.

use super::{Draft, who};
use crate::incident::script::words::time;

/// The first three nodes of each cluster are its seeds, and stay in it.
const FIRST_SEEDS: [usize; 3] = [1, 2, 3];
const SECOND_SEEDS: [usize; 3] = [5, 6, 7];
/// One begins in each cluster.
const MOVERS: [usize; 2] = [4, 8];

struct Generator<'a> {
    draft: &'a mut Draft,
    /// Whether the files of a node that moves have to be removed first, as the manual demands for discovered seeds.
    must_empty_files: bool,
}

pub(super) fn draw(draft: &mut Draft) {
    let names = if draft.percent(75) { "namesakes" } else { "" };
    draft.add(format!("nodes 4 ; nodes 3 cluster=second {names} ; nodes 1 cluster=second"));
    let saves = draft.add_any_mode(3);
    let discovers_seeds = draft.percent(25);
    if discovers_seeds {
        draft.add("seeds discovered");
    }
    draft.add("data rate=10 keys=24 kinds=registers,locks,lists deadline=2s");
    let mut generator = Generator { draft, must_empty_files: saves && discovers_seeds };
    for _ in 0..generator.draft.between(1, 3) {
        if generator.draft.percent(50) {
            generator.add_move();
        } else {
            generator.add_swap();
        }
        generator.draft.add_after(8, 12, "settle");
    }
}

impl Generator<'_> {
    fn add_move(&mut self) {
        let node = self.draft.pick(&MOVERS);
        self.add_stop(&[node]);
        self.draft.add(format!("then move n{node}"));
        if self.must_empty_files {
            self.draft.add(format!("then disk n{node} empty"));
        }
        self.add_start(node);
        if self.draft.percent(25) {
            // Only the node's earlier cluster can reach it, if it is in the second one now.
            let lasts = time(self.draft.seconds(1, 20));
            self.draft.add(format!("then cut n{node} from {} for {lasts}", who(&SECOND_SEEDS)));
        }
    }

    /// Each of the two may start before the members of its predecessor have noticed anything.
    fn add_swap(&mut self) {
        let nodes = [self.draft.pick(&FIRST_SEEDS), self.draft.pick(&SECOND_SEEDS)];
        self.add_stop(&nodes);
        self.draft.add(format!("then swap-addresses {}", who(&nodes)));
        for node in self.draft.shuffled(&nodes) {
            self.add_start(node);
        }
    }

    fn add_stop(&mut self, nodes: &[usize]) {
        let stop = self.draft.pick(&["crash", "crash", "leave"]);
        self.draft.add_after(0, 2, &format!("{stop} {}", who(nodes)));
    }

    fn add_start(&mut self, node: usize) {
        if self.draft.percent(30) {
            self.draft.add(format!("then disk n{node} wiped"));
        }
        let longest = self.draft.pick(&[0, 1, 8]);
        self.draft.add_after(0, longest, &format!("start n{node}"));
    }
}
