//! Generates the plans of a sweep from seeds. The order of the random draws is part of the result: a changed order changes every
//! plan.

use std::time::Duration;

use swimring::proto::hello::Class as Port;
use swimring_membership::{Preset, Rng};

use crate::plan::parse::MESH;
use crate::plan::{
    Action, Bursts, Carried, Core, Cut, Expect, Keys, Latency, Limits, LinkRule, Load, Memory, Pairs, Plan, Quiet,
    Rest, Select, Side, Step, WorldSpec,
};

mod rolling;
mod state;

/// A family of plans.
#[derive(Copy, Clone, PartialEq, Eq, Debug, clap::ValueEnum)]
#[expect(clippy::exhaustive_enums, reason = "frozen by a release")]
pub enum Profile {
    /// 3 to 64 nodes for 10 simulated minutes with at least three kinds of fault. Run for every change.
    Pr,
    /// Like `pr`, with 20 to 200 calls per second.
    Forward,
    /// Nodes only join, leave and restart gracefully, with 20 to 200 calls per second.
    Rolling,
    /// Nodes keep values while they come and go, and in half of the plans also fail.
    State,
}

impl std::fmt::Display for Profile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(match self {
            Self::Pr => "pr",
            Self::Forward => "forward",
            Self::Rolling => "rolling",
            Self::State => "state",
        })
    }
}

/// Classes of fault. Each plan uses only some of them, so that sweeps also cover runs without the others.
#[derive(Copy, Clone, PartialEq, Eq, Debug)]
enum Class {
    Cuts,
    Oneway,
    Loss,
    Disorder,
    Crashes,
    Pauses,
    Slowness,
    Drift,
    Churn,
    Strangers,
}

const CLASSES: [Class; 10] = [
    Class::Cuts,
    Class::Oneway,
    Class::Loss,
    Class::Disorder,
    Class::Crashes,
    Class::Pauses,
    Class::Slowness,
    Class::Drift,
    Class::Churn,
    Class::Strangers,
];

/// Until when faults begin.
const CHAOS: Duration = Duration::from_secs(540);
/// When the quiet phase begins.
const END: Duration = Duration::from_secs(600);
/// The share of the plans in which all nodes leave at once near the end, in millionths. Then no node owns any key for a moment.
const ALL_LEAVE: u32 = 150_000;

/// The share of the plans in which most nodes die at once at the end, in millionths.
const FEW_SURVIVE: u32 = 200_000;
/// The largest cluster in which most nodes die at once. In larger ones the survivors take longer to find each other.
const FEW_SURVIVE_NODES_MAX: usize = 32;

/// The share of the plans with duplicate names, foreign clusters, upgrades and blocked processes, in millionths.
const IDENTITY_FAULTS: u32 = 400_000;

/// The share of the plans in which weights change, in millionths.
const WEIGHED: u32 = 300_000;

/// The share of the plans in which machines get other addresses, in millionths.
const RENUMBERED: u32 = 200_000;

/// The share of the plans in which nodes cannot be dialled for a while, in millionths.
const FIREWALLED: u32 = 300_000;

/// The share of the plans in which single links are broken, in millionths.
const LINKS_BROKEN: u32 = 400_000;

/// The share of the plans in which there are more calls for a while, in millionths.
const OVERLOADED: u32 = 150_000;

/// How long the core may take to agree in a full mesh, which clusters of up to 256 nodes form with the settings that ship.
const AGREED_BY: Duration = Duration::from_secs(10);
/// The same where only a few observers probe each node. They may get to a dead node late, or may have died with it.
const AGREED_BY_FEW: Duration = Duration::from_secs(20);

/// The same where most nodes die at once, up to twice as many as there were at the start. The survivors have to find each other
/// first.
const AGREED_BY_SURVIVORS: Duration = Duration::from_secs(20);

/// The same with the `wan` preset, whose suspicion timeouts are long.
const AGREED_BY_FAR: Duration = Duration::from_secs(90);

/// Draws the largest full mesh. In half of the plans it is the shipped one, which all clusters fit; in the others it is small.
fn draw_mesh(mut rng: Rng) -> usize {
    if rng.chance(500_000) { MESH } else { log_uniform(&mut rng, 4, 32) as usize }
}

/// Draws how many earlier processes the nodes have had: none in half of the plans, up to 1,000 in the others.
fn draw_boots(mut rng: Rng) -> u32 {
    if rng.chance(500_000) { log_uniform(&mut rng, 1, 1_000) } else { 0 }
}

/// Draws the number of tags. In a quarter of the plans nodes have so many that their records are too long for a datagram.
fn draw_tags(mut rng: Rng) -> usize {
    if rng.chance(250_000) { 5 } else { 0 }
}

/// The plan of `seed`.
pub fn plan(profile: Profile, seed: u64) -> Plan {
    match profile {
        Profile::Pr | Profile::Forward => chaos(profile, seed),
        Profile::Rolling => rolling::plan(seed),
        Profile::State => state::plan(seed),
    }
}

fn chaos(profile: Profile, seed: u64) -> Plan {
    let mut rng = Rng::new(seed).fork(0x706c_616e);
    let nodes = log_uniform(&mut rng, 3, 64) as usize;
    let zones = 1 + rng.index(3);
    let mesh = draw_mesh(rng.fork(2));
    let preset = draw_preset(rng.fork(6));
    let world = WorldSpec {
        nodes,
        zones,
        seeds: 1 + rng.index(3.min(nodes)),
        preset,
        arcs: 10,
        balanced: rng.chance(250_000),
        formed: false,
        limits: Limits::Tight,
        mesh,
        tags: draw_tags(rng.fork(4)),
        boots: draw_boots(rng.fork(5)),
    };
    let links = draw_links(&mut rng, preset, zones);
    let load = draw_load(&mut rng, profile);
    let mut steps = Vec::new();
    let mut at = Duration::from_secs(10 + rng.below(20));
    let classes = draw_classes(&mut rng);
    let mut turn = 0;
    while at < CHAOS {
        // Use every class once before choosing at random, so that each one occurs.
        let class = if turn < classes.len() { classes[turn] } else { classes[rng.index(classes.len())] };
        turn += 1;
        let (action, lasts) = fault(&mut rng, class, nodes, zones);
        let lasts = lasts.min(CHAOS.saturating_sub(at) + Duration::from_secs(10));
        steps.push(Step { at, action, lasts });
        at += Duration::from_secs(5 + rng.below(50));
    }
    steps.extend(draw_identity_faults(rng.fork(3), nodes));
    steps.extend(draw_weights(rng.fork(4), nodes));
    steps.extend(draw_overload(rng.fork(5)));
    steps.extend(draw_firewalls(rng.fork(7), nodes));
    steps.extend(draw_renumbered(rng.fork(8), nodes));
    steps.extend(draw_broken_links(rng.fork(9), nodes, 450));
    steps.sort_by_key(|step| step.at);
    let mut rng = rng.fork(1);
    if rng.chance(ALL_LEAVE) {
        let at = CHAOS + secs(&mut rng, 10, 40);
        steps.push(Step { at, action: Action::Leave(Select::Random(nodes * 2)), lasts: Duration::ZERO });
    }
    let quiet = draw_quiet(rng.fork(6), nodes, mesh);
    let converged = match preset {
        Preset::Wan => AGREED_BY_FAR,
        _ if matches!(quiet.core, Core::Exactly(_)) => AGREED_BY_SURVIVORS,
        Preset::Lan | Preset::Local if mesh == MESH => AGREED_BY,
        Preset::Lan | Preset::Local => AGREED_BY_FEW,
    };
    Plan {
        world,
        links,
        load: Some(load),
        data: None,
        steps,
        quiet: Some(quiet),
        expect: Expect { converged, ..Expect::default() },
    }
}

/// Draws the end of the faults: usually most nodes are healed, but in some plans most die at once and a few survive. These plans
/// have a full mesh, because otherwise most observers of a member could be dead.
fn draw_quiet(mut rng: Rng, nodes: usize, mesh: usize) -> Quiet {
    let mut deaths = rng.fork(1);
    if mesh == MESH && nodes <= FEW_SURVIVE_NODES_MAX && deaths.chance(FEW_SURVIVE) {
        let core = Core::Exactly(2 + deaths.index((nodes / 3).max(1)));
        return Quiet { at: END, core, rest: Rest::Gone };
    }
    Quiet { at: END, core: Core::Share(70), rest: draw_rest(&mut rng) }
}

/// Draws the preset: usually one local network, sometimes a wide area network or a single machine.
fn draw_preset(mut rng: Rng) -> Preset {
    match rng.below(100) {
        0..10 => Preset::Wan,
        10..20 => Preset::Local,
        _ => Preset::Lan,
    }
}

/// Draws the final state of the nodes outside the core. In half of the plans their processes simply end.
fn draw_rest(rng: &mut Rng) -> Rest {
    [Rest::Gone, Rest::Gone, Rest::Gone, Rest::Gone, Rest::Paused, Rest::Cut, Rest::Deaf, Rest::Mute][rng.index(8)]
}

/// Draws address changes, for some of the plans.
fn draw_renumbered(mut rng: Rng, nodes: usize) -> Vec<Step> {
    let count = if rng.chance(RENUMBERED) { 1 + rng.index(3) } else { 0 };
    let steps = (0..count).map(|_| {
        let at = Duration::from_secs(15 + rng.below(450));
        Step { at, action: Action::Renumber(some(&mut rng, nodes)), lasts: Duration::ZERO }
    });
    steps.collect()
}

/// Draws periods in which nodes can dial but not be dialled, for some of the plans.
fn draw_firewalls(mut rng: Rng, nodes: usize) -> Vec<Step> {
    if !rng.chance(FIREWALLED) {
        return Vec::new();
    }
    let steps = (0..1 + rng.index(3)).map(|_| {
        let at = Duration::from_secs(15 + rng.below(450));
        let only = [None, Some(Port::Gossip), Some(Port::Calls)][rng.index(3)];
        Step { at, action: Action::Firewall(some(&mut rng, nodes), only), lasts: secs(&mut rng, 5, 90) }
    });
    steps.collect()
}

/// Draws periods in which two nodes reach each other only through others, for some of the plans. They begin within this many seconds.
fn draw_broken_links(mut rng: Rng, nodes: usize, within_s: u64) -> Vec<Step> {
    let count = if rng.chance(LINKS_BROKEN) { 1 + rng.index(3) } else { 0 };
    let steps = (0..count).map(|_| {
        let at = Duration::from_secs(15 + rng.below(within_s));
        let mut three: Vec<usize> = (1..=nodes).collect();
        rng.shuffle(&mut three);
        let action = Action::Bridge(Side::Node(three[0]), three[1], Side::Node(three[2]));
        Step { at, action, lasts: secs(&mut rng, 10, 90) }
    });
    steps.collect()
}

/// Draws a period with many more calls, for some of the plans.
fn draw_overload(mut rng: Rng) -> Option<Step> {
    rng.chance(OVERLOADED).then(|| {
        let at = Duration::from_secs(15 + rng.below(400));
        Step { at, action: Action::Overload(log_uniform(&mut rng, 2, 20)), lasts: secs(&mut rng, 2, 30) }
    })
}

/// Draws duplicate names, foreign clusters, upgrades and blocked processes, for some of the plans.
fn draw_identity_faults(mut rng: Rng, nodes: usize) -> Vec<Step> {
    if !rng.chance(IDENTITY_FAULTS) {
        return Vec::new();
    }
    let memories = [Memory::Kept, Memory::Lost, Memory::Stale];
    let kinds = 1 + rng.index(4);
    let steps = (0..1 + rng.index(4)).map(|turn| {
        let at = Duration::from_secs(15) + rng.span(Duration::ZERO, CHAOS - Duration::from_secs(20));
        let (action, lasts) = match (kinds + turn) % 4 {
            0 => (Action::Twin(some(&mut rng, nodes), memories[rng.index(3)]), Duration::ZERO),
            1 => (Action::Foreign(some(&mut rng, nodes)), Duration::ZERO),
            2 => (Action::Upgrade(some(&mut rng, nodes)), Duration::ZERO),
            _ => (Action::Block(some(&mut rng, nodes)), secs(&mut rng, 1, 40)),
        };
        Step { at: Duration::from_millis(at.as_millis() as u64), action, lasts }
    });
    steps.collect()
}

/// Draws weight changes, for some of the plans. Only the first node may get weight 0, because some node has to own the keys.
fn draw_weights(mut rng: Rng, nodes: usize) -> Vec<Step> {
    if !rng.chance(WEIGHED) {
        return Vec::new();
    }
    let steps = (0..1 + rng.index(4)).map(|_| {
        let at = Duration::from_secs(15) + rng.span(Duration::ZERO, CHAOS - Duration::from_secs(20));
        let action = match [0, 1, 2, 3, 7, 50][rng.index(6)] {
            0 => Action::Weigh(Select::Side(Side::Node(1)), 0),
            weight => Action::Weigh(some(&mut rng, nodes), weight),
        };
        Step { at: Duration::from_millis(at.as_millis() as u64), action, lasts: Duration::ZERO }
    });
    steps.collect()
}

/// Draws the links: one rule for all nodes, and with the `wan` preset further ones between distant zones.
fn draw_links(rng: &mut Rng, preset: Preset, zones: usize) -> Vec<LinkRule> {
    let mut apart = rng.fork(1);
    let usual = draw_link(rng);
    let zone = |index: usize| Side::Zone((b'a' + index as u8) as char);
    match preset {
        Preset::Local => {
            let latency = Latency::Uniform(Duration::from_micros(10), Duration::from_micros(20 + apart.below(300)));
            vec![LinkRule { latency, ..usual }]
        }
        Preset::Lan if apart.chance(700_000) => vec![usual],
        Preset::Lan => vec![LinkRule { latency: draw_latency(&mut apart, 100, 5_000), ..usual }],
        Preset::Wan if zones == 1 => vec![LinkRule { latency: draw_latency(&mut apart, 5_000, 100_000), ..usual }],
        Preset::Wan => {
            let mut links = vec![usual];
            for other in 1..zones {
                let far = LinkRule { latency: draw_latency(&mut apart, 5_000, 100_000), ..links[0].clone() };
                links.push(LinkRule { pairs: Pairs::Between(zone(other - 1), zone(other)), ..far });
            }
            // The two directions between the first and the last zone differ.
            let latency = draw_latency(&mut apart, 5_000, 100_000);
            links.push(LinkRule { latency, pairs: Pairs::From(zone(0), zone(zones - 1)), ..links[0].clone() });
            links
        }
    }
}

/// Draws a latency distribution whose typical value is within these bounds, in microseconds.
fn draw_latency(rng: &mut Rng, low: u32, high: u32) -> Latency {
    let micros = log_uniform(rng, low, high);
    let usual = Duration::from_micros(micros.into());
    match rng.below(4) {
        0 => Latency::Const(usual),
        1 => Latency::Uniform(usual, usual * 2),
        2 => Latency::Exp(Duration::from_micros((micros / 2).into())),
        _ => Latency::Bimodal(usual, usual * (2 + rng.below(9) as u32), 1_000 + rng.below(50_000) as u32),
    }
}

fn draw_link(rng: &mut Rng) -> LinkRule {
    LinkRule {
        latency: Latency::Uniform(Duration::from_micros(100), Duration::from_micros(200 + rng.below(3_000))),
        loss: if rng.chance(500_000) { rng.below(5_000) as u32 } else { 0 },
        dup: if rng.chance(300_000) { rng.below(20_000) as u32 } else { 0 },
        corrupt: if rng.chance(300_000) { rng.below(1_000) as u32 } else { 0 },
        reorder: Duration::from_micros(if rng.chance(300_000) { rng.below(2_000) } else { 0 }),
        pairs: Pairs::All,
    }
}

fn draw_load(rng: &mut Rng, profile: Profile) -> Load {
    let rate = match profile {
        Profile::Pr => log_uniform(rng, 1, 50),
        Profile::Forward | Profile::Rolling | Profile::State => log_uniform(rng, 20, 200),
    };
    // Some plans have bodies that need streams of their own. Their rate is low, because the simulator copies bodies often.
    let large = rng.chance(80_000);
    let least = if profile == Profile::Pr { 5 } else { 20 };
    Load {
        rate: if large { rate.min(least) } else { rate },
        keys: if rng.chance(500_000) { Keys::Zipf(1_100, 10_000) } else { Keys::Uniform(1_000) },
        deadline: millis(rng, 200, 6_000),
        idempotent: rng.below(1_000_000) as u32,
        handler: Latency::Exp(if rng.chance(150_000) { millis(rng, 300, 3_000) } else { millis(rng, 1, 300) }),
        body: if large { 70_000 } else { log_uniform(rng, 1, 2_000) as usize },
    }
}

fn draw_classes(rng: &mut Rng) -> Vec<Class> {
    let mut classes = CLASSES.to_vec();
    rng.shuffle(&mut classes);
    classes.truncate(3 + rng.index(CLASSES.len() - 2));
    classes
}

fn log_uniform(rng: &mut Rng, low: u32, high: u32) -> u32 {
    // Draw a power of two between the bounds, then a value between it and the next one.
    let least = low.max(1).ilog2();
    let most = high.ilog2();
    loop {
        let power = least + rng.below(u64::from(most - least) + 1) as u32;
        let value = (1 << power) + rng.below(1 << power) as u32;
        if (low..=high).contains(&value) {
            return value;
        }
    }
}

fn secs(rng: &mut Rng, low: u32, high: u32) -> Duration {
    Duration::from_secs(u64::from(log_uniform(rng, low, high)))
}

fn millis(rng: &mut Rng, low: u32, high: u32) -> Duration {
    Duration::from_millis(u64::from(log_uniform(rng, low, high)))
}

fn node(rng: &mut Rng, nodes: usize) -> Side {
    Side::Node(1 + rng.index(nodes))
}

fn some(rng: &mut Rng, nodes: usize) -> Select {
    let most = (nodes / 3).max(1);
    if rng.chance(500_000) { Select::Side(node(rng, nodes)) } else { Select::Random(1 + rng.index(most)) }
}

fn side(rng: &mut Rng, nodes: usize, zones: usize) -> Side {
    if zones > 1 && rng.chance(300_000) {
        Side::Zone((b'a' + rng.index(zones) as u8) as char)
    } else {
        node(rng, nodes)
    }
}

fn fault(rng: &mut Rng, class: Class, nodes: usize, zones: usize) -> (Action, Duration) {
    let endless = Duration::ZERO;
    match class {
        Class::Cuts => {
            let cut = match rng.below(5) {
                0 => Cut::Half,
                1 => Cut::Isolate(some(rng, nodes)),
                2 if zones > 1 => Cut::Zone((b'a' + rng.index(zones) as u8) as char),
                2 => Cut::Half,
                3 => Cut::Ring,
                _ => groups(rng, nodes),
            };
            // In a ring cut every node suspects others all the time. That is expensive to simulate, and a short cut is enough.
            let longest = if cut == Cut::Ring { 15 } else { 120 };
            (Action::Cut(cut), secs(rng, 1, longest))
        }
        Class::Oneway if nodes > 3 && rng.chance(300_000) => {
            let through = 1 + rng.index(nodes);
            (Action::Bridge(side(rng, nodes, zones), through, side(rng, nodes, zones)), secs(rng, 5, 60))
        }
        Class::Oneway => (Action::Oneway(side(rng, nodes, zones), side(rng, nodes, zones)), secs(rng, 1, 60)),
        Class::Loss if rng.chance(200_000) => {
            let bursts = Bursts {
                loss: 500_000 + rng.below(500_000) as u32,
                share: 20_000 + rng.below(200_000) as u32,
                length: millis(rng, 50, 3_000),
            };
            (Action::Bursts(bursts), secs(rng, 2, 60))
        }
        Class::Loss if rng.chance(200_000) => {
            let who = rng.chance(700_000).then(|| some(rng, nodes));
            (Action::Hole(400 + rng.index(900), who), secs(rng, 2, 40))
        }
        Class::Loss => {
            let who = rng.chance(500_000).then(|| some(rng, nodes));
            // In half of the cases only one kind of packet is lost.
            let parts = [None, None, None, Some(Carried::Handshakes), Some(Carried::Datagrams), Some(Carried::Streams)];
            let only = parts[rng.fork(1).index(parts.len())];
            (Action::Loss(10_000 + rng.below(400_000) as u32, who, only), secs(rng, 2, 60))
        }
        Class::Disorder if rng.chance(500_000) => (Action::Dup(rng.below(500_000) as u32 + 10_000), secs(rng, 5, 60)),
        Class::Disorder => (Action::Reorder(Duration::from_millis(1 + rng.below(200))), secs(rng, 5, 60)),
        Class::Crashes => {
            let memory = [Memory::Kept, Memory::Kept, Memory::Lost, Memory::Stale][rng.index(4)];
            let restart = rng.chance(850_000).then(|| (millis(rng, 50, 60_000), memory));
            (Action::Crash(some(rng, nodes), restart), endless)
        }
        Class::Pauses => (Action::Pause(some(rng, nodes)), secs(rng, 1, 40)),
        Class::Slowness => (Action::Slow(some(rng, nodes), log_uniform(rng, 10, 2_000)), secs(rng, 5, 60)),
        Class::Drift => (Action::Drift(some(rng, nodes), rng.below(1_000) as i32 - 500), endless),
        Class::Churn if rng.chance(100_000) => (Action::Quit(Select::Random(1)), endless),
        Class::Churn if rng.chance(100_000) => (Action::Drain(Select::Random(1)), endless),
        Class::Churn if rng.chance(150_000) => (Action::Replace(some(rng, nodes)), endless),
        // Sometimes many nodes join at once.
        Class::Churn if rng.chance(100_000) => {
            (Action::Join(4 + rng.index(nodes / 2 + 1), millis(rng, 10, 1_000)), endless)
        }
        Class::Churn if rng.chance(400_000) => (Action::Leave(Select::Random(1)), endless),
        Class::Churn => (Action::Join(1 + rng.index(4), secs(rng, 1, 10)), endless),
        // Sometimes more connections than a node accepts.
        Class::Strangers => {
            let count = if rng.chance(250_000) { 3_200 } else { 1 + rng.index(60) };
            (Action::Strangers(count, Select::Random(1)), secs(rng, 5, 60))
        }
    }
}

fn groups(rng: &mut Rng, nodes: usize) -> Cut {
    let count = 2 + rng.index(2);
    let mut groups = vec![Vec::new(); count];
    for node in 1..=nodes {
        groups[rng.index(count)].push(node);
    }
    groups.retain(|group| !group.is_empty());
    Cut::Groups(groups)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_generated_plan_parses_from_its_text() {
        for seed in 0..200 {
            let plan = plan(Profile::Pr, seed);
            assert_eq!(Plan::parse(&plan.to_string()).as_ref(), Ok(&plan), "seed {seed}");
        }
    }

    #[test]
    fn a_plan_has_at_least_three_kinds_of_fault() {
        for seed in 0..200 {
            let steps = plan(Profile::Pr, seed).steps;
            let kinds: std::collections::BTreeSet<_> = steps.iter().map(|step| step.action.kind()).collect();
            assert!(kinds.len() >= 3, "seed {seed}: {kinds:?}");
        }
    }
}
