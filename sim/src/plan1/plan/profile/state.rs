//! Generates plans in which nodes keep values, while they come and go, and in half of the plans also fail.

use std::time::Duration;

use swimring_membership::{Preset, Rng};

use super::{draw_broken_links, draw_link, log_uniform, secs};
use crate::plan::{
    Action, Core, Cut, DataLoad, Expect, Limits, LinkRule, Memory, Plan, Quiet, Rest, Select, Step, WorldSpec,
};

/// The least time between two steps. A graceful restart takes less.
const GAP: Duration = Duration::from_secs(20);

/// The share of the plans with faults in which a node is cut off for minutes, in millionths.
const LONG_SILENCE: u32 = 300_000;

/// The share of large plans, in millionths. They run on whole nodes, and take many times as long as the others.
const LARGE: u32 = 30_000;

/// The limits of a plan.
struct Size {
    nodes_max: u32,
    /// The lowest and the highest number of operations a second.
    rates: (u32, u32),
    keys_max: u32,
    /// Until which second steps begin.
    last_s: u64,
    /// The longest time between two steps of a plan with faults, in seconds.
    gap_max_s: u32,
}

impl Size {
    fn draw(mut rng: Rng, has_silence: bool) -> Self {
        if rng.chance(LARGE) {
            Self { nodes_max: 16, rates: (10, 100), keys_max: 2_000, last_s: 200, gap_max_s: 30 }
        } else if has_silence {
            Self { nodes_max: 5, rates: (3, 12), keys_max: 400, last_s: 180, gap_max_s: 40 }
        } else {
            Self { nodes_max: 7, rates: (8, 40), keys_max: 400, last_s: 70, gap_max_s: 15 }
        }
    }
}

/// The plan of `seed`.
pub(super) fn plan(seed: u64) -> Plan {
    let mut rng = Rng::new(seed).fork(0x7374_6174);
    let fails = rng.chance(500_000);
    let has_silence = fails && rng.chance(LONG_SILENCE);
    let size = Size::draw(rng.fork(2), has_silence);
    let nodes = log_uniform(&mut rng, 3, size.nodes_max) as usize;
    let world = WorldSpec {
        nodes,
        zones: 1 + rng.index(3),
        // A node that restarts together with all its seeds would begin a cluster of its own with them.
        seeds: nodes,
        preset: if rng.chance(300_000) { Preset::Local } else { Preset::Lan },
        arcs: 10,
        balanced: false,
        formed: false,
        limits: Limits::Shipped,
        mesh: crate::plan::parse::MESH,
        tags: 0,
        boots: 0,
    };
    let link = draw_link(&mut rng);
    let link = if fails { link } else { LinkRule { loss: 0, corrupt: 0, ..link } };
    let copies = if fails { 1 + rng.index(2) } else { rng.index(3) } as u8;
    let rate = log_uniform(&mut rng, size.rates.0, size.rates.1);
    let data = DataLoad { rate, keys: log_uniform(&mut rng, 4, size.keys_max), copies };
    let mut steps = draw_steps(&mut rng, &size, nodes, fails);
    if has_silence {
        // The others are restarted and continue meanwhile, so they have to remember what this node missed.
        let at = Duration::from_secs(15 + rng.below(30));
        let silent = Action::Cut(Cut::Isolate(Select::Random(1)));
        steps.push(Step { at, action: silent, lasts: Duration::from_secs(125 + rng.below(60)) });
    }
    if fails {
        steps.extend(draw_broken_links(rng.fork(1), nodes, size.last_s - 20));
        steps.sort_by_key(|step| step.at);
    }
    Plan {
        world,
        links: vec![link],
        load: None,
        data: Some(data),
        steps,
        quiet: Some(Quiet { at: Duration::from_secs(size.last_s) + GAP, core: Core::ALL, rest: Rest::Gone }),
        expect: Expect::default(),
    }
}

fn draw_steps(rng: &mut Rng, size: &Size, nodes: usize, fails: bool) -> Vec<Step> {
    let most = (nodes - 1) / 2;
    let mut steps = Vec::new();
    let mut gone = 0;
    let mut at = Duration::from_secs(10 + rng.below(5));
    while at.as_secs() < size.last_s {
        let (action, lasts) = if fails && rng.chance(600_000) {
            fault(rng, nodes)
        } else {
            let action = match rng.below(10) {
                0 | 1 => Action::Join(1 + rng.index(2), secs(rng, 1, 10)),
                2 if gone < most => {
                    gone += 1;
                    if rng.chance(500_000) {
                        Action::Leave(Select::Random(1))
                    } else {
                        Action::Drain(Select::Random(1))
                    }
                }
                _ if gone < most => Action::Roll(Select::Random(1 + rng.index(most - gone))),
                _ => Action::Join(1, Duration::ZERO),
            };
            (action, Duration::ZERO)
        };
        steps.push(Step { at, action, lasts });
        // Faults may meet what the last step has begun.
        at += if fails { secs(rng, 1, size.gap_max_s) } else { GAP + Duration::from_millis(rng.below(10_000)) };
    }
    steps
}

fn fault(rng: &mut Rng, nodes: usize) -> (Action, Duration) {
    let who = Select::Random(1 + rng.index((nodes / 3).max(1)));
    match rng.below(7) {
        0..3 => (Action::Crash(who, Some((secs(rng, 0, 30), Memory::Kept))), Duration::ZERO),
        3 => (Action::Pause(who), secs(rng, 1, 30)),
        4 => (Action::Cut(Cut::Half), secs(rng, 1, 30)),
        5 => (Action::Cut(Cut::Isolate(who)), secs(rng, 1, 30)),
        _ => (Action::Weigh(who, 1 + rng.below(4) as u16), Duration::ZERO),
    }
}
