//! Generates plans in which nodes only join, leave and restart gracefully.

use std::time::Duration;

use swimring_membership::{Preset, Rng};

use super::{Profile, draw_boots, draw_link, draw_load, draw_mesh, draw_tags, log_uniform, millis, secs};
use crate::plan::{Action, Core, Expect, Latency, Limits, LinkRule, Load, Plan, Quiet, Rest, Select, Step, WorldSpec};

/// Until when steps begin.
const LAST: Duration = Duration::from_secs(200);
/// When the quiet phase begins.
const END: Duration = Duration::from_secs(240);
/// The least time between two steps. A graceful restart takes less.
const GAP: Duration = Duration::from_secs(20);

/// The plan of `seed`. It has no packet loss and no faults, and more than half of the nodes are present at any time.
pub(super) fn plan(seed: u64) -> Plan {
    let mut rng = Rng::new(seed).fork(0x726f_6c6c);
    let nodes = log_uniform(&mut rng, 3, 64) as usize;
    let world = WorldSpec {
        nodes,
        zones: 1 + rng.index(3),
        seeds: 1 + rng.index(3.min(nodes)),
        preset: Preset::Lan,
        arcs: 10,
        balanced: rng.chance(250_000),
        formed: false,
        limits: Limits::Shipped,
        mesh: draw_mesh(rng.fork(2)),
        tags: draw_tags(rng.fork(4)),
        boots: draw_boots(rng.fork(5)),
    };
    let link = LinkRule { loss: 0, corrupt: 0, ..draw_link(&mut rng) };
    let handler = Latency::Exp(millis(&mut rng, 1, 300));
    let load = Load { handler, deadline: secs(&mut rng, 6, 20), ..draw_load(&mut rng, Profile::Rolling) };
    let most = (nodes - 1) / 2;
    let mut steps = Vec::new();
    let mut gone = 0;
    let mut at = Duration::from_secs(5 + rng.below(20));
    while at < LAST {
        let action = match rng.below(10) {
            0 | 1 => Action::Join(1 + rng.index(4), secs(&mut rng, 1, 10)),
            2 if gone < most => {
                gone += 1;
                if rng.chance(500_000) { Action::Leave(Select::Random(1)) } else { Action::Drain(Select::Random(1)) }
            }
            _ if gone < most => Action::Roll(Select::Random(1 + rng.index(most - gone))),
            _ => Action::Join(1, Duration::ZERO),
        };
        steps.push(Step { at, action, lasts: Duration::ZERO });
        at += GAP + Duration::from_millis(rng.below(10_000));
    }
    Plan {
        world,
        links: vec![link],
        load: Some(load),
        data: None,
        steps,
        quiet: Some(Quiet { at: END, core: Core::ALL, rest: Rest::Gone }),
        expect: Expect::default(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_plan_is_orderly_and_does_something() {
        for seed in 0..200 {
            let plan = plan(seed);
            assert!(plan.is_orderly() && plan.steps.len() > 4, "{plan}");
        }
    }
}
