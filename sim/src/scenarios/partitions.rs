//! Generates scenarios with partitions. Each has rounds of changes of members, a cut under load, and a check.

use std::time::Duration;

use swimring_membership::Rng;

pub(super) use self::run::run;
use super::{SECOND, percent, pick, seconds};

mod checks;
mod client;
mod history;
mod majority;
mod run;

const NODES_MIN: usize = 3;
const NODES_MAX: usize = 7;

#[derive(Copy, Clone, PartialEq, Eq, Debug)]
pub(super) enum Mode {
    AllSidesServe,
    Majority,
}

pub(super) struct Scenario {
    setup: Setup,
    steps: Vec<Step>,
}

#[derive(Copy, Clone, Debug)]
struct Setup {
    mode: Mode,
    /// How many nodes start, and how many the majority rule expects.
    nodes: usize,
    /// Whether some values have timers, which write on every side.
    has_timers: bool,
}

#[derive(Debug)]
enum Step {
    /// Gives most absent keys a value, and begins a round.
    Fill,
    Load(Load),
    Wait(Duration),
    Cut(Cut),
    Heal,
    /// Starts a node with a new name, and does not wait for it.
    Join,
    Leave(usize),
    Kill(usize),
    Restart(usize),
    RestartWithEmptyDisk(usize),
    Settle,
    /// Ends the load, waits for the cluster, and checks the round.
    Check,
}

/// What the clients do.
#[derive(Clone, Debug)]
enum Load {
    /// All nodes read and write.
    Everywhere,
    /// All nodes read, and only these write. They only put and delete, so that no write can lose.
    OverwritesAt(Vec<usize>),
    Reads,
}

#[derive(Clone, Debug)]
struct Cut {
    shape: Shape,
    sides: Vec<Side>,
}

#[derive(Copy, Clone, PartialEq, Eq, Debug)]
enum Shape {
    /// Nothing passes between the sides.
    Complete,
    /// Nothing passes from the first side to the second.
    OneWay,
    /// Nothing passes between the first two sides. The third is one node that reaches both.
    Bridge,
}

#[derive(Clone, Debug)]
struct Side {
    nodes: Vec<usize>,
    size: Size,
}

/// How a side compares with half of the members that the majority rule counts.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
enum Size {
    Large,
    Small,
    /// One of two equal sides.
    Half,
    /// It depends on changes of members that may not count yet, or the side reaches the others over a bridge.
    Unknown,
}

struct Generator {
    random: Rng,
    setup: Setup,
    steps: Vec<Step>,
    running: Vec<usize>,
    /// How many names have been used.
    named: usize,
    /// Running nodes that may not count yet.
    newcomers: Vec<usize>,
    /// How many nodes have just left, and may still count.
    left: usize,
    /// How many nodes were killed for good. They may count for minutes.
    dead: usize,
}

pub(super) fn generate(seed: u64, mode: Mode) -> Scenario {
    let mut random = Rng::new(seed).fork(u64::MAX);
    let nodes = NODES_MIN + random.index(NODES_MAX - NODES_MIN + 1);
    let has_timers = mode == Mode::Majority && percent(&mut random, 60);
    let setup = Setup { mode, nodes, has_timers };
    let running = (0..nodes).collect();
    let mut generator =
        Generator { random, setup, steps: Vec::new(), running, named: nodes, newcomers: Vec::new(), left: 0, dead: 0 };
    for _ in 0..pick(&mut generator.random, &[1, 1, 1, 2, 2, 3]) {
        generator.add_round();
    }
    Scenario { setup, steps: generator.steps }
}

impl Generator {
    fn add_round(&mut self) {
        self.steps.push(Step::Fill);
        let has_conflicts = percent(&mut self.random, 80);
        self.steps.push(Step::Load(if has_conflicts { Load::Everywhere } else { Load::Reads }));
        if self.setup.mode == Mode::Majority {
            self.add_changes();
        }
        self.add_wait(0, 2);
        if has_conflicts {
            self.add_cuts();
        } else {
            self.add_cut_without_conflicts();
        }
        self.add_wait(2, 6);
        self.steps.push(Step::Check);
    }

    fn add_wait(&mut self, low: u32, high: u32) {
        self.steps.push(Step::Wait(seconds(&mut self.random, low, high)));
    }

    /// One cut, and sometimes another one before the cluster has recovered.
    fn add_cuts(&mut self) {
        let first = self.add_cut();
        self.add_wait_for_healing();
        self.steps.push(Step::Heal);
        if percent(&mut self.random, 15) {
            self.note_returned(&first);
            self.add_wait(0, 4);
            self.add_cut();
            self.add_wait_for_healing();
            self.steps.push(Step::Heal);
        }
    }

    /// Under the majority rule, the side that has gone on has dropped the others as voters. They may not count again yet.
    fn note_returned(&mut self, cut: &Cut) {
        let stopped = cut.sides.iter().filter(|side| self.setup.mode == Mode::Majority && side.size != Size::Large);
        self.newcomers.extend(stopped.flat_map(|side| &side.nodes));
        self.newcomers.sort_unstable();
        self.newcomers.dedup();
    }

    fn add_cut_without_conflicts(&mut self) {
        let cut = self.add_cut();
        self.steps.push(Step::Load(Load::OverwritesAt(cut.sides[0].nodes.clone())));
        self.add_wait_for_healing();
        self.steps.extend([Step::Load(Load::Reads), Step::Wait(client::TIMEOUT), Step::Heal]);
    }

    fn add_wait_for_healing(&mut self) {
        match self.random.below(100) {
            0..35 => self.add_wait(1, 10),
            35..50 => self.add_wait(10, 20),
            50..88 => self.add_wait(20, 26),
            // A lone node of a larger cluster waits up to a minute before it takes all keys.
            88..97 => self.add_wait(60, 70),
            // Longer than tombstones are usually kept.
            _ => self.add_wait(130, 150),
        }
    }

    fn add_cut(&mut self) -> Cut {
        let mut nodes = self.running.clone();
        self.random.shuffle(&mut nodes);
        let all = nodes.len();
        let any = 1 + self.random.index(all - 1);
        let first_of_three = 1 + self.random.index(all - 2);
        let second_of_three = 1 + self.random.index(all - first_of_three - 1);
        let (shape, lengths) = match self.random.below(100) {
            0..20 => (Shape::Complete, vec![1]),
            20..42 => (Shape::Complete, vec![any]),
            42..62 => (Shape::Complete, vec![all / 2]),
            62..76 => (Shape::Complete, vec![first_of_three, second_of_three]),
            76..90 => (Shape::OneWay, vec![any]),
            _ => (Shape::Bridge, vec![first_of_three, all - first_of_three - 1]),
        };
        let mut groups: Vec<Vec<usize>> = lengths.iter().map(|length| nodes.drain(..length).collect()).collect();
        groups.push(nodes);
        let side = |nodes: &Vec<usize>| Side { nodes: nodes.clone(), size: self.size_of(nodes, shape, groups.len()) };
        let cut = Cut { shape, sides: groups.iter().map(side).collect() };
        self.steps.push(Step::Cut(cut.clone()));
        cut
    }

    fn size_of(&self, side: &[usize], shape: Shape, sides: usize) -> Size {
        let new_here = self.newcomers.iter().filter(|node| side.contains(node)).count();
        let new_elsewhere = self.newcomers.len() - new_here;
        let counted_at_worst = self.running.len() - new_here + self.left + self.dead;
        let counted_at_best = self.running.len() - new_elsewhere;
        let is_certain = self.newcomers.is_empty() && self.left + self.dead == 0;
        if shape == Shape::Bridge {
            Size::Unknown
        } else if 2 * (side.len() - new_here) > counted_at_worst {
            Size::Large
        } else if 2 * side.len() < counted_at_best {
            Size::Small
        } else if is_certain && sides == 2 && 2 * side.len() == self.running.len() {
            Size::Half
        } else {
            Size::Unknown
        }
    }

    /// Changes members one at a time. The last change may be in progress when the cut begins.
    fn add_changes(&mut self) {
        self.newcomers.clear();
        self.left = 0;
        let changes = pick(&mut self.random, &[0, 0, 1, 1, 2, 3]);
        for change in 1..=changes {
            self.add_change();
            if change < changes || percent(&mut self.random, 50) {
                self.steps.extend([Step::Settle, Step::Wait(5 * SECOND)]);
                self.newcomers.clear();
                self.left = 0;
            }
        }
    }

    fn add_change(&mut self) {
        // n0 keeps its name, because new nodes need a seed.
        let node = pick(&mut self.random, &self.running[1..]);
        // The expected members have to be more than half of the cluster, and the other way round.
        let may_grow = self.running.len() < NODES_MAX.min(2 * self.setup.nodes - 1);
        let may_shrink = self.running.len() > NODES_MIN.max(self.setup.nodes / 2 + 2);
        match self.random.below(5) {
            0 if may_grow => self.add_join(),
            1 if may_shrink => {
                self.steps.push(Step::Leave(node));
                self.running.retain(|other| *other != node);
                self.left += 1;
            }
            2 => self.add_rolling_restart(),
            3 => {
                self.steps.push(Step::Kill(node));
                self.add_wait(0, 6);
                self.steps.push(Step::RestartWithEmptyDisk(node));
                self.newcomers.push(node);
            }
            _ => {
                self.steps.push(Step::Kill(node));
                self.running.retain(|other| *other != node);
                self.dead += 1;
                self.add_wait(0, 6);
                self.add_join();
            }
        }
    }

    fn add_join(&mut self) {
        self.steps.push(Step::Join);
        self.running.push(self.named);
        self.newcomers.push(self.named);
        self.named += 1;
    }

    fn add_rolling_restart(&mut self) {
        for &node in &self.running {
            self.steps.extend([Step::Settle, Step::Leave(node), Step::Restart(node)]);
        }
        self.newcomers.extend(self.running.last());
    }
}
