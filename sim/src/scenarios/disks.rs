//! Generates scenarios with saved values: writes, an outage of some or all nodes, faults of their directories, and a start.

use std::time::Duration;

use swimring_membership::Rng;

pub(super) use self::run::run;
use super::{MILLISECOND, SECOND, percent, pick, seconds};

mod faults;
mod model;
mod run;

/// Files that lag behind by less look like those of an ordinary power cut.
const NOTICED_AFTER: Duration = Duration::from_secs(45);
/// By then, the stores have dropped their tombstones unless a member is missing.
const TOMBSTONES_DROPPED_AFTER: Duration = Duration::from_secs(150);

pub(super) struct Scenario {
    setup: Setup,
    steps: Vec<Step>,
}

#[derive(Copy, Clone, Debug)]
struct Setup {
    nodes: usize,
    /// Whether the stores are small, and evict values that expire.
    evicts: bool,
}

#[derive(Clone, Debug)]
enum Step {
    /// Puts and deletes a share of the keys at a node, and waits until that is saved.
    Write {
        at: usize,
        percent: u32,
    },
    /// Writes so many values that expire that the stores evict some.
    Churn {
        at: usize,
    },
    /// Copies the directories of all nodes.
    Backup,
    FillDisk(usize),
    /// Cuts these nodes off from the others.
    Cut(Vec<usize>),
    /// Lets a node leave and start again, after which it writes its files anew.
    Redeploy(usize),
    /// Kills these nodes, heals the network, and makes room on all disks.
    PowerCut(Vec<usize>),
    Spoil(usize, Fault),
    SetClock {
        node: usize,
        ahead_s: i64,
    },
    Start(usize),
    Wait(Duration),
    Settle,
    /// Reads all keys while the cluster starts. Reads may fail.
    ReadEarly,
    /// Waits until the nodes serve, and reads all keys. If they wait for long, it runs `data resume` as an operator would.
    Check,
}

/// What is wrong with the directory of a node when it starts.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
enum Fault {
    Empty,
    /// It is the backup.
    Old,
    /// It has the files of the backup beside its own.
    CopiedTwice,
    Damaged,
    FileRemoved,
    /// Its disk has been full since the backup.
    WasFull,
}

struct Generator {
    random: Rng,
    setup: Setup,
    steps: Vec<Step>,
    /// All nodes, in a random order. Faults hit the first ones, and the last one is always intact.
    order: Vec<usize>,
    faults: Vec<(usize, Fault)>,
    cut_off: Vec<usize>,
    /// Whether some nodes start long after the others, unless a clock is wrong.
    has_late_nodes: bool,
}

pub(super) fn generate(seed: u64) -> Scenario {
    use Fault::{CopiedTwice, Damaged, Empty, FileRemoved, Old, WasFull};
    let mut random = Rng::new(seed).fork(u64::MAX);
    let setup = Setup { nodes: pick(&mut random, &[3, 3, 3, 4, 4, 5, 5, 7]), evicts: percent(&mut random, 25) };
    let mut order: Vec<usize> = (0..setup.nodes).collect();
    random.shuffle(&mut order);
    let victims = pick(&mut random, &[0, 1, 1, 2, 2, 3]).min(setup.nodes - 1);
    let kinds = [Empty, Empty, Old, Old, CopiedTwice, Damaged, Damaged, FileRemoved, WasFull];
    let faults = order[..victims].iter().map(|node| (*node, pick(&mut random, &kinds))).collect();
    let has_late_nodes = percent(&mut random.fork(1), 30);
    let mut generator =
        Generator { random, setup, steps: Vec::new(), order, faults, cut_off: Vec::new(), has_late_nodes };
    generator.add_writes();
    let down = generator.add_outage();
    generator.add_recovery(down);
    Scenario { setup, steps: generator.steps }
}

impl Generator {
    fn intact(&self) -> usize {
        self.order[self.setup.nodes - 1]
    }

    fn nodes_with(&self, fault: Fault) -> Vec<usize> {
        self.faults.iter().filter(|(_, of_node)| *of_node == fault).map(|(node, _)| *node).collect()
    }

    fn add_churn(&mut self) {
        if self.setup.evicts {
            self.steps.push(Step::Churn { at: self.intact() });
        }
    }

    fn add_writes(&mut self) {
        let at = self.intact();
        self.steps.extend([Step::Write { at, percent: 80 }, Step::Backup]);
        self.steps.extend(self.nodes_with(Fault::WasFull).into_iter().map(Step::FillDisk));
        let copied_twice = self.nodes_with(Fault::CopiedTwice);
        if copied_twice.is_empty() && percent(&mut self.random, 25) {
            self.cut_off = self.order[..self.setup.nodes - 1].to_vec();
            self.random.shuffle(&mut self.cut_off);
            self.cut_off.truncate(1 + self.random.index((self.setup.nodes - 1) / 2));
            self.steps.extend([Step::Cut(self.cut_off.clone()), Step::Settle]);
        }
        self.steps.push(Step::Write { at, percent: 50 });
        self.add_churn();
        let may_have_gaps = self.faults.len() + self.cut_off.len() + usize::from(self.has_late_nodes) > 1;
        if percent(&mut self.random, if self.faults.is_empty() { 10 } else { 35 }) {
            self.steps.push(Step::Wait(TOMBSTONES_DROPPED_AFTER));
        } else if may_have_gaps {
            self.steps.push(Step::Wait(NOTICED_AFTER));
        }
        for node in copied_twice {
            self.steps.extend([Step::Redeploy(node), Step::Settle, Step::Wait(5 * SECOND)]);
        }
    }

    /// Returns the nodes that are down.
    fn add_outage(&mut self) -> Vec<usize> {
        let is_whole = !self.cut_off.is_empty() || percent(&mut self.random, 65);
        let some = self.faults.len().max(1 + self.random.index(2));
        let count = if is_whole { self.setup.nodes } else { some };
        let down = self.order[..count].to_vec();
        let leaves_gap_with_one_fault = !is_whole && count > 1 && self.faults.len() == 1;
        if leaves_gap_with_one_fault {
            self.steps.push(Step::Wait(NOTICED_AFTER));
        }
        self.steps.push(Step::PowerCut(down.clone()));
        self.steps.extend(self.faults.iter().map(|(node, fault)| Step::Spoil(*node, *fault)));
        if !is_whole && percent(&mut self.random, 60) {
            self.steps.push(Step::Settle);
            self.add_churn();
        }
        self.steps.push(Step::Wait(seconds(&mut self.random, 0, 12)));
        down
    }

    fn add_recovery(&mut self, mut down: Vec<usize>) {
        let mut late = Vec::new();
        if percent(&mut self.random, 30) {
            let ahead_s = pick(&mut self.random, &[7_200, 7_200, 86_400, -7_200]);
            self.steps.push(Step::SetClock { node: pick(&mut self.random, &down), ahead_s });
        } else if !self.cut_off.is_empty() && percent(&mut self.random, 60) {
            late = self.cut_off.clone();
        } else if self.cut_off.is_empty() && down.len() > 1 && self.has_late_nodes {
            late = down[..down.len().min(self.setup.nodes - 1)].to_vec();
            self.random.shuffle(&mut late);
            late.truncate(1 + self.random.index((late.len() - 1).clamp(1, 2)));
        }
        down.retain(|node| !late.contains(node));
        self.add_start(&mut down);
        if percent(&mut self.random, 25) {
            if percent(&mut self.random, 50) {
                self.steps.push(Step::Check);
            }
            self.steps.extend([Step::Wait(seconds(&mut self.random, 0, 5)), Step::PowerCut(down.clone())]);
            self.add_start(&mut down);
        }
        // The nodes that were cut off cannot know of the writes on the other side.
        if self.cut_off.is_empty() {
            self.steps.push(Step::ReadEarly);
        }
        self.steps.push(Step::Check);
        if !late.is_empty() {
            self.add_late_start(late);
        }
    }

    fn add_late_start(&mut self, mut late: Vec<usize>) {
        self.steps.push(Step::Write { at: self.intact(), percent: 25 });
        self.add_churn();
        if percent(&mut self.random, 50) {
            self.steps.push(Step::Wait(TOMBSTONES_DROPPED_AFTER));
        }
        self.add_start(&mut late);
        self.steps.push(Step::Check);
    }

    fn add_start(&mut self, nodes: &mut [usize]) {
        self.random.shuffle(nodes);
        for node in nodes {
            let pause = MILLISECOND * pick(&mut self.random, &[0, 5, 700, 2_000]);
            self.steps.push(Step::Start(*node));
            if !pause.is_zero() {
                self.steps.push(Step::Wait(pause));
            }
        }
    }
}
