//! Families of plans of version 2. Each seed draws one, as the text that a user could have written.

use std::time::Duration;

use swimring_membership::Rng;

use super::script::words::time;
use super::script::{Action, Link, ProcessAction, Quality, Script, Way, Who};

mod caches;
mod clusters;
pub(crate) mod descriptions;
mod disks;
mod flapping;
mod moves;
mod overlap;
mod owners;
mod partitions;
mod vpn;

pub(crate) const NAMES: [&str; 19] = [
    "partitions",
    "majority",
    "disks",
    "work",
    "overlap",
    "overlap-default",
    "overlap-majority",
    "overlap-synced",
    "overlap-prepared",
    "moves-default",
    "moves-synced",
    "upgrades",
    "full-default",
    "full-majority",
    "owners",
    "clusters",
    "vpn",
    "flapping-default",
    "flapping-majority",
];

/// # Panics
/// If the profile is none of [`NAMES`].
pub(crate) fn draw(profile: &str, seed: u64) -> Script {
    let [random, of_variety] = [u64::MAX, u64::MAX - 1].map(|stream| Rng::new(seed).fork(stream));
    let mut draft = Draft { random, of_variety, lines: vec!["plan 2".into()] };
    match profile {
        "partitions" => partitions::draw(&mut draft, Mode::AllSidesServe),
        "majority" => partitions::draw(&mut draft, Mode::Majority),
        "disks" => disks::draw(&mut draft),
        "work" => draw_work(&mut draft),
        "overlap" if seed.is_multiple_of(2) => overlap::draw(&mut draft, Mode::AllSidesServe),
        "overlap" | "overlap-majority" => overlap::draw(&mut draft, Mode::Majority),
        "overlap-synced" => overlap::draw(&mut draft, Mode::Synced),
        "overlap-prepared" => overlap::draw(&mut draft, Mode::Prepared),
        "overlap-default" => overlap::draw(&mut draft, Mode::AllSidesServe),
        "moves-default" => moves::draw(&mut draft, Mode::AllSidesServe),
        "moves-synced" => moves::draw(&mut draft, Mode::Synced),
        "upgrades" => overlap::draw_upgrade(&mut draft),
        "full-default" => overlap::draw_full(&mut draft, Mode::AllSidesServe),
        "full-majority" => overlap::draw_full(&mut draft, Mode::Majority),
        "owners" => owners::draw(&mut draft),
        "clusters" => clusters::draw(&mut draft),
        "vpn" => vpn::draw(&mut draft),
        "flapping-default" => flapping::draw(&mut draft, Mode::AllSidesServe),
        "flapping-majority" => flapping::draw(&mut draft, Mode::Majority),
        other => panic!("there is no profile {other}"),
    }
    let text = draft.lines.join("\n");
    let mut script =
        Script::parse(&text).unwrap_or_else(|error| panic!("a profile has drawn a wrong plan: {error}\n{text}"));
    // The other profiles rely on cuts in both directions.
    let has_rejects = ["overlap", "moves", "full"].iter().any(|family| profile.starts_with(family));
    for step in &mut script.steps {
        add_icmp(&mut draft, &mut step.action, has_rejects);
    }
    script
}

/// Turns some silent faults into those that machines answer with "port unreachable".
fn add_icmp(draft: &mut Draft, action: &mut Action, has_rejects: bool) {
    match action {
        Action::Process(crash @ ProcessAction::Crash, _) if draft.percent(50) => *crash = ProcessAction::Kill,
        Action::Link(link) if has_rejects && link.quality == Quality::cut() && draft.percent(30) => {
            *link = Link::rejected(link.to.clone(), link.from.clone());
        }
        _ => {}
    }
}

#[derive(Copy, Clone, PartialEq, Eq, Debug)]
enum Mode {
    AllSidesServe,
    Majority,
    /// The majority rule with `--save-sync`, and trouble with disks that leaves each write on one of them.
    Synced,
    /// The same with `--require-init`. The trouble is always that volumes are mounted late.
    Prepared,
}

impl Mode {
    fn syncs(self) -> bool {
        matches!(self, Self::Synced | Self::Prepared)
    }
}

struct Draft {
    random: Rng,
    of_variety: Rng,
    lines: Vec<String>,
}

impl Draft {
    fn add(&mut self, line: impl Into<String>) {
        self.lines.push(line.into());
    }

    /// Adds a step that follows the last one after a time between two numbers of seconds.
    fn add_after(&mut self, low: u64, high: u64, step: &str) {
        let after = time(self.seconds(low, high));
        self.add(format!("then {after} {step}"));
    }

    /// Draws from a second stream, so that a seed keeps its nodes and faults whatever else a plan gets.
    fn vary<T>(&mut self, draw: impl FnOnce(&mut Self) -> T) -> T {
        std::mem::swap(&mut self.random, &mut self.of_variety);
        let drawn = draw(self);
        std::mem::swap(&mut self.random, &mut self.of_variety);
        drawn
    }

    /// The clocks of one node differ from the others by as much as the guarantees allow.
    fn add_drift(&mut self, nodes: usize) {
        let node = self.between(1, nodes);
        let drift = self.pick(&["-9%", "9.9%"]);
        self.add(format!("at 0s clock n{node} drift={drift}"));
    }

    /// Any of the modes, with or without persistence. Returns whether the nodes save their values.
    fn add_any_mode(&mut self, expected: usize) -> bool {
        let mode = self.pick(&["", "--save /values", "--majority", "--majority --save /values --save-sync"]);
        self.add(format!("options --expect {expected} {mode}"));
        mode.contains("--save")
    }

    fn add_routed_requests(&mut self, keys: usize) {
        let way = self.pick(Way::ALL).word();
        self.add(format!("routed {keys} via={way}"));
    }

    fn percent(&mut self, share: u32) -> bool {
        self.random.chance(share * 10_000)
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.random.index(choices.len())]
    }

    fn between(&mut self, least: usize, most: usize) -> usize {
        least + self.random.index(most - least + 1)
    }

    /// A time in whole milliseconds.
    fn seconds(&mut self, low: u64, high: u64) -> Duration {
        Duration::from_millis(low * 1_000 + self.random.below((high - low) * 1_000 + 1))
    }

    fn shuffled(&mut self, nodes: &[usize]) -> Vec<usize> {
        let mut nodes = nodes.to_vec();
        self.random.shuffle(&mut nodes);
        nodes
    }
}

fn who(nodes: &[usize]) -> Who {
    let mut nodes = nodes.to_vec();
    nodes.sort_unstable();
    Who::Nodes(nodes)
}

/// Effects, messages, transactions, locks, shards and jobs, through one deploy or crash at a time. Nothing may be lost.
fn draw_work(draft: &mut Draft) {
    let nodes = draft.between(3, 5);
    draft.add(format!("nodes {nodes}"));
    let latency = draft.pick(&["1ms..3ms", "5ms..30ms"]);
    draft.add(format!("link latency={latency}"));
    draft.add("data rate=60 keys=30 kinds=orders,orders,orders,transfers,locks,counters");
    draft.add("work queue shards=8 ; job report every=1s ; tasks 4 ; expect lost<=0 ; expect stale<=0");
    for _ in 0..draft.between(2, 4) {
        let action = draft.pick(&["crash", "crash", "leave", "cordon"]);
        let node = draft.between(1, nodes);
        let lasts = time(draft.seconds(0, 6));
        draft.add_after(2, 4, &format!("{action} n{node} for {lasts}"));
        draft.add("then settle");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_drawn_plan_is_valid_and_reads_back_from_its_text() {
        for (profile, seed) in NAMES.iter().flat_map(|profile| (0..200).map(move |seed| (profile, seed))) {
            let script = draw(profile, seed);
            assert_eq!(Script::parse(&script.to_string()), Ok(script));
        }
    }

    #[test]
    fn the_profiles_draw_what_users_have() {
        for (profile, wanted) in [
            ("overlap-default", &["--weight"][..]),
            ("overlap-majority", &["queues", "drift=-9%", "drift=9.9%", "routed"]),
            ("overlap-synced", &["queues", "jobs"]),
            ("overlap-prepared", &["--require-init", " unmounted", "values-unmounted"]),
            ("full-default", &["volatile-lru", "allkeys-lru", "pages"]),
            ("full-majority", &["queues", "--eviction"]),
            ("upgrades", &["older", "release=0.1.5", "release=0.1.6", "queues"]),
            ("owners", &["via=service", "via=router", "via=front"]),
            ("clusters", &["namesakes", "move", "swap-addresses", "wiped", "discovered", "--save-sync"]),
            ("vpn", &["advertise=address", "advertise=interface", "advertise=route", "vpn-down all", "--majority"]),
        ] {
            let plans: String = (0..50).map(|seed| draw(profile, seed).to_string()).collect();
            assert_eq!(wanted.iter().find(|words| !plans.contains(**words)), None, "{profile}");
        }
    }
}
